//! `Activity`: calls, failures and latency of a handler or an edge over the last hour, and traces that show them.

use std::collections::BTreeMap;
use std::fmt;

use cleave_protocol::api::history::{EdgeHistory, History};
use cleave_protocol::api::traces::{TraceQuery, TraceSummary};
use cleave_protocol::{HandlerName, Outcome, Transport};

/// Handler, external callee or edge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Subject {
    Handler(HandlerName),
    /// All calls from one handler to another.
    Edge(HandlerName, HandlerName),
}

impl fmt::Display for Subject {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Handler(name) => write!(out, "{name}"),
            Self::Edge(caller, callee) => write!(out, "{caller} → {callee}"),
        }
    }
}

impl Subject {
    /// Parses an address parameter: `cart` or `frontend..cart`.
    pub fn parse(text: &str) -> Option<Self> {
        let name = |text| HandlerName::parse(text).ok();
        match text.split_once("..") {
            None => Some(Self::Handler(name(text)?)),
            Some((caller, callee)) => Some(Self::Edge(name(caller)?, name(callee)?)),
        }
    }

    /// Returns the address parameter.
    pub fn to_parameter(&self) -> String {
        match self {
            Self::Handler(name) => name.to_string(),
            Self::Edge(caller, callee) => format!("{caller}..{callee}"),
        }
    }

    /// Returns the search for its traces.
    pub fn trace_query(&self) -> TraceQuery {
        match self {
            Self::Handler(name) if name.is_external() => TraceQuery {
                q: Some(format!("{{ peer = \"{name}\" }}")),
                ..TraceQuery::default()
            },
            Self::Handler(name) => TraceQuery {
                handler: Some(name.clone()),
                ..TraceQuery::default()
            },
            Self::Edge(caller, callee) => TraceQuery {
                q: Some(format!("{{ handler = \"{caller}\" && peer = \"{callee}\" }}")),
                ..TraceQuery::default()
            },
        }
    }

    /// Returns false if the summary shows that the search for its traces cannot find this one.
    pub fn may_be_in(&self, trace: &TraceSummary) -> bool {
        // A summary lists neither external nor built-in callees.
        let has =
            |name: &HandlerName| trace.handlers.contains(name) || name.is_external() || name.is_reserved();
        match self {
            Self::Handler(name) => has(name),
            // The callee of a queued call has a trace of its own.
            Self::Edge(caller, _) => has(caller),
        }
    }

    pub fn includes(&self, edge: &EdgeHistory) -> bool {
        match self {
            // A stored call counts when it is delivered.
            Self::Handler(name) => edge.callee == *name && edge.transport != Transport::Queue,
            Self::Edge(caller, callee) => edge.caller == *caller && edge.callee == *callee,
        }
    }
}

/// Values of each bucket of a history, oldest first.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Activity {
    pub calls_per_s: Vec<f64>,
    pub errors_per_s: Vec<f64>,
    /// Highest 99th percentile of its edges, in ns.
    pub p99_ns: Vec<f64>,
}

impl Activity {
    /// Sums the edges that `includes` selects.
    pub fn new(history: &History, includes: impl Fn(&EdgeHistory) -> bool) -> Self {
        let buckets = history.buckets as usize;
        let seconds = history.bucket_ms.max(1) as f64 / 1e3;
        let mut activity = Self {
            calls_per_s: vec![0.0; buckets],
            errors_per_s: vec![0.0; buckets],
            p99_ns: vec![0.0; buckets],
        };
        for edge in history.edges.iter().filter(|edge| includes(edge)) {
            let add = |to: &mut [f64], counts: &[u32]| {
                for (sum, count) in to.iter_mut().zip(counts) {
                    *sum += f64::from(*count) / seconds;
                }
            };
            add(&mut activity.calls_per_s, &edge.calls);
            add(&mut activity.errors_per_s, &edge.errors);
            for (highest, ns) in activity.p99_ns.iter_mut().zip(&edge.p99_ns) {
                *highest = highest.max(*ns as f64);
            }
        }
        activity
    }
}

/// Puts newer traces before the known ones, and keeps at most `limit`. A trace that has grown replaces its old summary.
pub fn prepend(known: &mut Vec<TraceSummary>, newer: Vec<TraceSummary>, limit: usize) {
    known.retain(|old| newer.iter().all(|new| new.trace_id != old.trace_id));
    known.splice(..0, newer);
    known.truncate(limit);
}

