//! Result of a prediction, as JSON for scripts. `document` describes it for people.

use std::collections::BTreeMap;

use load::reports::report::indented_json;
use load::statistics::statements::SharedTable;
use protocol::HandlerName;
use protocol::api::load_tests::LoadWarning;
use serde::Serialize;

use super::Predict;
use super::costs::{Basis, Costs};
use super::estimate::Estimate;
use super::names::OperationNames;
use super::request::Request;

/// Version of the JSON. New fields do not change it.
pub const SCHEMA: u32 = 1;

/// A prediction, and its errors if the placement was measured.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Report {
    pub schema: u32,
    /// The current placement.
    pub from: String,
    /// The predicted placement.
    pub to: String,
    /// Overload, and what disturbed the requests that were sent.
    pub warnings: Vec<LoadWarning>,
    /// Number of requests in the traces behind the prediction.
    pub requests: usize,
    /// Seed of the schedule and of the replay.
    pub seed: u64,
    /// All requests.
    pub total: Row,
    /// Requests by name, the most frequent first.
    pub operations: Vec<Row>,
    /// Calls by edge, those with the largest change per request first.
    pub edges: Vec<EdgeRow>,
    /// Source of the cost of calls, for each transport that the prediction uses.
    pub transports: Vec<TransportRow>,
    /// Tables that handlers on different nodes of the predicted placement use.
    pub shared_tables: Vec<SharedTable>,
    /// Reasons to distrust the result.
    pub notes: Vec<String>,
    /// True if the user stopped the run, so that the measurement is missing.
    pub interrupted: bool,
}

/// Latency of one kind of request or call in both placements.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Row {
    /// Name of the request, or the edge.
    pub name: String,
    /// Number of requests or calls behind the prediction.
    pub count: usize,
    /// True if some of them have a call whose transport or delay would change.
    #[serde(rename = "affected")]
    pub is_affected: bool,
    /// Measured latency in the current placement.
    #[serde(rename = "current_ns")]
    pub current: Quantiles,
    /// Predicted latency in the other placement.
    #[serde(rename = "predicted_ns")]
    pub predicted: Quantiles,
    /// Measured latency in the other placement.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub measured: Option<Measured>,
}

/// Calls along one edge.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct EdgeRow {
    pub caller: HandlerName,
    /// The called handler. Edges with the same name differ in it if several handlers serve their interface.
    pub callee: HandlerName,
    /// Average number of calls that a request causes, also in consumers of its messages.
    pub calls_per_request: f64,
    /// Transport in the current placement.
    pub transport: &'static str,
    /// Transport in the predicted placement.
    pub predicted_transport: &'static str,
    /// Latency of its calls.
    #[serde(flatten)]
    pub row: Row,
}

/// Source of the cost of calls over one transport.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct TransportRow {
    pub name: &'static str,
    /// Source of the cost.
    pub basis: Basis,
    /// Number of stored calls behind it; 0 for an estimate.
    pub calls: usize,
    /// Median cost of one call, without the work of the callee.
    pub cost_p50_ns: u64,
}

/// Median and 99th percentile, in ns.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub struct Quantiles {
    pub p50: u64,
    pub p99: u64,
}

/// Measured latency, with the errors of the prediction.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct Measured {
    /// Number of measured requests or calls.
    pub count: usize,
    #[serde(rename = "latency_ns")]
    pub quantiles: Quantiles,
    /// Predicted ÷ measured median − 1.
    pub p50_error: f64,
    /// Predicted ÷ measured 99th percentile − 1.
    pub p99_error: f64,
}

impl Report {
    /// Creates a report without measured latencies and notes.
    pub(super) fn new(predict: &Predict, estimate: Estimate, costs: &Costs) -> Self {
        let transports = estimate.transports.iter().filter_map(|transport| {
            let costs = costs.over(*transport)?;
            Some(TransportRow {
                name: transport.as_str(),
                basis: costs.basis,
                calls: if costs.basis == Basis::Calls { costs.count() } else { 0 },
                cost_p50_ns: costs.round_trip_p50_ns(),
            })
        });
        Self {
            schema: SCHEMA,
            from: predict.current.placement.to_string(),
            to: predict.target.placement.to_string(),
            requests: estimate.total.count,
            seed: predict.options.seed,
            transports: transports.collect(),
            total: estimate.total,
            operations: estimate.operations,
            edges: estimate.edges,
            warnings: Vec::new(),
            shared_tables: Vec::new(),
            notes: Vec::new(),
            interrupted: false,
        }
    }

    pub fn to_json(&self) -> String {
        indented_json(self)
    }

    /// Adds the latencies of requests in the predicted placement.
    pub(super) fn add_measured(&mut self, requests: &[Request]) {
        let names = OperationNames::new(requests.iter().map(|request| request.name.as_str()));
        let mut total = Vec::new();
        let mut operations: BTreeMap<String, Vec<f64>> = BTreeMap::new();
        let mut edges: BTreeMap<(String, HandlerName), Vec<f64>> = BTreeMap::new();
        for request in requests {
            let duration = request.duration_ns() as f64;
            total.push(duration);
            operations
                .entry(names.operation(&request.name))
                .or_default()
                .push(duration);
            for call in request.calls_with_messages() {
                let durations = edges
                    .entry((call.edge.to_string(), call.callee.clone()))
                    .or_default();
                durations.push(call.duration_ns as f64);
            }
        }
        self.total.add_measured(Some(total));
        for row in &mut self.operations {
            row.add_measured(operations.remove(&row.name));
        }
        for edge in &mut self.edges {
            let key = (edge.row.name.clone(), edge.callee.clone());
            edge.row.add_measured(edges.remove(&key));
        }
    }
}

impl Quantiles {
    /// Returns the quantiles of durations in ns, or zeros if there are none. Sorts the durations.
    pub fn from_durations(durations: &mut [f64]) -> Self {
        durations.sort_by(f64::total_cmp);
        let at = |share: f64| {
            let rank = (share * durations.len() as f64).ceil() as usize;
            durations.get(rank.saturating_sub(1)).map_or(0, |ns| *ns as u64)
        };
        Self {
            p50: at(0.5),
            p99: at(0.99),
        }
    }
}

impl EdgeRow {
    /// Returns the change of an average request by the calls of this edge, in ns. Calls that overlap count fully.
    pub fn change_per_request_ns(&self) -> f64 {
        (self.row.predicted.p50 as f64 - self.row.current.p50 as f64) * self.calls_per_request
    }
}

impl Row {
    /// Adds measured durations in ns, if there are any.
    fn add_measured(&mut self, durations: Option<Vec<f64>>) {
        let Some(mut durations) = durations.filter(|durations| !durations.is_empty()) else {
            return;
        };
        let error = |predicted: u64, measured: u64| predicted as f64 / measured.max(1) as f64 - 1.0;
        let quantiles = Quantiles::from_durations(&mut durations);
        self.measured = Some(Measured {
            count: durations.len(),
            quantiles,
            p50_error: error(self.predicted.p50, quantiles.p50),
            p99_error: error(self.predicted.p99, quantiles.p99),
        });
    }
}
