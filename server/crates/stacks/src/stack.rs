//! `Stack`: the functions that a handler was in, and their text for a trace.

use cleave_protocol::stack_text::shorten;

use crate::names::{NO_NAMES, demangle};
use crate::{GuestException, Interpreter, Place, Places};

/// The modules whose functions only report a panic or an abort.
const REPORTING_MODULES: [&str; 5] = [
    "__rustc",
    "core::panicking",
    "panic_abort",
    "std::panicking",
    "std::sys",
];
/// Other functions that do.
const REPORTING_FUNCTIONS: [&str; 12] = [
    "__abort_message",
    "__assert_fail",
    "__rust_abort",
    "__rust_alloc_error_handler",
    "__rust_start_panic",
    "abort",
    "abort_message",
    "rust_begin_unwind",
    "rust_panic",
    "rust_panic_with_hook",
    "std::process::abort",
    "std::rt::handle_rt_panic",
];
/// The last line of a stack that is too deep to be captured whole.
const INCOMPLETE: &str = "… further callers are not known …";

/// A function of a module.
#[derive(Debug, Clone, Copy)]
pub struct Frame<'n> {
    pub index: u32,
    pub symbol: Option<&'n str>,
    /// The offset of its current instruction in the component.
    pub offset: Option<usize>,
}

/// The frames of a handler, the innermost first.
#[derive(Debug, Default)]
pub struct Stack<'n> {
    pub frames: Vec<Frame<'n>>,
    /// True if the outermost frames may be missing.
    pub is_incomplete: bool,
    pub interpreter: Option<Interpreter>,
}

/// A function of the source code, with its file and line.
#[derive(PartialEq)]
struct Call {
    function: String,
    line: Option<String>,
}

impl Frame<'_> {
    pub(crate) fn name(self) -> String {
        self.symbol
            .map_or_else(|| format!("function {}", self.index), demangle)
    }

    /// Returns the functions of the source code that it stands for, the innermost first.
    fn calls(self, places: &Places) -> Vec<Call> {
        let call = |place: &Place| Call {
            function: place.inlined.clone().unwrap_or_else(|| self.name()),
            line: place.line.clone(),
        };
        match self.offset.and_then(|offset| places.get(&offset)) {
            Some(places) if !places.is_empty() => places.iter().map(call).collect(),
            _ => vec![call(&Place::default())],
        }
    }
}

impl Call {
    fn is_reporting(&self) -> bool {
        // Some linkers keep the hash of a crate in brackets.
        let is_in = |module: &&str| {
            let rest = self.function.strip_prefix(module);
            rest.is_some_and(|rest| rest.starts_with("::") || rest.starts_with('['))
        };
        REPORTING_FUNCTIONS.contains(&self.function.as_str()) || REPORTING_MODULES.iter().any(is_in)
    }

    fn describe(&self, is_recursive: bool) -> String {
        let function = &self.function;
        match (&self.line, is_recursive) {
            (Some(line), true) => format!("at {function} ({line}, recursive)"),
            (Some(line), false) => format!("at {function} ({line})"),
            (None, true) => format!("at {function} (recursive)"),
            (None, false) => format!("at {function}"),
        }
    }
}

impl Stack<'_> {
    /// Returns what the handler has printed about its exception, and the frames unless that has better ones.
    /// `find_places` is called only if they are shown.
    pub fn describe(
        &self,
        exception: Option<&GuestException>,
        find_places: impl FnOnce(&[usize]) -> Places,
    ) -> String {
        let printed = exception.map(|exception| exception.stack.clone());
        let mut lines = Vec::from_iter(printed.filter(|text| !text.is_empty()));
        match self.interpreter {
            _ if exception.is_some_and(|exception| exception.has_frames) => {}
            Some(interpreter) => lines.push(interpreter.note()),
            None => {
                let mut offsets = Vec::from_iter(self.frames.iter().filter_map(|frame| frame.offset));
                offsets.sort_unstable();
                offsets.dedup();
                lines.extend(self.lines(&find_places(&offsets)));
            }
        }
        shorten(&lines.join("\n")).into_owned()
    }

    fn lines(&self, places: &Places) -> Vec<String> {
        let calls = Vec::from_iter(self.frames.iter().flat_map(|frame| frame.calls(places)));
        let own = &calls[calls
            .iter()
            .position(|call| !call.is_reporting())
            .unwrap_or_default()..];

        let repeated = own.chunk_by(|a, b| a == b);
        let mut lines = Vec::from_iter(repeated.map(|same| same[0].describe(same.len() > 1)));
        lines.extend(self.is_incomplete.then(|| INCOMPLETE.to_owned()));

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
            offset: None,
        };
        Stack {
            frames: symbols.iter().map(frame).collect(),
            is_incomplete: false,
            interpreter: Interpreter::find(|name| symbols.contains(&name)),
        }
    }

    fn no_places(_: &[usize]) -> Places {
        Places::default()
    }

    #[test]
    fn own_function_is_shown_whatever_its_name_begins_with() {
        for own in [
            "abort_order",
            "abort::run",
            "rust_panic_count",
            "__rust_price",
            "panic_abort_all",
        ] {
            let frames = stack(&["abort", "__rustc::rust_panic", own, "handle"]);
            assert_eq!(frames.describe(None, no_places), format!("at {own}\nat handle"));
        }
    }

    #[test]
    fn deep_stack_keeps_both_ends_and_says_what_is_missing() {
        let names = Vec::from_iter((0..900).map(|at| format!("step_{at}")));
        let mut frames = stack(&Vec::from_iter(names.iter().map(String::as_str)));
        frames.is_incomplete = true;

        let text = frames.describe(None, no_places);
        assert!(
            text.starts_with("at step_0\n") && text.contains("lines left out"),
            "{text}"
        );
        assert!(text.ends_with(&format!("at step_899\n{INCOMPLETE}")), "{text}");
    }

    fn exception(output: &str) -> Option<GuestException> {
        GuestException::find(&output.into())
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
            frames.describe(exception(panic).as_ref(), no_places),
            format!("{panic}\nat price\nat sum (recursive)\nat handle")
        );
    }

    #[test]
    fn interpreter_shows_its_traceback_or_says_why_it_has_none() {
        let traceback =
            "Traceback (most recent call last):\n  File \"app.py\", line 7, in greet\nKeyError: 1";
        let frames = stack(&["abort", "_PyEval_EvalFrameDefault"]);
        assert_eq!(
            frames.describe(exception(traceback).as_ref(), no_places),
            traceback
        );
        assert!(
            frames
                .describe(None, no_places)
                .starts_with("The handler runs in an interpreter for Python")
        );
    }

    #[test]
    fn stripped_module_is_named_as_such() {
        assert_eq!(
            stack(&[""]).describe(None, no_places),
            format!("at function 7\n{NO_NAMES}")
        );
        assert_eq!(Stack::default().describe(None, no_places), "");
    }
}
