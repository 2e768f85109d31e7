//! `cleave backup` and `cleave restore`: their arguments, progress and summaries. `cleave_node::backup` does the work.

use std::fs::File;
use std::io::{self, IsTerminal as _, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clap::Args;
use cleave_common::error_chain;
use cleave_common::shutdown_signals::ShutdownSignals;
use cleave_node::backup::{self, Destination, Manifest, Progress, RestoreOptions};
use cleave_node::quoted;
use cleave_project::{DATA_FOLDER, NODE_FOLDER};
use cleave_protocol::NodeName;
use cleave_protocol::api::endpoints;
use cleave_protocol::format::{plural, size};

use super::Remote;
use super::error::{Error, exit_at_signal, failed, usage};
use super::output::{eprint_line, list, print, print_json, time};

/// Time between two lines about the same step.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// Arguments of `cleave backup`.
#[derive(Debug, Args)]
#[command(after_help = "\
The backup contains handlers, state, queues, objects, the key of the cluster, machines and tokens, as a consistent
snapshot. It does not contain cleave.toml or data in external servers; the command lists those servers. Run the command
on the node's machine, as the node's user or as root. The node continues to serve. If a store is lost or damaged, the
backup warns about what it lacks, and does not replace a more complete one. While a queue is moving, the command fails.

EXAMPLES:
  cleave backup shop.tar.gz                           of the running node
  cleave backup shop.tar.gz --data /var/lib/cleave    of a data directory, even if its node is stopped
  cleave backup - | ssh archive 'cat > shop.tar.gz'   to standard output")]
pub(super) struct BackupArgs {
    /// Archive to write, or `-` for standard output
    file: PathBuf,

    /// Data directory to back up [default: that of the running node]
    #[arg(long, value_name = "DIR", conflicts_with = "server")]
    data: Option<PathBuf>,

    /// Include traces and log lines
    #[arg(long)]
    traces: bool,

    /// Replace an earlier backup of this node in that file
    #[arg(long)]
    force: bool,

    #[command(flatten)]
    remote: Remote,
}

/// Arguments of `cleave restore`.
#[derive(Debug, Args)]
#[command(after_help = "\
The backup is checked before anything changes. A restored node replaces the original: it takes over the machines of the
cluster, and uses the servers in cleave.toml. A copy (--as-copy) does neither, and its handlers reach no other host
unless `cleave up --allow` names it.

EXAMPLES:
  cleave restore shop.tar.gz --data /var/lib/cleave --force   replace the data of a stopped node
  cleave restore shop.tar.gz --data /tmp/try --as-copy        try it while the original runs")]
pub(super) struct RestoreArgs {
    /// Archive of `cleave backup`, or `-` for standard input
    file: PathBuf,

    /// Data directory to restore into
    #[arg(long, value_name = "DIR", default_value = "./data")]
    data: PathBuf,

    /// Give the node a new key, no machines and no tokens, and keep it away from all hosts and servers in cleave.toml
    #[arg(long)]
    as_copy: bool,

    /// Restore even if the directory has data; the old data moves into the subfolder `replaced`
    #[arg(long)]
    force: bool,

    /// Print JSON, for scripts
    #[arg(long)]
    json: bool,
}

pub(super) async fn backup(args: &BackupArgs) -> Result<(), Error> {
    let destination = destination(args)?;
    let data = match &args.data {
        Some(data) => data.clone(),
        None => data_directory(&args.remote).await?,
    };
    let is_file = matches!(destination, Destination::File(_));
    let traces = args.traces;
    let create = move |progress: &mut dyn Progress| backup::create(&data, &destination, traces, progress);
    let manifest = run_until_interrupted(args.remote.json, create).await?;
    warn_about_gaps(&manifest);
    if args.remote.json {
        return print_json(&manifest);
    }
    let summary = describe(&manifest, &left_out(&manifest));
    if is_file {
        return print(&format!("wrote {}: {summary}\n", args.file.display()));
    }
    eprint_line(&summary);
    Ok(())
}

pub(super) async fn restore(args: &RestoreArgs) -> Result<(), Error> {
    let failed = |reason: String| failed!("cannot restore `{}`: {reason}", args.file.display());
    let mut input: Box<dyn Read + Send> = if args.file == Path::new("-") {
        Box::new(io::stdin())
    } else {
        Box::new(File::open(&args.file).map_err(|error| failed(error.to_string()))?)
    };
    let data = args.data.clone();
    let options = RestoreOptions {
        force: args.force,
        as_copy: args.as_copy,
    };
    let restore = move |progress: &mut dyn Progress| backup::restore(&mut input, &data, options, progress);
    let restored = run_until_interrupted(args.json, restore)
        .await
        .map_err(|error| match error {
            Error::Failed(reason) => failed(reason),
            error => error,
        })?;
    warn_about_gaps(&restored.manifest);
    if args.json {
        return print_json(&restored);
    }
    let note = if restored.is_copy {
        "it is a copy: it has a new key, no machines and no tokens, and reaches no other host".to_owned()
    } else {
        left_out(&restored.manifest)
    };
    print(&format!("restored {}\n", describe(&restored.manifest, &note)))?;
    if let Some(replaced) = &restored.replaced {
        print(&format!("the former data is in {}\n", replaced.display()))?;
    }
    for warning in &restored.warnings {
        eprint_line(&format!("warning: {warning}"));
    }
    print(&format!("start it with `{}`\n", start_command(&args.data)))
}

fn warn_about_gaps(manifest: &Manifest) {
    for gap in &manifest.gaps {
        eprint_line(&format!("warning: the backup {gap}"));
    }
}

fn start_command(data: &Path) -> String {
    if data.ends_with(Path::new(DATA_FOLDER).join(NODE_FOLDER)) {
        return "cleave dev".to_owned();
    }
    format!("cleave up --data {}", quoted(data))
}

fn destination(args: &BackupArgs) -> Result<Destination, Error> {
    let refuse = |reason: &str| Err(usage!("`{}` {reason}", args.file.display()));
    if args.file == Path::new("-") {
        return if args.remote.json {
            refuse("and --json both need standard output; name a file")
        } else if io::stdout().is_terminal() {
            refuse("would write the archive to the terminal; redirect the output, or name a file")
        } else {
            Ok(Destination::Output)
        };
    }
    match args.file.symlink_metadata() {
        Ok(found) if !found.is_file() => {
            refuse("is not a regular file; name one, or `-` for standard output")
        }
        Ok(_) if !args.force => refuse("exists; choose another name, or add --force"),
        _ => Ok(Destination::File(args.file.clone())),
    }
}

/// Returns the data directory of a node, which must be on this machine.
async fn data_directory(remote: &Remote) -> Result<PathBuf, Error> {
    let client = remote.client();
    let status = client
        .fetch(&endpoints::STATUS)
        .await
        .map_err(|error| failed!("{error}; or name its directory with --data"))?;
    let nodes = client.fetch(&endpoints::NODES).await?.items;
    let pid = nodes
        .iter()
        .find(|node| node.name == NodeName::home())
        .map(|home| home.pid);
    let data = Path::new(&status.handlers_folder).with_file_name("");
    // Another machine or container can have the same path. The lock names the process that uses the directory.
    let is_its = match std::fs::read_to_string(data.join("lock")) {
        Ok(lock) => lock.split(' ').next().and_then(|pid| pid.parse().ok()) == pid,
        // The backup reports that with its remedy.
        Err(error) => error.kind() == io::ErrorKind::PermissionDenied,
    };
    if !is_its {
        return Err(failed!(
            "the files of the node at {} are not on this machine; run `cleave backup` on its machine or in its \
             container, with `-` as the file to send the archive through a pipe",
            remote.server
        ));
    }
    // The node then asks its servers, and records losses for the backup. One of an earlier release has no such list.
    let _ = client.fetch(&endpoints::ATTENTION).await;
    Ok(data)
}

/// Runs blocking work. The first Ctrl-C lets it remove its temporary files, the second one ends the process.
async fn run_until_interrupted<T: Send + 'static>(
    is_quiet: bool,
    work: impl FnOnce(&mut dyn Progress) -> anyhow::Result<T> + Send + 'static,
) -> Result<T, Error> {
    let listening = ShutdownSignals::listen().and_then(ShutdownSignals::with_hangup);
    let mut interrupts = listening.map_err(Error::failed)?;
    let mut progress = ProgressLines {
        is_quiet,
        ..ProgressLines::default()
    };
    let is_interrupted = Arc::clone(&progress.is_interrupted);
    let mut working = tokio::task::spawn_blocking(move || work(&mut progress));
    let outcome = loop {
        tokio::select! {
            outcome = &mut working => break outcome.map_err(anyhow::Error::from).flatten(),
            () = interrupts.next() => if is_interrupted.swap(true, Ordering::SeqCst) {
                exit_at_signal();
            },
        }
    };
    outcome.map_err(|error| {
        let is_interrupted = is_interrupted.load(Ordering::SeqCst);
        Error::Failed(if is_interrupted {
            "interrupted; nothing has changed".to_owned()
        } else {
            error_chain::describe(&*error)
        })
    })
}

