//! `cleave fault`: injects faults into handlers and the calls between them, lists and ends them.

mod partition;

use std::time::Duration;

use anyhow::bail;
use clap::{Args, Subcommand};
use cleave_protocol::HandlerName;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::faults::{Fault, FaultQuery, FaultSelection, HandlerFault};
use cleave_report::format::parse_percent;

use super::Remote;
use super::edge;
use super::error::Error;
use super::handler::{Selection, check_name};
use super::output::Table;

/// Additional time for all nodes to apply a change.
const APPLY_TIMEOUT: Duration = Duration::from_secs(20);

/// The verbs of `cleave fault`.
#[derive(Debug, Subcommand)]
#[command(after_help = "\
An injected fault affects a handler on all nodes, one of its replicas, or its calls from one caller, and ends by itself.
Traces show it as `cleave.fault`.

EXAMPLES:
  cleave fault set email --delay 200ms                    each call waits 200 ms before it runs
  cleave fault set catalog --cpu 20ms --for 5m            each call uses 20 ms of CPU time first
  cleave fault set payment --errors 30%                   three of ten calls fail with `overloaded`
  cleave fault set catalog --replica 2 --delay 50ms       only the second replica is slow
  cleave fault set payment --from checkout --cut          calls from checkout to payment get lost
  cleave fault set email --drop-replies 10% --seed 7      emails are sent, but one of ten replies gets lost
  cleave fault set cart --freeze --for 10s                cart stands still for 10 s
  cleave fault kill cart --for 10s                        cart crashes and starts again after 10 s
  cleave fault partition cart,email payment --for 30s     no calls between the two groups
  cleave fault rm                                         end all faults now")]
pub(super) enum FaultCommand {
    /// Inject a fault. It replaces an earlier fault with the same handler, replica and caller
    Set(SetArgs),
    /// End the instances of a handler, as a crash would; it starts again by itself
    Kill(KillArgs),
    /// Cut all calls between groups of handlers
    Partition(partition::PartitionArgs),
    /// List the active injected faults
    Ls(Remote),
    /// Show the injected faults of a handler and of the calls to it
    Show(Selection),
    /// End the injected faults of one handler, or of all handlers
    #[command(alias = "clear")]
    Rm(ClearArgs),
}

#[derive(Debug, Args)]
#[command(override_usage = "cleave fault set [OPTIONS] <HANDLER> <--delay <D>|--errors <P>|...>")]
#[group(id = "effect", required = true, multiple = true, args = [
    "delay", "cpu", "errors", "freeze", "cut", "drop", "drop_replies", "duplicate", "reorder",
])]
pub(super) struct SetArgs {
    /// Name of the handler, or an edge: 'CALLER -> CALLEE'
    handler: String,

    /// Affect only the calls from this handler; `ingress`, `cli` and `queue` are callers too
    #[arg(long = "from", value_name = "CALLER", conflicts_with_all = ["cpu", "freeze"])]
    caller: Option<HandlerName>,

    /// Affect only this replica: its number from 1, or its node. Works with --delay, --cpu, --errors and --freeze
    #[arg(long, value_name = "NODE", conflicts_with = "caller")]
    replica: Option<String>,

    /// Time that each call waits before it runs, at most 60s
    #[arg(long, value_name = "D", value_parser = milliseconds)]
    delay: Option<u64>,

    /// CPU time that each call uses before it runs, at most 10s
    #[arg(long, value_name = "D", value_parser = milliseconds)]
    cpu: Option<u64>,

    /// Share of the calls that fail, e.g. 30%
    #[arg(long, value_name = "P", value_parser = share)]
    errors: Option<f64>,

    /// Process no calls and make none until the fault ends
    #[arg(long)]
    freeze: bool,

    /// Lose all calls. Callers wait until their deadlines
    #[arg(long, conflicts_with = "drop")]
    cut: bool,

    /// Share of the calls that get lost before they run
    #[arg(long, value_name = "P", value_parser = share)]
    drop: Option<f64>,

    /// Share of the calls whose replies get lost after they ran
    #[arg(long, value_name = "P", value_parser = share)]
    drop_replies: Option<f64>,

