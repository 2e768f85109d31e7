//! Replaces several handlers in one step, which a change of an interface between them needs.
//!
//! The API takes one component at a time, and refuses each of them because it does not fit the old version of the other.
//! Files in the handlers directory are checked together.

use std::path::Path;
use std::time::{Duration, Instant};

use cleave_common::atomic_file;
use cleave_config::Config;
use cleave_project::Build;
use cleave_project::dev::build;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::handlers::{Handler, HandlerState};
use cleave_runtime::files::add_folders;

use crate::cli::client::Client;
use crate::cli::error::Error;

/// Maximum time until the node has accepted or refused the files. It has compiled them already.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Writes the components to the handlers directory of a node. Returns the handlers that serve their new version.
pub(super) async fn deploy(
    client: &Client,
    config: &Config,
    folder: &Path,
    builds: &[&Build],
) -> Result<Vec<Handler>, Error> {
    let listed = client.fetch(&endpoints::HANDLERS).await?.items;
    let mut hashes = Vec::new();
    for build in builds {
        let mut component = build::component(build)?;
        let known = listed.iter().find(|handler| handler.name == build.handler);
        let source = known.and_then(|handler| handler.source_file.clone());
        let file = folder.join(source.unwrap_or_else(|| build.handler.default_file_name()));
        atomic_file::write(&file, &component).map_err(Error::writing(&file))?;
        // The version also covers the folders that the node adds.
        let folders = config.folder_sources(&build.handler);
        add_folders(&mut component, &folders, Path::new(""), &file).map_err(Error::failed)?;
        hashes.push((&build.handler, blake3::hash(&component).to_hex()));
    }
    let is_new = |handler: &Handler, version: &str| {
        let mut hashes = hashes.iter();
        !version.is_empty() && hashes.any(|(name, hash)| **name == handler.name && hash.starts_with(version))
    };
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let mut items = client.fetch(&endpoints::HANDLERS).await?.items;
        items.retain(|handler| builds.iter().any(|build| build.handler == handler.name));
        let is_decided = |handler: &Handler| match (&handler.refused, &handler.state) {
            (Some(file), _) => file
                .version
                .as_ref()
                .is_none_or(|version| is_new(handler, version)),
            (None, HandlerState::Rejected { .. }) => true,
            (None, state) => *state != HandlerState::Loading && is_new(handler, &handler.version),
        };
        let is_complete = items.len() == builds.len() && items.iter().all(is_decided);
        if is_complete || Instant::now() > deadline {
            items.retain(|handler| {
                handler.state == HandlerState::Serving && is_new(handler, &handler.version)
            });
            return Ok(items);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
