//! Builds the keys of a step from a recorded request. The caller decides which of its values become variables.

use std::sync::LazyLock;

use percent_encoding::percent_decode_str;
use regex::Regex;
use serde_json::Value as Json;
use toml::{Table, Value};

use super::links::{is_distinctive, is_form_token};
use super::{Body, Field, Recorded, VARIABLE_MARK};
use crate::scenario::template::Place;
use crate::scenario::{Template, json_text};
use crate::secrets::{has_secret, is_secret_name};

/// Headers that belong to the connection, the browser, its cache or one trace. A `-` at the end matches all names with
/// that beginning.
const DROPPED_HEADERS: &str = "accept-encoding accept-language alt-used baggage cache-control connection \
     dnt expect if-modified-since if-none-match keep-alive pragma priority proxy- sec- \
     sentry-trace te traceparent tracestate transfer-encoding upgrade- user-agent x-b3- x-request-id";
const FORM: &str = "application/x-www-form-urlencoded";
/// Most opening brackets of JSON that is written as TOML, which limits its nesting.
const TOML_BRACKETS_MAX: usize = 32;
/// The part of a field's name that is read again for each of its values.
const NAME_BYTES_MAX: usize = 100;
const CHANGED_PARTS: &str = "multipart forms are sent without empty uploads, and with names and types by their files; \
     see `type` and `name` of a file in the manual";

/// A value in a request.
#[derive(Debug)]
pub(super) struct Usage<'u> {
    /// Name of its field or header, or the segment before it in a path.
    pub(super) name: &'u str,
    pub(super) value: &'u str,
    pub(super) is_segment: bool,
    pub(super) is_secret: bool,
    /// True if it is only in the address of the page that sent the request.
    pub(super) is_referer: bool,
}

impl Usage<'_> {
    pub(super) fn key(&self) -> (String, String) {
        (self.name.to_owned(), self.value.to_owned())
    }
}

/// Returns the variable for a value, if any, and true if that is a JSON number.
pub(super) type Replace<'r> = dyn FnMut(Usage<'_>) -> Option<(String, bool)> + 'r;

