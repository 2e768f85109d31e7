//! `FileKind`: tells from its first bytes what a file is, so that one in the wrong place can be named.
//!
//! Names of files play no part. A kind is reported only for signs that other formats do not have, and a doubtful file has
//! none. This is no validation: the reader of each kind decides whether a file works.

#[cfg(test)]
mod tests;
mod text;

use std::io::Read;

use flate2::bufread::GzDecoder;

/// Number of bytes at the beginning of a file that decide its kind.
pub const HEAD_BYTES: usize = 64 << 10;

/// Name of the first entry in the archive of a backup.
pub const BACKUP_MANIFEST: &str = "cleave-backup.json";

/// First bytes of a gzip file.
pub const GZIP: [u8; 2] = [0x1f, 0x8b];

/// Byte with which Wasmtime marks its ELF files, in the place of an operating system.
const WASMTIME_ABI: u8 = 200;

/// First bytes of zip, zstd, xz and 7z.
const ARCHIVES: [&[u8]; 4] = [
    b"PK\x03\x04",
    b"\x28\xb5\x2f\xfd",
    b"\xfd7zXZ\0",
    b"7z\xbc\xaf\x27\x1c",
];

/// First bytes of PNG, JPEG, GIF and TIFF.
const PICTURES: [&[u8]; 6] = [
    b"\x89PNG\r\n",
    b"\xff\xd8\xff",
    b"GIF87a",
    b"GIF89a",
    b"II*\0",
    b"MM\0*",
];

/// What a file is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileKind {
    Component,
    CoreModule,
    WasmText,
    /// The result of `wasmtime compile`.
    Precompiled,
    /// A program or library for Linux, macOS or Windows.
    NativeCode,
    LfsPointer,
    Html,
    Archive,
    /// One compressed file that is neither a backup nor traces, which Cleave reads compressed.
    Gzip,
    Backup,
    Sqlite,
    Traces,
    /// HAR, or commands of `curl`.
    Recording,
    Scenario,
    /// `cleave.toml`, or a placement.
    Config,
    SpinManifest,
    Proto,
    Wit,
    Picture,
    Pdf,
}

/// A file of another kind than its place needs.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}; {remedy}")]
pub struct WrongFile {
    /// What the file is, and what it should be.
    pub reason: String,
    /// The command that takes it, or the way to the right file.
    pub remedy: &'static str,
}

impl FileKind {
    /// Returns the kind of a file. Only the first [`HEAD_BYTES`] count.
    pub fn of(file: &[u8]) -> Option<Self> {
        let head = file.get(..HEAD_BYTES).unwrap_or(file);
        if !head.starts_with(&GZIP) {
            return Self::of_uncompressed(head);
        }

        let mut content = Vec::new();
        // The stream is usually cut off. What precedes the error is enough.
        let _ = GzDecoder::new(head)
            .take(HEAD_BYTES as u64)
            .read_to_end(&mut content);
        match Self::of_uncompressed(&content) {
            Some(kind @ (Self::Backup | Self::Archive | Self::Traces)) => Some(kind),
            _ => Some(Self::Gzip),
        }
    }

    fn of_uncompressed(head: &[u8]) -> Option<Self> {
        match head {
            [0, b'a', b's', b'm', 0x0d, 0, 1, 0, ..] => Some(Self::Component),
            [0, b'a', b's', b'm', 1, 0, 0, 0, ..] => Some(Self::CoreModule),
            [0x7f, b'E', b'L', b'F', _, _, _, WASMTIME_ABI, ..] => Some(Self::Precompiled),
            [0x7f, b'E', b'L', b'F', ..] | [0xce | 0xcf, 0xfa, 0xed, 0xfe, ..] => Some(Self::NativeCode),
            [b'M', b'Z', ..] if has_windows_header(head) => Some(Self::NativeCode),
            [b'B', b'Z', b'h', _, b'1', b'A', b'Y', b'&', ..] => Some(Self::Archive),
            [b'R', b'I', b'F', b'F', _, _, _, _, b'W', b'E', b'B', b'P', ..] => Some(Self::Picture),
            _ if PICTURES.iter().any(|start| head.starts_with(start)) => Some(Self::Picture),
            _ if head.starts_with(b"%PDF-") => Some(Self::Pdf),
            _ if head.starts_with(b"SQLite format 3\0") => Some(Self::Sqlite),
            _ if ARCHIVES.iter().any(|start| head.starts_with(start)) => Some(Self::Archive),
            _ => match first_tar_entry(head) {
                Some(name) if name == BACKUP_MANIFEST.as_bytes() => Some(Self::Backup),
                Some(_) => Some(Self::Archive),
                None => text::kind_of(head),
            },
        }
    }

