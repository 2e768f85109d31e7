//! The command line: `cleave COMMAND`.
//!
//! Most commands talk to a running node over its HTTP API, as any script could. `up`, `join`, `demo`, `new`, `dev`,
//! `check`, `record`, `manifests`, `restore`, `completions` and the hidden `man` need no running node, and `backup` reads
//! its files. Only `dev` runs the build commands of a project.
//!
//! Exit codes: 0 ok, 1 failed, 2 usage, 3 a threshold was missed, 4 the load generator was the bottleneck, 5 worse than
//! the baseline, 6 placements behave differently. Results go to standard output, everything else to standard error.

mod accept_loss;
mod after_signal;
mod audit;
mod backup;
mod call;
mod canary;
mod check;
mod client;
mod completions;
mod demo;
mod deploy;
mod dev;
mod doctor;
mod edge;
mod error;
mod fault;
mod handler;
mod help;
mod input;
mod load;
mod logs;
mod ls;
mod machine;
mod man;
mod manifests;
mod mcp;
mod moment;
mod new;
mod node;
mod output;
mod place;
mod placement_summary;
mod policy;
mod predict;
mod progress_line;
mod proto;
mod queue;
mod record;
mod report_path;
mod run;
mod scale;
mod schedule;
mod seed;
mod show;
mod split;
mod status;
mod table;
mod token;
mod topic;
mod trace;
mod wait_for_placement;
mod wit;
mod work;

use std::future::Future;
use std::process::ExitCode;
use std::time::Duration;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, FromArgMatches as _, Parser, Subcommand};
use cleave_protocol::api::Page;
use cleave_protocol::api::endpoint::Endpoint;
use serde::Serialize;
use serde::de::DeserializeOwned;

use after_signal::AfterSignal;
use client::Client;
use error::{Error, failed};
use output::Table;

#[derive(Debug, Parser)]
#[command(
    name = "cleave",
    version,
    about = "Runs WebAssembly components together in one process or split across many: same modules, no rebuild",
    after_help = "\
EXAMPLES:
  cleave demo                    start a shop of ten handlers
  cleave deploy a.wasm b.wasm    drop in your own modules
  cleave trace show last         see where the last request spent its time
  cleave compare a.wasm b.wasm   measure monolith against split
  cleave place --split checkout  give checkout a process of its own
  cleave new api --lang python   create a handler
  cleave dev                     build and serve it on each change

Commands use the node of the current project, or else the one for port 7070; --server and CLEAVE_SERVER name another.
The node of another user or machine needs an access token in CLEAVE_TOKEN. Durations have a unit: 500ms, 10s, 5m, 2h.

An edge is written 'CALLER -> CALLEE' or 'CALLER -> INTERFACE'. A list leaves out columns to fit a terminal; pipes and
--wide get all.

EXIT CODES: 0 ok · 1 failed · 2 usage · 3 a threshold was missed · 4 the load generator was the bottleneck ·
5 worse than the baseline · 6 placements behave differently · 128 + N signal N cut the command short"
)]
struct Cli {
    #[command(subcommand)]
    command: Command,

    /// Show all columns of lists. The help names it at each `ls`.
    #[arg(long, global = true, hide = true)]
    wide: bool,
}

