//! The command line: `cleave COMMAND`.
//!
//! Most commands talk to a running node over its HTTP API, as any script could. `up`, `join`, `demo`, `new`, `dev`,
//! `check`, `restore`, `completions` and the hidden `node` and `man` need no running node, and `backup` reads its files.
//! Only `dev` runs the build commands of a project.
//!
//! Exit codes: 0 ok, 1 failed, 2 usage, 3 a threshold was missed, 4 the load generator was the bottleneck, 5 worse than
//! the baseline, 6 placements behave differently. Results go to standard output, everything else to standard error.

mod audit;
mod backup;
mod call;
mod canary;
mod check;
mod client;
mod completions;
mod demo;
mod dev;
mod doctor;
mod drain;
mod error;
mod fault;
mod handler;
mod load;
mod logs;
mod ls;
mod machine;
mod man;
mod mcp;
mod new;
mod output;
mod place;
mod placement_summary;
mod policy;
mod predict;
mod project;
mod proto;
mod queue;
mod run;
mod scale;
mod schedule;
mod split;
mod token;
mod topic;
mod trace;
mod wait_for_placement;
mod wit;
mod work;

use std::future::Future;
use std::process::ExitCode;

use clap::{Args, Parser, Subcommand};
use cleave_node as node;
use protocol::api::Page;
use protocol::api::endpoint::Endpoint;
use serde::Serialize;
use serde::de::DeserializeOwned;

use client::Client;
use error::Error;

/// Default URL of a node's API.
const SERVER: &str = "http://127.0.0.1:7070";

#[derive(Debug, Parser)]
#[command(
    name = "cleave",
    version,
    about = "Runs WebAssembly components together in one process or split across many: same modules, no rebuild",
    after_help = "\
EXAMPLES:
  cleave demo                                            start a demo shop of ten handlers; needs no files
  cleave up                                              start a node, then open http://127.0.0.1:7070
  cleave new greeter --lang python                       create a handler; `cleave new --list` shows all languages
  cleave dev                                             build it, serve it, and repeat both on each change
  cleave check my.wasm                                   its exports, imports and problems
  cleave call shop:catalog/catalog list-products         call any function
  cleave place apart                                     one process per handler, without a failed call
  cleave trace                                           the newest traces; `cleave trace ID` shows one
  cleave logs cart --follow                              what a handler prints, as it happens
  cleave load --compare together,apart                   what a split costs and what it gains

