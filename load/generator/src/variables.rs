//! Gives the scenario's variables their values. Some are read from pages of the target.

use std::fmt::Write;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use anyhow::{Context, bail, ensure};
use cleave_load_model::scenario::{Discovery, Scenario, Source, Value, Variable};
use cleave_load_model::schedule::splitmix64;

use crate::client::Target;
use crate::session::Session;
use crate::workload::{UnfitScenario, Workload};

/// Limit of values read from one page.
const DISCOVERED_MAX: usize = 10_000;
/// Number of times that a page is requested while it fails. A target may fail only some of its requests.
const TRIES: usize = 10;

/// Selects the values of variables.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Draw {
    /// The random number of an arrival. The same number always selects the same values.
    Arrival(u64),
    /// In a setup, users take the entries of a list in order, so that each has its own account.
    Setup,
    /// A request is sent again, with the values that it had.
    Repeat,
}

/// The values that were found on pages, by the index of their variable.
#[derive(Debug, Clone, Default)]
pub struct VariableValues(Vec<Vec<Value>>);

impl VariableValues {
    /// Reads the pages that the scenario names.
    pub async fn load(scenario: &Scenario, target: &Target) -> anyhow::Result<Self> {
        let first_values = |variable: &Variable| match variable.source {
            Source::Target => vec![Value::text(target.url().to_owned())],
            _ => Vec::new(),
        };
        let mut all = Self(scenario.variables.iter().map(first_values).collect());
        for discovery in &scenario.discoveries {
            let work = Workload {
                target: target.clone(),
                scenario: Arc::new(scenario.clone()),
                values: Arc::new(all.clone()),
            };
            let values = discover(&work, discovery).await;
            let name = &scenario.variables[discovery.variable].name;
            all.0[discovery.variable] = values.with_context(|| format!("find the values of `{{{name}}}`"))?;
        }
        Ok(all)
    }

    /// Gives a variable a new value in `values`. `index` is its index, and `user` the number of the user.
    pub fn draw(&self, index: usize, variable: &Variable, user: u64, draw: Draw, values: &mut [Value]) {
        let row = variable.row.and_then(|row| values[row].text.parse().ok());
        let value = &mut values[index];
        let (random, position) = match draw {
            Draw::Arrival(draw) => (splitmix64(draw, variable.definition as u64), None),
            Draw::Setup => (splitmix64(user, variable.definition as u64), Some(user)),
            Draw::Repeat => return,
        };
        let list = match &variable.source {
            Source::Values(values) => values,
            Source::Discovered | Source::Target => self.0[index].as_slice(),
            Source::Counter(next) => return set_number(value, next.fetch_add(1, Ordering::Relaxed)),
            Source::Random(range) => {
                let count = range.end().abs_diff(*range.start()).saturating_add(1);
                return set_number(value, range.start().wrapping_add_unsigned(random % count));
            }
            Source::Row(next) => {
                let next = || Some(next.as_ref()?.fetch_add(1, Ordering::Relaxed));
                return set_number(value, position.or_else(next).unwrap_or(random));
            }
            Source::Uuid => return set_uuid(value),
            Source::User => return set_number(value, user),
            Source::Captured => return,
        };
        // A list is empty only while its page is read.
        if let Some(at) = row.or(position).unwrap_or(random).checked_rem(list.len() as u64) {
            let chosen: &Value = &list[at as usize];
            value.set(&chosen.text, chosen.is_json);
        }
    }
}

fn set_number(value: &mut Value, number: impl std::fmt::Display) {
    value.set("", true);
    write!(value.text, "{number}").expect("a string takes every text");
}

/// The seed must not decide a UUID. All placements of a round have the same one, and the second would send known keys.
fn set_uuid(value: &mut Value) {
    let random = RandomState::new();
    let [high, low] = [0, 1].map(|half| u128::from(random.hash_one(half)));
    let version = 0x4 << 76;
    let variant = 0b10 << 62;
    let bits = ((high << 64 | low) & !(0xf << 76 | 0b11 << 62)) | version | variant;
    value.set("", false);
    for digit in 0..32 {
        if matches!(digit, 8 | 12 | 16 | 20) {
            value.text.push('-');
        }
        value
            .text
            .extend(char::from_digit((bits >> (124 - 4 * digit)) as u32 & 0xf, 16));
    }
}

async fn discover(work: &Workload, discovery: &Discovery) -> anyhow::Result<Vec<Value>> {
    let Discovery { attribute, step, .. } = discovery;
    let url = format!("{}{}", work.target.url(), discovery.path);
    if discovery.is_after_setup {
        work.set_up_first_user().await?;
    }
    let mut session = Session::new(0);
    let mut tries = 1..TRIES;
    let status = loop {
        match work.exchange(&mut session, step, 0).await {
            Ok(response) if response.status.is_server_error() && tries.next().is_some() => {}
            Ok(response) => break response.status,
            Err(failure) => bail!("`{url}`: {failure}; is the target running? --target names another one"),
        }
    };
    ensure!(
        !status.is_server_error() && status != 429,
        "`{url}` responds with {status}, but the scenario needs values from this page"
    );
    let values = attribute_values(&String::from_utf8_lossy(&session.body), attribute);
    let reason = match (status.is_success(), values.is_empty()) {
        (true, false) => return Ok(values.into_iter().map(Value::text).collect()),
        (true, true) => format!("`{url}` has no attribute `{attribute}=\"…\"`"),
        (false, _) => format!("`{url}` responds with {status}"),
    };
    bail!(UnfitScenario(format!(
        "{reason}; list the values in the scenario instead"
    )))
}

/// Returns the distinct values of an attribute, in page order. This is no HTML parser: the pages are expected to write
/// the attribute as `name="value"`.
fn attribute_values(page: &str, attribute: &str) -> Vec<String> {
    let marker = format!(" {attribute}=\"");
    let mut values: Vec<String> = Vec::new();
    for after in page.split(marker.as_str()).skip(1) {
        let Some((value, _)) = after.split_once('"') else {
            continue;
        };
        if !value.is_empty() && values.len() < DISCOVERED_MAX && !values.iter().any(|known| known == value) {
            values.push(value.into());
        }
    }
    values
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extracts_unique_attribute_values_in_order() {
        let page = r#"<a data-product="lamp" href="/product/lamp">Lamp</a> <li class="x" data-product="mug"> <b data-product="lamp">"#;
        let found = attribute_values(page, "data-product");
        assert_eq!(
            found.iter().map(AsRef::as_ref).collect::<Vec<&str>>(),
            ["lamp", "mug"]
        );
        assert!(attribute_values(page, "data-other").is_empty());
    }
}
