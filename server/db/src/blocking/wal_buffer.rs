//! `WalBuffer`: joins the writes of one commit to the write-ahead log. Pure.
//!
//! SQLite writes each page as a frame, with one system call for its header and one for the page. Readers and recovery
//! ignore all frames that no commit frame follows. So frames can wait in memory for the commit frame, but not longer: after
//! it, SQLite shows the transaction to readers. `tests/wal.rs` checks that SQLite still writes in this order.

/// Size of the header of a frame. The header of the log and all pages are larger.
const FRAME_HEADER_BYTES: usize = 24;
/// Maximum size of one write. SQLite's functions for files cannot write 128 KiB at once.
const WRITE_BYTES_MAX: usize = 120 << 10;

/// Consecutive frames that are not in the file yet.
#[derive(Debug, Default)]
pub(super) struct WalBuffer {
    bytes: Vec<u8>,
    /// Position of the bytes in the file.
    offset: i64,
    expected: Expected,
}

/// What SQLite writes next.
#[derive(Debug, Default, Clone, Copy)]
enum Expected {
    #[default]
    Header,
    Page,
    LastPage,
    /// The commit frame is written. SQLite may still correct checksums, and these writes must not wait.
    Corrections,
}

impl WalBuffer {
    /// Begins a commit. Frames of a failed one are never written, because others may have taken their place.
    pub(super) fn begin(&mut self) {
        self.bytes.clear();
        self.expected = Expected::Header;
    }

    /// Accepts a write of SQLite. `file` writes bytes at a position.
    pub(super) fn write<E>(
        &mut self,
        bytes: &[u8],
        offset: i64,
        mut file: impl FnMut(&[u8], i64) -> Result<(), E>,
    ) -> Result<(), E> {
        let is_next = offset == self.offset + self.bytes.len() as i64;
        if !is_next || self.bytes.len() + bytes.len() > WRITE_BYTES_MAX {
            self.flush(&mut file)?;
            self.offset = offset;
        }
        self.bytes.extend_from_slice(bytes);
        let header = <&[u8; FRAME_HEADER_BYTES]>::try_from(bytes);
        let (expected, can_wait) = match (self.expected, header) {
            // Only a commit frame has the size of the database there.
            (Expected::Header, Ok([_, _, _, _, 0, 0, 0, 0, ..])) => (Expected::Page, true),
            (Expected::Header, Ok(_)) => (Expected::LastPage, true),
            (Expected::Header, Err(_)) => (Expected::Header, false),
            (Expected::Page, _) => (Expected::Header, true),
            (Expected::LastPage | Expected::Corrections, _) => (Expected::Corrections, false),
        };
        self.expected = expected;
        if can_wait { Ok(()) } else { self.flush(file) }
    }

    /// Writes what is waiting.
    pub(super) fn flush<E>(&mut self, file: impl FnOnce(&[u8], i64) -> Result<(), E>) -> Result<(), E> {
        if self.bytes.is_empty() {
            return Ok(());
        }
        let written = file(&self.bytes, self.offset);
        self.bytes.clear();
        written
    }
}
