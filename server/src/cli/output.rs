//! Output of the commands: times, durations and sizes for people, JSON for scripts.
//!
//! Invariants: no control character of a name or message reaches the terminal, and escaping does not change JSON
//! values.

use std::cmp::Reverse;
use std::fmt::Display;
use std::io::Write;

use cleave_common::address::Address;
use cleave_common::text::{escape, escape_json, escape_lines};
use cleave_load_model::secrets::url_has_secret;
use cleave_protocol::readable::readable;
use jiff::Timestamp;
use jiff::tz::{Offset, TimeZone};
use serde::Serialize;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

pub(super) use cleave_common::output_file::{write_file, write_with_folders};
pub(super) use cleave_protocol::format::{duration, size};
pub(super) use cleave_report::format::truncated;

pub(super) use super::table::Table;

use super::client::SERVER_VARIABLE;
use super::error::{Error, failed};
use super::load::is_whole_request;

/// Writes text to standard output.
pub(super) fn print(text: &str) -> Result<(), Error> {
    write(escape_lines(text).as_bytes())
}

/// Writes serialized JSON to standard output.
pub(super) fn print_json_text(json: &str) -> Result<(), Error> {
    write(escape_json(json).as_bytes())
}

/// Writes a value as indented JSON to standard output.
pub(super) fn print_json(value: &impl Serialize) -> Result<(), Error> {
    let json = serde_json::to_string_pretty(value).map_err(Error::failed)?;
    print_json_text(&format!("{json}\n"))
}

/// Writes a value as one line of JSON to standard output, for commands that print a stream.
pub(super) fn print_json_line(value: &impl Serialize) -> Result<(), Error> {
    let json = serde_json::to_string(value).map_err(Error::failed)?;
    print_json_text(&format!("{json}\n"))
}

/// Writes bytes to standard output as they are. A closed pipe, as with `| head`, is not an error.
pub(super) fn write(bytes: &[u8]) -> Result<(), Error> {
    let mut stdout = std::io::stdout().lock();
    let written = stdout.write_all(bytes).and_then(|()| stdout.flush());
    match written {
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(()),
        written => written.map_err(|error| failed!("cannot write to standard output: {error}")),
    }
}

/// Completes when the reader of standard output is gone. Never completes if that is impossible, as with a file.
#[expect(unsafe_code, reason = "standard output is watched, not owned")]
pub(super) async fn stdout_closed() {
    // SAFETY: nothing in this process closes standard output, so the file descriptor stays valid.
    let stdout = unsafe { AsyncFd::register_with_interest(std::io::stdout(), Interest::ERROR) };
    if let Ok(stdout) = stdout
        && stdout.ready(Interest::ERROR).await.is_ok()
    {
        return;
    }
    std::future::pending().await
}

/// Writes a remark on the output to standard error, unless the reader of that output is gone.
pub(super) fn eprint_footer(text: &str) {
    use rustix::event::{PollFd, PollFlags, Timespec, poll};

    let stdout = std::io::stdout();
    let mut watched = [PollFd::new(&stdout, PollFlags::ERR)];
    if !text.is_empty() && poll(&mut watched, Some(&Timespec::default())) == Ok(0) {
        eprint_line(text);
    }
}

/// Writes a line to standard error. Errors are ignored, because there is no other place to report them.
pub(super) fn eprint_line(line: &str) {
    let line = format!("{}\n", to_safe(line));
    let _ = std::io::stderr().write_all(line.as_bytes());
}

/// Escapes an error for the terminal, and hides the secrets of URLs that were given as arguments or as the server.
pub(super) fn to_safe(text: &str) -> String {
    hide_given(text, |_| false)
}

/// Does the same for an error of the parser. It leaves out each URL or request that may have a secret as a whole, because
/// the parts of a malformed one cannot be told apart.
pub(super) fn parser_error(error: &clap::Error) -> String {
    hide_given(&error.to_string(), |value| {
        is_whole_request(value) || has_query(value) || (value.contains(['/', '=']) && url_has_secret(value))
    })
}

/// `-?` has none.
fn has_query(value: &str) -> bool {
    value.split_once('?').is_some_and(|(_, query)| !query.is_empty())
}

