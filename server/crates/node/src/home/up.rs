//! `cleave up`: reads the configuration, waits until this node may be home, and runs it.

use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use cleave_common::console::{self, print_line};
use cleave_common::error_chain;
use cleave_common::shutdown_signals::ShutdownSignals;
use cleave_config::Config;
use cleave_kubernetes::{ApiServer, names};
use cleave_protocol::api::placement::Placement;
use futures_util::FutureExt as _;
use futures_util::future::LocalBoxFuture;

use super::args::UpArgs;
use super::failover::{self, Standby};
use super::{Home, HomeConfig, given_copies, given_files, initial_placement, project};
use crate::cluster::home::ClusterHome;
use crate::data_lock::DataLock;
use crate::demo::DataDirectory;
use crate::listen::Sockets;
use crate::origin;
use crate::running_nodes::Scope;

const DEFAULT_CONFIG: &str = "cleave.toml";

/// Runs home until Ctrl-C. A second Ctrl-C exits immediately. The caller must drop `temporary` only after all tasks have
/// ended.
pub fn up(args: UpArgs, temporary: &mut Option<DataDirectory>) -> LocalBoxFuture<'_, ExitCode> {
    Box::pin(run(args, temporary).map(|outcome| match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            console::print(&format!("cleave up: {}", error_chain::describe(&*error)));
            ExitCode::FAILURE
        }
    }))
}

async fn run(args: UpArgs, temporary: &mut Option<DataDirectory>) -> anyhow::Result<()> {
    let mut config = load_config(&args)?;
    // Before the node stands by, which would use the store.
    if args.kubernetes {
        project::check_config(&config)?;
    }
    config.reloaded_file = Some(args.config.clone().unwrap_or_else(|| DEFAULT_CONFIG.into()));
    if args.otlp {
        config.otlp.open();
    }
    config.cluster.listen = args.listen.or(config.cluster.listen);
    config.isolation.allowed.clone_from(&args.allow);
    if !args.files.is_empty() {
        return Box::pin(given_files::serve(&args, config, temporary)).await;
    }

    let data = args.data.as_deref().unwrap_or_else(|| Path::new("./data"));
    let placement = initial_placement(&config, args.node.placement.as_deref())?;
    let _lock = DataLock::acquire(data)?;
    origin::check_restored(data, &mut config)?;
    given_copies::copy_linked_parts(data)?;
    let standby = Box::pin(failover::stand_by(data, &config)).await?;
    let (home, interrupts) = match standby {
        Standby::NotNeeded => {
            let home = Box::pin(start(&args, data, config, placement, None)).await?;
            // Before the addresses are printed, because the user may press Ctrl-C from then on.
            (home, ShutdownSignals::listen()?.with_hangup()?)
        }
        Standby::Ended(cluster, mut interrupts) => {
            // Deployments on the former home node may have withdrawn grants meanwhile.
            let config = config.read_again();
            let starting = Box::pin(start(&args, data, config, placement, Some(Arc::clone(&cluster))));
            match failover::finish_or_release(starting, &cluster, interrupts.next()).await? {
                Some(home) => (home, interrupts),
                None => return Ok(()),
            }
        }
        Standby::Interrupted => return Ok(()),
    };
    for name in home.print_addresses().await {
        home.print_when_served(name);
    }
    if args.open {
        home.open_browser("");
    }
    home.run(interrupts).await
}

/// Binds the listeners and starts the node.
pub(super) async fn start(
    args: &UpArgs,
    data: &Path,
    mut config: Config,
    placement: Placement,
    cluster: Option<Arc<ClusterHome>>,
) -> anyhow::Result<Arc<Home>> {
    anyhow::ensure!(
        args.allow.is_empty() || config.isolation.is_active(),
        "--allow is only for a temporary node or a restored copy; this node uses the grants in cleave.toml"
    );

    let kubernetes = args.kubernetes.then(ApiServer::connect).transpose()?;
    if args.kubernetes {
        anyhow::ensure!(
            !config.isolation.is_active(),
            "the data directory is a restored copy, which runs alone; restore it without --as-copy"
        );
        project::use_addresses_of_pod(&mut config)?;
        project::install_handlers(Path::new(names::PROJECT_HANDLERS), data)?;
    }

    let ui = Sockets::bind(args.node.ui.unwrap_or(config.ui.listen), "--ui").await?;
    let ingress = Sockets::bind(args.node.ingress.unwrap_or(config.ingress.listen), "--ingress").await?;
    let start = HomeConfig {
        scope: if args.stop_with_parent.is_some() {
            Scope::Measurement
        } else {
            Scope::of(&config)
        },
        data: data.to_owned(),
        config,
        placement,
        ui,
        ingress,
        cluster,
        kubernetes,
    };
    Box::pin(start.run()).await
}

fn load_config(args: &UpArgs) -> anyhow::Result<Config> {
    let default = Path::new(DEFAULT_CONFIG);
    match &args.config {
        Some(path) => Ok(Config::load(path)?),
        None if default.exists() => {
            // Whoever names files may not think of it.
            if !args.files.is_empty() {
                print_line("using the configuration in ./cleave.toml");
            }
            Ok(Config::load(default)?)
        }
        None => Ok(Config::default()),
    }
}
