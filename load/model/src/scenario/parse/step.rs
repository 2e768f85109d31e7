//! Reads a step with its method, path and headers.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::time::Duration;

use cleave_common::toml_document::values::text;
use cleave_common::toml_document::{Item, Section};
use cleave_protocol::url::without_tokens;
use cleave_protocol::{InvalidInput, invalid};
use http::header::{ACCEPT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, TRANSFER_ENCODING};
use http::{HeaderName, Method};

use super::Reader;
use super::values::{duration, non_empty, scalar};
use crate::scenario::template::{self, Place};
use crate::scenario::{Step, Template};

const KEYS: [&str; 14] = [
    "call",
    "grpc",
    "method",
    "path",
    "headers",
    "json",
    "form",
    "multipart",
    "body",
    "status",
    "contains",
    "check",
    "capture",
    "pause",
];
const METHODS: [&str; 7] = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"];

impl Reader<'_> {
    pub(super) fn step(&mut self, table: Section<'_, '_>, name: &str) -> Step {
        let mut table = table.owned_by(name.to_owned());
        table.check_keys(&KEYS, "");
        let mut step = Step {
            label: name.to_owned(),
            headers: self.headers(&mut table),
            pause: table.item("pause").and_then(|item| pause(&item)),
            expect: self.expect(&mut table),
            ..Step::default()
        };
        let media_type = if table.has("call") {
            step.call = self.function_call(&table, &mut step).map(Into::into);
            None
        } else if table.has("grpc") {
            step.grpc = self.grpc_call(&table, &mut step).map(Into::into);
            None
        } else {
            self.http_request(&mut table, &mut step)
        };
        self.complete(&mut step, media_type);
        step.captures = self.captures(&mut table);
        if step.grpc.is_none() && step.reads_body() && accepts_compression(&step) {
            table.report("cannot examine a compressed response; remove the header `Accept-Encoding`");
        }
        step
    }

    /// Reads method, path and body. Returns the media type if the headers of all steps may replace it.
    fn http_request(&mut self, table: &mut Section<'_, '_>, step: &mut Step) -> Option<&'static str> {
        let method = table.get("method", |value| Ok(method(&non_empty(value)?)?));
        step.method = method.unwrap_or_default();
        if let Some(item) = table.required("path")
            && let Some(path) = item.read(non_empty)
        {
            if !path.starts_with(['/', '{']) || path.starts_with("{{") {
                item.report("must start with `/`; --target names the host");
            }
            step.label = format!("{} ({} {})", step.label, step.method, shown_path(&path));
            self.append(&mut step.path, &path, Place::Path, &item);
        }
        self.body(table, step)
    }

    /// Adds the headers of all steps and the default type of the body, and finds the variables that need a value.
    pub(super) fn complete(&mut self, step: &mut Step, media_type: Option<&str>) {
        let fields = step.expect.fields.iter().map(|(_, expected)| expected);
        let templates = step.headers.iter().map(|(_, value)| value).chain(fields);
        let own: BTreeSet<usize> = templates
            .chain([&step.path, &step.body])
            .flat_map(Template::variables)
            .collect();
        let media_type = media_type.map(|text| (CONTENT_TYPE, Template::literal(text, Place::Header)));
        // A function gets no headers.
        for (name, value) in self
            .headers
            .iter()
            .chain(&media_type)
            .filter(|_| step.call.is_none())
        {
            let is_replaced = step.headers.iter().any(|(own, _)| own == name)
                || (step.grpc.is_some() && name == CONTENT_TYPE);
            if !is_replaced && value.variables().all(|variable| self.is_available(variable)) {
                step.headers.push((name.clone(), value.clone()));
            }
        }
        step.headers.retain(|(_, value)| !value.is_empty());
        let of_headers = step.headers.iter().flat_map(|(_, value)| value.variables());
        let used = own.iter().copied().chain(of_headers);
        // The row comes before the values that it selects.
        step.draws = used
            .flat_map(|variable| {
                self.definitions.variables[variable]
                    .row
                    .into_iter()
                    .chain([variable])
            })
            .filter(|variable| self.scope.known.insert(*variable))
            .collect();
        self.scope.of_headers.extend(&step.draws);
        self.scope.of_headers.retain(|variable| !own.contains(variable));
    }

    /// Reads the key `headers` of a table.
    pub(super) fn headers(&mut self, table: &mut Section<'_, '_>) -> Vec<(HeaderName, Template)> {
        let table = table.section("headers");
        let mut headers: Vec<(HeaderName, Template)> = Vec::new();
        for (name, item) in table.iter().flat_map(Section::items) {
            // An invalid name is not quoted, because it can be a whole header with its secret.
            let name = header_name(name).map_err(|error| self.report(item.line(), error.reason));
            let Ok(name) = name else { continue };
            let Some(value) = item.read(scalar) else { continue };
            if name == CONTENT_LENGTH || name == TRANSFER_ENCODING {
                item.report("follows from the body; remove it");
            } else if headers.iter().any(|(known, _)| *known == name) {
                item.report("is given twice; remove one");
            } else if let Err(reason) = template::encode(&value, Place::Header, &mut Vec::new()) {
                item.report(format!("{reason}; remove it"));
            }
            let mut template = Template::default();
            self.append(&mut template, &value.text, Place::Header, &item);
            headers.push((name, template));
        }
        headers
    }
}

fn pause(item: &Item<'_, '_>) -> Option<(Duration, Duration)> {
    let times = item
        .one_or_many()
        .into_iter()
        .map(|item| item.read(text(duration)));
    match times.collect::<Option<Vec<_>>>()?[..] {
        [time] => Some((time, time)),
        [shortest, longest] if shortest <= longest => Some((shortest, longest)),
        _ => {
            item.report("must be a time, or the shortest and the longest one, such as `[\"1s\", \"3s\"]`");
            None
        }
    }
}

/// Returns a path as reports and errors quote it: without its tokens and its query, which may be secret.
pub(super) fn shown_path(path: &str) -> Cow<'_, str> {
    without_tokens(path.split('?').next().unwrap_or_default())
}

pub(super) fn header_name(name: &str) -> Result<HeaderName, InvalidInput> {
    name.parse()
        .map_err(|_| invalid!("the name of a header may have only letters, digits and hyphens"))
}

/// Reads any method, but no usual one in lower case or with swapped letters.
fn method(text: &str) -> Result<Method, InvalidInput> {
    let letters = |name: &str| {
        let mut letters = name.to_ascii_uppercase().into_bytes();
        letters.sort_unstable();
        letters
    };
    let meant = METHODS
        .iter()
        .find(|known| **known != text && letters(known) == letters(text));
    let hint = match (meant, text.parse()) {
        (None, Ok(method)) => return Ok(method),
        (Some(meant), _) => format!("did you mean `{meant}`?"),
        (None, Err(_)) => "write one word, such as `POST`".to_owned(),
    };
    Err(invalid!("`{text}` is not an HTTP method; {hint}"))
}

fn accepts_compression(step: &Step) -> bool {
    let identity = Template::literal("identity", Place::Header);
    let mut headers = step.headers.iter();
    headers.any(|(name, value)| name == ACCEPT_ENCODING && *value != identity)
}
