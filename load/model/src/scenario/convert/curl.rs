//! Reads the requests of `curl` commands. An option that is not known to leave the request unchanged is an error.

use std::collections::VecDeque;

use cleave_common::toml_document::Problem;
use cleave_protocol::{InvalidInput, invalid};

use super::shell::{self, Command};
use super::{Body, Field, Headers, Recorded, VARIABLE_MARK};

/// Options with a value that change the request, each with its letter.
const OPTIONS: [(&str, char); 17] = [
    ("request", 'X'),
    ("header", 'H'),
    ("data", 'd'),
    ("form", 'F'),
    ("upload-file", 'T'),
    ("user", 'u'),
    ("cookie", 'b'),
    ("user-agent", 'A'),
    ("referer", 'e'),
    ("data-raw", ' '),
    ("data-binary", ' '),
    ("data-ascii", ' '),
    ("data-urlencode", ' '),
    ("json", ' '),
    ("form-string", ' '),
    ("oauth2-bearer", ' '),
    ("url", ' '),
];
/// Letters and names of options that do not change the request, without and with a value.
const IGNORED_FLAGS: (&str, &str) = (
    "sSkviLfNO46#",
    "silent show-error insecure verbose include location fail fail-with-body no-buffer remote-name compressed \
     http1.1 http2 http3 no-progress-meter progress-bar path-as-is basic ipv4 ipv6",
);
const IGNORED_OPTIONS: (&str, &str) = (
    "omwcxD",
    "output max-time write-out cookie-jar proxy dump-header connect-timeout retry retry-delay cacert resolve max-redirs",
);

/// Returns a header that stands for a user and a password. The scenario reads it from the environment in any case, so
/// its text only has to tell logins apart.
pub(super) fn basic_login(login: &str) -> String {
    format!("Basic login:{}", login.replace(VARIABLE_MARK, "$"))
}

/// Returns the requests of all `curl` commands of a script.
pub(super) fn parse(text: &str, notes: &mut Vec<String>) -> Result<Vec<Recorded>, Problem> {
    let is_curl = |command: &Command| {
        ["curl", "curl.exe"].contains(&command[0].1.rsplit('/').next().unwrap_or_default())
    };
    let (commands, others): (Vec<_>, Vec<_>) = shell::commands(text)?.into_iter().partition(is_curl);
    if commands.is_empty() {
        let reason = "neither a HAR file nor `curl` commands; begin each command with `curl`";
        return Err(Problem::new(
            others.first().map_or(1, |command| command[0].0),
            reason.to_owned(),
        ));
    }
    for command in &others {
        if command[0].1.starts_with('-') {
            let reason = "an option stands outside of a command; end the line before with `\\`";
            return Err(Problem::new(command[0].0, reason.to_owned()));
        }
    }
    if let Some(first) = others.first() {
        notes.push(format!(
            "left out commands other than `curl`: {}, the first in line {}",
            others.len(),
            first[0].0
        ));
    }
    commands.into_iter().map(request).collect()
}

fn request(command: Command) -> Result<Recorded, Problem> {
    let first_line = command[0].0;
    let mut words: VecDeque<_> = command.into_iter().skip(1).collect();
    let mut curl = Curl::default();
    while let Some((line, word)) = words.pop_front() {
        let mut next = || words.pop_front().map(|(_, value)| value);
        curl.argument(&word, &mut next)
            .map_err(|error| Problem::new(line, error.reason))?;
    }
    curl.finish()
        .map_err(|error| Problem::new(first_line, error.reason))
}

/// The options of one command.
#[derive(Debug, Default)]
struct Curl {
    urls: Vec<String>,
    method: Option<String>,
    /// The method that follows from other options.
    implied_method: Option<&'static str>,
    /// True if the data belongs in the query.
    is_get: bool,
    /// True if a backslash in the URL escapes no bracket or brace.
    is_glob_off: bool,
    headers: Headers,
    media_type: Option<&'static str>,
    data: Vec<String>,
    fields: Vec<(String, Field)>,
    file: Option<String>,
}

impl Curl {
    /// Reads a URL, a long option, or a group of letters. `next` returns the next word.
    fn argument(&mut self, word: &str, next: &mut dyn FnMut() -> Option<String>) -> Result<(), InvalidInput> {
        let missing = |name: &str| invalid!("the option `{name}` has no value; add one");
        let unknown = |name: &str| invalid!("the option `{name}` of curl cannot be converted; remove it");
        let has = |names: &str, name: &str| names.split_whitespace().any(|known| known == name);
        if let Some(name) = word.strip_prefix("--") {
            return match name {
                "get" => self.argument("-G", next),
                "globoff" => self.argument("-g", next),
                "head" => self.argument("-I", next),
                _ if has(IGNORED_FLAGS.1, name) => Ok(()),
                _ if has(IGNORED_OPTIONS.1, name) || OPTIONS.iter().any(|option| option.0 == name) => {
                    self.option(name, next().ok_or_else(|| missing(word))?)
                }
                _ => Err(unknown(word.split('=').next().unwrap_or_default())),
            };
        }
        let Some(letters) = word.strip_prefix('-') else {
            return self.option("url", word.to_owned());
        };
        for (at, letter) in letters.char_indices() {
            let name = OPTIONS
                .iter()
                .find(|option| option.1 == letter)
                .map(|option| option.0);
            match letter {
                'G' => self.is_get = true,
                'g' => self.is_glob_off = true,
                'I' => self.implied_method = Some("HEAD"),
                _ if IGNORED_FLAGS.0.contains(letter) => {}
                _ if name.is_some() || IGNORED_OPTIONS.0.contains(letter) => {
                    let joined = Some(letters[at + 1..].to_owned()).filter(|value| !value.is_empty());
                    let value = joined.or_else(next).ok_or_else(|| missing(word))?;
                    return self.option(name.unwrap_or_default(), value);
                }
                _ => return Err(unknown(&format!("-{letter}"))),
            }
        }
        Ok(())
    }

