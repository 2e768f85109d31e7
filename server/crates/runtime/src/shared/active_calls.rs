//! `ActiveCalls`: the active calls of one shared store, by their guest tasks.
//!
//! wasmtime reports each switch between groups of guest tasks, of which every call from the host has one. Deadline,
//! trace, hop, log lines and outgoing time can therefore be kept per call. A host function that acts for a guest first
//! uses [`enter_current_call`], which selects that call as the store's current one. A task may continue after it has
//! returned its result; its actions then belong to no call.

use std::sync::Arc;
use std::time::Instant;

use cleave_protocol::CallError;
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use wasmtime::component::{TaskGroupHook, TaskGroupId};

use super::job::JobResult;
use crate::store_state::{CallContext, CallName, MovingDeadline, StoreState};

/// Identifies a call in its store. The id of its task does not: a guest can end while the host still sends the body of
/// its response, and wasmtime then gives that id to the next task.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct CallId(u64);

/// The calls of one store.
#[derive(Default)]
pub(crate) struct ActiveCalls {
    by_id: FxHashMap<CallId, ActiveCall>,
    /// The newest call of each task id, which may have ended. The ids are reused, so this does not grow.
    by_task: FxHashMap<TaskGroupId, CallId>,
    last_id: CallId,
    /// Set if the store is shared.
    pub(super) running: Option<RunningGroup>,
    /// The call whose context is in `StoreState::call`. Its entry in `by_id` contains the store's idle context
    /// meanwhile.
    current: Option<CallId>,
    /// The call that ended the store, if known.
    pub(super) culprit: Option<CallId>,
    /// The number of consecutive ticks in which a task without a call was running.
    pub(super) stray_ticks: u32,
}

/// Follows the group of tasks that a store runs.
#[derive(Clone, Default)]
pub(super) struct RunningGroup(Arc<Mutex<Switches>>);

#[derive(Default)]
struct Switches {
    last_entered: Option<TaskGroupId>,
    has_exited: bool,
}

impl TaskGroupHook for RunningGroup {
    fn handle_start(&mut self, _: TaskGroupId) -> wasmtime::Result<()> {
        Ok(())
    }

    fn handle_enter(&mut self, id: TaskGroupId) -> wasmtime::Result<()> {
        *self.0.lock() = Switches {
            last_entered: Some(id),
            has_exited: false,
        };
        Ok(())
    }

    fn handle_exit(&mut self, _: TaskGroupId) -> wasmtime::Result<()> {
        self.0.lock().has_exited = true;
        Ok(())
    }

    fn handle_finish(&mut self, _: TaskGroupId) -> wasmtime::Result<()> {
        Ok(())
    }
}

/// An active call in a shared store.
pub(super) struct ActiveCall {
    /// Its name in errors.
    pub(super) name: CallName,
    pub(super) call: CallContext,
    /// The sender of the result.
    pub(super) answer: oneshot::Sender<JobResult>,
    /// Cancelled when the caller no longer waits for the result.
    pub(super) cancelled: CancellationToken,
    /// Fails the call if its guest cannot continue.
    failed: Option<oneshot::Sender<CallError>>,
}

impl ActiveCall {
    pub(super) fn new(
        call: CallContext,
        answer: oneshot::Sender<JobResult>,
        cancelled: CancellationToken,
        failed: oneshot::Sender<CallError>,
    ) -> Self {
        Self {
            name: call.name.clone(),
            call,
            answer,
            cancelled,
            failed: Some(failed),
        }
    }
}

impl ActiveCalls {
    /// Adds a call when its task starts.
    pub(super) fn begin(&mut self, task: TaskGroupId, call: ActiveCall) -> CallId {
        self.stray_ticks = 0;
        self.last_id.0 += 1;
        self.by_task.insert(task, self.last_id);
        self.by_id.insert(self.last_id, call);
        self.last_id
    }

    /// Returns true if the store is shared and has a call.
    pub(crate) fn is_shared(&self) -> bool {
        !self.by_id.is_empty()
    }

