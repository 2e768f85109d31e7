//! `Replay`: the durations of the steps of a request if some of them take more or less time. Pure.
//!
//! A step begins as long after the sibling that starts it as it did in the trace. Without a change, each step keeps its
//! recorded duration.

use crate::engine::steps::{Role, Step};

/// Maximum duration, far beyond any real one. Sums and differences of durations then cannot overflow.
const DURATION_NS_MAX: u64 = 1 << 56;

/// The times of the last replay, in ns. It keeps its memory for the next one.
#[derive(Debug, Default)]
pub(crate) struct Replay {
    /// True if nobody waits for the steps that may be unawaited.
    pub is_optimistic: bool,
    /// The additional time of each step, which can be negative.
    pub extra: Vec<f64>,
    pub durations: Vec<f64>,
    /// The end of each step after the start of its parent.
    ends: Vec<f64>,
    /// The same for the last of a step and those that join it.
    joined_ends: Vec<f64>,
}

impl Replay {
    /// Begins a request whose steps have no additional time yet.
    pub(crate) fn begin(&mut self, steps: &[Step]) {
        for times in [
            &mut self.extra,
            &mut self.durations,
            &mut self.ends,
            &mut self.joined_ends,
        ] {
            times.clear();
            times.resize(steps.len(), 0.0);
        }
        // A step that loses the time before it can end before its parent begins.
        self.joined_ends.fill(f64::MIN);
    }

    /// Returns the duration of the request. `slowdown` multiplies the recorded times, except those of external steps.
    pub(crate) fn run(&mut self, steps: &[Step], slowdown: f64) -> u64 {
        for (position, step) in steps.iter().enumerate().rev() {
            for child in step.children() {
                let Step {
                    start,
                    after,
                    joins,
                    may_be_unawaited,
                    ..
                } = steps[child];
                let end = self.time(steps, after, start, slowdown) + self.durations[child];
                self.ends[child] = end;
                let joins = if may_be_unawaited && self.is_optimistic { 0 } else { joins };
                for at in [child, joins as usize] {
                    self.joined_ends[at] = self.joined_ends[at].max(end);
                }
            }
            let recorded = match step.role {
                Role::External => step.duration as f64,
                _ => self.time(steps, step.last, step.duration, slowdown),
            };
            self.durations[position] = recorded + self.extra[position];
        }
        (self.durations[0].round() as u64).min(DURATION_NS_MAX)
    }

    /// Returns the new time of a recorded one that follows the end of a sibling, or else the start of the parent.
    fn time(&self, steps: &[Step], after: u32, recorded: u64, slowdown: f64) -> f64 {
        match after as usize {
            0 => recorded as f64 * slowdown,
            after => self.joined_ends[after] + (recorded as f64 - steps[after].end() as f64) * slowdown,
        }
    }

    /// Returns the label of the step that hides most of the gain of another one beside it, and that time.
    pub(crate) fn hidden(&self, steps: &[Step]) -> Option<(u32, f64)> {
        let gain = |at: usize| steps[at].end() as f64 - self.ends[at];
        let pairs = steps.iter().enumerate().filter(|(_, step)| step.joins != 0);
        let hidden = pairs.map(|(at, step)| {
            let other = step.joins as usize;
            let [first, last] = if self.ends[at] < self.ends[other] { [at, other] } else { [other, at] };
            let of_both = steps[other].end() as f64 - self.ends[last];
            (steps[last].label, gain(first) - of_both)
        });
        hidden
            .max_by(|a, b| a.1.total_cmp(&b.1))
            .filter(|(_, ns)| *ns > 0.0)
    }
}