/// What the user must know about a step. Each note can name a header or a file, and else is about the request.
pub(super) type Notes = Vec<(&'static str, Option<String>)>;

/// The request of a step.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct StepText {
    pub(super) path: String,
    pub(super) headers: Table,
    /// Key and value of the body.
    pub(super) body: Option<(&'static str, Value)>,
    pub(super) notes: Notes,
}

pub(super) fn build(request: &Recorded, replace: &mut Replace<'_>) -> StepText {
    let mut builder = Builder {
        replace,
        request,
        is_referer: false,
        notes: Vec::from_iter(request.note.map(|note| (note, None))),
    };
    let body = builder.body();
    let path = builder.path(&request.path);
    let mut headers = Table::new();
    for (name, value) in &request.headers.0 {
        let lower = name.to_ascii_lowercase();
        let is_dropped = |known: &str| lower == known || (known.ends_with('-') && lower.starts_with(known));
        let is_implied = match (lower.as_str(), &body) {
            ("content-type", Some(("json", _))) => value == "application/json",
            ("content-type", Some(("form", _))) => value == FORM,
            ("content-type", Some(("multipart", _))) | ("host" | "content-length", _) => true,
            _ => name.starts_with(':') || (lower == "accept" && value == "*/*"),
        };
        let is_valid = name.parse::<http::HeaderName>().is_ok()
            && !value.is_empty()
            && !value.contains(char::is_control);
        let is_new = !headers.keys().any(|known| known.eq_ignore_ascii_case(name));
        if is_valid && is_new && !is_implied && !DROPPED_HEADERS.split_whitespace().any(is_dropped) {
            headers.insert(name.clone(), builder.header(name, value).into());
        } else if !is_implied {
            // An invalid name can be a whole header with its secret.
            let name = lower.split([' ', ':', '=']).next().map(str::to_owned);
            builder.notes.push(("left out headers", name));
        }
    }
    if Template::literal(&path, Place::Path) != Template::literal(&path, Place::Plain) {
        builder.note("characters that a URL must not have, such as `[`, are sent percent-encoded");
    }
    StepText {
        path,
        headers,
        body,
        notes: builder.notes,
    }
}

struct Builder<'b, 'r> {
    replace: &'b mut Replace<'r>,
    request: &'b Recorded,
    is_referer: bool,
    notes: Notes,
}

impl Builder<'_, '_> {
    fn note(&mut self, note: &'static str) {
        self.notes.push((note, None));
    }

    fn file(&mut self, name: &str) -> Value {
        self.notes
            .push(("put these files beside the scenario", Some(format!("`{name}`"))));
        Table::from_iter([("file".to_owned(), name.into())]).into()
    }

    fn variable(
        &mut self,
        name: &str,
        value: &str,
        is_segment: bool,
        is_secret: bool,
    ) -> Option<(String, bool)> {
        let is_secret = is_secret
            || value.starts_with("eyJ")
            || (!is_segment && (is_secret_name(name) || is_form_token(name, value)));
        let has_variables = self.request.is_from_shell && value.contains(VARIABLE_MARK);
        let is_literal = !value.is_empty() && !has_variables;
        is_literal.then(|| {
            (self.replace)(Usage {
                name,
                value,
                is_segment,
                is_secret,
                is_referer: self.is_referer,
            })
        })?
    }

    /// Returns the template of a literal text, which can have variables of the shell.
    fn template(&self, text: &str) -> String {
        let part = |(index, part): (usize, &str)| {
            if index % 2 == 1 {
                format!("{{env:{part}}}")
            } else {
                part.replace('{', "{{").replace('}', "}}")
            }
        };
        text.split(|char| self.request.is_from_shell && char == VARIABLE_MARK)
            .enumerate()
            .map(part)
            .collect()
    }

    /// Returns the template of a named value.
    fn field(&mut self, name: &str, value: &str) -> String {
        match self.variable(name, value, false, false) {
            Some((variable, _)) => format!("{{{variable}}}"),
            None if has_secret(value) => self.free_text(value),
            None => self.template(value),
        }
    }

    /// Returns the template of a text that can have URLs with passwords, and names and values of its own.
    fn free_text(&mut self, text: &str) -> String {
        static LOGIN: LazyLock<Regex> =
            LazyLock::new(|| Regex::new(r#"://[^\s"/:]*:([^\s"/]+)@"#).expect("the expression is valid"));

        let mut out = String::new();
        let mut done = 0;
        for password in LOGIN.captures_iter(text).filter_map(|login| login.get(1)) {
            if let Some((variable, _)) = self.variable("password", password.as_str(), false, true) {
                let before = self.named_values(&text[done..password.start()]);
                out.push_str(&format!("{before}{{{variable}}}"));
                done = password.end();
            }
        }
        out + &self.named_values(&text[done..])
    }

    /// Returns the template of a text with names and values of its own, such as XML or GraphQL.
    fn named_values(&mut self, text: &str) -> String {
        static NAMED: LazyLock<Regex> = LazyLock::new(|| {
            let regex = r#"([\w-]+)(?:["']?\s*[:=]\s*(?:"([^"]*)"|'([^']*)'|([^\s"'<>&,;(){}\[\]]+))|>([^<>]+)</)|(eyJ[\w.-]+)"#;
            Regex::new(regex).expect("the expression is valid")
        });
        let mut out = String::new();
        let mut done = 0;
        for named in NAMED.captures_iter(text) {
            let name = named.get(1).map_or("token", |name| name.as_str());
            // `$password: String` declares a variable of GraphQL, and `password: $password` uses it.
            let value = named
                .iter()
                .skip(2)
                .flatten()
                .next()
                .filter(|value| !value.as_str().starts_with('$'))
                .filter(|_| !text[..named.get_match().start()].ends_with('$'));
            if let Some(value) = value
                && let Some((variable, _)) = self.variable(name, value.as_str(), false, false)
            {
                out.push_str(&format!(
                    "{}{{{variable}}}",
                    self.template(&text[done..value.start()])
                ));
                done = value.end();
            }
        }
        out + &self.template(&text[done..])
    }

    fn path(&mut self, path: &str) -> String {
        let (route, query) = path.split_once('?').unwrap_or((path, ""));
        let mut out = String::new();
        let mut previous = "";
        for segment in route.split('/').skip(1) {
            let value = percent_decode_str(segment).decode_utf8_lossy();
            let is_secret = is_secret_name(previous) && is_distinctive(&value);
            let variable = self.variable(previous, &value, true, is_secret);
            out.push('/');
            out.push_str(&variable.map_or_else(
                || self.template(segment),
                |(variable, _)| format!("{{{variable}}}"),
            ));
            previous = segment;
        }
        for (index, parameter) in query.split('&').enumerate().filter(|_| path.contains('?')) {
            let (name, value) = form_urlencoded::parse(parameter.as_bytes())
                .next()
                .unwrap_or_default();
            let field = self.field(&name, &value);
            out.push(if index == 0 { '?' } else { '&' });
            match parameter.split_once('=').filter(|_| {
                field != self.template(&value)
                    || (self.request.is_from_shell && value.contains(VARIABLE_MARK))
            }) {
                Some((name, _)) => {
                    let field = field.replace('%', "%25").replace('&', "%26").replace('+', "%2B");
                    out.push_str(&format!("{}={field}", self.template(name)));
                }
                None => out.push_str(&self.template(parameter)),
            }
        }
        out
    }

    /// Returns the template of `Origin` or `Referer`. The target takes the place of the recorded application.
    fn address(&mut self, address: &str) -> String {
        let end = address
            .match_indices('/')
            .nth(2)
            .map_or(address.len(), |(at, _)| at);
        let (origin, path) = address.split_at(end);
        let origin = if origin == self.request.origin {
            "{target.origin}".to_owned()
        } else {
            // Only a command can have a user and a password here.
            let secret = origin
                .contains('@')
                .then(|| self.variable("origin", origin, false, true));
            secret.flatten().map_or_else(
                || self.template(origin),
                |(variable, _)| format!("{{{variable}}}"),
            )
        };
        origin + &self.path(path)
    }

    fn header(&mut self, name: &str, value: &str) -> String {
        let lower = name.to_ascii_lowercase();
        self.is_referer = lower == "referer";
        let (scheme, name, value) = match value.split_once(' ').filter(|_| lower == "authorization") {
            Some(("Basic", value)) => {
                self.note("the value of `basic_auth` is `USER:PASSWORD` in Base64");
                ("Basic ".to_owned(), "basic_auth", value)
            }
            Some((scheme, value)) => (format!("{} ", self.template(scheme)), "token", value),
            None if ["accept", "content-type"].contains(&lower.as_str()) => return self.template(value),
            None if ["origin", "referer"].contains(&lower.as_str()) => return self.address(value),
            None => (String::new(), lower.trim_start_matches("x-"), value),
        };
        let is_secret =
            lower.contains("sess") || (lower != "if-match" && value.len() >= 20 && is_distinctive(value));
        let variable = self.variable(name, value, false, is_secret);
        scheme
            + &variable.map_or_else(
                || self.free_text(value),
                |(variable, _)| format!("{{{variable}}}"),
            )
    }

    fn body(&mut self) -> Option<(&'static str, Value)> {
        let request = self.request;
        let text = match &request.body {
            Body::None => return None,
            Body::File(name) => return Some(("body", self.file(name))),
            Body::Text(text) => text,
            Body::Multipart(parts) => {
                self.note(CHANGED_PARTS);
                let fields = parts.iter().map(|(name, part)| match part {
                    Field::Text(text) => (name.clone(), self.field(name, text).into()),
                    Field::File(file) => (name.clone(), self.file(file)),
                });
                return Some(("multipart", form(fields.collect())));
            }
        };
        if let Ok(Json::Object(_) | Json::Array(_)) = serde_json::from_str(text) {
            let text = self.json(text);
            // A table is sent without spaces, with sorted keys and with numbers in their shortest form.
            let json = serde_json::from_str(&text).ok();
            let is_same = |json: &Json| {
                Json::to_string(json) == text && text.matches(['{', '[']).count() <= TOML_BRACKETS_MAX
            };
            let table = json.filter(is_same).and_then(|json| Value::try_from(json).ok());
            return Some(("json", table.unwrap_or_else(|| text.into())));
        }
        let is_form = request
            .headers
            .get("content-type")
            .is_some_and(|media_type| media_type.starts_with(FORM))
            && !request.is_read()
            && text.split('&').all(|field| field.contains('='))
            && percent_decode_str(text).decode_utf8().is_ok();
        if !is_form {
            return Some(("body", self.free_text(text).into()));
        }
        let pairs = form_urlencoded::parse(text.as_bytes());
        // Unlike a step, a browser encodes `~` and leaves `*`.
        let encoded = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(pairs)
            .finish();
        if encoded.replace("%7E", "~").replace('*', "%2A") != *text {
            self.note("forms are sent with the same values in another percent-encoding");
        }
        let fields = pairs
            .map(|(name, value)| (name.to_string(), self.field(&name, &value).into()))
            .collect();
        Some(("form", form(fields)))
    }

    /// Returns JSON text with templates in place of its values. A value below a secret name is secret.
    fn json(&mut self, json: &str) -> String {
        let mut out = String::new();
        let mut done = 0;
        json_text::for_each_labelled_scalar(json, |levels, start, scalar| {
            let name = levels
                .last()
                .map_or("", |level| level.label.as_ref().unwrap_or(&level.name));
            let name = &name[..name.floor_char_boundary(NAME_BYTES_MAX)];
            let is_secret = levels.last().is_some_and(|level| level.is_secret);
            let is_number = !scalar.starts_with('"');
            let text = json_text::unquoted(scalar);
            let template = match self.variable(name, &text, false, is_secret) {
                Some((variable, was_number)) if was_number == is_number => format!("{{{variable}}}"),
                Some((variable, _)) => {
                    format!("{{{variable}:{}}}", if is_number { "number" } else { "string" })
                }
                None if is_number => return,
                None => self.field(name, &text),
            };
            out += &json[done..start];
            out += &if template == self.template(&text) {
                self.template(scalar)
            } else {
                Json::from(template).to_string()
            };
            done = start + scalar.len();
        });
        out + &json[done..]
    }
}

/// Returns a table if that is sent in the order of the fields, and else an array with a table for each.
fn form(fields: Vec<(String, Value)>) -> Value {
    if !fields.is_sorted_by_key(|(name, value)| (value.is_table(), name)) {
        return Vec::from_iter(fields.into_iter().map(|field| Table::from_iter([field]))).into();
    }
    let mut table = Table::new();
    for (name, value) in fields {
        let all = match table.remove(&name) {
            Some(Value::Array(mut values)) => {
                values.push(value);
                values.into()
            }
            Some(first) => vec![first, value].into(),
            None => value,
        };
        table.insert(name, all);
    }
    table.into()
}
