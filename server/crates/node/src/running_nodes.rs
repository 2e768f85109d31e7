//! The list of a user's running nodes, by which commands find their node and prove that they are its owner's.
//!
//! Each node has a file in the user's state folder that nobody else can read. It holds a lock on that file, so the entry
//! of a killed node does not count. Not here: which node a command chooses (`cli::client`).

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use cleave_common::{atomic_file, state_folder};
use cleave_config::Config;
use cleave_os::{UserLookup, system};
use cleave_protocol::url;
use rustix::process::{Pid, test_kill_process};
use serde::{Deserialize, Serialize};

use crate::listen::Sockets;

const ENTRY_EXTENSION: &str = "json";
const LOGIN_EXTENSION: &str = "html";

/// Which commands a node is meant for.
#[derive(Debug)]
pub(crate) enum Scope {
    /// Those of the project with this configuration file, and those in the folder where the node was started.
    Project(PathBuf),
    /// Those in the folder where the node was started. It belongs to no project.
    Folder,
    /// Only the command that has started it, which knows its address.
    Measurement,
}

impl Scope {
    pub(crate) fn of(config: &Config) -> Self {
        config
            .file()
            .map_or(Self::Folder, |file| Self::Project(file.to_owned()))
    }

    fn folders(&self) -> Vec<PathBuf> {
        let here = Path::new(".");
        let folders = match self {
            Self::Project(file) => vec![here.to_owned(), file.with_file_name(here)],
            Self::Folder => vec![here.to_owned()],
            Self::Measurement => Vec::new(),
        };
        folders
            .iter()
            .filter_map(|folder| folder.canonicalize().ok())
            .collect()
    }
}

/// A node in the list. It has no `Debug`, because it has a secret.
#[derive(Clone, Serialize, Deserialize)]
pub struct RunningNode {
    pub pid: u32,
    /// Address of the UI and the API.
    pub address: SocketAddr,
    /// The port that it has asked for. It differs from that of `address` if it was 0 or in use.
    pub wanted_port: u16,
    /// Canonical folders whose commands it is meant for. They are bytes, because a name need not be UTF-8.
    pub folders: Vec<std::ffi::OsString>,
    /// True if it runs with a `cleave.toml` of the user.
    pub has_project: bool,
    /// Proves the owner to the node.
    pub key: String,
}

impl RunningNode {
    /// Returns the URL of the UI and the API, without a path.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }
}

/// The file of this process's node. Dropping it removes the node from the list.
pub(crate) struct Entry {
    path: PathBuf,
    _locked: File,
}

impl Drop for Entry {
    fn drop(&mut self) {
        remove(&self.path);
    }
}

/// Returns the running nodes of this user.
pub fn list() -> Vec<RunningNode> {
    running().map(|(_, node)| node).collect()
}

/// Adds a node to the list, if that is of use and possible. A service often has no home directory.
pub(crate) fn add(scope: &Scope, ui: &Sockets, key: &str) -> Option<Entry> {
    if matches!(scope, Scope::Measurement) && !is_key_needed() {
        return None;
    }
    let node = RunningNode {
        pid: std::process::id(),
        address: ui.local,
        wanted_port: ui.wanted_port,
        folders: scope.folders().into_iter().map(PathBuf::into_os_string).collect(),
        has_project: matches!(scope, Scope::Project(_)),
        key: key.to_owned(),
    };

    let has_moved = ![0, ui.local.port()].contains(&ui.wanted_port);
    let report = |error: &io::Error| {
        if is_key_needed() || has_moved {
            tracing::warn!(
                "commands may not reach this node, because it cannot write to the user's state folder: {error}; set \
                 XDG_STATE_HOME to a writable folder"
            );
        }
    };
    write(&node).inspect_err(report).ok()
}

/// Writes a file that logs the owner's browser in and leads to a page, if that page needs it. Other users could read the
/// key in the arguments of the browser.
pub(crate) fn write_login_page(page: &str) -> io::Result<Option<PathBuf>> {
    let path_at = |node: &RunningNode| {
        let path = page.strip_prefix(&node.url())?;
        (path.is_empty() || path.starts_with('/')).then_some(path)
    };
    let found = running().find_map(|(entry, node)| Some((entry, path_at(&node)?, node)));
    let Some((entry, path, node)) = found.filter(|_| is_key_needed()) else {
        return Ok(None);
    };

    let login = format!(
        "{}/login?key={}&amp;next={}",
        node.url(),
        node.key,
        url::encode(path)
    );
    let html = format!(
        "<!doctype html><title>Cleave</title><meta http-equiv=\"refresh\" content=\"0;url={login}\">\n"
    );
    let file = entry.with_extension(LOGIN_EXTENSION);
    atomic_file::write_private(&file, html.as_bytes())?;
    Ok(Some(file))
}

fn is_key_needed() -> bool {
    system().user_lookup() == UserLookup::Unavailable
}

fn folder() -> Option<PathBuf> {
    Some(state_folder::path()?.join("nodes"))
}

fn write(node: &RunningNode) -> io::Result<Entry> {
    let folder = folder().ok_or_else(|| io::Error::other("HOME is not set"))?;
    DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
    for (path, _, is_locked) in entries() {
        if !is_locked {
            remove(&path);
        }
    }

    let name = format!("{:016x}.{ENTRY_EXTENSION}", rand::random::<u64>());
    let path = folder.join(name);
    let file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&path)?;
    // Others ignore the file while it has no content, so they never see it complete and unlocked.
    let written = file
        .lock()
        .and_then(|()| (&file).write_all(&serde_json::to_vec(node)?));
    let entry = Entry { path, _locked: file };
    written.map(|()| entry)
}

fn remove(entry: &Path) {
    // What remains does not count, and the next node removes it.
    let _ = fs::remove_file(entry.with_extension(LOGIN_EXTENSION));
    let _ = fs::remove_file(entry);
}

fn running() -> impl Iterator<Item = (PathBuf, RunningNode)> {
    // Machines can share a home directory.
    let is_here = |node: &RunningNode| {
        Pid::from_raw(node.pid.cast_signed()).is_some_and(|pid| test_kill_process(pid).is_ok())
    };
    entries().filter_map(move |(path, node, is_locked)| (is_locked && is_here(&node)).then_some((path, node)))
}

/// Returns each complete file with its content, and whether a process holds its lock.
fn entries() -> impl Iterator<Item = (PathBuf, RunningNode, bool)> {
    let files = folder().and_then(|folder| fs::read_dir(folder).ok());
    let paths = files.into_iter().flatten().flatten().map(|file| file.path());
    paths
        .filter(|path| path.extension().is_some_and(|end| end == ENTRY_EXTENSION))
        .filter_map(|path| {
            let file = File::open(&path).ok()?;
            let node = serde_json::from_reader(io::BufReader::new(&file)).ok()?;
            Some((path, node, file.try_lock_shared().is_err()))
        })
}
