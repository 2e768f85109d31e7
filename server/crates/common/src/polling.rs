//! Waits in tests until a condition comes true, under a watchdog that a successful run never reaches.

use std::panic::Location;
use std::time::{Duration, Instant};

use crate::backoff::Backoff;

/// Timeout of every wait. Nothing takes this long, even on a loaded machine.
pub const WATCHDOG: Duration = Duration::from_secs(120);
const PAUSES: Backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(20));

/// Polls until `check` succeeds. Panics with the condition and the last error after the watchdog.
#[track_caller]
pub fn wait_for<T>(what: &str, mut check: impl FnMut() -> Result<T, String>) -> T {
    let began = Instant::now();
    let mut pauses = PAUSES;
    loop {
        match check() {
            Ok(found) => return found,
            Err(reason) if began.elapsed() > WATCHDOG => {
                panic!("waited {WATCHDOG:?} for {what}; last: {reason}")
            }
            Err(_) => std::thread::sleep(pauses.next_pause()),
        }
    }
}

/// What an asynchronous check returns: `true` or a value as soon as the wait is over.
pub trait Outcome {
    type Value;

    fn into_value(self) -> Option<Self::Value>;
}

impl Outcome for bool {
    type Value = ();

    fn into_value(self) -> Option<()> {
        self.then_some(())
    }
}

impl<T> Outcome for Option<T> {
    type Value = T;

    fn into_value(self) -> Self {
        self
    }
}

/// Polls until `check` succeeds. Panics with the position of the caller after the watchdog.
#[track_caller]
pub fn eventually<O: Outcome>(mut check: impl AsyncFnMut() -> O) -> impl Future<Output = O::Value> {
    let caller = Location::caller();
    let mut pauses = PAUSES;
    let polling = async move {
        loop {
            if let Some(value) = check().await.into_value() {
                return value;
            }
            tokio::time::sleep(pauses.next_pause()).await;
        }
    };
    async move {
        let outcome = tokio::time::timeout(WATCHDOG, polling).await;
        outcome.unwrap_or_else(|_| panic!("waited {WATCHDOG:?} for the condition at {caller}"))
    }
}
