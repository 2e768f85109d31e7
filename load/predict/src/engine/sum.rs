//! `Tally`: the plain sum of the changed calls. It explains a replay, and checks it.

use cleave_protocol::api::predictions::{CallSum, ChangeRange};

use super::Bounds;
use super::steps::Wait;

/// The changed calls of some requests.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Tally {
    in_sequence: u64,
    in_parallel: u64,
    in_background: u64,
    unordered: u64,
    /// The change of all these calls, and the lower bound for those in sequence.
    change_ns: Bounds<f64>,
    sequence_ns: f64,
}

impl Tally {
    /// Adds some calls, which together change by so much.
    pub(crate) fn add(&mut self, wait: Wait, calls: u32, change_ns: Bounds<f64>) {
        let count = match wait {
            Wait::Critical => &mut self.in_sequence,
            Wait::Parallel => &mut self.in_parallel,
            Wait::Background => &mut self.in_background,
            Wait::Unordered => &mut self.unordered,
        };
        *count += u64::from(calls);

        self.change_ns = self.change_ns + change_ns;
        if wait == Wait::Critical {
            self.sequence_ns += change_ns.lower;
        }
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        self.in_sequence += other.in_sequence;
        self.in_parallel += other.in_parallel;
        self.in_background += other.in_background;
        self.unordered += other.unordered;
        self.change_ns = self.change_ns + other.change_ns;
        self.sequence_ns += other.sequence_ns;
    }

    fn calls(&self) -> u64 {
        self.in_sequence + self.in_parallel + self.in_background + self.unordered
    }

    /// Returns false if a replay would leave out most calls without a known reason.
    pub(super) fn is_explained(&self) -> bool {
        self.unordered * 2 <= self.calls()
    }

    /// Returns the sum of an average request, whose replay has changed by `replayed_ns` at the lower bound.
    pub(super) fn per_request(&self, requests: usize, replayed_ns: f64) -> Option<CallSum> {
        let average = |count: u64| count as f64 / requests as f64;
        let each = self.change_ns.map(|ns| (ns / self.calls() as f64).round() as i64);
        (self.calls() > 0).then(|| CallSum {
            in_sequence: average(self.in_sequence),
            in_parallel: average(self.in_parallel),
            in_background: average(self.in_background),
            unordered: average(self.unordered),
            each_ns: ChangeRange {
                low: each.lower.min(each.upper),
                high: each.lower.max(each.upper),
            },
            is_hidden: replayed_ns.abs() * 2.0 < self.sequence_ns.abs() / requests as f64,
        })
    }
}
