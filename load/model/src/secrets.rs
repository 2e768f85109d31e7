//! Keeps the secret values of a scenario out of reports and stored runs.
//!
//! Any value that is sent can be secret, so a report has none: [`without_values`]. Only the owner's stored run has them, for
//! a repeat, and even that lacks those that are recognized as secret: [`redact`].
//!
//! A value is recognized by its name (`password`, `api_key`), or its place: a header that is not known to be
//! harmless, a text body, or anything that the setup sends. So is a segment of a path that looks like a token, and a value
//! that has a secret when it is decoded and read as a URL. A variable is secret if it is used in such a place. Files and
//! environment variables are never stored. A value that is hidden needlessly costs only a `--scenario` for a repeat.
//! `of_node` adds the secrets that only the target's node knows.

mod of_node;

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

use cleave_protocol::url::{decode_nested, looks_like_token, may_be_secret, without_tokens};
use regex::{Captures, Regex};
use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use crate::scenario;
use crate::scenario::{Piece, Scenario, json_text, split};

pub use cleave_protocol::api::load_requests::REDACTED;
pub use of_node::{hide_node_secrets, stored_form};

/// Words in the names of secret values.
const SECRET_WORDS: [&str; 29] = [
    "apikey",
    "auth",
    "authorization",
    "bearer",
    "cookie",
    "cookies",
    "credential",
    "credentials",
    "csrf",
    "hmac",
    "jwt",
    "key",
    "otp",
    "pass",
    "passcode",
    "passphrase",
    "passwd",
    "password",
    "passwords",
    "pin",
    "pw",
    "pwd",
    "secret",
    "secrets",
    "sessionid",
    "signature",
    "token",
    "tokens",
    "xsrf",
];

/// Beginnings of the names of headers without secrets.
const HARMLESS_HEADERS: [&str; 11] = [
    "accept",
    "cache-control",
    "content-",
    "host",
    "if-",
    "origin",
    "prefer",
    "range",
    "referer",
    "user-agent",
    "x-requested-with",
];

/// A scenario without secret values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RedactedScenario {
    /// The scenario, without comments.
    pub toml: String,
    /// Names of the replaced values, and of the files and environment variables that it reads.
    pub names: Vec<String>,
}

/// Replaces the secret values of a scenario. Text that is not TOML becomes empty.
pub fn redact(scenario: &str) -> RedactedScenario {
    let (table, found) = Found::search(scenario);
    found.into_redacted(&table)
}

/// Replaces all literal values of queries, headers, bodies, checks and lists, whatever their names.
pub fn without_values(scenario: &str) -> RedactedScenario {
    let (table, found) = Found::of_all_values().walk(scenario);
    found.into_redacted(&table)
}

/// Returns true if a stored scenario equals a file, except for the values that were replaced.
pub fn is_original(file: &str, stored: &str) -> bool {
    fn matches(file: &Value, stored: &Value) -> bool {
        match (file, stored) {
            (Value::Table(file), Value::Table(stored)) => {
                file.keys().eq(stored.keys())
                    && file.values().zip(stored.values()).all(|(a, b)| matches(a, b))
            }
            (Value::Array(file), Value::Array(stored)) => {
                file.len() == stored.len() && file.iter().zip(stored).all(|(a, b)| matches(a, b))
            }
            (_, Value::String(stored)) if stored == REDACTED => true,
            (Value::String(file), Value::String(stored)) if stored.contains(REDACTED) => {
                let known: Vec<String> = stored.split(REDACTED).map(regex::escape).collect();
                Regex::new(&format!("^{}$", known.join("[^&]*"))).is_ok_and(|known| known.is_match(file))
            }
            _ => file == stored,
        }
    }
    let [file, stored] = [file, stored].map(|text| Value::Table(text.parse().unwrap_or_default()));
    matches(&file, &stored)
}

/// The secrets that were found in a scenario.
#[derive(Debug, Default)]
struct Found {
    /// True if every value counts as secret.
    hides_all: bool,
    /// As in [`RedactedScenario::names`].
    names: BTreeSet<String>,
    /// Names of secret variables.
    variables: BTreeSet<String>,
    /// The replaced literal text.
    literals: BTreeSet<String>,
}

