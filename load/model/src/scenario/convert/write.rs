//! Writes the text of a scenario: names its captures, secrets and operations, and says what the user still has to do.

use std::collections::{BTreeMap, BTreeSet};

use cleave_protocol::url::looks_like_token;
use toml::{Table, Value};

use super::group::{is_login, keep_needed_cookies, operations, remove_logouts, setup};
use super::links::{self, Definition, Links, Origin, is_distinctive, is_form_token, is_id_name};
use super::step::{self, StepText, Usage};
use super::{Converted, Recorded, listed, mentions};
use crate::scenario::parse::ENTRIES_MAX;
use crate::scenario::printable::quoted;
use crate::secrets::{is_secret_parameter_name, redact};

/// Shortest secret value that is recognised under other names. Shorter ones occur there by chance.
const SECRET_BYTES_MIN: usize = 8;
/// Number of the requests or headers that one note names.
const SUBJECTS_SHOWN: usize = 20;

const RECORDED_ID: &str = "these requests may change or delete data that the scenario has not created; check their ids, or \
     remove them";
const ASSUMED_TOKEN: &str = "the recording lacks the text of the page before these requests; their CSRF token is captured \
     from the field of its name, which `cleave load --once` tests";
const MISSING_TOKEN: &str = "no earlier step returns the CSRF token of these requests, so it is read from the environment; \
     record the page that has it too, or add a `capture`";

/// Writes the scenario of at least one request.
pub(super) fn scenario(mut requests: Vec<Recorded>, name: &str, mut notes: Vec<String>) -> Converted {
    let origin = requests[0].origin.clone();
    if requests.iter().any(is_login) && remove_logouts(&mut requests) {
        notes.push("left out the logout, because users log in only once".to_owned());
    }
    let login = requests.iter().position(is_login);
    keep_needed_cookies(&mut requests, login.is_some());
    let links = links::find(&requests);
    let setup = setup(&links, login);
    let mut writer = Writer {
        requests: &requests,
        links: &links,
        login,
        setup: setup.clone(),
        secret_values: secret_values(&requests),
        ..Writer::default()
    };
    let operations = operations(&requests, &links, &setup);
    let setup = writer.steps(&Vec::from_iter(setup));
    let mut operations: Vec<_> = operations.iter().map(|indexes| writer.steps(indexes)).collect();
    let headers = writer.take_common_headers(&mut operations);
    let mut blocks = writer.blocks(&setup, &operations, &mut notes);
    if writer.secrets.len() > ENTRIES_MAX {
        notes.push(format!(
            "the secret values after the first {ENTRIES_MAX} share one variable; replace it by captures or a CSV file"
        ));
    }
    if !writer.secrets.is_empty() {
        let lines = writer
            .secrets
            .values()
            .map(|name| format!("{name} = \"env:LOAD_{}\"\n", name.to_uppercase()));
        blocks.insert(
            0,
            format!(
                "[variables]\n{}",
                lines.collect::<BTreeSet<_>>().into_iter().collect::<String>()
            ),
        );
    }
    let headers = (!headers.is_empty()).then(|| format!("headers = {}\n", inline(&headers.into())));
    blocks.insert(
        0,
        format!("name = {}\n{}", quoted(name), headers.unwrap_or_default()),
    );
    let toml = blocks.join("\n");
    let inputs = redact(&toml).names;
    let environment = inputs
        .iter()
        .filter_map(|name| name.strip_prefix("env:"))
        .map(str::to_owned)
        .collect();
    for (note, subjects) in writer.notes {
        notes.push(format!(
            "{note}: {}",
            listed(subjects.into_iter(), SUBJECTS_SHOWN)
        ));
    }
    notes.extend(login.and_then(|login| login_note(&requests, &links, login)));
    Converted {
        toml,
        origin,
        environment,
        notes,
    }
}

