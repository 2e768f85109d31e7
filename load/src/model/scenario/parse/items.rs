//! Reads TOML items of the expected type, and reports all others.

use std::time::Duration;

use common::toml_document::Problem;
use toml::de::{DeTable, DeValue};

use super::{Item, Reader};
use crate::model::scenario::{Value, suggestion_text};

impl Reader<'_> {
    pub(super) fn report(&self, offset: usize, text: String) {
        self.document
            .report(Problem::new(self.document.line(offset), text));
    }

    /// Reads a string, a number or a boolean.
    pub(super) fn scalar(&self, item: &Item<'_>, what: &str) -> Option<Value> {
        match self.json(item, what)? {
            serde_json::Value::String(text) => Some(Value::text(text)),
            other if other.is_number() || other.is_boolean() => Some(Value::json(other.to_string())),
            _ => {
                self.wrong_type(item, what, "a string, a number or a boolean");
                None
            }
        }
    }

    /// Converts an item to JSON, where a date is a string.
    pub(super) fn json(&self, item: &Item<'_>, what: &str) -> Option<serde_json::Value> {
        let number = match item.get_ref() {
            DeValue::String(text) => return Some(text.as_ref().into()),
            DeValue::Boolean(truth) => return Some((*truth).into()),
            DeValue::Datetime(time) => return Some(time.to_string().into()),
            DeValue::Array(list) => return list.iter().map(|item| self.json(item, what)).collect(),
            DeValue::Table(table) => {
                let field = |(key, item): (&toml::Spanned<toml::de::DeString<'_>>, _)| {
                    Some((key.get_ref().to_string(), self.json(item, what)?))
                };
                return table.iter().map(field).collect();
            }
            DeValue::Integer(int) => i64::from_str_radix(int.as_str(), int.radix())
                .ok()
                .map(Into::into),
            DeValue::Float(float) => float.as_str().parse().ok().and_then(serde_json::Number::from_f64),
        };
        if number.is_none() {
            let text = format!("a number in {what} is too large or not finite; write it as a string");
            self.report(item.span().start, text);
        }
        number.map(Into::into)
    }

    pub(super) fn check_keys(&self, table: &DeTable<'_>, keys: &[&str], what: &str) {
        for key in table.keys() {
            if !keys.contains(&key.get_ref().as_ref()) {
                let hint = suggestion_text(key.get_ref(), keys);
                self.report(
                    key.span().start,
                    format!("unknown key `{}` in {what}; {hint}", key.get_ref()),
                );
            }
        }
    }

    pub(super) fn required(&self, table: &DeTable<'_>, key: &str, at: usize, what: &str) -> Option<String> {
        match table.get(key) {
            Some(value) => self.string(value, &format!("`{key}` of {what}")),
            None => {
                self.report(at, format!("{what} has no `{key}`"));
                None
            }
        }
    }

    pub(super) fn table<'v, 'i>(&self, value: &'v Item<'i>, what: &str) -> Option<&'v DeTable<'i>> {
        let table = value.get_ref().as_table();
        if table.is_none() {
            self.wrong_type(value, what, "a table");
        }
        table
    }

    /// Reads a non-empty string.
    pub(super) fn string(&self, value: &Item<'_>, what: &str) -> Option<String> {
        let text = self.text(value, what)?;
        if text.is_empty() {
            self.report(value.span().start, format!("{what} is empty"));
            return None;
        }
        Some(text)
    }

    /// Reads a string that may be empty, such as a form field that is left blank.
    pub(super) fn text(&self, value: &Item<'_>, what: &str) -> Option<String> {
        let text = value.get_ref().as_str().map(str::to_owned);
        if text.is_none() {
            self.wrong_type(value, what, "a string");
        }
        text
    }

    pub(super) fn integer(
        &self,
        value: &Item<'_>,
        what: &str,
        range: std::ops::RangeInclusive<u32>,
    ) -> Option<u32> {
        let parsed = value
            .get_ref()
            .as_integer()
            .map(|int| u32::from_str_radix(int.as_str(), int.radix()));
        match parsed {
            Some(Ok(number)) if range.contains(&number) => Some(number),
            Some(_) => {
                let text = format!("{what} must be from {} to {}", range.start(), range.end());
                self.report(value.span().start, text);
                None
            }
            None => {
                self.wrong_type(value, what, "an integer");
                None
            }
        }
    }

    pub(super) fn duration(&self, value: &Item<'_>, what: &str) -> Option<Duration> {
        let text = self.string(value, what)?;
        match humantime::parse_duration(&text) {
            Ok(duration) if !duration.is_zero() && duration <= Duration::from_secs(3600) => Some(duration),
            Ok(_) => {
                self.report(
                    value.span().start,
                    format!("`{what}` must be above 0 and at most 1h"),
                );
                None
            }
            Err(error) => {
                self.report(
                    value.span().start,
                    format!("`{what}` = \"{text}\" is not a duration: {error}; write as `10s`"),
                );
                None
            }
        }
    }

    pub(super) fn wrong_type(&self, value: &Item<'_>, what: &str, wanted: &str) {
        let found = value.get_ref().type_str();
        self.report(
            value.span().start,
            format!("{what} must be {wanted}, not of type {found}"),
        );
    }
}

/// Returns the entries of an array, or else the item itself.
pub(super) fn one_or_many<'v, 'i>(item: &'v Item<'i>) -> &'v [Item<'i>] {
    match item.get_ref() {
        DeValue::Array(list) => list,
        _ => std::slice::from_ref(item),
    }
}
