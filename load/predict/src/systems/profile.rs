//! Collects the facts on which `advice` decides.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use cleave_protocol::api::advice::UsedTable;
use cleave_protocol::api::predictions::PricedEdgeKind;
use cleave_spans::service_calls::Name;

use super::modules::Modules;
use super::recorded;
use super::span_set::SpanSet;
use super::workload::Workload;
use crate::advice::{Needs, Part, Profile};
use crate::names::{table_words, words};

pub(super) fn collect(set: &SpanSet, workload: &Workload, modules: &Modules) -> Profile {
    let names = &workload.names;
    let mut parts = parts(set, workload, modules);

    // A model in a layer says nothing about its feature.
    let models = set
        .summary
        .iter()
        .flat_map(|summary| &summary.tables)
        .filter_map(|model| {
            let module = model.module.as_deref()?;
            (!parts.get(module)?.is_copied).then(|| (model.table.to_lowercase(), module))
        });
    let models: HashMap<String, &str> = models.collect();

    let kind = if modules.is_by_service() {
        PricedEdgeKind::Service
    } else {
        PricedEdgeKind::Module
    };
    let library_tables = recorded::library_tables(set.summary.iter().flat_map(|summary| &summary.tables));
    let mut tables = workload
        .statements
        .tables(names, &set.tables, &models, &library_tables);
    for table in tables
        .iter_mut()
        .filter(|table| table.users.len() > 1 && library_tables.contains(&table.table))
    {
        table.owner = None;
    }

    add_likely_tables(&mut parts, set, &tables);

    Profile {
        functions: workload.findings.functions(kind, names),
        loops: workload.findings.loops(names),
        statements: workload
            .foreign_statements
            .functions(PricedEdgeKind::Module, names),
        statement_loops: workload.foreign_statements.loops(names),
        tables,
        places: workload.statements.places(names, &set.tables),
        library_tables,
        middleware_tables: workload.statements.middleware_tables(names, &set.tables),
        transactions: workload.statements.transactions(names),
        requests: workload.all_requests,
        needs: needs(workload),
        requests_min: workload.requests_min as u64,
        has_health_checks: workload.probes > 0,
        is_recorded: set.is_recorded,
        parts,
    }
}

/// Notes the tables that look like those of a module, also if no request has used them.
fn add_likely_tables(parts: &mut BTreeMap<String, Part>, set: &SpanSet, used: &[UsedTable]) {
    let models = || set.summary.iter().flat_map(|summary| &summary.tables);
    let all = models()
        .map(|model| &model.table)
        .chain(used.iter().map(|used| &used.table));
    let by_name: HashMap<_, _> = all.map(|table| (table_words(table), table)).collect();
    let by_module: HashMap<_, _> = models()
        .filter_map(|model| Some((model.module.as_ref()?, &model.table)))
        .collect();

    for (name, part) in parts {
        let table = by_name.get(&words(name)).or_else(|| by_module.get(name));
        part.likely_table = table.map(|table| (*table).clone());
    }
}

fn needs(workload: &Workload) -> Vec<(Needs<String>, u64)> {
    let texts = |parts: &BTreeSet<Name>| {
        parts
            .iter()
            .map(|part| workload.names.text(*part).to_owned())
            .collect()
    };
    let needs = workload.needs.iter().map(|(needs, count)| {
        let (code, callees) = (texts(&needs.code), texts(&needs.callees));
        (Needs { code, callees }, *count)
    });
    needs.collect()
}

fn parts(set: &SpanSet, workload: &Workload, modules: &Modules) -> BTreeMap<String, Part> {
    let text = |name| workload.names.text(name).to_owned();
    let mut parts: HashMap<_, Part> = HashMap::new();
    for module in modules.all() {
        let part = parts.entry(module).or_default();
        part.is_module = true;
        part.is_copied = modules.is_copied(module);
    }
    // A service can be split off if it may share the process of its caller.
    for boundary in workload.boundaries.iter().filter(|_| modules.is_by_service()) {
        parts.entry(boundary.ends.callee).or_default().is_module |=
            boundary.ends.kind == PricedEdgeKind::Service && boundary.is_remote != Some(true);
    }

    for (name, usage) in &workload.usage {
        let part = parts.entry(*name).or_default();
        part.requests = usage.requests;
        part.requests_with_copies = usage.requests_with_copies;
        part.operations = usage
            .operations
            .iter()
            .map(|(label, count)| (text(*label), *count))
            .collect();
        part.has_connections = workload.findings.with_effects.contains(name);
    }
    for time in workload.requests.iter().flat_map(|request| &request.times) {
        parts.entry(time.part).or_default().time_ns += f64::from(time.ns) / workload.requests.len() as f64;
    }
    for (server, users) in workload.findings.shared_connections() {
        for user in users {
            parts
                .entry(*user)
                .or_default()
                .unknown_stores
                .insert(text(server));
        }
    }

    let mut parts: BTreeMap<String, Part> =
        parts.into_iter().map(|(name, part)| (text(name), part)).collect();
    let summary = set.summary.iter().filter(|_| modules.by() == Some("module"));
    for source in summary.flat_map(|summary| &summary.modules) {
        let unused = Part {
            is_module: !source.is_layer,
            is_copied: source.is_layer,
            ..Part::default()
        };
        parts.entry(source.name.clone()).or_insert(unused).source = Some(source.clone());
    }
    parts
}