    /// Returns the error for a file that is known to be of another kind than this one.
    ///
    /// Ask only about a file that its reader has refused, so that a wrong guess costs no more than a message.
    pub fn mismatch(self, file: &[u8]) -> Option<WrongFile> {
        let found = Self::of(file).filter(|found| *found != self)?;
        Some(found.instead_of(self.name()))
    }

    /// Returns the error for a file of this kind. `expected` is a noun with its article.
    pub fn instead_of(self, expected: &str) -> WrongFile {
        WrongFile {
            reason: format!("the file is {}, not {expected}", self.name()),
            remedy: self.remedy(),
        }
    }

    /// Returns true if files of this kind can be text.
    pub fn is_text(self) -> bool {
        !matches!(
            self,
            Self::Component
                | Self::CoreModule
                | Self::Precompiled
                | Self::NativeCode
                | Self::Archive
                | Self::Gzip
                | Self::Backup
                | Self::Sqlite
                | Self::Picture
                | Self::Pdf
        )
    }

    /// Returns the words that follow "the file is".
    pub fn name(self) -> &'static str {
        match self {
            Self::Component => "a WebAssembly component",
            Self::CoreModule => "a WebAssembly core module",
            Self::WasmText => "WebAssembly in the text format",
            Self::Precompiled => "compiled code of Wasmtime (a `.cwasm`)",
            Self::NativeCode => "compiled code for an operating system",
            Self::LfsPointer => "a pointer of Git LFS",
            Self::Html => "an HTML page",
            Self::Archive => "an archive",
            Self::Gzip => "compressed with gzip",
            Self::Backup => "a backup of Cleave",
            Self::Sqlite => "an SQLite database",
            Self::Traces => "a trace file",
            Self::Recording => "a recording of requests",
            Self::Scenario => "a scenario",
            Self::Config => "a configuration or placement of Cleave",
            Self::SpinManifest => "a manifest of Spin",
            Self::Proto => "a `.proto` file",
            Self::Wit => "a WIT file",
            Self::Picture => "a picture",
            Self::Pdf => "a PDF document",
        }
    }

    fn remedy(self) -> &'static str {
        match self {
            Self::Component | Self::CoreModule => {
                "run it as a handler with `cleave deploy FILE`, or drop it on the web UI"
            }
            Self::WasmText => "convert it with `wasm-tools parse FILE -o NAME.wasm`, and deploy the result",
            Self::Precompiled => {
                "deploy the `.wasm` that it was compiled from; Cleave loads only code that it compiled"
            }
            Self::NativeCode => "build its source for WebAssembly, in Rust with `--target wasm32-wasip2`",
            Self::LfsPointer => "fetch the real file with `git lfs pull`",
            Self::Html => "if it is a download, fetch the raw file instead of the page that shows it",
            Self::Archive => "unpack it first",
            Self::Gzip => "unpack it first, with `gunzip`",
            Self::Backup => "restore it with `cleave restore FILE`",
            Self::Sqlite => {
                "open it with `sqlite3 FILE`, or start a node on its data directory with `cleave up --data FOLDER`"
            }
            Self::Traces => "import it with `cleave trace --import FILE`, or drop it on the web UI",
            Self::Recording => "convert it into a scenario with `cleave load scenario --from FILE`",
            Self::Scenario => "run it with `cleave load --scenario FILE`",
            Self::Config => "use it with `cleave up --config FILE`, or a placement with `cleave place FILE`",
            Self::SpinManifest => {
                "deploy the `.wasm` files that it names as `source`, with `cleave deploy FILE`"
            }
            Self::Proto => "convert it into WIT with `cleave wit FILE`",
            Self::Wit => "build a component that implements it; `cleave new NAME` starts such a project",
            Self::Picture | Self::Pdf => "choose another file",
        }
    }
}

/// Returns true if the header of DOS points to that of Windows.
fn has_windows_header(head: &[u8]) -> bool {
    let offset = head.get(60..).and_then(<[u8]>::first_chunk);
    let header = offset.and_then(|offset| head.get(u32::from_le_bytes(*offset) as usize..));
    header.is_some_and(|header| header.starts_with(b"PE\0\0"))
}

/// Returns the name of the first entry, if the file is a `tar` archive of POSIX or GNU.
fn first_tar_entry(head: &[u8]) -> Option<&[u8]> {
    let magic = head.get(257..)?;
    let is_tar = magic.starts_with(b"ustar\0") || magic.starts_with(b"ustar  \0");
    head.split(|byte| *byte == 0).next().filter(|_| is_tar)
}
