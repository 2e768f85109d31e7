//! `cleave canary`: runs a new version of a handler beside the stable one, compares them, and ends that either way.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use cleave_protocol::api::canaries::{
    Canary, CanarySettings, CanaryShare, CanaryState, VersionStats, percent,
};
use cleave_protocol::api::endpoints;
use cleave_protocol::format::count;
use cleave_report::format::parse_percent;

use super::error::{Error, usage};
use super::handler::Selection;
use super::output::{Table, duration, or_dash, prefixed};
use super::{Remote, deploy};

/// The verbs of `cleave canary`.
#[derive(Debug, Subcommand)]
#[command(after_help = "\
The stable version and the canary run under the same name, so they share the handler's state, queues, databases and
grants.

EXAMPLES:
  cleave canary start cart new.wasm --share 10%
  cleave canary start cart new.wasm --sticky parameter:user-id
  cleave canary start cart new.wasm --rollback-if errors=+2%,p99=3x
  cleave canary show cart          calls, errors and latencies of both versions
  cleave canary share cart 50%
  cleave canary promote cart
  cleave canary rollback cart")]
pub(super) enum CanaryCommand {
    /// Give a new version a share of a handler's calls
    Start(StartArgs),
    /// List the running or the last canary of each handler
    Ls(Remote),
    /// Compare both versions
    Show(Selection),
    /// Change the canary's share. When it grows, the canary keeps the sticky keys that it has
    Share {
        #[command(flatten)]
        selection: Selection,
        /// From 0% to 100%
        #[arg(value_parser = share)]
        share: f64,
    },
    /// Replace the handler's file with the canary
    Promote(Selection),
    /// End the canary, so that the stable version gets all calls
    #[command(visible_alias = "rm")]
    Rollback(Selection),
}

#[derive(Debug, Args)]
pub(super) struct StartArgs {
    #[command(flatten)]
    selection: Selection,

    /// Component of the new version
    file: PathBuf,

    /// Share of the calls, or of the sticky keys, that the canary gets
    #[arg(long, default_value = "10%", value_parser = share)]
    share: f64,

    /// Calls with an equal key get the same version: parameter:NAME, header:NAME, cookie:NAME or none [default: the
    /// handler's `affinity`, or none]
    #[arg(long, value_name = "KEY")]
    sticky: Option<String>,

    /// Roll back if the canary is worse than the stable version: errors=+5% for its error rate, p99=2x for its latency
    #[arg(long, value_name = "CONDITION", value_delimiter = ',', value_parser = condition)]
    rollback_if: Vec<Condition>,

    /// Number of calls that the canary gets before a condition applies [default: 100]
    #[arg(long, value_name = "N", requires = "rollback_if")]
    min_calls: Option<u64>,
}

#[derive(Debug, Clone, Copy)]
enum Condition {
    Errors(f64),
    P99(f64),
}

pub(super) async fn run(command: &CanaryCommand) -> Result<(), Error> {
    let selection = match command {
        CanaryCommand::Ls(remote) => return remote.print_list(&endpoints::CANARIES, list).await,
        CanaryCommand::Start(StartArgs { selection, .. })
        | CanaryCommand::Share { selection, .. }
        | CanaryCommand::Show(selection)
        | CanaryCommand::Promote(selection)
        | CanaryCommand::Rollback(selection) => selection,
    };
    let client = selection.remote.client();
    let name = &selection.name;
    let patient = client.waiting(deploy::COMPILE_TIMEOUT);
    let canary = match command {
        CanaryCommand::Start(start) => {
            let endpoint = endpoints::START_CANARY.at(name).query(&start.settings()?);
            let file = deploy::read(&start.file)?;
            patient.upload(&endpoint, "application/wasm", file.into()).await?
        }
        CanaryCommand::Share { share, .. } => {
            let endpoint = endpoints::SET_CANARY_SHARE.at(name);
            patient.send(&endpoint, &CanaryShare { share: *share }).await?
        }
        CanaryCommand::Promote(_) => patient.fetch(&endpoints::PROMOTE_CANARY.at(name)).await?,
        CanaryCommand::Rollback(_) => patient.fetch(&endpoints::ROLL_BACK_CANARY.at(name)).await?,
        CanaryCommand::Show(_) | CanaryCommand::Ls(_) => client.fetch(&endpoints::CANARY.at(name)).await?,
    };
    selection.remote.print(&canary, &comparison(&canary))
}

