//! `IdleClass`: for how long the process of a callee had been idle before a call. Pure.
//!
//! The first call after a pause takes longer: the process has to wake up, and others have used the caches of the CPU in
//! the meantime. So a call to a process of its own costs more if its handler is seldom called.

use std::collections::{HashMap, HashSet};

use cleave_protocol::NodeName;

use super::request::{Call, Request};

/// Pauses in ns that separate the classes.
const PAUSES: [u64; 3] = [10_000_000, 100_000_000, 1_000_000_000];

/// A class of pauses. The lowest one is for processes that the same request has used before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IdleClass(usize);

impl IdleClass {
    /// Number of classes.
    pub const COUNT: usize = PAUSES.len() + 2;
    /// The same request has used the process before.
    pub const IN_USE: Self = Self(0);

    fn after(pause_ns: u64) -> Self {
        Self(1 + PAUSES.iter().filter(|limit| pause_ns >= **limit).count())
    }

    /// Returns the index of the class, from 0 for the shortest pauses.
    pub fn index(self) -> usize {
        self.0
    }
}

/// Returns the class of each call, in the order of the requests and of [`Request::calls`]. `nodes` returns the nodes of
/// caller and callee.
pub fn classify(requests: &[Request], nodes: impl Fn(&Call) -> [NodeName; 2]) -> Vec<Vec<IdleClass>> {
    let mut order: Vec<usize> = (0..requests.len()).collect();
    order.sort_by_key(|index| requests[*index].start_unix_ns);
    let first = order.first().map_or(0, |index| requests[*index].start_unix_ns);
    // End of the last request that used a node.
    let mut used: HashMap<NodeName, u64> = HashMap::new();
    let mut classes = vec![Vec::new(); requests.len()];
    for index in order {
        let request = &requests[index];
        // Requests arrive there.
        let mut involved = HashSet::from([NodeName::home()]);
        for call in request.calls() {
            let [caller, callee] = nodes(call);
            involved.insert(caller);
            let last = used.get(&callee).copied().unwrap_or(first);
            let pause_ns = (request.start_unix_ns + call.start_ns).saturating_sub(last);
            classes[index].push(if involved.insert(callee) {
                IdleClass::after(pause_ns)
            } else {
                IdleClass::IN_USE
            });
        }
        let end = request.start_unix_ns + request.duration_ns();
        for node in involved {
            let last = used.entry(node).or_default();
            *last = end.max(*last);
        }
    }
    classes
}

#[cfg(test)]
mod tests {
    use cleave_protocol::Transport;

    use super::super::request::tests::request;
    use super::*;

    #[test]
    fn pause_ends_with_the_first_call_of_a_request() {
        const MS: u64 = 1_000_000;
        let requests = [50, 0, 5_000].map(|start_ms| {
            let calls = [("cart", 0, 100), ("ad", 200, 100), ("cart", 400, 100)];
            let mut request = request(1_000, Transport::Quic, &calls);
            request.start_unix_ns = start_ms * MS;
            request
        });
        let apart = |call: &Call| [NodeName::home(), NodeName::parse(call.callee.as_str()).unwrap()];
        let indexes = |nodes: &dyn Fn(&Call) -> [NodeName; 2]| {
            let classes = classify(&requests, nodes);
            let index =
                |classes: &Vec<IdleClass>| classes.iter().map(|class| class.index()).collect::<Vec<_>>();
            classes.iter().map(index).collect::<Vec<_>>()
        };
        assert_eq!(indexes(&apart), [[2, 2, 0], [1, 1, 0], [4, 4, 0]]);
        let together = |_: &Call| [NodeName::home(), NodeName::home()];
        assert_eq!(indexes(&together), [[0; 3]; 3]);
    }
}
