//! `cleave policy`: lists and changes the policies against overload and failures.

use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use cleave_protocol::api::endpoints;
use cleave_protocol::api::policies::{EdgePolicyChange, PolicyChange, PolicySettings, RouteLimit};
use cleave_protocol::policy::{ALL_FUNCTIONS, Fallback, RateLimit};
use cleave_protocol::{EdgePattern, InvalidInput, did_you_mean, edge_ends, format};

use super::Remote;
use super::client::Client;
use super::edge;
use super::error::{Error, failed, usage};
use super::fault::milliseconds;
use super::output::Table;

/// Additional time for all nodes to apply a change.
const APPLY_TIMEOUT: Duration = Duration::from_secs(20);

/// The verbs of `cleave policy`.
#[derive(Debug, Subcommand)]
#[command(after_help = "\
A change applies to all nodes and lasts until the home node restarts; cleave.toml has the same settings. `cleave edge ls`
shows what the policies do, and traces record their decisions in the attribute `cleave.policy`.

EXAMPLES:
  cleave policy set 'frontend -> ad' --breaker                   stop calling after 5 failures in a row
  cleave policy set 'frontend -> ad' --idempotent get-ads        try a failed call twice more
  cleave policy set 'frontend -> ad' \\
  --fallback '{\"get-ads\": {\"ok\": []}}'
  cleave policy set / --rate-limit 100/s                                 limit the root route of the ingress
  cleave policy show 'frontend -> ad'
  cleave policy rm 'frontend -> ad' breaker                      keep the rest of its policy
  cleave policy off                                                      see how the system behaves without policies")]
pub(super) enum PolicyCommand {
    /// List the resilience policies
    Ls(Remote),
    /// Show the policies that apply to an edge or a route
    Show {
        /// 'CALLER -> CALLEE', 'CALLER -> INTERFACE', or a route of the ingress: /api
        #[arg(value_parser = target)]
        target: Target,

        #[command(flatten)]
        remote: Remote,
    },
    /// Add to the policy of an edge, or limit the rate of a route
    Set(SetArgs),
    /// Remove the policy of an edge or parts of it, or the rate limit of a route
    Rm(RmArgs),
    /// Turn policies on again, or only the named built-in ones
    On {
        #[command(flatten)]
        switch: SwitchArgs,

        /// Load shedding: during an overload, refuse calls that have waited for longer than this
        #[arg(long, value_name = "D", value_parser = milliseconds)]
        max_wait: Option<u64>,
    },
    /// Turn all policies off, or only the named built-in ones
    Off(SwitchArgs),
}

/// What a policy belongs to.
#[derive(Debug, Clone)]
pub(super) enum Target {
    Edge(EdgePattern),
    Route(String),
}

#[derive(Debug, Args)]
#[command(override_usage = "cleave policy set [OPTIONS] <TARGET> <--breaker|--retries <N>|...>")]
#[group(id = "policy", required = true, multiple = true, args = [
    "timeout", "breaker", "failures", "pause", "rate_limit", "idempotent", "retries", "fallback",
])]
pub(super) struct SetArgs {
    /// 'CALLER -> CALLEE', 'CALLER -> INTERFACE', or a route of the ingress: /api
    #[arg(value_parser = target)]
    target: Target,

    /// Timeout of one attempt, 1ms to 1h; lets circuit breakers and fallbacks detect a callee that hangs
    #[arg(long, value_name = "D", value_parser = milliseconds)]
    timeout: Option<u64>,

    /// Add a circuit breaker
    #[arg(long)]
    breaker: bool,

    /// Failures in a row that open the breaker [default: 5]
    #[arg(long, value_name = "N")]
    failures: Option<u32>,

    /// Time between two probes of the open breaker [default: 1s]
    #[arg(long, value_name = "D", value_parser = milliseconds)]
    pause: Option<u64>,

    /// Calls that each node sends at most, as 100/s, 30/min or 10/h
    #[arg(long, value_name = "RATE")]
    rate_limit: Option<RateLimit>,

    /// Calls that the rate limit lets through at once [default: those of one second]
    #[arg(long, value_name = "N", requires = "rate_limit")]
    burst: Option<u32>,

    /// Functions or HTTP methods that may run twice, and so are retried; without names, all
    #[arg(long, value_name = "NAMES", value_delimiter = ',', num_args = 0..=1, default_missing_value = ALL_FUNCTIONS)]
    idempotent: Option<Vec<String>>,

    /// Further attempts after a failed call of an idempotent function, 0 to 5 [default: 2]
    #[arg(long, value_name = "N")]
    retries: Option<u32>,

