//! Finds the node for a command that names none. A command reaches the node of its own project, or fails.
//!
//! That is the node that was started for the current folder, or for the nearest one above it within the project. Without
//! such a node, it is the one that has asked for the usual port, if that is only one and belongs to no other project.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use cleave_config::Config;
use cleave_node::running_nodes::{self, RunningNode};
use cleave_project::{CONFIG, DATA_FOLDER, NODE_FOLDER, SHOP_FOLDER};
use cleave_protocol::api::endpoints;

use super::{SERVER_VARIABLE, for_server};

/// Time in which the program on the usual port must show that it is a node.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Where a command runs.
struct Place {
    folder: PathBuf,
    /// The nearest folder with a `cleave.toml`, from `folder` upwards.
    project: Option<PathBuf>,
    /// True if `cleave dev` has run a node for that project.
    has_own_node: bool,
    /// The address that the project configures, or the default.
    usual: SocketAddr,
}

/// Returns the URL of the node, or the reason why there is none.
pub(super) fn find() -> Result<String, String> {
    let place = Place::of(std::env::current_dir().unwrap_or_default());
    let found = place.choose(&running_nodes::list(), admits_this_user);
    found.map_err(|reason| format!("{reason} with --server or {SERVER_VARIABLE}"))
}

impl Place {
    fn of(folder: PathBuf) -> Self {
        let project = folder.ancestors().find(|above| above.join(CONFIG).is_file());
        let has_data = |root: &Path| {
            let data = root.join(DATA_FOLDER);
            data.join(NODE_FOLDER).exists() || data.join(SHOP_FOLDER).exists()
        };
        let config = project.and_then(|root| Config::load(&root.join(CONFIG)).ok());
        let mut usual = config.unwrap_or_default().ui.listen;
        // A node on another address also listens on loopback.
        if !usual.ip().is_loopback() {
            usual.set_ip(Ipv4Addr::LOCALHOST.into());
        }

        Self {
            has_own_node: project.is_some_and(has_data),
            project: project.map(Path::to_owned),
            usual,
            folder,
        }
    }

    /// `is_node` tells whether a node that is not in the list takes commands at a URL.
    fn choose(&self, nodes: &[RunningNode], is_node: impl Fn(&str) -> bool) -> Result<String, String> {
        if let Some(best) = nodes.iter().filter_map(|node| self.rank(node)).max() {
            let nearest = nodes.iter().filter(|node| self.rank(node) == Some(best));
            return only(nearest.map(RunningNode::url).collect());
        }

        let is_foreign = |node: &RunningNode| self.project.is_some() && node.has_project;
        let holder = nodes.iter().find(|node| node.address == self.usual);
        let mut urls: Vec<String> = nodes
            .iter()
            .filter(|node| (self.is_usual(node) || node.address == self.usual) && !is_foreign(node))
            .map(RunningNode::url)
            .collect();
        if let Some(project) = &self.project
            && (self.has_own_node || (urls.is_empty() && holder.is_some()))
        {
            return Err(format!(
                "no node runs for the project in `{}`; start it with `cleave dev` or `cleave up`, or name another node",
                project.display()
            ));
        }

        // A service, or the node of another user, is not in the list.
        let usual = format!("http://{}", self.usual);
        if holder.is_none() && (urls.is_empty() || is_node(&usual)) {
            urls.push(usual);
        }
        only(urls)
    }

    /// Returns how well a node fits, if it was started for this place. A trial beside a node has another port.
    fn rank(&self, node: &RunningNode) -> Option<(usize, bool, bool)> {
        let is_within_project =
            |folder: &Path| self.project.as_ref().is_none_or(|root| folder.starts_with(root));
        let folders = node.folders.iter().map(Path::new);
        let fitting = folders.filter(|folder| self.folder.starts_with(folder) && is_within_project(folder));
        let depth = fitting.map(|folder| folder.components().count()).max()?;
        Some((depth, node.has_project, self.is_usual(node)))
    }

    fn is_usual(&self, node: &RunningNode) -> bool {
        node.wanted_port == self.usual.port() && !node.folders.is_empty()
    }
}

fn only(mut urls: Vec<String>) -> Result<String, String> {
    urls.sort();
    match urls.as_slice() {
        [url] => Ok(url.clone()),
        _ => Err(format!(
            "several nodes could be meant ({}); name one",
            urls.join(", ")
        )),
    }
}

/// Has a thread of its own, because the caller may or may not be within an async runtime.
fn admits_this_user(server: &str) -> bool {
    let ask = || {
        let mut client = for_server(server);
        client.timeout = PROBE_TIMEOUT;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.is_ok_and(|runtime| runtime.block_on(client.fetch(&endpoints::STATUS)).is_ok())
    };
    std::thread::scope(|scope| scope.spawn(ask).join().unwrap_or_default())
}
