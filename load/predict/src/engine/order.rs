//! `Order`: which step waits for which, learned from all requests. Pure.
//!
//! One trace cannot tell a dependency from a coincidence. A step can follow a sibling only if such a sibling has nearly
//! always ended before it. Of those, the one that ended last starts it. A step that starts nothing is awaited by the next
//! one that can follow it, or by the end of its parent, or else by nobody.
//!
//! Work that nearly always ends together with a sibling within it only covers that sibling, and takes no time of its own.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};

use crate::engine::steps::{Role, Step};

/// Number of running and of ended siblings that are compared with a step. It keeps the time linear.
const NEIGHBOURS_MAX: usize = 16;
/// Maximum number of pairs of kinds of steps. It limits the memory if names are random.
const PAIRS_MAX: usize = 3_000_000;
/// The label of the end of a parent.
const END: u32 = u32::MAX;
/// Share of counterexamples that a rule survives, because tracers end some spans late.
const EXCEPTIONS_MAX: f64 = 0.02;
/// A sibling that runs on for this long, and for a quarter of its time, is no late end. It counts this often.
const CLEAR_NS: u64 = 2_000_000;
const CLEAR_WEIGHT: u32 = 50;
/// Share of the requests in which work must end with a sibling to be a cover.
const COVERS_MIN: f64 = 0.9;

/// What a kind of sibling did when a kind of step began.
#[derive(Debug, Clone, Copy, Default)]
struct Seen {
    /// Number of times that one had begun.
    begun: u32,
    /// Weight of the times that one was running, and of those of them in which none had ended.
    running: u32,
    unfinished: u32,
    ended: u32,
    /// Number of times that it had ended last of all siblings.
    last: u32,
}

#[derive(Debug, Default)]
pub(crate) struct Order {
    /// By the labels of the parent, the earlier sibling and the step.
    pairs: HashMap<[u32; 3], Seen>,
    /// By the labels of the parent and the work: how often it ended with a sibling, and how often it ran.
    covers: HashMap<[u32; 2], [u32; 2]>,
}

/// The moment at which a child begins, or at which the parent ends.
struct Moment<'m> {
    /// Position of the child, or `None` for the end.
    child: Option<usize>,
    label: u32,
    time: u64,
    /// Siblings that have ended, the latest first.
    ended: &'m [usize],
    running: &'m [usize],
}

impl Order {
    /// Learns from the steps of one request.
    pub(crate) fn learn(&mut self, steps: &[Step]) {
        for parent in steps.iter().filter(|step| !step.children.is_empty()) {
            sweep(steps, parent, |moment| {
                let mut found: HashMap<u32, Seen> = HashMap::new();
                for (rank, at) in moment.ended.iter().enumerate() {
                    let seen = found.entry(steps[*at].label).or_default();
                    seen.ended = 1;
                    seen.last |= u32::from(rank == 0);
                }
                for at in moment.running {
                    let step = &steps[*at];
                    let is_clear = step.end().saturating_sub(moment.time) > (step.duration / 4).max(CLEAR_NS);
                    let seen = found.entry(step.label).or_default();
                    seen.running = seen.running.max(if is_clear { CLEAR_WEIGHT } else { 1 });
                }
                for (label, now) in found {
                    let key = [parent.label, label, moment.label];
                    if self.pairs.len() >= PAIRS_MAX && !self.pairs.contains_key(&key) {
                        continue;
                    }
                    let seen = self.pairs.entry(key).or_default();
                    seen.begun += 1;
                    seen.running = seen.running.saturating_add(now.running);
                    seen.unfinished = seen.unfinished.saturating_add(now.running * (1 - now.ended));
                    seen.ended += now.ended;
                    seen.last += now.last;
                }
            });
            self.learn_covers(steps, parent);
        }
    }

    fn learn_covers(&mut self, steps: &[Step], parent: &Step) {
        let mut by_end = Vec::from_iter(&steps[parent.children()]);
        by_end.sort_unstable_by_key(|step| step.end());
        for (at, work) in by_end
            .iter()
            .enumerate()
            .filter(|(_, step)| step.role == Role::Work)
        {
            let is_covered = |other: &&Step| {
                let is_within = other.start > work.start || other.role != Role::Work;
                let overlaps = other.start < work.end() && work.start < other.end();
                // The span of a framework around a call also has the decoding of its answer.
                let surrounds_call =
                    other.role != Role::Work && work.start <= other.start && other.end() <= work.end();
                is_within
                    && overlaps
                    && other.end().abs_diff(work.end()) <= work.duration / if surrounds_call { 3 } else { 20 }
            };
            let neighbours = &by_end[at.saturating_sub(2)..by_end.len().min(at + 3)];
            let [covering, all] = self.covers.entry([parent.label, work.label]).or_default();
            *covering += u32::from(neighbours.iter().any(is_covered));
            *all += 1;
        }
    }