impl Found {
    fn of_all_values() -> Self {
        Self {
            hides_all: true,
            ..Self::default()
        }
    }

    /// Returns the scenario without its secrets, and these.
    fn search(scenario: &str) -> (Table, Self) {
        Self::default().walk(scenario)
    }

    fn walk(mut self, scenario: &str) -> (Table, Self) {
        let mut root = scenario.parse::<Table>().unwrap_or_default();
        self.step(&mut root, false);
        self.input(root.get("proto"));
        tables(root.get_mut("setup")).for_each(|step| self.step(step, true));
        for operation in tables(root.get_mut("operations")) {
            tables(operation.get_mut("steps")).for_each(|step| self.step(step, false));
        }
        for (name, definition) in entries(root.get_mut("variables")) {
            self.variable(name, definition);
        }
        (root, self)
    }

    fn into_redacted(self, scenario: &Table) -> RedactedScenario {
        RedactedScenario {
            toml: toml::to_string(scenario).unwrap_or_default(),
            names: self.names.into_iter().collect(),
        }
    }

    fn step(&mut self, step: &mut Table, is_setup: bool) {
        for (key, value) in step.iter_mut() {
            match (key.as_str(), value) {
                ("path", Value::String(path)) => self.query(path, is_setup),
                ("headers", headers) => {
                    for (name, value) in entries(Some(headers)) {
                        let lower = name.to_ascii_lowercase();
                        self.value(
                            name,
                            value,
                            !HARMLESS_HEADERS.iter().any(|start| lower.starts_with(start)),
                        );
                    }
                }
                ("capture", captures) if is_setup => {
                    self.variables
                        .extend(entries(Some(captures)).map(|(name, _)| name.clone()));
                }
                ("body", Value::Table(body)) => self.input(body.get("file")),
                ("body", body) => self.value(key, body, true),
                ("multipart", fields) => {
                    for (name, field) in entries(Some(fields)) {
                        tables(Some(field)).for_each(|upload| self.input(upload.get("file")));
                        self.value(name, field, is_setup);
                    }
                }
                ("json" | "form" | "check" | "contains", value) => self.value(key, value, is_setup),
                _ => {}
            }
        }
    }

    fn variable(&mut self, name: &str, definition: &mut Value) {
        if definition.is_str() || definition.get("secret").is_some() || is_secret_name(name) {
            self.variables.insert(name.to_owned());
        }
        self.input(definition.get("csv").or(Some(definition)));
        if let Some(Value::String(path)) = definition
            .get_mut("discover")
            .and_then(|page| page.get_mut("path"))
        {
            self.query(path, false);
        }
        let values = definition.get_mut("values").and_then(Value::as_array_mut);
        for value in values.into_iter().flatten() {
            if self.hides_all || self.variables.contains(name) || value.as_str().is_some_and(has_secret) {
                self.variables.insert(name.to_owned());
                self.names.insert(name.to_owned());
                *value = REDACTED.into();
            }
        }
    }

    /// Notes the name of a file or an environment variable.
    fn input(&mut self, name: Option<&Value>) {
        self.names.extend(name.and_then(Value::as_str).map(str::to_owned));
    }

    /// Replaces the secrets in a value. `is_secret` is true if all of it is secret, whatever its name.
    fn value(&mut self, name: &str, value: &mut Value, is_secret: bool) {
        let is_secret = is_secret || self.hides_all || is_secret_name(name);
        match value {
            Value::Table(table) => {
                let is_label = |(name, value): (&String, &Value)| {
                    value.as_str().is_some_and(|text| is_secret_label(name, text))
                };
                let has_label = table.iter().any(is_label);
                for (name, value) in table {
                    self.value(name, value, is_secret || (has_label && is_labelled_field(name)));
                }
            }
            Value::Array(values) => values
                .iter_mut()
                .for_each(|value| self.value(name, value, is_secret)),
            Value::String(text) if is_secret || has_secret(text) => self.secret_text(name, text),
            Value::String(text) => self.environment(text),
            _ if is_secret => {
                self.names.insert(name.to_owned());
                self.literals
                    .insert(std::mem::replace(value, REDACTED.into()).to_string());
            }
            _ => {}
        }
    }