    /// Returns the deadline of a call, if it is active.
    pub(super) fn deadline(&self, id: CallId, in_progress: &CallContext) -> Option<Instant> {
        if self.current == Some(id) {
            return Some(in_progress.current_deadline());
        }
        self.by_id
            .get(&id)
            .map(|active_call| active_call.call.current_deadline())
    }

    pub(super) fn get_mut(&mut self, id: CallId) -> Option<&mut ActiveCall> {
        self.by_id.get_mut(&id)
    }
}

/// Returns the call whose guest task has run last. After a trap, that is its cause.
pub(super) fn last_running_call(guest: &StoreState) -> Option<CallId> {
    let calls = &guest.active_calls;
    let group = calls.running.as_ref()?.0.lock().last_entered?;
    calls.by_task.get(&group).copied()
}

/// Selects the call of the running guest task as the store's current call. Returns `None` if the task has no call.
pub(crate) fn enter_current_call(guest: &mut StoreState) -> Option<CallId> {
    let running = guest.active_calls.running.as_ref();
    let is_running = running.is_some_and(|running| !running.0.lock().has_exited);
    switch_to(guest, last_running_call(guest).filter(|_| is_running))
}

/// Selects a call as the store's current call.
pub(crate) fn switch_to(guest: &mut StoreState, id: Option<CallId>) -> Option<CallId> {
    let id = id.filter(|id| guest.active_calls.by_id.contains_key(id));
    if guest.active_calls.current == id {
        return id;
    }
    guest.leave_call();
    let StoreState {
        active_calls: calls,
        call,
        ..
    } = guest;
    for id in [calls.current, id].into_iter().flatten() {
        if let Some(active_call) = calls.by_id.get_mut(&id) {
            std::mem::swap(call, &mut active_call.call);
        }
    }
    calls.current = id;
    id
}

/// Selects the call that prints as the store's current call. wasmtime does not tell which task that is, so with several
/// active calls, the output belongs to none of them. Does nothing in a store that is not shared.
pub(crate) fn select_printing_call(guest: &mut StoreState) {
    let mut ids = guest.active_calls.by_id.keys().copied();
    if let Some(first) = ids.next() {
        let only = ids.next().is_none().then_some(first);
        switch_to(guest, only);
    }
}

/// Selects the call of a store that runs a program, and returns it. Such a store has no other call.
pub(super) fn select_program(guest: &mut StoreState) -> Option<CallId> {
    select_printing_call(guest);
    guest
        .active_calls
        .current
        .filter(|_| guest.call.program.is_some())
}

/// Returns the time until which a function may block a shared store: the deadline of its call, or the last of all
/// deadlines if the call is not known. Returns `None` for other stores, whose calls end by themselves.
pub(crate) fn blocking_deadline(guest: &StoreState) -> Option<MovingDeadline> {
    if guest.active_calls.current.is_some() {
        return Some(guest.call.moving_deadline());
    }
    let calls = guest.active_calls.by_id.values();
    let deadlines = calls.map(|active_call| active_call.call.moving_deadline());
    deadlines.max_by_key(MovingDeadline::time)
}

/// Removes and returns a call with its context.
pub(super) fn take(guest: &mut StoreState, id: CallId) -> Option<ActiveCall> {
    if guest.active_calls.current == Some(id) {
        switch_to(guest, None);
    }
    guest.active_calls.by_id.remove(&id)
}

/// Removes and returns all calls.
pub(super) fn take_all(guest: &mut StoreState) -> Vec<(CallId, ActiveCall)> {
    switch_to(guest, None);
    guest.active_calls.by_id.drain().collect()
}

/// Fails a call whose guest cannot report the failure of an import. The guest's task remains suspended. `explain` gets
/// the name of the call.
pub(crate) fn fail_call(
    guest: &mut StoreState,
    id: CallId,
    explain: impl FnOnce(&str, &mut StoreState) -> CallError,
) {
    let Some(active_call) = guest.active_calls.by_id.get(&id) else {
        return;
    };
    let what = active_call.name.to_text();
    switch_to(guest, Some(id));
    let error = explain(&what, guest);
    let failed = guest
        .active_calls
        .by_id
        .get_mut(&id)
        .and_then(|call| call.failed.take());
    if let Some(failed) = failed {
        // The caller may have cancelled the call.
        let _ = failed.send(error);
    }
}