    fn option(&mut self, name: &str, value: String) -> Result<(), InvalidInput> {
        let file = value.strip_prefix('@').map(str::to_owned);
        match name {
            "url" => self.urls.push(value),
            "request" => self.method = Some(value),
            "header" => {
                let header = value
                    .split_once(':')
                    .or_else(|| Some((value.strip_suffix(';')?, "")));
                let (name, value) = header.ok_or("a header has no colon; write `-H 'Name: value'`")?;
                self.headers
                    .0
                    .push((name.trim().to_owned(), value.trim().to_owned()));
            }
            "referer" | "user-agent" => self.headers.or_insert(name, &value),
            "user" => self.headers.or_insert("Authorization", &basic_login(&value)),
            "oauth2-bearer" => self
                .headers
                .or_insert("Authorization", &format!("Bearer {value}")),
            // Without `=`, the value names a file with the cookies of earlier responses. Users keep those anyway.
            "cookie" if value.contains('=') => self.headers.or_insert("Cookie", &value),
            "upload-file" => (self.file, self.implied_method) = (Some(value), Some("PUT")),
            "form" | "form-string" => {
                let (field, text) = value
                    .split_once('=')
                    .ok_or("a form field has no `=`; write `-F name=value`")?;
                let unquoted =
                    |text: &str| match text.strip_prefix('"').and_then(|text| text.strip_suffix('"')) {
                        Some(text) => unescaped(text, "\"\\"),
                        None => text.to_owned(),
                    };
                let value = match (name, text.strip_prefix('@')) {
                    ("form", Some(file)) => Field::File(unquoted(file.split(';').next().unwrap_or_default())),
                    ("form", None) if text.starts_with('<') => {
                        return Err(invalid!("a field reads a file with `<`; write its value"));
                    }
                    ("form", None) => Field::Text(unquoted(text.split(";type=").next().unwrap_or_default())),
                    _ => Field::Text(text.to_owned()),
                };
                self.fields.push((field.to_owned(), value));
            }
            "data-urlencode" => {
                let (field, text) = value
                    .split_once('=')
                    .ok_or("write `--data-urlencode name=value`")?;
                self.data.push(
                    form_urlencoded::Serializer::new(String::new())
                        .append_pair(field, text)
                        .finish(),
                );
            }
            "data" | "data-binary" | "data-ascii" | "json" if file.is_some() => self.file = file,
            "data" | "data-binary" | "data-ascii" | "json" | "data-raw" => self.data.push(value),
            _ => {}
        }
        if name == "json" {
            self.media_type = Some("application/json");
        }
        Ok(())
    }

    fn finish(self) -> Result<Recorded, InvalidInput> {
        let [url] = self.urls.as_slice() else {
            return Err(invalid!(
                "a command must have exactly one URL; put values with spaces in quotes"
            ));
        };
        let data = self.data.join("&");
        let body = match (
            self.file,
            self.data.is_empty() || self.is_get,
            self.fields.is_empty(),
        ) {
            (None, true, true) => Body::None,
            (None, false, true) => Body::Text(data.clone()),
            (None, true, false) => Body::Multipart(self.fields),
            (Some(file), true, true) if file != "-" => Body::File(file),
            _ => {
                return Err(invalid!(
                    "the body has several sources, or is standard input; give it as one string or one file"
                ));
            }
        };
        let has_body = !matches!(body, Body::None);
        let implied = self
            .implied_method
            .unwrap_or(if has_body { "POST" } else { "GET" });
        let url = unescaped(url, if self.is_glob_off { "" } else { "[]{}" });
        let mut recorded = Recorded {
            is_from_shell: true,
            ..Recorded::new(self.method.as_deref().unwrap_or(implied), &url)
        };
        if self.is_get && !data.is_empty() {
            recorded.path = format!(
                "{}{}{data}",
                recorded.path,
                if recorded.path.contains('?') { '&' } else { '?' }
            );
        }
        if recorded.method.parse::<http::Method>().is_err() {
            return Err(invalid!("the method is not one word; write it as in `-X POST`"));
        }
        recorded.headers.0.extend(self.headers.0);
        if let Some(media_type) = self.media_type {
            recorded.headers.or_insert("Content-Type", media_type);
            recorded.headers.or_insert("Accept", media_type);
        }
        if has_body && self.implied_method.is_none() && recorded.headers.get("content-type").is_none() {
            let usual = if data.starts_with(['{', '[']) {
                recorded.note = Some("JSON is sent as `application/json`, although curl calls it a form");
                "application/json"
            } else {
                "application/x-www-form-urlencoded"
            };
            recorded.headers.or_insert("Content-Type", usual);
        }
        match body {
            Body::Text(text) => recorded.set_text(text),
            body => recorded.body = body,
        }
        Ok(recorded)
    }
}

/// Removes the backslash before each of the `escaped` characters.
fn unescaped(text: &str, escaped: &str) -> String {
    let unescape = |text: String, char: char| text.replace(&format!("\\{char}"), &char.to_string());
    escaped.chars().fold(text.to_owned(), unescape)
}
