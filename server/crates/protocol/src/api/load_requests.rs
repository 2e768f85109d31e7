//! Requests for a load test without a scenario file: one line each, which the node proposes or the user types.

use std::fmt::{self, Write as _};
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::format::shell_word;
use crate::name::HandlerName;
use crate::{InvalidInput, invalid};

/// Start of the path at the ingress to which a load generator sends the calls of its scenario.
pub const CALL_PREFIX: &str = "/~ingress/call/";
/// Header of such a request, with the value of [`CallToken::token`].
pub const CALL_TOKEN_HEADER: &str = "cleave-call-token";
/// Stands for a value that is not kept, because it may be secret.
pub const REDACTED: &str = "[redacted]";
/// Most proposals that are sent without being chosen.
const DEFAULTS_MAX: usize = 5;

/// Query parameters of `load-tests/proposals`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ProposalsQuery {
    /// Names separated by commas. Each request reaches one of these handlers. Without them, it can reach any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub handlers: Option<String>,
    /// Only this request, such as `GET /cart`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<String>,
}

/// `GET load-tests/proposals`: a request with which handlers can be measured. The most suitable one comes first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Proposal {
    /// `GET /PATH`, or `HANDLER FUNCTION JSON` as for `cleave call`.
    pub request: String,
    pub source: ProposalSource,
    /// The handlers in its trace. For a start page or an example, those that it may reach.
    pub handlers: Vec<HandlerName>,
    #[serde(default)]
    pub effects: Effects,
}

/// What is known about the effects of a request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Effects {
    /// It has only read, or its handlers have no means to do more. No other request is sent unless the user chooses it.
    None,
    /// It has no complete trace of the handlers' present versions.
    #[default]
    Unknown,
    /// It has written data, sent a message, called another host, or reached a handler with a data folder.
    Possible,
}

/// Where a proposal is from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum ProposalSource {
    /// The ingress has served this request.
    Served,
    /// The user who asks has made this call. It may change data, so it needs a confirmation.
    Called,
    /// The start page of a web handler. It may not exist.
    StartPage,
    /// A function with example arguments. It needs a confirmation too.
    Example,
}

/// `POST load-tests/call-tokens`: the function that a step of a scenario calls.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(
    test,
    derive(schemars::JsonSchema),
    schemars(rename = "load_requests.CalledFunction")
)]
#[serde(deny_unknown_fields)]
pub struct CalledFunction {
    /// `HANDLER`, or `[HANDLER@]INTERFACE`.
    pub owner: String,
    pub function: String,
}

/// Lets programs on the node's machine call one function at the ingress, until the node restarts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CallToken {
    pub token: String,
}

/// `POST load-tests/secrets`: a text that can have secrets of the node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SecretSearch {
    pub text: String,
}

/// The parts of a text that are secrets of the node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FoundSecrets {
    pub parts: Vec<String>,
}

/// A request that one line describes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RequestLine {
    /// A path with its query.
    Get(String),
    /// Another method than GET. The body is JSON, or `null` if there is none.
    Send {
        method: String,
        path: String,
        body: Value,
    },
    /// The arguments are `null` if there are none.
    Call {
        called: CalledFunction,
        arguments: Value,
    },
}

impl ProposalsQuery {
    pub fn of(handlers: &[HandlerName]) -> Self {
        let names = Vec::from_iter(handlers.iter().map(HandlerName::as_str)).join(",");
        Self {
            handlers: Some(names).filter(|names| !names.is_empty()),
            request: None,
        }
    }
}

impl ProposalSource {
    /// Returns true for a GET request.
    pub fn is_page(self) -> bool {
        matches!(self, Self::Served | Self::StartPage)
    }
}

impl Proposal {
    /// Returns the proposals that are tried unless the user chooses others: the first one that has no effects,
    /// and GET requests like it.
    pub fn defaults(all: &[Self]) -> Vec<&Self> {
        // An example would take the place of a real request that has effects.
        let suitable = all.iter().filter(|one| {
            one.effects == Effects::None
                && (one.source != ProposalSource::Example || all[0].source == ProposalSource::Example)
        });

        let Some(source) = suitable.clone().next().map(|first| first.source) else {
            return Vec::new();
        };
        let count = if source.is_page() { DEFAULTS_MAX } else { 1 };
        suitable.filter(|one| one.source == source).take(count).collect()
    }
}

