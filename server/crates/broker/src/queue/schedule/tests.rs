//! Tests of `Schedule` and `ScheduleRunner` with a test clock.

use std::sync::Arc;
use std::time::Duration;

use cleave_call::telemetry::{Recorder, Sampler, Sampling};
use cleave_common::clock::Clock;
use cleave_protocol::NodeName;
use cleave_protocol::api::queues::MessageState;

use super::*;
use crate::queue::QueueSettings;
use crate::queue::test_harness::{Harness, name};

const HOUR: Duration = Duration::from_secs(3_600);

fn schedule(cron: &str, time_zone: &str) -> Schedule {
    Schedule {
        name: name("report"),
        destination: Destination::Queue(name("reports")),
        cron: parse_cron(cron).unwrap(),
        time_zone: parse_time_zone(time_zone).unwrap(),
        body: "now".into(),
        order_key: None,
        priority: 0,
    }
}

fn at(time: &str) -> i64 {
    time.parse::<Timestamp>().unwrap().as_millisecond()
}

/// Returns the times of a schedule in a period, found forwards. Checks that the search backwards finds the same.
fn times(schedule: &Schedule, start: &str, end: &str) -> Vec<String> {
    let mut now_ms = at(start);
    let end_ms = at(end);
    let mut times = Vec::new();
    while let Some(next_ms) = schedule.next_time(now_ms).filter(|next_ms| *next_ms <= end_ms) {
        assert_eq!(schedule.last_time(next_ms), Some(next_ms));
        assert_eq!(schedule.last_time(next_ms + 500), Some(next_ms));
        times.push(Timestamp::from_millisecond(next_ms).unwrap().to_string());
        now_ms = next_ms;
    }
    times
}

#[test]
fn daylight_saving_time_neither_skips_nor_repeats_a_message() {
    // On 2026-03-29 the clock goes from 02:00 to 03:00, on 2026-10-25 from 03:00 to 02:00.
    let daily = schedule("30 2 * * *", "Europe/Berlin");
    assert_eq!(
        times(&daily, "2026-03-28T12:00:00Z", "2026-03-30T12:00:00Z"),
        ["2026-03-29T01:00:00Z", "2026-03-30T00:30:00Z"]
    );
    assert_eq!(
        times(&daily, "2026-10-24T12:00:00Z", "2026-10-26T12:00:00Z"),
        ["2026-10-25T00:30:00Z", "2026-10-26T01:30:00Z"]
    );
    let hourly = schedule("0 * * * *", "Europe/Berlin");
    for day in ["2026-03-29", "2026-10-25"] {
        let start = format!("{day}T00:00:00Z");
        let end = format!("{day}T06:00:00Z");
        assert_eq!(times(&hourly, &start, &end).len(), 6, "{day}");
    }
}

#[test]
fn invalid_expressions_are_explained() {
    for (wrong, reason) in [
        ("", "such as"),
        ("61 * * * *", "not a cron expression"),
        ("0 0 1 1 * * 2030", "such as"),
        ("0 0 30 2 *", "there is no such date"),
    ] {
        let error = parse_cron(wrong).unwrap_err().reason;
        assert!(error.contains(reason), "{wrong}: {error}");
    }
    assert!(
        parse_time_zone("Berlin")
            .unwrap_err()
            .reason
            .contains("Europe/Berlin")
    );
}

struct RunnerHarness {
    harness: Harness,
    recorder: Arc<Recorder>,
}

impl RunnerHarness {
    async fn new(schedule: Schedule, start: &str) -> Self {
        let clock = Clock::test(at(start).unsigned_abs());
        let settings = QueueSettings {
            schedules: vec![schedule],
            ..QueueSettings::default()
        };
        let (recorder, _) = Recorder::channel(NodeName::home(), clock.clone());
        Self {
            harness: Harness::with_settings(settings, clock).await,
            recorder,
        }
    }

    /// Returns a runner as after a start of the node.
    fn start(&self) -> ScheduleRunner {
        let sampler = Arc::new(Sampler::new(Sampling::All));
        ScheduleRunner::new(
            self.harness.queues.clone(),
            Arc::clone(&self.recorder),
            sampler,
            self.harness.folder.path(),
        )
    }

