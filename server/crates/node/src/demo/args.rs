//! `DemoArgs`: the arguments of `cleave demo`.

use std::path::PathBuf;

use clap::Args;

use crate::NodeArgs;

/// Arguments of `cleave demo`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
The shop has ten handlers and sends its e-mails through a queue. It needs no files and ignores ./cleave.toml. If a default
port is in use, the next free port is used.

EXAMPLES:
  cleave demo                        everything in one process, in a temporary directory
  cleave demo --placement apart      one process per handler
  cleave demo --data ~/shop          keep orders, traces and changed handlers for the next start
  cleave demo --export shop          write the components and cleave.toml, for `cleave up`
  cleave demo --labs                 run distributed protocols such as Raft, instead of the shop")]
pub struct DemoArgs {
    /// Run the labs instead of the shop: protocols such as Raft, with one handler per participant
    #[arg(long)]
    pub labs: bool,

    /// Directory for handlers, queues, state and traces [default: a temporary directory, deleted at exit]
    #[arg(long, value_name = "DIR")]
    pub data: Option<PathBuf>,

    #[command(flatten)]
    pub node: NodeArgs,

    /// Do not open a browser
    #[arg(long)]
    pub no_open: bool,

    /// Write the components and their cleave.toml to this directory, and start nothing
    #[arg(long, value_name = "DIR", conflicts_with_all = ["data", "placement", "ui", "ingress", "no_open"])]
    pub export: Option<PathBuf>,

    /// Overwrite files that differ
    #[arg(long, requires = "export")]
    pub force: bool,

    /// Stop when the parent process with this id ends, however it ends. For `cleave load --demo`
    #[arg(long, hide = true, value_name = "PID")]
    pub stop_with_parent: Option<u32>,
}
