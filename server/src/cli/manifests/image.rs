//! `Image`: the files of a project that home reads, and the Dockerfile that copies them onto Cleave's image.
//!
//! Invariant: it has no file that a secret is read from, and nothing of the data directory but the handlers, also not
//! through a link. A folder is copied without its hidden files, and in one piece only if nothing is left out.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::path::{Component, Path, PathBuf};

use cleave_config::{Config, Content, Need};
use cleave_kubernetes::names;
use cleave_protocol::{InvalidInput, invalid};
use serde_json::Value;

use super::handlers::Handlers;
use super::obstacles::Obstacles;
use super::settings::is_private;
use crate::cli::error::{Error, failed};

/// Each instruction is a layer, and container runtimes mount about 125.
const COPIES_MAX: usize = 100;
/// Links can lead in a circle.
const DEPTH_MAX: usize = 32;
/// Most files and folders that are looked at.
const ENTRIES_MAX: usize = 1_000_000;

/// Selects the files of a folder.
type Filter<'f> = &'f dyn Fn(&Path) -> bool;

pub(super) struct Image {
    /// The current folder, from which the image is built. Like all sources, it is a path without links.
    context: PathBuf,
    /// Files and folders that must stay out.
    private: Vec<PathBuf>,
    /// The sources by their paths in the image, both as the Dockerfile has them.
    copies: BTreeMap<String, String>,
    /// Folders that must exist in the image, even without a file.
    folders: BTreeSet<PathBuf>,
    entries: usize,
}

/// What the image gets of a file or a folder.
#[derive(Default)]
struct Selection {
    /// Sources with their paths in the image.
    copies: Vec<(PathBuf, PathBuf)>,
    is_whole: bool,
}

impl Image {
    pub(super) fn new(
        config: &Config,
        needs: &[(String, Need)],
        handlers: &Handlers,
        data: &Path,
        obstacles: &mut Obstacles,
    ) -> Result<Self, Error> {
        let context = Path::new(".").canonicalize();
        let private = needs.iter().filter_map(|(key, need)| match need {
            Need::File(path) | Need::PrivateFile(path) if is_private(key, need) => {
                config.resolve_path(path).canonicalize().ok()
            }
            _ => None,
        });
        let mut image = Self {
            context: context.map_err(|error| failed!("cannot read the current folder: {error}"))?,
            private: private.collect(),
            copies: BTreeMap::new(),
            folders: BTreeSet::new(),
            entries: 0,
        };

        let is_handler = |path: &Path| handlers.files.values().any(|file| file == path);
        image
            .add(&handlers.folder, Path::new(names::PROJECT_HANDLERS), &is_handler)
            .map_err(Error::failed)?;
        if let Some(file) = config.file() {
            image
                .add(file, Path::new(names::PROJECT_CONFIG), &|_| true)
                .map_err(Error::failed)?;
        }

        image.private.extend(data.canonicalize().ok());
        for (key, need) in needs {
            image.add_need(config, key, need, obstacles);
        }

        if image.copies.len() > COPIES_MAX {
            obstacles.forbid(format!(
                "the image would need more than {COPIES_MAX} layers, because a folder with hidden files, links or other \
                 files is copied piece by piece; move those out of the folders that cleave.toml names, and out of `{}`",
                handlers.folder.display()
            ));
        }
        Ok(image)
    }

    pub(super) fn to_dockerfile(&self) -> String {
        // The files keep their modes, which often let only their owner read them.
        let copy = format!("COPY --chown={0}:{0}", names::USER);
        let mut text = format!("FROM cleave:{}\n", env!("CARGO_PKG_VERSION"));
        for (target, source) in &self.copies {
            let [source, target] = [source, target].map(|path| Value::from(path.as_str()));
            text.push_str(&format!("{copy} [{source}, {target}]\n"));
        }

        for file in self.empty_files() {
            text.push_str(&format!("COPY <<END {}\nEND\n", file.display()));
        }
        text
    }

    /// Returns the files without a source: a missing configuration, and one in each folder that would not exist.
    fn empty_files(&self) -> impl Iterator<Item = PathBuf> {
        let is_missing = |path: &Path| {
            let mut targets = self.copies.keys().map(Path::new);
            !targets.any(|target| target.starts_with(path) || path.starts_with(target))
        };

        let config = Some(PathBuf::from(names::PROJECT_CONFIG)).filter(|file| is_missing(file));
        let folders = self.folders.iter().filter(move |folder| is_missing(folder));
        config
            .into_iter()
            .chain(folders.map(|folder| folder.join(".keep")))
    }

    fn add_need(&mut self, config: &Config, key: &str, need: &Need, obstacles: &mut Obstacles) {
        let (path, content) = match need {
            Need::File(path) | Need::PrivateFile(path) => (path, None),
            Need::Folder(path, content) => (path, Some(*content)),
            _ => return,
        };
        if path.is_absolute() {
            obstacles.note(format!(
                "`{key}` has an absolute path, which the image lacks; mount it there in the StatefulSet `{}`",
                names::HOME
            ));
        } else if is_private(key, need) {
            obstacles.forbid(format!(
                "`{key}` is read from a private file, which must not get into an image; write `env:NAME` if the key \
                 allows that, or an absolute path at which you mount a Secret"
            ));
        } else if let Err(reason) = self.add_relative(config, path, content) {
            obstacles.forbid(format!("`{key}`: {reason}"));
        }
    }

