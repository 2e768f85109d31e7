//! `Document`: a small file of the data directory, which is read and replaced as a whole.
//!
//! Its owner declares it once, as a constant. Backups, the copies for a second home node and the detection of losses all
//! follow that declaration. Its reaction to damage is part of its type, so no reader can pass over a damaged file.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::atomic_file;

/// A file with a value of the type `T`. `D` is [`RefuseStart`] or [`SetAside`].
#[derive(Debug)]
pub struct Document<T, D> {
    pub declaration: Declaration,
    pub format: Format<T>,
    pub on_damage: D,
}

/// What is known about a document without its type.
#[derive(Debug)]
pub struct Declaration {
    /// Its path within the data directory.
    pub name: &'static str,
    pub backup: Backup,
    /// True if the next home node of a cluster gets it.
    pub is_replicated: bool,
    /// True if it has an id, by which the node notices that it was deleted.
    pub has_id: bool,
    /// What can happen without it, as a clause.
    pub risk: &'static str,
}

/// Whether a backup has a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Backup {
    Never,
    Always,
    /// Its copy must not be newer than that of the queues, or messages would be skipped.
    BeforeQueues,
}

/// The reaction to damage for a document without which the node would do harm.
#[derive(Debug)]
pub struct RefuseStart;

/// The reaction to damage for other documents: a warning. The file is renamed, because the operator may want to repair it.
#[derive(Debug)]
pub struct SetAside;

/// [`RefuseStart`] or [`SetAside`].
pub trait OnDamage: Sync {
    const REFUSES_START: bool;
}

impl OnDamage for RefuseStart {
    const REFUSES_START: bool = true;
}

impl OnDamage for SetAside {
    const REFUSES_START: bool = false;
}

/// Converts between a value and the bytes of its file.
#[derive(Debug)]
pub struct Format<T> {
    pub decode: fn(&[u8]) -> Result<T, Damage>,
    pub encode: fn(&T) -> Vec<u8>,
}

impl<T: Serialize + DeserializeOwned> Format<T> {
    pub const JSON: Self = Self {
        decode: |bytes| Ok(serde_json::from_slice(bytes)?),
        encode: |value| serde_json::to_vec_pretty(value).expect("the keys of all maps are texts"),
    };
}

/// What is wrong with the content of a file.
#[derive(Debug, thiserror::Error)]
pub enum Damage {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("it is empty or cut off")]
    Cut,
    #[error("line {0} cannot be read")]
    Line(usize),
}

/// A failure with a document. Its text has the reason and the remedy.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot read `{}`: {error}; check its permissions", path.display())]
    Unreadable { path: PathBuf, error: io::Error },
    #[error("`{}` is damaged: {damage}; put it back from a backup, or delete it, after which {risk}", path.display())]
    Damaged {
        path: PathBuf,
        damage: Damage,
        risk: &'static str,
    },
    #[error(
        "cannot write `{}`: {error}; check the disk and the permissions of the data directory, or after a restart {risk}",
        path.display()
    )]
    Unwritable {
        path: PathBuf,
        error: io::Error,
        risk: &'static str,
    },
}

impl<T, D> Document<T, D> {
    pub fn path(&self, data: &Path) -> PathBuf {
        data.join(self.declaration.name)
    }

    /// Replaces the file, and waits for the disk. After a failure, the file is as before. Only this user can read it.
    pub fn write(&self, data: &Path, value: &T) -> Result<(), Error> {
        let path = self.path(data);
        let risk = self.declaration.risk;
        atomic_file::write_private(&path, &(self.format.encode)(value)).map_err(|error| Error::Unwritable {
            path,
            error,
            risk,
        })
    }

    /// Like [`Self::write`], for work that must go on although the disk is full.
    pub fn write_or_warn(&self, data: &Path, value: &T) {
        if let Err(error) = self.write(data, value) {
            tracing::warn!("{error}");
        }
    }

