//! `QueueStats`: counters of a queue since the start, its rates over the last ten seconds, and its last hour by minute.
//! Pure.
//!
//! All times are in ms on a scale that never jumps back. They count only what happens on this node.

use std::collections::{BTreeMap, VecDeque};

use cleave_protocol::Outcome;
use cleave_protocol::api::queues::{DeliveryFailure, QueueMinute, Refusals};
use cleave_queue_engines::{MessageId, Settled};
use hdrhistogram::Histogram;

use super::missing_callees::Callee;

/// Length of the window over which rates are computed.
const WINDOW_SECONDS: usize = 10;
const MINUTE_MS: i64 = 60_000;
/// Number of minutes in the history, including the current one.
const MINUTES_MAX: i64 = 60;
/// Shortest duration in the history, where 0 means that nothing was measured.
const DURATION_MIN_MS: u64 = 1;
/// Number of failures in a row from which a queue is failing, although it has finished a message within the window.
const FAILURES_IN_ROW_MIN: u64 = 10;
/// Number of messages whose refused attempts are remembered.
const REFUSED_MESSAGES_MAX: usize = 1_000;

/// Upper bounds of the buckets of [`QueueTotals::waits`].
pub const WAIT_BOUNDS_MS: [u64; 12] = [
    1, 5, 10, 50, 100, 500, 1_000, 5_000, 10_000, 60_000, 300_000, 3_600_000,
];

/// Counters of one queue for collectors, which compute their own rates.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct QueueTotals {
    /// Number of messages that died.
    pub dead: u64,
    /// Number of settlements and extensions that came after the end of their lease.
    pub late_answers: u64,
    /// Number of attempts by the time that their messages had waited for them: one for each of [`WAIT_BOUNDS_MS`],
    /// and one for longer times.
    pub waits: [u64; WAIT_BOUNDS_MS.len() + 1],
    /// Sum of these times.
    pub waited_ms: u64,
}

/// Counters of one queue.
#[derive(Debug, Clone, Default)]
pub(super) struct QueueStats {
    /// The missing callee of the last leased message.
    pub awaited_callee: Option<Callee>,
    /// Attempts in which nothing ran, by message. Engines do not store them.
    pub refusals: BTreeMap<MessageId, Refusals>,
    done: u64,
    failed_attempts: u64,
    failures: Failures,
    pub totals: QueueTotals,
    enqueued: EventRate,
    processed: EventRate,
    /// Number of foreground consumers.
    pub workers: u32,
    history: History,
    /// Time that released messages have waited so far. Their engine has only the time since the last release.
    open_waits: BTreeMap<MessageId, u64>,
}

/// The attempts of one queue that did not succeed.
#[derive(Debug, Clone, Default)]
pub(super) struct Failures {
    /// Number of attempts in which nothing ran, although the handler was not stopped.
    pub refused: u64,
    pub stopped: u64,
    pub returned_errors: u64,
    /// Number of attempts since the last success.
    pub in_row: u64,
    pub last: Option<DeliveryFailure>,
}

/// Counters and rates of one queue at one moment, for lists.
#[derive(Debug, Clone, Default)]
pub(super) struct QueueCounts {
    pub done: u64,
    pub failed_attempts: u64,
    pub failures: Failures,
    pub enqueue_rate_per_s: f64,
    pub done_rate_per_s: f64,
}

impl QueueCounts {
    /// Returns the number of attempts since the last success if messages wait because of them, and otherwise 0.
    /// `oldest_sent_ms` belongs to the oldest unfinished message.
    pub(super) fn failures_in_row(&self, oldest_sent_ms: Option<i64>) -> u64 {
        let Failures { in_row, last, .. } = &self.failures;
        // Messages that were sent later have not met the failure.
        let is_current = last
            .as_ref()
            .zip(oldest_sent_ms)
            .is_some_and(|(last, sent_ms)| sent_ms <= last.ended_unix_ms);
        let is_rule = self.done_rate_per_s == 0.0 || *in_row >= FAILURES_IN_ROW_MIN;
        if is_current && is_rule { *in_row } else { 0 }
    }
}

