//! Waits for spans that are still on their way to the store. Their request may have been the user's previous command.

use std::time::Duration;

use cleave_common::clock::Clock;
use cleave_protocol::TraceId;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::traces::{TraceDetail, TraceSummary};

use crate::cli::client::Client;
use crate::cli::error::{ApiError, Error};

/// Time after a response until its trace is stored.
const STORE_TIME: Duration = Duration::from_millis(500);

/// Waits until earlier requests are stored. A list must always do that, because it cannot tell that it lacks a trace.
pub(super) async fn wait() {
    tokio::time::sleep(STORE_TIME).await;
}

/// Returns a trace. It waits only if spans may still arrive.
pub(super) async fn fetch(client: &Client, id: TraceId) -> Result<TraceDetail, Error> {
    let endpoint = endpoints::TRACE.at(id);
    match client.fetch(&endpoint).await {
        Ok(detail) if may_grow(&detail.summary) => {}
        Err(ApiError::Refused(problem)) if problem.status == 404 => {}
        answer => return Ok(answer?),
    }

    wait().await;
    Ok(client.fetch(&endpoint).await?)
}

/// The stored spans of a slow request can have ended long before its root, which is then missing.
fn may_grow(trace: &TraceSummary) -> bool {
    let end_unix_ns = trace.start_unix_ns.saturating_add(trace.duration_ns);
    let age = Duration::from_nanos(Clock::system().unix_ns().saturating_sub(end_unix_ns));
    age < STORE_TIME || trace.missing > 0
}
