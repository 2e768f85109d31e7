//! `Replicas`: the nodes that serve a handler, and the choice of a node for each call.
//!
//! The [`Balancer`] chooses by load, latency and failures. A call with an affinity goes to the replica that ranks first for
//! its parameter (rendezvous hashing). That choice is the same on every node, and if a replica is removed or ejected, only
//! its own calls move. A replica that could not be reached is skipped until new routes arrive, which happens when it is
//! back.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use cleave_call::dispatch::{Call, Dispatcher};
use cleave_call::policy::{Admission, Balancer, Choice, Outcome, counts_against_callee};
use cleave_common::splitmix64;
use cleave_protocol::api::placement::REPLICAS_MAX;
use cleave_protocol::control::Affinity;
use cleave_protocol::parts::ProcessId;
use cleave_protocol::policy::DefaultPolicies;
use cleave_protocol::{CallError, InterfaceName, NodeName, Transport, encoding_layout};
use parking_lot::Mutex;

/// A destination for calls.
#[derive(Clone)]
pub struct Target {
    /// Dispatcher that sends calls there.
    pub dispatcher: Dispatcher,
    /// Transport of the calls.
    pub transport: Transport,
}

/// The nodes that serve a handler, usually one.
#[derive(Default)]
pub(super) struct Replicas {
    replicas: Vec<Replica>,
    /// Functions with an affinity, by lookup key of the interface and by function name.
    affinities: HashMap<String, HashMap<Arc<str>, Affinity>>,
    /// It is shared with the same nodes over other transports.
    balancer: Arc<Mutex<Balancer>>,
    /// True if a refused call is sent to another replica.
    retries: bool,
}

/// The incarnation of a node, and the component that it runs. What is known about a replica holds while they are the same.
pub(super) type Process = (Option<u64>, String);

/// One node that serves the handler.
struct Replica {
    node: NodeName,
    process: Process,
    process_id: Option<ProcessId>,
    /// Position in the balancer.
    position: usize,
    /// Hash of the node's name, for the ranking.
    rank: u64,
    target: Target,
    /// Calls in flight from this node. The counter is passed on to newer route tables.
    in_flight: Arc<AtomicUsize>,
    is_down: AtomicBool,
}

/// The replica chosen for a call, if there are several.
#[derive(Clone, Copy)]
pub(super) struct ChosenReplica<'t> {
    replicas: &'t Replicas,
    chosen: &'t Replica,
    choice: Choice,
}

/// A call in flight, counted until this is dropped.
pub(super) struct InFlight<'t> {
    replica: ChosenReplica<'t>,
    /// `None` if its end is recorded.
    began: Option<Instant>,
}

impl Replicas {
    pub(super) fn new(policies: DefaultPolicies) -> Self {
        Self {
            balancer: Arc::new(Mutex::new(Balancer::new(policies))),
            retries: policies.retries,
            ..Self::default()
        }
    }

    /// Adds the only node of something that is no handler.
    pub(super) fn push(&mut self, node: &NodeName, target: Target) {
        self.push_process(node, Process::default(), target);
    }

    /// Adds a node. Nodes beyond [`REPLICAS_MAX`] are ignored.
    pub(super) fn push_process(&mut self, node: &NodeName, process: Process, target: Target) {
        if self.replicas.len() < REPLICAS_MAX as usize {
            self.replicas.push(Replica {
                node: node.clone(),
                process_id: process.0.map(|incarnation| ProcessId::new(node, incarnation)),
                process,
                position: self.balancer.lock().push(),
                rank: stable_hash(node.as_str().as_bytes()),
                target,
                in_flight: Arc::default(),
                is_down: AtomicBool::new(false),
            });
        }
    }

    /// Selects the replica for calls of a function by one of its parameters.
    pub(super) fn set_affinity(&mut self, affinity: &Affinity) {
        for key in lookup_keys(&affinity.function.interface) {
            let functions = self.affinities.entry(key).or_default();
            functions.insert(Arc::clone(&affinity.function.function), affinity.clone());
        }
    }

