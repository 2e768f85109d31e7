//! `GivenFile`: a file of `cleave up FILE…`, and its copy in the handlers folder.
//!
//! The folder has a copy and no link, so nothing that writes there can reach the user's file. The copy is renewed when the
//! file has changed since it was last copied, by the same rule at a start and while the node runs. So a version that was
//! deployed later outlasts restarts, and is kept beside the copy that finally replaces it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use cleave_common::console::print_line;
use cleave_common::document::{Backup, Declaration, Document, Format, SetAside};
use cleave_common::{atomic_file, error_chain, temporary};
use cleave_composition::{request_parts, without_request};
use cleave_protocol::HandlerName;
use cleave_runtime::load_component::read_file;
use tempfile::TempPath;
use tokio::task::spawn_blocking;

use super::Home;
use super::args::quoted;
use crate::file_swap::{self, Replacement};
use crate::folder::FileFingerprint;
use crate::former_names::NAME_LINES;
use crate::handler_files::HandlerFiles;
use crate::handlers::last_good_file;

/// A changed file counts as complete when it is the same at two checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(400);

/// The hash of each file as it was last copied.
type Hashes = BTreeMap<HandlerName, String>;

pub(crate) const GIVEN_FILES: Document<Hashes, SetAside> = Document {
    declaration: Declaration {
        name: "given-files.json",
        backup: Backup::Always,
        is_replicated: false,
        has_id: false,
        risk: "`cleave up FILE` can replace a version that was deployed after that file",
    },
    format: Format::JSON,
    on_damage: SetAside,
};

/// The handlers whose files earlier versions have linked for `cleave up FILE --parts`.
pub(crate) const LINKED_PARTS: Document<BTreeSet<HandlerName>, SetAside> = Document {
    declaration: Declaration {
        name: "linked-parts",
        backup: Backup::Always,
        is_replicated: false,
        has_id: false,
        risk: "the composed files of an earlier `cleave up FILE --parts` run whole",
    },
    format: NAME_LINES,
    on_damage: SetAside,
};

/// A file of the command line.
#[derive(Clone)]
pub(super) struct GivenFile {
    pub(super) path: PathBuf,
    pub(super) name: HandlerName,
    pub(super) as_parts: bool,
    /// From before the file was read, so that no change is missed.
    pub(super) fingerprint: Option<FileFingerprint>,
}

impl GivenFile {
    /// Returns the content of its copy.
    fn read(&self) -> Result<Vec<u8>> {
        let file =
            read_file(&self.path).map_err(|rejection| anyhow!("`{}`: {rejection}", self.path.display()))?;
        Ok(if self.as_parts { request_parts(&file) } else { file })
    }

    /// Returns true if this is its handler's file in the handlers folder, so that a copy would overwrite it.
    fn is_in_place(&self, data: &Path) -> bool {
        let place = entry(&HandlerFiles::read(data).path(&self.name));
        place.is_some() && [entry(&self.path), self.path.canonicalize().ok()].contains(&place)
    }
}

/// Resolves the folder of a path, but not its last part.
fn entry(path: &Path) -> Option<PathBuf> {
    let folder = path.with_file_name(".").canonicalize().ok()?;
    Some(folder.join(path.file_name()?))
}

/// What the handlers folder has in the place of a copy.
#[derive(Debug, PartialEq, Eq)]
enum Found {
    /// No file, an earlier copy, or the same component.
    Replaceable,
    /// The same component, which was deployed as parts.
    Parts,
    /// Another version, deployed after the last change of the given file.
    Newer,
    /// Another version, which may exist nowhere else.
    Older,
}

impl Found {
    fn compare(present: Option<&[u8]>, given: &[u8], last_copied: Option<&String>) -> Self {
        let is_last_copied = |content: &[u8]| last_copied == Some(&hash(content));
        let Some(present) = present.filter(|present| *present != given && !is_last_copied(present)) else {
            return Self::Replaceable;
        };

        let (component, has_request) = without_request(present);
        if component == without_request(given).0 {
            if has_request { Self::Parts } else { Self::Replaceable }
        } else if is_last_copied(given) {
            Self::Newer
        } else {
            Self::Older
        }
    }
}

