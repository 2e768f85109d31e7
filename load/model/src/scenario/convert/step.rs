//! Builds the keys of a step from a recorded request. The caller decides which of its values become variables.

use std::sync::LazyLock;

use percent_encoding::percent_decode_str;
use regex::Regex;
use serde_json::Value as Json;
use toml::{Table, Value};

use super::links::is_distinctive;
use super::{Body, Field, Recorded, VARIABLE_MARK};
use crate::secrets::{has_secret, is_secret_name};

/// Headers that belong to the connection, the browser, its cache or one trace. A `-` at the end matches all names with
/// that beginning.
const DROPPED_HEADERS: &str = "accept-encoding accept-language alt-used baggage cache-control connection content-length \
     dnt expect host if-modified-since if-none-match keep-alive origin pragma priority proxy- referer sec- \
     sentry-trace te traceparent tracestate transfer-encoding upgrade- user-agent x-b3- x-request-id";
/// Deepest JSON that is written as TOML, which is hard to read when it is nested.
const TOML_DEPTH_MAX: usize = 6;

/// A value in a request.
#[derive(Debug)]
pub(super) struct Usage<'u> {
    /// Name of its field or header, or the segment before it in a path.
    pub(super) name: &'u str,
    pub(super) value: &'u str,
    pub(super) is_segment: bool,
    pub(super) is_secret: bool,
}

impl Usage<'_> {
    pub(super) fn key(&self) -> (String, String) {
        (self.name.to_owned(), self.value.to_owned())
    }
}

/// Returns the variable for a value, if any, and true if that is a JSON number.
pub(super) type Replace<'r> = dyn FnMut(Usage<'_>) -> Option<(String, bool)> + 'r;

/// The request of a step.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct StepText {
    pub(super) path: String,
    pub(super) headers: Table,
    /// Key and value of the body.
    pub(super) body: Option<(&'static str, Value)>,
}

pub(super) fn build(request: &Recorded, replace: &mut Replace<'_>) -> StepText {
    let mut builder = Builder {
        replace,
        is_from_shell: request.response.is_none(),
    };
    let media_type = request.headers.get("content-type").unwrap_or_default();
    let body = builder.body(request, media_type);
    let mut headers = Table::new();
    for (name, value) in &request.headers.0 {
        let lower = name.to_ascii_lowercase();
        let is_dropped = |known: &str| lower == known || (known.ends_with('-') && lower.starts_with(known));
        let is_default = match lower.as_str() {
            "accept" => value.contains("*/*"),
            "content-type" => match body {
                Some(("json", _)) => media_type.starts_with("application/json"),
                Some(("body", _)) => false,
                _ => true,
            },
            _ => false,
        };
        let is_valid = name.parse::<http::HeaderName>().is_ok()
            && !value.is_empty()
            && !value.contains(char::is_control);
        let is_new = !headers.keys().any(|known| known.eq_ignore_ascii_case(name));
        if is_valid && is_new && !is_default && !DROPPED_HEADERS.split_whitespace().any(is_dropped) {
            headers.insert(name.clone(), builder.header(name, value).into());
        }
    }
    StepText {
        path: builder.path(&request.path),
        headers,
        body,
    }
}

struct Builder<'b, 'r> {
    replace: &'b mut Replace<'r>,
    /// Only a shell may name environment variables. So a recorded server cannot make the scenario send one.
    is_from_shell: bool,
}

impl Builder<'_, '_> {
    fn variable(
        &mut self,
        name: &str,
        value: &str,
        is_segment: bool,
        is_secret: bool,
    ) -> Option<(String, bool)> {
        let is_secret = is_secret || value.starts_with("eyJ") || (!is_segment && is_secret_name(name));
        let has_variables = self.is_from_shell && value.contains(VARIABLE_MARK);
        let is_literal = !value.is_empty() && !has_variables;
        is_literal.then(|| {
            (self.replace)(Usage {
                name,
                value,
                is_segment,
                is_secret,
            })
        })?
    }

    /// Returns the template of a literal text, which can have variables of the shell.
    fn template(&self, text: &str) -> String {
        let part = |(index, part): (usize, &str)| {
            if self.is_from_shell && index % 2 == 1 {
                format!("{{env:{part}}}")
            } else {
                part.replace('{', "{{").replace('}', "}}")
            }
        };
        text.split(VARIABLE_MARK).enumerate().map(part).collect()
    }

    /// Returns the template of a named value.
    fn field(&mut self, name: &str, value: &str) -> String {
        match self.variable(name, value, false, false) {
            Some((variable, _)) => format!("{{{variable}}}"),
            None if has_secret(value) => self.free_text(value),
            None => self.template(value),
        }
    }

