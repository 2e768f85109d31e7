//! A thread-local flag that enables time measurement, so that only calls of sampled traces read the clock.
//!
//! wasmtime creates the codec's types and passes them no information about the call. The flag is therefore set on the
//! thread around each poll of a guest. A guest may continue on another thread after a poll, but never within one.

use std::cell::Cell;
use std::time::Instant;

thread_local! {
    static IS_TIMED: Cell<bool> = const { Cell::new(false) };
}

/// Polls a guest with time measurement on or off. A nested call sets the flag for itself and restores it.
pub(crate) fn with_timing<R>(enabled: bool, poll: impl FnOnce() -> R) -> R {
    let _restored = RestoreOnDrop(replace_is_timed(enabled));
    poll()
}

/// Returns the current time if the call on this thread is timed.
pub(super) fn now_if_timed() -> Option<Instant> {
    is_timed().then(Instant::now)
}

struct RestoreOnDrop(bool);

impl Drop for RestoreOnDrop {
    fn drop(&mut self) {
        replace_is_timed(self.0);
    }
}

// Never inlined: a guest's stack moves between threads from poll to poll. If the compiler kept the address of this
// thread-local variable on that stack, it would later refer to another thread's variable.
#[inline(never)]
fn replace_is_timed(enabled: bool) -> bool {
    IS_TIMED.replace(enabled)
}

#[inline(never)]
fn is_timed() -> bool {
    IS_TIMED.get()
}
