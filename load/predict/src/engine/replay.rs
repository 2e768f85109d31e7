//! `Replay`: the durations of the steps of a request if some of them take more or less time.
//!
//! A step begins as long after its predecessor as it did in the trace. Without a change, each step keeps its recorded
//! duration.

use super::steps::{Role, Step, StepId, path_below};

/// Maximum duration, far beyond any real one. Sums and differences of durations then cannot overflow.
const DURATION_NS_MAX: u64 = 1 << 56;

/// The replayed times of a step, in ns after the start of its parent.
#[derive(Debug, Clone, Copy)]
struct Times {
    /// Its additional time, which can be negative.
    extra: f64,
    start: f64,
    duration: f64,
    /// The last end of it and of the steps that join it.
    joined_end: f64,
}

/// A step that runs beside another one, and so keeps a request from getting that one's gain.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Hiding {
    pub label: u32,
    pub ns: f64,
}

/// The last replay. It keeps its memory for the next one.
#[derive(Debug, Default)]
pub(crate) struct Replay {
    /// True if nobody waits for the steps that may be unawaited.
    pub is_optimistic: bool,
    times: Vec<Times>,
}

impl Replay {
    /// Begins a request whose steps have no additional time yet.
    pub(crate) fn begin(&mut self, steps: &[Step]) {
        // A step that loses the time before it can end before its parent begins.
        let unchanged = Times {
            extra: 0.0,
            start: 0.0,
            duration: 0.0,
            joined_end: f64::MIN,
        };
        self.times.clear();
        self.times.resize(steps.len(), unchanged);
    }

    pub(crate) fn lengthen(&mut self, step: StepId, ns: f64) {
        self.times[step.index()].extra += ns;
    }

    /// Returns the duration of the request. `slowdown` multiplies the recorded times, except those of external steps.
    pub(crate) fn run(&mut self, steps: &[Step], slowdown: f64) -> u64 {
        for (position, step) in steps.iter().enumerate().rev() {
            // The replayed time of a recorded moment, which follows a step below this one or else its start.
            let time = |times: &[Times], predecessor: Option<StepId>, recorded: u64| {
                let Some(predecessor) = predecessor else {
                    return recorded as f64 * slowdown;
                };
                let mut replayed_end = times[predecessor.index()].joined_end;
                let mut recorded_end = steps[predecessor.index()].end();
                for above in path_below(steps, predecessor, Some(StepId::new(position))).skip(1) {
                    replayed_end += times[above].start;
                    recorded_end += steps[above].start;
                }
                replayed_end + (recorded as f64 - recorded_end as f64) * slowdown
            };

            for child in step.children() {
                let links = steps[child].links;
                self.times[child].start = time(&self.times, links.predecessor, steps[child].start);

                let end = self.end(child);
                let joined = links
                    .joins
                    .filter(|_| !(links.may_be_unawaited && self.is_optimistic));
                for at in joined.map(StepId::index).into_iter().chain([child]) {
                    self.times[at].joined_end = self.times[at].joined_end.max(end);
                }
            }

            let unchanged = match step.role {
                Role::External => step.duration as f64,
                _ => time(&self.times, step.links.last_child, step.duration),
            };
            self.times[position].duration = unchanged + self.times[position].extra;
        }
        self.duration(StepId::new(0))
    }

    pub(crate) fn duration(&self, step: StepId) -> u64 {
        (self.times[step.index()].duration.round() as u64).min(DURATION_NS_MAX)
    }

    /// Gives the steps their replayed times, as if these had been recorded.
    pub(crate) fn record(&self, steps: &mut [Step]) {
        for (at, step) in steps.iter_mut().enumerate() {
            step.start = self.times[at].start.round() as u64;
            step.duration = self.duration(StepId::new(at));
        }
    }

    fn end(&self, at: usize) -> f64 {
        self.times[at].start + self.times[at].duration
    }

    /// Returns the step that hides the largest gain.
    pub(crate) fn hiding(&self, steps: &[Step]) -> Option<Hiding> {
        let hidings = steps.iter().enumerate().filter_map(|(at, step)| {
            let joined = step.links.joins?.index();
            let (first, last) = if self.end(at) < self.end(joined) { (at, joined) } else { (joined, at) };

            let gain_of_first = steps[first].end() as f64 - self.end(first);
            let gain_of_both = steps[joined].end() as f64 - self.end(last);
            Some(Hiding {
                label: steps[last].label,
                ns: gain_of_first - gain_of_both,
            })
        });
        hidings
            .filter(|hiding| hiding.ns > 0.0)
            .max_by(|a, b| a.ns.total_cmp(&b.ns))
    }
}
