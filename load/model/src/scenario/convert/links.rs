//! Finds the earlier response from which a request has a value, and a capture that takes it from there.
//!
//! A token is recognised by its value alone. A short value such as `7` occurs by chance, so its names must agree too.

use std::collections::{BTreeMap, HashMap, HashSet};

use regex::Regex;
use serde_json::Value as Json;
use toml::Table;

use super::step::{self, Usage};
use super::{Recorded, RecordedResponse};
use crate::secrets::is_secret_name;

/// Number of the last origins of one value that are kept.
const ORIGINS_MAX: usize = 8;
/// Number of the last responses whose text is searched, and the bytes of each.
const SEARCHED_RESPONSES: usize = 8;
const SEARCHED_BYTES: usize = 256 << 10;
/// Number of characters before a value by which a regular expression finds it.
const CONTEXT_CHARS: usize = 40;

/// The place of a value in a response.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Origin {
    /// Index of the request.
    pub(super) request: usize,
    /// Name for a variable.
    pub(super) name: String,
    /// Definition of the capture.
    pub(super) capture: Table,
    pub(super) is_number: bool,
}

/// The origins of the values of one request, by the name and the value.
pub(super) type Links = BTreeMap<(String, String), Origin>;

/// Returns the links of each request.
pub(super) fn find(requests: &[Recorded]) -> Vec<Links> {
    let mut finder = Finder {
        requests,
        origins: HashMap::new(),
        own: HashSet::new(),
    };
    let links_of = |(index, request): (usize, &Recorded)| {
        let mut links = Links::new();
        step::build(request, &mut |usage| {
            match finder.origin(index, &usage) {
                Some(origin) => drop(links.insert(usage.key(), origin)),
                None if !usage.value.bytes().all(|byte| byte.is_ascii_digit()) => {
                    finder.own.insert(usage.value.to_owned());
                }
                None => {}
            }
            None
        });
        finder.add_response(index);
        links
    };
    requests.iter().enumerate().map(links_of).collect()
}

struct Finder<'r> {
    requests: &'r [Recorded],
    /// Places of the values in earlier responses, the newest last.
    origins: HashMap<String, Vec<Origin>>,
    /// Values that the client sent first, so a response only repeats them.
    own: HashSet<String>,
}

impl Finder<'_> {
    fn add_response(&mut self, index: usize) {
        let Some(response) = &self.requests[index].response else {
            return;
        };
        if let Ok(json) = serde_json::from_str(&response.text) {
            self.add_json(index, &json, "", "value");
        }
        for (name, value) in &response.headers.0 {
            let lower = name.to_ascii_lowercase();
            if lower == "location" {
                let id = value
                    .split('?')
                    .next()
                    .and_then(|path| path.rsplit('/').next())
                    .unwrap_or_default();
                if let Some(regex) = regex_for(value, id).filter(|_| id.contains(char::is_numeric)) {
                    self.add(id, origin(index, "id", &[("header", name), ("regex", &regex)]));
                }
            } else if lower == "etag" || (lower != "set-cookie" && is_secret_name(name)) {
                self.add(
                    value,
                    origin(index, lower.trim_start_matches("x-"), &[("header", name)]),
                );
            }
        }
    }

    /// Adds the values in JSON. Early items of a list come last and so are preferred.
    fn add_json(&mut self, index: usize, json: &Json, pointer: &str, name: &str) {
        let found = || origin(index, name, &[("json", pointer)]);
        match json {
            Json::Object(fields) => {
                for (key, field) in fields {
                    self.add_json(
                        index,
                        field,
                        &format!("{pointer}/{}", key.replace('~', "~0").replace('/', "~1")),
                        key,
                    );
                }
            }
            Json::Array(items) => {
                for (position, item) in items.iter().enumerate().rev() {
                    self.add_json(index, item, &format!("{pointer}/{position}"), name);
                }
            }
            Json::String(text) if is_id_name(name) || is_distinctive(text) => self.add(text, found()),
            Json::Number(number) if is_id_name(name) => self.add(
                &number.to_string(),
                Origin {
                    is_number: true,
                    ..found()
                },
            ),
            _ => {}
        }
    }

    fn add(&mut self, value: &str, origin: Origin) {
        if !value.is_empty() && !self.own.contains(value) {
            let origins = self.origins.entry(value.to_owned()).or_default();
            // The first one stays, because it created the value.
            if origins.len() == ORIGINS_MAX {
                origins.remove(1);
            }
            origins.push(origin);
        }
    }

    /// Returns the origin of a value of a request.
    fn origin(&self, index: usize, usage: &Usage<'_>) -> Option<Origin> {
        let is_distinctive = is_distinctive(usage.value);
        let name = usage.name.to_ascii_lowercase();
        let subject = name
            .trim_end_matches('s')
            .trim_end_matches("id")
            .trim_end_matches(['_', '-']);
        // A plain `id` belongs to what the path names.
        let segments = self.requests[index].route().rsplit('/');
        let mut named = segments.filter(|segment| !segment.contains(char::is_numeric));
        let of_path = named.next().unwrap_or_default().to_ascii_lowercase();
        let subject = if subject.is_empty() { of_path.trim_end_matches('s') } else { subject };
        let fits = |origin: &&Origin| {
            let route = self.requests[origin.request].route();
            let place = format!("{route} {}", origin.capture).to_ascii_lowercase();
            let is_about_subject = !subject.is_empty() && place.contains(subject);
            let is_number = usage.value.parse::<f64>().is_ok();
            is_distinctive
                || ((usage.is_segment || is_id_name(usage.name)) && (is_about_subject || !is_number))
        };
        let origins = || self.origins.get(usage.value).into_iter().flatten().filter(fits);
        // A response that created a value will have it again. A list may be in another order next time.
        let created = origins().find(|origin| !self.requests[origin.request].is_read());
        if let Some(origin) = created.or_else(|| origins().next_back()) {
            return Some(origin.clone());
        }
        if !is_distinctive || self.own.contains(usage.value) {
            return None;
        }
        let earlier = self.requests[..index]
            .iter()
            .enumerate()
            .rev()
            .take(SEARCHED_RESPONSES);
        let mut responses = earlier.filter_map(|(index, request)| Some((index, request.response.as_ref()?)));
        responses.find_map(|(index, response)| search(index, response, usage))
    }
}

