//! `Members`: the instances on this node that belong to the file instances of owners, here or in other processes.

use std::sync::Arc;
use std::time::Instant;

use cleave_call::dispatch::{Call, FileInstance, PartAddress};
use cleave_protocol::parts::{OwnedInstances, ProcessId};
use cleave_protocol::{CallError, ErrorCode, HandlerName};
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};

use crate::deployed::Deployed;
use crate::instance::Instance;
use crate::instance_stats::TerminationReason;
use crate::shared::SharedPool;

#[derive(Default)]
pub(super) struct Members(Mutex<FxHashMap<ProcessId, OwnerProcess>>);

/// The members of the file instances of one process.
#[derive(Default)]
struct OwnerProcess {
    /// Its latest snapshot. A call can arrive after the end of its file instance, and must then start nothing.
    owned: OwnedInstances,
    /// By the number of the file instance, and the position of the part.
    members: FxHashMap<(u64, usize), Arc<Member>>,
    /// The time since which the routes lack the process.
    absent_since: Option<Instant>,
}

impl Members {
    /// Returns the member at an address. `None` if its file instance has ended, or `version` finds no code for it.
    pub(super) fn find_or_add(
        &self,
        address: &PartAddress,
        version: impl FnOnce() -> Option<Arc<Deployed>>,
    ) -> Option<Arc<Member>> {
        let id = &address.file.id;
        let key = (id.number, address.position);
        let mut owners = self.0.lock();
        let owner = owners.get_mut(&id.owner)?;
        if let Some(member) = owner.members.get(&key) {
            return Some(Arc::clone(member));
        }
        if owner.owned.has_ended(id.number) {
            return None;
        }

        let member = Arc::new(Member::new(version()?));
        owner.members.insert(key, Arc::clone(&member));
        Some(member)
    }

    /// Drops the members of the file instances that a snapshot reports as ended.
    pub(super) fn release(&self, owned: OwnedInstances) {
        let mut owners = self.0.lock();
        let Some(owner) = owners.get_mut(&owned.owner) else {
            return;
        };
        let ended: Vec<_> = owner
            .members
            .extract_if(|(number, _), _| owned.has_ended(*number))
            .collect();
        // Two threads of the owner can come here in any order.
        let progress = |owned: &OwnedInstances| (owned.next, std::cmp::Reverse(owned.live.len()));
        if progress(&owned) > progress(&owner.owned) {
            owner.owned = owned;
        }

        // Unmapping memory is slow.
        drop(owners);
        drop(ended);
    }

    /// Takes the processes of new routes. Only these, and those of recent routes, can own members.
    pub(super) fn note_present(&self, processes: Vec<ProcessId>) {
        let mut owners = self.0.lock();
        for owner in owners.values_mut() {
            owner.absent_since.get_or_insert_with(Instant::now);
        }
        for process in processes {
            owners.entry(process).or_default().absent_since = None;
        }
    }

    /// Drops what is left of processes whose end nobody has reported, such as a former home node.
    pub(super) fn forget_absent_owners(&self, is_expired: impl Fn(Instant) -> bool) {
        let absent: Vec<_> = self
            .0
            .lock()
            .extract_if(|_, owner| owner.absent_since.is_some_and(&is_expired))
            .collect();
        drop(absent);
    }

    /// Returns the numbers of idle and of busy members that the pools of their handlers do not count.
    pub(super) fn count(&self) -> FxHashMap<HandlerName, (u64, u64)> {
        let mut counts: FxHashMap<HandlerName, (u64, u64)> = FxHashMap::default();
        let owners = self.0.lock();
        for member in owners.values().flat_map(|owner| owner.members.values()) {
            let (idle, busy) = counts.entry(member.deployed.name.clone()).or_default();
            if let Some(shared) = member.shared.as_ref().map(SharedPool::instance_stats) {
                *idle += shared.idle;
                *busy += shared.busy;
            } else if member
                .slot
                .try_lock()
                .is_ok_and(|slot| matches!(*slot, Slot::Idle(_)))
            {
                *idle += 1;
            }
        }
        counts
    }
}

/// The one instance of a part in a file instance.
pub(crate) struct Member {
    pub(crate) deployed: Arc<Deployed>,
    /// Has the instance if the part has async functions.
    pub(crate) shared: Option<SharedPool>,
    /// Has it otherwise. Calls take turns, as in the whole file.
    slot: Arc<AsyncMutex<Slot>>,
}

enum Slot {
    Unstarted,
    Idle(Instance),
    /// Also while a call has the instance, so that a call that fails or is dropped leaves this state.
    Ended,
}

impl Member {
    fn new(deployed: Arc<Deployed>) -> Self {
        Self {
            shared: deployed.shared.as_ref().map(SharedPool::for_member),
            deployed,
            slot: Arc::new(AsyncMutex::new(Slot::Unstarted)),
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        match &self.shared {
            Some(shared) => shared.has_lost_member(),
            None => self
                .slot
                .try_lock()
                .is_ok_and(|slot| matches!(*slot, Slot::Ended)),
        }
    }

    /// Waits until no other call has the instance.
    pub(crate) async fn take_turn(&self, call: &Call) -> Result<MemberTurn, CallError> {
        let locked = tokio::time::timeout_at(call.deadline.into(), Arc::clone(&self.slot).lock_owned()).await;
        let slot = locked.map_err(|_| call.deadline_error())?;

        let file = call.file_instance().filter(|_| !matches!(*slot, Slot::Ended));
        let file = file.ok_or_else(|| ended_error(&self.deployed.name))?;
        Ok(MemberTurn { slot, file })
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        if self
            .slot
            .try_lock()
            .is_ok_and(|slot| matches!(*slot, Slot::Idle(_)))
        {
            self.deployed.stats().count_ended(TerminationReason::Surplus, 1);
        }
    }
}

/// The right of one call to use the instance of a member.
pub(crate) struct MemberTurn {
    slot: OwnedMutexGuard<Slot>,
    pub(crate) file: Arc<FileInstance>,
}

impl MemberTurn {
    /// Takes the instance, unless the call has to start it. The member has ended unless the call puts it back.
    pub(crate) fn take(&mut self) -> Option<Instance> {
        match std::mem::replace(&mut *self.slot, Slot::Ended) {
            Slot::Idle(instance) => Some(instance),
            Slot::Unstarted | Slot::Ended => None,
        }
    }

    /// Puts the instance back. It is `None` if the call was refused before it had started one.
    pub(crate) fn put_back(&mut self, instance: Option<Instance>) {
        *self.slot = instance.map_or(Slot::Unstarted, Slot::Idle);
    }
}

/// Returns the error of a call to a member that has ended.
pub(crate) fn ended_error(part: &HandlerName) -> CallError {
    CallError::new(
        ErrorCode::Unreachable,
        format!(
            "the instance of the part `{part}` that belongs to this request has ended; send the request again"
        ),
    )
}
