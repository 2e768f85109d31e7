//! Problems at a past moment. They come only from the history, because today's states say nothing about that moment.
//!
//! The history has calls, processes and placements. So a handler that was stopped shows only in the calls to it.

use std::collections::BTreeSet;

use cleave_protocol::HandlerName;
use cleave_protocol::api::history::{History, NodeChange};

use super::history;
use crate::headlines::{self, HealthIssue};

/// Title and text for a moment without problems.
pub const WITHOUT_ISSUES: (&str, &str) = (
    "No problems recorded",
    "At that moment, no call to a handler failed, and none of their nodes was down.",
);

/// Returns the problems of handlers and external callees, at most one for each.
pub fn issues(history: &History, unix_ms: u64) -> Vec<HealthIssue> {
    let edges = history::edges(history, unix_ms);
    let mut found = on_down_nodes(history, unix_ms);

    let has_box = |name: &&HandlerName| name.is_external() || !name.is_reserved();
    let callees = BTreeSet::from_iter(edges.iter().map(|edge| &edge.callee).filter(has_box));
    for failing in callees
        .into_iter()
        .filter_map(|name| headlines::failing_calls(name, &edges))
    {
        match found.iter_mut().find(|down| down.handler == failing.handler) {
            Some(down) => down.sentence = format!("{} {}", down.sentence, failing.sentence),
            None => found.push(failing),
        }
    }

    headlines::sort_issues(&mut found, &edges);
    found
}

fn on_down_nodes(history: &History, unix_ms: u64) -> Vec<HealthIssue> {
    let states = history::nodes(history, unix_ms);
    let places = history::placement(history, unix_ms)
        .into_iter()
        .flat_map(|placed| &placed.handlers);
    places
        .filter(|(_, node)| states.get(*node) == Some(&NodeChange::Down))
        .map(|(handler, node)| HealthIssue {
            handler: handler.clone(),
            title: format!("{handler} is down"),
            label: "node down".to_owned(),
            sentence: format!("Process {node} died."),
            is_failing: true,
        })
        .collect()
}

/// Describes the requests from outside that have not succeeded, if there are any.
pub fn failing_requests(history: &History, unix_ms: u64) -> Option<String> {
    let requests = history::requests(history, unix_ms)?;
    let parts = headlines::shares(requests.errors, requests.errors_per_s, requests.all_per_s);
    (!parts.is_empty()).then(|| format!("At that moment, {}.", parts.join(", and ")))
}

#[cfg(test)]
mod tests {
    use cleave_protocol::Transport;
    use cleave_protocol::api::history::{BucketErrors, EdgeHistory, NodeEvent, PlacementSnapshot};

    use super::*;

    /// In the second of three buckets, the process of `cart` is down, and half of the calls to both handlers fail.
    fn history() -> History {
        let edge = |caller: &str, callee: &str| EdgeHistory {
            caller: HandlerName::parse(caller).unwrap(),
            callee: HandlerName::parse(callee).unwrap(),
            interface: "shop:all/calls".parse().unwrap(),
            transports: Vec::new(),
            transport: Transport::Quic,
            calls: vec![200; 3],
            errors: vec![0, 100, 0],
            errors_by_outcome: vec![BucketErrors {
                bucket: 1,
                counts: [100, 0, 0, 0].into(),
            }],
            p50_ns: Vec::new(),
            p99_ns: Vec::new(),
        };
        let event = |unix_ms, change| NodeEvent {
            unix_ms,
            node: "cart".parse().unwrap(),
            incarnation: 1,
            change,
            reason: None,
        };

        History {
            bucket_ms: 10_000,
            buckets: 3,
            edges: vec![edge("ingress", "api"), edge("api", "cart")],
            requests: Some(edge("ingress", "ingress")),
            events: vec![event(10_000, NodeChange::Down), event(20_000, NodeChange::Ready)],
            places: vec![PlacementSnapshot {
                unix_ms: 0,
                placement: "groups".to_owned(),
                handlers: ["api", "cart"]
                    .map(|name| (name.parse().unwrap(), name.parse().unwrap()))
                    .into(),
            }],
            ..History::default()
        }
    }

    #[test]
    fn moment_has_only_its_own_problems() {
        let history = history();
        for healthy in [0, 20_000] {
            assert_eq!(issues(&history, healthy), []);
            assert_eq!(failing_requests(&history, healthy), None);
        }

        let found = issues(&history, 10_000);
        let titles = Vec::from_iter(found.iter().map(|issue| issue.title.as_str()));
        assert_eq!(titles, ["cart is down", "api is failing"]);
        assert_eq!(
            found[0].sentence,
            "Process cart died. Of its 20 calls/s, 50 % failed."
        );
        assert_eq!(
            failing_requests(&history, 10_000).unwrap(),
            "At that moment, 50 % failed."
        );
    }
}
