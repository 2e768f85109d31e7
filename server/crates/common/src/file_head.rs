//! Reads the first bytes of a file or a stream, by which `cleave_protocol::file_kind` tells what it is.

use std::fs::File;
use std::io::{self, Cursor, Read};
use std::path::Path;

use cleave_protocol::file_kind::HEAD_BYTES;

/// Returns the first bytes of a file that was refused. They are empty unless it is a regular file that can be read.
pub fn of_file(path: &Path) -> Vec<u8> {
    // Opening a named pipe again would block.
    let file = path.is_file().then(|| File::open(path).ok()).flatten();
    let head = file.and_then(|file| peek(file).ok());
    head.map(|(head, _)| head).unwrap_or_default()
}

/// Returns the first bytes of a stream, and a reader of the whole stream.
pub fn peek<R: Read>(mut stream: R) -> io::Result<(Vec<u8>, impl Read)> {
    let mut head = Vec::new();
    stream.by_ref().take(HEAD_BYTES as u64).read_to_end(&mut head)?;

    // After its end, a terminal would wait for more input.
    let rest_bytes = if head.len() < HEAD_BYTES { 0 } else { u64::MAX };
    Ok((head.clone(), Cursor::new(head).chain(stream.take(rest_bytes))))
}
