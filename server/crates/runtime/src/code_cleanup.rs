//! Removes compiled code of replaced versions, with everything that is stored beside it.
//!
//! The most recently used versions are kept, so that a rollback does not have to compile again. The modification time
//! of a file is the time at which its version was last in use.

use std::collections::HashSet;
use std::fs::{self, DirEntry, File};
use std::io;
use std::time::{Duration, SystemTime};

use cleave_common::temporary;

use super::cache::CodeCache;
use super::component_store::COMPONENT_SUFFIX;
use super::files::unpacked::{self, FILES_SUFFIX};
use super::markers::Marker;

/// The age after which a temporary file is stale, because its writer was killed.
const STALE_TEMP_FILE_AGE: Duration = Duration::from_secs(60 * 60);

/// Returns true for the name of a file or folder of a version, which begins with its content hash, and for the hidden names
/// that these have while they are written or removed. Nothing else is ever removed.
pub fn is_own_name(name: &str) -> bool {
    let first = name.split(['-', '.']).next();
    first.is_some_and(|hash| is_hex(hash, 2 * blake3::OUT_LEN)) || temporary::is_name(name)
}

/// Returns true for a number that is written with so many hexadecimal digits.
pub(crate) fn is_hex(text: &str, digits: usize) -> bool {
    text.len() == digits && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// Removes the code of unused versions, except the `keep` most recently used ones. Returns the number of removed files.
pub(super) fn remove_unused(
    cache: &CodeCache,
    in_use: &HashSet<String>,
    keep: usize,
    now: SystemTime,
) -> io::Result<usize> {
    let mut removed = 0;
    let mut former = Vec::new();
    for entry in fs::read_dir(cache.directory())? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if !is_own_name(&name) {
            continue;
        }
        let used = entry
            .metadata()
            .and_then(|metadata| metadata.modified())
            .unwrap_or(now);
        if temporary::is_name(&name) {
            let is_left = now
                .duration_since(used)
                .is_ok_and(|since| since > STALE_TEMP_FILE_AGE);
            removed += usize::from(is_left && try_remove(&entry));
            continue;
        }
        let hash = name.split(['-', '.']).next().unwrap_or_default().to_owned();
        // Markers, components and their folders do not depend on the engine.
        let is_current = Marker::ALL
            .iter()
            .any(|marker| name.ends_with(marker.extension()))
            || name.ends_with(COMPONENT_SUFFIX)
            || name.ends_with(FILES_SUFFIX)
            || cache.is_compatible(&name);
        if is_current && in_use.contains(&hash) {
            // If the time cannot be set, this code may be removed too early once it is unused.
            let _ = File::open(entry.path()).and_then(|file| file.set_modified(now));
        } else {
            former.push((used, hash, entry));
        }
    }
    former.sort_by_key(|(used, ..)| std::cmp::Reverse(*used));
    let mut last = HashSet::new();
    for (_, hash, _) in &former {
        if last.len() < keep {
            last.insert(hash.clone());
        }
    }
    // A child may still finish calls of a replaced version.
    let running = former
        .iter()
        .filter(|(.., entry)| unpacked::is_in_use(&entry.path()));
    last.extend(running.map(|(_, hash, _)| hash.clone()));
    // Folders go last, because code without them would count as complete.
    former.sort_by_key(|(.., entry)| entry.path().is_dir());
    for (.., entry) in former.iter().filter(|(_, hash, _)| !last.contains(hash)) {
        removed += usize::from(try_remove(entry));
    }
    Ok(removed)
}

/// Removes a file or directory. Processes that have mapped a file are not affected.
fn try_remove(entry: &DirEntry) -> bool {
    let path = entry.path();
    if !path.is_dir() {
        return fs::remove_file(path).is_ok();
    }
    // Renamed first, so that a part of a directory is never taken for the whole.
    temporary::path_in(&path.with_file_name("."))
        .is_ok_and(|hidden| fs::rename(path, &hidden).is_ok() && fs::remove_dir_all(&hidden).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::{EngineKind, Executor};

    #[test]
    fn keeps_recently_used_versions() {
        let directory = tempfile::tempdir().unwrap();
        let executor = Executor::new(EngineKind::Sync).unwrap();
        let cache = CodeCache::open(&directory.path().join("code"), executor.engine()).unwrap();
        let component =
            wasmtime::component::Component::new(executor.engine(), wat::parse_str("(component)").unwrap())
                .unwrap();
        let path = |name: &str| cache.directory().join(name);
        // Whole seconds, which every file system can store.
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_800_000_000);
        let hashes = ["a", "b", "c", "d", "e"].map(|digit| digit.repeat(64));
        for (age, hash) in hashes.iter().enumerate() {
            assert!(
                cache.store_or_keep_in_memory(hash, &component).is_none(),
                "the code is written to disk"
            );
            fs::write(path(&format!("{hash}.reuse")), b"").unwrap();
            fs::write(path(&format!("{hash}{COMPONENT_SUFFIX}")), b"").unwrap();
            let used = now - Duration::from_secs(60 * (1 + age as u64));
            for file in fs::read_dir(cache.directory()).unwrap().flatten() {
                if file.file_name().to_string_lossy().starts_with(hash.as_str()) {
                    File::open(file.path()).unwrap().set_modified(used).unwrap();
                }
            }
        }
        let unfinished = ".cleave-0123456789ab.tmp".to_owned();
        let of_other_engine = format!("{}-0123456789abcdef.cwasm", hashes[4]);
        let old = now - Duration::from_secs(60 * 60 * 2);
        for (name, modified) in [(&unfinished, now), (&of_other_engine, old)] {
            File::create(path(name)).unwrap().set_modified(modified).unwrap();
        }

        let in_use = HashSet::from([hashes[4].clone()]);
        assert_eq!(remove_unused(&cache, &in_use, 2, now).unwrap(), 7);
        let is_cached = |hash: &String| cache.has(hash) && path(&format!("{hash}.reuse")).exists();
        assert_eq!(hashes.each_ref().map(is_cached), [true, true, false, false, true]);
        assert!(path(&unfinished).exists());
        // The version that was in use is now the most recent of the unused ones.
        assert_eq!(remove_unused(&cache, &HashSet::new(), 1, now).unwrap(), 6);
        assert_eq!(
            hashes.each_ref().map(is_cached),
            [false, false, false, false, true]
        );
    }
}