/// Returns the values that are secret in one place and so in all others.
fn secret_values(requests: &[Recorded]) -> BTreeSet<String> {
    let mut values = BTreeSet::new();
    for request in requests {
        step::build(request, &mut |usage| {
            values.extend(
                (usage.is_secret && usage.value.len() >= SECRET_BYTES_MIN).then(|| usage.value.to_owned()),
            );
            None
        });
    }
    values
}

/// Returns true for a value that looks random. A UUID can be a key too, so only the name of its field makes it an id.
fn may_be_token(usage: &Usage<'_>) -> bool {
    let is_id = !usage.is_segment && is_id_name(usage.name) && !is_secret_parameter_name(usage.name);
    let is_one_word = usage.value.contains(char::is_alphabetic) && !usage.value.contains(char::is_whitespace);
    !is_id && is_one_word && looks_like_token(usage.value)
}

/// Returns a note if the token of the login seems to be lost.
fn login_note(requests: &[Recorded], links: &[Links], login: usize) -> Option<String> {
    let is_used = links
        .iter()
        .flat_map(Links::values)
        .any(|origin| origin.request == login);
    let note = match &requests[login].response {
        None => "the recording has no responses; if the login returns a token, add a `capture` for it",
        Some(response) if is_used || response.headers.get("set-cookie").is_some() => return None,
        Some(_) => {
            "no request uses a token or a cookie of the login; if the browser has removed them, export the HAR file with \
             sensitive data"
        }
    };
    Some(note.to_owned())
}

/// A step with the index of its request.
type Step = (usize, StepText);

#[derive(Debug, Default)]
struct Writer<'w> {
    requests: &'w [Recorded],
    links: &'w [Links],
    login: Option<usize>,
    setup: BTreeSet<usize>,
    secret_values: BTreeSet<String>,
    /// The captures of each request, with their names.
    captures: BTreeMap<usize, BTreeMap<Definition, String>>,
    /// The last number that each name got in the current operation.
    numbers: BTreeMap<String, usize>,
    /// Each note with its requests or headers.
    notes: BTreeMap<&'static str, BTreeSet<String>>,
    /// Names of the variables for secret values, by value.
    secrets: BTreeMap<String, String>,
    /// Names that all operations know, and those of the current one.
    names: BTreeSet<String>,
    local_names: BTreeSet<String>,
    /// Names of all operations.
    all_local_names: BTreeSet<String>,
}

