//! Output of the commands: aligned tables, durations and sizes for people, JSON for scripts.
//!
//! Invariants: no control character of a name or message reaches the terminal, and escaping does not change JSON
//! values.

use std::io::Write;

use cleave_core::text::{escape, escape_json, escape_lines};
use common::address::Address;
use jiff::Timestamp;
use jiff::tz::{Offset, TimeZone};
use protocol::readable::readable;
use serde::Serialize;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use unicode_width::{UnicodeWidthChar as _, UnicodeWidthStr as _};

pub(super) use protocol::format::{duration, size};

use super::client::SERVER_VARIABLE;
use super::error::Error;

/// Maximum cell width in columns that affects the column width. Longer cells overflow their column.
const CELL_CHARS_MAX: usize = 100;

/// Writes text to standard output.
pub(super) fn print(text: &str) -> Result<(), Error> {
    write(&escape_lines(text))
}

/// Writes serialized JSON to standard output.
pub(super) fn print_json_text(json: &str) -> Result<(), Error> {
    write(&escape_json(json))
}

/// Writes a value as indented JSON to standard output.
pub(super) fn print_json(value: &impl Serialize) -> Result<(), Error> {
    let json = serde_json::to_string_pretty(value).map_err(|error| Error::Failed(error.to_string()))?;
    print_json_text(&format!("{json}\n"))
}

/// Writes to standard output. A closed pipe, as with `| head`, is not an error.
fn write(text: &str) -> Result<(), Error> {
    let mut stdout = std::io::stdout().lock();
    let written = stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush());
    match written {
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(()),
        written => {
            written.map_err(|error| Error::Failed(format!("cannot write to standard output: {error}")))
        }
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

/// Writes a line to standard error. Errors are ignored, because there is no other place to report them.
pub(super) fn eprint_line(line: &str) {
    let line = format!("{}\n", to_safe(line));
    let _ = std::io::stderr().write_all(line.as_bytes());
}

/// Escapes an error for the terminal, and hides the secrets of URLs that were given as arguments or as the server.
pub(super) fn to_safe(text: &str) -> String {
    let given = std::env::args_os().chain(std::env::var_os(SERVER_VARIABLE));
    let hidden = given.fold(text.to_owned(), |text, argument| {
        let argument = argument.to_string_lossy();
        // The URL of `--server=URL` is repeated without its option.
        let value = argument
            .split_once('=')
            .filter(|(option, _)| option.starts_with('-'));
        let value = value.map_or(&*argument, |(_, value)| value);
        if value.contains("://") {
            Address::new(value).hide_secrets(&text)
        } else {
            text
        }
    });
    escape_lines(&hidden).to_string()
}

/// Table with a heading. Each column is as wide as its widest cell.
pub(super) struct Table {
    rows: Vec<Vec<String>>,
    /// Indices of right-aligned columns.
    right_aligned: &'static [usize],
}

impl Table {
    pub(super) fn new(heading: &[&str], right: &'static [usize]) -> Self {
        Self {
            rows: vec![heading.iter().map(|cell| (*cell).to_owned()).collect()],
            right_aligned: right,
        }
    }

    pub(super) fn row(&mut self, cells: impl IntoIterator<Item = String>) {
        let cells = cells.into_iter().map(|cell| escape(&cell).into_owned());
        self.rows.push(cells.collect());
    }

    pub(super) fn render(&self) -> String {
        let columns = self.rows.iter().map(Vec::len).max().unwrap_or(0);
        let width = |column: usize| {
            self.rows
                .iter()
                .filter_map(|row| row.get(column))
                .map(|cell| cell.width())
                .filter(|chars| *chars <= CELL_CHARS_MAX)
                .max()
                .unwrap_or(0)
        };
        let widths: Vec<usize> = (0..columns).map(width).collect();
        let mut text = String::new();
        for row in &self.rows {
            let cells = row
                .iter()
                .zip(&widths)
                .enumerate()
                .map(|(column, (cell, width))| {
                    let pad = " ".repeat(width.saturating_sub(cell.width()));
                    if self.right_aligned.contains(&column) {
                        format!("{pad}{cell}")
                    } else {
                        format!("{cell}{pad}")
                    }
                });
            let line = cells.collect::<Vec<_>>().join("  ");
            text.push_str(line.trim_end());
            text.push('\n');
        }
        text
    }

    /// Returns the table, and the notes below it if there are any.
    pub(super) fn render_with_notes(&self, notes: &str) -> String {
        match notes {
            "" => self.render(),
            notes => format!("{}\n{notes}", self.render()),
        }
    }
}

/// Formats a time in ms since the Unix epoch in the local time zone: `2026-11-22T17:30:00.000+08:00`, or with `Z` in
/// UTC.
pub(super) fn time(unix_ms: i64) -> String {
    // Unit tests must not depend on the machine.
    let zone = if cfg!(test) { TimeZone::UTC } else { TimeZone::system() };
    time_in(&zone, unix_ms)
}

fn time_in(zone: &TimeZone, unix_ms: i64) -> String {
    let time = Timestamp::from_millisecond(unix_ms.max(0)).unwrap_or(Timestamp::MAX);
    match zone.to_offset(time) {
        offset if offset == Offset::UTC => format!("{time:.3}"),
        offset => format!("{:.3}", time.display_with_offset(offset)),
    }
}

/// Returns a log line or an error of a handler for display in one line.
pub(super) fn log_text(text: &str) -> String {
    escape(&readable(text)).into_owned()
}

/// Shortens a text to a number of terminal columns, and marks the cut with `…`.
pub(super) fn shortened(text: &str, columns_max: usize) -> String {
    let mut columns = 0;
    let cut = text.char_indices().find(|(_, character)| {
        columns += character.width().unwrap_or(1);
        columns > columns_max
    });
    cut.map_or_else(|| text.to_owned(), |(at, _)| format!("{}…", &text[..at]))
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
    fn tables_are_aligned_by_characters() {
        let mut table = Table::new(&["NAME", "TIME", "NOTE"], &[1]);
        table.row(["catalog".into(), "12.3 µs".into(), "x".into()]);
        table.row(["ad".into(), "5 ns".into(), String::new()]);
        table.row(["库存".into(), "6 ns".into()]);
        assert_eq!(
            table.render(),
            "NAME        TIME  NOTE\ncatalog  12.3 µs  x\nad          5 ns\n库存        6 ns\n"
        );
    }

    #[test]
    fn cells_are_single_line_with_bounded_width() {
        let mut table = Table::new(&["NAME", "TIME"], &[]);
        table.row(["a\n\x1b[2Jb".into(), "1 ns".into()]);
        table.row(["x".repeat(CELL_CHARS_MAX + 1), "2 ns".into()]);
        let wide = "x".repeat(CELL_CHARS_MAX + 1);
        assert_eq!(
            table.render(),
            format!("NAME           TIME\na\\n\\u{{1b}}[2Jb  1 ns\n{wide}  2 ns\n")
        );
    }

    #[test]
    fn times_name_their_offset() {
        let zone = TimeZone::get("Asia/Shanghai").unwrap();
        assert_eq!(time_in(&zone, 1_795_339_800_000), "2026-11-22T17:30:00.000+08:00");
    }

    #[test]
    fn wide_characters_count_twice_when_text_is_shortened() {
        assert_eq!(shortened("a茶壶", 5), "a茶壶");
        assert_eq!(shortened("a茶壶", 4), "a茶…");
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
            enum_name(&protocol::api::handlers::Remotability::LocalOnly),
            "local-only"
        );
        assert_eq!(list(Vec::<String>::new()), "-");
    }
}
