//! Checks the JSON fields of a response, and captures values from it.
//!
//! A field is found without building a tree of the body, which would cost more CPU time than the request.

use std::borrow::Cow;
use std::fmt;

use cleave_load_model::scenario::{Capture, ResponsePart, Step, Value};
use serde::de::{Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::Value as Json;
use serde_json::value::RawValue;

use super::Workload;
use crate::client::{Failure, Response};
use crate::session::Session;

/// Longest captured value, in bytes. Every user keeps its own.
const VALUE_BYTES_MAX: usize = 1 << 20;

impl Workload {
    /// Checks the fields of a response, and then stores its captures in the session.
    pub(super) fn inspect(
        &self,
        step: &Step,
        response: &Response,
        session: &mut Session,
    ) -> Result<(), Failure> {
        let failed = |what: String| Failure::Step(format!("{what} failed in {}", step.label).into());
        for (pointer, expected) in &step.expect.fields {
            let expected = self.render(step, expected, &session.state.values)?;
            let is_expected = |found: &str| {
                // The JSON of protobuf has 64-bit integers in quotes.
                let is_quoted = || found.trim_matches('"').as_bytes() == expected;
                is_same_json(found.as_bytes(), &expected) || (step.grpc.is_some() && is_quoted())
            };
            if !field(&session.body, pointer).is_some_and(is_expected) {
                return Err(failed(format!("check of `{pointer}`")));
            }
        }
        for capture in &step.captures {
            let value = &mut session.state.values[capture.variable];
            let name = &self.scenario.variables[capture.variable].name;
            take(capture, response, &session.body, value)
                .ok_or_else(|| failed(format!("capture of `{name}`")))?;
        }
        Ok(())
    }
}

/// Stores a captured value. Returns `None` if the response does not have it.
fn take(capture: &Capture, response: &Response, body: &[u8], value: &mut Value) -> Option<()> {
    let unescaped: String;
    let (mut found, mut is_json) = match &capture.part {
        ResponsePart::Body => (body, false),
        ResponsePart::Header(name) => {
            let mut values = response
                .headers
                .get_all(name)
                .iter()
                .map(|value| value.as_bytes());
            let matches = |value: &&[u8]| capture.regex.as_ref().is_none_or(|regex| regex.is_match(value));
            (values.find(matches)?, false)
        }
        ResponsePart::Json(pointer) => match field(body, pointer)? {
            "null" => return None,
            json if !json.starts_with('"') => (json.as_bytes(), true),
            json if !json.contains('\\') => (json.trim_matches('"').as_bytes(), false),
            json => {
                unescaped = serde_json::from_str(json).ok()?;
                (unescaped.as_bytes(), false)
            }
        },
    };
    if let Some(regex) = &capture.regex {
        let groups = regex.captures(found)?;
        let first = groups.iter().skip(usize::from(groups.len() > 1)).flatten().next();
        (found, is_json) = (first?.as_bytes(), false);
    }
    let text = std::str::from_utf8(found)
        .ok()
        .filter(|text| text.len() <= VALUE_BYTES_MAX)?;
    value.set(
        &capture.decode.map_or_else(|| text.into(), |decode| decode(text)),
        is_json,
    );
    Some(())
}

/// Returns the JSON text at a pointer (RFC 6901), if the body is JSON and has it.
fn field<'b>(body: &'b [u8], pointer: &str) -> Option<&'b str> {
    let mut json = std::str::from_utf8(body).ok()?.trim_start_matches('\u{feff}');
    if pointer.is_empty() {
        return serde_json::from_str(json).ok().map(RawValue::get);
    }
    for name in pointer.split('/').skip(1) {
        let name = if name.contains('~') {
            Cow::Owned(name.replace("~1", "/").replace("~0", "~"))
        } else {
            Cow::Borrowed(name)
        };
        let mut parser = serde_json::Deserializer::from_str(json);
        json = parser.deserialize_any(Child(&name)).ok()??.get();
    }
    Some(json)
}

/// Finds a field of an object by its name, or an item of an array by its index.
struct Child<'n>(&'n str);

/// The name of a field, which is copied only if it has escapes.
#[derive(serde::Deserialize)]
struct Name<'b>(#[serde(borrow)] Cow<'b, str>);

impl<'b> Visitor<'b> for Child<'_> {
    type Value = Option<&'b RawValue>;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("an object or an array")
    }

    fn visit_map<A: MapAccess<'b>>(self, mut fields: A) -> Result<Self::Value, A::Error> {
        let mut found = None;
        while let Some(Name(name)) = fields.next_key()? {
            if name == self.0 {
                found = Some(fields.next_value()?);
            } else {
                fields.next_value::<IgnoredAny>()?;
            }
        }
        Ok(found)
    }

    fn visit_seq<A: SeqAccess<'b>>(self, mut items: A) -> Result<Self::Value, A::Error> {
        let wanted = self.0.parse::<usize>().ok();
        let mut index = 0;
        let mut found = None;
        while let Some(item) = items.next_element()? {
            if wanted == Some(index) {
                found = Some(item);
            }
            index += 1;
        }
        Ok(found)
    }
}

/// Compares two JSON texts by their meaning, in which `2` equals `2.0`.
fn is_same_json(found: &[u8], expected: &[u8]) -> bool {
    fn is_same(a: &Json, b: &Json) -> bool {
        match (a, b) {
            (Json::Number(a), Json::Number(b)) if a.is_f64() || b.is_f64() => a.as_f64() == b.as_f64(),
            (Json::Array(a), Json::Array(b)) => {
                a.len() == b.len() && a.iter().zip(b).all(|(a, b)| is_same(a, b))
            }
            (Json::Object(a), Json::Object(b)) => {
                a.keys().eq(b.keys()) && a.values().zip(b.values()).all(|(a, b)| is_same(a, b))
            }
            _ => a == b,
        }
    }
    let parse = |text| serde_json::from_slice::<Json>(text).ok();
    found == expected
        || parse(found)
            .zip(parse(expected))
            .is_some_and(|(a, b)| is_same(&a, &b))
}
