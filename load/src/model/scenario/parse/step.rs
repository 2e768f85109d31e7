//! Reads a step with its method, path and headers.

use std::collections::BTreeSet;

use http::header::{ACCEPT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, TRANSFER_ENCODING};
use http::{HeaderName, Method};
use toml::de::DeTable;

use super::{Item, Reader};
use crate::model::scenario::template::{self, Place};
use crate::model::scenario::{ResponsePart, Step, Template};

const KEYS: [&str; 11] = [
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
];
const METHODS: [&str; 7] = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"];

impl Reader<'_> {
    pub(super) fn step(&mut self, item: &Item<'_>, what: &str) -> Option<Step> {
        let at = item.span().start;
        let table = self.table(item, what)?;
        self.check_keys(table, &KEYS, what);
        let method = table.get("method").and_then(|method| self.method(method, what));
        let method = method.unwrap_or_default();
        let path = self
            .required(table, "path", at, what)
            .unwrap_or_else(|| "/".to_owned());
        let path_at = table.get("path").map_or(at, |path| path.span().start);
        // A query may have a secret.
        let shown = path.split('?').next().unwrap_or_default();
        if !path.starts_with(['/', '{']) || path.starts_with("{{") {
            self.report(
                path_at,
                format!("the path of {what} must start with `/`; --target names the host"),
            );
        }
        let mut step = Step {
            label: format!("{what} ({method} {shown})"),
            method,
            headers: self.headers(table, what),
            expect: self.expect(table, what),
            ..Step::default()
        };
        self.append(
            &mut step.path,
            &path,
            Place::Path,
            path_at,
            &format!("the path of {what}"),
        );
        let media_type = self.body(table, &mut step, what);
        self.complete(&mut step, media_type);
        step.captures = self.captures(table, what);
        if reads_body(&step) && accepts_compression(&step) {
            let text =
                format!("{what} cannot examine a compressed response; remove the header `Accept-Encoding`");
            self.report(at, text);
        }
        Some(step)
    }

    /// Adds the headers of all steps and the default type of the body, and finds the variables that need a value.
    pub(super) fn complete(&mut self, step: &mut Step, media_type: Option<&str>) {
        let fields = step.expect.fields.iter().map(|(_, expected)| expected);
        let templates = step.headers.iter().map(|(_, value)| value).chain(fields);
        let own = templates
            .chain([&step.path, &step.body])
            .flat_map(Template::variables);
        let own: BTreeSet<usize> = own.collect();
        let media_type = media_type.map(|text| (CONTENT_TYPE, Template::literal(text, Place::Header)));
        for (name, value) in self.headers.iter().chain(&media_type) {
            let is_replaced = step.headers.iter().any(|(own, _)| own == name);
            if !is_replaced && value.variables().all(|variable| self.is_available(variable)) {
                step.headers.push((name.clone(), value.clone()));
            }
        }
        step.headers.retain(|(_, value)| !value.is_empty());
        let of_headers = step.headers.iter().flat_map(|(_, value)| value.variables());
        let used = own.iter().copied().chain(of_headers);
        step.draws = used
            .filter(|variable| self.scope.known.insert(*variable))
            .collect();
        self.scope.of_headers.extend(&step.draws);
        self.scope.of_headers.retain(|variable| !own.contains(variable));
    }

    /// Reads the key `headers` of a table.
    pub(super) fn headers(&mut self, table: &DeTable<'_>, what: &str) -> Vec<(HeaderName, Template)> {
        let table = table
            .get("headers")
            .and_then(|item| self.table(item, &format!("`headers` of {what}")));
        let mut headers: Vec<(HeaderName, Template)> = Vec::new();
        for (key, item) in table.into_iter().flatten() {
            let at = key.span().start;
            let what = format!("header `{}` of {what}", key.get_ref());
            let (Some(name), Some(value)) = (self.header_name(key.get_ref(), at), self.scalar(item, &what))
            else {
                continue;
            };
            if name == CONTENT_LENGTH || name == TRANSFER_ENCODING {
                self.report(at, format!("{what} follows from the body; remove it"));
            } else if headers.iter().any(|(known, _)| *known == name) {
                self.report(at, format!("{what} is given twice; remove one"));
            } else if let Err(reason) = template::encode(&value, Place::Header, &mut Vec::new()) {
                self.report(at, format!("{what} {reason}; remove it"));
            }
            let mut template = Template::default();
            self.append(&mut template, &value.text, Place::Header, at, &what);
            headers.push((name, template));
        }
        headers
    }

    pub(super) fn header_name(&self, name: &str, at: usize) -> Option<HeaderName> {
        let invalid = |_| {
            self.report(
                at,
                "the name of a header may have only letters, digits and hyphens".to_owned(),
            )
        };
        name.parse().map_err(invalid).ok()
    }

    /// Reads any method, but no usual one in lower case or with swapped letters.
    fn method(&self, item: &Item<'_>, what: &str) -> Option<Method> {
        let text = self.string(item, &format!("`method` of {what}"))?;
        let letters = |name: &str| {
            let mut letters = name.to_ascii_uppercase().into_bytes();
            letters.sort_unstable();
            letters
        };
        let meant = METHODS
            .iter()
            .find(|known| **known != text && letters(known) == letters(&text));
        let hint = match (meant, text.parse()) {
            (None, Ok(method)) => return Some(method),
            (Some(meant), _) => format!("did you mean `{meant}`?"),
            (None, Err(_)) => "write one word, such as `POST`".to_owned(),
        };
        self.report(
            item.span().start,
            format!("`{text}` of {what} is not an HTTP method; {hint}"),
        );
        None
    }
}

fn reads_body(step: &Step) -> bool {
    let mut parts = step.captures.iter().map(|capture| &capture.part);
    step.expect.contains.is_some()
        || !step.expect.fields.is_empty()
        || parts.any(|part| !matches!(part, ResponsePart::Header(_)))
}

fn accepts_compression(step: &Step) -> bool {
    let identity = Template::literal("identity", Place::Header);
    let mut headers = step.headers.iter();
    headers.any(|(name, value)| name == ACCEPT_ENCODING && *value != identity)
}