    /// Makes the variables of a text secret, and replaces it unless it has nothing else.
    fn secret_text(&mut self, name: &str, text: &mut String) {
        self.environment(text);
        self.variables.extend(variable_names(text));
        if text.starts_with(['{', '[']) {
            json_text::for_each_scalar(text, |_, _, scalar| {
                self.literals.insert(json_text::unquoted(scalar).into_owned());
            });
        }
        let pieces = split(text).unwrap_or_else(|_| vec![Piece::Text(text.clone())]);
        let literal = |piece| match piece {
            Piece::Text(text) => Some(
                text.trim_start_matches("Bearer ")
                    .trim_start_matches("Basic ")
                    .to_owned(),
            ),
            // These are the braces of JSON text.
            Piece::Variable(name) => name.contains('"').then(|| name.to_owned()),
        };
        let literals: Vec<String> = pieces
            .into_iter()
            .filter_map(literal)
            .filter(|text| !text.is_empty())
            .collect();
        if !literals.is_empty() {
            // A login names the next page. Hiding that everywhere would hide the paths.
            let is_path = text.starts_with('/')
                && ["next", "redirect", "return"]
                    .iter()
                    .any(|word| name.contains(word));
            for literal in literals.into_iter().filter(|_| !is_path) {
                self.literals
                    .extend([decode_nested(&literal).into_owned(), literal]);
            }
            self.names.insert(name.to_owned());
            REDACTED.clone_into(text);
        }
    }

    /// Notes the environment variables of a text.
    fn environment(&mut self, text: &str) {
        for name in variable_names(text).filter(|name| name.starts_with("env:")) {
            self.names.insert(name.clone());
            self.variables.insert(name);
        }
    }

    /// Replaces the secret segments and parameters of a path. `is_secret` is true if all parameters are secret.
    fn query(&mut self, text: &mut String, is_secret: bool) {
        self.environment(text);
        let (path, query) = text.split_at(text.find('?').unwrap_or(text.len()));
        let (route, parameters) = path.split_at(path.find(';').unwrap_or(path.len()));

        let mut segments: Vec<String> = route.split('/').map(str::to_owned).collect();
        for segment in segments.iter_mut().filter(|segment| is_secret_segment(segment)) {
            self.secret_text("path", segment);
        }

        let hides_all = is_secret || self.hides_all;
        let mut hide = |name: &str, value: &mut String| self.secret_text(name, value);
        let parameters = hide_parameters(parameters, ";", hides_all, &mut hide);
        let query = hide_parameters(query, "&", hides_all, &mut hide);
        *text = [segments.join("/"), parameters, query].concat();
    }
}

/// Passes the name and the value of each secret parameter to `hide`. Unless the list is empty, it starts with `;` or `?`.
fn hide_parameters(
    text: &str,
    separator: &str,
    hides_all: bool,
    mut hide: impl FnMut(&str, &mut String),
) -> String {
    let Some((sign, list)) = text.split_at_checked(1) else {
        return String::new();
    };
    let hidden = |parameter| {
        let (key, value) = split_parameter(parameter);
        let mut value = value.to_owned();
        if hides_all || is_secret_parameter(key, &value) {
            hide(key.strip_suffix('=').unwrap_or("path"), &mut value);
        }
        format!("{key}{value}")
    };

    let parameters: Vec<String> = list.split(separator).map(hidden).collect();
    format!("{sign}{}", parameters.join(separator))
}

/// Hides the secrets of a scenario in responses and paths that a report quotes.
#[derive(Debug)]
pub struct Secrets {
    found: Found,
    /// Indexes of the secret variables.
    variables: Vec<usize>,
}

