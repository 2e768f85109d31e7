//! The archive of a backup: a `tar` file with gzip, whose first entry is the [`Manifest`].
//!
//! The checksum of gzip shows damage, and the numbers in the manifest show missing files. Reading writes only regular
//! files and folders, only with names that a backup can have, and no more bytes than the manifest announces.

use std::cell::Cell;
use std::fmt;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, BufWriter, Read, Write};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context as _, Result, bail, ensure};
use cleave_common::file_head;
use cleave_protocol::file_kind::{BACKUP_MANIFEST, FileKind, GZIP};
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use serde::{Deserialize, Serialize};
use tar::{Archive, Builder, Entry, EntryType, Header};
use walkdir::os::unix::MetadataExt as _;
use walkdir::{DirEntry, WalkDir};

use super::{DATA_FOLDERS, DATABASES_FOLDER, OBJECTS, Progress, TemporaryFolder, is_backed_up};

/// Latest version of the format. A backup without files and databases of handlers has version 1, which older releases
/// can restore.
const FORMAT: u32 = 2;
const MANIFEST_BYTES_MAX: u64 = 1 << 20;
/// Maximum size of the headers before a file, which are kept in memory.
const HEADER_BYTES_MAX: u64 = 64 << 10;
const BUFFER_BYTES: usize = 256 << 10;
const DAMAGED: &str = "the backup is damaged or incomplete; use another one";

/// Description of a backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Manifest {
    pub format: u32,
    /// Version of Cleave that has made it.
    pub release: String,
    /// Identifies the node, by a hash of its certificate authority. Absent in backups of earlier versions.
    pub node: Option<String>,
    /// Moment that the backup shows.
    pub created_unix_ms: u64,
    #[serde(flatten)]
    pub content: Content,
    /// Servers with further data of the node. Absent if the node has only run with versions that do not record them.
    pub servers: Option<Vec<String>>,
    /// What it should have and lacks.
    pub gaps: Vec<Gap>,
}

/// Something that was lost or damaged when a backup was made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    pub name: String,
    pub reason: String,
    /// True if the data may be back, which the node cannot tell.
    #[serde(default)]
    pub is_uncertain: bool,
}

impl Gap {
    pub(super) fn new(name: &str, reason: String) -> Self {
        Self {
            name: name.to_owned(),
            reason,
            is_uncertain: false,
        }
    }
}

/// Continues a sentence whose subject is the backup.
impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = if self.is_uncertain { "may lack" } else { "lacks" };
        write!(f, "{verb} {}: {}", self.name, self.reason)
    }
}

/// Numbers of the files in a backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Content {
    pub files: u64,
    /// Size of all files without compression.
    pub bytes: u64,
    pub handlers: u64,
    pub objects: u64,
    /// True if it has the databases of queues and state, and of traces.
    pub has_queues: bool,
    pub has_traces: bool,
}

impl Content {
    fn add(&mut self, name: &Path, bytes: u64) {
        self.files += 1;
        self.bytes = self.bytes.saturating_add(bytes);
        let is_component = name
            .to_str()
            .and_then(cleave_protocol::name::file_name::wasm_stem)
            .is_some();
        self.handlers += u64::from(name.starts_with("handlers") && is_component);
        self.objects += u64::from(name.starts_with(OBJECTS));
        self.has_queues |= name == "queue.db";
        self.has_traces |= name == "traces.db";
    }
}

/// A folder, and the name that it has in the archive.
pub(super) type Source<'a> = (&'a Path, &'a str);

