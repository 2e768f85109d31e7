//! Runs a composed file as its parts, with the behaviour of the whole file.
//!
//! A *file instance* is one instance of each part, all of one version. They call only each other, and end together.
//!
//! - The instance of the first part comes from its pool, and owns the file instance (`owned.rs`). So does that of another
//!   part if somebody calls it directly.
//! - Each other part is a *member*, which the first call to it starts, in the process that the owner has chosen
//!   (`members.rs`). A member that has ended is never started again, because its memory is lost.
//! - An owner ends after its present call if a member has failed, or if a part has another version or process.
//!
//! Not here: how calls and the ends of owners reach other nodes (`cleave-router`, `cleave-node`).

mod members;
mod owned;

use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwapOption;
use cleave_call::dispatch::{Call, Dispatch as _, Reply};
use cleave_protocol::control::Routes;
use cleave_protocol::parts::{FileRoute, OwnedInstances, ProcessId};
use cleave_protocol::{CallError, HandlerName, InterfaceName};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::deployed::Deployed;
use super::{DeployedHandlers, Runtime};
use members::Members;
pub(super) use members::{Member, MemberTurn, ended_error};
pub(super) use owned::Ownership;
use owned::{Owned, Processes};

/// The time for which calls that began on a replaced version can still start its members.
pub const FORMER_FOR_MAX: Duration = Duration::from_secs(60);

/// The file instances of one node.
#[derive(Default)]
pub(super) struct Parts {
    owned: Owned,
    members: Members,
    /// The generation of the routes that this node has applied.
    applied: watch::Sender<u64>,
    /// Inner parts that were replaced or moved, with the time of that, oldest first.
    former: Mutex<Vec<(Instant, Arc<Deployed>)>>,
}

/// What a deployed version knows about the file that it is a part of.
pub(super) struct Part {
    file: FileRoute,
    position: usize,
    /// Where the parts run. `None` until routes with this version are applied: before, other nodes may lack it.
    processes: ArcSwapOption<Processes>,
    node: Arc<Parts>,
}

impl Part {
    /// Returns the position and the name of the part that provides an import.
    pub(super) fn provider(&self, interface: &InterfaceName) -> Option<(usize, HandlerName)> {
        let wires = &self.file.parts.get(self.position)?.wires;
        let (_, position) = wires.iter().find(|(wired, _)| wired == interface)?;
        Some((*position, self.file.parts.get(*position)?.handler.clone()))
    }

    fn calls_parts(&self) -> bool {
        self.file
            .parts
            .get(self.position)
            .is_some_and(|part| !part.wires.is_empty())
    }

    pub(super) fn file(&self) -> &FileRoute {
        &self.file
    }
}

impl Parts {
    /// Returns a handler as a part of a file. It takes over the processes from the version that it replaces, if that has
    /// the same file.
    pub(super) fn part(
        self: &Arc<Self>,
        name: &HandlerName,
        file: &FileRoute,
        before: Option<&Deployed>,
    ) -> Option<Arc<Part>> {
        let same = before
            .and_then(|before| before.part.as_ref())
            .filter(|part| part.file == *file);
        Some(Arc::new(Part {
            file: file.clone(),
            position: file.position(name)?,
            processes: same.and_then(|part| part.processes.load_full()).into(),
            node: Arc::clone(self),
        }))
    }

    /// Ends the idle instances of a part that was replaced or moved, and keeps its code for the calls in progress.
    pub(super) fn retire(&self, replaced: &Arc<Deployed>) {
        let Some(part) = &replaced.part else { return };
        replaced.retire_instances();
        if part.position > 0 {
            self.former.lock().push((Instant::now(), Arc::clone(replaced)));
        }
        // Calls may wait for the routes of that version.
        self.applied.send_modify(|_| {});
    }

    /// Forgets former versions, and what is left of owners that no routes name any more.
    pub(super) fn maintain(&self, now: Instant) {
        let is_expired = |since: Instant| now.saturating_duration_since(since) >= FORMER_FOR_MAX;
        let expired: Vec<_> = self
            .former
            .lock()
            .extract_if(.., |(since, _)| is_expired(*since))
            .collect();
        drop(expired);
        self.members.forget_absent_owners(is_expired);
    }
}

impl Deployed {
    /// Returns true if this is a part that cannot call the others yet.
    pub(super) fn awaits_routes(&self) -> bool {
        self.part
            .as_ref()
            .is_some_and(|part| part.calls_parts() && part.processes.load().is_none())
    }

    fn is_part_of(&self, version: u64) -> bool {
        self.part
            .as_ref()
            .is_some_and(|part| part.file.version == version)
    }
}

