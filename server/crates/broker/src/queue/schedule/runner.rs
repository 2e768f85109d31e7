//! `ScheduleRunner`: sends the messages of all schedules at their times.
//!
//! Each time is sent once, also after a restart or a change of the clock. Of the times that passed while the node was
//! down, only the latest one is sent, if it is less than a day old. A message that cannot be sent is tried again until
//! the next time.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use cleave_call::telemetry::{OpenSpan, Recorder, Sampler};
use cleave_protocol::{ErrorCode, HandlerName, QueueName, SpanKind, SpanStatus};
use cleave_queue_engines::{NewMessage, Result};
use jiff::Timestamp;

use super::Schedule;
use super::sent_times::SentTimes;
use crate::queue::Queues;

/// Delay before a message that could not be sent is tried again, in ms.
const RETRY_DELAY_MS: i64 = 5_000;

/// Sends the messages of all schedules.
#[derive(Debug)]
pub struct ScheduleRunner {
    queues: Queues,
    recorder: Arc<Recorder>,
    sampler: Arc<Sampler>,
    sent: SentTimes,
    /// Times whose failure is in the log.
    logged_failures: BTreeMap<QueueName, i64>,
}

impl ScheduleRunner {
    /// Creates a runner. A file in `data` remembers the last time of each schedule.
    pub fn new(queues: Queues, recorder: Arc<Recorder>, sampler: Arc<Sampler>, data: &Path) -> Self {
        let sent = SentTimes::read(data);
        for schedule in &queues.settings().schedules {
            if let Some(time_ms) = sent.last_sent(schedule) {
                queues.record_scheduled(&schedule.name, time_ms, None);
            }
        }
        Self {
            queues,
            recorder,
            sampler,
            sent,
            logged_failures: BTreeMap::new(),
        }
    }

    /// Runs until the future is dropped. Ends at once if there are no schedules.
    pub async fn run(mut self) {
        self.log_next_times();
        while !self.queues.settings().schedules.is_empty() {
            let adjustment = self.recorder.clock().adjustment();
            let wake_ms = self.send_due().await;
            self.recorder.clock().wait_until(wake_ms, adjustment).await;
        }
    }

    /// Logs when each schedule sends its next message, so that a wrong expression or time zone is noticed.
    fn log_next_times(&self) {
        let now_ms = self.recorder.clock().unix_ms();
        for schedule in &self.queues.settings().schedules {
            if let Some(next_ms) = schedule.next_time(now_ms) {
                let next = Timestamp::from_millisecond(next_ms).unwrap_or_default();
                let name = &schedule.name;
                tracing::info!(schedule.name = %name, "schedule `{name}` sends its next message at {next}");
            }
        }
    }

    /// Sends all messages that are due. Returns the time of the next one, in ms since the Unix epoch.
    pub(super) async fn send_due(&mut self) -> i64 {
        let now_ms = self.recorder.clock().unix_ms();
        let queues = self.queues.clone();
        let schedules = &queues.settings().schedules;
        let mut due = Vec::new();
        for schedule in schedules {
            due.extend(self.sent.due(schedule, now_ms).map(|time_ms| (schedule, time_ms)));
        }
        let mut sending = Vec::new();
        for (schedule, time_ms) in &due {
            sending.push(self.send(schedule, *time_ms));
        }
        let outcomes = futures_util::future::join_all(sending).await;
        let next_times = schedules.iter().filter_map(|schedule| schedule.next_time(now_ms));
        let mut wake_ms = next_times.min().unwrap_or(i64::MAX);
        for ((schedule, time_ms), outcome) in due.into_iter().zip(outcomes) {
            let problem = outcome.as_ref().err().map(ToString::to_string);
            queues.record_scheduled(&schedule.name, time_ms, problem);
            match outcome {
                Ok(_) => self.sent.record(schedule, time_ms),
                Err(error) => {
                    wake_ms = wake_ms.min(now_ms + RETRY_DELAY_MS);
                    if self.logged_failures.insert(schedule.name.clone(), time_ms) != Some(time_ms) {
                        tracing::warn!(
                            schedule.name = %schedule.name,
                            %error,
                            "schedule `{}` cannot send its message; trying again until its next time",
                            schedule.name
                        );
                    }
                }
            }
        }
        self.sent.save(schedules).await;
        wake_ms
    }

    /// Sends one message, as the start of a new trace.
    async fn send(&self, schedule: &Schedule, time_ms: i64) -> Result<i64> {
        let context = self.sampler.sample(None);
        let name: Arc<str> = format!("schedule {}", schedule.name).into();
        let handler = HandlerName::queue();
        let mut span = OpenSpan::begin_root(&self.recorder, &context, SpanKind::Producer, &handler, &name);
        let options = self.queues.options(schedule.destination.name());
        let message = NewMessage {
            trace: Some(context),
            ..schedule.message(time_ms, options)
        };
        let sent = self.queues.send_to(&schedule.destination, message).await;
        if let (Some(span), Err(error)) = (&mut span, &sent) {
            span.span_mut().status = SpanStatus::Failed {
                code: ErrorCode::Internal,
                message: error.to_string(),
            };
        }
        sent
    }
}