impl QueueStats {
    /// Counts a new message.
    pub(super) fn record_enqueued(&mut self, now_ms: i64) {
        self.enqueued.add(now_ms, 1);
        self.history.current(now_ms).events.enqueued += 1;
    }

    /// Keeps the wait of a message that was released without an attempt.
    pub(super) fn continue_wait(&mut self, id: MessageId, wait_ms: u64, messages_max: u64) {
        let waited_ms = self.open_waits.entry(id).or_default();
        *waited_ms = waited_ms.saturating_add(wait_ms);

        // Deleted messages never end their wait.
        if self.open_waits.len() as u64 > messages_max {
            self.open_waits.pop_first();
        }
    }

    /// Records the whole wait of a message that has had an attempt. `wait_ms` is the part since its last release.
    pub(super) fn end_wait(&mut self, now_ms: i64, id: MessageId, wait_ms: u64) {
        let earlier_ms = self.open_waits.remove(&id).unwrap_or(0);
        self.record_wait(now_ms, earlier_ms.saturating_add(wait_ms));
    }

    fn record_wait(&mut self, now_ms: i64, wait_ms: u64) {
        let minute = self.history.current(now_ms);
        let shown_ms = wait_ms.max(DURATION_MIN_MS);
        minute.events.wait_max_ms = minute.events.wait_max_ms.max(shown_ms);
        // Fails only for values beyond 2^62.
        let _ = minute.waits.record(shown_ms);
        let bucket = WAIT_BOUNDS_MS.partition_point(|bound| *bound < wait_ms);
        self.totals.waits[bucket] += 1;
        self.totals.waited_ms = self.totals.waited_ms.saturating_add(wait_ms);
    }

    /// Records the end of an attempt that took `run_ms`.
    pub(super) fn record_attempt(&mut self, now_ms: i64, run_ms: u64, settled: Settled) {
        let minute = self.history.current(now_ms);
        let run_ms = run_ms.max(DURATION_MIN_MS);
        minute.events.run_max_ms = minute.events.run_max_ms.max(run_ms);
        let _ = minute.runs.record(run_ms);
        if settled == Settled::Done {
            minute.events.done += 1;
            self.done += 1;
            self.processed.add(now_ms, 1);
        } else {
            minute.events.failed_attempts += 1;
            let dead = u64::from(settled == Settled::Dead);
            minute.events.dead += dead;
            self.totals.dead += dead;
            self.failed_attempts += 1;
        }
    }

    /// Counts an attempt in which nothing ran.
    pub(super) fn record_refusal(&mut self, now_ms: i64, outcome: Outcome) {
        let minute = &mut self.history.current(now_ms).events;
        if outcome == Outcome::Stopped {
            minute.stopped_attempts += 1;
            self.failures.stopped += 1;
        } else {
            minute.refused_attempts += 1;
            self.failures.refused += 1;
        }
    }

    /// Remembers an attempt in which nothing ran for the history of its message.
    pub(super) fn remember_refusal(&mut self, id: MessageId, failure: &DeliveryFailure) {
        let attempts = self.refusals.get(&id).map_or(0, |known| known.attempts) + 1;
        let last = failure.clone();
        self.refusals.insert(id, Refusals { attempts, last });
        if self.refusals.len() > REFUSED_MESSAGES_MAX {
            self.refusals.pop_first();
        }
    }

    /// Records the reason of a failed or refused attempt.
    pub(super) fn record_failure(&mut self, failure: DeliveryFailure) {
        self.failures.in_row += 1;
        self.failures.returned_errors += u64::from(failure.outcome == Outcome::ReturnedError);
        self.failures.last = Some(failure);
    }

    /// Notes that the handler works again.
    pub(super) fn end_failures(&mut self) {
        self.failures.in_row = 0;
    }

    /// Returns the counters and rates.
    pub(super) fn counts(&self, now_ms: i64) -> QueueCounts {
        QueueCounts {
            done: self.done,
            failed_attempts: self.failed_attempts,
            failures: self.failures.clone(),
            enqueue_rate_per_s: self.enqueued.per_second(now_ms),
            done_rate_per_s: self.processed.per_second(now_ms),
        }
    }

