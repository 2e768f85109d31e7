//! Decides from counts and times if the target or the load generator itself was too slow.

use cleave_common::open_files;
use cleave_load_analysis::latency::distribution::Distribution;
use cleave_load_generator::client::Failure;
use cleave_load_generator::recorder::{Recorder, Times};
use cleave_load_generator::worker_thread::BUSY_SHARE;
use cleave_report::format;
use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

use crate::statistics::totals::{BlockTotals, PlacementTotals};

/// Allowed lateness: name and quantile of a percentile, a limit in ns, and a limit as a share of the response time. The
/// larger limit counts.
const LATENESS_MAX: [(&str, f64, u64, f64); 2] = [("p50", 0.5, 100_000, 0.25), ("p99", 0.99, 1_000_000, 0.5)];
/// Smallest number of responses with which lateness is compared.
const RESPONSES_MIN: u64 = 100;
/// Largest growth of the backlog that is ignored, as a share of the operations.
const BACKLOG_SHARE: f64 = 0.02;
/// Ratio of two times from which on the longer one has clearly grown.
const GROWN: f64 = 1.5;
/// Growth of the response time, as a share of the time that passes, from which on a target falls behind.
const FALLING_BEHIND: f64 = 0.05;
/// Ratio of the response time to the time from the actual send from which on the wait for a user matters.
const WAIT_MATTERS: f64 = 1.1;

/// Stats of the load generator.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Generator {
    /// Delay of sends caused by the generator, without the wait for a free user.
    pub schedule_error_ns: Option<ScheduleError>,
    /// True if the generator was the bottleneck.
    pub limited: bool,
    /// Reason, if the generator was the bottleneck.
    pub reason: Option<String>,
    /// Largest share of the recorded time in which a thread ran or waited for a CPU.
    pub busy: Option<f64>,
    /// CPU cores used, on average over the blocks. Not part of the server's CPU time.
    pub cores: Option<f64>,
    /// Number of threads that sent requests.
    pub threads: usize,
    /// Number of users including added ones, and so the limit of connections and requests in flight.
    pub users: usize,
    /// True if operations waited noticeably for a free user. Absent otherwise.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ran_out_of_users: bool,
    /// Operations that were sent late because all users waited for responses.
    pub queued: u64,
}

/// Percentiles of lateness, in ns.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ScheduleError {
    pub p50: u64,
    pub p99: u64,
    pub max: u64,
}

impl Generator {
    /// Returns true if the generator was the bottleneck in any placement.
    pub fn is_limit(placements: &[PlacementTotals]) -> bool {
        placements.iter().any(|totals| limit(totals).is_some())
    }

    /// Returns the stats over all placements. The limits are checked for each placement separately.
    pub fn assess(placements: &[PlacementTotals], threads: usize, users: usize) -> Self {
        let mut error = Times::default();
        for totals in placements {
            error.merge(&totals.recorder.schedule_error);
        }
        let reason = placements.iter().find_map(limit);
        let seconds: f64 = placements.iter().map(|totals| totals.elapsed_seconds).sum();
        let cpu: Option<f64> = placements.iter().map(|totals| totals.generator_cpu_seconds).sum();
        Self {
            schedule_error_ns: (!error.is_empty()).then(|| ScheduleError {
                p50: error.value_at_quantile(0.5),
                p99: error.value_at_quantile(0.99),
                max: error.max(),
            }),
            limited: reason.is_some(),
            reason,
            busy: placements
                .iter()
                .filter_map(|totals| totals.recorder.busy)
                .reduce(f64::max),
            cores: cpu.filter(|_| seconds > 0.0).map(|cpu| cpu / seconds),
            threads,
            users: placements
                .iter()
                .map(|totals| totals.recorder.users)
                .fold(users, usize::max),
            ran_out_of_users: placements.iter().any(|totals| ran_out_of_users(&totals.recorder)),
            queued: placements.iter().map(|totals| totals.recorder.queued).sum(),
        }
    }
}

impl PlacementTotals {
    /// Returns true if the target completed clearly fewer operations than were due, and their responses came later and
    /// later.
    ///
    /// The schedule says what was due, so a schedule with few arrivals is no overload. The number of operations in
    /// progress differs at random between start and end, by the square root of twice its average. A target that is only
    /// slower than the warm-up completes fewer too, but its response time stays.
    pub fn is_overloaded(&self) -> bool {
        let due = self.due.operations as f64;
        let growth = due - self.recorder.window.operations as f64;
        growth > BACKLOG_SHARE * due + 4.0 * (2.0 * self.in_flight).sqrt() + 1.0
            && self
                .early_and_late_ns()
                .is_none_or(|(early, late)| late > (1.0 + FALLING_BEHIND) * early)
    }

