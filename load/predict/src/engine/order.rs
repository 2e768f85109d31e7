//! `Order`: the happens-before relation between the steps of requests, learned from all of them.
//!
//! One trace cannot tell a dependency from a coincidence. A step can follow a sibling only if such a sibling has nearly
//! always ended before it. Of those, the one that ended last is its predecessor. A step that precedes nothing is awaited
//! by the next one that can follow it, or by the end of its parent, or else by nobody. All traces have the same weight.
//!
//! A wrapper is work that nearly always ends together with a sibling within it. It takes no time of its own.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};

use super::steps::{Links, Role, Step, StepId, Wait, path_below};
use crate::assumptions::{TOLERANCE, WRAPPER_REST};

/// Number of running and of ended siblings that are compared with a step. It keeps the time linear.
const NEIGHBOURS_MAX: usize = 16;
/// Number of siblings on each side of a step, by their ends, that it may wrap.
const WRAPPED_MAX: usize = 2;
/// Maximum number of pairs of kinds of steps. It limits the memory if names are random.
const PAIRS_MAX: usize = 3_000_000;

/// The labels of a step and of its parent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Kind {
    parent: u32,
    label: u32,
}

impl Kind {
    fn of(parent: &Step, step: &Step) -> Self {
        Self {
            parent: parent.label,
            label: step.label,
        }
    }
}

/// A kind of step, and the label of a later sibling. `None` stands for the end of their parent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Pair {
    earlier: Kind,
    later: Option<u32>,
}

/// How often the earlier steps of a pair were in each state when the later one began.
#[derive(Debug, Clone, Copy, Default)]
struct PairCounts {
    begun: u32,
    running: u32,
    /// One was running, and none had ended.
    none_ended: u32,
    ended: u32,
    /// One had ended last of all siblings.
    ended_last: u32,
}

#[derive(Debug, Clone, Copy, Default)]
struct WrapperCounts {
    wrapping: u32,
    alone: u32,
}

#[derive(Debug, Default)]
pub(crate) struct Order {
    pairs: HashMap<Pair, PairCounts>,
    wrappers: HashMap<Kind, WrapperCounts>,
}

/// The moment at which a child begins, or at which the parent ends.
struct Moment {
    /// `None` for the end.
    child: Option<usize>,
    /// Siblings that have ended, the latest first.
    ended: Vec<usize>,
    running: Vec<usize>,
}

impl Order {
    /// Learns from the steps of one request.
    pub(crate) fn learn(&mut self, steps: &[Step]) {
        for parent in steps.iter().filter(|step| !step.children().is_empty()) {
            for moment in moments(steps, parent) {
                self.learn_moment(steps, parent, &moment);
            }
            self.learn_wrappers(steps, parent);
        }
    }

    fn learn_moment(&mut self, steps: &[Step], parent: &Step, moment: &Moment) {
        let mut states: HashMap<Kind, PairCounts> = HashMap::new();
        for (rank, at) in moment.ended.iter().enumerate() {
            let state = states.entry(Kind::of(parent, &steps[*at])).or_default();
            state.ended = 1;
            state.ended_last |= u32::from(rank == 0);
        }
        for at in &moment.running {
            states.entry(Kind::of(parent, &steps[*at])).or_default().running = 1;
        }

        let later = moment.child.map(|child| steps[child].label);
        for (earlier, state) in states {
            let pair = Pair { earlier, later };
            if self.pairs.len() < PAIRS_MAX || self.pairs.contains_key(&pair) {
                let counts = self.pairs.entry(pair).or_default();
                counts.begun += 1;
                counts.running += state.running;
                counts.none_ended += 1 - state.ended;
                counts.ended += state.ended;
                counts.ended_last += state.ended_last;
            }
        }
    }

    fn learn_wrappers(&mut self, steps: &[Step], parent: &Step) {
        let mut by_end = Vec::from_iter(&steps[parent.children()]);
        by_end.sort_unstable_by_key(|step| step.end());

        for (at, work) in by_end
            .iter()
            .enumerate()
            .filter(|(_, step)| step.role == Role::Work)
        {
            let neighbours = &by_end[at.saturating_sub(WRAPPED_MAX)..by_end.len().min(at + WRAPPED_MAX + 1)];
            let counts = self.wrappers.entry(Kind::of(parent, work)).or_default();
            if neighbours.iter().any(|other| wraps(work, other)) {
                counts.wrapping += 1;
            } else {
                counts.alone += 1;
            }
        }
    }

    fn is_wrapper(&self, kind: Kind) -> bool {
        self.wrappers
            .get(&kind)
            .is_some_and(|counts| is_rare(counts.alone, counts.alone + counts.wrapping))
    }

    fn happens_before(&self, pair: Pair) -> bool {
        let Some(counts) = self.pairs.get(&pair) else {
            return false;
        };

        // In a pool of workers, and in equal chains that run at once, others of the kind are still running.
        let one_has_ended =
            pair.later == Some(pair.earlier.label) || is_rare(counts.none_ended, counts.begun);
        is_rare(counts.running, counts.begun) || (one_has_ended && counts.ended_last * 2 >= counts.ended)
    }