impl Runtime {
    /// Tells the parts on this node where the others run. Call it after the router has the routes. `is_gone` is true for a
    /// process that has ended, although the routes still name it.
    pub fn apply_files(&self, routes: &Routes, own: ProcessId, is_gone: impl Fn(ProcessId) -> bool) {
        self.parts.owned.set_process(own);
        self.parts
            .members
            .note_present(routes.nodes.iter().map(|node| node.process()).collect());

        for deployed in self.deployed.load().values() {
            let Some(part) = &deployed.part else { continue };
            let is_routed = routes.files.contains(&part.file);
            let next = is_routed.then(|| Processes::new(&part.file, routes, &is_gone));
            if part.replace_processes(next) {
                deployed.retire_instances();
            }
        }

        self.parts.applied.send_replace(routes.generation);
        self.prewarm_needed.notify_one();
    }

    /// Ends the file instances that this node owns and that have a handler as a part, because its instances are replaced.
    pub(super) fn end_files_with(&self, killed: &HandlerName) {
        for deployed in self.deployed.load().values() {
            if let Some(part) = deployed
                .part
                .as_ref()
                .filter(|part| part.file.position(killed).is_some())
            {
                part.renew_processes();
                deployed.retire_instances();
            }
        }
    }

    /// Returns the version of the file that a deployed handler is a part of.
    pub fn file_version(&self, name: &HandlerName) -> Option<u64> {
        Some(self.deployed.load().get(name)?.part.as_ref()?.file.version)
    }

    /// Returns the former versions of parts, which other nodes may still call.
    pub fn former_parts(&self) -> Vec<(HandlerName, Arc<crate::artifact::Artifact>)> {
        let former = self.parts.former.lock();
        former
            .iter()
            .map(|(_, part)| (part.name.clone(), Arc::clone(&part.artifact)))
            .collect()
    }

    /// Waits until a file instance has ended that has parts in other processes. For one task. Cancel-safe.
    pub async fn next_release(&self) {
        self.parts.owned.next_release().await;
    }

    /// Returns the file instances that this process owns, for the other processes.
    pub fn owned_instances(&self) -> OwnedInstances {
        self.parts.owned.snapshot()
    }

    /// Drops the members of the file instances that have ended in another process.
    pub fn release_members(&self, owned: OwnedInstances) {
        self.parts.members.release(owned);
    }

    /// Drops all members whose owner was in a process that has ended.
    pub fn release_members_of(&self, owner: ProcessId) {
        self.release_members(OwnedInstances {
            owner,
            next: u64::MAX,
            ..OwnedInstances::default()
        });
    }

    /// Returns the numbers of idle and of busy members of a handler.
    pub(super) fn count_members(&self) -> rustc_hash::FxHashMap<HandlerName, (u64, u64)> {
        self.parts.members.count()
    }

    /// Serves a call from another part of the same file instance.
    pub(super) async fn serve_part(&self, call: Call) -> Result<Reply, CallError> {
        let (Some(name), Some(address)) = (&call.handler, &call.part) else {
            return Err(crate::serve::handler_unloaded());
        };
        let file = Arc::clone(&address.file);

        // The owner's node may have been the first to get new routes.
        if *self.parts.applied.borrow() < file.id.generation {
            let mut applied = self.parts.applied.subscribe();
            let caught_up = async {
                applied
                    .wait_for(|applied| *applied >= file.id.generation)
                    .await
                    .is_ok()
            };
            let waited = tokio::time::timeout_at(call.deadline.into(), caught_up).await;
            waited.map_err(|_| call.deadline_error())?;
        }

        // Outside of the lock of the members, because the last reference to a table drops instances.
        let handlers = self.deployed.load_full();
        let member = self
            .parts
            .members
            .find_or_add(address, || self.version_of_part(&handlers, name, file.id.version));
        drop(handlers);
        let member = member
            .ok_or_else(|| ended_error(name))
            .inspect_err(|_| file.end_after_request())?;
        let outcome = self.serve_member(&member, call).await;
        // A replaced version may have grants or secrets that are no longer valid.
        if member.has_ended() || member.deployed.is_replaced() {
            file.end_after_request();
        }
        outcome
    }

    fn version_of_part(
        &self,
        handlers: &DeployedHandlers,
        name: &HandlerName,
        version: u64,
    ) -> Option<Arc<Deployed>> {
        if let Some(current) = handlers.get(name).filter(|current| current.is_part_of(version)) {
            return Some(Arc::clone(current));
        }

        let former = self.parts.former.lock();
        let mut newest_first = former.iter().rev().map(|(_, part)| part);
        newest_first
            .find(|part| part.name == *name && part.is_part_of(version))
            .cloned()
    }

    /// Serves a call once the routes have arrived that its version needs, or another version has replaced that.
    pub(super) async fn serve_when_routed(
        &self,
        deployed: Arc<Deployed>,
        call: Call,
    ) -> Result<Reply, CallError> {
        let mut applied = self.parts.applied.subscribe();
        let routed = async {
            applied
                .wait_for(|_| !deployed.awaits_routes() || deployed.is_replaced())
                .await
                .is_ok()
        };
        let waited = tokio::time::timeout_at(call.deadline.into(), routed).await;
        waited.map_err(|_| call.deadline_error())?;

        self.dispatch(call).await
    }
}