EXIT CODES: 0 ok · 1 failed · 2 usage · 3 a threshold was missed · 4 the load generator was the bottleneck ·
5 worse than the baseline · 6 placements behave differently"
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Start a shop of ten handlers to try, in a temporary directory
    Demo(node::demo::DemoArgs),
    /// Start a node and serve the handlers of its data directory
    Up(node::UpArgs),
    /// Join a cluster: this machine then runs handlers for another one
    Join(node::JoinArgs),
    /// Create a project for a handler or a web service, in one of several languages
    New(new::NewArgs),
    /// Build a project, serve it, and repeat both on each change
    Dev(dev::DevArgs),
    /// Inspect components: exports, imports and problems. Does not start a node
    Check(check::CheckArgs),
    /// Write the `.proto` files of public interfaces, for gRPC clients
    Proto(proto::ProtoArgs),
    /// Write the WIT with which handlers call the gRPC services of a .proto file
    Wit(wit::WitArgs),
    /// List handlers, nodes, edges or queues
    Ls(ls::LsArgs),
    /// Call any function from the command line, with JSON in and out
    Call(call::CallArgs),
    /// Run a program (`wasi:cli/run`) and print what it prints
    Run(run::RunArgs),
    /// Change which handlers share a process, while calls run
    Place(place::PlaceArgs),
    /// Estimate the latency after a split or a merge, for handlers or from the traces of any system
    Predict(predict::PredictArgs),
    /// Change how many processes serve a handler, while calls run
    Scale(scale::ScaleArgs),
    /// Restart a node without downtime
    Drain(drain::DrainArgs),
    /// List, drain and remove the machines of a cluster; create tokens with which others join
    Machine(machine::MachineArgs),
    /// Find the problems of a cluster, such as blocked ports
    Doctor(doctor::DoctorArgs),
    /// Write the handlers, state, queues and objects of a running node to one archive
    Backup(backup::BackupArgs),
    /// Check an archive of `cleave backup`, and unpack it into a data directory
    Restore(backup::RestoreArgs),
    /// Inject faults: kill or freeze a handler, delay, lose or duplicate its calls
    Fault(fault::FaultArgs),
    /// List and change the policies against overload and failures: breakers, rate limits, retries and fallbacks
    Policy(policy::PolicyArgs),
    /// Restart, stop or start a handler
    Handler(handler::HandlerArgs),
    /// Give a new version of a handler a share of its calls; compare, promote or roll back
    Canary(canary::CanaryArgs),
    /// List traces, show one, or follow them
    Trace(trace::TraceArgs),
    /// Print the log lines of handlers, or follow them
    Logs(logs::LogsArgs),
    /// List queues and messages; send, retry and delete messages; pause queues
    Queue(queue::QueueArgs),
    /// List topics, publish messages
    Topic(topic::TopicArgs),
    /// List schedules, which send messages regularly
    Schedule(schedule::ScheduleArgs),
    /// Process the messages of a queue in the foreground
    Work(work::WorkArgs),
    /// Send a scenario's requests, or compare placements
    Load(Box<load::LoadArgs>),
    /// Create, list and revoke the access tokens of users on other machines
    Token(token::TokenArgs),
    /// Print what users have changed, logins, and refused requests
    Audit(audit::AuditArgs),
    /// Let coding agents use a node, over the Model Context Protocol
    Mcp(mcp::McpArgs),
    /// Print the completion script for bash, zsh or fish
    Completions(completions::CompletionsArgs),
    /// Write the manual pages, for packages
    #[command(hide = true)]
    Man(man::ManArgs),
    /// Run a child node. Only a home node starts it
    #[command(hide = true)]
    Node,
}

/// Connection and output options.
#[derive(Debug, Clone, Args)]
struct Remote {
    /// The node's address. One on another machine needs `https` and an access token in CLEAVE_TOKEN
    #[arg(long, value_name = "URL", default_value = SERVER, value_parser = client::server)]
    server: String,

    /// Print JSON, for scripts
    #[arg(long)]
    json: bool,
}

impl Remote {
    fn client(&self) -> Client {
        client::for_server(&self.server)
    }

    /// Prints a list of the API, as JSON or as the text that `table` returns.
    async fn print_list<Q, T: Serialize + DeserializeOwned>(
        &self,
        list: &Endpoint<Q, (), Page<T>>,
        table: impl FnOnce(&[T]) -> String,
    ) -> Result<(), Error> {
        let items = self.client().fetch(list).await?.items;
        if self.json {
            output::print_json(&items)
        } else {
            output::print(&table(&items))
        }
    }
}