/// Prints each step, and how far long ones have come.
#[derive(Default)]
struct ProgressLines {
    is_quiet: bool,
    is_interrupted: Arc<AtomicBool>,
    step: String,
    done: u64,
    total: u64,
    printed: Option<Instant>,
}

impl ProgressLines {
    fn print(&mut self, line: &str) {
        self.printed = Some(Instant::now());
        if !self.is_quiet {
            eprint_line(line);
        }
    }
}

impl Progress for ProgressLines {
    fn begin(&mut self, step: &str, bytes: u64) {
        self.step = step.to_owned();
        self.done = 0;
        self.total = bytes;
        self.print(&if bytes == 0 { step.to_owned() } else { format!("{step}: {}", size(bytes)) });
    }

    fn advance(&mut self, bytes: u64) -> io::Result<()> {
        if self.is_interrupted.load(Ordering::SeqCst) {
            return Err(io::Error::other("interrupted"));
        }
        self.done += bytes;
        if bytes > 0
            && self
                .printed
                .is_some_and(|printed| printed.elapsed() >= PROGRESS_INTERVAL)
        {
            self.print(&format!(
                "{}: {} of {}",
                self.step,
                size(self.done),
                size(self.total)
            ));
        }
        Ok(())
    }
}

fn describe(manifest: &Manifest, note: &str) -> String {
    let content = &manifest.content;
    let mut parts = vec![
        plural(content.handlers, "handler", "handlers"),
        plural(content.objects, "object", "objects"),
    ];
    parts.extend(content.has_queues.then(|| "state and queues".to_owned()));
    parts.extend((manifest.format > 1).then(|| "the databases and data folders of handlers".to_owned()));
    parts.extend(content.has_traces.then(|| "traces and log lines".to_owned()));
    let bytes = size(content.bytes);
    let created = time(manifest.created_unix_ms.cast_signed());
    format!("{} ({bytes} unpacked) as of {created}\n{note}", parts.join(", "))
}

/// Says what the backup does not have.
fn left_out(manifest: &Manifest) -> String {
    let servers = match manifest.servers.as_deref() {
        Some([]) => String::new(),
        Some(servers) => format!(
            ", and the data in {}, for which their own tools make backups",
            list(servers)
        ),
        None => ", and the data in the servers that it names".to_owned(),
    };
    format!("not in the backup: cleave.toml{servers}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restored_project_starts_with_its_own_command() {
        assert_eq!(start_command(Path::new("./.cleave/node/")), "cleave dev");
        assert_eq!(start_command(Path::new("node")), "cleave up --data node");
    }
}
