//! Prices the boundaries in the traces of any system: what a merge of services saves, and what a split costs.
//!
//! `span_set` keeps a few bytes of each span. `modules` decides which module a span is in. `workload` turns the selected
//! and simplified traces into requests, edges, `tables` and `findings`. `prices` finds the cost of each call, and `change` replays
//! the requests. `ranking` tries one change after another, and has it judged by the `profile` of the modules.
//! All except `fetch`, `files` and `survey` are pure. The result depends neither on the order of the spans nor on their source.

mod call_costs;
mod change;
mod cycles;
mod explanations;
mod fetch;
mod files;
mod findings;
mod gaps;
mod labels;
mod measured_costs;
mod modules;
mod notes;
mod prices;
mod profile;
mod ranking;
mod recorded;
mod selection;
mod simplify;
mod span_set;
mod summary;
mod survey;
mod tables;
#[cfg(test)]
mod tests;
mod workload;

use std::collections::{BTreeSet, HashSet};

use cleave_protocol::api::predictions::{Prediction, PredictionRequest, ServiceModule};
use cleave_protocol::{InvalidInput, edge_ends};
use cleave_spans::service_calls::Name;

use self::call_costs::CallCosts;
use self::change::Change;
pub(crate) use self::explanations::ties;
pub use self::fetch::{Credentials, predict_url};
pub use self::files::{facts_by_roles, predict_files};
pub(crate) use self::labels::file_and_line;
pub use self::labels::table_attributes;
pub use self::measured_costs::CallTimes;
use self::modules::Modules;
pub(crate) use self::notes::lacks;
pub use self::span_set::SpanSet;
pub use self::summary::{FileModules, SUMMARY_FILE, read_summary};
pub use self::survey::{FileFacts, survey};
use self::tables::Owners;
use self::workload::{Rules, Workload};
use crate::SCHEMA;
use crate::advice::Profile;

/// Maximum number of names in a request.
const REQUEST_NAMES_MAX: usize = 1_000;
/// Maximum stated cost of a call: a minute.
const CALL_COST_NS_MAX: u64 = 60_000_000_000;
/// Maximum number of names that a sentence lists.
const LISTED_MAX: usize = 20;

/// What is known about a system before any change.
struct Analysis {
    modules: Modules,
    workload: Workload,
    costs: CallCosts,
    profile: Profile,
    /// The modules that a split copies because of their verdict.
    libraries: HashSet<Name>,
}

impl Analysis {
    fn new(set: &mut SpanSet) -> Result<Self, InvalidInput> {
        set.complete()?;
        let mut modules = Modules::choose(set)?;
        let has_effects = set.is_recorded && !set.is_judged_by_roles;
        let rules = if has_effects { Rules::FindOwners } else { Rules::Roles };
        let mut workload = Workload::new(set, &modules, rules);
        if modules.find_shared(&set.request, &workload) {
            drop(workload);
            workload = Workload::new(set, &modules, rules);
        }
        modules.use_services_of_one_process(&workload);

        let mut profile = profile::collect(set, &workload, &modules);
        if has_effects {
            let owners = Owners::new(set, &modules, &profile.tables, &workload.layer_statements);
            drop(workload);
            workload = Workload::new(set, &modules, Rules::Owners(&owners));
            profile = profile::collect(set, &workload, &modules);
            owners.keep_in(&mut profile.tables);
        }
        if set.is_recorded {
            profile.find_libraries();
        }

        let costs = CallCosts::new(set, &workload, &modules);
        let libraries = profile.parts.iter().filter(|(_, part)| part.is_library);
        let libraries = libraries
            .filter_map(|(name, _)| workload.names.find(name))
            .collect();
        Ok(Self {
            modules,
            workload,
            costs,
            profile,
            libraries,
        })
    }