    /// Returns the same nodes over another transport, with shared in-flight counters. Skips nodes that it cannot reach.
    pub(super) fn over_transport(&self, target: impl Fn(&NodeName) -> Option<Target>) -> Self {
        let other = |replica: &Replica| {
            Some(Replica {
                node: replica.node.clone(),
                process: replica.process.clone(),
                process_id: replica.process_id,
                position: replica.position,
                rank: replica.rank,
                target: target(&replica.node)?,
                in_flight: Arc::clone(&replica.in_flight),
                is_down: AtomicBool::new(false),
            })
        };
        Self {
            replicas: self.replicas.iter().filter_map(other).collect(),
            affinities: self.affinities.clone(),
            balancer: Arc::clone(&self.balancer),
            retries: self.retries,
        }
    }

    /// Takes over the in-flight counters of an older table, and the health of the replicas that are the same.
    pub(super) fn inherit(&mut self, older: &Self) {
        self.inherit_in_flight(older);
        let mut balancer = self.balancer.lock();
        let older_balancer = older.balancer.lock();
        for replica in &self.replicas {
            let is_same =
                |before: &&Replica| before.node == replica.node && before.process == replica.process;
            if let Some(before) = older.replicas.iter().find(is_same) {
                balancer.inherit(replica.position, &older_balancer, before.position);
            }
        }
    }

    pub(super) fn inherit_in_flight(&mut self, older: &Self) {
        for replica in &mut self.replicas {
            if let Some(before) = older.replicas.iter().find(|before| before.node == replica.node) {
                replica.in_flight = Arc::clone(&before.in_flight);
            }
        }
    }

    /// Chooses the target of a call, if possible none of those in the bitmap `refused_by`. Returns `None` if there is no
    /// node.
    pub(super) fn choose(
        &self,
        call: &Call,
        refused_by: u32,
    ) -> Option<(&Target, Option<ChosenReplica<'_>>)> {
        if let Some(only) = self.single() {
            return Some((only, None));
        }
        let reachable = self.bitmap(|replica| !replica.is_down());
        let all = self.bitmap(|_| true);
        let among = [reachable & !refused_by, reachable, all]
            .into_iter()
            .find(|set| *set != 0)?;
        let at = |position: usize| self.replicas.iter().find(|replica| replica.position == position);
        let key = self.affinity_key(call);
        let now = Instant::now();
        let choice = match key {
            Some(key) => {
                let rank = |position| at(position).map_or(0, |replica| spread(key ^ replica.rank));
                self.balancer.lock().choose_by_rank(among, rank, now)?
            }
            None => {
                let load =
                    |position| at(position).map_or(0, |replica| replica.in_flight.load(Ordering::Relaxed));
                self.balancer.lock().choose(among, load, now)?
            }
        };
        let replicas = self;
        let chosen = at(choice.replica)?;
        Some((
            &chosen.target,
            Some(ChosenReplica {
                replicas,
                chosen,
                choice,
            }),
        ))
    }

    /// Returns true if a call that these replicas have refused may go to another one. One with an affinity may not, because
    /// its replica can hold its data.
    pub(super) fn may_retry(&self, call: &Call, refused_by: u32) -> bool {
        let others = self.bitmap(|replica| !replica.is_down()) & !refused_by;
        self.retries && others != 0 && self.affinity_key(call).is_none()
    }

    /// Returns the nodes that are ejected.
    pub(super) fn ejected(&self) -> Vec<NodeName> {
        let balancer = self.balancer.lock();
        let ejected = self
            .replicas
            .iter()
            .filter(|replica| balancer.is_ejected(replica.position));
        ejected.map(|replica| replica.node.clone()).collect()
    }

    /// Returns the target of the replica in a process.
    pub(super) fn in_process(&self, process: ProcessId) -> Option<&Target> {
        let mut replicas = self.replicas.iter();
        let replica = replicas.find(|replica| replica.process_id == Some(process))?;
        Some(&replica.target)
    }

