//! `TracerPlan`: the split that the tracers rehearse.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use cleave_load::reports::rehearsal::RehearsalPlan;
use cleave_load_predict::systems::FileModules;
use cleave_protocol::api::predictions::Prediction;
use serde::Serialize;

use crate::dispatchers::Dispatchers;
use crate::folder;

/// What the tracers need to know.
#[derive(Serialize)]
pub struct TracerPlan<'p> {
    modules: &'p [String],
    shared: &'p [String],
    round_trip_ms: f64,
    /// The owner of each table, by its name in lower case and without its schema.
    owners: BTreeMap<String, &'p str>,
    /// The functions that another module has called, as `MODULE:NAME`. Other callbacks are copied.
    functions: BTreeSet<String>,
    /// The paths in layers of each module with tables. Their functions are copied like callbacks.
    layer_paths: BTreeMap<&'p str, Vec<&'p str>>,
    dispatchers: Dispatchers,
}

impl<'p> TracerPlan<'p> {
    pub fn new(plan: &'p RehearsalPlan, recorded: &'p Prediction, recording: &Path) -> Self {
        let owners = recorded.tables.iter().filter_map(|table| {
            let is_module = |owner: &&String| {
                recorded.modules.iter().any(|module| module.name == **owner) && !plan.shared.contains(owner)
            };
            Some((
                table.table.rsplit('.').next()?.to_lowercase(),
                table.owner.as_ref().filter(is_module)?.as_str(),
            ))
        });
        let owners = BTreeMap::from_iter(owners);

        Self {
            layer_paths: layer_paths(recorded, &owners.values().copied().collect()),
            modules: &plan.split,
            shared: &plan.shared,
            round_trip_ms: 2.0 * plan.delay_ns as f64 / 1e6,
            owners,
            dispatchers: folder::dispatchers(recording),
            functions: recorded
                .functions
                .iter()
                .map(|call| format!("{}:{}", call.callee, call.function))
                .collect(),
        }
    }
}

fn layer_paths<'p>(recorded: &'p Prediction, owners: &BTreeSet<&str>) -> BTreeMap<&'p str, Vec<&'p str>> {
    let modules = recorded
        .recording
        .as_ref()
        .map_or(&[][..], |summary| &summary.modules);
    let files = FileModules::new(modules);

    let with_tables = modules
        .iter()
        .filter(|module| owners.contains(module.name.as_str()));
    let paths = with_tables.map(|module| {
        let in_layers = module.paths.iter().filter(|path| files.is_in_layer(path));
        (module.name.as_str(), in_layers.map(String::as_str).collect())
    });
    paths.collect()
}
