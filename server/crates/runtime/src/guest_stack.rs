//! Converts the backtraces of wasmtime to the stacks of `cleave-stacks`.

use cleave_stacks::{Frame, GuestException, Interpreter, Stack};
use wasmtime::WasmBacktrace;

/// Returns the frames, the innermost first.
pub(super) fn frames(backtrace: &WasmBacktrace) -> impl Iterator<Item = Frame<'_>> {
    backtrace.frames().iter().map(|frame| Frame {
        index: frame.func_index(),
        symbol: frame.func_name(),
    })
}

pub(super) fn interpreter(backtrace: &WasmBacktrace) -> Option<Interpreter> {
    Interpreter::find(|name| {
        let mut frames = backtrace.frames().iter();
        frames.any(|frame| frame.func_name() == Some(name) || frame.module().get_export(name).is_some())
    })
}

/// Returns the text of a stack, with the exception that the guest has printed. It has nothing of the host.
pub(super) fn describe(backtrace: Option<&WasmBacktrace>, exception: Option<&GuestException>) -> String {
    let stack = backtrace.map(|backtrace| Stack {
        frames: frames(backtrace).collect(),
        interpreter: interpreter(backtrace),
    });
    stack.unwrap_or_default().describe(exception)
}
