//! Reads the files that arguments name.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use cleave_common::{file_head, text};
use cleave_protocol::file_kind::FileKind;
use cleave_protocol::{InvalidInput, invalid};

use super::error::{Error, usage};

/// Opens a file, or standard input for `-`.
pub(super) fn open(file: &Path) -> Result<Box<dyn Read + Send>, Error> {
    if file == Path::new("-") {
        return Ok(Box::new(std::io::stdin()));
    }
    let opened = File::open(file).map_err(|error| usage!("cannot open `{}`: {error}", file.display()))?;
    Ok(Box::new(opened))
}

/// Reads at most `bytes_max` bytes. `limit` says whose maximum that is.
pub(super) fn read(file: &Path, bytes_max: usize, limit: &str) -> Result<Vec<u8>, Error> {
    let mut content = Vec::new();
    let read = open(file)?.take(bytes_max as u64 + 1).read_to_end(&mut content);
    let file = file.display();
    if read.map_err(|error| usage!("cannot read `{file}`: {error}"))? > bytes_max {
        return Err(usage!(
            "`{file}` has more than {bytes_max} bytes, the maximum of {limit}"
        ));
    }
    Ok(content)
}

/// Returns the error for a file that was refused, if it is known to be of another kind than the expected one.
pub(super) fn wrong_file(file: &Path, expected: FileKind) -> Option<InvalidInput> {
    let wrong = expected.mismatch(&file_head::of_file(file))?;
    Some(invalid!("`{}`: {wrong}", file.display()))
}

/// Reads a text in any usual encoding, of at most `bytes_max` bytes.
pub(super) fn read_text(file: impl AsRef<Path>, bytes_max: u64) -> Result<String, text::Error> {
    text::read(File::open(file).map_err(text::Error::Read)?, bytes_max)
}
