//! Reads what a step expects of its response, and what it captures from it.

use regex::bytes::{Regex, RegexBuilder};
use toml::de::DeTable;

use super::items::one_or_many;
use super::{Item, Reader};
use crate::model::scenario::{Capture, Expect, ResponsePart, Template};

/// Largest compiled regular expression, in bytes.
const REGEX_BYTES_MAX: usize = 4 << 20;

impl Reader<'_> {
    pub(super) fn expect(&mut self, step: &DeTable<'_>, what: &str) -> Expect {
        let statuses = step.get("status").map(one_or_many).unwrap_or_default().iter();
        let statuses =
            statuses.filter_map(|status| self.integer(status, &format!("`status` of {what}"), 100..=599));
        let mut expect = Expect {
            statuses: statuses.map(|status| status as u16).collect(),
            contains: step
                .get("contains")
                .and_then(|text| self.string(text, &format!("`contains` of {what}"))),
            fields: Vec::new(),
        };
        let what = format!("`check` of {what}");
        let fields = step.get("check").and_then(|item| self.table(item, &what));
        for (pointer, item) in fields.into_iter().flatten() {
            let at = pointer.span().start;
            self.check_pointer(pointer.get_ref(), at, &what);
            let mut expected = Template::default();
            if let Some(json) = self.json(item, &what) {
                self.append_json(&mut expected, &json, at, &what);
            }
            expect.fields.push((pointer.get_ref().to_string(), expected));
        }
        expect
    }

    /// Reads the captures of a step, and makes their variables available to the next one.
    pub(super) fn captures(&mut self, step: &DeTable<'_>, what: &str) -> Vec<Capture> {
        let table = step
            .get("capture")
            .and_then(|item| self.table(item, &format!("`capture` of {what}")));
        let mut captures = Vec::new();
        for (name, item) in table.into_iter().flatten() {
            let variable = self.capture_into(name.get_ref(), name.span().start);
            self.scope.known.insert(variable);
            captures.extend(self.capture(variable, item, &format!("capture `{}` of {what}", name.get_ref())));
        }
        captures
    }

    fn capture(&self, variable: usize, item: &Item<'_>, what: &str) -> Option<Capture> {
        let at = item.span().start;
        let table = item.get_ref().as_table();
        if let Some(table) = table {
            self.check_keys(table, &["json", "header", "regex"], what);
        }
        let [json, header, regex] =
            ["json", "header", "regex"].map(|key| table.and_then(|table| table.get(key)));
        let part = match (json, header, regex) {
            (Some(pointer), None, _) => {
                let pointer = self.text(pointer, &format!("`json` of {what}"))?;
                self.check_pointer(&pointer, at, what);
                ResponsePart::Json(pointer)
            }
            (None, Some(name), _) => {
                let name = self.string(name, &format!("`header` of {what}"))?;
                ResponsePart::Header(self.header_name(&name, at)?)
            }
            (None, None, Some(_)) => ResponsePart::Body,
            _ => {
                let example = "{ json = \"/data/token\" }";
                self.report(
                    at,
                    format!("{what} needs one of `json`, `header` and `regex`, as in `{example}`"),
                );
                return None;
            }
        };
        let regex = regex.and_then(|regex| self.regex(regex, &format!("`regex` of {what}")));
        Some(Capture {
            variable,
            part,
            regex,
        })
    }

    fn regex(&self, item: &Item<'_>, what: &str) -> Option<Regex> {
        let built = RegexBuilder::new(&self.string(item, what)?)
            .size_limit(REGEX_BYTES_MAX)
            .build();
        let invalid = |error: regex::Error| {
            // The lines before the last one draw the expression.
            let error = error.to_string();
            let reason = error
                .lines()
                .last()
                .unwrap_or_default()
                .trim_start_matches("error: ");
            let remedy = "put `\\` before special characters, and the expression in single quotes";
            self.report(
                item.span().start,
                format!("{what} is not valid: {reason}; {remedy}"),
            );
        };
        built.map_err(invalid).ok()
    }

    fn check_pointer(&self, pointer: &str, at: usize, what: &str) {
        if !pointer.is_empty() && !pointer.starts_with('/') {
            let names = pointer
                .split(['$', '.', '[', ']'])
                .filter(|name| !name.is_empty());
            let meant = names.collect::<Vec<_>>().join("/");
            self.report(
                at,
                format!("`{pointer}` in {what} is not a JSON pointer; write `\"/{meant}\"`"),
            );
        }
    }
}
