//! Texts and bars of the edge costs: headline, sorting, and the suggested split or merge.
//!
//! Every prediction names its basis. Sorting is stable. Not here: the measurement of the costs, which the server does.

use cleave_protocol::api::edge_costs::{CostSample, EdgeCost, EdgeCosts, EstimateSource, TransportCost};
use cleave_protocol::{CallerStages, ErrorCounts, HandlerName, Outcome, Transport};

use crate::format;
use crate::period::Period;
use crate::steps::{CallStep, StepKind, serving_name, steps};

/// Sort column. Numbers are sorted in descending order, names in ascending order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Sort {
    /// Name of the edge.
    Edge,
    /// Calls per second.
    Rate,
    /// Calls since startup.
    Calls,
    /// Bytes of a call and its reply.
    Bytes,
    /// Median duration of a call.
    P50,
    /// 99th percentile of the duration.
    P99,
    /// Overhead per call.
    Overhead,
    /// Overhead as a share of the request time.
    #[default]
    Share,
    /// Predicted effect of the suggested change on a request.
    Change,
}

impl Sort {
    /// All columns with their names in addresses.
    pub const ALL: [(Self, &'static str); 9] = [
        (Self::Edge, "edge"),
        (Self::Rate, "rate"),
        (Self::Calls, "calls"),
        (Self::Bytes, "bytes"),
        (Self::P50, "p50"),
        (Self::P99, "p99"),
        (Self::Overhead, "carried"),
        (Self::Share, "share"),
        (Self::Change, "change"),
    ];

    /// Returns the name in addresses.
    pub fn as_str(self) -> &'static str {
        Self::ALL
            .iter()
            .find(|(sort, _)| *sort == self)
            .map_or("share", |(_, name)| name)
    }

    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL
            .iter()
            .find(|(_, known)| *known == name)
            .map(|(sort, _)| *sort)
    }
}

/// Returns the calls per second of a chosen period, or else of the last ten seconds. Returns `None` for a period that
/// ended more than an hour ago.
pub fn rate_per_s(edge: &EdgeCost, period: Period) -> Option<f64> {
    match period {
        Period::Newest => Some(edge.rate_per_s),
        Period::Last(_) | Period::Between(..) => edge.period_rate_per_s,
    }
}

/// Percentiles of the latency of an edge. They are 0 if it had no calls.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Percentiles {
    pub p50_ns: u64,
    pub p99_ns: u64,
}

/// Returns the percentiles of all calls in the active placement. Of a chosen period, only the stored calls are known.
pub fn percentiles(edge: &EdgeCost, period: Period) -> Percentiles {
    match (period, &edge.sample) {
        (Period::Newest, _) => Percentiles {
            p50_ns: edge.p50_ns,
            p99_ns: edge.p99_ns,
        },
        (_, Some(sample)) => Percentiles {
            p50_ns: sample.duration_p50_ns,
            p99_ns: sample.duration_p99_ns,
        },
        (_, None) => Percentiles::default(),
    }
}

/// Returns the edges in the given order. By a figure of the sample, those with too few requests come after the others.
pub fn sorted(costs: &EdgeCosts, sort: Sort, period: Period) -> Vec<&EdgeCost> {
    let mut edges: Vec<&EdgeCost> = costs.edges.iter().collect();
    let key = |edge: &EdgeCost| -> f64 {
        let sample = edge.sample.as_ref();
        match sort {
            Sort::Edge => 0.0,
            Sort::Rate => rate_per_s(edge, period).unwrap_or(-1.0),
            Sort::Calls => edge.calls as f64,
            Sort::Bytes => (edge.call_bytes + edge.reply_bytes) as f64,
            Sort::P50 => percentiles(edge, period).p50_ns as f64,
            Sort::P99 => percentiles(edge, period).p99_ns as f64,
            Sort::Overhead => sample.map_or(-1.0, |sample| sample.overhead_p50_ns as f64),
            Sort::Share => sample.map_or(-1.0, |sample| sample.overhead_share),
            Sort::Change => edge
                .sufficient_sample()
                .and_then(|_| suggested_change(edge))
                .map_or(-1.0, |change| change.predicted.request_ns.unsigned_abs() as f64),
        }
    };
    edges.sort_by(|a, b| key(b).total_cmp(&key(a)));
    if !matches!(sort, Sort::Edge | Sort::Rate | Sort::Calls | Sort::Bytes) {
        edges.sort_by_key(|edge| edge.sufficient_sample().is_none());
    }
    edges
}

/// Share of the request time from which a merge is worth a headline.
const SAVING_MIN: f64 = 0.01;

