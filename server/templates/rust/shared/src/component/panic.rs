//! Logs panics. On this target they print nothing, so the trace of a crash would lack its reason.

use std::sync::Once;

use super::wasi::logging::logging::{Level, log};

/// Call it at the start of each exported function.
pub fn log_panics() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        std::panic::set_hook(Box::new(|panic| {
            log(Level::Critical, "", &panic.to_string().replace('\n', " "))
        }));
    });
}
