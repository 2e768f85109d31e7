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
    static SPANS_LEFT: Cell<usize> = const { Cell::new(0) };
    static VALUES_LEFT: Cell<usize> = const { Cell::new(0) };
    static DROPPED: Cell<u64> = const { Cell::new(0) };
    static IS_EXCEEDED: Cell<bool> = const { Cell::new(false) };
}

/// Resets the counters for a new body.
pub(super) fn reset() {
    SPANS_LEFT.set(SPANS_MAX);
    VALUES_LEFT.set(VALUES_MAX);
    DROPPED.set(0);
    IS_EXCEEDED.set(false);
}

/// Counts a span, a scope or a resource. Returns false if the body has too many.
pub(super) fn take_span() -> bool {
    match SPANS_LEFT.get() {
        0 => IS_EXCEEDED.set(true),
        left => SPANS_LEFT.set(left - 1),
    }
    !is_exceeded()
}

/// Counts a value. Returns false if it must be left out because the body has too many.
pub(super) fn take_value() -> bool {
    let left = VALUES_LEFT.get();
    match left {
        0 => DROPPED.set(dropped() + 1),
        _ => VALUES_LEFT.set(left - 1),
    }
    left > 0
}

/// Returns true if another value is allowed.
pub(super) fn has_value_left() -> bool {
    VALUES_LEFT.get() > 0
}

/// Returns true if the body had too many spans, scopes and resources.
pub(super) fn is_exceeded() -> bool {
    IS_EXCEEDED.get()
}

/// Returns the number of values that were left out.
pub(super) fn dropped() -> u64 {
    DROPPED.get()
}
