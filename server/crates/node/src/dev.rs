//! The node of `cleave dev`: a home node whose data belongs to a project. It runs as long as the project is developed.
//!
//! Not here: building the project, and the output (`cli::dev`).

use std::collections::BTreeSet;
use std::future::Future;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use cleave_common::console::print_line;
use cleave_common::document::{Backup, Declaration, Document, SetAside};
use cleave_common::shutdown_signals::ShutdownSignals;
use cleave_config::Config;
use cleave_embedded as embedded;
use cleave_protocol::HandlerName;

use super::data_lock::DataLock;
use super::demo;
use super::home::{HomeConfig, initial_placement};
use super::listen::listen_near;
use crate::former_names::NAME_LINES;
use crate::handler_files::HandlerFiles;
use crate::running_nodes::Scope;

/// The link in a data directory to the recording that `cleave record --open` shows.
pub const RECORDING_LINK: &str = "shown-recording";
/// The handlers that the project had at the last start.
pub(crate) const PROJECT_HANDLERS: Document<BTreeSet<HandlerName>, SetAside> = Document {
    declaration: Declaration {
        name: "project-handlers",
        backup: Backup::Never,
        is_replicated: false,
        has_id: false,
        risk: "a handler that has left the project goes on serving",
    },
    format: NAME_LINES,
    on_damage: SetAside,
};

/// Input for starting the node.
#[derive(Debug)]
pub struct DevNode {
    /// Data directory, created if necessary.
    pub data: PathBuf,
    /// Configuration of the project.
    pub config: Config,
    /// Placement, as in `cleave up --placement`.
    pub placement: Option<String>,
    /// Handlers that the project builds.
    pub handlers: Vec<HandlerName>,
    /// Those of them that this run builds.
    pub chosen: Vec<HandlerName>,
    /// Adds the handlers of the demo shop.
    pub with_shop: bool,
    /// Address of the UI and the API. By default, the next free port is used.
    pub ui: Option<SocketAddr>,
    /// Address of the ingress. By default, the next free port is used.
    pub ingress: Option<SocketAddr>,
    /// Opens the UI in a browser.
    pub open: bool,
}

/// Runs the node until `develop` ends or the process is interrupted. Then it finishes the requests in progress. Returns
/// the result of `develop`, if it ended. `develop` gets the address of the UI and the API.
pub async fn run<F: Future>(
    mut node: DevNode,
    develop: impl FnOnce(SocketAddr) -> F,
) -> anyhow::Result<Option<F::Output>> {
    let mut interrupts = ShutdownSignals::listen()?.with_hangup()?;
    for handler in &node.handlers {
        node.config.expect_handler(handler);
    }
    node.config.dev_handlers.extend(node.chosen.iter().cloned());
    node.config.ingress.shows_stacks = true;
    node.config.is_dev = true;
    if node.with_shop {
        let shop = Config::parse(embedded::demo_config()).expect("the shop is tested with its configuration");
        add_shop(&mut node.config, shop);
    }
    let placement = initial_placement(&node.config, node.placement.as_deref())?;
    let _lock = DataLock::acquire(&node.data)?;
    let (ui, _) = listen_near(node.ui, node.config.ui.listen, "--ui").await?;
    let (ingress, _) = listen_near(node.ingress, node.config.ingress.listen, "--ingress").await?;
    remove_former_handlers(&node.data, &node.handlers)?;
    if node.with_shop {
        demo::install(&node.data, &demo::Content::new(false).handlers)?;
    }
    let start = HomeConfig {
        scope: Scope::of(&node.config),
        data: node.data,
        config: node.config,
        placement,
        ui,
        ingress,
        cluster: None,
        kubernetes: None,
    };
    let home = tokio::select! {
        home = start.run() => home?,
        () = interrupts.next() => return Ok(None),
    };
    if node.open {
        home.open_browser("");
    }
    let ended = tokio::select! {
        ended = develop(home.addresses.ui) => Some(ended),
        () = interrupts.next() => None,
    };
    home.shut_down(interrupts).await?;
    Ok(ended)
}

/// Removes the handlers that have left the project. Those that a user has deployed beside it stay.
pub(crate) fn remove_former_handlers(data: &Path, current: &[HandlerName]) -> anyhow::Result<()> {
    let files = HandlerFiles::read(data);
    for name in PROJECT_HANDLERS.read(data).unwrap_or_default() {
        if !current.contains(&name) && files.owner(&name).is_some() {
            let file = files.path(&name);
            std::fs::remove_file(&file).with_context(|| format!("cannot delete `{}`", file.display()))?;
            print_line(&format!("{name} has left the project, and no longer serves"));
        }
    }

    Ok(PROJECT_HANDLERS.write(data, &current.iter().cloned().collect())?)
}

/// Adds the settings of the shop. Those of the project take precedence, except for the page at `/`, which is the shop.
fn add_shop(config: &mut Config, shop: Config) {
    config.ingress.root = shop.ingress.root;
    for (edge, rule) in shop.edges {
        // The handlers of the shop are named after their interfaces.
        let known = [cleave_protocol::KnownEdge::new(
            &edge.caller,
            None,
            &edge.interface,
        )];
        if !config.resolve_edges(&known).rules.contains_key(&edge) {
            config.edges.insert(edge, rule);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_handlers_that_left_the_project_are_removed() {
        let data = tempfile::tempdir().unwrap();
        let names = ["stays", "leaves", "dropped"].map(|name| HandlerName::parse(name).unwrap());
        let files = HandlerFiles::read(data.path());
        std::fs::create_dir(data.path().join("handlers")).unwrap();
        for name in &names {
            std::fs::write(files.path(name), "").unwrap();
        }

        remove_former_handlers(data.path(), &names[..2]).unwrap();
        remove_former_handlers(data.path(), &names[..1]).unwrap();
        assert_eq!(names.map(|name| files.path(&name).exists()), [true, false, true]);
    }

    #[test]
    fn the_project_overrides_settings_of_the_shop() {
        let text =
            "[ingress]\nroot = \"greeter\"\n\n[edge.\"checkout -> shop:email/email\"]\ntimeout = \"1s\"\n";
        let mut config = Config::parse(text).unwrap();
        let shop = Config::parse(embedded::demo_config()).unwrap();
        assert_eq!(shop.edges.len(), 3);
        add_shop(&mut config, shop);
        assert_eq!(config.ingress.root.as_str(), "frontend");
        let rules: Vec<_> = config.edges.values().collect();
        assert_eq!(rules.len(), 3);
        assert_eq!(rules[0].timeout, Some(std::time::Duration::from_secs(1)));
    }
}
