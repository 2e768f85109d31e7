//! Finds the last error of JavaScript, with its causes and all lines of its message.
//!
//! SpiderMonkey prints the error, `Stack:` and the stack. Other engines print the stack with `at` below the error.

use cleave_protocol::stack_text::is_frame;

use super::{GuestException, is_note, is_rust_panic};

const UNHANDLED: &str = "Promise rejected but never handled: ";
const CAUSE: &str = "Caused by: ";

pub(super) fn find(lines: &[&str]) -> Option<GuestException> {
    let mut errors = (1..lines.len()).rev().filter_map(|at| error_above(lines, at));
    let start = errors.find(|start| !lines[*start].starts_with(CAUSE))?;

    let rest = lines[start + 1..].iter();
    let length = rest
        .take_while(|line| !is_note(line) && !is_rust_panic(line))
        .count();
    let message = lines[start].strip_prefix(UNHANDLED).unwrap_or(lines[start]);
    Some(GuestException::new(message, &lines[start..=start + length]))
}

/// Returns the first line of an error, if its stack begins at this line.
fn error_above(lines: &[&str], stack: usize) -> Option<usize> {
    let is_first_frame = lines[stack].starts_with("    at ") && !is_call(lines[stack - 1]);
    if lines[stack] != "Stack:" && !is_first_frame {
        return None;
    }

    let mut message = (0..stack)
        .rev()
        .take_while(|at| !is_call(lines[*at]) && lines[*at] != "Stack:");
    let unnamed = Some(stack - 1).filter(|last| !is_frame(lines[*last]));
    message.find(|at| names_error(lines[*at])).or(unnamed)
}

/// Returns true for a line of a stack, in either form.
fn is_call(line: &str) -> bool {
    is_frame(line) && (line.trim_start().starts_with("at ") || line.contains('@'))
}

fn names_error(line: &str) -> bool {
    let name = line.split_once(':').map_or(line, |(name, _)| name);
    let is_class = !name.contains(' ') && (name.ends_with("Error") || name.ends_with("Exception"));
    is_class || line.starts_with(UNHANDLED) || line.starts_with(CAUSE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stack_is_what_the_engine_has_printed() {
        for printed in [
            "Error: no rate\nStack:\n  a@a.js:1:1\nCaused by: no answer\nfrom the bank\nStack:\n  b@b.js:2:1",
            "Error: no rate\nfor CHF\n  on Sunday\n    at a (a.js:1:1)\n    at main (a.js:9:1)",
            "Error: no rate\n    at a (a.js:1:1)\nCaused by: TypeError: x\ny\n    at b (b.js:2:1)",
            "Error: no rate\n    at a (a.js:1:1) {\n  [cause]: TypeError: x\n      at b (b.js:2:1)\n}",
        ] {
            let output = format!("TypeError: old\n    at old (a.js:5:1)\nloading\n{printed}");
            let found = GuestException::find(&output.as_str().into()).unwrap();
            assert_eq!(
                (found.message.as_str(), found.stack.as_str()),
                ("Error: no rate", printed)
            );
        }
    }
}