fn origin(request: usize, name: &str, capture: &[(&str, &str)]) -> Origin {
    Origin {
        request,
        name: name.to_owned(),
        capture: capture
            .iter()
            .map(|(key, value)| ((*key).to_owned(), (*value).into()))
            .collect(),
        is_number: false,
    }
}

/// Searches a value in the text and the headers of a response, such as in a hidden field of a page.
fn search(index: usize, response: &RecordedResponse, usage: &Usage<'_>) -> Option<Origin> {
    let text = &response.text[..response.text.floor_char_boundary(SEARCHED_BYTES)];
    if let Some(regex) = regex_for(text, usage.value) {
        return Some(origin(index, usage.name, &[("regex", &regex)]));
    }
    response.headers.0.iter().find_map(|(name, text)| {
        let regex = regex_for(text, usage.value)?;
        Some(origin(index, usage.name, &[("header", name), ("regex", &regex)]))
    })
}

/// Returns a regular expression whose first match in a text is the value, if the text before it allows that.
fn regex_for(text: &str, value: &str) -> Option<String> {
    let mut places = text.match_indices(value).take(ORIGINS_MAX);
    places.find_map(|(at, _)| regex_after(&text[..at], text, value))
}

fn regex_after(before: &str, text: &str, value: &str) -> Option<String> {
    // Text with digits may be another id or a secret. A tag or a line begins the part that belongs to the value.
    let context: Vec<char> = before
        .chars()
        .rev()
        .take(CONTEXT_CHARS)
        .take_while(|char| !char.is_numeric() && !"<>\n".contains(*char))
        .collect();
    let context: String = context.into_iter().rev().collect();
    let is_cut = before[..before.len() - context.len()].ends_with(char::is_alphanumeric);
    let context = context
        .trim_start_matches(|char: char| is_cut && char.is_alphanumeric())
        .trim_start();
    let ends = if value.contains('/') { "" } else { "/?#" };
    let regex = format!(r#"{}([^\s"<>&;{ends}\x27]+)"#, regex::escape(context));
    let found = Regex::new(&regex).ok()?.captures(text)?.get(1)?.as_str() == value;
    found.then_some(regex)
}

/// Returns true if a value is unlikely to occur twice by chance.
pub(super) fn is_distinctive(value: &str) -> bool {
    let is_random = (value.len() >= 8 && value.contains(char::is_numeric)) || value.len() >= 20;
    is_random && !value.contains(char::is_whitespace) && !value.contains("://")
}

fn is_id_name(name: &str) -> bool {
    let lower = name.to_ascii_lowercase();
    let last_word = lower.rsplit(['_', '-']).next().unwrap_or_default();
    let is_id = ["id", "ids", "uuid", "slug", "sku", "cursor", "etag", "match"].contains(&last_word);
    is_id || ["Id", "Ids", "ID"].iter().any(|end| name.ends_with(end)) || is_secret_name(name)
}