    /// Fallback for a failed call: another handler, or results as {"FUNCTION": RESULT}
    #[arg(long, value_name = "HANDLER|JSON")]
    fallback: Option<Fallback>,

    #[command(flatten)]
    remote: Remote,
}

#[derive(Debug, Args)]
pub(super) struct RmArgs {
    /// 'CALLER -> CALLEE', 'CALLER -> INTERFACE', or a route of the ingress: /api
    #[arg(value_parser = target)]
    target: Target,

    /// Parts to remove; without any, all
    parts: Vec<Part>,

    #[command(flatten)]
    remote: Remote,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    Timeout,
    Breaker,
    RateLimit,
    Retries,
    Fallback,
}

#[derive(Debug, Args)]
pub(super) struct SwitchArgs {
    /// Built-in policies to switch. Omit them to switch policies as a whole, including edge policies and route limits
    policies: Vec<Switch>,

    #[command(flatten)]
    remote: Remote,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Switch {
    Shedding,
    Balancing,
    Ejection,
    Retries,
}

pub(super) async fn run(command: &PolicyCommand) -> Result<(), Error> {
    let client = |remote: &Remote| remote.client().waiting(APPLY_TIMEOUT);
    let (remote, settings) = match command {
        PolicyCommand::Ls(remote) => (remote, remote.client().fetch(&endpoints::POLICIES).await?),
        PolicyCommand::Show { target, remote } => (remote, applying(&remote.client(), target).await?),
        PolicyCommand::Set(args) => (&args.remote, set(&client(&args.remote), args).await?),
        PolicyCommand::Rm(args) => (&args.remote, remove(&client(&args.remote), args).await?),
        PolicyCommand::On { switch, max_wait } => (&switch.remote, switch.turn(true, *max_wait).await?),
        PolicyCommand::Off(switch) => (&switch.remote, switch.turn(false, None).await?),
    };

    let mut text = table(&settings);
    if !matches!(command, PolicyCommand::Ls(_) | PolicyCommand::Show { .. }) {
        text += "temporary: the change ends with a restart; write it into cleave.toml to keep it\n";
    }
    remote.print(&settings, &text)
}

impl SwitchArgs {
    async fn turn(&self, is_on: bool, wait_ms_max: Option<u64>) -> Result<PolicySettings, Error> {
        let named = |switch| self.policies.contains(&switch).then_some(is_on);
        let change = PolicyChange {
            enabled: self.policies.is_empty().then_some(is_on),
            shedding: named(Switch::Shedding),
            wait_ms_max,
            balancing: named(Switch::Balancing),
            ejection: named(Switch::Ejection),
            retries: named(Switch::Retries),
        };
        let client = self.remote.client().waiting(APPLY_TIMEOUT);
        Ok(client.send(&endpoints::SET_POLICIES, &change).await?)
    }
}

/// Returns the settings without those of other edges and routes.
async fn applying(client: &Client, target: &Target) -> Result<PolicySettings, Error> {
    let mut settings = client.fetch(&endpoints::POLICIES).await?;
    settings.edges = match target {
        Target::Edge(pattern) => {
            let edge = edge::name(client, pattern).await?;
            let own = settings.of_edge(&edge.caller, &edge.interface);
            // Otherwise a misspelled edge would seem to have no policy. Those of the platform are known after a call.
            if own.is_none() && !edge.caller.is_reserved() && !edge.is_http() {
                edge::find(client, pattern).await?;
            }
            Vec::from_iter(own.cloned())
        }
        Target::Route(route) if settings.route_names.contains(route) => Vec::new(),
        Target::Route(route) if route.starts_with('/') && settings.route_names.is_empty() => Vec::new(),
        Target::Route(route) if route.starts_with('/') => {
            let known = settings.route_names.join("`, `");
            let hint = did_you_mean(route, settings.route_names.iter().map(String::as_str));
            return Err(failed!(
                "the ingress has no route `{route}`; its routes are `{known}`{hint}"
            ));
        }
        Target::Route(text) => {
            return Err(usage!(
                "`{text}` is neither an edge, as 'CALLER -> CALLEE', nor a route, as /api"
            ));
        }
    };
    settings
        .routes
        .retain(|limit| matches!(target, Target::Route(route) if *route == limit.route));
    Ok(settings)
}

async fn set(client: &Client, args: &SetArgs) -> Result<PolicySettings, Error> {
    let rate_limit = args.rate_limit.map(|limit| RateLimit {
        burst: args.burst.unwrap_or(limit.burst),
        ..limit
    });
    let has_breaker = args.breaker || args.failures.is_some() || args.pause.is_some();
    let has_retries = args.idempotent.is_some() || args.retries.is_some();
    let edge = match &args.target {
        Target::Edge(edge) => edge,
        Target::Route(route)
            if has_breaker || has_retries || args.fallback.is_some() || args.timeout.is_some() =>
        {
            return Err(only_rate_limit(route));
        }
        Target::Route(route) => return set_route(client, route, rate_limit).await,
    };
    let mut change = current(client, edge).await?;
    if has_breaker {
        let breaker = change.breaker.get_or_insert_default();
        breaker.failures = args.failures.unwrap_or(breaker.failures);
        breaker.pause_ms = args.pause.unwrap_or(breaker.pause_ms);
    }
    change.timeout_ms = args.timeout;
    change.rate_limit = rate_limit.or(change.rate_limit);
    change.idempotent = args.idempotent.clone().unwrap_or(change.idempotent);
    change.retries = args.retries.or(change.retries);
    change.fallback = args.fallback.clone().or(change.fallback);
    Ok(client.send(&endpoints::SET_EDGE_POLICY, &change).await?)
}

async fn remove(client: &Client, args: &RmArgs) -> Result<PolicySettings, Error> {
    let edge = match &args.target {
        Target::Edge(edge) => edge,
        Target::Route(route) if args.parts.iter().any(|part| *part != Part::RateLimit) => {
            return Err(only_rate_limit(route));
        }
        Target::Route(route) => return set_route(client, route, None).await,
    };
    let mut change = current(client, edge).await?;
    for part in if args.parts.is_empty() { Part::value_variants() } else { &args.parts } {
        match part {
            Part::Timeout => change.timeout_ms = Some(0),
            Part::Breaker => change.breaker = None,
            Part::RateLimit => change.rate_limit = None,
            Part::Retries => {
                change.idempotent.clear();
                change.retries = None;
            }
            Part::Fallback => change.fallback = None,
        }
    }
    Ok(client.send(&endpoints::SET_EDGE_POLICY, &change).await?)
}

/// Returns the change that keeps the policy of an edge as it is.
async fn current(client: &Client, pattern: &EdgePattern) -> Result<EdgePolicyChange, Error> {
    let edge = edge::name(client, pattern).await?;
    let settings = client.fetch(&endpoints::POLICIES).await?;
    let setting = settings.of_edge(&edge.caller, &edge.interface);
    let policy = setting.map(|setting| setting.policy.clone());
    Ok(EdgePolicyChange::new(edge, policy.unwrap_or_default()))
}

async fn set_route(
    client: &Client,
    route: &str,
    rate_limit: Option<RateLimit>,
) -> Result<PolicySettings, Error> {
    let route = route.to_owned();
    Ok(client
        .send(&endpoints::SET_ROUTE_LIMIT, &RouteLimit { route, rate_limit })
        .await?)
}

fn only_rate_limit(route: &str) -> Error {
    usage!("`{route}` names a route, which can have only a rate limit; write an edge as 'CALLER -> CALLEE'")
}

fn table(settings: &PolicySettings) -> String {
    let defaults = settings.defaults;
    let wait = format::duration(defaults.wait_ms_max.saturating_mul(1_000_000));
    let mut rows = Vec::new();
    for (name, is_on, text) in [
        (
            "shedding",
            defaults.shedding,
            &*format!("of calls that wait for over {wait} during an overload"),
        ),
        (
            "balancing",
            defaults.balancing,
            "avoids slow and failing replicas",
        ),
        ("ejection", defaults.ejection, "of replicas that keep failing"),
        (
            "retries",
            defaults.retries,
            "of calls that a replica refuses, on another one",
        ),
    ] {
        let text = if is_on { format!("{name} {text}") } else { format!("no {name}") };
        rows.push(("all calls".to_owned(), text));
    }
    let mut notes = String::new();
    for setting in &settings.edges {
        rows.push((setting.edge.to_string(), setting.policy.to_string()));
        if let Some(problem) = &setting.problem {
            notes.push_str(&format!("warning: `{}`: {problem}\n", setting.edge));
        }
    }
    for RouteLimit { route, rate_limit } in &settings.routes {
        if let Some(limit) = rate_limit {
            rows.push((format!("route {route}"), format!("rate limit {limit}")));
        }
    }
    if !settings.enabled {
        notes.push_str("All policies are off, so only timeouts apply. `cleave policy on` turns them on.\n");
    }
    let table = Table::new(&rows)
        .left("FOR", |(target, _)| target)
        .left("POLICY", |(_, policy)| policy);
    table.render_list() + &notes
}

fn target(text: &str) -> Result<Target, InvalidInput> {
    if text.starts_with('/') || edge_ends(text).is_none() {
        return Ok(Target::Route(text.to_owned()));
    }
    text.parse().map(Target::Edge)
}
