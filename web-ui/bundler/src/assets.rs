//! Asset files of the UI, as the server embeds them.
//!
//! Names below `assets/` contain a hash of the file's content. The output folder holds each file once: as `PATH.br`, or
//! as `PATH` if Brotli does not help.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;

use anyhow::{Context, Result};

/// Page that the server returns for every address of the UI.
pub const DOCUMENT: &str = "index.html";

/// File extension of compressed files.
const COMPRESSED: &str = ".br";
/// Maximum size of a compressed file, in percent of the original. Fonts and images exceed it and stay uncompressed.
const COMPRESSED_PERCENT_MAX: usize = 95;

/// File contents by path below the output folder, with `/` as the separator.
pub type Files = BTreeMap<String, Vec<u8>>;

/// Adds a file under a name that contains its hash. Returns its path.
pub fn add_asset(files: &mut Files, name: &str, bytes: Vec<u8>) -> String {
    let (stem, extension) = name.rsplit_once('.').unwrap_or((name, "bin"));
    let path = format!("assets/{stem}-{:016x}.{extension}", fnv1a(&bytes));
    files.insert(path.clone(), bytes);
    path
}

/// Returns the file name of an asset path. Scripts import each other by it.
pub fn file_name(path: &str) -> &str {
    path.trim_start_matches("assets/")
}

/// Compresses the files. A file stays as it is if that saves too little.
pub fn compress(files: &Files) -> Result<Files> {
    files
        .iter()
        .map(|(path, bytes)| {
            let compressed = brotli(bytes).with_context(|| format!("compress {path}"))?;
            let helps = compressed.len() * 100 <= bytes.len() * COMPRESSED_PERCENT_MAX;
            Ok(if helps {
                (format!("{path}{COMPRESSED}"), compressed)
            } else {
                (path.clone(), bytes.clone())
            })
        })
        .collect()
}

fn brotli(bytes: &[u8]) -> Result<Vec<u8>> {
    const QUALITY: u32 = 11;
    const WINDOW_BITS: u32 = 22;
    const BUFFER_BYTES: usize = 64 * 1024;
    let mut compressed = Vec::new();
    let mut writer = brotli::CompressorWriter::new(&mut compressed, BUFFER_BYTES, QUALITY, WINDOW_BITS);
    writer.write_all(bytes)?;
    // Dropping the writer finishes the stream.
    drop(writer);
    Ok(compressed)
}

/// Returns true if the folder contains only files that [`write`] may have created.
pub fn may_be_replaced(output: &Path) -> Result<bool> {
    let is_ours = |path: &String| path.starts_with("assets/") || path.starts_with(DOCUMENT);
    Ok(list(output)?.iter().all(is_ours))
}

/// Makes the folder hold exactly these files. Unchanged files keep their modification time.
pub fn write(output: &Path, files: &Files) -> Result<()> {
    for (path, bytes) in files {
        write_if_changed(&output.join(path), bytes)?;
    }
    for path in list(output)? {
        if !files.contains_key(&path) {
            let path = output.join(path);
            std::fs::remove_file(&path).with_context(|| format!("remove {}", path.display()))?;
        }
    }
    Ok(())
}

fn write_if_changed(path: &Path, bytes: &[u8]) -> Result<()> {
    if std::fs::read(path).is_ok_and(|present| present == bytes) {
        return Ok(());
    }
    if let Some(folder) = path.parent() {
        std::fs::create_dir_all(folder).with_context(|| format!("create {}", folder.display()))?;
    }
    // Renames into place, so that a reader sees the old or the new file, never a part of it.
    let mut partial = path.as_os_str().to_owned();
    partial.push(".partial");
    std::fs::write(&partial, bytes).with_context(|| format!("write {}", path.display()))?;
    std::fs::rename(&partial, path).with_context(|| format!("rename {} into place", path.display()))
}

/// Returns the paths of all files below a folder. Returns an empty list if the folder does not exist.
fn list(folder: &Path) -> Result<Vec<String>> {
    let mut paths = Vec::new();
    if folder.exists() {
        list_below(folder, "", &mut paths)?;
    }
    Ok(paths)
}

fn list_below(folder: &Path, prefix: &str, paths: &mut Vec<String>) -> Result<()> {
    let entries = std::fs::read_dir(folder).with_context(|| format!("list {}", folder.display()))?;
    for entry in entries {
        let entry = entry.with_context(|| format!("list {}", folder.display()))?;
        let path = format!("{prefix}{}", entry.file_name().to_string_lossy());
        if entry.file_type()?.is_dir() {
            list_below(&entry.path(), &format!("{path}/"), paths)?
        } else {
            paths.push(path)
        }
    }
    Ok(())
}

pub fn read(path: &Path) -> Result<Vec<u8>> {
    std::fs::read(path).with_context(|| format!("read {}", path.display()))
}

pub fn read_text(path: &Path) -> Result<String> {
    String::from_utf8(read(path)?).with_context(|| format!("read {} as UTF-8", path.display()))
}

/// Returns the FNV-1a hash. It only has to change when the content changes.
fn fnv1a(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn asset_names_carry_a_hash_of_their_content() {
        assert_eq!(fnv1a(b""), 0xcbf2_9ce4_8422_2325);
        assert_eq!(fnv1a(b"foobar"), 0x8594_4171_f739_67e8);
        let mut files = Files::new();
        let one = add_asset(&mut files, "app.js", b"one".to_vec());
        let two = add_asset(&mut files, "app.js", b"two".to_vec());
        assert!(one.starts_with("assets/app-") && one.ends_with(".js"), "{one}");
        assert_ne!(one, two);
    }

    #[test]
    fn stores_each_file_once_and_compressed() {
        let files = Files::from([
            ("a.css".to_owned(), vec![b'a'; 1000]),
            ("tiny".to_owned(), vec![7]),
        ]);
        let compressed = compress(&files).unwrap();
        assert_eq!(compressed.keys().collect::<Vec<_>>(), ["a.css.br", "tiny"]);
        assert_eq!(compressed["tiny"], [7]);
        let mut plain = Vec::new();
        brotli::BrotliDecompress(&mut compressed["a.css.br"].as_slice(), &mut plain).unwrap();
        assert_eq!(plain, files["a.css"]);
    }

    #[test]
    fn removes_stale_files_and_keeps_unchanged_ones() {
        let folder = tempfile::tempdir().unwrap();
        let output = folder.path().join("ui");
        assert!(may_be_replaced(&output).unwrap());
        let old = Files::from([
            ("assets/a.js".to_owned(), vec![1]),
            ("assets/b.js".to_owned(), vec![2]),
            ("index.html.br".to_owned(), vec![3]),
        ]);
        write(&output, &old).unwrap();
        assert!(may_be_replaced(&output).unwrap());
        let written = |path: &str| std::fs::metadata(output.join(path)).unwrap().modified().unwrap();
        let before = written("assets/b.js");
        let new = Files::from([
            ("assets/b.js".to_owned(), vec![2]),
            ("index.html.br".to_owned(), vec![4]),
        ]);
        write(&output, &new).unwrap();
        let mut present = list(&output).unwrap();
        present.sort();
        assert_eq!(present, ["assets/b.js", "index.html.br"]);
        assert_eq!(std::fs::read(output.join("index.html.br")).unwrap(), [4]);
        assert_eq!(written("assets/b.js"), before);
    }
}
