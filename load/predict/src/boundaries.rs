//! Prices the boundaries in the traces of any system: what a merge of services saves, and what a split costs.
//!
//! `span_set` keeps a few bytes of each span. `modules` decides which module a span is in. `recording` turns the traces
//! into requests, edges and `findings`, and `change` replays the requests. `ranking` tries one change after another.
//! All except `files` are pure. The result depends neither on the order of the spans nor on their source.

mod change;
mod document;
mod files;
mod findings;
mod gaps;
mod headline;
mod labels;
mod modules;
mod ranking;
mod recording;
mod span_set;
mod steps;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt;

use protocol::api::predictions::{LatencyQuantiles, Prediction, PredictionRequest};

use self::change::{CallCosts, Change};

pub use self::document::describe;
pub(super) use self::document::precise;
pub use self::files::predict_files;
pub(super) use self::headline::of_ranking as ranking_headline;
use self::modules::Modules;
use self::recording::Recording;
pub use self::span_set::SpanSet;
use super::report::SCHEMA;
use super::{P99_REQUESTS_MIN, REQUESTS_MIN};

/// Minimum number of values for a 99th percentile. Of fewer, it would be the largest one.
pub(super) const P99_VALUES_MIN: usize = 100;
/// Maximum number of names in a request.
const REQUEST_NAMES_MAX: usize = 1_000;
/// Maximum stated cost of a call: a minute.
const CALL_COST_NS_MAX: u64 = 60_000_000_000;
/// Maximum number of names that a sentence lists.
const LISTED_MAX: usize = 20;

/// Why a request is invalid, or does not fit the traces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refused(pub String);

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Refused {}

impl SpanSet {
    /// Answers the request from the spans that were added.
    pub fn predict(mut self) -> Result<Prediction, Refused> {
        let mut prediction = Prediction {
            schema: SCHEMA,
            request: self.request.clone(),
            ..Prediction::default()
        };
        if self.records.is_empty() {
            prediction.headline = "There are no traces.".to_owned();
            prediction.no_number = Some("there are no traces".to_owned());
            return Ok(prediction);
        }
        let mut modules = Modules::choose(&mut self)?;
        let recording = Recording::new(self, &modules);
        modules.use_services_of_one_process(&recording);
        let request = &prediction.request;
        let change = Change::requested(request, &recording, &modules)?;
        let costs = CallCosts::new(request, &recording, &modules);
        (prediction.total, prediction.operations) = change.operations(&recording, &costs);
        prediction.edges = recording.priced_edges(|boundary| change.concerns(boundary));
        prediction.shared_tables = recording
            .findings
            .shared_tables(&recording.names, |part| change.side(part));
        prediction.loops = recording.findings.loops(&recording.names);
        prediction.cycles = findings::cycles(&recording);
        prediction.call_cost = costs.summary();
        prediction.request.by = modules.by().map(str::to_owned);
        if is_ranking(&prediction.request) {
            (prediction.merges, prediction.splits) = ranking::rank(&recording, &modules, &costs);
        }
        (prediction.modules, prediction.attributes) = (modules.reported, modules.attributes);
        (prediction.traces, prediction.spans) = (recording.traces, recording.spans);
        prediction.usable_spans = recording.spans - recording.gaps.values().sum::<u64>();
        prediction.gaps = gaps::explain(&recording);
        headline::add(&mut prediction, &recording);
        Ok(prediction)
    }
}

/// Returns true if a request names no change.
fn is_ranking(request: &PredictionRequest) -> bool {
    request.merge.is_empty() && request.split.is_empty()
}

/// Checks what does not depend on the traces.
fn validate(request: &PredictionRequest) -> Result<(), Refused> {
    let names = || request.merge.iter().flatten().chain(&request.split);
    let reason = if names().count() > REQUEST_NAMES_MAX {
        format!("the request names more than {REQUEST_NAMES_MAX} services and modules")
    } else if names().chain(&request.by).any(String::is_empty) {
        "a name in `merge`, `split` or `by` is empty".to_owned()
    } else if request
        .merge
        .iter()
        .any(|group| BTreeSet::from_iter(group).len() < 2)
    {
        "a merge needs at least two different services, as in `--merge search,geo`".to_owned()
    } else if request.call_cost_ns > Some(CALL_COST_NS_MAX) {
        "the cost of a call must be at most a minute".to_owned()
    } else {
        return Ok(());
    };
    Err(Refused(reason))
}

/// Returns the quantiles of durations in ns, which come from this number of independent samples. Sorts them.
fn quantiles(values: &mut [u64], samples: usize) -> Option<LatencyQuantiles> {
    values.sort_unstable();
    let last = values.len().checked_sub(1)?;
    Some(LatencyQuantiles {
        p50: values[last / 2].midpoint(values[values.len() / 2]),
        p99: (samples >= P99_VALUES_MIN).then(|| values[(values.len() * 99).div_ceil(100) - 1]),
    })
}

/// Lists the first names, separated by commas.
fn list<'n>(names: impl IntoIterator<Item = &'n str>) -> String {
    let names = Vec::from_iter(names);
    let text = names[..names.len().min(LISTED_MAX)].join(", ");
    match names.len().saturating_sub(LISTED_MAX) {
        0 => text,
        more => format!("{text} and {more} more"),
    }
}
