//! Reads the body of a step: JSON, a form, a multipart form with files, text or a file.

use cleave_common::toml_document::values::string;
use cleave_common::toml_document::{Item, Section};
use http::Method;
use http::header::CONTENT_TYPE;
use serde_json::Value as Json;

use super::Reader;
use super::values::{json, non_empty, scalar};
use crate::scenario::template::{self, Piece, Place};
use crate::scenario::{Step, Template, json_text};

/// Separates the parts of a multipart body. It is fixed, so that a repeated run sends the same bytes.
const BOUNDARY: &str = "cleave-7d93b1c46e0f52a8e3b94c17";
const MEDIA_TYPES: [(&str, &str); 12] = [
    ("csv", "text/csv"),
    ("gif", "image/gif"),
    ("html", "text/html"),
    ("jpeg", "image/jpeg"),
    ("jpg", "image/jpeg"),
    ("json", "application/json"),
    ("pdf", "application/pdf"),
    ("png", "image/png"),
    ("txt", "text/plain"),
    ("webp", "image/webp"),
    ("xml", "application/xml"),
    ("zip", "application/zip"),
];

impl Reader<'_> {
    /// Reads the body into `step`. Returns its media type if the headers of all steps may replace that.
    pub(super) fn body(&mut self, table: &Section<'_, '_>, step: &mut Step) -> Option<&'static str> {
        let keys = ["json", "form", "multipart", "body"];
        let mut bodies = keys.into_iter().filter_map(|key| Some((key, table.item(key)?)));
        let (key, item) = bodies.next()?;
        if let Some((other, _)) = bodies.next() {
            item.report(format!("the step has both `{key}` and `{other}`; remove one"));
        }
        let has_type = step.headers.iter().any(|(name, _)| name == CONTENT_TYPE);
        let out = &mut step.body;
        let media_type = match key {
            "json" => return self.json_body(out, &item).map(|_| "application/json"),
            "body" => return self.raw_body(out, &item),
            "form" => {
                self.form(out, &item);
                "application/x-www-form-urlencoded".to_owned()
            }
            _ if has_type => {
                item.report("sets `Content-Type` itself; remove that header");
                return None;
            }
            _ => {
                self.multipart(out, &item);
                format!("multipart/form-data; boundary={BOUNDARY}")
            }
        };
        if !out.is_empty() && matches!(step.method, Method::GET | Method::HEAD) {
            item.report(format!(
                "sends a form with {}; use POST, PUT or PATCH",
                step.method
            ));
        }
        if !out.is_empty() && !has_type {
            step.headers
                .push((CONTENT_TYPE, Template::literal(&media_type, Place::Header)));
        }
        None
    }

    /// Appends the JSON of the key `json`, and returns it as written.
    pub(super) fn json_body(&mut self, out: &mut Template, item: &Item<'_, '_>) -> Option<Json> {
        let json = item.read(json)?;
        if let Json::String(text) = &json {
            match serde_json::from_str(text) {
                Ok(json) => {
                    self.append_json(out, text, item);
                    return Some(json);
                }
                Err(_) if only_variable(text).is_some_and(|name| !name.contains('"')) => {}
                Err(error) => {
                    let remedy = "put variables in quotes, as in `\"{count:number}\"`";
                    item.report(format!("not JSON: {error} of its text; {remedy}"));
                    return None;
                }
            }
        }
        self.append_json(out, &json.to_string(), item);
        Some(json)
    }

    /// Appends JSON text whose strings can have variables. All other bytes stay as they are.
    pub(super) fn append_json(&mut self, out: &mut Template, json: &str, at: &Item<'_, '_>) {
        let mut done = 0;
        json_text::for_each_scalar(json, |_, start, scalar| {
            let text = json_text::unquoted(scalar);
            out.push_bytes(&json[done..start]);
            done = start + scalar.len();
            let (name, place) = match only_variable(&text).map(|name| (name, name.rsplit_once(':'))) {
                Some((_, Some((name, "number")))) => (name, Place::JsonNumber),
                Some((_, Some((name, "string")))) => (name, Place::JsonString),
                Some((name, _)) if scalar.starts_with("\"{") => (name, Place::JsonValue),
                _ => return self.append(out, scalar, Place::JsonString, at),
            };
            let quote = if place == Place::JsonString { "\"" } else { "" };
            out.push_bytes(quote);
            self.append_variable(out, name, place, at);
            out.push_bytes(quote);
        });
        out.push_bytes(&json[done..]);
    }

    fn raw_body(&mut self, out: &mut Template, item: &Item<'_, '_>) -> Option<&'static str> {
        if !item.value().is_table() {
            self.append(out, &item.read(string)?, Place::Plain, item);
            return Some("text/plain; charset=utf-8");
        }
        let table = item.section()?;
        table.check_keys(&["file"], "");
        let file = table.required("file")?.read(non_empty)?;
        out.push_bytes(self.input(item, &format!("`{file}`"), |inputs| inputs.bytes(&file))?);
        Some(media_type(&file))
    }

    fn form(&mut self, out: &mut Template, fields: &Item<'_, '_>) {
        for (name, item) in each_field(fields) {
            let Some(value) = item.read(scalar) else {
                continue;
            };
            out.push_bytes(if out.is_empty() { "" } else { "&" });
            out.push_text(name, Place::Form);
            out.push_bytes("=");
            self.append(out, &value.text, Place::Form, &item);
        }
    }

    fn multipart(&mut self, out: &mut Template, fields: &Item<'_, '_>) {
        for (name, item) in each_field(fields) {
            let name = quoted(name);
            out.push_bytes(format!(
                "--{BOUNDARY}\r\nContent-Disposition: form-data; name={name}"
            ));
            if item.value().is_table() {
                self.upload(out, &item);
            } else if let Some(value) = item.read(scalar) {
                out.push_bytes("\r\n\r\n");
                self.append(out, &value.text, Place::Plain, &item);
            }
            out.push_bytes("\r\n");
        }
        out.push_bytes(format!("--{BOUNDARY}--\r\n"));
    }

    /// Appends the name, the type and the content of a file.
    fn upload(&self, out: &mut Template, item: &Item<'_, '_>) -> Option<()> {
        let table = item.section()?;
        table.check_keys(&["file", "name", "type"], "");
        let file = table.required("file")?.read(non_empty)?;
        let optional = |key| table.item(key)?.read(non_empty);
        let name = optional("name").unwrap_or_else(|| file.rsplit('/').next().unwrap_or_default().to_owned());
        let media_type = optional("type").unwrap_or_else(|| media_type(&name).to_owned());
        if media_type.contains(char::is_control) {
            item.report("`type` has a control character; remove it");
        }
        out.push_bytes(format!(
            "; filename={}\r\nContent-Type: {media_type}\r\n\r\n",
            quoted(&name)
        ));
        out.push_bytes(self.input(item, &format!("`{file}`"), |inputs| inputs.bytes(&file))?);
        Some(())
    }
}

