//! Limits for one body, counted while it is read, so that a small body cannot fill the heap.
//!
//! Decoding is synchronous and stays on its thread, so the counters are thread-local. Too many spans, scopes and
//! resources reject the body. Attributes, events and links beyond the limit are left out and counted.

use std::cell::Cell;

/// Maximum number of spans, scopes and resources in one body, counted together.
pub const SPANS_MAX: usize = 65_536;
/// Maximum number of attributes, events, links and nested values in one body, counted together.
pub const VALUES_MAX: usize = 524_288;

thread_local! {
    static REMAINING: Cell<Remaining> = const { Cell::new(Remaining::NONE) };
}

#[derive(Debug, Clone, Copy)]
struct Remaining {
    spans: usize,
    values: usize,
    dropped: u64,
    is_exceeded: bool,
}

impl Remaining {
    const NONE: Self = Self {
        spans: 0,
        values: 0,
        dropped: 0,
        is_exceeded: false,
    };
}

/// Resets the counters for a new body.
pub(super) fn reset() {
    REMAINING.set(Remaining {
        spans: SPANS_MAX,
        values: VALUES_MAX,
        ..Remaining::NONE
    });
}

/// Counts a span, a scope or a resource. Returns false if the body has too many.
pub(super) fn take_span() -> bool {
    let mut remaining = REMAINING.get();
    match remaining.spans.checked_sub(1) {
        Some(spans) => remaining.spans = spans,
        None => remaining.is_exceeded = true,
    }
    REMAINING.set(remaining);
    !remaining.is_exceeded
}

/// Counts a value. Returns false if it must be left out because the body has too many.
pub(super) fn take_value() -> bool {
    let mut remaining = REMAINING.get();
    let is_allowed = remaining.values > 0;
    match remaining.values.checked_sub(1) {
        Some(values) => remaining.values = values,
        None => remaining.dropped += 1,
    }
    REMAINING.set(remaining);
    is_allowed
}

/// Returns true if another value is allowed.
pub(super) fn has_value_left() -> bool {
    REMAINING.get().values > 0
}

/// Returns true if the body had too many spans, scopes and resources.
pub(super) fn is_exceeded() -> bool {
    REMAINING.get().is_exceeded
}

/// Returns the number of values that were left out.
pub(super) fn dropped() -> u64 {
    REMAINING.get().dropped
}
