//! `Stack`: the functions that a handler was in, and their text for a trace.

use crate::names::{NO_NAMES, demangle};
use crate::{GuestException, Interpreter};

/// Most lines with functions.
const LINES_MAX: usize = 24;

/// Beginnings of the functions that only report a panic or an abort.
const REPORTING: [&str; 12] = [
    "__rustc::",
    "__rust_",
    "abort",
    "core::panicking::",
    "panic_abort::",
    "rust_begin_unwind",
    "rust_panic",
    "std::panicking::",
    "std::process::abort",
    "std::sys::",
    "std::rt::handle_rt_panic",
    "__assert_fail",
];

/// A function of a module.
#[derive(Debug, Clone, Copy)]
pub struct Frame<'n> {
    pub index: u32,
    pub symbol: Option<&'n str>,
}

/// The frames of a handler, the innermost first.
#[derive(Debug, Default)]
pub struct Stack<'n> {
    pub frames: Vec<Frame<'n>>,
    pub interpreter: Option<Interpreter>,
}

impl Frame<'_> {
    pub(crate) fn name(self) -> String {
        self.symbol
            .map_or_else(|| format!("function {}", self.index), demangle)
    }
}

impl Stack<'_> {
    /// Returns what the handler has printed about its exception, and the frames unless that has better ones.
    pub fn describe(&self, exception: Option<&GuestException>) -> String {
        let printed = exception.map(|exception| exception.stack.clone());
        let mut lines = Vec::from_iter(printed.filter(|text| !text.is_empty()));
        match self.interpreter {
            _ if exception.is_some_and(|exception| exception.has_frames) => {}
            Some(interpreter) => lines.push(interpreter.note()),
            None => lines.extend(self.lines()),
        }
        lines.join("\n")
    }

    fn lines(&self) -> Vec<String> {
        let names = Vec::from_iter(self.frames.iter().map(|frame| frame.name()));
        let is_own = |name: &String| !REPORTING.iter().any(|start| name.starts_with(start));
        let own = &names[names.iter().position(is_own).unwrap_or_default()..];

        let mut lines = Vec::from_iter(own.chunk_by(|a, b| a == b).map(|same| match same {
            [name] => format!("at {name}"),
            _ => format!("at {} (recursive)", same[0]),
        }));
        if lines.len() > LINES_MAX {
            lines.truncate(LINES_MAX);
            lines.push("…".to_owned());
        }

        let unnamed = self.frames.iter().filter(|frame| frame.symbol.is_none());
        lines.extend((2 * unnamed.count() > self.frames.len()).then(|| NO_NAMES.to_owned()));
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stack<'n>(symbols: &[&'n str]) -> Stack<'n> {
        let frame = |symbol: &&'n str| Frame {
            index: 7,
            symbol: Some(*symbol).filter(|symbol| !symbol.is_empty()),
        };
        Stack {
            frames: symbols.iter().map(frame).collect(),
            interpreter: Interpreter::find(|name| symbols.contains(&name)),
        }
    }

    fn exception(output: &str) -> Option<GuestException> {
        GuestException::find(&Vec::from_iter(output.lines().map(str::to_owned)))
    }

    #[test]
    fn stack_begins_with_the_function_that_has_panicked() {
        let panic = "thread 'main' panicked at src/lib.rs:9:5:\nno price";
        let frames = stack(&[
            "abort",
            "core::panicking::panic_fmt",
            "price",
            "sum",
            "sum",
            "sum",
            "handle",
        ]);
        assert_eq!(
            frames.describe(exception(panic).as_ref()),
            format!("{panic}\nat price\nat sum (recursive)\nat handle")
        );
    }

    #[test]
    fn interpreter_shows_its_traceback_or_says_why_it_has_none() {
        let traceback =
            "Traceback (most recent call last):\n  File \"app.py\", line 7, in greet\nKeyError: 1";
        let frames = stack(&["abort", "_PyEval_EvalFrameDefault"]);
        assert_eq!(frames.describe(exception(traceback).as_ref()), traceback);
        assert!(
            frames
                .describe(None)
                .starts_with("The handler runs in an interpreter for Python")
        );
    }

    #[test]
    fn stripped_module_is_named_as_such() {
        assert_eq!(stack(&[""]).describe(None), format!("at function 7\n{NO_NAMES}"));
        assert_eq!(Stack::default().describe(None), "");
    }
}