    async fn sent(&self) -> usize {
        self.harness
            .ids(&name("reports"), MessageState::Ready)
            .await
            .len()
    }
}

#[tokio::test]
async fn each_time_is_sent_once() {
    let test = RunnerHarness::new(schedule("0 9 * * *", "UTC"), "2026-05-04T12:00:00Z").await;
    let mut runner = test.start();
    assert_eq!(runner.send_due().await, at("2026-05-05T09:00:00Z"));
    assert_eq!(test.sent().await, 0, "a new schedule begins now");
    test.harness.clock.advance(21 * HOUR);
    runner.send_due().await;
    runner.send_due().await;
    assert_eq!(test.sent().await, 1);
    // A clock that is set back repeats nothing, not even after a restart.
    test.harness.clock.adjust(-7_200_000);
    runner.send_due().await;
    let mut runner = test.start();
    runner.send_due().await;
    test.harness.clock.advance(2 * HOUR);
    runner.send_due().await;
    assert_eq!(test.sent().await, 1);
    let message = test
        .harness
        .single_message(&name("reports"), MessageState::Ready)
        .await;
    assert_eq!(message.body.as_deref(), Some(&b"now"[..]));
    let listed = test.harness.queues.schedules().remove(0);
    assert_eq!(
        (listed.next_unix_ms, listed.last_unix_ms, listed.problem),
        (
            Some(at("2026-05-06T09:00:00Z")),
            Some(at("2026-05-05T09:00:00Z")),
            None
        )
    );
    assert_eq!(
        message.headers,
        [(SCHEDULE_HEADER.to_owned(), "report".to_owned())]
    );
}

#[tokio::test]
async fn only_the_latest_missed_time_of_a_day_is_sent() {
    let test = RunnerHarness::new(schedule("0 */4 * * *", "UTC"), "2026-05-04T12:30:00Z").await;
    test.start().send_due().await;
    test.harness.clock.sleep(71 * HOUR);
    test.start().send_due().await;
    assert_eq!(test.sent().await, 1);

    let test = RunnerHarness::new(schedule("0 9 * * MON", "UTC"), "2026-05-03T12:00:00Z").await;
    test.start().send_due().await;
    test.harness.clock.advance(72 * HOUR);
    test.start().send_due().await;
    assert_eq!(test.sent().await, 0, "it is too old");
}

#[tokio::test]
async fn changed_schedule_begins_at_the_current_time() {
    let test = RunnerHarness::new(schedule("0 9 * * *", "UTC"), "2026-05-04T12:00:00Z").await;
    test.start().send_due().await;
    test.harness.clock.advance(20 * HOUR);
    let data = test.harness.folder.path();
    let mut sent = sent_times::SentTimes::read(data);
    let changed = schedule("0 7 * * *", "UTC");
    assert_eq!(sent.due(&changed, test.harness.clock.unix_ms()), None);
    let same = schedule("0 9 * * *", "UTC");
    test.harness.clock.advance(HOUR);
    let mut sent = sent_times::SentTimes::read(data);
    assert_eq!(
        sent.due(&same, test.harness.clock.unix_ms()),
        Some(at("2026-05-05T09:00:00Z"))
    );
}

#[test]
fn day_and_weekday_combine_as_in_cron() {
    for (cron, days) in [
        ("0 0 */2 * MON", &[7][..]),
        ("0 0 0 */2 * MON", &[7]),
        ("0 0 1-4 * */2", &[1, 3]),
        ("0 0 1-31/7 * MON", &[1, 7, 8, 14]),
        ("0 0 * * MON", &[7, 14]),
        ("0 0 */7 * ?", &[1, 8]),
    ] {
        let found = times(
            &schedule(cron, "UTC"),
            "2026-11-30T12:00:00Z",
            "2026-12-14T12:00:00Z",
        );
        let expected: Vec<_> = days
            .iter()
            .map(|day| format!("2026-12-{day:02}T00:00:00Z"))
            .collect();
        assert_eq!(found, expected, "{cron}");
    }
}
