//! `FileContent`: what a disk has of a file, and the changes that a power cut can destroy.

use std::collections::HashMap;

use rand::RngExt;
use rand::rngs::StdRng;

/// Unit in which an operating system writes changes to a disk.
const PAGE_BYTES: usize = 4_096;
/// Unit that a disk writes completely or not at all.
const SECTOR_BYTES: usize = 512;

/// Content of a file at its last sync, and the changes since then.
#[derive(Debug, Default)]
pub(super) struct FileContent {
    synced: Vec<u8>,
    changes: Vec<Change>,
}

#[derive(Debug)]
enum Change {
    Write { offset: usize, data: Vec<u8> },
    Truncate(usize),
}

/// Share of the changes that a power cut destroys.
#[derive(Debug, Clone, Copy)]
pub(super) enum Loss {
    Everything,
    Nothing,
    /// Each block of this size has one of its states since the last sync.
    Blocks(usize),
}

impl Loss {
    pub(super) fn random(random: &mut StdRng) -> Self {
        match random.random_range(0..6) {
            0 => Self::Everything,
            1 => Self::Nothing,
            2..4 => Self::Blocks(PAGE_BYTES),
            _ => Self::Blocks(SECTOR_BYTES),
        }
    }
}

impl FileContent {
    /// Creates a file without changes.
    pub(super) fn synced(content: Vec<u8>) -> Self {
        Self {
            synced: content,
            changes: Vec::new(),
        }
    }

    pub(super) fn write(&mut self, offset: usize, data: Vec<u8>) {
        self.changes.push(Change::Write { offset, data });
    }

    pub(super) fn truncate(&mut self, length: usize) {
        self.changes.push(Change::Truncate(length));
    }

    pub(super) fn sync(&mut self) {
        for change in self.changes.drain(..) {
            change.apply(&mut self.synced);
        }
    }

    /// Returns what the disk has after a power cut.
    pub(super) fn after_cut(&self, loss: Loss, random: &mut StdRng) -> Vec<u8> {
        let mut content = self.synced.clone();
        let block_bytes = match loss {
            Loss::Everything => return content,
            Loss::Nothing => {
                self.changes.iter().for_each(|change| change.apply(&mut content));
                return content;
            }
            Loss::Blocks(bytes) => bytes,
        };
        // The length of a file changes in the order of the changes, independently of its blocks.
        let newest_length = random.random_range(0..=self.changes.len());
        // After a truncation, the file has other blocks. They are lost together with it.
        let truncated = self.changes[newest_length..]
            .iter()
            .position(|change| matches!(change, Change::Truncate(_)));
        let reachable = truncated.map_or(self.changes.len(), |after| newest_length + after);
        let mut length = content.len();
        let mut ages: HashMap<usize, usize> = HashMap::new();
        for (index, change) in self.changes[..reachable].iter().enumerate() {
            match change {
                Change::Truncate(to) => {
                    length = *to;
                    content.truncate(length);
                }
                Change::Write { offset, data } => {
                    if index < newest_length {
                        length = length.max(offset + data.len());
                    }
                    for (start, piece) in split_at_blocks(*offset, data, block_bytes) {
                        let age = ages.entry(start / block_bytes);
                        let age = *age.or_insert_with(|| random.random_range(0..=reachable));
                        if index < age {
                            write(&mut content, start, piece);
                        }
                    }
                }
            }
        }
        // Blocks that were never written are empty.
        content.resize(length, 0);
        content
    }
}

impl Change {
    fn apply(&self, content: &mut Vec<u8>) {
        match self {
            Self::Write { offset, data } => write(content, *offset, data),
            Self::Truncate(length) => content.truncate(*length),
        }
    }
}

fn write(content: &mut Vec<u8>, offset: usize, data: &[u8]) {
    let end = offset + data.len();
    if content.len() < end {
        content.resize(end, 0);
    }
    content[offset..end].copy_from_slice(data);
}

/// Returns the parts of a write in each block, with their offsets.
fn split_at_blocks(
    mut offset: usize,
    mut data: &[u8],
    block_bytes: usize,
) -> impl Iterator<Item = (usize, &[u8])> {
    std::iter::from_fn(move || {
        let start = offset;
        let (piece, rest) = data.split_at(data.len().min(block_bytes - start % block_bytes));
        (offset, data) = (start + piece.len(), rest);
        (!piece.is_empty()).then_some((start, piece))
    })
}

#[test]
fn power_cut_mixes_old_and_new_blocks() {
    use rand::SeedableRng;
    let mut random = StdRng::seed_from_u64(1);
    let mut file = FileContent::default();
    file.write(0, vec![1; 2_000]);
    file.sync();
    file.write(100, vec![2; 2_400]);
    let mut found = [false; 3];
    for _ in 0..200 {
        let content = file.after_cut(Loss::Blocks(SECTOR_BYTES), &mut random);
        assert!(content.len() == 2_000 || content.len() == 2_500);
        assert!(content[..100].iter().all(|byte| *byte == 1));
        for byte in &content {
            found[usize::from(*byte)] = true;
        }
    }
    assert_eq!(found, [true; 3], "empty, old and new blocks");
}
