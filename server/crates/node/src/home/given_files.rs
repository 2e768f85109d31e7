//! `cleave up FILE…`: serves the files of the command line.
//!
//! The handlers folder gets a link to each file. So a file that is built again is served again, and an upload or a removal
//! changes only the link. Without `--data`, the data directory is temporary, and the node is isolated.

use std::collections::BTreeSet;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, bail};
use cleave_common::address::Address;
use cleave_common::console::print_line;
use cleave_common::document::{Backup, Declaration, Document, SetAside};
use cleave_common::shutdown_signals::ShutdownSignals;
use cleave_common::temporary;
use cleave_composition::request_parts;
use cleave_config::{Config, Trial};
use cleave_inspect::inspect;
use cleave_protocol::HandlerName;
use cleave_runtime::load_component::read_file;
use futures_util::future::join_all;
use tokio_util::sync::CancellationToken;

use super::args::UpArgs;
use super::up::start;
use super::{Home, ROOT_HANDLER, initial_placement};
use crate::data_lock::DataLock;
use crate::demo::DataDirectory;
use crate::file_swap::{self, Replacement};
use crate::folder::handler_name;
use crate::handler_files::HandlerFiles;
use crate::screening::screen;
use crate::temporary::{Addresses, end_with};
use crate::{former_names, origin};

/// The handlers whose linked files run as parts. An uploaded file has that request in itself.
pub(crate) const LINKED_PARTS: Document<BTreeSet<HandlerName>, SetAside> = Document {
    declaration: Declaration {
        name: "linked-parts",
        backup: Backup::Always,
        is_replicated: false,
        has_id: false,
        risk: "the composed files of `cleave up FILE --parts` run whole",
    },
    format: former_names::NAME_LINES,
    on_damage: SetAside,
};

/// A file of the command line.
struct GivenFile<'a> {
    path: &'a Path,
    name: HandlerName,
    serves_http: bool,
}

