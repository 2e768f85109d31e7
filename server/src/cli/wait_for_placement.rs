//! Sends a change of the placement and waits until it is applied, with progress on standard error.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use protocol::NodeName;
use protocol::api::endpoint::Endpoint;
use protocol::api::endpoints;
use protocol::api::nodes::Node;
use protocol::api::placement::{Accepted, PlacementStatus};
use protocol::format::plural;

use serde::Serialize;

use super::Remote;
use super::error::{Error, failed};
use super::output::{enum_name, eprint_line, list, prefixed};
use super::placement_summary::summary;

/// Interval between requests for the placement's status.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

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
    let mut printed = String::new();
    let mut nodes = BTreeMap::new();
    loop {
        let status = client.fetch(&endpoints::PLACEMENT).await?;
        if status.generation > accepted.generation {
            return Err(failed!(
                "superseded by another change ({} is now requested)",
                status.desired
            ));
        }
        if !remote.json {
            let page = client.fetch(&endpoints::NODES).await?;
            describe_node_changes(&mut nodes, &page.items)
                .iter()
                .for_each(|line| eprint_line(line));
        }
        if status.actual_generation >= accepted.generation && status.settled {
            if !remote.json {
                eprint_line(&format!("applied after {:.1} s", began.elapsed().as_secs_f64()));
            }
            return Ok(status);
        }
        let progress = progress(&status);
        if progress != printed && !remote.json {
            eprint_line(&progress);
            printed = progress;
        }
        if began.elapsed() >= timeout {
            let error = prefixed(": ", status.error.as_ref());
            return Err(failed!(
                "not applied after {:?}{error}; still in progress, check with `cleave place`\n  {printed}",
                timeout
            ));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Describes nodes that appeared, disappeared or changed since the last call. The first call returns nothing.
fn describe_node_changes(known: &mut BTreeMap<NodeName, String>, nodes: &[Node]) -> Vec<String> {
    let now: BTreeMap<NodeName, String> = nodes
        .iter()
        .map(|node| {
            (
                node.name.clone(),
                format!("{} (start {})", enum_name(&node.state), node.incarnation),
            )
        })
        .collect();
    let before = std::mem::replace(known, now);
    if before.is_empty() {
        return Vec::new();
    }
    let gone = before
        .keys()
        .filter(|name| !known.contains_key(*name))
        .map(|name| format!("node `{name}` was removed"));
    let came = known
        .iter()
        .filter(|(name, state)| before.get(*name) != Some(*state));
    gone.chain(came.map(|(name, state)| format!("node `{name}` is {state}")))
        .collect()
}

fn progress(status: &PlacementStatus) -> String {
    let converged = status
        .handlers
        .values()
        .filter(|place| place.is_converged())
        .count();
    let pending = status.handlers.iter().filter(|(_, place)| !place.is_converged());
    let pending = list(pending.map(|(name, place)| format!("{name} {}", place.state)));
    format!(
        "{converged} of {} in place; pending: {pending}",
        plural(status.handlers.len() as u64, "handler", "handlers")
    )
}

/// Prints a placement, with a warning if a restart would end it.
pub(super) fn print_status(remote: &Remote, status: &PlacementStatus) -> Result<(), Error> {
    if !remote.json && status.file != status.desired {
        eprint_line(&format!(
            "temporary: cleave.toml has {}, which applies again after a restart",
            status.file
        ));
    }
    remote.print(status, &summary(status))
}