    /// Returns true if a step with the label `next` can wait for an earlier sibling.
    fn follows(&self, parent: &Step, earlier: &Step, next: u32) -> bool {
        let is_cover = |[covering, all]: &[u32; 2]| f64::from(*covering) >= f64::from(*all) * COVERS_MIN;
        if earlier.role == Role::Work
            && self
                .covers
                .get(&[parent.label, earlier.label])
                .is_some_and(is_cover)
        {
            return false;
        }
        let Some(seen) = self.pairs.get(&[parent.label, earlier.label, next]) else {
            return false;
        };
        let is_rare = |count: u32| f64::from(count) <= f64::from(seen.begun) * EXCEPTIONS_MAX;
        // In a pool of workers, and in equal chains that run at once, others of the kind are still running.
        let starts_it = seen.last * 2 >= seen.ended && (earlier.label == next || is_rare(seen.unfinished));
        is_rare(seen.running) || starts_it
    }

    /// Returns true if a kind of step is sometimes the last one that ends before `next`. Only that shows that it is awaited.
    fn ends_last(&self, parent: &Step, step: &Step, next: u32) -> bool {
        let seen = self.pairs.get(&[parent.label, step.label, next]);
        seen.is_some_and(|seen| f64::from(seen.last) > f64::from(seen.ended) * EXCEPTIONS_MAX)
    }

    /// Sets `after`, `joins` and `last` in the steps of one request.
    pub(crate) fn link(&self, steps: &mut [Step]) {
        for position in 0..steps.len() {
            let parent = steps[position].clone();
            // Each moment with the sibling that starts it, and the others that it can wait for.
            let mut links = Vec::new();
            sweep(steps, &parent, |moment| {
                let ended = moment.ended.iter().copied();
                let awaited =
                    Vec::from_iter(ended.filter(|at| self.follows(&parent, &steps[*at], moment.label)));
                let last = awaited.iter().copied().max_by_key(|at| steps[*at].end());
                links.push((moment.child, last.unwrap_or(0), awaited));
            });
            let first = parent.children().start;
            let mut is_awaited = vec![false; parent.children.len()];
            for (_, last, _) in links.iter().filter(|(_, last, _)| *last != 0) {
                is_awaited[last - first] = true;
            }
            steps[parent.children()]
                .iter_mut()
                .for_each(|child| child.joins = 0);
            for (child, last, awaited) in links {
                match child {
                    Some(child) => steps[child].after = last as u32,
                    None => steps[position].last = last as u32,
                }
                for at in awaited {
                    if !std::mem::replace(&mut is_awaited[at - first], true) {
                        steps[at].joins = last as u32;
                        steps[at].may_be_unawaited = !self.ends_last(
                            &parent,
                            &steps[at],
                            child.map_or(END, |child| steps[child].label),
                        );
                    }
                }
            }
        }
    }
}

/// Visits the start of each child in turn, and then the end of the parent.
fn sweep(steps: &[Step], parent: &Step, mut visit: impl FnMut(Moment<'_>)) {
    let mut running = BinaryHeap::new();
    let mut ended = Vec::new();
    for child in parent.children().map(Some).chain([None]) {
        let now = child.map_or(u64::MAX - 1, |child| steps[child].start);
        while let Some(&Reverse((end, at))) = running.peek()
            && end <= now
        {
            running.pop();
            ended.push(at);
        }
        // All that a fan-out has begun are awaited at once, however many they are.
        let since = child.map_or(ended.len(), |_| NEIGHBOURS_MAX);
        let latest = Vec::from_iter(ended.iter().rev().take(since).copied());
        visit(Moment {
            child,
            label: child.map_or(END, |child| steps[child].label),
            time: child.map_or(parent.duration, |child| steps[child].start),
            ended: &latest,
            running: &Vec::from_iter(running.iter().take(NEIGHBOURS_MAX).map(|Reverse((_, at))| *at)),
        });
        if let Some(child) = child {
            let step = &steps[child];
            // The next step can begin a moment before the tracer ends this one.
            let end = step.end() - (step.duration / 20).min(1_000_000);
            running.push(Reverse((if step.is_late { u64::MAX } else { end }, child)));
        }
    }
}
