//! Keeps the secrets of the target's node out of a run. Neither their spelling nor their place gives them away.

use cleave_common::secrets::Secrets;
use toml::Value;

use super::{Found, REDACTED, RedactedScenario};
use crate::scenario::Scenario;

/// Stands for these secrets in [`RedactedScenario::names`].
const NAME: &str = "a secret of the node";

/// Notes the secrets that the node has found in a scenario, and removes them from all names that a report shows.
pub fn hide_node_secrets(scenario: &mut Scenario, found: Vec<String>) {
    let secrets = Secrets::new(found.iter().map(String::as_str));
    let hide = |text: &mut String| *text = secrets.replace(text, REDACTED).into_owned();

    hide(&mut scenario.name);
    scenario.setup.iter_mut().for_each(|step| hide(&mut step.label));
    scenario
        .discoveries
        .iter_mut()
        .for_each(|page| hide(&mut page.path));
    for operation in &mut scenario.operations {
        hide(&mut operation.name);
        operation.steps.iter_mut().for_each(|step| hide(&mut step.label));
    }
    scenario.node_secrets = found;
}

/// Does what [`redact`](super::redact) does, and also replaces the secrets of the node.
pub fn stored_form(scenario: &Scenario) -> RedactedScenario {
    let (mut table, mut found) = Found::search(&scenario.source);
    let secrets = Secrets::new(scenario.node_secrets.iter().map(String::as_str));

    let before = table.clone();
    table
        .iter_mut()
        .for_each(|(_, value)| replace_in(value, &secrets));
    if table != before {
        found.names.insert(NAME.to_owned());
    }
    found.into_redacted(&table)
}

fn replace_in(value: &mut Value, secrets: &Secrets) {
    match value {
        Value::String(text) => *text = secrets.replace(text, REDACTED).into_owned(),
        Value::Array(values) => values.iter_mut().for_each(|value| replace_in(value, secrets)),
        Value::Table(table) => table.iter_mut().for_each(|(_, value)| replace_in(value, secrets)),
        number if secrets.found_in(&number.to_string()).is_empty() => {}
        number => *number = REDACTED.into(),
    }
}