    /// Returns the part of a prediction that no change affects.
    fn facts(&self, set: &SpanSet) -> Prediction {
        let Self {
            modules,
            workload,
            profile,
            ..
        } = self;
        let with_time = |module: &ServiceModule| ServiceModule {
            time_share: profile.side(|name| name == module.name).time_share(),
            ..module.clone()
        };
        let connections = workload.findings.unknown_connections(&workload.names);

        Prediction {
            schema: SCHEMA,
            request: PredictionRequest {
                by: modules.by().map(str::to_owned),
                shared: modules.shared(&workload.names),
                ..set.request.clone()
            },
            traces: workload.traces,
            spans: workload.spans,
            usable_spans: workload.spans - workload.gaps.values().sum::<u64>(),
            call_cost: self.costs.summary().ok(),
            modules: modules.reported.iter().map(with_time).collect(),
            attributes: modules.attributes.clone(),
            functions: profile.functions.clone(),
            tables: profile.tables.clone(),
            loops: profile.loops.clone(),
            cycles: cycles::cycles(workload),
            gaps: gaps::explain(workload),
            warnings: set
                .warnings
                .iter()
                .cloned()
                .chain(connections)
                .chain(workload.cold_warning())
                .collect(),
            recording: set.summary.clone(),
            ..Prediction::default()
        }
    }
}

impl SpanSet {
    /// Returns the calls, tables and modules of the spans that were added, without any latency.
    pub(crate) fn facts(mut self) -> Result<(Prediction, Profile), InvalidInput> {
        let analysis = Analysis::new(&mut self)?;
        let facts = Prediction {
            edges: analysis.workload.priced_edges(|_| false),
            ..analysis.facts(&self)
        };
        Ok((facts, analysis.profile))
    }

    /// Answers the request from the spans that were added.
    pub fn predict(mut self) -> Result<Prediction, InvalidInput> {
        if self.records.is_empty() {
            return Ok(Prediction {
                schema: SCHEMA,
                request: self.request,
                headline: "There are no traces.".to_owned(),
                no_number: Some("there are no traces".to_owned()),
                ..Prediction::default()
            });
        }

        let analysis = Analysis::new(&mut self)?;
        let Analysis {
            modules,
            workload,
            costs,
            profile,
            libraries,
        } = &analysis;
        let mut change = Change::requested(&self, workload, modules)?;
        change.copy(libraries, workload);
        let replayed = change.replay(workload, costs, &Vec::from_iter(&workload.requests));

        let mut prediction = analysis.facts(&self);
        let mean_ns = replayed.outcome.mean_ns();
        (prediction.total, prediction.operations) = replayed.outcome.rows(!self.request.is_ranking());
        prediction.mean_ns = (!workload.requests.is_empty()).then_some(mean_ns);
        prediction.edges = workload.priced_edges(|boundary| change.concerns(boundary));

        let mut hidden = replayed.hidden.map(|gain| ("this change".to_owned(), gain));
        let mut subject = self.request.split.clone();
        if self.request.is_ranking() {
            let ranking = ranking::rank(&analysis);
            (prediction.merges, prediction.splits, hidden) = (ranking.merges, ranking.splits, ranking.hidden);
            subject = prediction
                .splits
                .first()
                .map(|row| row.names.clone())
                .unwrap_or_default();
        } else if !subject.is_empty() {
            let side = analysis.side(&subject);
            prediction.advice = Some(side.judge());
            prediction.warnings.extend(side.middleware_warning());
        }
        if !subject.is_empty() {
            let side = analysis.side(&subject);
            prediction.work = side.work();
            prediction.measure_with = self.is_recorded.then(|| summary::rehearsal_command(&self, &side));
        }

        // Without a split, each module is a side of its own.
        let side = |name: &str| {
            let module = workload.names.find(name);
            (
                module.and_then(|module| change.side(module)),
                module.filter(|_| change.is_merge()),
            )
        };
        prediction.shared_tables = tables::shared(&profile.tables, side);
        prediction.findings = explanations::waits(workload, mean_ns);
        prediction
            .findings
            .extend(hidden.and_then(|(change, gain)| explanations::hidden(workload, &change, gain, mean_ns)));
        prediction.findings.extend(ties(&prediction));
        prediction.findings.extend(explanations::obstacles(profile, side));

        notes::add(
            &mut prediction,
            workload,
            costs.summary().err().unwrap_or_default(),
        );
        prediction
            .notes
            .extend(self.summary.iter().flat_map(summary::notes));
        Ok(prediction)
    }
}

/// Returns an edge of a request as reports write it.
pub(crate) fn edge_name(text: &str) -> String {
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
