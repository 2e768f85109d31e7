//! `cleave dev`: builds the handlers of a project, serves them, and repeats both for those that change.
//!
//! The sections `[dev]` and `[dev.NAME]` of the project's `cleave.toml` have the build commands. Only this command runs
//! them, `cleave up` never does. A new version replaces the previous one without a failed call. If a build fails, the
//! version before keeps serving. A change of `cleave.toml` restarts the node, because it reads its settings only once.

mod activity;
mod session;
mod start;

use std::path::{Path, PathBuf};

use clap::Args;
use cleave_common::error_chain;
use cleave_common::shutdown_signals::ShutdownSignals;
use cleave_node::NodeArgs;
use cleave_node::dev::{self, DevNode};
use cleave_project::dev::sources::{self, Sources};
use cleave_project::dev::{build, prepare};
use cleave_project::{CONFIG, Project, wit_deps};
use cleave_protocol::HandlerName;

use super::client;
use super::error::Error;
use super::output::{eprint_line, list, print, write_with_folders};
use session::{Session, Target};

/// Arguments of `cleave dev`.
#[derive(Debug, Args)]
#[command(after_help = "\
Run it in the directory of a project; `cleave new` creates one, and `cleave new --add` adds handlers to it. A handler is
built only if its files have changed. Missing packages of requirements.txt and package.json are installed into the
project, and rustup installs a missing Rust target. The node's data is in .cleave. If a default port is in use, the next
free port is used. The output of the handlers and a link to each trace are printed as they arrive.

EXAMPLES:
  cleave dev                                     build, serve, and repeat on each change
  cleave dev --shop                              together with the demo shop, whose handlers the project can call
  cleave dev --placement apart                   each handler in a process of its own
  cleave dev api --server http://127.0.0.1:7070  deploy one handler to a running node
  cleave dev --once                              write each component to NAME.wasm and start nothing
  cleave dev --once -o data/handlers/            write them to the directory from which `cleave up` serves")]
pub(super) struct DevArgs {
    /// Handlers to build [default: all of the project]
    #[arg(value_name = "HANDLER")]
    handlers: Vec<HandlerName>,

    /// Configuration file; its directory is that of the project
    #[arg(long, value_name = "FILE", default_value = CONFIG)]
    config: PathBuf,

    /// Add the handlers of the demo shop
    #[arg(long)]
    shop: bool,

    /// Deploy to this running node instead of starting one. That node keeps its own settings. CLEAVE_SERVER
    /// does not select it
    #[arg(long, value_name = "URL", value_parser = client::server, conflicts_with_all = ["shop", "placement", "ui", "ingress", "open"])]
    server: Option<String>,

    /// Build once and write the components, without starting a node
    #[arg(long, conflicts_with_all = ["server", "shop", "placement", "ui", "ingress", "open"])]
    once: bool,

    /// File for the component, or directory for several [default: NAME.wasm in the directory of the handler]
    #[arg(long, short, value_name = "PATH", requires = "once")]
    output: Option<PathBuf>,

    /// At the start, also build handlers whose files have not changed, e.g. after an update of their tools
    #[arg(long)]
    rebuild: bool,

    #[command(flatten)]
    node: NodeArgs,

    /// Open the UI in a browser
    #[arg(long)]
    open: bool,
}

pub(super) async fn run(mut args: DevArgs) -> Result<(), Error> {
    let signals = ShutdownSignals::listen().and_then(ShutdownSignals::with_hangup);
    let mut signals = signals.map_err(Error::failed)?;

    let mut project = until_signal(&mut signals, load(&args)).await?;
    if args.once {
        return until_signal(&mut signals, build_once(&project, args.output.as_deref())).await;
    }
    if args.rebuild {
        project
            .chosen()
            .try_for_each(|build| sources::forget(&project, build))?;
    }
    while let Some(changed) = Box::pin(serve(&args, &project, &mut signals)).await? {
        if let Some(server) = &args.server {
            print_former_handlers(&project, &changed, server);
        }
        project = changed;
        args.open = false;
    }
    Ok(())
}

/// Names the handlers that have left the project. They stay on the node of `--server`, where others may use them.
fn print_former_handlers(before: &Project, now: &Project, server: &str) {
    for name in before.chosen().map(|build| &build.handler) {
        if now.builds.iter().all(|build| build.handler != *name) {
            eprint_line(&format!(
                "{name} has left the project; remove it from the node with `cleave handler rm {name} --server {server}`"
            ));
        }
    }
}

/// Cancels a step at a signal, which ends its tools. They would go on if the signal ended this process.
async fn until_signal<T>(
    signals: &mut ShutdownSignals,
    step: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    tokio::select! {
        biased;
        () = signals.next() => Err(Error::Interrupted),
        result = step => result,
    }
}

/// Reads the project, and provides the tools of the chosen handlers.
async fn load(args: &DevArgs) -> Result<Project, Error> {
    let mut project = Project::load(&args.config)?;
    project.choose(&args.handlers)?;

    prepare(&project, eprint_line).await?;
    Ok(project)
}

/// Builds the chosen handlers, whether they have changed or not, and writes their components.
async fn build_once(project: &Project, output: Option<&Path>) -> Result<(), Error> {
    wit_deps::update(project, eprint_line)?;
    let has_several = project.chosen().count() > 1;
    let is_directory = |path: &Path| has_several || path.is_dir() || path.to_string_lossy().ends_with('/');
    for build in project.chosen() {
        if has_several {
            eprint_line(&format!("building {}", build.handler));
        }
        let sources = Sources::read(project, build);
        let built = build::run(build).await.and_then(|()| build::component(build));
        let component = built.map_err(|error| build.locate(error))?;
        let name = format!("{}.wasm", build.handler);
        let file = match output {
            Some(directory) if is_directory(directory) => directory.join(name),
            Some(file) => file.to_owned(),
            None => build.root.join(name),
        };
        write_with_folders(&file, component)?;
        // Not earlier, because that file can replace the output of the build.
        sources.set_built();
        print(&format!("{}\n", file.display()))?;
    }
    Ok(())
}

/// Serves the project until the process is interrupted, or until its configuration changes. Then it returns the changed
/// project.
async fn serve(
    args: &DevArgs,
    project: &Project,
    signals: &mut ShutdownSignals,
) -> Result<Option<Project>, Error> {
    if let Some(server) = &args.server {
        let sections = project.node_sections();
        if !sections.is_empty() {
            eprint_line(&format!(
                "not in effect: {} of `{}`, because the node at {server} has its own configuration; copy them there \
                 and restart that node, or run `cleave dev` without --server",
                list(sections),
                args.config.display()
            ));
        }
        let session = Session::new(args, project, server, Target::Running);
        return until_signal(signals, session.run()).await.map(Some);
    }
    if project.config.store.is_some() {
        eprint_line(
            "not in effect: [store], because only `cleave up` shares its data with a second home node",
        );
    }
    let target = if args.shop { Target::WithShop } else { Target::Own };
    let node = DevNode {
        data: target.data(project),
        config: project.config.clone(),
        placement: args.node.placement.clone(),
        handlers: project.builds.iter().map(|build| build.handler.clone()).collect(),
        chosen: project.chosen().map(|build| build.handler.clone()).collect(),
        with_shop: args.shop,
        ui: args.node.ui,
        ingress: args.node.ingress,
        open: args.open,
    };
    let running = dev::run(node, |address| {
        let session = Session::new(args, project, &format!("http://{address}"), target);
        async move { session.run().await }
    });
    Box::pin(running)
        .await
        .map_err(|error| Error::Failed(error_chain::describe(&*error)))?
        .transpose()
}
