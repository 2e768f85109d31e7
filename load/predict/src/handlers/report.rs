//! Result of a prediction, for another placement of handlers: as JSON for scripts, and as a document for people.

use std::collections::BTreeMap;

use cleave_common::statistics::median;
use cleave_load::reports::report::{indented_json, warnings};
use cleave_load_analysis::statements::SharedTable;
use cleave_protocol::HandlerName;
use cleave_protocol::api::Build;
use cleave_protocol::api::load_tests::LoadWarning;
use cleave_protocol::api::predictions::{Assumption, ChangeRange, CommonTable, LatencyQuantiles, Prediction};
use cleave_report::document::{Cell, Document, Section};
use cleave_report::format::{duration, sentences, significant};
use serde::Serialize;

use super::Predict;
use super::costs::{Basis, Costs};
use super::estimate::{self, Estimate};
use super::places::Places;
use super::request::Request;
use crate::engine::outcome::{self, ALL_REQUESTS, Durations};
use crate::{SCHEMA, document, headline, systems};

/// A prediction, and its errors if the placement was measured.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Report {
    pub schema: u32,
    /// The current placement.
    pub from: String,
    /// The predicted placement.
    pub to: String,
    /// The edges whose repeated calls are predicted as one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub batch: Vec<String>,
    /// Overload, and what disturbed the requests that were sent.
    pub warnings: Vec<LoadWarning>,
    /// Number of requests in the traces behind the prediction.
    pub requests: usize,
    /// Seed of the schedule and of the replay.
    pub seed: u64,
    /// Kind of build of the server, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub build: Option<Build>,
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
    /// What the numbers rest on besides measurements.
    pub assumptions: Vec<Assumption>,
    /// True if the user stopped the run, so that the measurement is missing.
    pub interrupted: bool,
    /// The same in the form of all predictions.
    #[serde(skip)]
    common: Prediction,
    /// The headline, if the requests say nothing about the change.
    #[serde(skip)]
    unknown: Option<String>,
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
    /// Predicted change of the median, with its assumptions and its sampling error. It needs 30 requests or calls.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub change_ns: Option<ChangeRange>,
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
    pub(super) fn new(predict: &Predict, estimate: Estimate<'_>, costs: &Costs) -> Self {
        let (total, operations) = estimate.outcome.rows(true);
        let mut rows = Vec::from_iter(
            estimate
                .outcome
                .operations
                .iter()
                .map(|(operation, durations)| Row::new(operation.name, durations)),
        );
        rows.sort_by_key(|row| std::cmp::Reverse(row.count));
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
            assumptions: super::assumptions(&estimate, costs),
            from: predict.current.placement.to_string(),
            to: predict.target.placement.to_string(),
            batch: predict
                .batch
                .iter()
                .map(|edge| systems::edge_name(edge))
                .collect(),
            requests: total.count as usize,
            seed: predict.options.seed,
            build: None,
            transports: transports.collect(),
            total: Row::new(ALL_REQUESTS, &estimate.outcome.total()),
            operations: rows,
            edges: estimate.edges,
            warnings: Vec::new(),
            shared_tables: Vec::new(),
            notes: Vec::new(),
            interrupted: false,
            unknown: None,
            common: Prediction {
                total,
                operations,
                ..Prediction::default()
            },
        }
    }

    /// Records that no request reaches the handlers that would move.
    pub(super) fn set_unreached(&mut self, handlers: &[String]) {
        if handlers.is_empty() || self.total.is_affected {
            return;
        }

        let names = headline::names(handlers);
        self.unknown = Some(format!(
            "The effect is not known: no traced request reaches {names}."
        ));
        self.notes
            .push(format!("send requests that reach {names}, then predict again"));
    }

    pub fn to_json(&self) -> String {
        indented_json(self)
    }

    /// Names the change at the start of a sentence.
    fn subject(&self) -> String {
        match headline::names(&self.batch) {
            edges if edges.is_empty() => format!("The placement {}", self.to),
            edges if self.from == self.to => format!("Batching {edges}"),
            edges => format!("With {edges} batched, the placement {}", self.to),
        }
    }

    /// Describes it like any other prediction, with the costs of Cleave's transports.
    pub fn to_document(&self) -> Document {
        let mut prediction = self.common.clone();
        let rows = [&mut prediction.total]
            .into_iter()
            .chain(&mut prediction.operations);
        for (operation, row) in rows.zip([&self.total].into_iter().chain(&self.operations)) {
            operation.measured_ns = row.measured.map(|measured| LatencyQuantiles {
                p50: measured.quantiles.p50,
                p99: None,
            });
            // An average of saved and added times would be that of no call.
            if !self.batch.is_empty() && self.from != self.to {
                operation.sum = None;
            }
        }
        prediction.shared_tables = self.shared_tables.iter().map(common_table).collect();
        prediction.assumptions.clone_from(&self.assumptions);
        prediction.findings = systems::ties(&prediction);
        let result = headline::of_change(&prediction, &self.subject()).unwrap_or_else(|| {
            format!(
                "No prediction: too few stored requests would change in {}.",
                self.to
            )
        });
        let result = self.unknown.clone().unwrap_or(result);
        let mut document = document::describe(&prediction);
        document.title = warnings::headline(result, &self.warnings);
        document.warnings = warnings::texts(&self.warnings);
        document.build = self.build;
        document.details = format!("now {} · {}", self.from, document.details);
        document
            .summary
            .extend(self.transports.iter().map(TransportRow::sentence));
        document.summary.extend(sentences(&self.notes));
        let can_be_measured = self.total.measured.is_none() && self.batch.is_empty();
        document.summary.extend(can_be_measured.then(|| {
            let text = if self.interrupted {
                "The run was stopped before it had measured the placement."
            } else {
                "`--run` measures the placement."
            };
            text.to_owned()
        }));
        let changed = Vec::from_iter(
            self.edges
                .iter()
                .filter(|edge| edge.transport != edge.predicted_transport),
        );
        let columns = [
            ("call", "A call whose transport changes in the new placement."),
            ("callee", "The handler that is called."),
            ("#per request", "The number of these calls in an average request."),
            (
                "#p50 now",
                "The median time of the call in the current placement.",
            ),
            ("#predicted", "Its estimated median in the new placement."),
            (
                "#measured",
                "Its median in a run of the new placement, if there was one.",
            ),
        ];
        let calls = document::section(
            "Calls over another transport",
            &columns,
            changed.into_iter().map(EdgeRow::cells),
        );
        document.sections.extend(calls.map(Section::into_detail));
        document
    }

    /// Adds the latencies of requests in the predicted placement, `target`.
    ///
    /// They ran on a side, where the handlers of the home node have a process of their own. The placement itself has no
    /// round trips from there to the ingress and the state, so these do not count.
    pub(super) fn add_measured(&mut self, requests: &[Request], target: &Places) {
        let replay = |request: &Request| request.without_round_trips(|call| !target.route(call).is_remote());
        let names = estimate::operations(requests);
        let mut total = Vec::new();
        let mut operations: BTreeMap<String, Vec<u64>> = BTreeMap::new();
        let mut edges: BTreeMap<(String, HandlerName), Vec<u64>> = BTreeMap::new();
        for request in requests {
            let duration = replay(request).request_ns;
            total.push(duration);
            operations
                .entry(names[request.name.as_str()].clone())
                .or_default()
                .push(duration);
            for part in [request].into_iter().chain(&request.messages) {
                for (call, duration_ns) in part.calls().zip(replay(part).calls_ns) {
                    let edge = (call.edge.to_string(), call.callee.clone());
                    edges.entry(edge).or_default().push(duration_ns);
                }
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

/// Returns a table that handlers share in the form of all predictions.
pub(super) fn common_table(shared: &SharedTable) -> CommonTable {
    let users = |writes: bool| {
        let users = shared.users.iter().filter(|user| user.writes == writes);
        users.map(|user| user.handler.to_string()).collect()
    };
    CommonTable {
        database: shared.database.clone(),
        table: shared.table.clone(),
        readers: users(false),
        writers: users(true),
        locations: Vec::new(),
        example: None,
    }
}

impl TransportRow {
    fn sentence(&self) -> String {
        let source = match self.basis {
            Basis::Calls => format!(
                "as in {} stored calls",
                cleave_report::format::count(self.calls as u64)
            ),
            Basis::Estimate => "as assumed from a benchmark".to_owned(),
        };
        format!(
            "A round trip over {} takes {}, {source}.",
            self.name,
            duration(self.cost_p50_ns)
        )
    }
}

impl EdgeRow {
    fn cells(&self) -> Vec<Cell> {
        let Row {
            name,
            current,
            predicted,
            measured,
            ..
        } = &self.row;
        let measured = measured.map_or_else(String::new, |measured| duration(measured.quantiles.p50));
        let texts = [
            name.clone(),
            self.callee.to_string(),
            significant(self.calls_per_request),
            duration(current.p50),
            duration(predicted.p50),
            measured,
        ];
        texts.map(Cell::from).to_vec()
    }

    /// Returns the change of an average request by the calls of this edge, in ns. Calls that overlap count fully.
    pub fn change_per_request_ns(&self) -> f64 {
        (self.row.predicted.p50 as f64 - self.row.current.p50 as f64) * self.calls_per_request
    }
}

impl Quantiles {
    fn of(durations: &mut [u64]) -> Self {
        Self {
            p50: median(durations),
            p99: outcome::p99(durations),
        }
    }
}

impl Row {
    pub(super) fn new(name: &str, durations: &Durations) -> Self {
        Self {
            name: name.to_owned(),
            count: durations.count(),
            is_affected: durations.is_affected(),
            current: Quantiles::of(&mut durations.baselines()),
            predicted: Quantiles::of(&mut durations.predicted()),
            change_ns: durations.median_change(),
            measured: None,
        }
    }

    /// Adds measured durations in ns, if there are any.
    fn add_measured(&mut self, durations: Option<Vec<u64>>) {
        let Some(mut durations) = durations.filter(|durations| !durations.is_empty()) else {
            return;
        };
        let error = |predicted: u64, measured: u64| predicted as f64 / measured.max(1) as f64 - 1.0;
        let quantiles = Quantiles::of(&mut durations);
        self.measured = Some(Measured {
            count: durations.len(),
            quantiles,
            p50_error: error(self.predicted.p50, quantiles.p50),
            p99_error: error(self.predicted.p99, quantiles.p99),
        });
    }
}