/// When files are copied.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Occasion {
    Start,
    /// Also the same content is deployed again, which applies changed grants.
    Change,
}

/// The result of copying.
#[derive(Default)]
pub(super) struct Copied {
    /// The files in the handlers folder that serve instead of given ones.
    pub(super) newer: BTreeMap<HandlerName, PathBuf>,
    /// The written files, with what they had before.
    former: Vec<(PathBuf, Option<Vec<u8>>)>,
    former_hashes: Hashes,
}

impl Copied {
    /// Gives the handlers their former files again. Blocks.
    pub(super) fn undo(self, data: &Path) -> Result<()> {
        for (place, former) in self.former {
            match former {
                Some(content) => atomic_file::write(&place, &content),
                None => fs::remove_file(&place),
            }
            .with_context(|| format!("cannot undo the change of `{}`", place.display()))?;
        }
        Ok(GIVEN_FILES.write(data, &self.former_hashes)?)
    }
}

/// Copies the files for a start: all of them, or none. Blocks.
pub(super) fn copy_all(files: &[GivenFile], data: &Path) -> Result<Copied> {
    copy(files, data, Occasion::Start)
}

fn copy(files: &[GivenFile], data: &Path, occasion: Occasion) -> Result<Copied> {
    let folder = data.join("handlers");
    fs::create_dir_all(&folder).with_context(|| format!("cannot create `{}`", folder.display()))?;
    let places = HandlerFiles::read(data);
    let mut hashes = GIVEN_FILES.read(data).unwrap_or_default();
    let mut copied = Copied {
        former_hashes: hashes.clone(),
        ..Copied::default()
    };

    let mut written = Vec::new();
    for file in files {
        let name = &file.name;
        if file.is_in_place(data) {
            ensure!(
                !file.as_parts,
                "--parts would change `{0}`, which is in the handlers folder; start without it, and run \
                 `cleave deploy {0} --parts`",
                quoted(&file.path)
            );
            continue;
        }

        let given = file.read()?;
        let place = places.path(name);
        let present = read_present(&place)?;
        let last_copied = hashes.insert(name.clone(), hash(&given));
        let is_current =
            occasion == Occasion::Start && present.as_ref() == Some(&given) && !place.is_symlink();
        match Found::compare(present.as_deref(), &given, last_copied.as_ref()) {
            Found::Replaceable if is_current => continue,
            Found::Replaceable => {}
            Found::Parts => continue,
            Found::Newer => {
                print_line(&format!(
                    "{name} keeps the version that was deployed after the last change of {0}; `cleave deploy {0}` \
                     replaces it",
                    quoted(&file.path)
                ));
                copied.newer.insert(name.clone(), place);
                continue;
            }
            Found::Older => set_aside(file, &place, present.as_deref().unwrap_or_default())?,
        }
        written.push((write_beside(&place, &given)?, place.clone()));
        // The handler of a dangling link must keep a file, or it would lose its last good version.
        if present.is_some() || !place.is_symlink() {
            copied.former.push((place, present));
        }
    }

    replace_all(&folder, &written)?;
    // A record that lags behind makes a copy look deployed, which loses nothing.
    if hashes != copied.former_hashes {
        GIVEN_FILES.write_or_warn(data, &hashes);
    }
    Ok(copied)
}

/// Returns `None` if there is no file, or a link to one that is gone.
fn read_present(place: &Path) -> Result<Option<Vec<u8>>> {
    let read = place.exists().then(|| read_file(place)).transpose();
    read.map_err(|rejection| anyhow!("cannot replace `{}`: {rejection}", place.display()))
}