    fn add_relative(
        &mut self,
        config: &Config,
        path: &Path,
        content: Option<Content>,
    ) -> Result<(), InvalidInput> {
        if path.components().any(|part| part == Component::ParentDir) {
            return Err(invalid!(
                "its path or that of an import has `..`; move the files into the folder of cleave.toml"
            ));
        }
        let source = config.resolve_path(path);
        let target = PathBuf::from_iter(Path::new(names::PROJECT_DIR).join(path).components());

        // The path is not quoted: people write a secret itself in the place of its file.
        let real = source
            .canonicalize()
            .map_err(|error| invalid!("it cannot be read: {error}; check its path"))?;
        if self.is_withheld(&real) {
            return Err(invalid!(
                "it is in the data directory or has a secret; name another path"
            ));
        }

        if content.is_some() {
            plain_text(&target)?;
            self.folders.insert(target.clone());
        }

        // Home follows no link out of such a folder.
        let is_inside = |file: &Path| file.canonicalize().is_ok_and(|file| file.starts_with(&real));
        match content {
            None => self.add(&source, &target, &|_| true),
            Some(Content::Files) => self.add(&source, &target, &is_inside),
            Some(Content::Migrations) => self.add(&source, &target, &|file| has_extension(file, "sql")),
            Some(Content::Wit) => self.add(&source, &target, &is_wit),
            Some(Content::Imports) => Ok(()),
        }
    }

    fn add(&mut self, source: &Path, target: &Path, is_wanted: Filter<'_>) -> Result<(), InvalidInput> {
        for (source, target) in self.select(source, target, is_wanted, 0)?.copies {
            let relative = source.strip_prefix(&self.context).map_err(|_| {
                invalid!(
                    "`{}` is outside of the current folder, from which the image is built; move it into the project, \
                     and run this there",
                    source.display()
                )
            })?;
            let source = if relative.as_os_str().is_empty() { "." } else { plain_text(relative)? };
            self.copies
                .insert(plain_text(&target)?.to_owned(), source.to_owned());
        }
        Ok(())
    }

    fn select(
        &mut self,
        source: &Path,
        target: &Path,
        is_wanted: Filter<'_>,
        depth: usize,
    ) -> Result<Selection, InvalidInput> {
        self.entries += 1;
        if depth > DEPTH_MAX || self.entries > ENTRIES_MAX {
            return Err(invalid!(
                "its folder is too deep or too large; name a smaller one, without circles of links"
            ));
        }
        let unreadable = |error: std::io::Error| invalid!("cannot read `{}`: {error}", source.display());

        let is_folder = source.is_dir();
        if !is_folder && !is_wanted(source) {
            return Ok(Selection::default());
        }
        let real = source.canonicalize().map_err(unreadable)?;
        if self.is_withheld(&real) {
            return Ok(Selection::default());
        }

        let mut selection = Selection {
            copies: Vec::new(),
            is_whole: is_folder || real.is_file(),
        };
        if is_folder {
            for entry in source.read_dir().map_err(unreadable)? {
                let name = entry.map_err(unreadable)?.file_name();
                let path = source.join(&name);
                let inner = if is_hidden(&name) {
                    Selection::default()
                } else {
                    self.select(&path, &target.join(&name), is_wanted, depth + 1)?
                };
                // In a whole folder, a link would stay a link.
                selection.is_whole &= inner.is_whole && !path.is_symlink();
                selection.copies.extend(inner.copies);
            }
        }

        if selection.is_whole {
            selection.copies = vec![(real, target.to_owned())];
        }
        Ok(selection)
    }

    fn is_withheld(&self, real: &Path) -> bool {
        self.private.iter().any(|private| real.starts_with(private))
    }
}

/// Home reads no hidden file, and these often have secrets.
fn is_hidden(name: &OsStr) -> bool {
    name.as_encoded_bytes().starts_with(b".") && name != ".well-known"
}

fn has_extension(file: &Path, extension: &str) -> bool {
    file.extension()
        .is_some_and(|own| own.eq_ignore_ascii_case(extension))
}

/// A package in `deps` can also be a binary file.
fn is_wit(file: &Path) -> bool {
    has_extension(file, "wit") || file.parent().is_some_and(|folder| folder.ends_with("deps"))
}

/// Returns a path in which Docker finds no pattern, variable or quotation.
fn plain_text(path: &Path) -> Result<&str, InvalidInput> {
    let is_special = |c: char| c.is_control() || "*?[$\\\"'".contains(c);
    path.to_str()
        .filter(|text| !text.contains(is_special))
        .ok_or_else(|| invalid!("a Dockerfile cannot name `{}`; rename it", path.display()))
}
