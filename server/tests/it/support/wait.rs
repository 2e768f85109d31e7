//! Waits for a condition by polling, under a watchdog that a successful run never reaches.

use std::time::{Duration, Instant};

/// Timeout of every wait. Nothing here takes this long, even on a loaded machine.
pub(crate) const WATCHDOG: Duration = Duration::from_secs(120);
/// Pause between two checks.
const PAUSE: Duration = Duration::from_millis(20);

/// Polls until `check` succeeds. Panics with the condition and the last error after the watchdog.
#[track_caller]
pub(crate) fn wait_for<T>(what: &str, mut check: impl FnMut() -> Result<T, String>) -> T {
    let began = Instant::now();
    loop {
        match check() {
            Ok(found) => return found,
            Err(reason) if began.elapsed() > WATCHDOG => {
                panic!("waited {WATCHDOG:?} for {what}; last: {reason}")
            }
            Err(_) => std::thread::sleep(PAUSE),
        }
    }
}
