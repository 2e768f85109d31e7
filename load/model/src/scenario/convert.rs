//! Converts recorded requests into the text of a scenario: a HAR file of a browser, or `curl` commands.
//!
//! `har` and `curl` read the requests. `select` keeps those of the application. `links` finds the values that came from
//! earlier responses, and `group` forms operations. `write` writes their `step`s. The text has no secret values.
//!
//! A step sends the recorded bytes, except for its variables and the boundary of a multipart form. A note names every
//! other difference.

mod curl;
mod group;
mod har;
mod links;
mod select;
mod shell;
mod step;
mod write;

use cleave_common::toml_document::Problem;

/// Begins and ends the name of an environment variable in the text of a request. It is a noncharacter of Unicode.
const VARIABLE_MARK: char = '\u{fdd0}';

/// Longest body that becomes text of the scenario, in bytes.
const BODY_BYTES_MAX: usize = 256 << 10;

/// A converted recording.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Converted {
    /// Text of the scenario.
    pub toml: String,
    /// Scheme, host and port of its requests.
    pub origin: String,
    /// Environment variables that it reads.
    pub environment: Vec<String>,
    /// What was left out, and what the user has to do.
    pub notes: Vec<String>,
}

/// Converts a recording into a scenario with this name. `host` selects the application's host; by default it is the one
/// with the most requests.
pub fn convert(text: &str, name: &str, host: Option<&str>) -> Result<Converted, Problem> {
    let mut notes = Vec::new();
    let recorded = if text.trim_start().starts_with(['{', '[']) {
        har::parse(text)?
    } else {
        curl::parse(text, &mut notes)?
    };
    let requests = select::of_application(recorded, host, &mut notes)?;
    Ok(write::scenario(requests, name, notes))
}

/// A recorded request with its response.
#[derive(Debug, Clone, Default)]
struct Recorded {
    method: String,
    /// Scheme, host and port.
    origin: String,
    /// Path and query.
    path: String,
    headers: Headers,
    body: Body,
    /// Only a shell may name environment variables. So a recorded server cannot make the scenario send one.
    is_from_shell: bool,
    /// Says how it differs from the recording.
    note: Option<&'static str>,
    /// `None` if the recording has no responses.
    response: Option<RecordedResponse>,
}

#[derive(Debug, Clone, Default)]
struct RecordedResponse {
    /// 0 if the request was blocked or aborted.
    status: u16,
    headers: Headers,
    media_type: String,
    text: String,
}

#[derive(Debug, Clone, Default)]
enum Body {
    #[default]
    None,
    /// Text of the type in `Content-Type`.
    Text(String),
    /// The content of a file.
    File(String),
    Multipart(Vec<(String, Field)>),
}

/// A field of a multipart form.
#[derive(Debug, Clone)]
enum Field {
    Text(String),
    File(String),
}

/// Names and values.
#[derive(Debug, Clone, Default)]
struct Headers(Vec<(String, String)>);

impl Headers {
    fn get(&self, name: &str) -> Option<&str> {
        let header = self.0.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
        header.map(|(_, value)| value.as_str())
    }

    /// Adds a header unless there is one of that name.
    fn or_insert(&mut self, name: &str, value: &str) {
        if self.get(name).is_none() {
            self.0.push((name.to_owned(), value.to_owned()));
        }
    }
}

impl Recorded {
    fn new(method: &str, url: &str) -> Self {
        let url = url.split('#').next().unwrap_or_default();
        let (scheme, rest) = url
            .split_once("://")
            .filter(|(scheme, _)| !scheme.contains('/'))
            .unwrap_or(("", url));
        let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let mut headers = Headers::default();
        let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
        if !user.is_empty() {
            headers.or_insert("Authorization", &curl::basic_login(user));
        }
        Self {
            method: method.to_ascii_uppercase(),
            origin: match scheme {
                "" if host.starts_with(VARIABLE_MARK) => format!("${}", host.replace(VARIABLE_MARK, "")),
                "" => format!("http://{host}"),
                scheme => format!("{scheme}://{host}")
                    .replacen(VARIABLE_MARK, "$", 1)
                    .replace(VARIABLE_MARK, ""),
            },
            path: format!("{}{path}", if path.starts_with('/') { "" } else { "/" }),
            headers,
            ..Self::default()
        }
    }

    /// Returns the path without the query.
    fn route(&self) -> &str {
        self.path.split('?').next().unwrap_or_default()
    }

    fn response_header(&self, name: &str) -> Option<&str> {
        self.response.as_ref()?.headers.get(name)
    }

    /// Sets the body from its text, by the type in `Content-Type`.
    fn set_text(&mut self, text: String) {
        let media_type = self.headers.get("content-type").unwrap_or_default();
        let boundary = media_type.split_once("boundary=");
        let fields = boundary
            .filter(|_| media_type.starts_with("multipart/form-data"))
            .map(|(_, boundary)| har::parts(&text, boundary.trim_matches('"')))
            .unwrap_or_default();
        // Browsers do not record binary bodies exactly, and no secret can be found in them.
        let is_binary =
            |char: char| (char < ' ' && !char.is_whitespace()) || char == char::REPLACEMENT_CHARACTER;
        self.body = if !fields.is_empty() {
            Body::Multipart(fields)
        } else if text.len() > BODY_BYTES_MAX || text.contains(is_binary) {
            Body::File("body.bin".to_owned())
        } else {
            Body::Text(text)
        };
    }

    fn is_read(&self) -> bool {
        matches!(self.method.as_str(), "GET" | "HEAD" | "OPTIONS")
    }
}

/// Returns true if a text, in any case, contains one of the words. Spaces separate these.
fn mentions(text: &str, words: &str) -> bool {
    let text = text.to_ascii_lowercase();
    words.split_whitespace().any(|word| text.contains(word))
}

/// Joins the first items by commas.
fn listed(mut items: impl Iterator<Item = String>, count_max: usize) -> String {
    let shown = Vec::from_iter(items.by_ref().take(count_max)).join(", ");
    shown + items.next().map_or("", |_| ", …")
}

#[cfg(test)]
mod tests;
