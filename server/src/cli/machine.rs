//! `cleave machine`: lists, drains and removes the machines of a cluster, and manages the tokens for new ones.

mod token;

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use cleave_protocol::api::endpoints;
use cleave_protocol::api::machines::{Draining, Machine, MachineState};
use cleave_protocol::{MachineName, NodeName};

use super::Remote;
use super::client::Client;
use super::error::{Error, failed};
use super::output::{Table, duration, enum_name, eprint_line, list, or_dash, print, print_json, size};
use super::show::{self, ShowArgs};

/// Output for a node without machines.
pub(super) const NO_CLUSTER: &str = "this node has no cluster; start it with `cleave up --listen IP:7443`\n";
/// Interval between requests while a machine is drained.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The verbs of `cleave machine`.
#[derive(Debug, Subcommand)]
#[command(after_help = "\
`cleave up --listen IP:7443` starts the home node of a cluster. Other machines join with a token.

EXAMPLES:
  cleave machine ls                    state, load and clock of all machines
  cleave machine token create          prints the command for the next machine
  cleave machine drain b               moves its handlers to other machines, without a failed call
  cleave machine rm b                  drains it, then removes it from the cluster")]
pub(super) enum MachineCommand {
    /// List the machines of the cluster
    Ls(Remote),
    /// Show a machine
    Show(ShowArgs),
    /// Move all handlers of a machine to others
    Drain(DrainArgs),
    /// Remove a machine from the cluster. It needs a new token to join again
    #[command(alias = "remove")]
    Rm(RemoveArgs),
    /// Create, list and revoke the tokens with which machines join
    #[command(subcommand)]
    Token(token::TokenCommand),
}

#[derive(Debug, Args)]
#[command(after_help = "\
EXAMPLES:
  cleave machine drain b               before its maintenance
  cleave machine drain b --cancel      afterwards")]
pub(super) struct DrainArgs {
    /// Name of the machine
    machine: MachineName,

    /// Allow handlers on the machine again
    #[arg(long)]
    cancel: bool,

    /// Maximum time to wait until no handler runs there
    #[arg(long, value_name = "D", default_value = "1m", value_parser = humantime::parse_duration)]
    timeout: Duration,

    #[command(flatten)]
    remote: Remote,
}

#[derive(Debug, Args)]
#[command(after_help = "\
EXAMPLES:
  cleave machine rm b
  cleave machine rm b --force          do not wait for its handlers, for example after it has failed")]
pub(super) struct RemoveArgs {
    /// Name of the machine
    machine: MachineName,

    /// Do not drain it first: calls that it is serving fail
    #[arg(long)]
    force: bool,

    /// Maximum time to wait until no handler runs there
    #[arg(long, value_name = "D", default_value = "1m", value_parser = humantime::parse_duration)]
    timeout: Duration,

    #[command(flatten)]
    remote: Remote,
}

pub(super) async fn run(command: &MachineCommand) -> Result<(), Error> {
    match command {
        MachineCommand::Ls(remote) => remote.print_list(&endpoints::MACHINES, table).await,
        MachineCommand::Drain(args) => drain(args).await,
        MachineCommand::Show(args) => {
            args.run(
                "machine",
                &endpoints::MACHINES,
                |machine| machine.name.as_str(),
                table,
            )
            .await
        }
        MachineCommand::Rm(args) => remove(args).await,
        MachineCommand::Token(args) => token::run(args).await,
    }
}

async fn drain(args: &DrainArgs) -> Result<(), Error> {
    let client = args.remote.client();
    let name = &args.machine;
    set_draining(&client, name, !args.cancel).await?;
    if !args.cancel {
        wait_until_empty(&client, name, args.timeout).await?;
    }
    if args.remote.json {
        return print_json(&find(&client, name).await?);
    }
    print(&if args.cancel {
        format!("{name} can run handlers again\n")
    } else {
        format!("{name} runs no handlers; allow them again with `cleave machine drain {name} --cancel`\n")
    })
}

async fn remove(args: &RemoveArgs) -> Result<(), Error> {
    let client = args.remote.client();
    let name = &args.machine;
    if !args.force {
        set_draining(&client, name, true).await?;
        wait_until_empty(&client, name, args.timeout).await?;
    }
    client.fetch(&endpoints::REMOVE_MACHINE.at(name)).await?;
    args.remote
        .print_done(&format!("{name} removed; end `cleave join` there with Ctrl-C\n"))
}

async fn set_draining(client: &Client, machine: &MachineName, draining: bool) -> Result<(), Error> {
    let endpoint = endpoints::DRAIN_MACHINE.at(machine);
    client.send(&endpoint, &Draining { draining }).await?;
    Ok(())
}