impl FromStr for CalledFunction {
    type Err = InvalidInput;

    fn from_str(text: &str) -> Result<Self, InvalidInput> {
        let has_only = |word: &str, signs: &str| {
            word.chars()
                .all(|char| char.is_ascii_alphanumeric() || signs.contains(char))
        };
        match Vec::from_iter(text.split_whitespace())[..] {
            [owner, function] if has_only(owner, "-_:/@.+") && has_only(function, "-") => Ok(Self {
                owner: owner.to_owned(),
                function: function.to_owned(),
            }),
            _ => Err(invalid!(
                "name a handler and its function as for `cleave call`, such as `billing add-tax`"
            )),
        }
    }
}

impl fmt::Display for CalledFunction {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} {}", self.owner, self.function)
    }
}

impl FromStr for RequestLine {
    type Err = InvalidInput;

    fn from_str(line: &str) -> Result<Self, InvalidInput> {
        let (first, rest) = first_word(line);
        if first.starts_with('/') {
            return Ok(Self::get(line));
        }
        if first == "GET" || (first == "get" && rest.starts_with('/')) {
            return Ok(Self::get(rest));
        }

        let (second, json) = first_word(rest);
        let value = match json {
            "" => Value::Null,
            _ => serde_json::from_str(json)
                .map_err(|error| invalid!("the text after the first two words is not JSON: {error}"))?,
        };
        if second.starts_with('/') {
            return Ok(Self::Send {
                method: first.to_ascii_uppercase(),
                path: second.to_owned(),
                body: value,
            });
        }
        Ok(Self::Call {
            called: format!("{first} {second}").parse()?,
            arguments: value,
        })
    }
}

fn first_word(text: &str) -> (&str, &str) {
    let (word, rest) = text.trim().split_once(char::is_whitespace).unwrap_or((text, ""));
    (word.trim(), rest.trim())
}

impl fmt::Display for RequestLine {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Get(path) => write!(out, "GET {path}"),
            Self::Send {
                method,
                path,
                body: Value::Null,
            } => write!(out, "{method} {path}"),
            Self::Send { method, path, body } => write!(out, "{method} {path} {body}"),
            Self::Call {
                called,
                arguments: Value::Null,
            } => write!(out, "{called}"),
            Self::Call { called, arguments } => write!(out, "{called} {arguments}"),
        }
    }
}

impl RequestLine {
    /// Returns the request for a path, whose first slash may be missing.
    pub fn get(path: &str) -> Self {
        Self::Get(format!("/{}", path.trim().trim_start_matches('/')))
    }

    /// Fails if a proposal lacks a value, which only the user knows.
    pub fn complete(self) -> Result<Self, InvalidInput> {
        if self.to_string().contains(REDACTED) {
            return Err(invalid!(
                "write a value in place of `{REDACTED}`; the node keeps none that may be secret"
            ));
        }
        Ok(self)
    }

    /// Returns its name in reports. Names are stored, so they have no tokens, query or arguments.
    pub fn name(&self) -> String {
        let route =
            |path: &str| crate::url::without_tokens(path.split('?').next().unwrap_or_default()).into_owned();
        match self {
            Self::Get(path) => format!("GET {}", route(path)),
            Self::Send { method, path, .. } => format!("{method} {}", route(path)),
            Self::Call { called, .. } => called.to_string(),
        }
    }

    /// Returns the option of `cleave compare` and `cleave load` that sends it, for a shell.
    pub fn option(&self) -> String {
        match self {
            Self::Get(path) => format!("--target {}", shell_word(path)),
            Self::Send { .. } => format!("--target {}", shell_word(&self.to_string())),
            Self::Call {
                called,
                arguments: Value::Null,
            } => format!("--call {called}"),
            Self::Call { called, arguments } => {
                format!("--call {called} {}", shell_word(&arguments.to_string()))
            }
        }
    }

