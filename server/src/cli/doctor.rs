//! `cleave doctor`: finds the problems of a cluster, above all connections that a firewall blocks.

use std::time::Duration;

use cleave_protocol::NodeName;
use cleave_protocol::api::doctor::TestedConnection;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::machines::{Machine, MachineState};
use cleave_protocol::format::plural;
use serde::Serialize;

use super::Remote;
use super::error::Error;
use super::machine::{NO_CLUSTER, home_release};
use super::output::{Table, duration, eprint_line, prefixed, print, print_json};

/// Longest time that the machines need to test all connections.
const TEST_TIME: Duration = Duration::from_secs(30);
/// Difference between two clocks from which on it disturbs handlers. Traces are corrected.
const CLOCK_OFFSET_NS_MAX: u64 = 1_000_000_000;

/// Text below the options of `cleave doctor`.
pub(super) const NOTES: &str = "\
Every machine connects to all others, over UDP and TCP. For a blocked connection, the message names
the port to open. Also reports machines that are lost, disks that are full, clocks that differ,
other versions of Cleave, and copies of the home node or of a machine that were refused.

EXAMPLES:
  cleave doctor
  cleave doctor --json             for monitoring; the exit code is 1 if there is a problem";

/// The document of `--json`.
#[derive(Debug, Serialize)]
struct Diagnosis {
    /// Each with its remedy.
    problems: Vec<String>,
    connections: Vec<TestedConnection>,
}

pub(super) async fn run(remote: &Remote) -> Result<(), Error> {
    let client = remote.client();
    let machines = client.fetch(&endpoints::MACHINES).await?;
    let tested = client.waiting(TEST_TIME).fetch(&endpoints::DOCTOR).await?;
    let diagnosis = Diagnosis {
        problems: problems(&machines.items, &tested.items),
        connections: tested.items,
    };
    let problems = &diagnosis.problems;
    if remote.json {
        print_json(&diagnosis)?;
    } else if machines.items.is_empty() {
        print(NO_CLUSTER)?;
    } else {
        print(&table(&diagnosis.connections))?;
        eprint_line(&match problems.len() as u64 {
            0 => "no problems found".to_owned(),
            count => format!(
                "{}:\n  {}",
                plural(count, "problem", "problems"),
                problems.join("\n  ")
            ),
        });
    }
    if problems.is_empty() { Ok(()) } else { Err(Error::AlreadyReported) }
}

/// Returns all problems: those of machines first, then the connections that failed.
fn problems(machines: &[Machine], connections: &[TestedConnection]) -> Vec<String> {
    let release = home_release(machines);
    let mut problems = Vec::new();
    for machine in machines {
        let name = &machine.name;
        let reason = prefixed(": ", machine.last_error.as_ref());
        match machine.state {
            MachineState::Lost => problems.push(format!("machine `{name}` is lost{reason}")),
            MachineState::Joining => {
                problems.push(format!(
                    "the home node has not reached machine `{name}` since its start{reason}"
                ));
            }
            MachineState::Preparing | MachineState::Ready | MachineState::Draining => {}
        }
        problems.extend(machine.conflict.clone());
        let offset = machine.clock_offset_ns;
        if offset.unsigned_abs() >= CLOCK_OFFSET_NS_MAX + machine.clock_error_ns {
            let direction = if offset < 0 { "behind" } else { "ahead of" };
            let offset = duration(offset.unsigned_abs());
            problems.push(format!(
                "the clock of `{name}` is {offset} {direction} the home node's; set it"
            ));
        }
        let Some(status) = &machine.status else { continue };
        problems.extend(
            status
                .problem
                .iter()
                .map(|problem| format!("machine `{name}`: {problem}")),
        );
        if let Some(wanted) = release.filter(|release| *release != status.release) {
            problems.push(format!(
                "`{name}` runs Cleave {}; install {wanted} there, as on the home node",
                status.release
            ));
        }
    }
    let failed = connections.iter().filter_map(|connection| {
        let TestedConnection { from, to, error, .. } = connection;
        Some(format!(
            "`{from}` cannot reach {}: {}",
            place(to),
            error.as_ref()?
        ))
    });
    problems.extend(failed);
    problems
}

/// Describes a node with its machine: "`b`" for an agent, "`catalog@b`" for others.
fn place(node: &NodeName) -> String {
    match node.machine().filter(|_| node.is_agent()) {
        Some(machine) => format!("`{machine}`"),
        None => format!("`{node}`"),
    }
}

fn table(connections: &[TestedConnection]) -> String {
    Table::new(connections)
        .left("FROM", |connection| &connection.from)
        .left("TO", |connection| &connection.to)
        .left("ADDRESS", |connection| &connection.address)
        .right("ROUND TRIP", |connection| match connection.round_trip_us {
            Some(us) => duration(us * 1_000),
            None => "failed".to_owned(),
        })
        .render_list()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_problem_has_a_remedy_or_a_reason() {
        let status = |release: &str, problem: Option<&str>| {
            json!({"release": release, "wire": [2, 3], "architecture": "x86_64", "unix_ns": 0, "cpus": 2, "cpu": 0.0,
                   "memory_bytes": 8, "memory_free_bytes": 4, "problem": problem, "leaving": false, "processes": []})
        };
        let machines: Vec<Machine> = serde_json::from_value(json!([
            {"name": "home", "is_home": true, "state": "ready", "status": status("0.3.0", None)},
            {"name": "b", "is_home": false, "state": "ready", "clock_offset_ns": -90_000_000_000_i64,
             "clock_error_ns": 1_000_000, "status": status("0.2.0", Some("disk full"))},
            {"name": "c", "is_home": false, "state": "lost", "last_error": "no response within 500ms"},
            {"name": "d", "is_home": false, "state": "joining"},
        ]))
        .unwrap();
        let connections: Vec<TestedConnection> = serde_json::from_value(json!([
            {"from": "home", "to": "@b", "address": "10.0.0.2:7443", "round_trip_us": 310},
            {"from": "b", "to": "@c", "address": "10.0.0.3:7443",
             "error": "no response from 10.0.0.3:7443; open port 7443 for UDP in its firewall"},
        ]))
        .unwrap();
        assert_eq!(
            problems(&machines, &connections),
            [
                "the clock of `b` is 90.0 s behind the home node's; set it",
                "machine `b`: disk full",
                "`b` runs Cleave 0.2.0; install 0.3.0 there, as on the home node",
                "machine `c` is lost: no response within 500ms",
                "the home node has not reached machine `d` since its start",
                "`b` cannot reach `c`: no response from 10.0.0.3:7443; open port 7443 for UDP in its firewall",
            ]
        );
        let text = table(&connections);
        assert!(text.contains("home  @b  10.0.0.2:7443      310 µs\n"), "{text}");
        assert!(text.ends_with("failed\n"), "{text}");
    }
}