    /// Returns true if a backlog began to grow. This shows in shorter blocks than an overload does.
    pub fn falls_behind(&self) -> bool {
        let passed_ns = self.seconds * 1e9 * 2.0 / 3.0;
        self.is_overloaded()
            || self.early_and_late_ns().is_some_and(|(early, late)| {
                late > GROWN * early && late - early > FALLING_BEHIND * passed_ns
            })
    }

    /// Returns true if the load generator limited the closed loop. Its users did if they were answered about as quickly
    /// as those of the open loop.
    pub fn is_capacity_lower_bound(&self) -> bool {
        self.capacity.is_some_and(|capacity| {
            let service_ns = capacity.users as f64 / capacity.per_s * 1e9;
            capacity.is_lower_bound || service_ns <= GROWN * self.recorder.unloaded_service.mean()
        })
    }

    /// Returns the median response time in the first and in the last third of a block, added up over the blocks.
    fn early_and_late_ns(&self) -> Option<(f64, f64)> {
        let thirds = self.timelines.iter().filter_map(|block| {
            let [early, late] = [0.0, 2.0].map(|third| block.part(third / 3.0, (third + 1.0) / 3.0));
            Some((early.p50_ns? as f64, late.p50_ns? as f64))
        });
        thirds.reduce(|sum, block| (sum.0 + block.0, sum.1 + block.1))
    }
}

fn limit(totals: &PlacementTotals) -> Option<String> {
    let recorder = &totals.recorder;
    let reason = if recorder.failures.contains_key(&Failure::OpenFiles) {
        format!(
            "it ran out of open files at {}; raise `ulimit -n`",
            open_files::limit()
        )
    } else if recorder.response.is_empty() {
        // Without a response, the target was the problem.
        return None;
    } else {
        recorder
            .busy
            .and_then(busy)
            .or_else(|| too_few_users(recorder))
            .or_else(|| lateness(&recorder.schedule_error, &recorder.response, &totals.blocks))?
    };
    Some(format!("{}: {reason}", totals.name))
}

fn ran_out_of_users(recorder: &Recorder) -> bool {
    recorder.queued * 100 > recorder.queue_delay.len()
        && recorder.response.mean() > WAIT_MATTERS * recorder.service.mean()
}

/// Checks if the users ran out although the target answered about as quickly as with few of them. A stall of the target
/// makes them run out too, but raises the mean.
fn too_few_users(recorder: &Recorder) -> Option<String> {
    let is_flat = recorder.service.mean() <= GROWN * recorder.unloaded_service.mean();
    (is_flat && ran_out_of_users(recorder)).then(|| {
        let users = format::plural(recorder.users as u64, "user", "users");
        format!("requests waited for one of its {users}, although the target kept up")
    })
}

/// Checks the generator's lateness against the response times. They count from the intended time, so every percentile
/// includes the lateness, which must be small in comparison.
fn lateness(error: &Histogram<u64>, response: &Histogram<u64>, blocks: &[BlockTotals]) -> Option<String> {
    if response.len() < RESPONSES_MIN {
        return None;
    }
    LATENESS_MAX.iter().find_map(|(name, quantile, ns, share)| {
        let late = error.value_at_quantile(*quantile);
        let latency = response.value_at_quantile(*quantile);
        let allowed = (*ns).max((latency as f64 * share) as u64);
        let text = || {
            let late = format::duration(late);
            let latency = format::duration(latency);
            format!("sends were late by {late} at {name}, where the response time is {latency}")
        };
        (late > allowed && is_repeated(blocks, *quantile, allowed)).then(text)
    })
}

/// Returns true if a percentile of the lateness is above a limit in ns without the worst block too. One pause of the
/// machine delays all sends of a moment, and short blocks have few others.
fn is_repeated(blocks: &[BlockTotals], quantile: f64, allowed: u64) -> bool {
    let worst = blocks
        .iter()
        .max_by_key(|block| block.schedule_errors.count_above(allowed));
    let Some(worst) = worst.filter(|_| blocks.len() > 1) else {
        return true;
    };
    let others = blocks.iter().filter(|block| block.round != worst.round);
    let errors = others.map(|block| &block.schedule_errors);
    Distribution::pooled_quantile(errors, quantile) > allowed as f64
}