/// The commands, in the order of [`help::GROUPS`]. Each description fits into one line there.
#[derive(Debug, Subcommand)]
enum Command {
    /// Start a demo shop of ten handlers, in a temporary directory
    Demo(cleave_node::demo::DemoArgs),
    /// Start a node that serves components
    Up(cleave_node::UpArgs),
    /// Deploy components to a running node, without downtime
    Deploy(deploy::DeployArgs),
    /// Call any function, with JSON in and out
    Call(call::CallArgs),
    /// List traces, show one, or follow them
    Trace(Box<trace::TraceArgs>),
    /// Change which handlers share a process, while calls run
    Place(place::PlaceArgs),
    /// Measure monolith against split, for files or a running node
    Compare(Box<load::compare::CompareArgs>),
    /// Show what a node runs, and what needs attention
    #[command(after_help = status::NOTES)]
    Status(Remote),
    /// Create a project for a handler or a web service
    New(new::NewArgs),
    /// Build a project, serve it, and repeat both on each change
    Dev(dev::DevArgs),
    /// Inspect components: exports, imports and problems
    Check(check::CheckArgs),
    /// Run a program (`wasi:cli/run`) and print its output
    Run(run::RunArgs),
    /// Print the log lines of handlers, or follow them
    Logs(logs::LogsArgs),
    /// Write the `.proto` files of public interfaces, for gRPC clients
    Proto(proto::ProtoArgs),
    /// Write the WIT with which handlers call a gRPC service
    Wit(wit::WitArgs),
    /// Send a scenario's requests, or compare placements
    Load(Box<load::LoadArgs>),
    /// Run a Python or Node.js program, and rank its possible splits
    Record(record::RecordArgs),
    /// Estimate the latency after a split or a merge, from traces
    Predict(Box<predict::PredictArgs>),
    /// Change how many processes serve a handler, while calls run
    Scale(scale::ScaleArgs),
    /// List, restart, stop and remove handlers
    #[command(subcommand)]
    Handler(handler::HandlerCommand),
    /// List and restart the processes that run handlers
    Node(node::NodeArgs),
    /// List the calls between handlers, with transport and latency
    #[command(subcommand)]
    Edge(edge::EdgeCommand),
    /// Inspect queues; send, retry, process and remove messages
    #[command(subcommand)]
    Queue(queue::QueueCommand),
    /// List topics, publish messages
    #[command(subcommand)]
    Topic(topic::TopicCommand),
    /// List schedules, which send messages regularly
    #[command(subcommand)]
    Schedule(schedule::ScheduleCommand),
    /// Give a new version of a handler a share of its calls
    #[command(subcommand)]
    Canary(canary::CanaryCommand),
    /// Set circuit breakers, rate limits, retries and fallbacks
    #[command(subcommand)]
    Policy(policy::PolicyCommand),
    /// Kill or freeze a handler; delay, lose or duplicate its calls
    #[command(subcommand)]
    Fault(fault::FaultCommand),
    /// Drain and remove the machines of a cluster; let others join
    #[command(subcommand)]
    Machine(machine::MachineCommand),
    /// Create and revoke the access tokens of other users and programs
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// Print the Kubernetes manifests of a project, or its Dockerfile
    Manifests(manifests::ManifestsArgs),
    /// Join a cluster, to run some of its handlers on this machine
    Join(cleave_node::JoinArgs),
    /// Find the problems of a cluster, such as blocked ports
    #[command(after_help = doctor::NOTES)]
    Doctor(Remote),
    /// Write handlers, state, queues and objects to one archive
    Backup(backup::BackupArgs),
    /// Check a backup, and unpack it into a data directory
    Restore(backup::RestoreArgs),
    /// Continue without the data of a lost store
    AcceptLoss(accept_loss::AcceptLossArgs),
    /// Print the audit log: changes, logins and refused requests
    Audit(audit::AuditArgs),
    /// Let coding agents use a node, over the Model Context Protocol
    Mcp(mcp::McpArgs),
    /// Print the completion script for bash, zsh or fish
    Completions(completions::CompletionsArgs),
    /// Write the manual pages, for packages
    #[command(hide = true)]
    Man(man::ManArgs),
    /// Run the node of a pod, as the manifests of `cleave manifests` do
    #[command(hide = true)]
    Pod(cleave_pod::PodArgs),
    /// The same as `cleave handler ls`, `node ls`, `edge ls` or `queue ls`
    #[command(hide = true)]
    Ls(ls::LsArgs),
    /// The same as `cleave node restart`
    #[command(hide = true)]
    Drain(node::RestartArgs),
    /// The same as `cleave queue work`
    #[command(hide = true)]
    Work(work::WorkArgs),
}

/// Connection and output options.
#[derive(Debug, Clone, Default, Args)]
struct Remote {
    /// The node's address [default: CLEAVE_SERVER, or this project's node]
    #[arg(long, value_name = "URL", default_value = client::default_server(), hide_default_value = true, value_parser = client::server)]
    server: String,

    /// Print JSON, for scripts
    #[arg(long)]
    json: bool,
}

impl Remote {
    fn client(&self) -> Client {
        client::for_server(&self.server)
    }

    /// Prints a result, as JSON or as `text`.
    fn print(&self, result: &impl Serialize, text: &str) -> Result<(), Error> {
        if self.json { output::print_json(result) } else { output::print(text) }
    }

    /// Confirms a change that has no result, with an empty JSON object or with `text`.
    fn print_done(&self, text: &str) -> Result<(), Error> {
        self.print(&serde_json::json!({}), text)
    }

    /// Prints a list of the API, as JSON or as a table.
    async fn print_list<Q, T: Serialize + DeserializeOwned>(
        &self,
        list: &Endpoint<Q, (), Page<T>>,
        table: impl FnOnce(&[T]) -> Table<'_, T>,
    ) -> Result<(), Error> {
        let items = self.client().fetch(list).await?.items;
        self.print(&items, &table(&items).render_list())
    }
}

/// Converts a duration for the API.
fn to_ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Returns the parser of an argument that has one of these values.
fn one_of<T: Copy + Send + Sync + 'static, const N: usize>(
    values: [T; N],
    name_of: fn(T) -> &'static str,
) -> impl TypedValueParser<Value = T> {
    let parse = move |name: String| values.into_iter().find(|value| name_of(*value) == name);
    PossibleValuesParser::new(values.map(name_of)).try_map(move |name| parse(name).ok_or("unknown value"))
}

/// Runs the command that the arguments name.
pub fn run() -> ExitCode {
    let matches = help::command().try_get_matches().map_err(help::with_suggestion);
    let parsed = matches.and_then(|matches| Ok((Cli::from_arg_matches(&matches)?, matches)));
    let (cli, matches) = match parsed.inspect_err(load::report_wrong_arguments) {
        Ok(parsed) => parsed,
        // The error repeats arguments as they are, with their passwords and control characters.
        Err(error) if error.use_stderr() && output::parser_error(&error) != error.to_string() => {
            output::eprint_line(output::parser_error(&error).trim_end());
            return ExitCode::from(2);
        }
        Err(error) => error.exit(),
    };
    if !cli.wide {
        table::fit_to_terminal();
    }
    let after_signal = AfterSignal::of(&cli.command);
    let code = dispatch(matches.subcommand_name().unwrap_or_default(), cli.command);
    after_signal.exit_code(code)
}

