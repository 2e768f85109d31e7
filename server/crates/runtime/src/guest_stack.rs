//! Converts the backtraces of wasmtime to the stacks of `cleave-stacks`.

use cleave_stacks::{Frame, GuestException, Interpreter, Stack};
use wasmtime::{FrameInfo, WasmBacktrace};

use super::engine::FRAMES_MAX;
use super::source_places::SourcePlaces;

/// The exports that identify the module for indirect calls of imports, and the adapter for WASI 0.1.
const GLUE_EXPORTS: [&str; 2] = ["$imports", "cabi_import_realloc"];

/// Returns the frames, the innermost first.
fn frames(backtrace: &WasmBacktrace) -> impl Iterator<Item = Frame<'_>> {
    backtrace.frames().iter().map(|frame| Frame {
        index: frame.func_index(),
        symbol: frame.func_name(),
        offset: frame.module_offset(),
    })
}

/// Returns the frames that a sample counts for. One that `is_late` follows a long step without a check for ticks, such as
/// a host call. A function that has only just begun cannot have made that step.
pub(super) fn sampled_frames(backtrace: &WasmBacktrace, is_late: bool) -> impl Iterator<Item = Frame<'_>> {
    let skips_first = match backtrace.frames() {
        [first, _, ..] => is_allocator(first) || (is_late && first.func_offset() == Some(0)),
        _ => false,
    };
    let mut rest = backtrace
        .frames()
        .iter()
        .enumerate()
        .skip(usize::from(skips_first));
    let first_own = rest.find(|(_, frame)| !is_glue(frame)).map_or(0, |(at, _)| at);
    frames(backtrace).skip(first_own)
}

/// Returns true for a frame of a module that the tools put between a guest and the host. Its time is that of its caller.
fn is_glue(frame: &FrameInfo) -> bool {
    GLUE_EXPORTS
        .iter()
        .any(|name| frame.module().get_export(name).is_some())
}

/// The host calls the guest's allocator for the result of a host call, so that is where a tick of that call is noticed.
fn is_allocator(frame: &FrameInfo) -> bool {
    let name = frame.func_name().unwrap_or_default();
    name.contains("cabi_realloc") || name.contains("cabi_import_realloc")
}

pub(super) fn interpreter(backtrace: &WasmBacktrace) -> Option<Interpreter> {
    Interpreter::find(|name| {
        let mut frames = backtrace.frames().iter();
        frames.any(|frame| frame.func_name() == Some(name) || frame.module().get_export(name).is_some())
    })
}

/// Returns the text of a stack, with the exception that the guest has printed. It has nothing of the host.
pub(super) fn describe(
    backtrace: Option<&WasmBacktrace>,
    exception: Option<&GuestException>,
    places: &SourcePlaces,
) -> String {
    let stack = backtrace.map(|backtrace| Stack {
        frames: frames(backtrace).collect(),
        is_incomplete: backtrace.frames().len() >= FRAMES_MAX,
        interpreter: interpreter(backtrace),
    });
    stack
        .unwrap_or_default()
        .describe(exception, |offsets| places.find(offsets))
}
