//! Measures the [`Floor`] of the remote calls of a comparison, in the rhythm of its requests.

use std::time::Duration;

use cleave_load_analysis::traced_calls::TracedCalls;

use crate::node::floor::Floor;
use crate::reports::report::Report;

const LENGTH: Duration = Duration::from_millis(400);
/// Longest pause between two requests, so that a low rate gives enough round trips. A core is asleep by then.
const PAUSE_MAX_SECONDS: f64 = 0.01;
const CALLS_MAX: f64 = 100.0;

/// Adds the time to a report, if it has remote calls and all of them were on this machine.
pub(super) async fn add_to(report: &mut Report) {
    let calls = report
        .placements
        .iter()
        .filter_map(|placement| placement.calls.as_ref())
        .map(TracedCalls::remote_per_request)
        .fold(0.0, f64::max);
    if calls <= 0.0 || !report.machine.same_host || report.other_machines() > 0 {
        return;
    }
    let calls = calls.min(CALLS_MAX).round() as usize;
    let pause = Duration::from_secs_f64(report.rate_per_s.recip().min(PAUSE_MAX_SECONDS));
    let measured = tokio::task::spawn_blocking(move || Floor::measure(calls, pause, LENGTH)).await;
    match measured.unwrap_or_else(|error| Err(error.into())) {
        Ok(floor) => report.bare_round_trip_ns = Some(floor.round_trip_ns),
        Err(error) => report
            .notes
            .push(format!("a bare round trip could not be measured: {error}")),
    }
}