impl Writer<'_> {
    fn steps(&mut self, indexes: &[usize]) -> Vec<Step> {
        self.local_names.clear();
        self.numbers.clear();
        indexes
            .iter()
            .map(|index| (*index, self.build(*index, indexes)))
            .collect()
    }

    /// Builds a step of the operation with these requests, and notes what the user must know about it.
    fn build(&mut self, index: usize, indexes: &[usize]) -> StepText {
        let requests = self.requests;
        let links = &self.links[index];
        let request = &requests[index];
        let mut notes = Vec::new();
        let mut has_new_id = false;
        let mut has_old_id = false;
        let mut step = step::build(request, &mut |usage| {
            let is_known =
                |origin: &&Origin| self.setup.contains(&origin.request) || indexes.contains(&origin.request);
            let origin = links.get(&usage.key()).filter(is_known);
            if !usage.is_referer && !usage.is_secret {
                // The answer to a change repeats the id in its path.
                let is_new = origin.is_some_and(|origin| {
                    let source = &requests[origin.request];
                    indexes.contains(&origin.request)
                        && !source.is_read()
                        && !origin.is_echo
                        && !source.route().ends_with(usage.value)
                });
                let is_id = if usage.is_segment {
                    origin.is_some() || usage.value.parse::<u64>().is_ok() || is_distinctive(usage.value)
                } else {
                    is_id_name(usage.name)
                };
                has_new_id |= is_new;
                has_old_id |= is_id && !is_new;
            }
            match origin {
                Some(origin) => {
                    notes.extend(origin.is_assumed.then_some((ASSUMED_TOKEN, None)));
                    Some((self.capture(origin), origin.is_number))
                }
                None => {
                    notes.extend(is_form_token(usage.name, usage.value).then_some((MISSING_TOKEN, None)));
                    Some((self.secret(&usage)?, false))
                }
            }
        });
        let route = route(request, &step.path);
        let is_deletion = mentions(
            &format!("{} {:?}", request.path, request.body),
            "delete remove destroy",
        );
        let is_change = is_deletion || mentions(&route, "delete put patch edit update change");
        // Some applications delete with a link.
        if (is_deletion || !request.is_read()) && (has_old_id || (is_change && !has_new_id)) {
            notes.push((RECORDED_ID, None));
        }
        notes.extend(std::mem::take(&mut step.notes));
        for (note, subject) in notes {
            self.notes
                .entry(note)
                .or_default()
                .insert(subject.unwrap_or_else(|| route.clone()));
        }
        step
    }

    /// Returns the name of the variable that captures a value.
    fn capture(&mut self, origin: &Origin) -> String {
        if let Some(name) = self
            .captures
            .get(&origin.request)
            .and_then(|known| known.get(&origin.capture))
        {
            return name.clone();
        }
        let name = self.new_name(&origin.name, self.setup.contains(&origin.request));
        self.captures
            .entry(origin.request)
            .or_default()
            .insert(origin.capture.clone(), name.clone());
        name
    }

    /// Returns the name of the variable for a value if that is secret.
    fn secret(&mut self, usage: &Usage<'_>) -> Option<String> {
        let is_secret = usage.is_secret || may_be_token(usage);
        if !is_secret && !self.secret_values.contains(usage.value) {
            return None;
        }
        if let Some(name) = self.secrets.get(usage.value) {
            return Some(name.clone());
        }
        // Later secrets share the last variable, because a scenario cannot have more.
        let last = self
            .secrets
            .values()
            .next()
            .filter(|_| self.secrets.len() >= ENTRIES_MAX)
            .cloned();
        let name = last.unwrap_or_else(|| self.new_name(usage.name, true));
        self.secrets.insert(usage.value.to_owned(), name.clone());
        Some(name)
    }

    fn new_name(&mut self, wanted: &str, is_shared: bool) -> String {
        let words: Vec<&str> = wanted
            .split(|char: char| !char.is_ascii_alphanumeric())
            .filter(|word| !word.is_empty())
            .collect();
        let wanted = Some(words.join("_").to_ascii_lowercase())
            .filter(|name| !name.is_empty())
            .unwrap_or_else(|| "value".to_owned());
        let others = if is_shared { &self.all_local_names } else { &self.local_names };
        let last = self.numbers.entry(wanted.clone()).or_default();
        let mut names = (*last + 1..).map(|number| {
            *last = number;
            if number == 1 { wanted.clone() } else { format!("{wanted}_{number}") }
        });
        let name = names
            .find(|name| name != "session" && !self.names.contains(name) && !others.contains(name))
            .expect("there are endless numbers");
        if is_shared {
            self.names.insert(name.clone())
        } else {
            self.local_names.insert(name.clone()) | self.all_local_names.insert(name.clone())
        };
        name
    }

    /// Removes and returns the headers that all of several steps have.
    fn take_common_headers(&self, operations: &mut [Vec<Step>]) -> Table {
        let mut steps: Vec<&mut StepText> = operations.iter_mut().flatten().map(|(_, step)| step).collect();
        let mut common = steps.get(1).map(|step| step.headers.clone()).unwrap_or_default();
        common.retain(|name, value| {
            !name.eq_ignore_ascii_case("content-type")
                && steps.iter().all(|step| step.headers.get(name) == Some(&*value))
        });
        steps
            .iter_mut()
            .for_each(|step| step.headers.retain(|name, _| !common.contains_key(name)));
        common
    }

    /// Returns the tables of the setup and of the operations. Equal operations become one with a higher weight.
    fn blocks(&self, setup: &[Step], operations: &[Vec<Step>], notes: &mut Vec<String>) -> Vec<String> {
        let mut blocks: Vec<String> = setup.iter().map(|step| self.step("setup", step)).collect();
        let mut merged: Vec<(String, usize, String)> = Vec::new();
        let mut left_out = 0;
        let mut routes = BTreeMap::new();
        for steps in operations {
            let texts: Vec<String> = steps
                .iter()
                .map(|step| self.step("operations.steps", step))
                .collect();
            let text = texts.join("\n");
            if let Some((_, weight, _)) = merged.iter_mut().find(|(_, _, known)| *known == text) {
                *weight += 1;
            } else if merged.len() == ENTRIES_MAX {
                left_out += steps.len();
            } else {
                let (index, step) = steps
                    .iter()
                    .find(|(index, _)| !self.requests[*index].is_read())
                    .unwrap_or(&steps[0]);
                // Reports give the time of all steps under this name.
                let route = route(&self.requests[*index], &step.path);
                let route = match steps.len() - 1 {
                    0 => route,
                    others => format!("{route} and {others} more"),
                };
                let count = routes.entry(route.clone()).or_insert(0);
                *count += 1;
                merged.push((
                    if *count > 1 { format!("{route} ({count})") } else { route },
                    1,
                    text,
                ));
            }
        }
        if left_out > 0 {
            notes.push(format!(
                "left out requests after the first {ENTRIES_MAX} operations: {left_out}"
            ));
        }
        for (name, weight, steps) in merged {
            blocks.push(format!(
                "[[operations]]\nname = {}\nweight = {weight}\n\n{steps}",
                quoted(&name)
            ));
        }
        blocks
    }

    fn step(&self, table: &str, (index, step): &Step) -> String {
        let request = &self.requests[*index];
        // After the setup, a request from before the login can have another answer. Users have no cache.
        let is_early = self
            .login
            .is_some_and(|login| *index < login && !self.setup.contains(index));
        let status =
            request.response.as_ref().map(
                |response| {
                    if response.status == 304 { 200 } else { response.status }
                },
            );
        let keys = [
            (request.method != "GET").then(|| ("method", request.method.as_str().into())),
            Some(("path", step.path.as_str().into())),
            (!step.headers.is_empty()).then(|| ("headers", step.headers.clone().into())),
            step.body.clone(),
            status
                .filter(|_| !is_early)
                .map(|status| ("status", i64::from(status).into())),
            self.captures.get(index).map(|captures| {
                let named =
                    |(keys, name): (&Definition, &String)| (name.clone(), BTreeMap::from_iter(keys.clone()));
                ("capture", BTreeMap::from_iter(captures.iter().map(named)).into())
            }),
        ];
        let lines = keys
            .into_iter()
            .flatten()
            .map(|(key, value): (&str, Value)| format!("{key} = {}\n", inline(&value)));
        format!("[[{table}]]\n{}", lines.collect::<String>())
    }
}

/// Returns the method and the template of the path, without the query.
fn route(request: &Recorded, path: &str) -> String {
    format!(
        "{} {}",
        request.method,
        path.split('?').next().unwrap_or_default()
    )
}

/// Returns a value as TOML in one line.
fn inline(value: &Value) -> String {
    let field = |(key, value): (&String, &Value)| {
        let is_bare = !key.is_empty()
            && key
                .chars()
                .all(|char| char.is_ascii_alphanumeric() || "_-".contains(char));
        format!(
            "{} = {}",
            if is_bare { key.clone() } else { quoted(key) },
            inline(value)
        )
    };
    match value {
        Value::String(text) => quoted(text),
        Value::Array(items) => format!("[{}]", items.iter().map(inline).collect::<Vec<_>>().join(", ")),
        Value::Table(fields) if !fields.is_empty() => {
            format!(
                "{{ {} }}",
                fields.iter().map(field).collect::<Vec<_>>().join(", ")
            )
        }
        other => other.to_string(),
    }
}