fn dispatch(name: &str, command: Command) -> ExitCode {
    let outcome = match command {
        // A child reads its start parameters before it builds its runtime.
        Command::Node(args) if args.is_child() => return cleave_node::child(),
        Command::Demo(args) => return demo::run(&args),
        Command::Record(args) => return record::run(&args),
        Command::Up(args) => {
            // It is deleted after the async runtime has ended, when no task can write to it any more.
            let mut temporary = None;
            return run_multi_threaded(cleave_node::up(args, &mut temporary));
        }
        Command::Join(args) => return run_multi_threaded(cleave_node::join(args)),
        Command::Pod(args) => return run_multi_threaded(cleave_pod::run(args)),
        Command::Load(args) => return run_multi_threaded(load::run(*args)),
        Command::Compare(args) => return run_multi_threaded(Box::pin(load::compare::run(*args))),
        // These are boxed, because they contain the futures of a whole run.
        Command::Predict(args) => {
            return run_multi_threaded(async { finish(name, Box::pin(predict::run(&args)).await) });
        }
        Command::Dev(args) => {
            return run_multi_threaded(async { finish(name, Box::pin(dev::run(args)).await) });
        }
        Command::Node(args) => run_single_threaded(node::run(&args)),
        Command::New(args) => run_single_threaded(new::run(&args)),
        Command::Proto(args) => run_single_threaded(proto::run(&args)),
        Command::Check(args) => run_single_threaded(check::run(&args)),
        Command::Wit(args) => wit::run(&args),
        Command::Ls(args) => run_single_threaded(ls::run(&args)),
        Command::Call(args) => run_single_threaded(call::run(&args)),
        Command::Run(args) => run_single_threaded(run::run(&args)),
        Command::Place(args) => run_single_threaded(place::run(&args)),
        Command::Scale(args) => run_single_threaded(scale::run(&args)),
        Command::Drain(args) => run_single_threaded(node::restart(&args)),
        Command::Status(args) => run_single_threaded(status::run(&args)),
        Command::Deploy(args) => run_single_threaded(deploy::run(&args)),
        Command::Edge(args) => run_single_threaded(edge::run(&args)),
        Command::Machine(args) => run_single_threaded(machine::run(&args)),
        Command::Doctor(args) => run_single_threaded(doctor::run(&args)),
        Command::Backup(args) => run_single_threaded(backup::backup(&args)),
        Command::Restore(args) => run_single_threaded(backup::restore(&args)),
        Command::AcceptLoss(args) => run_single_threaded(accept_loss::run(&args)),
        Command::Fault(args) => run_single_threaded(fault::run(&args)),
        Command::Policy(args) => run_single_threaded(policy::run(&args)),
        Command::Handler(args) => run_single_threaded(handler::run(&args)),
        Command::Canary(args) => run_single_threaded(canary::run(&args)),
        Command::Trace(args) => run_single_threaded(trace::run(&args)),
        Command::Logs(args) => run_single_threaded(logs::run(&args)),
        Command::Queue(args) => run_single_threaded(queue::run(&args)),
        Command::Topic(args) => run_single_threaded(topic::run(&args)),
        Command::Schedule(args) => run_single_threaded(schedule::run(&args)),
        Command::Work(args) => run_single_threaded(work::run(&args)),
        Command::Token(args) => run_single_threaded(token::run(&args)),
        Command::Audit(args) => run_single_threaded(audit::run(&args)),
        Command::Mcp(args) => run_single_threaded(mcp::run(&args)),
        Command::Completions(args) => completions::run(&args),
        Command::Manifests(args) => manifests::run(&args),
        Command::Man(args) => man::run(&args),
    };
    finish(name, outcome)
}

fn run_multi_threaded(command: impl Future<Output = ExitCode>) -> ExitCode {
    match cleave_node::executor() {
        Ok(runtime) => runtime.block_on(command),
        Err(error) => {
            output::eprint_line(&format!("cleave: cannot start the async runtime: {error}"));
            ExitCode::FAILURE
        }
    }
}

/// Runs a command that only sends requests and prints the responses. One thread is enough for it.
fn run_single_threaded<T>(command: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| failed!("cannot start the async runtime: {error}"))?;
    runtime.block_on(command)
}

/// Prints the error of a command, and returns its exit code.
fn finish(name: &str, outcome: Result<(), Error>) -> ExitCode {
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let text = error.to_string();
            if !text.is_empty() {
                output::eprint_line(&format!("cleave {name}: {text}"));
                load::report_failure(&error);
            }
            ExitCode::from(error.exit_code())
        }
    }
}

#[cfg(test)]
mod reference_tests;
#[cfg(test)]
mod tests;
