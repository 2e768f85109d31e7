//! `cleave up FILE…`: serves the files of the command line.
//!
//! The handlers folder gets a copy of each file, see `given_copies.rs`. Without `--data`, the data directory is temporary, and
//! the node is isolated.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Result, anyhow, bail};
use cleave_common::address::Address;
use cleave_common::console::print_line;
use cleave_common::shutdown_signals::ShutdownSignals;
use cleave_config::{Config, Trial};
use cleave_inspect::inspect;
use cleave_protocol::HandlerName;
use cleave_runtime::load_component::read_file;
use futures_util::future::join_all;
use tokio_util::sync::CancellationToken;

use super::args::UpArgs;
use super::given_copies::{self, Copied, GivenFile};
use super::up::start;
use super::{Home, ROOT_HANDLER, initial_placement};
use crate::data_lock::DataLock;
use crate::demo::DataDirectory;
use crate::folder::{FileFingerprint, handler_name};
use crate::handler_files::HandlerFiles;
use crate::origin;
use crate::screening::screen;
use crate::temporary::{Addresses, end_with, print_loaded};

/// Runs home until Ctrl-C. Fails if one of the files has no version that serves.
pub(super) async fn serve(args: &UpArgs, mut config: Config, data: &mut Option<DataDirectory>) -> Result<()> {
    if let Some(command) = args.stop_with_parent {
        end_with(command)?;
        leave_ports(&mut config);
    }
    let (files, web_handlers) = read_all(args)?;
    if args.data.is_none() {
        origin::isolate(&mut config, Trial::Temporary);
    }
    if config.store.is_some() {
        bail!(
            "the handlers of a cluster with [store] come from its database; start it without files, and use \
             `cleave deploy`"
        );
    }

    let placement = initial_placement(&config, args.node.placement.as_deref())?;

    // Listen for signals before anything exists that must be cleaned up.
    let mut interrupts = ShutdownSignals::listen()?.with_hangup()?;
    let data = data.insert(DataDirectory::open(args.data.as_deref())?).path();
    let mut lock = DataLock::acquire(data)?;
    if args.data.is_none() {
        lock.mark_temporary()?;
        config.state = cleave_config::State::TEMPORARY;
    }
    origin::check_restored(data, &mut config)?;
    given_copies::copy_linked_parts(data)?;
    let former_root = ROOT_HANDLER.read(data).unwrap_or_default();
    let root = new_root(&web_handlers, former_root.first(), &config, data);
    let copied = given_copies::copy_all(&files, data)?;
    // A comparison reports the reason of each file itself.
    if files.len() > 1 && args.stop_with_parent.is_none() {
        config.given_together = files.iter().map(|file| file.name.clone()).collect();
    }
    if let Some(root) = root {
        config.set_default_root(root);
        if config.ingress.root == *root {
            ROOT_HANDLER.write(data, &BTreeSet::from([root.clone()]))?;
        }
    }

    let home = tokio::select! {
        home = Box::pin(start(args, data, config, placement, None)) => home?,
        () = interrupts.next() => return Ok(()),
    };
    if args.stop_with_parent.is_some() {
        let serving = async {
            Addresses::print(home.addresses.ui, home.addresses.ingress);
            join_all(files.iter().map(|file| home.wait_until_served(&file.name))).await;
            print_loaded();
            std::future::pending().await
        };
        tokio::select! {
            () = serving => {}
            () = interrupts.next() => {}
        }
        home.stop().await;
        return Ok(());
    }

    home.print_addresses().await;
    if home.is_temporary {
        print_line(
            "Ctrl-C deletes deployments, state, messages and traces; `--data DIR` starts a real node, which keeps them, and \
             uses and migrates the databases in cleave.toml",
        );
    }

    let is_served = tokio::select! {
        is_served = announce_all(&home, &files, &copied) => is_served,
        () = interrupts.next() => return home.shut_down(interrupts).await,
    };
    if !is_served {
        home.stop().await;
        ROOT_HANDLER.write(data, &former_root)?;
        copied.undo(data)?;
        bail!("a file is rejected, so none is served; the lines above have the reason");
    }

    // It has the former files in memory.
    drop(copied);
    for file in files {
        home.follow_given_file(file);
    }
    if args.open {
        home.open_browser("");
    }
    home.run(interrupts).await
}

/// Reads the files, so that a mistake in an argument is reported before anything starts. Also returns the names of those that
/// serve HTTP.
fn read_all(args: &UpArgs) -> Result<(Vec<GivenFile>, Vec<HandlerName>)> {
    let mut files: Vec<GivenFile> = Vec::new();
    let mut web_handlers = Vec::new();
    for path in &args.files {
        let fingerprint = FileFingerprint::read(path);
        let name = handler_name(path);
        let shown = path.display().to_string();
        let wit = read_file(path).and_then(|bytes| {
            screen(&bytes, &CancellationToken::new())?;
            Ok(inspect(&bytes)?.wit)
        });
        let wit = wit.map_err(|rejection| {
            let text = format!("`{shown}`: {rejection}");
            anyhow!(if shown.contains("://") {
                Address::new(&shown).hide_secrets(&text)
            } else {
                text
            })
        })?;

        if let Some(other) = files.iter().find(|other| other.name == name) {
            let other = other.path.display();
            bail!("`{other}` and `{shown}` would both become the handler `{name}`; rename one of them");
        }
        let serves_http = ["incoming-handler", "handler"]
            .iter()
            .any(|interface| wit.contains(&format!("export wasi:http/{interface}@")));
        web_handlers.extend(serves_http.then(|| name.clone()));
        files.push(GivenFile {
            path: path.clone(),
            name,
            as_parts: args.parts,
            fingerprint,
        });
    }
    Ok((files, web_handlers))
}

/// Returns the first web handler that may get `/`, unless a handler of the data directory has that already.
fn new_root<'a>(
    web_handlers: &'a [HandlerName],
    former: Option<&HandlerName>,
    config: &Config,
    data: &Path,
) -> Option<&'a HandlerName> {
    let files = HandlerFiles::read(data);
    let candidates = former.into_iter().chain([&config.ingress.root]);
    let deployed: Vec<_> = candidates
        .filter(|name| files.owner(name).is_some())
        .cloned()
        .collect();
    if config.implicit_root(&deployed, &[], former).is_some() {
        return None;
    }

    web_handlers.iter().find(|name| config.may_become_root(name))
}

/// Keeps a node that runs for one measurement away from the ports of the project's real node.
fn leave_ports(config: &mut Config) {
    let defaults = Config::default();
    config.cluster = defaults.cluster;
    config.otlp = defaults.otlp;
    config.ui = defaults.ui;
}

/// Prints the next steps of each file as soon as it serves. Returns false if one has no version that serves.
async fn announce_all(home: &Home, files: &[GivenFile], copied: &Copied) -> bool {
    let announced = files.iter().map(|file| match copied.newer.get(&file.name) {
        Some(deployed) => home.announce(&file.name, deployed, false),
        None => home.announce(&file.name, &file.path, file.as_parts),
    });
    !join_all(announced).await.contains(&false)
}