/// Checks the busiest thread. Lateness alone does not show that it was too slow: responses that it has not read yet keep
/// all users busy, so that sends seem to wait for a user.
fn busy(share: f64) -> Option<String> {
    (share >= BUSY_SHARE).then(|| format!("a thread needed a CPU for {} of the time", format::percent(share)))
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;
    use crate::node::server_stats::ServerStats;
    use cleave_load_generator::open_loop::{Due, OpenLoopOutcome};
    use cleave_load_generator::recorder::histogram;

    fn histogram_of(values: &[(u64, u64)]) -> Histogram<u64> {
        let mut histogram = histogram();
        for (value, count) in values {
            histogram.saturating_record_n(*value, *count);
        }
        histogram
    }

    /// Returns the result of a run with 100 responses of 7 ms.
    fn assess(busy: f64, late_ns: u64) -> Generator {
        let mut totals = PlacementTotals::new("apart", 1);
        *totals.recorder.response = histogram_of(&[(7_000_000, 100)]);
        *totals.recorder.schedule_error = histogram_of(&[(late_ns, 100)]);
        totals.recorder.busy = Some(busy);
        Generator::assess(&[totals], 1, 64)
    }

    #[test]
    fn saturated_generator_is_reported() {
        let saturated = assess(0.95, 0);
        assert!(saturated.limited && saturated.busy == Some(0.95), "{saturated:?}");
        let reason = saturated.reason.unwrap();
        assert!(
            reason.starts_with("apart: ") && reason.contains("95.0 %"),
            "{reason}"
        );
        assert_eq!(assess(0.02, 70_000).reason, None);
    }

    #[test]
    fn compares_lateness_per_percentile() {
        let response = histogram_of(&[(1_000_000, 97), (8_000_000, 3)]);
        let reason = |late: &[(u64, u64)]| lateness(&histogram_of(late), &response, &[]);
        assert_eq!(reason(&[(240_000, 100)]), None);
        assert_eq!(reason(&[(20_000, 97), (3_900_000, 3)]), None);
        let usual = reason(&[(260_000, 100)]).unwrap();
        assert!(usual.contains("p50"), "{usual}");
        let tail = reason(&[(20_000, 97), (4_200_000, 3)]).unwrap();
        assert!(tail.contains("p99"), "{tail}");
    }

    #[test]
    fn few_responses_are_not_compared_with_lateness() {
        let late = histogram_of(&[(50_000_000, 99)]);
        assert_eq!(lateness(&late, &histogram_of(&[(1_000_000, 99)]), &[]), None);
        assert!(lateness(&late, &histogram_of(&[(1_000_000, 100)]), &[]).is_some());
    }

    /// Returns true if the generator was the bottleneck of a comparison. Each block has a share of busy time and a
    /// lateness in ns.
    fn is_limit_of(blocks: [(f64, u64); 6]) -> bool {
        let mut totals = PlacementTotals::new("apart", 1);
        for (round, (busy, late_ns)) in blocks.into_iter().enumerate() {
            let mut recorder = Recorder::new(1);
            *recorder.response = histogram_of(&[(7_000_000, 100)]);
            *recorder.schedule_error = histogram_of(&[(late_ns, 100)]);
            recorder.busy = Some(busy);
            let now = Instant::now();
            let outcome = OpenLoopOutcome {
                recorder,
                before: ServerStats::default(),
                during: Vec::new(),
                after: ServerStats::default(),
                period: now..now,
                seconds: 0.5,
                elapsed_seconds: 0.5,
                due: Due::default(),
                interrupted: false,
            };
            totals.add_block(&outcome, round);
        }
        Generator::is_limit(&[totals])
    }

    #[test]
    fn one_bad_block_does_not_make_the_generator_the_limit() {
        let good = (0.1, 10_000);
        let busy = (0.95, 10_000);
        let late = (0.1, 50_000_000);
        assert!(!is_limit_of([good, busy, good, good, late, good]));
        assert!(is_limit_of([busy; 6]));
        assert!(is_limit_of([late, good, good, late, good, good]));
    }
}
