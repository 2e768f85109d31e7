//! `ScheduleProgress`: what became of the last message of a schedule. Lists schedules for the API.

use cleave_protocol::QueueName;
use cleave_protocol::api::schedules;

use super::{Destination, Schedule};
use crate::queue::Queues;

/// Progress of a schedule.
#[derive(Debug, Clone, Default)]
pub(in crate::queue) struct ScheduleProgress {
    /// Time of the last message that was sent, in ms since the Unix epoch.
    last_ms: Option<i64>,
    /// Reason why the message after it could not be sent.
    problem: Option<String>,
}

impl Queues {
    /// Returns all schedules, sorted by name.
    pub fn schedules(&self) -> Vec<schedules::Schedule> {
        let now_ms = self.shared.clock.unix_ms();
        let progress = self.shared.schedules.lock().clone();
        let mut schedules: Vec<_> = self
            .settings()
            .schedules
            .iter()
            .map(|schedule| {
                let progress = progress.get(&schedule.name).cloned().unwrap_or_default();
                to_api(schedule, progress, now_ms)
            })
            .collect();
        schedules.sort_by(|a, b| a.name.cmp(&b.name));
        schedules
    }

    /// Records that the message of a schedule for `time_ms` was sent, or the reason why that failed.
    pub(super) fn record_scheduled(&self, schedule: &QueueName, time_ms: i64, problem: Option<String>) {
        let mut schedules = self.shared.schedules.lock();
        let progress = schedules.entry(schedule.clone()).or_default();
        if problem.is_none() {
            progress.last_ms = Some(time_ms);
        }
        progress.problem = problem;
    }
}

fn to_api(schedule: &Schedule, progress: ScheduleProgress, now_ms: i64) -> schedules::Schedule {
    let (queue, topic) = match &schedule.destination {
        Destination::Queue(queue) => (Some(queue.clone()), None),
        Destination::Topic(topic) => (None, Some(topic.clone())),
    };
    schedules::Schedule {
        name: schedule.name.clone(),
        queue,
        topic,
        cron: schedule.cron.as_str().to_owned(),
        timezone: schedule.zone_name().to_owned(),
        next_unix_ms: schedule.next_time(now_ms),
        last_unix_ms: progress.last_ms,
        problem: progress.problem,
    }
}