/// Returns the headline: the merge that would save the most time per request, if it saves a relevant share.
pub fn headline(costs: &EdgeCosts) -> String {
    let savings = costs.edges.iter().filter_map(|edge| {
        let sample = edge.sufficient_sample()?;
        let change = suggested_change(edge).filter(|change| change.joins)?;
        let saved_ns = change.predicted.request_ns.checked_neg().filter(|ns| *ns > 0)?;
        (sample.overhead_share >= SAVING_MIN).then_some((edge, saved_ns))
    });
    match savings.max_by_key(|(_, saved_ns)| *saved_ns) {
        Some((edge, saved_ns)) => format!(
            "Merging {} and {} would save about {} in a request that uses both",
            edge.caller,
            edge.callee,
            format::duration(saved_ns.unsigned_abs())
        ),
        None => format::plural(costs.edges.len() as u64, "edge", "edges"),
    }
}

/// Describes the calls and the time that the figures cover.
pub fn coverage(costs: &EdgeCosts, period: Period) -> String {
    let calls = format::plural(costs.calls.into(), "call", "calls");
    let requests = format::plural(costs.requests.into(), "request", "requests");
    match period {
        Period::Newest if costs.calls == 0 => {
            "Rates: last 10 s. Steps and shares are unknown until a request is recorded in this placement."
                .to_owned()
        }
        Period::Newest => format!(
            "Rates: last 10 s. Latencies: all calls in this placement. Steps and shares: the newest {calls} in \
             {requests} of this placement. Calls and sizes: since the start."
        ),
        Period::Last(_) | Period::Between(..) => format!(
            "Latencies, steps and shares: the newest {calls} in {requests} of this period, with the transport of that \
             time. Errors: all of its stored traces. Rates: its part since the start, within the last hour. Calls and \
             sizes: since the start."
        ),
    }
}

/// Returns the text in place of the table while its report is computed.
pub fn loading_text(period: Period) -> &'static str {
    match period {
        Period::Newest => "Loading the newest requests …",
        Period::Last(_) | Period::Between(..) => "Loading the stored traces of this period …",
    }
}

/// Returns the title of a report without edges.
pub fn empty_title(period: Period) -> &'static str {
    match period {
        Period::Newest => "No calls yet",
        Period::Last(_) | Period::Between(..) => "No stored calls in this period",
    }
}

/// Formats a figure of the counters. An edge that only the traces of a period know has none.
pub fn counted(edge: &EdgeCost, figure: fn(&EdgeCost) -> String) -> String {
    if edge.calls == 0 { "–".to_owned() } else { figure(edge) }
}

/// Describes the calls to a database or a server, in the requests that have any.
pub fn external_calls(sample: &CostSample) -> String {
    let share = format::percent(sample.share, 1.0);
    format!("{:.1} per request, {share} of its time", sample.calls_per_request)
}

/// Returns the steps of the calls of an edge, with the titles that they have in a trace.
pub fn steps_of(edge: &EdgeCost, stages: &CallerStages) -> Vec<CallStep> {
    steps(
        stages,
        0,
        serving_name(edge.callee.as_str(), Some(edge.transport)),
    )
}

/// Segment of a stacked bar.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct StackSegment {
    /// Step kind, which determines the colour.
    pub colour: StepKind,
    pub label: &'static str,
    /// Duration, in ns.
    pub ns: u64,
}

/// Groups the nine steps by colour, in the order of the legend. Empty groups are omitted.
pub fn stack(stages: &CallerStages) -> Vec<StackSegment> {
    const LABELS: [(StepKind, &str); 7] = [
        (StepKind::Lower, "copying to and from guest memory"),
        (StepKind::Codec, "encoding and decoding"),
        (StepKind::Travel, "in transit"),
        (StepKind::Wait, "waiting for an instance"),
        (StepKind::Run, "running"),
        (StepKind::Outgoing, "waiting for calls it made"),
        (StepKind::Unexplained, "unexplained"),
    ];
    let steps = steps(stages, 0, "");
    LABELS
        .into_iter()
        .map(|(colour, name)| StackSegment {
            colour,
            label: name,
            ns: steps
                .iter()
                .filter(|step| step.kind == colour)
                .map(|step| step.ns)
                .sum(),
        })
        .filter(|part| part.ns > 0)
        .collect()
}

