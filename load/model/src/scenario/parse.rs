//! Parses a scenario from TOML. Problems quote no values of bodies, headers or variables, which may be secret.

mod body;
mod call;
mod grpc;
mod response;
mod step;
mod values;
mod variables;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cleave_common::toml_document::values::{integer, text};
use cleave_common::toml_document::{Item, Problem, Section, TomlDocument};
use cleave_grpc::prost_reflect::DescriptorPool;
use http::HeaderName;

use self::values::{duration, non_empty};
use self::variables::Definitions;
use super::{Inputs, Operation, Problems, Scenario, Source, Step, Template};

/// Largest number of steps of an operation.
pub(super) const STEPS_MAX: usize = 32;
/// Largest number of operations, and of variables, in one file. Each operation needs a histogram of 270 KB.
pub(super) const ENTRIES_MAX: usize = 64;
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);
const RETRIES_MAX: u32 = 10;
const STEPS_EXAMPLE: &str = "`[{ method = …, path = … }]`";

pub(super) fn scenario(source: &str, inputs: Option<&dyn Inputs>) -> Result<Scenario, Problems> {
    let document = TomlDocument::parse(source);
    let mut reader = Reader {
        document: &document,
        inputs,
        definitions: Definitions::default(),
        headers: Vec::new(),
        proto: None,
        scope: Scope::default(),
        uncaptured: None,
    };
    // After a syntax error, missing keys would only report it a second time.
    let scenario = document
        .is_well_formed()
        .then(|| reader.scenario(&mut document.root()));
    let mut problems = document.into_problems(|message, _| message.to_owned());
    for problem in &mut problems {
        problem.value = None;
    }
    problems.sort();
    problems.dedup();
    match scenario {
        Some(scenario) if problems.is_empty() => Ok(scenario),
        _ => Err(Problems(problems)),
    }
}

/// Reads the tables of a document and reports its problems.
struct Reader<'d> {
    document: &'d TomlDocument<'d>,
    inputs: Option<&'d dyn Inputs>,
    definitions: Definitions,
    /// Headers of all steps.
    headers: Vec<(HeaderName, Template)>,
    proto: Option<DescriptorPool>,
    scope: Scope,
    /// While the headers of all steps are read: the variables that a step must capture, each with its line.
    uncaptured: Option<BTreeMap<usize, usize>>,
}

/// The variables that have a value before the next step.
#[derive(Debug, Clone, Default)]
struct Scope {
    known: BTreeSet<usize>,
    /// Those of them that only the headers of all steps use.
    of_headers: BTreeSet<usize>,
}

impl Reader<'_> {
    /// Reports a problem whose reason names its object.
    fn report(&self, line: usize, reason: String) {
        self.document.report(Problem::new(line, reason));
    }

    fn scenario(&mut self, root: &mut Section<'_, '_>) -> Scenario {
        root.check_keys(
            &[
                "name",
                "timeout",
                "retries",
                "headers",
                "proto",
                "setup",
                "variables",
                "operations",
            ],
            "",
        );
        let name = root.get("name", non_empty);
        let timeout = root.get("timeout", text(duration));
        let retries = root.get("retries", integer(0..=RETRIES_MAX));
        self.variables(root);
        self.proto = root.item("proto").and_then(|item| self.proto_file(&item));
        self.uncaptured = Some(BTreeMap::new());
        self.headers = self.headers(root);
        let uncaptured = self.uncaptured.take().unwrap_or_default();
        let setup = root.item("setup").map(|steps| self.setup(&steps));
        let discoveries = self.discoveries();
        let operations = root.item("operations").map(|item| self.operations(&item));
        if operations.is_none() {
            root.report("`operations` is missing; add at least one `[[operations]]` with `steps`");
        }
        self.report_uncaptured(uncaptured);
        Scenario {
            name: name.unwrap_or_else(|| "scenario".to_owned()),
            file_name: None,
            timeout: timeout.unwrap_or(TIMEOUT_DEFAULT),
            retries: retries.unwrap_or_default(),
            variables: std::mem::take(&mut self.definitions.variables),
            discoveries,
            setup: setup.unwrap_or_default(),
            operations: operations.unwrap_or_default(),
            source: self.document.text().to_owned(),
            node_secrets: Vec::new(),
            users: Default::default(),
        }
    }

    /// Reads the setup. Its variables stay in the scope, so they keep their values in all operations.
    fn setup(&mut self, item: &Item<'_, '_>) -> Vec<Step> {
        if item.value().as_array().is_some_and(|steps| steps.is_empty()) {
            return Vec::new();
        }
        let steps = self.steps(item, "setup");
        if steps.iter().any(|step| step.pause.is_some()) {
            item.report("cannot have a `pause` (think time); remove it");
        }
        // A request id in the headers of all steps must not become that of the user.
        for variable in std::mem::take(&mut self.scope.of_headers) {
            if matches!(
                self.definitions.variables[variable].source,
                Source::Counter(_) | Source::Uuid
            ) {
                self.scope.known.remove(&variable);
            }
        }
        steps
    }

    fn operations(&mut self, item: &Item<'_, '_>) -> Vec<Operation> {
        let mut operations: Vec<Operation> = Vec::new();
        for table in tables(item, "`[[operations]]`", ENTRIES_MAX) {
            let name = table
                .required("name")
                .and_then(|item| item.read(non_empty))
                .unwrap_or_default();
            if operations.iter().any(|earlier| earlier.name == name) {
                table.report(format!("two operations are named `{name}`; rename one"));
            }
            let mut table = table.owned_by(format!("operation `{name}`"));
            operations.extend(self.operation(&mut table, name));
        }
        operations
    }

    fn operation(&mut self, table: &mut Section<'_, '_>, name: String) -> Option<Operation> {
        table.check_keys(&["name", "weight", "steps"], "");
        let weight = table.get("weight", integer(1..=1_000_000)).unwrap_or(1);
        let Some(steps) = table.item("steps") else {
            table.report(format!("has no `steps`; give at least one, e.g. {STEPS_EXAMPLE}"));
            return None;
        };
        let after_setup = self.scope.clone();
        let steps = self.steps(&steps, &name);
        self.scope = after_setup;
        if steps.first().is_some_and(|first| first.pause.is_some()) {
            table.report(
                "has a `pause` before its first step, whose time --rate sets; move it to the next step",
            );
        }
        Some(Operation { name, weight, steps })
    }

    fn steps(&mut self, item: &Item<'_, '_>, name: &str) -> Vec<Step> {
        (1..)
            .zip(tables(item, STEPS_EXAMPLE, STEPS_MAX))
            .map(|(number, table)| self.step(table, &format!("step {number} of `{name}`")))
            .collect()
    }
}

/// Returns the tables of an array, which must have at least one. Those above the limit are not read.
fn tables<'r, 'i>(item: &Item<'r, 'i>, example: &str, count_max: usize) -> Vec<Section<'r, 'i>> {
    let tables = item.sections(example);
    if tables
        .as_ref()
        .is_some_and(|tables| !(1..=count_max).contains(&tables.len()))
    {
        item.report(format!("must have 1 to {count_max} entries"));
    }
    tables.into_iter().flatten().take(count_max).collect()
}

#[cfg(test)]
mod tests;