/// Waits until no node runs on a machine, or the machine is lost.
async fn wait_until_empty(client: &Client, name: &MachineName, timeout: Duration) -> Result<(), Error> {
    let began = Instant::now();
    let mut printed = Vec::new();
    loop {
        let machine = find(client, name).await?;
        let nodes = running_nodes(&machine);
        if nodes.is_empty() {
            return Ok(());
        }
        if let Some(reason) = obstacle(client, &machine).await? {
            return Err(failed!(
                "{} cannot leave `{name}`: {reason}; `cleave machine drain {name} --cancel` ends the drain",
                list(&nodes)
            ));
        }
        if began.elapsed() >= timeout {
            return Err(failed!(
                "{} still runs on `{name}` after {}; `cleave place` shows the reason, and `cleave machine rm {name} \
                 --force` does not wait",
                list(&nodes),
                humantime::format_duration(timeout)
            ));
        }
        if printed != nodes {
            eprint_line(&format!("waiting for {}", list(&nodes)));
            printed = nodes;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the error of the placement if a handler may run on no other machine. Waiting does not help then.
async fn obstacle(client: &Client, machine: &Machine) -> Result<Option<String>, Error> {
    let placement = client.fetch(&endpoints::PLACEMENT).await?;
    let stranded = placement.without_machine.iter();
    let mut nodes = stranded
        .filter_map(|handler| placement.handlers.get(handler))
        .flat_map(|place| &place.nodes);
    let is_stuck = nodes.any(|node| node.machine().as_ref() == Some(&machine.name));
    Ok(placement.error.clone().filter(|_| is_stuck))
}

async fn find(client: &Client, name: &MachineName) -> Result<Machine, Error> {
    show::find(
        client,
        "machine",
        &endpoints::MACHINES,
        |machine| machine.name.as_str(),
        name.as_str(),
    )
    .await
}

/// Returns the nodes that serve calls on a machine, and those whose processes are still ending.
fn running_nodes(machine: &Machine) -> Vec<NodeName> {
    if machine.state == MachineState::Lost {
        return Vec::new();
    }
    let mut nodes: Vec<NodeName> = machine
        .status
        .iter()
        .flat_map(|status| &status.processes)
        .map(|process| process.node.clone())
        .collect();
    nodes.extend(machine.nodes.iter().cloned());
    nodes.sort();
    nodes.dedup();
    nodes
}

fn table(machines: &[Machine]) -> Table<'_, Machine> {
    let release = home_release(machines);
    Table::new(machines)
        .if_empty(NO_CLUSTER)
        .left("MACHINE", |machine| &machine.name)
        .left("STATE", |machine| enum_name(&machine.state))
        .right("NODES", |machine| machine.nodes.len())
        .right("CPU", |machine| {
            let status = machine.status.as_ref();
            or_dash(status.and_then(|status| Some(format!("{:.1}/{}", status.cpu?, status.cpus))))
        })
        .right("FREE", |machine| {
            let status = machine.status.as_ref();
            or_dash(status.and_then(|status| status.memory_free_bytes).map(size))
        })
        .right("CLOCK", clock)
        .left("ADDRESS", |machine| or_dash(machine.address.as_ref()))
        .notes(|machine| {
            let status = machine.status.as_ref();
            let problem = status.and_then(|status| status.problem.clone());
            let version = status
                .filter(|status| release.is_some_and(|release| release != status.release))
                .map(|status| {
                    format!(
                        "runs Cleave {}, a different version from the home node",
                        status.release
                    )
                });
            let error = machine
                .last_error
                .clone()
                .filter(|_| machine.state != MachineState::Ready);
            [problem, version, error].into_iter().flatten()
        })
        .optional(&["CLOCK"])
}

/// Returns the version of Cleave on home, if it is known.
pub(super) fn home_release(machines: &[Machine]) -> Option<&str> {
    let home = machines.iter().find(|machine| machine.is_home)?;
    Some(&home.status.as_ref()?.release)
}

/// Formats how far the clock of a machine is ahead of home's: `+1.52 s ±0.21 ms`.
fn clock(machine: &Machine) -> String {
    if machine.is_home || machine.status.is_none() {
        return "-".to_owned();
    }
    let sign = if machine.clock_offset_ns < 0 { '-' } else { '+' };
    let offset = duration(machine.clock_offset_ns.unsigned_abs());
    format!("{sign}{offset} ±{}", duration(machine.clock_error_ns))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn table_shows_clock_and_problems() {
        let machines: Vec<Machine> = serde_json::from_value(json!([
            {"name": "home", "is_home": true, "state": "ready", "address": "10.0.0.1:7443", "nodes": ["home", "cart"],
             "status": {"release": "0.3.0", "wire": [2, 3], "architecture": "x86_64", "unix_ns": 0, "cpus": 2,
                        "cpu": 0.42, "memory_bytes": 4_000_000_000_u64, "memory_free_bytes": 1_500_000_000,
                        "leaving": false, "processes": []}},
            {"name": "b", "is_home": false, "state": "draining", "address": "10.0.0.2:7443", "nodes": ["ad@b"],
             "clock_offset_ns": -1_500_000_000, "clock_error_ns": 200_000, "last_error": "no response within 500ms",
             "status": {"release": "0.2.0", "wire": [2, 2], "architecture": "aarch64", "unix_ns": 0, "cpus": 4,
                        "cpu": 3.0, "memory_bytes": 4_000_000_000_u64, "memory_free_bytes": 0, "problem": "disk full",
                        "leaving": false, "processes": [{"node": "cart@b", "cpu_seconds": 1.0, "resident_bytes": 5}]}},
            {"name": "c", "is_home": false, "state": "joining"},
        ]))
        .unwrap();
        let text = table(&machines).render();
        let lines: Vec<&str> = text.lines().collect();
        assert!(
            lines[1].starts_with("home     ready         2  0.4/2  "),
            "{text}"
        );
        assert!(lines[2].contains("-1.5") && lines[2].contains('±'), "{text}");
        assert!(lines[3].ends_with("-"), "{text}");
        let notes = "\n\nb: disk full\nb: runs Cleave 0.2.0, a different version from the home node\nb: no response within 500ms\n";
        assert!(text.ends_with(notes), "{text}");
        assert_eq!(list(running_nodes(&machines[1])), "ad@b, cart@b");
    }
}