    /// Share of the calls that run twice
    #[arg(long, value_name = "P", value_parser = share)]
    duplicate: Option<f64>,

    /// Delay half of the calls by up to this time, so that later ones overtake them
    #[arg(long, value_name = "D", value_parser = milliseconds)]
    reorder: Option<u64>,

    /// Let lost calls fail at once with `unreachable`, instead of at their deadlines
    #[arg(long)]
    fail_fast: bool,

    /// Random seed; the same seed affects the same calls
    #[arg(long, value_name = "N")]
    seed: Option<u64>,

    /// Time until the fault ends, at most 1h
    #[arg(long = "for", value_name = "D", default_value = "1m", value_parser = milliseconds)]
    expires_in: u64,

    #[command(flatten)]
    remote: Remote,
}

#[derive(Debug, Args)]
pub(super) struct KillArgs {
    /// Name of the handler
    handler: HandlerName,

    /// Time for which the handler stays down, at most 1h; without it, it starts again at once
    #[arg(long = "for", value_name = "D", value_parser = milliseconds)]
    down: Option<u64>,

    #[command(flatten)]
    remote: Remote,
}

#[derive(Debug, Args)]
pub(super) struct ClearArgs {
    /// Handler or edge whose faults end; without it, all faults end
    handler: Option<String>,

    /// End only the fault of the calls from this handler
    #[arg(long = "from", value_name = "CALLER", requires = "handler")]
    caller: Option<HandlerName>,

    /// End only the fault of this replica: its number from 1, or its node
    #[arg(long, value_name = "NODE", requires = "handler", conflicts_with = "caller")]
    replica: Option<String>,

    #[command(flatten)]
    remote: Remote,
}

pub(super) async fn run(command: &FaultCommand) -> Result<(), Error> {
    match command {
        FaultCommand::Set(args) => set(args).await,
        FaultCommand::Kill(args) => kill(args).await,
        FaultCommand::Partition(args) => partition::run(args).await,
        FaultCommand::Ls(remote) => remote.print_list(&endpoints::FAULTS, table).await,
        FaultCommand::Show(selection) => show(selection).await,
        FaultCommand::Rm(args) => clear(args).await,
    }
}

async fn show(Selection { name, remote }: &Selection) -> Result<(), Error> {
    // Otherwise a misspelled name would seem to have no faults.
    remote.client().fetch(&endpoints::HANDLER.at(name)).await?;
    let mut faults = remote.client().fetch(&endpoints::FAULTS).await?.items;
    faults.retain(|fault| fault.handler == *name);
    remote.print(&faults, &table(&faults).render_list())
}

async fn set(args: &SetArgs) -> Result<(), Error> {
    let fault = Fault {
        delay_ms: args.delay.unwrap_or_default(),
        cpu_ms: args.cpu.unwrap_or_default(),
        error_share: args.errors.unwrap_or_default(),
        freeze: args.freeze,
        down: false,
        drop_share: if args.cut { 1.0 } else { args.drop.unwrap_or_default() },
        drop_reply_share: args.drop_replies.unwrap_or_default(),
        duplicate_share: args.duplicate.unwrap_or_default(),
        reorder_ms: args.reorder.unwrap_or_default(),
        fail_fast: args.fail_fast,
        seed: args.seed,
        expires_in_ms: args.expires_in,
    };
    let (from, handler) = ends(&args.remote, args.caller.clone(), &args.handler).await?;
    let query = FaultQuery {
        from,
        replica: args.replica.clone(),
    };
    inject(&args.remote, &handler, &query, &fault).await
}

/// Returns the caller and the handler of an argument that is a handler, or an edge instead of `--from`.
async fn ends(
    remote: &Remote,
    from: Option<HandlerName>,
    text: &str,
) -> Result<(Option<HandlerName>, HandlerName), Error> {
    if from.is_some() || cleave_protocol::edge_ends(text).is_none() {
        return Ok((from, HandlerName::parse(text).map_err(Error::usage)?));
    }

    let edge = text.parse().map_err(Error::usage)?;
    let callee = edge::callee(&remote.client(), &edge).await?;
    Ok((Some(edge.caller), callee))
}

