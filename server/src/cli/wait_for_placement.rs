//! Sends a change of the placement and waits until it is applied, with one line of progress on standard error.

use std::io::{IsTerminal as _, stderr};
use std::time::{Duration, Instant};

use cleave_protocol::api::endpoint::Endpoint;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::placement::{Accepted, PlacementStatus};
use cleave_protocol::format::plural;

use serde::Serialize;

use super::Remote;
use super::error::{Error, failed};
use super::output::{eprint_line, list, prefixed};
use super::placement_summary::summary;
use super::progress_line::ProgressLine;

/// Interval between requests for the placement's status.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Sends a change to a node and waits until it is applied.
pub(super) async fn apply_and_wait<B: Serialize>(
    remote: &Remote,
    endpoint: &Endpoint<(), B, Accepted>,
    change: &B,
    timeout: Duration,
) -> Result<PlacementStatus, Error> {
    let client = remote.client();
    let accepted = client.send(endpoint, change).await?;
    let began = Instant::now();
    let mut line = ProgressLine::new(!remote.json && stderr().is_terminal());

    loop {
        let status = client.fetch(&endpoints::PLACEMENT).await?;
        if status.generation > accepted.generation {
            return Err(failed!(
                "superseded by another change ({} is now requested)",
                status.desired
            ));
        }
        if status.actual_generation >= accepted.generation && status.settled {
            drop(line);
            if !remote.json {
                eprint_line(&format!("applied after {:.1} s", began.elapsed().as_secs_f64()));
            }
            return Ok(status);
        }
        if began.elapsed() >= timeout {
            let error = prefixed(": ", status.error.as_ref());
            return Err(failed!(
                "not applied after {timeout:?}{error}; still in progress, check with `cleave place`\n  {}; pending: {}",
                progress(&status),
                pending(&status)
            ));
        }

        line.show(&progress(&status));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns a text without names, which fits into one line of any terminal.
fn progress(status: &PlacementStatus) -> String {
    let converged = status.handlers.values().filter(|place| place.is_converged());
    let handlers = plural(status.handlers.len() as u64, "handler", "handlers");
    format!("{} of {handlers} in place", converged.count())
}

fn pending(status: &PlacementStatus) -> String {
    let pending = status.handlers.iter().filter(|(_, place)| !place.is_converged());
    list(pending.map(|(name, place)| format!("{name} {}", place.state)))
}

/// Prints a placement, with a warning if a restart would end it.
pub(super) fn print_status(remote: &Remote, status: &PlacementStatus) -> Result<(), Error> {
    if !remote.json && status.file != status.desired {
        eprint_line(&format!(
            "temporary: the configuration has {}, which applies again after a restart",
            status.file
        ));
    }
    remote.print(status, &summary(status))
}
