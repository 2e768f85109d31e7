//! `Replicas`: the nodes that serve a handler, and the choice of a node for each call.
//!
//! Two random replicas are compared, and the one with fewer calls in flight from this node is chosen. This needs no
//! communication and spreads the load. A call with an affinity goes to the replica that ranks first for its parameter
//! (rendezvous hashing). The choice is the same on every node, and if a replica is removed, only its own calls move. A
//! replica that could not be reached is skipped until new routes arrive, which happens when it is back.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use cleave_core::dispatch::{Call, Dispatcher};
use common::splitmix64;
use protocol::api::placement::REPLICAS_MAX;
use protocol::control::Affinity;
use protocol::{InterfaceName, NodeName, Transport, encoding_layout};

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
    choices: AtomicU64,
}

/// One node that serves the handler.
struct Replica {
    node: NodeName,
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
    replicas: &'t [Replica],
    chosen: &'t Replica,
}

/// A call in flight, counted until this is dropped.
pub(super) struct InFlight(Arc<AtomicUsize>);

impl Replicas {
    /// Adds a node. Nodes beyond [`REPLICAS_MAX`] are ignored.
    pub(super) fn push(&mut self, node: &NodeName, target: Target) {
        if self.replicas.len() < REPLICAS_MAX as usize {
            self.replicas.push(Replica {
                node: node.clone(),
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
                rank: replica.rank,
                target: target(&replica.node)?,
                in_flight: Arc::clone(&replica.in_flight),
                is_down: AtomicBool::new(false),
            })
        };
        Self {
            replicas: self.replicas.iter().filter_map(other).collect(),
            affinities: self.affinities.clone(),
            choices: AtomicU64::new(0),
        }
    }

    /// Takes over the in-flight counters of an older table.
    pub(super) fn copy_in_flight(&mut self, older: &Self) {
        for replica in &mut self.replicas {
            if let Some(before) = older.replicas.iter().find(|before| before.node == replica.node) {
                replica.in_flight = Arc::clone(&before.in_flight);
            }
        }
    }

    /// Chooses the target of a call. Returns `None` if there is no node.
    pub(super) fn choose(&self, call: &Call) -> Option<(&Target, Option<ChosenReplica<'_>>)> {
        let chosen = match self.replicas.as_slice() {
            [] => return None,
            [only] => return Some((&only.target, None)),
            _ => self.choose_among(self.healthy_mask(), call)?,
        };
        let all = &self.replicas;
        Some((
            &chosen.target,
            Some(ChosenReplica {
                replicas: all,
                chosen,
            }),
        ))
    }

    /// Returns the target if there is exactly one node.
    pub(super) fn single(&self) -> Option<&Target> {
        match self.replicas.as_slice() {
            [only] => Some(&only.target),
            _ => None,
        }
    }

    /// Returns a bitmap of the healthy replicas, or of all if none is healthy.
    fn healthy_mask(&self) -> u32 {
        let bits = self.replicas.iter().enumerate();
        let healthy = bits.filter(|(_, replica)| !replica.is_down());
        match healthy.fold(0, |bits, (index, _)| bits | 1 << index) {
            0 => (1 << self.replicas.len()) - 1,
            some => some,
        }
    }

    fn choose_among(&self, candidates: u32, call: &Call) -> Option<&Replica> {
        let of = |index: usize| {
            self.replicas
                .get(index)
                .filter(|_| candidates & (1 << index) != 0)
        };
        if let Some(key) = self.affinity_key(call) {
            let candidates = (0..self.replicas.len()).filter_map(of);
            return candidates.max_by_key(|replica| spread(key ^ replica.rank));
        }
        let count = candidates.count_ones() as usize;
        let nth = |n: usize| (0..self.replicas.len()).filter_map(of).nth(n);
        let drawn = spread(self.choices.fetch_add(1, Ordering::Relaxed)) as usize;
        let first = drawn % count;
        if count == 1 {
            return nth(first);
        }
        let second = (first + 1 + (drawn / count) % (count - 1)) % count;
        let (first, second) = (nth(first)?, nth(second)?);
        let load = |replica: &Replica| replica.in_flight.load(Ordering::Relaxed);
        Some(if load(second) < load(first) { second } else { first })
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
            .or_else(|| self.affinities.get(&interface.semver_range()))?;
        let affinity = functions.get(&call.function.function)?;
        encoding_layout::find_parameter(&call.args, &affinity.preceding, &affinity.parameter).map(stable_hash)
    }
}

impl Replica {
    fn is_down(&self) -> bool {
        self.is_down.load(Ordering::Relaxed)
    }
}

impl ChosenReplica<'_> {
    /// Counts a call until the guard is dropped.
    pub(super) fn begin_call(&self) -> InFlight {
        self.chosen.in_flight.fetch_add(1, Ordering::Relaxed);
        InFlight(Arc::clone(&self.chosen.in_flight))
    }

    /// Marks the replica as down, so that calls go to others. Returns true if a healthy one is left.
    pub(super) fn mark_down(&self) -> bool {
        self.chosen.is_down.store(true, Ordering::Relaxed);
        self.replicas.iter().any(|replica| !replica.is_down())
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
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
    [interface.as_str().to_owned(), interface.semver_range()]
}

#[cfg(test)]
mod tests;