/// Runs home until Ctrl-C. Fails if one of the files has no version that serves.
pub(super) async fn serve(args: &UpArgs, mut config: Config, data: &mut Option<DataDirectory>) -> Result<()> {
    if let Some(command) = args.stop_with_parent {
        end_with(command)?;
        leave_ports(&mut config);
    }
    let files = read_all(&args.files)?;
    if args.data.is_none() {
        origin::isolate(&mut config, Trial::Temporary);
    }
    if config.store.is_some() {
        bail!(
            "the handlers of a cluster with [store] come from its database; start it without files, and use \
             `cleave deploy`"
        );
    }

    let is_public = |file: &&GivenFile<'_>| file.serves_http && config.may_become_root(&file.name);
    let root = files.iter().find(is_public).map(|first| &first.name);
    if let Some(root) = root {
        config.set_default_root(root);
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
    let added = link_all(&files, data)?;
    // A comparison reports the reason of each file itself.
    if files.len() > 1 && args.stop_with_parent.is_none() {
        config.given_together = files.iter().map(|file| file.name.clone()).collect();
    }
    note_parts(&files, args.parts, data)?;
    let former_root = ROOT_HANDLER.read(data).unwrap_or_default();
    if let Some(root) = root.filter(|root| config.ingress.root == **root) {
        ROOT_HANDLER.write(data, &BTreeSet::from([root.clone()]))?;
    }

    let home = tokio::select! {
        home = Box::pin(start(args, data, config, placement, None)) => home?,
        () = interrupts.next() => return Ok(()),
    };
    if args.stop_with_parent.is_some() {
        let serving = async {
            join_all(files.iter().map(|file| home.wait_until_served(&file.name))).await;
            Addresses::print(home.addresses.ui, home.addresses.ingress);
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
    if args.data.is_none() {
        print_line(
            "Ctrl-C deletes state, messages and traces; `--data DIR` starts a real node, which keeps them, and uses and migrates \
             the databases in cleave.toml",
        );
    }

    let is_served = tokio::select! {
        is_served = announce_all(&home, &files) => is_served,
        () = interrupts.next() => return home.shut_down(interrupts).await,
    };
    if !is_served {
        home.stop().await;
        ROOT_HANDLER.write(data, &former_root)?;
        for link in added {
            std::fs::remove_file(&link)
                .with_context(|| format!("cannot delete the link `{}`", link.display()))?;
        }
        bail!("a file is rejected, so none is served; the lines above have the reason");
    }
    if args.open {
        home.open_browser("");
    }
    home.run(interrupts).await
}

/// Reads the files, so that a mistake in an argument is reported before anything starts.
fn read_all(paths: &[PathBuf]) -> Result<Vec<GivenFile<'_>>> {
    let mut files: Vec<GivenFile<'_>> = Vec::new();
    for path in paths {
        let name = handler_name(path);
        let shown = path.display().to_string();
        let wit = read_file(path).and_then(|bytes| {
            screen(&bytes, false, &CancellationToken::new())?;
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
        files.push(GivenFile {
            path,
            name,
            serves_http,
        });
    }
    Ok(files)
}

/// Keeps a node that runs for one measurement away from the ports of the project's real node.
fn leave_ports(config: &mut Config) {
    let defaults = Config::default();
    config.cluster = defaults.cluster;
    config.otlp = defaults.otlp;
    config.ui = defaults.ui;
}

/// Links all files into the handlers folder, or none if one of their handlers has another file there. Returns the links
/// of new handlers.
fn link_all(files: &[GivenFile<'_>], data: &Path) -> Result<Vec<PathBuf>> {
    let existing = HandlerFiles::read(data);
    let mut links = Vec::new();
    for GivenFile { path, name, .. } in files {
        let link = existing.path(name);
        match Existing::at(&link, path) {
            Existing::Nothing | Existing::Copy => links.push((std::path::absolute(path)?, link)),
            Existing::Link | Existing::CopyWithParts => {}
            Existing::OtherFile => bail!(
                "the handler `{name}` already has the file `{}`; remove that, choose another directory with \
                 --data, or serve it by leaving `{}` out of the command",
                link.display(),
                path.display()
            ),
        }
    }

    let folder = data.join("handlers");
    std::fs::create_dir_all(&folder).with_context(|| format!("cannot create `{}`", folder.display()))?;
    let mut added = Vec::new();
    let mut replacements = Vec::new();
    for (given, target) in links {
        let source = temporary::path_in(&folder)?.keep()?;
        symlink(given, &source).with_context(|| format!("cannot create the link `{}`", target.display()))?;
        // The place can have a copy, or a link to a file that is gone.
        added.extend((!target.is_symlink() && !target.exists()).then(|| target.clone()));
        replacements.push(Replacement { source, target });
    }

    if !replacements.is_empty() {
        file_swap::replace_all(&folder, &replacements)?;
    }
    Ok(added)
}

/// What the handlers folder has in the place of a given file.
enum Existing {
    /// No file, or a link to one that is gone.
    Nothing,
    Link,
    /// A deployment has replaced the link with the same content.
    Copy,
    /// A copy with the request for parts, which a new link would lose.
    CopyWithParts,
    OtherFile,
}

impl Existing {
    fn at(place: &Path, given: &Path) -> Self {
        let Ok(target) = place.canonicalize() else {
            return Self::Nothing;
        };
        if given.canonicalize().is_ok_and(|given| given == target) {
            return Self::Link;
        }
        if place.is_symlink() {
            return Self::OtherFile;
        }

        match (read_file(place), read_file(given)) {
            (Ok(found), Ok(given)) if found == given => Self::Copy,
            (Ok(found), Ok(given)) if found == request_parts(&given) => Self::CopyWithParts,
            _ => Self::OtherFile,
        }
    }
}

/// Stores whether these files run as parts, for this start and for later ones that do not name them.
fn note_parts(files: &[GivenFile<'_>], are_parts: bool, data: &Path) -> Result<()> {
    let former = LINKED_PARTS.read(data).unwrap_or_default();
    let mut names = former.clone();
    names.retain(|name| files.iter().all(|file| file.name != *name));
    if are_parts {
        names.extend(files.iter().map(|file| file.name.clone()));
    }

    if names != former {
        LINKED_PARTS.write(data, &names)?;
    }
    Ok(())
}

/// Prints the next steps of each file as soon as it serves. Returns false if one has no version that serves.
async fn announce_all(home: &Home, files: &[GivenFile<'_>]) -> bool {
    let announced = files.iter().map(|file| home.announce(&file.name, file.path));
    !join_all(announced).await.contains(&false)
}