fn hide_given(text: &str, is_left_out: fn(&str) -> bool) -> String {
    let mut values: Vec<String> = given_values().collect();
    // One argument can be a part of another.
    values.sort_by_key(|value| Reverse(value.len()));

    let hidden = values.iter().fold(text.to_owned(), |text, value| {
        if is_left_out(value) {
            text.replace(value, "…")
        } else if value.contains("://") {
            Address::new(value).hide_secrets(&text)
        } else {
            text
        }
    });
    escape_lines(&hidden).to_string()
}

/// Returns the arguments and the server of the environment, as errors repeat them.
fn given_values() -> impl Iterator<Item = String> {
    let given = std::env::args_os().chain(std::env::var_os(SERVER_VARIABLE));
    given.map(|argument| {
        let argument = argument.to_string_lossy();
        // The URL of `--server=URL` is repeated without its option.
        argument
            .split_once('=')
            .filter(|(option, _)| option.starts_with('-'))
            .map_or(&*argument, |(_, value)| value)
            .to_owned()
    })
}

/// Formats a value that can be missing.
pub(super) fn or_dash(value: Option<impl Display>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// Returns `prefix` and the value, or an empty text if there is no value.
pub(super) fn prefixed(prefix: &str, value: Option<impl Display>) -> String {
    value.map_or_else(String::new, |value| format!("{prefix}{value}"))
}

/// Formats a time in ms since the Unix epoch in the local time zone: `2026-11-22T17:30:00.000+08:00`, or with `Z` in
/// UTC.
pub(super) fn time(unix_ms: i64) -> String {
    time_in(&local_zone(), unix_ms)
}

/// Returns the zone in which commands print and read times.
pub(super) fn local_zone() -> TimeZone {
    // Unit tests must not depend on the machine.
    if cfg!(test) { TimeZone::UTC } else { TimeZone::system() }
}

fn time_in(zone: &TimeZone, unix_ms: i64) -> String {
    let time = Timestamp::from_millisecond(unix_ms.max(0)).unwrap_or(Timestamp::MAX);
    match zone.to_offset(time) {
        offset if offset == Offset::UTC => format!("{time:.3}"),
        offset => format!("{:.3}", time.display_with_offset(offset)),
    }
}

/// Formats the time from one moment to another, or 0 ms if the second is earlier.
pub(super) fn time_between(from_unix_ms: i64, to_unix_ms: i64) -> String {
    cleave_protocol::format::age(to_unix_ms.saturating_sub(from_unix_ms).max(0).unsigned_abs())
}

/// Returns a log line or an error of a handler for display in one line.
pub(super) fn log_text(text: &str) -> String {
    escape(&readable(text)).into_owned()
}

/// Joins names with commas. Returns `-` if there are none.
pub(super) fn list(names: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let names: Vec<String> = names.into_iter().map(|name| name.as_ref().to_owned()).collect();
    if names.is_empty() { "-".to_owned() } else { names.join(", ") }
}

/// Returns the name of an enum value in the API's JSON, e.g. `local-only`.
pub(super) fn enum_name(value: &impl Serialize) -> String {
    match serde_json::to_value(value) {
        Ok(serde_json::Value::String(word)) => word,
        _ => "-".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_name_their_offset() {
        let zone = TimeZone::get("Asia/Shanghai").unwrap();
        assert_eq!(time_in(&zone, 1_795_339_800_000), "2026-11-22T17:30:00.000+08:00");
    }

    #[test]
    fn wide_characters_count_twice_when_text_is_shortened() {
        assert_eq!(truncated("a茶壶", 5), "a茶壶");
        assert_eq!(truncated("a茶壶", 4), "a茶…");
    }

    #[test]
    fn log_text_is_readable_and_safe() {
        let line = "\x1b[32mINFO\x1b[0m /%E8%8C%B6%C2%9B\x1b[2J";
        assert_eq!(log_text(line), "INFO /茶%C2%9B\\u{1b}[2J");
    }

    #[test]
    fn every_time_can_be_formatted() {
        assert_eq!(time(1_795_339_800_000), "2026-11-22T09:30:00.000Z");
        assert_eq!(time(i64::MIN), "1970-01-01T00:00:00.000Z");
        assert_eq!(time(i64::MAX), "9999-12-30T22:00:00.999Z");
    }

    #[test]
    fn enum_names_match_the_api() {
        assert_eq!(
            enum_name(&cleave_protocol::api::handlers::Remotability::LocalOnly),
            "local-only"
        );
        assert_eq!(list(Vec::<String>::new()), "-");
    }
}