    /// Only a step that is sometimes the last one to end shows that it is awaited.
    fn ends_last_sometimes(&self, pair: Pair) -> bool {
        self.pairs
            .get(&pair)
            .is_some_and(|counts| !is_rare(counts.ended_last, counts.ended))
    }

    /// Sets the links in the steps of one request.
    pub(crate) fn link(&self, steps: &mut [Step]) {
        steps.iter_mut().for_each(|step| step.links = Links::default());
        for parent in 0..steps.len() {
            if !steps[parent].children().is_empty() {
                self.link_children(steps, parent);
                mark_waits(steps, parent);
            }
        }
    }

    fn link_children(&self, steps: &mut [Step], position: usize) {
        let parent = steps[position].clone();
        let pair = |steps: &[Step], earlier: usize, later: Option<usize>| Pair {
            earlier: Kind::of(&parent, &steps[earlier]),
            later: later.map(|later| steps[later].label),
        };
        let last_of =
            |steps: &[Step], moment: &Moment| moment.ended.iter().copied().max_by_key(|at| steps[*at].end());

        let first = parent.children().start;
        let mut is_awaited = vec![false; parent.children().len()];
        let mut moments = Vec::from_iter(moments(steps, &parent));
        for moment in &mut moments {
            moment.ended.retain(|at| {
                let pair = pair(steps, *at, moment.child);
                !(steps[*at].role == Role::Work && self.is_wrapper(pair.earlier)) && self.happens_before(pair)
            });
            if let Some(last) = last_of(steps, moment) {
                is_awaited[last - first] = true;
            }
        }

        for moment in moments {
            let last = last_of(steps, &moment).map(StepId::new);
            match moment.child {
                Some(child) => steps[child].links.predecessor = steps[child].spawned_after.or(last),
                None => steps[position].links.last_child = last,
            }
            for at in moment.ended {
                if !std::mem::replace(&mut is_awaited[at - first], true) {
                    steps[at].links.joins = last;
                    steps[at].links.may_be_unawaited =
                        !self.ends_last_sometimes(pair(steps, at, moment.child));
                }
            }
        }
    }
}

/// Returns true for a number of exceptions that a rule survives. One of a handful is such a number.
fn is_rare(exceptions: u32, cases: u32) -> bool {
    f64::from(exceptions) <= (f64::from(cases) * TOLERANCE).ceil() && exceptions * 2 < cases
}

fn wraps(work: &Step, other: &Step) -> bool {
    let is_call = other.role != Role::Work;
    let overlaps = other.start < work.end() && work.start < other.end();
    // The span of a framework around a call also has the decoding of its response.
    let surrounds_call = is_call && work.start <= other.start && other.end() <= work.end();
    let rest_max = work.duration as f64 * if surrounds_call { WRAPPER_REST } else { TOLERANCE };

    overlaps && (is_call || other.start > work.start) && other.end().abs_diff(work.end()) as f64 <= rest_max
}

/// Sets how the response waits for each child of a step, by following the links backwards from its end.
fn mark_waits(steps: &mut [Step], position: usize) {
    let parent = steps[position].clone();
    for child in &mut steps[parent.children()] {
        child.links.wait = if child.is_late { Wait::Background } else { Wait::Unordered };
    }

    let joining = parent.children().filter(|at| steps[*at].links.joins.is_some());
    let parallel = Vec::from_iter(joining.map(|at| (Some(StepId::new(at)), Wait::Parallel)));
    for (mut next, wait) in [(parent.links.last_child, Wait::Critical)]
        .into_iter()
        .chain(parallel)
    {
        while let Some(at) = next.and_then(|next| path_below(steps, next, Some(StepId::new(position))).last())
            && steps[at].links.wait > wait
        {
            steps[at].links.wait = wait;
            next = steps[at].links.predecessor;
        }
    }

    for child in &mut steps[parent.children()] {
        child.links.wait = child.links.wait.max(parent.links.wait);
    }
}

/// Returns the start of each child in turn, and then the end of the parent.
fn moments(steps: &[Step], parent: &Step) -> impl Iterator<Item = Moment> {
    const NEVER: u64 = u64::MAX;
    let mut running = BinaryHeap::new();
    let mut ended = Vec::new();

    parent.children().map(Some).chain([None]).map(move |child| {
        let now = child.map_or(NEVER - 1, |child| steps[child].start);
        while let Some(&Reverse((end, at))) = running.peek()
            && end <= now
        {
            running.pop();
            ended.push(at);
        }

        // The end awaits all that a fan-out has begun, however many they are.
        let ended_max = child.map_or(ended.len(), |_| NEIGHBOURS_MAX);
        let moment = Moment {
            child,
            ended: ended.iter().rev().take(ended_max).copied().collect(),
            running: running
                .iter()
                .take(NEIGHBOURS_MAX)
                .map(|Reverse((_, at))| *at)
                .collect(),
        };

        if let Some(child) = child {
            let end = if steps[child].is_late { NEVER } else { steps[child].earliest_end() };
            running.push(Reverse((end, child)));
        }
        moment
    })
}