/// Suggested split or merge.
#[derive(Debug, Clone, PartialEq)]
pub struct SuggestedChange {
    /// True if caller and callee share a node after the change.
    pub joins: bool,
    /// Handler that moves.
    pub handler: HandlerName,
    /// Handler on the target node. `None` means a new node.
    pub target: Option<HandlerName>,
    /// Predicted overhead per call.
    pub predicted: TransportCost,
}

/// Returns the suggested change: a merge if the edge crosses nodes, otherwise a split. Returns `None` for queues, and
/// if neither side can move.
pub fn suggested_change(edge: &EdgeCost) -> Option<SuggestedChange> {
    let joins = match edge.transport {
        Transport::Queue | Transport::External => return None,
        transport => transport.is_between_nodes(),
    };
    let (handler, other) = match (edge.caller.is_reserved(), edge.callee.is_reserved()) {
        (true, true) => return None,
        (_, false) => (&edge.callee, &edge.caller),
        (false, true) => (&edge.caller, &edge.callee),
    };
    let config = edge.configured_transport.unwrap_or_default().resolve();
    let target_transport = if joins { config.in_process } else { config.between_nodes };
    let cost = edge
        .transport_costs
        .iter()
        .find(|cost| cost.transport == target_transport)?;
    Some(SuggestedChange {
        joins,
        handler: handler.clone(),
        target: joins.then(|| other.clone()),
        predicted: cost.clone(),
    })
}

/// Returns the basis of a prediction.
pub fn prediction_basis(cost: &TransportCost) -> String {
    match cost.basis {
        EstimateSource::Edge => format!(
            "estimated from {} of this edge",
            format::plural(cost.calls.into(), "earlier call", "earlier calls")
        ),
        EstimateSource::Edges => format!(
            "estimated from {} on other edges",
            format::plural(cost.calls.into(), "call", "calls")
        ),
        EstimateSource::Benchmark => "estimated from the built-in benchmark".to_owned(),
    }
}

/// Returns the errors of an edge: its calls since the start, or the traces of a chosen period.
pub fn errors(edge: &EdgeCost) -> ErrorCounts {
    match edge.period_failures {
        None => edge.errors_by_outcome,
        Some(_) => edge.period_failures_by_outcome,
    }
}

/// Returns these errors by outcome. For deliveries, they include returned errors, because those fail the attempt.
pub fn outcomes(edge: &EdgeCost) -> impl Iterator<Item = (Outcome, u64)> {
    let returned = match edge.period_failures {
        None => edge.returned_errors,
        Some(_) => edge.period_returned_errors.map_or(0, |found| found.traces.into()),
    };
    let returned = (edge.is_delivery() && returned > 0).then_some((Outcome::ReturnedError, returned));
    errors(edge).present().chain(returned)
}

/// Describes these errors, if there are any.
pub fn failures(edge: &EdgeCost) -> Option<String> {
    let mut searches = edge.period_failures.iter().chain(&edge.period_returned_errors);
    let is_cut = searches.any(|found| found.is_cut);
    let mut parts = Vec::from_iter(outcomes(edge).map(|(outcome, count)| match edge.period_failures {
        None => format!("{} {}", format::count(count), outcome.label()),
        Some(_) => traces_with(outcome, count, is_cut),
    }));
    if is_cut && parts.is_empty() {
        parts.push("errors not known: choose a shorter period".to_owned());
    }
    parts.extend(untraced_attempts(edge));
    (!parts.is_empty()).then(|| parts.join(", "))
}

/// Describes the attempts of a queue that have not reached their handler. They have no traces, so no period can count them.
fn untraced_attempts(edge: &EdgeCost) -> impl Iterator<Item = String> {
    let is_shown = edge.is_delivery() && edge.period_failures.is_some();
    let attempts = edge.errors_by_outcome.present();
    attempts
        .filter(move |(outcome, _)| is_shown && matches!(outcome, Outcome::Refused | Outcome::Stopped))
        .map(|(outcome, count)| format!("{} {} since the start", format::count(count), outcome.label()))
}

