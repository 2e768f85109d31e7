//! Prices the boundaries in the traces of any system: what a merge of services saves, and what a split costs.
//!
//! `span_set` keeps a few bytes of each span. `modules` decides which module a span is in. `workload` turns the selected
//! and simplified traces into requests, edges and `findings`. `prices` finds the cost of each call, and `change` replays
//! the requests. `ranking` tries one change after another.
//! All except `fetch` and `files` are pure. The result depends neither on the order of the spans nor on their source.

mod call_costs;
mod change;
mod explanations;
mod fetch;
mod files;
mod findings;
mod gaps;
mod labels;
mod modules;
mod notes;
mod prices;
mod ranking;
mod recorded;
mod selection;
mod simplify;
mod span_set;
mod summary;
#[cfg(test)]
mod tests;
mod workload;

use std::collections::BTreeSet;

use cleave_protocol::api::predictions::{Prediction, PredictionRequest};
use cleave_protocol::{InvalidInput, edge_ends};

use self::call_costs::CallCosts;
use self::change::Change;
pub(crate) use self::explanations::ties;
pub use self::fetch::{TOKEN_VARIABLE, predict_url};
pub use self::files::predict_files;
use self::modules::Modules;
pub(crate) use self::notes::lacks;
pub use self::span_set::SpanSet;
pub use self::summary::SUMMARY_FILE;
use self::workload::Workload;
use crate::handlers::report::SCHEMA;

/// Maximum number of names in a request.
const REQUEST_NAMES_MAX: usize = 1_000;
/// Maximum stated cost of a call: a minute.
const CALL_COST_NS_MAX: u64 = 60_000_000_000;
/// Maximum number of names that a sentence lists.
const LISTED_MAX: usize = 20;

impl SpanSet {
    /// Answers the request from the spans that were added.
    pub fn predict(mut self) -> Result<Prediction, InvalidInput> {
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
        self.complete()?;
        let mut modules = Modules::choose(&mut self)?;
        let mut workload = Workload::new(&self, &modules);
        if modules.find_shared(&self.request, &workload) {
            workload = Workload::new(&self, &modules);
        }
        modules.use_services_of_one_process(&workload);
        let change = Change::requested(&self, &workload, &modules)?;
        let costs = CallCosts::new(&self, &workload, &modules);
        let replayed = change.replay(&workload, &costs, &Vec::from_iter(&workload.requests));
        let mean_ns = replayed.outcome.mean_ns();
        (prediction.total, prediction.operations) = replayed.outcome.rows(!self.request.is_ranking());
        prediction.mean_ns = (!workload.requests.is_empty()).then_some(mean_ns);
        prediction.edges = workload.priced_edges(|boundary| change.concerns(boundary));
        prediction.shared_tables = workload
            .findings
            .shared_tables(&workload.names, &self.tables, |part| change.side(part));
        prediction.loops = workload.findings.loops(&workload.names);
        prediction.cycles = findings::cycles(&workload);
        prediction.call_cost = costs.summary();
        prediction.request.by = modules.by().map(str::to_owned);
        prediction.request.shared = modules.shared(&workload.names);
        let mut hidden = replayed.hidden.map(|hidden| ("this change".to_owned(), hidden));
        if self.request.is_ranking() {
            let ranking = ranking::rank(&workload, &modules, &costs);
            prediction.merges = ranking.merges;
            prediction.splits = ranking.splits;
            hidden = ranking.hidden;
        }
        prediction.findings = explanations::waits(&workload, mean_ns);
        prediction.findings.extend(
            hidden.and_then(|(change, hidden)| explanations::hidden(&workload, &change, hidden, mean_ns)),
        );
        prediction.findings.extend(ties(&prediction, true));
        prediction.findings.extend(
            workload
                .findings
                .obstacles(&workload.names, |part| change.side(part)),
        );
        prediction.warnings.extend(self.warnings.iter().cloned());
        prediction
            .warnings
            .extend(workload.findings.unknown_connections(&workload.names));
        prediction.modules = modules.reported;
        prediction.attributes = modules.attributes;
        prediction.traces = workload.traces;
        prediction.spans = workload.spans;
        prediction.usable_spans = workload.spans - workload.gaps.values().sum::<u64>();
        prediction.gaps = gaps::explain(&workload);
        notes::add(&mut prediction, &workload, &costs.lack);
        Ok(prediction)
    }
}

/// Returns an edge of a request as reports write it.
fn edge_name(text: &str) -> String {
    edge_ends(text).map_or_else(|| text.to_owned(), |ends| ends.join(" → "))
}

/// Checks what does not depend on the traces.
fn validate(request: &PredictionRequest) -> Result<(), InvalidInput> {
    let names = || {
        let lists = [&request.split, &request.batch, &request.shared, &request.proxies];
        request.merge.iter().chain(lists).flatten()
    };
    let reason = if names().count() > REQUEST_NAMES_MAX {
        format!("the request names more than {REQUEST_NAMES_MAX} services and modules")
    } else if names().chain(&request.by).any(String::is_empty) {
        "a name of a service, a module or an attribute is empty".to_owned()
    } else if request
        .merge
        .iter()
        .any(|group| BTreeSet::from_iter(group).len() < 2)
    {
        "a merge needs at least two different services, as in `--merge search,geo`".to_owned()
    } else if let Some(edge) = request.batch.iter().find(|edge| edge_ends(edge).is_none()) {
        format!("`{edge}` is no edge; write it as in `--batch 'store->pricing'`, with the quotes")
    } else if let Some(name) = request.split.iter().find(|name| request.shared.contains(name)) {
        format!("`{name}` cannot be both shared and split off")
    } else if request
        .since
        .zip(request.until)
        .is_some_and(|(since, until)| since > until)
    {
        "`since` is later than `until`".to_owned()
    } else if request.call_cost_ns > Some(CALL_COST_NS_MAX) {
        "the cost of a call must be at most a minute".to_owned()
    } else {
        return Ok(());
    };
    Err(reason.into())
}

/// Lists the first names, separated by commas, and counts the others.
pub fn list(names: impl IntoIterator<Item = impl ToString>) -> String {
    let mut names = names.into_iter().map(|name| name.to_string());
    let text = Vec::from_iter(names.by_ref().take(LISTED_MAX)).join(", ");
    match names.count() {
        0 => text,
        more => format!("{text} and {more} more"),
    }
}
