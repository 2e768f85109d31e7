//! Waits for spans that are still on their way to the store. Their request may have been the user's previous command.

use std::time::Duration;

use cleave_common::clock::Clock;
use cleave_protocol::api::traces::TraceSummary;

/// Time after a response until its trace is stored.
pub(super) const STORE_TIME: Duration = Duration::from_millis(500);

/// Returns true if further spans of a trace can arrive at any moment.
pub(super) fn is_fresh(trace: &TraceSummary) -> bool {
    let end_unix_ns = trace.start_unix_ns.saturating_add(trace.duration_ns);
    Duration::from_nanos(Clock::system().unix_ns().saturating_sub(end_unix_ns)) < STORE_TIME
}

/// Asks the node, and once more after a pause if its answer may have come too early.
pub(super) async fn ask<F: Future>(
    question: impl Fn() -> F,
    is_early: impl Fn(&F::Output) -> bool,
) -> F::Output {
    let first = question().await;
    if !is_early(&first) {
        return first;
    }

    tokio::time::sleep(STORE_TIME).await;
    question().await
}