/// Returns traces that are worth a look, with the reason: a typical one, the slowest and the newest failed one.
pub fn typical_traces(traces: &[TraceSummary]) -> Vec<(&'static str, &TraceSummary)> {
    let mut by_duration: Vec<&TraceSummary> = traces.iter().collect();
    by_duration.sort_by_key(|trace| trace.duration_ns);
    let failed = traces
        .iter()
        .filter(|trace| trace.errors > 0)
        .max_by_key(|trace| trace.start_unix_ns);
    let middle = by_duration.get(by_duration.len() / 2);
    let found = [
        ("typical", middle.copied()),
        ("slowest", by_duration.last().copied()),
        ("failed", failed),
    ];
    let mut shown: Vec<(&'static str, &TraceSummary)> = Vec::new();
    for (reason, trace) in found {
        let Some(trace) = trace else { continue };
        if !shown.iter().any(|(_, known)| known.trace_id == trace.trace_id) {
            shown.push((reason, trace));
        }
    }
    shown
}

/// Counts the HTTP statuses of the traces, sorted by status.
pub fn response_codes(traces: &[TraceSummary]) -> Vec<(u16, u64)> {
    let mut counts: BTreeMap<u16, u64> = BTreeMap::new();
    for status in traces.iter().filter_map(|trace| trace.http_status) {
        *counts.entry(status).or_default() += 1;
    }
    counts.into_iter().collect()
}

/// Returns the word before one of the [`typical_traces`]. The one with an error is named as on its own page.
pub fn example_label(reason: &'static str, outcome: Outcome) -> &'static str {
    match (reason, outcome) {
        ("failed", Outcome::Succeeded) => "with an error",
        ("failed", outcome) => outcome.label(),
        _ => reason,
    }
}

#[cfg(test)]
mod tests {
    use cleave_protocol::{InterfaceName, TraceId, Transport};

    use super::*;

    fn name(text: &str) -> HandlerName {
        HandlerName::parse(text).unwrap()
    }

    #[test]
    fn example_with_an_error_has_the_outcome_of_its_trace() {
        assert_eq!(example_label("failed", Outcome::Dead), "dead");
        assert_eq!(example_label("slowest", Outcome::Dead), "slowest");
    }

    #[test]
    fn subjects_round_trip() {
        for subject in [
            Subject::Handler(name("cart")),
            Subject::Edge(name("frontend"), name("cart-2")),
        ] {
            assert_eq!(Subject::parse(&subject.to_parameter()), Some(subject));
        }
        assert_eq!(Subject::parse("a..b..c"), None);
        assert_eq!(Subject::parse("Not a name"), None);
    }

    #[test]
    fn activity_adds_the_edges_of_a_handler() {
        let edge = |caller: &str, calls: Vec<u32>, p99| EdgeHistory {
            caller: name(caller),
            callee: name("cart"),
            interface: InterfaceName::parse("shop:cart/cart").unwrap(),
            transports: Vec::new(),
            transport: Transport::Direct,
            errors: Vec::new(),
            errors_by_outcome: Vec::new(),
            p50_ns: vec![1; calls.len()],
            p99_ns: vec![p99; calls.len()],
            calls,
        };
        let history = History {
            bucket_ms: 10_000,
            buckets: 2,
            edges: vec![
                edge("frontend", vec![10, 20], 5),
                edge("checkout", vec![0, 30], 9),
            ],
            ..History::default()
        };
        let all = Activity::new(&history, |edge| Subject::Handler(name("cart")).includes(edge));
        assert_eq!((all.calls_per_s, all.p99_ns), (vec![1.0, 5.0], vec![9.0, 9.0]));
        let one = Activity::new(&history, |edge| {
            Subject::Edge(name("frontend"), name("cart")).includes(edge)
        });
        assert_eq!(
            (one.calls_per_s, one.errors_per_s),
            (vec![1.0, 2.0], vec![0.0, 0.0])
        );
    }

    fn trace(id: u128, duration_ns: u64, errors: u32) -> TraceSummary {
        TraceSummary {
            trace_id: TraceId(id),
            name: "GET /".to_owned(),
            handler: name("frontend"),
            start_unix_ns: id as u64,
            duration_ns,
            spans: 1,
            errors,
            outcome: Outcome::Succeeded,
            call_outcome: Outcome::Succeeded,
            has_returned_error: false,
            nodes: 1,
            handlers: Vec::new(),
            placement: String::new(),
            error: None,
            http_status: Some(if errors > 0 { 502 } else { 200 }),
            missing: 0,
        }
    }

    #[test]
    fn trace_without_the_callee_may_have_a_queued_call() {
        let order = TraceSummary {
            handlers: vec![name("frontend"), name("checkout")],
            ..trace(1, 5, 0)
        };
        assert!(Subject::Edge(name("checkout"), name("email")).may_be_in(&order));
        assert!(!Subject::Edge(name("cart"), name("email")).may_be_in(&order));
    }

    #[test]
    fn typical_traces_are_different_ones() {
        let traces = [trace(1, 5, 0), trace(2, 90, 1), trace(3, 7, 0), trace(4, 1, 1)];
        let found: Vec<(&str, u128)> = typical_traces(&traces)
            .into_iter()
            .map(|(reason, trace)| (reason, trace.trace_id.0))
            .collect();
        assert_eq!(found, [("typical", 3), ("slowest", 2), ("failed", 4)]);
        assert_eq!(typical_traces(&traces[..1]).len(), 1);
        assert_eq!(response_codes(&traces), [(200, 2), (502, 2)]);
    }
}
