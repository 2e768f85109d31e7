//! `FunctionCache`: the machine code of single functions, so that an interpreter or a rebuild is compiled only once.
//!
//! Cranelift chooses the key: a hash of the function's intermediate code, the target and the flags. The key does not cover
//! the position of the function in its file, nor the version of Cranelift, which Cranelift checks in the value.
//!
//! A compilation writes the functions that it did not find to one new *pack*, and nobody changes that file later:
//!
//! | part | content |
//! |---|---|
//! | records | for each function, the BLAKE3 hash of its key and its code, then the code |
//! | index | for each record, its key and its length |
//! | footer | the BLAKE3 hash of the index, and the number of records |
//!
//! Numbers have four bytes, little-endian. Only the indexes are in memory. Each record is verified when it is read. No error
//! leaves this module: a function that cannot be read is compiled, and one that cannot be written is not kept.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::fs::{self, File};
use std::io::{self, BufWriter, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::SystemTime;

use blake3::OUT_LEN as HASH_BYTES;
use cleave_common::atomic_file;
use parking_lot::Mutex;
use rustix::process::{Resource, getrlimit};
use wasmtime::CacheStore;

use super::code_cleanup::is_hex;

/// The size of a component's code from which it uses the cache. Smaller ones compile too fast to repay reading the indexes.
pub(crate) const CACHED_CODE_BYTES_MIN: u64 = 256 << 10;
/// The maximum size of all complete packs. Beyond it, the least recently used ones are deleted.
const PACKS_BYTES_MAX: u64 = 512 << 20;
/// The same limit for their number. A compilation has them all open.
const PACKS_MAX: usize = 64;
/// The most functions that a compilation can find, and the most that it adds. This limits its memory to about 50 MiB.
const FUNCTIONS_MAX: usize = 200_000;
/// A new pack takes at most one of so many parts of the free disk, because the compiled component needs the space more.
const FREE_SPACE_PARTS: u64 = 4;
const PACK_SUFFIX: &str = ".pack";
const KEY_BYTES: usize = 32;
/// The size of an entry of the index, and of the footer: a key or a hash, and a number.
const ENTRY_BYTES: usize = KEY_BYTES + size_of::<u32>();

type Key = [u8; KEY_BYTES];

/// The cache as one compilation sees it. Its threads read without a lock.
#[derive(Debug)]
pub(crate) struct FunctionCache {
    directory: PathBuf,
    bytes_max: u64,
    packs: Vec<Pack>,
    places: HashMap<Key, Place>,
    /// `None` if the disk cannot be written.
    new_pack: Mutex<Option<NewPack>>,
}

/// A complete pack. It stays readable if another compilation deletes it.
#[derive(Debug)]
struct Pack {
    path: PathBuf,
    file: File,
    hits: AtomicUsize,
}

/// The position of a record.
#[derive(Debug)]
struct Place {
    pack: usize,
    offset: u64,
    length: u32,
}

impl FunctionCache {
    /// Reads the indexes in a directory, which is created if its parent exists.
    pub(crate) fn open(directory: &Path) -> Self {
        Self::with_limit(directory, PACKS_BYTES_MAX)
    }

    fn with_limit(directory: &Path, bytes_max: u64) -> Self {
        let _ = fs::DirBuilder::new().mode(0o700).create(directory);
        let mut cache = Self {
            directory: directory.to_owned(),
            bytes_max,
            packs: Vec::new(),
            places: HashMap::new(),
            new_pack: Mutex::new(None),
        };

        for (path, _) in list_packs(directory) {
            let Ok(file) = File::open(&path) else { continue };
            match read_index(&file) {
                Some(index) => cache.add_pack(path, file, &index),
                // Without the lock of a writer, it is damaged, or its compiler was killed.
                None if file.try_lock().is_ok() => drop(fs::remove_file(path)),
                None => {}
            }
        }

        cache.new_pack = Mutex::new(NewPack::create(directory, bytes_max).ok());
        cache
    }

    fn add_pack(&mut self, path: PathBuf, file: File, index: &[u8]) {
        let (entries, _) = index.as_chunks::<ENTRY_BYTES>();
        if self.packs.len() == PACKS_MAX || self.places.len() + entries.len() > FUNCTIONS_MAX {
            return;
        }

        let pack = self.packs.len();
        let mut offset = 0;
        for (key, length) in entries.iter().map(decode_entry) {
            self.places.entry(key).or_insert(Place { pack, offset, length });
            offset += u64::from(length);
        }
        let hits = AtomicUsize::new(0);
        self.packs.push(Pack { path, file, hits });
    }

    /// Completes the new pack, marks the packs that were used, and deletes those beyond the limits.
    pub(crate) fn finish(&self, now: SystemTime) {
        if let Some(pack) = self.new_pack.lock().take() {
            pack.finish(now);
        }
        for pack in &self.packs {
            if pack.hits.load(Ordering::Relaxed) > 0 {
                let _ = pack.file.set_modified(now);
            }
        }

        let mut total_bytes = 0;
        for (position, (path, bytes)) in list_packs(&self.directory).into_iter().enumerate() {
            total_bytes += bytes;
            if position >= PACKS_MAX || total_bytes > self.bytes_max {
                let _ = fs::remove_file(path);
            }
        }
    }
}

impl CacheStore for FunctionCache {
    fn get(&self, key: &[u8]) -> Option<Cow<'_, [u8]>> {
        let place = self.places.get(key)?;
        let pack = &self.packs[place.pack];
        let mut record = read_at(&pack.file, place.offset, place.length as usize)?;

        let (hash, code) = record.split_first_chunk::<HASH_BYTES>()?;
        if hash_record(key, code) != *hash {
            return None;
        }
        pack.hits.fetch_add(1, Ordering::Relaxed);
        record.drain(..HASH_BYTES);
        Some(Cow::Owned(record))
    }

    fn insert(&self, key: &[u8], code: Vec<u8>) -> bool {
        let Ok(key) = Key::try_from(key) else {
            return false;
        };
        // A known function was compiled, so its pack is damaged or from another Cranelift. It would hide the new record.
        if let Some(place) = self.places.get(&key) {
            let _ = fs::remove_file(&self.packs[place.pack].path);
        }

        let hash = hash_record(&key, &code);
        let mut new_pack = self.new_pack.lock();
        let appended = new_pack.as_mut().map(|pack| pack.append(key, hash, &code));
        appended.unwrap_or(Ok(false)).unwrap_or_else(|_| {
            *new_pack = None;
            false
        })
    }
}