impl StartArgs {
    fn settings(&self) -> Result<CanarySettings, Error> {
        let mut settings = CanarySettings {
            share: self.share,
            sticky: self.sticky.clone(),
            calls_min: self.min_calls,
            ..CanarySettings::default()
        };
        for condition in &self.rollback_if {
            let before = match *condition {
                Condition::Errors(margin) => settings.error_margin.replace(margin),
                Condition::P99(factor) => settings.p99_factor.replace(factor),
            };
            if before.is_some() {
                return Err(usage!("--rollback-if has a condition twice; keep one"));
            }
        }
        settings.rule()?;
        Ok(settings)
    }
}

fn comparison(canary: &Canary) -> String {
    let reason = prefixed(", because ", canary.reason.as_ref());
    let mut text = format!("canary of {}: {}{reason}\n", canary.handler, canary.state.label());
    if canary.state == CanaryState::Running {
        text.push_str(&format!(
            "sticky    {}\nrollback  {}\n",
            canary.sticky,
            canary.rule.text()
        ));
    }
    let versions = [
        ("stable", 1.0 - canary.share, &canary.stable),
        ("canary", canary.share, &canary.canary),
    ];
    text + &Table::new(&versions)
        .left("", |(role, ..)| role)
        .left("VERSION", |(.., stats)| &stats.version)
        .right("SHARE", |(_, share, _)| percent(*share))
        .right("CALLS", |(.., stats)| count(stats.calls))
        .right("FAILED", |(.., stats)| count(stats.failed))
        .right("RETURNED ERRORS", |(.., stats)| count(stats.returned_errors))
        .right("ERRORS", |(.., stats)| errors(stats))
        .right("P50", |(.., stats)| latency(stats.p50_ns))
        .right("P99", |(.., stats)| latency(stats.p99_ns))
        .optional(&["RETURNED ERRORS", "FAILED"])
        .footer(canary.notes.iter().map(|note| format!("note: {note}")))
        .render_section()
}

fn list(canaries: &[Canary]) -> Table<'_, Canary> {
    Table::new(canaries)
        .if_empty("no canaries; start one with `cleave canary start HANDLER FILE`\n")
        .left("HANDLER", |listed| &listed.handler)
        .left("STATE", |listed| listed.state.label())
        .left("VERSION", |listed| &listed.canary.version)
        .right("SHARE", |listed| percent(listed.share))
        .right("CALLS", |listed| count(listed.canary.calls))
        .right("ERRORS", |listed| errors(&listed.canary))
        .right("STABLE ERRORS", |listed| errors(&listed.stable))
        .right("P99", |listed| latency(listed.canary.p99_ns))
        .right("STABLE P99", |listed| latency(listed.stable.p99_ns))
        .optional(&["VERSION", "STABLE P99", "P99"])
}

fn errors(stats: &VersionStats) -> String {
    if stats.calls == 0 { "-".to_owned() } else { percent(stats.error_share()) }
}

fn latency(ns: Option<u64>) -> String {
    or_dash(ns.map(duration))
}

fn share(text: &str) -> Result<f64, &'static str> {
    let share = parse_percent(text).filter(|share| (0.0..=1.0).contains(share));
    share.ok_or("write a percentage from 0% to 100%, e.g. 10%")
}

fn condition(text: &str) -> Result<Condition, &'static str> {
    let parsed = match text.split_once('=') {
        Some(("errors", margin)) => share(margin).ok().map(Condition::Errors),
        Some(("p99", factor)) => factor
            .strip_suffix('x')
            .and_then(|factor| factor.parse().ok())
            .map(Condition::P99),
        _ => None,
    };
    parsed.ok_or("write errors=+5% or p99=2x")
}
