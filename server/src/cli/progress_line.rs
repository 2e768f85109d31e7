//! `ProgressLine`: a line on standard error that each text replaces.

use std::io::{Write as _, stderr};

use cleave_report::format::truncated;
use unicode_width::UnicodeWidthStr;

use super::output::to_safe;

/// Columns of a terminal that does not tell its size.
const COLUMNS: usize = 80;

/// It is erased when it is dropped, so that a result or an error takes its place.
pub(super) struct ProgressLine {
    is_visible: bool,
    text: String,
}

impl ProgressLine {
    pub(super) fn new(is_visible: bool) -> Self {
        Self {
            is_visible,
            text: String::new(),
        }
    }

    pub(super) fn show(&mut self, text: &str) {
        // A line that wraps could not be replaced.
        let size = rustix::termios::tcgetwinsize(stderr())
            .ok()
            .filter(|size| size.ws_col > 0);
        let text = truncated(
            &to_safe(text),
            size.map_or(COLUMNS, |size| size.ws_col.into()) - 1,
        );

        if self.is_visible && text != self.text {
            let blank = " ".repeat(self.text.width());
            // The work goes on if nobody sees its progress.
            let _ = stderr().write_all(format!("\r{blank}\r{text}").as_bytes());
            self.text = text;
        }
    }
}

impl Drop for ProgressLine {
    fn drop(&mut self) {
        self.show("");
    }
}
