//! Manages the files that the server embeds, in `server/crates/embedded`: the web UI, and the components of the demo shop and
//! of the labs.
//!
//! They are in the repository, so building `cleave` needs no WASM toolchain. `sources.txt` contains a hash of the
//! sources of each part. A part is stale if its sources have changed since.
//! Not here: compiling them (`guests`, `web_ui`).

mod sources;

use std::collections::BTreeMap;
use std::fs;
use std::io::Write as _;
use std::path::PathBuf;

use crate::format::size;
use anyhow::{Context, Result};

use crate::guests::{self, Guest, GuestKind};
use crate::progress::print_detail;
use crate::project::{Project, paths_in, read, write_if_changed};

/// An embedded part of the product.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    Shop,
    Labs,
    Ui,
}

impl Part {
    pub const ALL: [Self; 3] = [Self::Shop, Self::Labs, Self::Ui];

    /// Returns the name of its folder below `server/crates/embedded`, which is also its name in `sources.txt`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Shop => "shop",
            Self::Labs => "labs",
            Self::Ui => "ui",
        }
    }
}

const FOLDER: &str = "server/crates/embedded";
const SOURCES: &str = "server/crates/embedded/sources.txt";
const BROTLI: &str = ".br";

/// Returns the parts whose sources have changed since they were built.
pub fn stale(project: &Project) -> Result<Vec<Part>> {
    let recorded = recorded(project);
    let mut stale = Vec::new();
    for part in Part::ALL {
        if recorded.get(part.name()) != Some(&sources::hash(&project.root, part)?) {
            stale.push(part);
        }
    }
    Ok(stale)
}

/// Records that a part was built from the current sources.
pub fn record(project: &Project, part: Part) -> Result<()> {
    let mut recorded = recorded(project);
    recorded.insert(part.name().to_owned(), sources::hash(&project.root, part)?);
    let lines: String = recorded
        .iter()
        .map(|(name, hash)| format!("{name} {hash}\n"))
        .collect();
    write_if_changed(&project.root.join(SOURCES), lines.as_bytes())?;
    Ok(())
}

fn recorded(project: &Project) -> BTreeMap<String, String> {
    let text = fs::read_to_string(project.root.join(SOURCES)).unwrap_or_default();
    let lines = text.lines().filter_map(|line| line.split_once(' '));
    lines
        .map(|(name, hash)| (name.to_owned(), hash.to_owned()))
        .collect()
}

fn folder(project: &Project, part: Part) -> PathBuf {
    project.root.join(FOLDER).join(part.name())
}

/// Replaces the embedded components of a part.
pub fn store(project: &Project, part: Part, guests: &[Guest]) -> Result<()> {
    let folder = folder(project, part);
    fs::create_dir_all(&folder).with_context(|| format!("create {}", folder.display()))?;
    let mut bytes = 0;
    for guest in guests {
        let compressed = compress(&read(&guest.component)?)?;
        bytes += compressed.len();
        write_if_changed(&folder.join(file_name(&guest.name)), &compressed)?;
    }
    for path in paths_in(&folder)? {
        if !guests.iter().any(|guest| path.ends_with(file_name(&guest.name))) {
            fs::remove_file(&path).with_context(|| format!("remove {}", path.display()))?;
        }
    }
    print_detail(&format!("{FOLDER}/{}: {}", part.name(), size(bytes as u64)));
    record(project, part)
}

/// Copies the embedded components of a part to the folder of built components of their kind.
pub fn unpack(project: &Project, part: Part, kind: GuestKind) -> Result<Vec<Guest>> {
    let to = guests::folder(project, kind);
    let mut guests = Vec::new();
    for path in paths_in(&folder(project, part))? {
        let compressed = read(&path)?;
        let mut bytes = Vec::new();
        brotli::BrotliDecompress(&mut compressed.as_slice(), &mut bytes)
            .with_context(|| format!("decompress {}", path.display()))?;
        let file = path
            .file_name()
            .context("read a component's name")?
            .to_string_lossy();
        let name = file.trim_end_matches(BROTLI).trim_end_matches(".wasm").to_owned();
        let component = to.join(format!("{name}.wasm"));
        write_if_changed(&component, &bytes)?;
        guests.push(Guest {
            name,
            kind,
            component,
        });
    }
    print_detail(&format!(
        "{} components in {}",
        guests.len(),
        project.relative(&to)
    ));
    Ok(guests)
}

fn file_name(handler: &str) -> String {
    format!("{handler}.wasm{BROTLI}")
}

fn compress(bytes: &[u8]) -> Result<Vec<u8>> {
    const BUFFER_BYTES: usize = 64 * 1024;
    const QUALITY: u32 = 11;
    const WINDOW_BITS: u32 = 22;
    let mut compressed = Vec::new();
    let mut writer = brotli::CompressorWriter::new(&mut compressed, BUFFER_BYTES, QUALITY, WINDOW_BITS);
    writer.write_all(bytes).context("compress a component")?;
    drop(writer);
    Ok(compressed)
}