impl Secrets {
    pub fn of(scenario: &Scenario) -> Self {
        let (_, mut found) = Found::search(&scenario.source);
        found.literals.extend(scenario.node_secrets.iter().cloned());
        let is_secret = |index: &usize| {
            let name = scenario.variables[*index].name.as_str();
            let table = name.split_once('.').map_or(name, |(table, _)| table);
            is_secret_name(name) || found.variables.contains(name) || found.variables.contains(table)
        };
        let variables = (0..scenario.variables.len()).filter(is_secret).collect();
        Self { found, variables }
    }

    pub fn has_variable(&self, index: usize) -> bool {
        self.variables.contains(&index)
    }

    /// Hides another text from now on.
    pub fn add(&mut self, secret: &str) {
        self.found.literals.insert(secret.to_owned());
    }

    /// Returns a path for a report, which has no values of parameters.
    pub fn hide_in_path(&self, path: &str) -> String {
        let mut path = path.to_owned();
        Found::of_all_values().query(&mut path, false);
        self.hide(&path, &[])
    }

    /// Hides the secret values of a user, and long values with a secret name. Different ones of the latter stay
    /// different, so that responses can still be compared.
    pub fn hide(&self, text: &str, values: &[scenario::Value]) -> String {
        static NAMED: LazyLock<Regex> = LazyLock::new(|| {
            Regex::new(r#"([A-Za-z0-9_-]+)("? ?[:=] ?"?)([A-Za-z0-9_.+/=%-]{16,})"#)
                .expect("the expression is valid")
        });
        static SALT: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        let current = self
            .variables
            .iter()
            .filter_map(|index| Some(&values.get(*index)?.text));
        let secrets = current.chain(&self.found.literals).map(String::as_str);
        let text = cleave_common::secrets::Secrets::new(secrets).replace(text, REDACTED);
        let hide = |named: &Captures<'_>| {
            if is_secret_name(&named[1]) {
                format!(
                    "{}{}[redacted{:08x}]",
                    &named[1],
                    &named[2],
                    SALT.hash_one(&named[3]) as u32
                )
            } else {
                named[0].to_owned()
            }
        };
        NAMED.replace_all(&text, hide).into_owned()
    }
}

/// Returns a path without the secret values of its query, or `None` if the path itself seems to have one. With `hides_all`,
/// every value counts as secret.
pub fn without_secret_parameters(path: &str, hides_all: bool) -> Option<String> {
    let (path, query) = path.split_at(path.find('?').unwrap_or(path.len()));
    let query = hide_parameters(query, "&", hides_all, |_, value| REDACTED.clone_into(value));
    (!has_secret(path) && without_tokens(path) == path).then(|| format!("{path}{query}"))
}

/// Does what [`hide_in_json`] does, and also replaces the values that look secret.
pub fn without_secret_values(json: &str) -> String {
    replace_in_json(json, has_secret)
}

/// Replaces each value of JSON text that is below a secret name, however short it is.
pub fn hide_in_json(json: &str) -> String {
    replace_in_json(json, |_| false)
}

fn replace_in_json(json: &str, is_secret_value: fn(&str) -> bool) -> String {
    let mut out = String::new();
    let mut done = 0;
    json_text::for_each_labelled_scalar(json, |levels, start, scalar| {
        if levels.last().is_some_and(|level| level.is_secret) || is_secret_value(scalar) {
            out.extend([&json[done..start], "\"", REDACTED, "\""]);
            done = start + scalar.len();
        }
    });
    out + &json[done..]
}

/// Returns a table, or the tables of an array.
fn tables(value: Option<&mut Value>) -> impl Iterator<Item = &mut Table> {
    let values = value.map(|value| match value {
        Value::Array(values) => values.as_mut_slice(),
        value => std::slice::from_mut(value),
    });
    values.into_iter().flatten().filter_map(Value::as_table_mut)
}

fn entries(value: Option<&mut Value>) -> impl Iterator<Item = (&String, &mut Value)> {
    tables(value).flat_map(Table::iter_mut)
}

/// Returns the names of the variables in a text, also in JSON text.
fn variable_names(text: &str) -> impl Iterator<Item = String> {
    let names = text
        .split('{')
        .skip(1)
        .filter_map(|rest| Some(rest.split_once('}')?.0))
        .filter(|name| !name.contains('"'));
    names.map(|name| {
        name.trim_end_matches(":number")
            .trim_end_matches(":string")
            .to_owned()
    })
}