/// Calls a function with each folder and regular file, and with its name in the archive.
fn walk(sources: &[Source<'_>], call: &mut dyn FnMut(&DirEntry, PathBuf) -> Result<()>) -> Result<()> {
    for (folder, name) in sources {
        for entry in WalkDir::new(folder).min_depth(1) {
            let entry = entry?;
            if entry.file_type().is_dir() || entry.file_type().is_file() {
                call(&entry, Path::new(name).join(entry.path().strip_prefix(folder)?))?;
            }
        }
    }
    Ok(())
}

impl Manifest {
    /// Describes the files in these folders.
    pub(super) fn new(
        sources: &[Source<'_>],
        node: String,
        created_unix_ms: u64,
        servers: Option<Vec<String>>,
        gaps: Vec<Gap>,
    ) -> Result<Self> {
        let mut content = Content::default();
        let mut format = 1;
        walk(sources, &mut |entry, name| {
            if name.starts_with(DATA_FOLDERS) || name.starts_with(DATABASES_FOLDER) {
                format = FORMAT;
            }
            if entry.file_type().is_file() {
                content.add(&name, entry.metadata()?.len());
            }
            Ok(())
        })?;
        Ok(Self {
            format,
            release: env!("CARGO_PKG_VERSION").to_owned(),
            node: Some(node),
            created_unix_ms,
            content,
            servers,
            gaps,
        })
    }
}

/// Writes an archive of folders whose files do not change.
pub(super) fn write(
    output: &mut dyn Write,
    manifest: &Manifest,
    sources: &[Source<'_>],
    progress: &mut dyn Progress,
) -> Result<()> {
    let output = BufWriter::with_capacity(BUFFER_BYTES, output);
    let mut archive = Builder::new(GzEncoder::new(output, Compression::fast()));
    let json = serde_json::to_vec_pretty(manifest)?;
    let mut first = header(Some(json.len() as u64), manifest.created_unix_ms / 1_000);
    archive.append_data(&mut first, BACKUP_MANIFEST, json.as_slice())?;
    walk(sources, &mut |entry, name| {
        let metadata = entry.metadata()?;
        let bytes = metadata.is_file().then_some(metadata.len());
        let mut header = header(bytes, metadata.mtime().max(0).unsigned_abs());
        let Some(bytes) = bytes else {
            return Ok(archive.append_data(&mut header, name, io::empty())?);
        };
        let mut file = File::open(entry.path())?.take(bytes);
        archive.append_data(&mut header, &name, Counted(&mut file, &mut *progress))?;
        ensure!(
            file.limit() == 0,
            "another program has changed `{}`",
            name.display()
        );
        Ok(())
    })?;
    Ok(archive.into_inner()?.finish()?.flush()?)
}

/// Returns the header of a file with this size, or of a folder.
fn header(bytes: Option<u64>, modified_s: u64) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(if bytes.is_some() { EntryType::Regular } else { EntryType::Directory });
    header.set_mode(if bytes.is_some() { 0o600 } else { 0o700 });
    header.set_size(bytes.unwrap_or(0));
    header.set_mtime(modified_s);
    header.set_uid(0);
    header.set_gid(0);
    header
}

/// Unpacks an archive into an empty folder. Fails unless the archive is complete.
pub(super) fn unpack(
    input: &mut dyn Read,
    folder: &TemporaryFolder,
    progress: &mut dyn Progress,
) -> Result<Manifest> {
    let (head, input) = file_head::peek(input)?;
    let allowed = Cell::new(HEADER_BYTES_MAX + MANIFEST_BYTES_MAX);
    let mut archive = Archive::new(Limited(GzDecoder::new(input), &allowed));
    let mut entries = archive.entries()?;
    let first = entries.next().and_then(|entry| read_manifest(entry.ok()?));
    let manifest = first.with_context(|| why_no_manifest(&head))?;
    ensure!(
        (1..=FORMAT).contains(&manifest.format),
        "the backup has the format {} of Cleave {}; restore it with that version",
        manifest.format,
        manifest.release
    );
    folder.check_space(manifest.content.bytes)?;
    progress.begin("unpacking", manifest.content.bytes);
    let mut content = Content::default();
    loop {
        allowed.set(HEADER_BYTES_MAX);
        let Some(entry) = entries.next() else { break };
        let mut entry = entry.context(DAMAGED)?;
        let name = checked_name(&entry).context(DAMAGED)?;
        let path = folder.0.join(&name);
        if entry.header().entry_type().is_dir() {
            DirBuilder::new().recursive(true).mode(0o700).create(&path)?;
            continue;
        }
        content.add(&name, entry.size());
        ensure!(content.bytes <= manifest.content.bytes, DAMAGED);
        allowed.set(entry.size());
        let modified = Duration::from_secs(entry.header().mtime().context(DAMAGED)?);
        let unpacked = write_file(&path, &mut Counted(&mut entry, &mut *progress), modified);
        unpacked.map_err(|error| {
            let context = match error.raw_os_error() {
                Some(_) => format!("cannot write `{}`", path.display()),
                None => DAMAGED.to_owned(),
            };
            anyhow::Error::new(error).context(context)
        })?;
    }
    // The checksum follows the last entry.
    io::copy(&mut archive.into_inner(), &mut io::sink()).context(DAMAGED)?;
    ensure!(content == manifest.content, DAMAGED);
    Ok(manifest)
}

/// Reads only the description of a backup. Returns `None` for any other file.
pub(super) fn manifest(input: &mut dyn Read) -> Option<Manifest> {
    let head = GzDecoder::new(input).take(HEADER_BYTES_MAX + MANIFEST_BYTES_MAX);
    read_manifest(Archive::new(head).entries().ok()?.next()?.ok()?)
}

/// Returns the error for a file that does not begin with a manifest.
fn why_no_manifest(head: &[u8]) -> String {
    match FileKind::of(head) {
        Some(FileKind::Backup) if head.starts_with(&GZIP) => DAMAGED.to_owned(),
        // Some browsers decompress what they download.
        Some(FileKind::Backup) => {
            "the backup was decompressed; compress it again with `gzip FILE`".to_owned()
        }
        Some(kind) => kind.instead_of(FileKind::Backup.name()).to_string(),
        None => "it is not a backup of Cleave; `cleave backup` makes one".to_owned(),
    }
}

fn read_manifest(entry: Entry<'_, impl Read>) -> Option<Manifest> {
    let is_manifest = *entry.path_bytes() == *BACKUP_MANIFEST.as_bytes();
    is_manifest.then(|| serde_json::from_reader(io::BufReader::new(entry)).ok())?
}

fn checked_name(entry: &Entry<'_, impl Read>) -> Result<PathBuf> {
    let name = entry.path()?.into_owned();
    let kind = entry.header().entry_type();
    let is_inside = name.components().all(|part| matches!(part, Component::Normal(_)));
    let first = name.iter().next().and_then(|first| first.to_str());
    if !(is_inside && first.is_some_and(is_backed_up) && (kind.is_file() || kind.is_dir())) {
        bail!("it has the unknown entry `{}`", name.display());
    }
    Ok(name)
}

fn write_file(path: &Path, content: &mut dyn Read, modified: Duration) -> io::Result<()> {
    if let Some(folder) = path.parent().filter(|folder| fs::metadata(folder).is_err()) {
        DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    }
    let file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    let mut writer = BufWriter::with_capacity(BUFFER_BYTES, &file);
    io::copy(content, &mut writer)?;
    writer.flush()?;
    file.set_modified(UNIX_EPOCH.checked_add(modified).unwrap_or(UNIX_EPOCH))
}

/// Reports the bytes that are read.
struct Counted<'a, R>(R, &'a mut dyn Progress);

impl<R: Read> Read for Counted<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(buffer)?;
        self.1.advance(count as u64)?;
        Ok(count)
    }
}

/// Reads only as many bytes as are allowed at the moment.
struct Limited<'a, R>(R, &'a Cell<u64>);

impl<R: Read> Read for Limited<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(buffer)?;
        let left = self.1.get().checked_sub(count as u64);
        self.1
            .set(left.ok_or_else(|| io::Error::other("a header is too long"))?);
        Ok(count)
    }
}