    /// Returns the keys of its step in a scenario.
    fn step(&self) -> String {
        let http = |method: &str, path: &str| {
            format!(
                "method = {}, path = {}",
                quoted(method),
                quoted(&without_variables(path))
            )
        };
        let json = |value: &Value| match value {
            Value::Null => String::new(),
            _ => format!(", json = {}", quoted(&literal_json(value).to_string())),
        };
        match self {
            Self::Get(path) => http("GET", path),
            Self::Send { method, path, body } => http(method, path) + &json(body),
            Self::Call { called, arguments } => format!("call = \"{called}\"{}", json(arguments)),
        }
    }
}

/// Returns a scenario that sends these requests equally often.
pub fn scenario_for(requests: &[RequestLine]) -> String {
    let names = Vec::from_iter(requests.iter().map(RequestLine::name));
    let mut scenario = format!("name = {}\n", quoted(&names.join(", ")));
    for (index, (name, request)) in names.iter().zip(requests).enumerate() {
        let unique = match names[..index].iter().filter(|earlier| *earlier == name).count() {
            0 => name.clone(),
            earlier => format!("{name} ({})", earlier + 1),
        };
        let _ = writeln!(
            scenario,
            "\n[[operations]]\nname = {}\nsteps = [{{ {} }}]",
            quoted(&unique),
            request.step()
        );
    }
    scenario
}

/// Writes a string of TOML.
fn quoted(text: &str) -> String {
    let is_plain = !text.contains(|char: char| char == '\'' || char.is_control());
    if is_plain && text.contains('"') {
        return format!("'{text}'");
    }
    // A string of JSON is one of TOML too, except for this character.
    Value::from(text).to_string().replace('\u{7f}', "\\u007f")
}

fn without_variables(text: &str) -> String {
    text.replace('{', "{{").replace('}', "}}")
}

fn literal_json(value: &Value) -> Value {
    match value {
        Value::String(text) => without_variables(text).into(),
        Value::Array(values) => values.iter().map(literal_json).collect(),
        Value::Object(fields) => fields
            .iter()
            .map(|(name, value)| (name.clone(), literal_json(value)))
            .collect(),
        other => other.clone(),
    }
}

/// Returns true for the name of a request for a static file, such as `GET /site.css`.
pub fn is_static_file(name: &str) -> bool {
    const EXTENSIONS: [&str; 14] = [
        "css", "js", "mjs", "map", "svg", "png", "jpg", "jpeg", "webp", "avif", "gif", "ico", "woff2", "txt",
    ];
    let file = name.strip_prefix("GET ").and_then(|path| path.rsplit('/').next());
    let extension = file.and_then(|file| file.rsplit_once('.'));
    extension.is_some_and(|(_, extension)| EXTENSIONS.contains(&extension))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_read_as_people_type_them() {
        for (typed, line, option) in [
            (" /a?b=c d ", "GET /a?b=c d", "--target '/a?b=c d'"),
            ("post /a [1]", "POST /a [1]", "--target 'POST /a [1]'"),
            ("GET cart", "GET /cart", "--target /cart"),
            ("tax  rate", "tax rate", "--call tax rate"),
            (
                "tax add [1, \"a b\"]",
                "tax add [1,\"a b\"]",
                "--call tax add '[1,\"a b\"]'",
            ),
        ] {
            let request: RequestLine = typed.parse().unwrap();
            assert_eq!([request.to_string(), request.option()], [line, option]);
        }
    }

    #[test]
    fn wrong_lines_have_a_remedy() {
        for (typed, remedy) in [
            ("POST /cart a=b", "JSON"),
            ("tax.add", "such as"),
            ("a\" b", "such as"),
            ("tax add {", "JSON"),
        ] {
            let error = typed.parse::<RequestLine>().unwrap_err();
            assert!(error.reason.contains(remedy), "{typed}: {error}");
        }
    }

    #[test]
    fn path_has_no_variables_and_its_name_no_query() {
        assert_eq!(
            scenario_for(&[RequestLine::get(" a?key={c} ")]),
            "name = \"GET /a\"\n\n[[operations]]\nname = \"GET /a\"\nsteps = [{ method = \"GET\", path = \"/a?key={{c}}\" }]\n"
        );
    }

    #[test]
    fn static_files_are_known_by_their_extension() {
        assert!(is_static_file("GET /static/site.css"));
        for name in [
            "GET /",
            "POST /site.css",
            "GET /v1.css/cart",
            "GET /users/ann.smith",
        ] {
            assert!(!is_static_file(name), "{name}");
        }
    }
}
