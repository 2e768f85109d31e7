//! Reads what a step expects of its response, and what it captures from it.

use std::borrow::Cow;

use cleave_common::toml_document::values::{InvalidValue, integer, text};
use cleave_common::toml_document::{Item, Section};
use cleave_grpc::{Code, status};
use cleave_protocol::{InvalidInput, invalid};
use percent_encoding::percent_decode_str;
use regex::bytes::{Regex, RegexBuilder};
use toml::de::DeValue;

use super::Reader;
use super::step::header_name;
use super::values::{json, non_empty};
use crate::scenario::{Capture, Expect, ResponsePart, Template, suggestion_text};

/// Largest compiled regular expression, in bytes.
const REGEX_BYTES_MAX: usize = 4 << 20;

impl Reader<'_> {
    pub(super) fn expect(&mut self, step: &mut Section<'_, '_>) -> Expect {
        let statuses = step
            .item("status")
            .into_iter()
            .flat_map(|item| item.one_or_many());
        let is_grpc = step.has("grpc");
        let read = |item: Item<'_, '_>| {
            if is_grpc { item.read(grpc_status) } else { item.read(integer(100..=599)) }
        };
        let mut expect = Expect {
            statuses: statuses.filter_map(read).collect(),
            contains: step.get("contains", non_empty),
            fields: Vec::new(),
        };
        if is_grpc && expect.statuses.is_empty() {
            expect.statuses.push(Code::Ok as u16);
        }
        let fields = step.section("check");
        for (key, item) in fields.iter().flat_map(Section::items) {
            let pointer = pointer(key).map_err(|reason| item.report(reason));
            let mut expected = Template::default();
            if let Some(json) = item.read(json) {
                self.append_json(&mut expected, &json.to_string(), &item);
            }
            expect.fields.push((pointer.unwrap_or_default(), expected));
        }
        expect
    }

    /// Reads the captures of a step, and makes their variables available to the next one.
    pub(super) fn captures(&mut self, step: &mut Section<'_, '_>) -> Vec<Capture> {
        let table = step.section("capture");
        let mut captures = Vec::new();
        for (name, item) in table.iter().flat_map(Section::items) {
            let variable = self.capture_into(name, &item);
            self.scope.known.insert(variable);
            captures.extend(capture(variable, &item));
        }
        captures
    }
}

fn grpc_status(value: &DeValue<'_>) -> Result<u16, InvalidValue> {
    let name = value.as_str().unwrap_or_default();
    let unknown = || format!("not a gRPC status; {}", suggestion_text(name, &status::NAMES));
    Ok(status::from_name(name).ok_or_else(unknown)? as u16)
}

fn capture(variable: usize, item: &Item<'_, '_>) -> Option<Capture> {
    const KEYS: [&str; 4] = ["json", "header", "regex", "decode"];
    let table = item
        .value()
        .as_table()
        .and_then(|_| item.section())
        .inspect(|table| table.check_keys(&KEYS, ""));
    let [json, header, expression, decode] = KEYS.map(|key| table.as_ref()?.item(key));
    let part = match (json, header, &expression) {
        (Some(json), None, _) => ResponsePart::Json(json.read(text(pointer))?),
        (None, Some(header), _) => ResponsePart::Header(header.read(text(header_name))?),
        (None, None, Some(_)) => ResponsePart::Body,
        _ => {
            item.report("needs one of `json`, `header` and `regex`, as in `{ json = \"/data/token\" }`");
            return None;
        }
    };
    Some(Capture {
        variable,
        part,
        regex: expression.and_then(|item| item.read(regex)),
        decode: decode.and_then(|item| item.read(text(decoder))),
    })
}

fn decoder(name: &str) -> Result<fn(&str) -> Cow<'_, str>, InvalidInput> {
    match name {
        "percent" => Ok(|text| percent_decode_str(text).decode_utf8_lossy()),
        "html" => Ok(html_escape::decode_html_entities::<str>),
        _ => Err(invalid!("expected \"percent\" or \"html\"")),
    }
}

fn regex(value: &DeValue<'_>) -> Result<Regex, InvalidValue> {
    let built = RegexBuilder::new(&non_empty(value)?)
        .size_limit(REGEX_BYTES_MAX)
        .build();
    built.map_err(|error| {
        // The lines before the last one draw the expression.
        let error = error.to_string();
        let reason = error.lines().last().unwrap_or_default();
        let remedy = "put `\\` before special characters, and the expression in single quotes";
        format!("{}; {remedy}", reason.trim_start_matches("error: ")).into()
    })
}

fn pointer(text: &str) -> Result<String, InvalidInput> {
    if text.is_empty() || text.starts_with('/') {
        return Ok(text.to_owned());
    }
    let names = text.split(['$', '.', '[', ']']).filter(|name| !name.is_empty());
    let meant = names.collect::<Vec<_>>().join("/");
    Err(invalid!("not a JSON pointer; write `\"/{meant}\"`"))
}