/// Returns the fields of a table, or those of an array of tables in its order. An array as a value repeats its field.
fn each_field<'r, 'i>(form: &Item<'r, 'i>) -> Vec<(&'r str, Item<'r, 'i>)> {
    let mut fields = Vec::new();
    for table in form.one_or_many().iter().filter_map(Item::section) {
        let first = fields.len();
        for (name, items) in table.items() {
            fields.extend(items.one_or_many().into_iter().map(|item| (name, item)));
        }
        // Servers that stream an upload need the other fields before it.
        fields[first..].sort_by_key(|(_, item)| item.value().is_table());
    }
    fields
}

/// Returns what stands between the braces if a text is one variable and nothing else.
fn only_variable(text: &str) -> Option<&str> {
    match template::split(text).ok()?.as_slice() {
        [Piece::Variable(name)] => Some(name),
        _ => None,
    }
}

/// Quotes the name of a part as browsers do.
fn quoted(name: &str) -> String {
    format!(
        "\"{}\"",
        name.replace('"', "%22").replace('\r', "%0D").replace('\n', "%0A")
    )
}

fn media_type(file: &str) -> &'static str {
    let extension = file.rsplit('.').next().unwrap_or_default();
    let known = MEDIA_TYPES
        .iter()
        .find(|(known, _)| known.eq_ignore_ascii_case(extension));
    known.map_or("application/octet-stream", |(_, media_type)| media_type)
}