    /// Returns one entry per minute from `started_ms` to `now_ms`, at most 60, oldest first. `shift_ms` is the
    /// difference to the wall clock.
    pub(super) fn history(&self, started_ms: i64, now_ms: i64, shift_ms: i64) -> Vec<QueueMinute> {
        let last = now_ms / MINUTE_MS;
        let first = (started_ms / MINUTE_MS).max(last - MINUTES_MAX + 1);
        let minutes = (first..=last).map(|number| QueueMinute {
            at_unix_ms: number * MINUTE_MS + shift_ms,
            ..self.history.minute(number)
        });
        minutes.collect()
    }
}

/// Events per minute. Minutes without events take no memory.
#[derive(Debug, Clone, Default)]
struct History {
    /// Finished minutes with their numbers, oldest first.
    finished: VecDeque<(i64, QueueMinute)>,
    current: Option<CurrentMinute>,
}

#[derive(Debug, Clone)]
struct CurrentMinute {
    number: i64,
    events: QueueMinute,
    waits: Histogram<u32>,
    runs: Histogram<u32>,
}

impl CurrentMinute {
    fn new(number: i64) -> Self {
        let histogram = || Histogram::new(1).expect("one digit is within what a histogram can");
        Self {
            number,
            events: QueueMinute::default(),
            waits: histogram(),
            runs: histogram(),
        }
    }

    /// Returns the events with their medians.
    fn summary(&self) -> QueueMinute {
        // A histogram rounds up, and a median above the maximum would look wrong.
        let median = |histogram: &Histogram<u32>, max: u64| histogram.value_at_quantile(0.5).min(max);
        QueueMinute {
            wait_p50_ms: median(&self.waits, self.events.wait_max_ms),
            run_p50_ms: median(&self.runs, self.events.run_max_ms),
            ..self.events
        }
    }
}

impl History {
    /// Returns the minute of `now_ms`, and finishes the previous one.
    fn current(&mut self, now_ms: i64) -> &mut CurrentMinute {
        let number = now_ms / MINUTE_MS;
        if let Some(previous) = self.current.take_if(|current| current.number < number) {
            self.finished.push_back((previous.number, previous.summary()));
            while self
                .finished
                .front()
                .is_some_and(|(finished, _)| *finished <= number - MINUTES_MAX)
            {
                self.finished.pop_front();
            }
        }
        self.current.get_or_insert_with(|| CurrentMinute::new(number))
    }

    fn minute(&self, number: i64) -> QueueMinute {
        let current = self.current.iter().find(|current| current.number == number);
        let finished = self.finished.iter().find(|(finished, _)| *finished == number);
        current
            .map(CurrentMinute::summary)
            .or_else(|| finished.map(|(_, events)| *events))
            .unwrap_or_default()
    }
}

/// Events per second, averaged over the window.
#[derive(Debug, Clone, Default)]
struct EventRate {
    counts: [u64; WINDOW_SECONDS],
    /// Second of the newest count.
    second: i64,
}

impl EventRate {
    /// Counts events that happened at `now_ms`.
    fn add(&mut self, now_ms: i64, events: u64) {
        self.advance(now_ms / 1_000);
        self.counts[slot(self.second)] += events;
    }

    /// Returns the events per second over the window that ends at `now_ms`.
    fn per_second(&self, now_ms: i64) -> f64 {
        let mut rate = self.clone();
        rate.advance(now_ms / 1_000);
        rate.counts.iter().sum::<u64>() as f64 / WINDOW_SECONDS as f64
    }

    /// Clears the counts that left the window. A time before the newest second counts as the newest second.
    fn advance(&mut self, second: i64) {
        let steps = (second - self.second).clamp(0, WINDOW_SECONDS as i64);
        for step in 1..=steps {
            self.counts[slot(second - steps + step)] = 0;
        }
        self.second = self.second.max(second);
    }
}