/// A pack that is being written. Its file is locked, and is deleted on drop unless it is complete.
#[derive(Debug)]
struct NewPack {
    path: PathBuf,
    writer: BufWriter<File>,
    index: Vec<u8>,
    /// A component can have equal functions.
    keys: HashSet<Key>,
    bytes_left: u64,
    is_complete: bool,
}

impl NewPack {
    fn create(directory: &Path, bytes_max: u64) -> io::Result<Self> {
        let disk = rustix::fs::statvfs(directory)?;
        let bytes_max = bytes_max.min(disk.f_bavail.saturating_mul(disk.f_frsize) / FREE_SPACE_PARTS);
        // A write beyond `ulimit -f` would kill the compiler.
        let bytes_max = bytes_max.min(getrlimit(Resource::Fsize).current.unwrap_or(u64::MAX));

        let path = directory.join(format!("{:016x}{PACK_SUFFIX}", rand::random::<u64>()));
        let file = atomic_file::create_private(&path)?;
        // Without the lock, another compilation may delete the pack, which only costs time.
        let _ = file.try_lock();
        Ok(Self {
            path,
            writer: BufWriter::with_capacity(256 << 10, file),
            index: Vec::new(),
            keys: HashSet::new(),
            bytes_left: bytes_max.saturating_sub(ENTRY_BYTES as u64),
            is_complete: false,
        })
    }

    /// Appends a record. Returns false if the pack has this function already, or has no room for it.
    fn append(&mut self, key: Key, hash: blake3::Hash, code: &[u8]) -> io::Result<bool> {
        let length = HASH_BYTES + code.len();
        let Some(bytes_left) = self.bytes_left.checked_sub((length + ENTRY_BYTES) as u64) else {
            return Ok(false);
        };
        if self.keys.len() == FUNCTIONS_MAX || !self.keys.insert(key) {
            return Ok(false);
        }

        self.bytes_left = bytes_left;
        self.writer.write_all(hash.as_bytes())?;
        self.writer.write_all(code)?;
        self.index.extend(encode_entry(key, length));
        Ok(true)
    }

    /// Writes the index and the footer. There is no `fsync`, because readers notice what a crash has lost.
    fn finish(mut self, now: SystemTime) {
        let footer = encode_entry(blake3::hash(&self.index).into(), self.keys.len());
        self.index.extend(footer);

        let written = self
            .writer
            .write_all(&self.index)
            .and_then(|()| self.writer.flush());
        self.is_complete = written.is_ok() && !self.keys.is_empty();
        let _ = self.writer.get_ref().set_modified(now);
    }
}

impl Drop for NewPack {
    fn drop(&mut self) {
        if !self.is_complete {
            let _ = fs::remove_file(&self.path);
        }
    }
}

/// Returns the paths and sizes of the packs, the most recently used first. Of those used together, the largest is first.
fn list_packs(directory: &Path) -> Vec<(PathBuf, u64)> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let packs = entries.filter_map(|entry| {
        let is_pack = is_hex(entry.file_name().to_str()?.strip_suffix(PACK_SUFFIX)?, 16);
        let metadata = entry.metadata().ok().filter(|_| is_pack)?;
        Some((metadata.modified().ok()?, metadata.len(), entry.path()))
    });

    let mut packs: Vec<_> = packs.collect();
    packs.sort_by_key(|&(used, bytes, _)| Reverse((used, bytes)));
    packs.into_iter().map(|(_, bytes, path)| (path, bytes)).collect()
}

/// Returns the index of a pack, if that is complete and undamaged.
fn read_index(file: &File) -> Option<Vec<u8>> {
    let footer_offset = file.metadata().ok()?.len().checked_sub(ENTRY_BYTES as u64)?;
    let (hash, count) = decode_entry(read_at(file, footer_offset, ENTRY_BYTES)?.first_chunk()?);
    if count as usize > FUNCTIONS_MAX {
        return None;
    }

    let length = count as usize * ENTRY_BYTES;
    let index = read_at(file, footer_offset.checked_sub(length as u64)?, length)?;
    (blake3::hash(&index) == hash).then_some(index)
}

fn read_at(file: &File, offset: u64, length: usize) -> Option<Vec<u8>> {
    let mut bytes = vec![0; length];
    file.read_exact_at(&mut bytes, offset).ok()?;
    Some(bytes)
}

/// The hash includes the key, so that a record is never taken for that of another function.
fn hash_record(key: &[u8], code: &[u8]) -> blake3::Hash {
    blake3::Hasher::new().update(key).update(code).finalize()
}

/// The limits of a pack keep each number below 2³².
fn encode_entry(key: Key, number: usize) -> impl Iterator<Item = u8> {
    key.into_iter().chain((number as u32).to_le_bytes())
}

fn decode_entry(entry: &[u8; ENTRY_BYTES]) -> (Key, u32) {
    let [key @ .., a, b, c, d] = *entry;
    (key, u32::from_le_bytes([a, b, c, d]))
}

#[cfg(test)]
mod tests;
