//! `Watcher`: waits until files of a project have changed, and tells whose they are.
//!
//! Reading a file is no change. Output of tools inside the watched folders, such as `__pycache__`, is ignored, because
//! it would start the next build.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use cleave_common::command_error::{Error, failed};
use cleave_protocol::HandlerName;
use notify::event::ModifyKind;
use notify::{Event, EventKind, RecommendedWatcher, RecursiveMode, Watcher as _};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::sources::is_ignored;
use crate::Project;

/// Time without another change after which a build starts. Editors write several files at once.
const SETTLE_TIME: Duration = Duration::from_millis(50);

/// The owner of watched files.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Change {
    Config,
    Sources(HandlerName),
}

pub struct Watcher {
    changes: Arc<Changes>,
    /// Ends the observation when it is dropped.
    _watcher: RecommendedWatcher,
}

#[derive(Default)]
struct Changes {
    unseen: Mutex<BTreeSet<Change>>,
    added: Notify,
}

impl Watcher {
    /// Observes the configuration, and the files and folders in `watch` of the chosen builds.
    pub fn start(project: &Project) -> Result<Self, Error> {
        let mut watched = vec![(Change::Config, resolved(&project.file))];
        for build in project.chosen() {
            let paths = build.watched().map(|path| resolved(&path));
            watched.extend(paths.map(|path| (Change::Sources(build.handler.clone()), path)));
        }
        let changes = Arc::new(Changes::default());
        let sender = Arc::clone(&changes);
        let owners = watched.clone();
        let watcher = notify::recommended_watcher(move |event: notify::Result<Event>| {
            for (owner, path) in &owners {
                // After an error, files may have changed unnoticed.
                if event.as_ref().map_or(true, |event| is_relevant(event, path)) {
                    sender.unseen.lock().insert(owner.clone());
                    sender.added.notify_one();
                }
            }
        });
        let mut watcher = watcher.map_err(|error| watch_failed(&project.root, &error))?;
        // A file is watched through its folder, because editors replace files. Folders come last, because a second
        // watch of the same folder replaces the first one.
        watched.sort_by_key(|(_, path)| path.is_dir());
        for (_, path) in &watched {
            let (path, mode) = if path.is_dir() {
                (path.as_path(), RecursiveMode::Recursive)
            } else {
                (path.parent().unwrap_or(path), RecursiveMode::NonRecursive)
            };
            watcher
                .watch(path, mode)
                .map_err(|error| watch_failed(path, &error))?;
        }
        Ok(Self {
            changes,
            _watcher: watcher,
        })
    }

    /// Waits for a change since the last call, and until the files are quiet.
    pub async fn changed(&self) -> BTreeSet<Change> {
        self.changes.added.notified().await;
        self.settled().await
    }

    /// Waits until the files are quiet. Returns the changes since the last call.
    pub async fn settled(&self) -> BTreeSet<Change> {
        while tokio::time::timeout(SETTLE_TIME, self.changes.added.notified())
            .await
            .is_ok()
        {}
        std::mem::take(&mut self.changes.unseen.lock())
    }
}

/// Returns a path without links and `..`. A folder that several builds watch then has one name in all events.
fn resolved(path: &Path) -> PathBuf {
    let in_folder = || Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?));
    let resolved = path.canonicalize().ok().or_else(in_folder);
    resolved.unwrap_or_else(|| path.to_owned())
}

fn watch_failed(path: &Path, error: &notify::Error) -> Error {
    failed!(
        "cannot watch `{}`: {error}; change `watch` in cleave.toml",
        path.display()
    )
}

/// Returns true if the event changed a watched file.
fn is_relevant(event: &Event, watched: &Path) -> bool {
    let is_change = !matches!(
        event.kind,
        EventKind::Modify(ModifyKind::Metadata(_)) | EventKind::Access(_)
    );
    let is_source = |path: &PathBuf| {
        let inside = path.strip_prefix(watched);
        inside.is_ok_and(|inside| !inside.iter().any(is_ignored))
    };
    is_change && (event.need_rescan() || event.paths.iter().any(is_source))
}

#[cfg(test)]
mod tests {
    use notify::event::{AccessKind, CreateKind, MetadataKind};

    use super::*;

    #[test]
    fn only_changed_sources_start_a_build() {
        let root = Path::new("/home/ann/greeter");
        let watched = [root.join("src"), root.join("package.json")];
        let is_relevant = |kind: EventKind, path: &str| {
            let event = Event::new(kind).add_path(root.join(path));
            watched.iter().any(|watched| is_relevant(&event, watched))
        };
        let created = EventKind::Create(CreateKind::File);
        assert!(is_relevant(created, "src/greeting.js"));
        assert!(is_relevant(created, "package.json"));
        for path in [
            "package-lock.json",
            "src/__pycache__/app.pyc",
            "src/.app.swp",
            "src/app.py~",
        ] {
            assert!(!is_relevant(created, path), "{path}");
        }
        assert!(!is_relevant(
            EventKind::Access(AccessKind::Read),
            "src/greeting.js"
        ));
        let metadata = EventKind::Modify(ModifyKind::Metadata(MetadataKind::AccessTime));
        assert!(!is_relevant(metadata, "src/greeting.js"));
    }
}