fn slot(second: i64) -> usize {
    second.rem_euclid(WINDOW_SECONDS as i64) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_ignores_events_before_window() {
        let mut rate = EventRate::default();
        rate.add(1_000_000_000_000, 30);
        rate.add(1_000_000_004_000, 20);
        assert_eq!(rate.per_second(1_000_000_004_999), 5.0);
        assert_eq!(rate.per_second(1_000_000_009_999), 5.0);
        assert_eq!(rate.per_second(1_000_000_010_000), 2.0);
        assert_eq!(rate.per_second(1_000_000_014_000), 0.0);
        assert_eq!(rate.per_second(1_000_000_900_000), 0.0);
    }

    #[test]
    fn queue_is_failing_while_messages_wait_for_a_success() {
        let failure = DeliveryFailure {
            ended_unix_ms: 500,
            outcome: Outcome::Failed,
            error: cleave_queue_engines::lease_expired(),
        };
        let mut stats = QueueStats::default();
        stats.record_failure(failure.clone());
        let in_row = [None, Some(500), Some(501)].map(|sent_ms| stats.counts(0).failures_in_row(sent_ms));
        assert_eq!(in_row, [0, 1, 0]);

        stats.record_attempt(0, 1, Settled::Done);
        stats.end_failures();
        assert_eq!(stats.counts(MINUTE_MS).failures_in_row(Some(0)), 0);

        // One failure among successes is no outage.
        stats.record_failure(failure.clone());
        assert_eq!(stats.counts(0).failures_in_row(Some(0)), 0);
        assert_eq!(stats.counts(MINUTE_MS).failures_in_row(Some(0)), 1);

        for _ in 1..FAILURES_IN_ROW_MIN {
            stats.record_failure(failure.clone());
        }
        assert_eq!(stats.counts(0).failures_in_row(Some(0)), FAILURES_IN_ROW_MIN);
    }

    #[test]
    fn short_durations_differ_from_no_measurement() {
        let mut stats = QueueStats::default();
        stats.record_wait(0, 0);
        stats.record_attempt(0, 0, Settled::Done);

        let durations = |of: &QueueMinute| [of.wait_p50_ms, of.wait_max_ms, of.run_p50_ms, of.run_max_ms];
        let found: Vec<_> = stats.history(0, MINUTE_MS, 0).iter().map(durations).collect();
        assert_eq!(found, [[1; 4], [0; 4]]);
        assert_eq!(stats.totals.waited_ms, 0);
    }

    #[test]
    fn history_has_every_minute_of_the_last_hour() {
        let start = 1_000 * MINUTE_MS;
        let mut stats = QueueStats::default();
        stats.record_enqueued(start);
        for (wait_ms, run_ms, settled) in [
            (3, 5, Settled::Done),
            (4, 6, Settled::Retry { due_ms: 0 }),
            (900, 7, Settled::Dead),
        ] {
            stats.record_wait(start, wait_ms);
            stats.record_attempt(start, run_ms, settled);
        }
        let first = QueueMinute {
            at_unix_ms: start + 7,
            enqueued: 1,
            done: 1,
            failed_attempts: 2,
            refused_attempts: 0,
            stopped_attempts: 0,
            dead: 1,
            wait_p50_ms: 4,
            wait_max_ms: 900,
            run_p50_ms: 6,
            run_max_ms: 7,
        };
        assert_eq!(stats.history(start + 9, start + 10, 7), [first]);
        let totals = QueueTotals {
            dead: 1,
            late_answers: 0,
            waits: [0, 2, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0],
            waited_ms: 907,
        };
        assert_eq!(stats.totals, totals);
        stats.record_enqueued(start + 2 * MINUTE_MS);
        let history = stats.history(start, start + 3 * MINUTE_MS, 7);
        let enqueued: Vec<u64> = history.iter().map(|minute| minute.enqueued).collect();
        assert_eq!((enqueued, history[0]), (vec![1, 0, 1, 0], first));

        stats.record_enqueued(start + 61 * MINUTE_MS);
        let history = stats.history(start, start + 61 * MINUTE_MS, 0);
        assert_eq!((history.len(), history[0].enqueued), (60, 1));
        assert_eq!(stats.history.finished.len(), 1, "older minutes are dropped");
    }
}