/// Describes the result of a search for an outcome: `2 refused traces`.
pub fn traces_with(outcome: Outcome, traces: u64, is_cut: bool) -> String {
    let at_least = if is_cut { "≥ " } else { "" };
    let noun = if traces == 1 { "trace" } else { "traces" };
    let traces = format::count(traces);
    match outcome {
        Outcome::ReturnedError => format!("{at_least}{traces} {noun} with a returned error"),
        _ => format!("{at_least}{traces} {} {noun}", outcome.label()),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use cleave_protocol::api::edge_costs::{CostSample, FailedTraces};
    use cleave_protocol::span::CalleeStages;
    use cleave_protocol::{InterfaceName, TransportChoice};

    use super::*;

    pub(crate) fn edge(caller: &str, callee: &str, transport: Transport, overhead_ns: u64) -> EdgeCost {
        let transport_cost = |choice, cost_ns, basis, calls| TransportCost {
            transport: choice,
            overhead_ns: cost_ns,
            request_ns: cost_ns as i64 - overhead_ns as i64,
            basis,
            calls,
        };
        EdgeCost {
            caller: HandlerName::parse(caller).unwrap(),
            callee: HandlerName::parse(callee).unwrap(),
            interface: InterfaceName::parse("shop:cart/cart@0.1.0").unwrap(),
            transport,
            configured_transport: None,
            calls: 100,
            errors: 0,
            errors_by_outcome: ErrorCounts::default(),
            period_failures_by_outcome: ErrorCounts::default(),
            returned_errors: 0,
            period_returned_errors: None,
            rate_per_s: overhead_ns as f64,
            period_failures: None,
            period_rate_per_s: None,
            call_bytes: 10,
            reply_bytes: 20,
            p50_ns: 1_000,
            p99_ns: 2_000,
            queue: None,
            sample: Some(CostSample {
                calls: 100,
                requests: 50,
                calls_per_request: 2.0,
                awaited_per_request: 2.0,
                duration_p50_ns: 1_000,
                duration_p99_ns: 2_000,
                p50: CallerStages::default(),
                p99: CallerStages::default(),
                overhead_p50_ns: overhead_ns,
                overhead_p99_ns: overhead_ns * 2,
                request_overhead_ns: overhead_ns * 2,
                share: 0.5,
                overhead_share: overhead_ns as f64 / 1e6,
            }),
            transport_costs: vec![
                transport_cost(TransportChoice::Direct, 2_000, EstimateSource::Edge, 9),
                transport_cost(TransportChoice::Uds, 60_000, EstimateSource::Benchmark, 0),
                transport_cost(TransportChoice::Quic, 150_000, EstimateSource::Edges, 412),
            ],
        }
    }

    pub(crate) fn costs(edges: Vec<EdgeCost>) -> EdgeCosts {
        EdgeCosts {
            now_unix_ms: 0,
            counted_since_unix_ms: 0,
            requests: 50,
            calls: 200,
            edges,
            handlers: Vec::new(),
            external: None,
        }
    }

    #[test]
    fn time_of_a_queued_call_belongs_to_the_queue() {
        for (transport, title) in [(Transport::Queue, "queue runs"), (Transport::Quic, "email runs")] {
            let steps = steps_of(&edge("checkout", "email", transport, 0), &CallerStages::default());
            assert_eq!(steps[5].title, title);
        }
    }

    #[test]
    fn returned_error_is_shown_where_it_fails_a_delivery() {
        let shown = |caller| {
            failures(&EdgeCost {
                returned_errors: 3,
                errors_by_outcome: ErrorCounts::from([0, 0, 12, 0]),
                ..edge(caller, "email", Transport::Direct, 0)
            })
        };
        assert_eq!(shown("queue").unwrap(), "12 stopped, 3 returned an error");
        assert_eq!(shown("checkout").unwrap(), "12 stopped");
    }

    #[test]
    fn period_does_not_hide_errors_that_it_cannot_count() {
        let shown = |caller, is_cut| {
            failures(&EdgeCost {
                period_failures: Some(FailedTraces { traces: 0, is_cut }),
                errors_by_outcome: ErrorCounts::from([0, 0, 12, 0]),
                ..edge(caller, "email", Transport::Direct, 0)
            })
        };
        assert_eq!(shown("checkout", false), None);
        assert!(shown("checkout", true).unwrap().starts_with("errors not known"));
        assert_eq!(shown("queue", false).unwrap(), "12 stopped since the start");
    }

    #[test]
    fn period_has_its_own_texts_while_loading_and_without_calls() {
        assert!(loading_text(Period::Last(15)).starts_with("Loading the stored traces"));
        assert_eq!(empty_title(Period::Last(15)), "No stored calls in this period");

        let mut edge = edge("queue", "email", Transport::Direct, 0);
        assert_eq!(counted(&edge, |edge| edge.calls.to_string()), "100");
        edge.calls = 0;
        assert_eq!(counted(&edge, |edge| edge.calls.to_string()), "–");
    }

    #[test]
    fn headline_names_the_best_merge() {
        let sampled = costs(vec![
            edge("frontend", "cart", Transport::Quic, 152_000),
            edge("frontend", "currency", Transport::Quic, 310_000),
        ]);
        assert_eq!(
            headline(&sampled),
            "Merging frontend and currency would save about 308 µs in a request that uses both"
        );
        let together = costs(vec![edge("frontend", "cart", Transport::Direct, 100_000)]);
        assert_eq!(headline(&together), "1 edge");
        let negligible = costs(vec![edge("frontend", "cart", Transport::Quic, 5_000)]);
        assert_eq!(headline(&negligible), "1 edge");
    }

    #[test]
    fn sorts_descending_with_unknown_edges_last() {
        let mut quiet = edge("checkout", "email", Transport::Queue, 0);
        quiet.sample = None;
        let costs = costs(vec![
            quiet,
            edge("a", "b", Transport::Direct, 5),
            edge("a", "c", Transport::Quic, 50_000),
        ]);
        for (sort, name) in Sort::ALL {
            assert_eq!(Sort::parse(name), Some(sort));
        }
        let order = |sort| {
            sorted(&costs, sort, Period::Newest)
                .iter()
                .map(|edge| edge.callee.to_string())
                .collect::<Vec<_>>()
        };
        assert_eq!(order(Sort::Edge), ["email", "b", "c"]);
        for sort in [Sort::Share, Sort::Overhead, Sort::Rate] {
            assert_eq!(order(sort), ["c", "b", "email"], "{sort:?}");
        }
        assert_eq!(order(Sort::Change), ["b", "c", "email"]);
        assert_eq!(Sort::parse("colour"), None);
    }

    #[test]
    fn edge_with_one_request_neither_leads_nor_makes_the_headline() {
        let mut manual = edge("cli", "cart", Transport::Quic, 900_000);
        let sample = manual.sample.as_mut().unwrap();
        sample.requests = 1;
        let costs = costs(vec![manual, edge("frontend", "cart", Transport::Direct, 2_000)]);
        for sort in [Sort::P50, Sort::P99, Sort::Overhead, Sort::Share, Sort::Change] {
            assert_eq!(
                sorted(&costs, sort, Period::Newest)[0].caller.as_str(),
                "frontend"
            );
        }
        assert_eq!(headline(&costs), "2 edges");
    }

    #[test]
    fn suggests_split_or_merge() {
        let cut = suggested_change(&edge("frontend", "cart", Transport::Direct, 2_000)).unwrap();
        assert_eq!(
            (cut.joins, cut.handler.as_str(), cut.target),
            (false, "cart", None)
        );
        assert_eq!(
            (cut.predicted.transport, prediction_basis(&cut.predicted).as_str()),
            (TransportChoice::Quic, "estimated from 412 calls on other edges")
        );
        let join = suggested_change(&edge("frontend", "cart", Transport::Quic, 150_000)).unwrap();
        assert!(join.joins && join.target.unwrap().as_str() == "frontend");
        assert_eq!(
            prediction_basis(&join.predicted),
            "estimated from 9 earlier calls of this edge"
        );
        assert_eq!(format::signed(join.predicted.request_ns), "−148 µs");
        // Built-in handlers cannot move, so their caller moves.
        let state = suggested_change(&edge("cart", "state", Transport::Direct, 2_000)).unwrap();
        assert_eq!(state.handler.as_str(), "cart");
        assert_eq!(
            suggested_change(&edge("checkout", "email", Transport::Queue, 0)),
            None
        );
        let mut options = edge("frontend", "cart", Transport::Direct, 2_000);
        options.configured_transport = Some(cleave_protocol::TransportOptions {
            transport: Some(TransportChoice::Uds.into()),
            ..cleave_protocol::TransportOptions::default()
        });
        assert_eq!(
            suggested_change(&options).unwrap().predicted.transport,
            TransportChoice::Uds
        );
    }

    #[test]
    fn stack_has_each_colour_once_and_keeps_the_total() {
        let stages = CallerStages {
            lift: 1,
            send: 2,
            travel: 9,
            lower: 3,
            callee: CalleeStages {
                total: 30,
                decode: 4,
                wait: 0,
                run: 20,
                outgoing: 0,
                encode: 5,
            },
        };
        let parts = stack(&stages);
        let segments: Vec<_> = parts.iter().map(|part| (part.colour, part.ns)).collect();
        assert_eq!(
            segments,
            [
                (StepKind::Lower, 4),
                (StepKind::Codec, 11),
                (StepKind::Travel, 9),
                (StepKind::Run, 20),
                (StepKind::Unexplained, 1)
            ]
        );
        assert_eq!(parts.iter().map(|part| part.ns).sum::<u64>(), 1 + 2 + 9 + 3 + 30);
    }
}