    fn load(&self, data: &Path) -> Result<Option<T>, Error> {
        let path = self.path(data);
        let bytes = match fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(Error::Unreadable { path, error }),
        };

        let risk = self.declaration.risk;
        let value = (self.format.decode)(&bytes).map_err(|damage| Error::Damaged { path, damage, risk })?;
        Ok(Some(value))
    }
}

impl<T> Document<T, RefuseStart> {
    /// Returns `None` if there is no file.
    pub fn read(&self, data: &Path) -> Result<Option<T>, Error> {
        self.load(data)
    }
}

impl<T> Document<T, SetAside> {
    /// Returns `None` if there is no file that can be used.
    pub fn read(&self, data: &Path) -> Option<T> {
        self.load(data).unwrap_or_else(|error| {
            if let Error::Damaged { path, damage, risk } = &error
                && let Ok(kept) = atomic_file::set_aside(path, &path.with_added_extension("old"))
            {
                let (path, kept) = (path.display(), kept.display());
                tracing::warn!("`{path}` is damaged: {damage}; it is now `{kept}`, and {risk}");
            } else {
                tracing::warn!("{error}");
            }
            None
        })
    }
}

/// A document of any type.
pub trait AnyDocument: Sync {
    fn declaration(&self) -> &Declaration;

    /// Returns true if a node does not start while the file is damaged.
    fn refuses_start(&self) -> bool;

    /// Fails if the file exists and cannot be used. Changes nothing.
    fn check(&self, data: &Path) -> Result<(), Error>;
}

impl<T, D: OnDamage> AnyDocument for Document<T, D> {
    fn declaration(&self) -> &Declaration {
        &self.declaration
    }

    fn refuses_start(&self) -> bool {
        D::REFUSES_START
    }

    fn check(&self, data: &Path) -> Result<(), Error> {
        self.load(data).map(drop)
    }
}

/// Reads a text with one item in each line. The end of the last line shows that the file is whole.
pub fn decode_lines<I, C: FromIterator<I>>(
    bytes: &[u8],
    parse: impl Fn(&str) -> Option<I>,
) -> Result<C, Damage> {
    if !bytes.ends_with(b"\n") {
        return Err(Damage::Cut);
    }

    let text = String::from_utf8_lossy(bytes);
    let lines = text.lines().enumerate().filter(|(_, line)| !line.is_empty());
    lines
        .map(|(index, line)| parse(line).ok_or(Damage::Line(index + 1)))
        .collect()
}

/// Writes the text that [`decode_lines`] reads.
pub fn encode_lines(items: impl IntoIterator<Item = impl Display>) -> Vec<u8> {
    let lines = Vec::from_iter(items.into_iter().map(|item| item.to_string()));
    (lines.join("\n") + "\n").into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NUMBERS: Document<Vec<u32>, SetAside> = Document {
        declaration: Declaration {
            name: "numbers",
            backup: Backup::Never,
            is_replicated: false,
            has_id: false,
            risk: "numbers are forgotten",
        },
        format: Format {
            decode: |bytes| decode_lines(bytes, |line| line.parse().ok()),
            encode: |numbers| encode_lines(numbers),
        },
        on_damage: SetAside,
    };

    #[test]
    fn empty_list_differs_from_an_empty_file_which_is_kept() {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path();
        for numbers in [vec![], vec![1, 20]] {
            NUMBERS.write(data, &numbers).unwrap();
            assert_eq!(NUMBERS.read(data), Some(numbers));
        }

        for (damaged, kept) in [("", "old"), ("1\n2", "old.2"), ("1\na\n", "old.3")] {
            fs::write(NUMBERS.path(data), damaged).unwrap();
            assert_eq!(NUMBERS.read(data), None);
            let kept = NUMBERS.path(data).with_added_extension(kept);
            assert_eq!(fs::read_to_string(kept).unwrap(), damaged);
        }
    }
}