/// Returns true if a text has a JSON Web Token, a URL with a login, or names and values of its own of which one may be
/// secret. It can be percent-encoded.
pub(crate) fn has_secret(text: &str) -> bool {
    static LOGIN: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r#"://[^\s"/]*(?::[^"]*)?@"#).expect("the expression is valid"));
    static PARAMETER: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r#"(?:^|[?&;#])([^?&;#="]+)="#).expect("the expression is valid"));

    let text = decode_nested(text);
    let has_secret_value = || {
        let mut parameters = PARAMETER.captures_iter(&text);
        is_secret_name(&text)
            || LOGIN.is_match(&text)
            || parameters.any(|found| is_secret_parameter_name(&found[1]))
    };
    text.contains("eyJ") || (text.contains([':', '=']) && has_secret_value())
}

/// Returns true if any part of a URL or a path may be secret. It can be percent-encoded.
pub fn url_has_secret(url: &str) -> bool {
    has_secret(url)
        || decode_nested(url)
            .split(['/', '?', '&', ';', '=', '#'])
            .any(is_secret_segment)
}

fn is_secret_segment(segment: &str) -> bool {
    !segment.contains('{') && may_be_secret(segment)
}

/// Returns true if one of the words of a name says that its value is secret: `X-API-Key`, `accessToken`, `csrf_token`.
pub fn is_secret_name(name: &str) -> bool {
    // Django's `csrfmiddlewaretoken` is one word.
    lowercase_words(name)
        .iter()
        .any(|word| SECRET_WORDS.contains(&word.as_str()) || word.ends_with("token"))
}

/// Returns true for the first field of a pair such as `{"name": "password", "value": "…"}`, as forms are often sent.
pub(crate) fn is_secret_label(field: &str, text: &str) -> bool {
    let labels = ["name", "key", "field", "id", "type"];
    labels.iter().any(|label| field.eq_ignore_ascii_case(label))
        && !text.contains(char::is_whitespace)
        && is_secret_name(text)
}

/// Returns true for the second field of [such a pair](is_secret_label).
pub(crate) fn is_labelled_field(field: &str) -> bool {
    ["value", "values"]
        .iter()
        .any(|known| field.eq_ignore_ascii_case(known))
}

/// Splits a parameter after its `=`. All of it is the value if it has no name, or a name that may be secret itself.
fn split_parameter(parameter: &str) -> (&str, &str) {
    let end = parameter
        .find('=')
        .filter(|end| !may_be_secret(&parameter[..*end]));
    parameter.split_at(end.map_or(0, |end| end + 1))
}

/// Returns true if the value of a parameter is secret. `key` is its name with the `=`.
fn is_secret_parameter(key: &str, value: &str) -> bool {
    let is_token = !value.contains('{') && looks_like_token(value);
    is_token || has_secret(key) || url_has_secret(value)
}

pub(crate) fn is_secret_parameter_name(name: &str) -> bool {
    // These words mean other things in bodies. `PHPSESSID` and `JSESSIONID` are one word each.
    let is_credential = |word: &String| {
        matches!(word.as_str(), "session" | "sid" | "sig")
            || word.ends_with("sessid")
            || word.ends_with("sessionid")
    };
    // OAuth's `code` is a credential, but `zip_code` is none.
    let is_code = name.eq_ignore_ascii_case("code");
    is_code || is_secret_name(name) || lowercase_words(name).iter().any(is_credential)
}

fn lowercase_words(name: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut was_lowercase = false;
    for char in name.chars() {
        if !char.is_alphanumeric() || (char.is_uppercase() && was_lowercase) {
            words.push(String::new());
        }
        was_lowercase = char.is_lowercase();
        let current = words.last_mut().expect("there is always a word");
        current.extend(char.to_lowercase().filter(|char| char.is_alphanumeric()));
    }
    words
}

#[cfg(test)]
mod tests;
