//! Parses a scenario from TOML. This walks the parsed tree by hand, because serde stops at the first error and a user
//! wants to see all of them. Problems quote no values of bodies, headers or variables, which may be secret.

mod body;
mod items;
mod response;
mod step;
mod variables;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use common::toml_document::TomlDocument;
use http::HeaderName;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use self::variables::Definitions;
use super::{Inputs, Operation, Problems, Scenario, Source, Step, Template};

/// Largest number of steps of an operation.
pub(super) const STEPS_MAX: usize = 32;
/// Largest number of operations, and of variables, in one file. Each operation needs a histogram of 270 KB.
pub(super) const ENTRIES_MAX: usize = 64;
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

type Item<'i> = Spanned<DeValue<'i>>;

pub(super) fn scenario(text: &str, inputs: Option<&dyn Inputs>) -> Result<Scenario, Problems> {
    let document = TomlDocument::parse(text);
    let mut reader = Reader {
        document: &document,
        inputs,
        definitions: Definitions::default(),
        headers: Vec::new(),
        scope: Scope::default(),
        uncaptured: None,
    };
    // After a syntax error, missing keys would only report it a second time.
    let scenario = document
        .is_well_formed()
        .then(|| reader.scenario(document.root()));
    let mut problems = document.into_problems(|message, _| message.to_owned());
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
    scope: Scope,
    /// While the headers of all steps are read: the variables that a step must capture, each with its offset.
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
    fn scenario(&mut self, root: &DeTable<'_>) -> Scenario {
        let keys = ["name", "timeout", "headers", "setup", "variables", "operations"];
        self.check_keys(root, &keys, "the scenario");
        let name = match root.get("name") {
            Some(value) => self.string(value, "name").unwrap_or_default(),
            None => "scenario".to_owned(),
        };
        let timeout = match root.get("timeout") {
            Some(value) => self.duration(value, "timeout").unwrap_or(TIMEOUT_DEFAULT),
            None => TIMEOUT_DEFAULT,
        };
        self.variables(root.get("variables"));
        self.uncaptured = Some(BTreeMap::new());
        self.headers = self.headers(root, "the scenario");
        let uncaptured = self.uncaptured.take().unwrap_or_default();
        let setup = root
            .get("setup")
            .map(|steps| self.setup(steps))
            .unwrap_or_default();
        let discoveries = self.discoveries();
        let operations = match root.get("operations") {
            Some(value) => self.operations(value),
            None => {
                self.report(
                    0,
                    "`operations` is missing; add at least one `[[operations]]` with `steps`".to_owned(),
                );
                Vec::new()
            }
        };
        self.report_uncaptured(uncaptured);
        Scenario {
            name,
            timeout,
            variables: std::mem::take(&mut self.definitions.variables),
            discoveries,
            setup,
            operations,
            source: self.document.text().to_owned(),
            users: Default::default(),
        }
    }

    /// Reads the setup. Its variables stay in the scope, so they keep their values in all operations.
    fn setup(&mut self, value: &Item<'_>) -> Vec<Step> {
        if value.get_ref().as_array().is_some_and(|steps| steps.is_empty()) {
            return Vec::new();
        }
        let steps = self.steps(value, "`setup`", "setup");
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

    fn operations(&mut self, value: &Item<'_>) -> Vec<Operation> {
        let Some(list) = value.get_ref().as_array() else {
            self.wrong_type(
                value,
                "operations",
                "an array of tables, written `[[operations]]`",
            );
            return Vec::new();
        };
        if list.is_empty() || list.len() > ENTRIES_MAX {
            self.report(
                value.span().start,
                format!("`operations` must have 1 to {ENTRIES_MAX} entries"),
            );
        }
        let mut operations: Vec<Operation> = Vec::new();
        for entry in list.iter() {
            let Some(operation) = self.operation(entry) else {
                continue;
            };
            if operations.iter().any(|earlier| earlier.name == operation.name) {
                self.report(
                    entry.span().start,
                    format!("two operations are named `{}`; rename one", operation.name),
                );
            }
            operations.push(operation);
        }
        operations
    }

    fn operation(&mut self, value: &Item<'_>) -> Option<Operation> {
        let at = value.span().start;
        let table = self.table(value, "an operation")?;
        self.check_keys(table, &["name", "weight", "steps"], "an operation");
        let name = self
            .required(table, "name", at, "an operation")
            .unwrap_or_default();
        let what = format!("operation `{name}`");
        let weight = match table.get("weight") {
            Some(weight) => self
                .integer(weight, &format!("`weight` of {what}"), 1..=1_000_000)
                .unwrap_or(1),
            None => 1,
        };
        let Some(steps) = table.get("steps") else {
            self.report(
                at,
                format!("{what} has no `steps`; give at least one `{{ method = …, path = … }}`"),
            );
            return None;
        };
        let after_setup = self.scope.clone();
        let steps = self.steps(steps, &what, &name);
        self.scope = after_setup;
        Some(Operation { name, weight, steps })
    }

    fn steps(&mut self, value: &Item<'_>, what: &str, name: &str) -> Vec<Step> {
        let Some(list) = value.get_ref().as_array() else {
            self.wrong_type(value, &format!("the steps of {what}"), "an array of tables");
            return Vec::new();
        };
        if list.is_empty() || list.len() > STEPS_MAX {
            self.report(
                value.span().start,
                format!("{what} must have 1 to {STEPS_MAX} steps"),
            );
        }
        let numbered = (1..).zip(list.iter());
        numbered
            .filter_map(|(number, step)| self.step(step, &format!("step {number} of `{name}`")))
            .collect()
    }
}

#[cfg(test)]
mod tests;