    /// Returns the template of a text with names and values of its own, such as XML or GraphQL.
    fn free_text(&mut self, text: &str) -> String {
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
        for (index, parameter) in query
            .split('&')
            .filter(|parameter| !parameter.is_empty())
            .enumerate()
        {
            let (name, value) = form_urlencoded::parse(parameter.as_bytes())
                .next()
                .unwrap_or_default();
            let field = self.field(&name, &value);
            out.push(if index == 0 { '?' } else { '&' });
            match parameter
                .split_once('=')
                .filter(|_| field != self.template(&value) || value.contains(VARIABLE_MARK))
            {
                Some((name, _)) => {
                    out.push_str(&format!("{}={}", self.template(name), field.replace('&', "%26")))
                }
                None => out.push_str(&self.template(parameter)),
            }
        }
        out
    }

    fn header(&mut self, name: &str, value: &str) -> String {
        let lower = name.to_ascii_lowercase();
        let (scheme, name, value) = match value.split_once(' ').filter(|_| lower == "authorization") {
            Some(("Basic", value)) => ("Basic ".to_owned(), "basic_auth", value),
            Some((scheme, value)) => (format!("{} ", self.template(scheme)), "token", value),
            None if ["accept", "content-type"].contains(&lower.as_str()) => return self.template(value),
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

    fn body(&mut self, request: &Recorded, media_type: &str) -> Option<(&'static str, Value)> {
        let file = |name: &str| Value::Table(Table::from_iter([("file".to_owned(), name.into())]));
        let mut fields = Table::new();
        let text = match &request.body {
            Body::None => return None,
            Body::File(name) => return Some(("body", file(name))),
            Body::Text(text) => text,
            Body::Multipart(parts) => {
                for (name, part) in parts {
                    let value = match part {
                        Field::Text(text) => self.field(name, text).into(),
                        Field::File(name) => file(name),
                    };
                    add_field(&mut fields, name, value);
                }
                return Some(("multipart", fields.into()));
            }
        };
        if let Ok(mut json @ (Json::Object(_) | Json::Array(_))) = serde_json::from_str(text) {
            self.json("value", &mut json, false);
            let value = to_toml(&json, 0).unwrap_or_else(|| json.to_string().into());
            return Some(("json", value));
        }
        let is_form = media_type.starts_with("application/x-www-form-urlencoded") && !request.is_read();
        if !is_form || !text.split('&').all(|field| field.contains('=')) {
            return Some(("body", self.free_text(text).into()));
        }
        for (name, value) in form_urlencoded::parse(text.as_bytes()) {
            add_field(&mut fields, &name, self.field(&name, &value).into());
        }
        Some(("form", fields.into()))
    }

    /// Replaces the values of JSON by templates. `is_secret` is true below a secret name.
    fn json(&mut self, name: &str, json: &mut Json, is_secret: bool) {
        let is_secret = is_secret || is_secret_name(name);
        let (text, is_number) = match json {
            Json::Object(fields) => {
                return fields
                    .iter_mut()
                    .for_each(|(name, field)| self.json(name, field, is_secret));
            }
            Json::Array(items) => return items.iter_mut().for_each(|item| self.json(name, item, is_secret)),
            Json::String(text) => (text.clone(), false),
            Json::Number(number) => (number.to_string(), true),
            _ => return,
        };
        *json = Json::String(match self.variable(name, &text, false, is_secret) {
            Some((variable, was_number)) if was_number == is_number => format!("{{{variable}}}"),
            Some((variable, _)) => format!("{{{variable}:{}}}", if is_number { "number" } else { "string" }),
            None if is_number => return,
            None => self.field(name, &text),
        });
    }
}

/// Adds a field of a form. A repeated one becomes an array.
fn add_field(fields: &mut Table, name: &str, value: Value) {
    let all = match fields.remove(name) {
        Some(Value::Array(mut values)) => {
            values.push(value);
            values.into()
        }
        Some(first) => vec![first, value].into(),
        None => value,
    };
    fields.insert(name.to_owned(), all);
}

/// Returns `None` if TOML cannot express the JSON well.
fn to_toml(json: &Json, depth: usize) -> Option<Value> {
    let child = |json| to_toml(json, depth + 1).filter(|_| depth < TOML_DEPTH_MAX);
    Some(match json {
        Json::Array(items) => Value::Array(items.iter().map(child).collect::<Option<_>>()?),
        Json::Object(fields) => {
            let fields = fields
                .iter()
                .map(|(name, field)| Some((name.clone(), child(field)?)));
            Value::Table(fields.collect::<Option<_>>()?)
        }
        Json::String(text) => text.as_str().into(),
        Json::Bool(truth) => (*truth).into(),
        Json::Number(number) if number.is_f64() => number.as_f64()?.into(),
        other => other.as_i64()?.into(),
    })
}