/// Keeps a deployed version under a name that is not loaded. A rename would remove its handler for a moment.
fn set_aside(file: &GivenFile, place: &Path, deployed: &[u8]) -> Result<()> {
    let written = write_beside(place, deployed)?;
    let kept = atomic_file::set_aside(&written, &place.with_added_extension("replaced"))
        .with_context(|| format!("cannot keep a copy of `{}`", place.display()))?;
    print_line(&format!(
        "{} replaces another version of {}, which is now in {}",
        quoted(&file.path),
        file.name,
        quoted(&kept)
    ));
    Ok(())
}

/// Writes a hidden file into the folder of `place`, and waits for the disk.
fn write_beside(place: &Path, content: &[u8]) -> Result<TempPath> {
    let write = || -> io::Result<TempPath> {
        let path = temporary::path_in(&place.with_file_name("."))?;
        let mut file = File::create_new(&path)?;
        file.write_all(content)?;
        file.sync_all()?;
        Ok(path)
    };
    write().with_context(|| format!("cannot write `{}`", place.display()))
}

fn replace_all(folder: &Path, written: &[(TempPath, PathBuf)]) -> Result<()> {
    let replacement = |(source, target): &(TempPath, PathBuf)| Replacement {
        source: source.to_path_buf(),
        target: target.clone(),
    };
    let replacements: Vec<_> = written.iter().map(replacement).collect();
    if !replacements.is_empty() {
        file_swap::replace_all(folder, &replacements)?;
    }
    Ok(())
}

fn hash(content: &[u8]) -> String {
    blake3::hash(content).to_string()
}

/// Replaces the links of [`LINKED_PARTS`] by copies that have the request for parts. Blocks.
pub(super) fn copy_linked_parts(data: &Path) -> Result<()> {
    let names = LINKED_PARTS.read(data).unwrap_or_default();
    if names.is_empty() {
        return Ok(());
    }

    let places = HandlerFiles::read(data);
    let mut hashes = GIVEN_FILES.read(data).unwrap_or_default();
    let mut written = Vec::new();
    for name in names {
        let link = places.path(&name);
        let last_good = || read_file(&last_good_file(data, &name)?).ok();
        if link.is_symlink()
            && let Some(file) = read_file(&link).ok().or_else(last_good)
        {
            let copy = request_parts(&file);
            hashes.insert(name, hash(&copy));
            written.push((write_beside(&link, &copy)?, link));
        }
    }

    replace_all(&data.join("handlers"), &written)?;
    GIVEN_FILES.write(data, &hashes)?;
    Ok(LINKED_PARTS.write(data, &BTreeSet::new())?)
}

impl Home {
    /// Copies a file after each change, until the listeners stop.
    pub(super) fn follow_given_file(self: &Arc<Self>, file: GivenFile) {
        if file.is_in_place(&self.data) {
            return;
        }

        let home = Arc::clone(self);
        self.listener_tasks.spawn("given-file", async move {
            let token = home.listener_tasks.token();
            let mut handled = file.fingerprint;
            let mut previous = file.fingerprint;
            while let Some(()) = token
                .run_until_cancelled(tokio::time::sleep(CHECK_INTERVAL))
                .await
            {
                let current = FileFingerprint::read(&file.path);
                // A build may delete the file first.
                if current == previous && current != handled && file.path.exists() {
                    handled = current;
                    home.copy_again(&file).await;
                }
                previous = current;
            }
        });
    }

    async fn copy_again(&self, file: &GivenFile) {
        // Otherwise a version that is deployed after the comparison would be lost.
        let _idle = self.handlers.between_deployments().await;
        let is_removed = HandlerFiles::read(&self.data).owner(&file.name).is_none();
        if is_removed {
            return;
        }

        let files = [file.clone()];
        let data = self.data.clone();
        if let Ok(Err(error)) = spawn_blocking(move || copy(&files, &data, Occasion::Change)).await {
            let name = &file.name;
            tracing::warn!(handler = %name, "`{name}` keeps its version: {}", error_chain::describe(&*error));
        }
    }
}

#[cfg(test)]
mod tests;