/// Runs the command that the arguments name.
pub fn run() -> ExitCode {
    let is_unsafe = |text: &str| cleave_core::text::escape(text) != text;
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        // The error repeats arguments as they are.
        Err(error)
            if error.use_stderr()
                && std::env::args_os().any(|argument| is_unsafe(&argument.to_string_lossy())) =>
        {
            output::eprint_line(error.to_string().trim_end());
            return ExitCode::from(2);
        }
        Err(error) => error.exit(),
    };
    match cli.command {
        // A child builds its own runtime, with as few threads as it needs.
        Command::Node => node::child(),
        Command::Demo(args) => demo::run(&args),
        Command::Up(args) => run_multi_threaded(node::up(args)),
        Command::Join(args) => run_multi_threaded(node::join(args)),
        Command::Load(args) => run_multi_threaded(load::run(*args)),
        Command::Predict(args) => run_multi_threaded(predict::run(args)),
        Command::Dev(args) => dev::run(args),
        Command::New(args) => run_single_threaded("new", async move { new::run(&args).await }),
        Command::Proto(args) => run_single_threaded("proto", async move { proto::run(&args).await }),
        Command::Check(args) => run_single_threaded("check", async move { check::run(&args).await }),
        Command::Wit(args) => run_single_threaded("wit", async move { wit::run(&args) }),
        Command::Ls(args) => run_single_threaded("ls", async move { ls::run(&args).await }),
        Command::Call(args) => run_single_threaded("call", async move { call::run(&args).await }),
        Command::Run(args) => run_single_threaded("run", async move { run::run(&args).await }),
        Command::Place(args) => run_single_threaded("place", async move { place::run(&args).await }),
        Command::Scale(args) => run_single_threaded("scale", async move { scale::run(&args).await }),
        Command::Drain(args) => run_single_threaded("drain", async move { drain::run(&args).await }),
        Command::Machine(args) => run_single_threaded("machine", async move { machine::run(&args).await }),
        Command::Doctor(args) => run_single_threaded("doctor", async move { doctor::run(&args).await }),
        Command::Backup(args) => run_single_threaded("backup", async move { backup::backup(&args).await }),
        Command::Restore(args) => run_single_threaded("restore", async move { backup::restore(&args).await }),
        Command::Fault(args) => run_single_threaded("fault", async move { fault::run(&args).await }),
        Command::Policy(args) => run_single_threaded("policy", async move { policy::run(&args).await }),
        Command::Handler(args) => run_single_threaded("handler", async move { handler::run(&args).await }),
        Command::Canary(args) => run_single_threaded("canary", async move { canary::run(&args).await }),
        Command::Trace(args) => run_single_threaded("trace", async move { trace::run(&args).await }),
        Command::Logs(args) => run_single_threaded("logs", async move { logs::run(&args).await }),
        Command::Queue(args) => run_single_threaded("queue", async move { queue::run(&args).await }),
        Command::Topic(args) => run_single_threaded("topic", async move { topic::run(&args).await }),
        Command::Schedule(args) => run_single_threaded("schedule", async move { schedule::run(&args).await }),
        Command::Work(args) => run_single_threaded("work", async move { work::run(&args).await }),
        Command::Token(args) => run_single_threaded("token", async move { token::run(&args).await }),
        Command::Audit(args) => run_single_threaded("audit", async move { audit::run(&args).await }),
        Command::Mcp(args) => run_single_threaded("mcp", async move { mcp::run(&args).await }),
        Command::Completions(args) => {
            run_single_threaded("completions", async move { completions::run(&args) })
        }
        Command::Man(args) => run_single_threaded("man", async move { man::run(&args) }),
    }
}

/// Minimum number of worker threads: one for guests that run for long, one for everything else.
const WORKERS_MIN: usize = 2;

fn run_multi_threaded(command: impl Future<Output = ExitCode>) -> ExitCode {
    let threads = std::thread::available_parallelism().map_or(1, std::num::NonZeroUsize::get);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(threads.max(WORKERS_MIN))
        .enable_all()
        .build();
    match runtime {
        Ok(runtime) => runtime.block_on(command),
        Err(error) => {
            output::eprint_line(&format!("cleave: cannot start the async runtime: {error}"));
            ExitCode::FAILURE
        }
    }
}

/// Runs a command that only sends requests and prints the responses. One thread is enough for it.
fn run_single_threaded(name: &str, command: impl Future<Output = Result<(), Error>>) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let outcome = match runtime {
        Ok(runtime) => runtime.block_on(command),
        Err(error) => Err(Error::Failed(format!("cannot start the async runtime: {error}"))),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let text = error.to_string();
            if !text.is_empty() {
                output::eprint_line(&format!("cleave {name}: {text}"));
            }
            ExitCode::from(error.exit_code())
        }
    }
}

#[cfg(test)]
mod reference_tests;
#[cfg(test)]
mod tests;
