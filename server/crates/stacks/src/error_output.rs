//! `ErrorOutput`: the last lines that a call has printed on stderr, in which its exception is searched.
//!
//! A long traceback or message loses its middle while it is printed, so that its first line stays within the limit.

use std::collections::VecDeque;

use cleave_protocol::stack_text::{gap, is_frame, lines_in};

use crate::exception::begins_exception;

/// Most lines in all. Their writer limits their length.
const LINES_MAX: usize = 1_024;
/// The lines that each end of a run of frames, or of other lines, keeps.
const RUN_END_LINES: usize = 64;

/// The lines of one call, blank ones too.
#[derive(Debug, Default)]
pub struct ErrorOutput {
    lines: VecDeque<String>,
    /// The number of last lines that are of one kind.
    run: usize,
}

impl ErrorOutput {
    pub fn push(&mut self, line: &str) {
        let is_same_kind = self
            .lines
            .back()
            .is_some_and(|last| is_frame(last) == is_frame(line));
        self.run = if is_same_kind && !begins_exception(line) { self.run + 1 } else { 1 };
        self.lines.push_back(line.to_owned());

        if self.run > 2 * RUN_END_LINES + 1 {
            self.run -= 1;
            let mark = self.lines.len() - RUN_END_LINES - 2;
            let dropped = self.lines.remove(mark + 1).map_or(0, |line| lines_in(&line));
            self.lines[mark] = gap(lines_in(&self.lines[mark]) + dropped);
        }
        if self.lines.len() > LINES_MAX {
            self.lines.pop_front();
        }
    }

    pub(crate) fn lines(&self) -> Vec<&str> {
        self.lines.iter().map(String::as_str).collect()
    }
}

#[cfg(test)]
impl From<&str> for ErrorOutput {
    fn from(text: &str) -> Self {
        let mut output = Self::default();
        text.lines().for_each(|line| output.push(line));
        output
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::GuestException;

    #[test]
    fn traceback_of_any_depth_is_found_between_other_output() {
        let noise = "INFO loading\n".repeat(5_000);
        for depth in [1, 64, 65, 5_000] {
            let frame = |at| format!("  File \"app.py\", line 7, in step_{at}\n    step()\n");
            let frames = String::from_iter((1..=depth).map(frame));
            let text = format!("{noise}Traceback (most recent call last):\n{frames}KeyError: 1\n{noise}");

            let found = GuestException::find(&text.as_str().into()).unwrap();
            assert_eq!(found.message, "KeyError: 1");
            assert!(found.stack.contains("step_1\n") && found.stack.contains(&format!("step_{depth}\n")));
            assert_eq!(found.stack.lines().map(lines_in).sum::<usize>(), 2 * depth + 2);
        }
    }

    #[test]
    fn number_of_lines_is_limited() {
        assert_eq!(
            ErrorOutput::from("a\n b\n".repeat(5_000).as_str()).lines.len(),
            LINES_MAX
        );
    }
}
