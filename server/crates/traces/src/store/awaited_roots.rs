//! `AwaitedRoots`: the new traces that lists omit, because their root is probably on its way.
//!
//! A root ends last, and each node sends its spans in batches of its own. So inner spans are often stored first, and
//! would give their name to the trace. The wait is only in memory: a restart ends it.

use std::collections::BTreeMap;
use std::time::Duration;

use cleave_protocol::TraceId;
use parking_lot::Mutex;

use super::active::ActiveTrace;

/// Time from the first stored span of a trace until it is listed without a root: many batches of a busy node.
pub(crate) const ROOT_WAIT: Duration = Duration::from_secs(2);
/// Maximum number of traces that wait. Further ones are listed at once.
const TRACES_MAX: usize = 8_192;

/// The traces that wait. The writer changes them after each commit.
#[derive(Debug)]
pub(crate) struct AwaitedRoots(Mutex<State>);

#[derive(Debug)]
struct State {
    /// Row id of the first trace that no batch has reported yet.
    next_id: i64,
    /// End of each wait in ns of the monotonic clock, by row id. Both have the same order.
    waiting: BTreeMap<i64, (u64, TraceId)>,
}

/// The waits that a batch begins and ends.
#[derive(Debug, Default)]
pub(super) struct RootChanges {
    awaited: Vec<(i64, TraceId)>,
    arrived: Vec<i64>,
}

impl RootChanges {
    /// Notes a trace of the batch. `is_recent` is true if Cleave has just recorded its spans. The root of imported or
    /// late spans is not on its way.
    pub(super) fn note(&mut self, trace_id: TraceId, trace: &ActiveTrace, is_new: bool, is_recent: bool) {
        let Some(summary) = &trace.summary else {
            return;
        };
        match (is_new, summary.has_root()) {
            (true, false) if is_recent => self.awaited.push((trace.id, trace_id)),
            (false, true) => self.arrived.push(trace.id),
            _ => {}
        }
    }
}

impl AwaitedRoots {
    pub(super) fn new(next_id: i64) -> Self {
        Self(Mutex::new(State {
            next_id,
            waiting: BTreeMap::new(),
        }))
    }

    /// Takes over a committed batch. `next_id` is the row id of the next new trace.
    pub(super) fn apply(&self, changes: RootChanges, next_id: i64, steady_ns: u64) {
        let due_ns = steady_ns.saturating_add(ROOT_WAIT.as_nanos() as u64);
        let mut state = self.0.lock();
        state.next_id = next_id;
        for id in changes.arrived {
            state.waiting.remove(&id);
        }

        let room = TRACES_MAX - state.waiting.len();
        for (id, trace_id) in changes.awaited.into_iter().take(room) {
            state.waiting.insert(id, (due_ns, trace_id));
        }
    }

    /// Ends the waits that are over, and returns their traces with their row ids, oldest first.
    pub(super) fn take_overdue(&self, steady_ns: u64) -> Vec<(i64, TraceId)> {
        let mut state = self.0.lock();
        let mut overdue = Vec::new();
        while let Some(oldest) = state.waiting.first_entry()
            && oldest.get().0 <= steady_ns
        {
            let (id, (_, trace_id)) = oldest.remove_entry();
            overdue.push((id, trace_id));
        }
        overdue
    }

    /// Returns the time until the next wait is over, if a trace waits.
    pub(crate) fn until_due(&self, steady_ns: u64) -> Option<Duration> {
        let state = self.0.lock();
        let (due_ns, _) = state.waiting.values().next()?;
        Some(Duration::from_nanos(due_ns.saturating_sub(steady_ns)))
    }

    /// Returns the row id at which lists end, and the lower ones that they omit. The end excludes a batch that is
    /// committed after this call, whose traces may have to wait.
    pub(super) fn unlisted(&self) -> (i64, Vec<i64>) {
        let state = self.0.lock();
        (state.next_id, state.waiting.keys().copied().collect())
    }
}