async fn kill(args: &KillArgs) -> Result<(), Error> {
    if let Some(expires_in_ms) = args.down {
        let fault = Fault {
            down: true,
            expires_in_ms,
            ..Fault::default()
        };
        return inject(&args.remote, &args.handler, &FaultQuery::default(), &fault).await;
    }
    let client = args.remote.client().waiting(APPLY_TIMEOUT);
    client.fetch(&endpoints::KILL_HANDLER.at(&args.handler)).await?;
    args.remote.print_done(&format!("{}: killed\n", args.handler))
}

/// Sends a fault and prints it as the node applies it.
async fn inject(
    remote: &Remote,
    handler: &HandlerName,
    query: &FaultQuery,
    fault: &Fault,
) -> Result<(), Error> {
    let endpoint = endpoints::SET_FAULT.at(handler).query(query);
    let set = remote
        .client()
        .waiting(APPLY_TIMEOUT)
        .send(&endpoint, fault)
        .await?;
    let text = format!("{}: {} for {}\n", set.target(), set.fault, lifetime(&set));
    remote.print(&set, &text)
}

async fn clear(args: &ClearArgs) -> Result<(), Error> {
    let client = args.remote.client().waiting(APPLY_TIMEOUT);
    let Some(text) = &args.handler else {
        client.fetch(&endpoints::CLEAR_FAULTS).await?;
        return args.remote.print_done("no faults\n");
    };
    let (from, handler) = ends(&args.remote, args.caller.clone(), text).await?;
    let text = match (&from, &args.replica) {
        (Some(caller), _) => format!("{caller} -> {handler}: no fault\n"),
        (None, Some(replica)) => format!("{handler}, replica {replica}: no fault of its own\n"),
        (None, None) => format!("{handler}: no fault\n"),
    };
    let selection = FaultSelection {
        from,
        replica: args.replica.clone(),
        own: false,
    };
    let cleared = client
        .fetch(&endpoints::CLEAR_FAULT.at(&handler).query(&selection))
        .await;
    // Only now, because a fault can outlast its handler.
    if cleared.is_err() {
        check_name(&client, Some(&handler)).await?;
        check_name(&client, selection.from.as_ref()).await?;
    }
    cleared?;
    args.remote.print_done(&text)
}

fn table(faults: &[HandlerFault]) -> Table<'_, HandlerFault> {
    Table::new(faults)
        .if_empty("no faults\n")
        .left("HANDLER", HandlerFault::target)
        .left("FAULT", |fault| &fault.fault)
        .right("ENDS IN", lifetime)
}

/// Formats the remaining time of a fault in whole seconds, if it is longer than one.
fn lifetime(fault: &HandlerFault) -> String {
    let left = Duration::from_millis(fault.fault.expires_in_ms);
    let left = match left.as_secs() {
        0 => left,
        seconds => Duration::from_secs(seconds),
    };
    humantime::format_duration(left).to_string()
}

pub(super) fn milliseconds(text: &str) -> anyhow::Result<u64> {
    match u64::try_from(humantime::parse_duration(text)?.as_millis()) {
        Ok(ms @ 1..) => Ok(ms),
        _ => bail!("write a duration of at least 1ms"),
    }
}

fn share(text: &str) -> Result<f64, &'static str> {
    let share = parse_percent(text).filter(|share| *share > 0.0 && *share <= 1.0);
    share.ok_or("write a percentage above 0 and at most 100, e.g. 30%")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_durations_and_shares() {
        assert_eq!(
            ["200ms", "1m"].map(|text| milliseconds(text).unwrap()),
            [200, 60_000]
        );
        assert_eq!((share("30%"), share("0.5 %")), (Ok(0.3), Ok(0.005)));
        for text in ["", "0s", "10us", "5", "-1s", "999999999999years"] {
            assert!(milliseconds(text).is_err(), "{text}");
        }
        for text in ["", "%", "30", "0%", "101%", "NaN%", "-5%"] {
            assert!(share(text).is_err(), "{text}");
        }
    }
}