    /// Returns the transport to the first node.
    pub(super) fn transport(&self) -> Option<Transport> {
        Some(self.replicas.first()?.target.transport)
    }

    /// Returns the target if there is exactly one node.
    pub(super) fn single(&self) -> Option<&Target> {
        match self.replicas.as_slice() {
            [only] => Some(&only.target),
            _ => None,
        }
    }

    fn bitmap(&self, includes: impl Fn(&Replica) -> bool) -> u32 {
        let included = self.replicas.iter().filter(|replica| includes(replica));
        included.fold(0, |bits, replica| bits | 1 << replica.position)
    }

    /// Returns the hash of the parameter that selects the replica, if the function has an affinity.
    fn affinity_key(&self, call: &Call) -> Option<u64> {
        if self.affinities.is_empty() {
            return None;
        }
        let interface = &call.function.interface;
        let functions = self
            .affinities
            .get(interface.as_str())
            .or_else(|| self.affinities.get(interface.semver_range()))?;
        let affinity = functions.get(&call.function.function)?;
        encoding_layout::find_parameter(&call.args, &affinity.preceding, &affinity.parameter).map(stable_hash)
    }
}

impl Replica {
    fn is_down(&self) -> bool {
        self.is_down.load(Ordering::Relaxed)
    }
}

impl<'t> ChosenReplica<'t> {
    pub(super) fn node(&self) -> &'t NodeName {
        &self.chosen.node
    }

    /// Returns a bitmap with only this replica.
    pub(super) fn bit(&self) -> u32 {
        1 << self.chosen.position
    }

    /// Returns true if the call tests a replica that is avoided or ejected.
    pub(super) fn is_probe(&self) -> bool {
        self.choice.admission == Admission::Probe
    }

    /// Counts a call until the guard is dropped.
    pub(super) fn begin_call(&self) -> InFlight<'t> {
        self.chosen.in_flight.fetch_add(1, Ordering::Relaxed);
        InFlight {
            replica: *self,
            began: Some(Instant::now()),
        }
    }

    /// Marks the replica as down, so that calls go to others. Returns true if a healthy one is left.
    pub(super) fn mark_down(&self) -> bool {
        self.chosen.is_down.store(true, Ordering::Relaxed);
        self.replicas.bitmap(|replica| !replica.is_down()) != 0
    }
}

impl InFlight<'_> {
    /// Records the end of the call. Returns true if that ejects its replica.
    pub(super) fn end(mut self, error: Option<&CallError>, had_usual_time: bool) -> bool {
        self.record(|latency| match error {
            None => Outcome::Answered(latency),
            Some(error) if counts_against_callee(error, had_usual_time) => Outcome::Failed,
            Some(_) => Outcome::Cancelled(latency),
        })
    }

    fn record(&mut self, outcome: impl FnOnce(Duration) -> Outcome) -> bool {
        let Some(began) = self.began.take() else {
            return false;
        };
        let (ChosenReplica { replicas, choice, .. }, now) = (self.replica, Instant::now());
        replicas.balancer.lock().record(choice, outcome(now - began), now)
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.record(Outcome::Cancelled);
        self.replica.chosen.in_flight.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Returns a hash that is the same in every process.
fn stable_hash(bytes: &[u8]) -> u64 {
    let digest = blake3::hash(bytes);
    let (first, _) = digest
        .as_bytes()
        .split_first_chunk()
        .expect("a digest has 32 bytes");
    u64::from_le_bytes(*first)
}

/// Spreads similar numbers.
fn spread(number: u64) -> u64 {
    splitmix64::mix(number.wrapping_add(splitmix64::INCREMENT))
}

/// Returns the keys under which an interface is stored: its exact name and its semver range.
pub(super) fn lookup_keys(interface: &InterfaceName) -> [String; 2] {
    [interface.as_str(), interface.semver_range()].map(str::to_owned)
}

#[cfg(test)]
mod tests;
