//! The arguments of `cleave up`.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::Args;
use cleave_config::{Allowed, cluster_address};

/// Arguments of `cleave up`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Components in DATA/handlers are served as soon as they are dropped there. Ctrl-C finishes the
requests in progress, then exits; press it again to exit immediately.

A FILE is redeployed whenever it changes; Cleave never modifies it. The first FILE that serves HTTP gets the path `/`,
unless the configuration has a `root` or another handler has that path. Without --data, such a node is temporary: it reaches
no other host, database server or gRPC service unless --allow names it, and keeps its messages to itself.

EXAMPLES:
  cleave up                                   everything in one process
  cleave up app.wasm                          serve a file, and print how to reach it
  cleave up app.wasm --allow example.org      let it send requests to this host
  cleave up app.wasm --parts                  a composed file, as one handler for each part
  cleave up --placement apart                 one process per handler
  cleave up --listen 10.0.0.1:7443            a cluster that other machines can join
  cleave up --data /tmp/try --ui 127.0.0.1:0  another data directory, any free port")]
pub struct UpArgs {
    /// Components to serve, each as a handler that is named after its file
    #[arg(value_name = "FILE")]
    pub files: Vec<PathBuf>,

    /// Serve each part of a composed FILE as a handler of its own
    #[arg(long, requires = "files")]
    pub parts: bool,

    /// Configuration file [default: ./cleave.toml, if it exists]
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,

    /// Directory for handlers, queues, state and traces [default: ./data; with files, a temporary one]
    #[arg(long, value_name = "DIR")]
    pub data: Option<PathBuf>,

    /// Let a temporary node or a restored copy reach HOST[:PORT], the database db:NAME or the service grpc:NAME
    #[arg(long, value_name = "WHAT,…", value_delimiter = ',')]
    pub allow: Vec<Allowed>,

    #[command(flatten)]
    pub node: NodeArgs,

    /// Address for the other machines of a cluster, such as 10.0.0.1:7443. They join with the printed command
    #[arg(long, value_name = "ADDR", value_parser = cluster_address)]
    pub listen: Option<SocketAddr>,

    /// Run in the home pod of `cleave manifests`, and leave the other nodes to Kubernetes
    #[arg(long, conflicts_with_all = ["files", "listen", "placement", "ui", "ingress", "open"])]
    pub kubernetes: bool,
    /// Accept OpenTelemetry spans from other programs on ports 4318 and 4317, or as set in [otlp]
    #[arg(long)]
    pub otlp: bool,

    /// Open the UI in a browser
    #[arg(long)]
    pub open: bool,

    /// Print only the addresses, and stop when the parent process with this id ends. For `cleave compare`
    #[arg(long, hide = true, value_name = "PID", requires = "files")]
    pub stop_with_parent: Option<u32>,
}

/// Arguments that `cleave up`, `cleave demo` and `cleave dev` share.
#[derive(Debug, Clone, Args)]
pub struct NodeArgs {
    /// Handlers that share a process: `together` (or `monolith`), `apart` (or `split`), or a file with a [placement]
    /// section. Transport options can follow, e.g. `apart+uds+2ms`
    #[arg(long, value_name = "together|apart|FILE")]
    pub placement: Option<String>,

    /// Address of the UI and the API. Other users need an access token, and other machines also HTTPS [default: 127.0.0.1:7070]
    #[arg(long, value_name = "ADDR")]
    pub ui: Option<SocketAddr>,

    /// Address for incoming HTTP traffic [default: 127.0.0.1:8080]
    #[arg(long, value_name = "ADDR")]
    pub ingress: Option<SocketAddr>,
}

/// Returns the lines that are logged if the handlers folder is empty.
pub(crate) fn next_steps(folder: &Path) -> [String; 2] {
    // Absolute, because the user types it in another terminal.
    let folder = std::path::absolute(folder).unwrap_or_else(|_| folder.to_owned());
    [
        "no handlers yet; start a demo shop with `cleave demo`, or copy a component into the handlers directory:"
            .to_owned(),
        format!("    cp my-handler.wasm {}", quoted(&folder.join(""))),
    ]
}

/// Quotes a path as one word of a shell command that is not taken for an option.
pub fn quoted(path: &Path) -> String {
    let text = path.to_string_lossy();
    let text = if text.starts_with('-') { format!("./{text}") } else { text.into_owned() };
    let is_plain = |char: char| char.is_alphanumeric() || "/._-+,:@%=".contains(char);
    if !text.is_empty() && text.chars().all(is_plain) {
        return text;
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_paths_for_the_shell() {
        for (path, word) in [
            ("data/handlers", "data/handlers"),
            ("my data", "'my data'"),
            ("it's", r"'it'\''s'"),
            ("$HOME", "'$HOME'"),
            ("~", "'~'"),
            ("-x", "./-x"),
            ("Käse", "Käse"),
            ("", "''"),
        ] {
            assert_eq!(quoted(Path::new(path)), word);
        }
    }
}
