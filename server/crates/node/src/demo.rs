//! The demo: a home node with the shop's handlers and configuration, both embedded in the binary.
//!
//! Invariants: a temporary data directory is deleted at exit, or by the next demo if the process was killed. In a
//! directory of the user, files that the user changed are never overwritten, and deleted handlers of the shop stay
//! deleted.
//!
//! Not here: arguments and output (`cli::demo`), and the node itself (`home`).

mod args;
mod content;
mod directory;
mod files;
pub(crate) mod labs;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use cleave_common::console::print_line;
use cleave_common::shutdown_signals::ShutdownSignals;
use cleave_config::{Config, State};

use super::browser;
use super::data_lock::DataLock;
use super::home::{HomeConfig, initial_placement, record_leased_labs};
use super::listen::listen_near;
use super::running_nodes::Scope;
pub use args::DemoArgs;

pub use content::Content;
pub use directory::DataDirectory;
pub(crate) use files::CHECKSUMS;
pub use files::{Exported, export};
pub(super) use files::{install, unchanged_handlers};

/// Maximum time to wait for the placement before the addresses are printed.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(30);

/// Information that is printed once the shop is running.
#[derive(Debug)]
pub struct StartupSummary {
    /// Address of the shop.
    pub shop_url: SocketAddr,
    /// Address of the UI and the API.
    pub ui_url: SocketAddr,
    /// Default ports that were in use, each with its replacement.
    pub replaced_ports: Vec<(u16, u16)>,
    /// Handlers and other files that were not updated, because the user changed them.
    pub modified_handlers: Vec<String>,
    /// Handlers of the shop that were not installed, because the user deleted them.
    pub deleted_handlers: Vec<String>,
    /// Data directory, if it is not temporary.
    pub data: Option<PathBuf>,
}

/// Runs the shop until it is interrupted. The caller must drop `data` only after all tasks have ended.
pub async fn run(
    args: &DemoArgs,
    data: &mut Option<DataDirectory>,
    on_started: impl FnOnce(&StartupSummary),
) -> anyhow::Result<()> {
    // Listen for signals before anything exists that must be cleaned up.
    let mut interrupts = ShutdownSignals::listen()?.with_hangup()?;
    let mut content = Content::new(args.labs);
    if !args.labs {
        // The page Labs can deploy their participants beside the shop.
        content.config.to_mut().push_str(&labs::config());
    }
    let directory = data.insert(DataDirectory::open(args.data.as_deref())?);
    let path = directory.path().to_owned();
    let mut lock = DataLock::acquire(&path)?;
    if args.data.is_none() {
        lock.mark_temporary()?;
    }

    let mut modified = files::install_project(&path, &content)?;
    let file = path.join(files::CONFIG_FILE);
    let mut config = Config::load(&file)?;
    config.reloaded_file = Some(file);
    if args.data.is_none() {
        config.state = State::TEMPORARY;
    }
    for handler in labs::list().into_iter().flat_map(|lab| lab.handlers) {
        config.expect_handler(&handler);
        config.lab_handlers.insert(handler);
    }
    let placement = initial_placement(&config, args.node.placement.as_deref())?;

    let (ui, ui_replaced) = listen_near(args.node.ui, config.ui.listen, "--ui").await?;
    let (ingress, ingress_replaced) =
        listen_near(args.node.ingress, config.ingress.listen, "--ingress").await?;
    let mut deleted_handlers = Vec::new();
    if args.labs {
        // The user asks for all of them now.
        record_leased_labs(&path, &BTreeSet::new())?;
    } else {
        deleted_handlers = files::extract_deleted(&path, &mut content.handlers);
        content.handlers.extend(labs::deployed(&path));
    }
    modified.extend(install(&path, &content.handlers)?);
    let subject = if args.labs { "labs" } else { "shop" };
    print_line(&format!(
        "starting the {subject}; the first start takes some seconds"
    ));
    let start = HomeConfig {
        scope: if args.stop_with_parent.is_some() { Scope::Measurement } else { Scope::Folder },
        data: path,
        config,
        placement,
        ui,
        ingress,
        cluster: None,
        kubernetes: None,
    };
    let home = tokio::select! {
        home = start.run() => home?,
        () = interrupts.next() => return Ok(()),
    };
    tokio::select! {
        // A timeout is not an error: the UI shows the progress of the placement.
        _ = tokio::time::timeout(PLACEMENT_TIMEOUT, home.wait_until_settled()) => {}
        () = interrupts.next() => return home.shut_down(interrupts).await,
    }
    on_started(&StartupSummary {
        shop_url: home.addresses.ingress,
        ui_url: home.addresses.ui,
        replaced_ports: ingress_replaced.into_iter().chain(ui_replaced).collect(),
        modified_handlers: modified,
        deleted_handlers,
        data: args.data.clone(),
    });
    if !args.no_open && browser::has_display() {
        home.open_browser(if args.labs { "/labs" } else { "" });
    }
    home.run(interrupts).await
}
