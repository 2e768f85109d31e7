//! `Znodes`: the versions and sizes of all records, as the follower has read them, and the data of a znode.
//!
//! The data are a line with the head, a line with the number of the write, and the payload.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use zookeeper_client::{Client, Error, MultiReadResult, Stat};

use crate::EngineKind;
use crate::records::names::Names;
use crate::records::store::{Draft, Record};

/// Memory that the server needs for a znode besides its data, roughly.
const ZNODE_BYTES: u64 = 400;
/// A message counts as at least this much, because a list of the znodes and each start grow with their number.
pub(super) const MESSAGE_BYTES_MIN: u64 = 2 << 10;

/// What is known about a znode.
#[derive(Debug, Clone, Copy)]
pub(super) struct Znode {
    pub seq: u64,
    pub version: i32,
    bytes: u64,
    /// True for a message of a queue or a topic that is not finished.
    pub is_message: bool,
    /// Sequence number of the first record of its message.
    pub first_seq: u64,
}

impl Znode {
    pub(super) fn new(stat: &Stat, is_message: bool, first_seq: u64) -> Self {
        Self {
            seq: seq_of(stat),
            version: stat.version,
            bytes: (u64::from(stat.data_length.unsigned_abs()) + ZNODE_BYTES).max(if is_message {
                MESSAGE_BYTES_MIN
            } else {
                0
            }),
            is_message,
            first_seq,
        }
    }

    fn key_bytes(&self, path: &str) -> u64 {
        if !self.is_message && Names::is_reused(path) { self.bytes } else { 0 }
    }
}

#[derive(Debug, Default)]
pub(super) struct Znodes {
    by_path: HashMap<Arc<str>, Znode>,
    /// Paths of the records that are read or removed by their sequence number.
    paths: HashMap<u64, Arc<str>>,
    pub bytes: u64,
    /// Size of the znodes that are left of finished messages with dedupe keys.
    pub key_bytes: u64,
    /// Sizes by the path of a topic's range.
    pub topic_bytes: HashMap<String, u64>,
}

impl Znodes {
    /// Returns an empty list that adds up the messages of the topics with these ranges.
    pub(super) fn new(ranges: impl Iterator<Item = String>) -> Self {
        Self {
            topic_bytes: ranges.map(|range| (range, 0)).collect(),
            ..Self::default()
        }
    }

    /// Returns the znode of the record with this sequence number.
    pub(super) fn find(&self, seq: u64) -> Option<(Arc<str>, Znode)> {
        let path = self.paths.get(&seq)?;
        Some((Arc::clone(path), *self.by_path.get(path)?))
    }

    /// Returns false if this state of the znode is already known. Only one znode of a transaction can be findable.
    pub(super) fn insert(&mut self, path: &str, znode: Znode, is_findable: bool) -> bool {
        let known = self.remove(path);
        let path: Arc<str> = path.into();
        if is_findable {
            self.paths.insert(znode.seq, Arc::clone(&path));
        }
        if let Some(bytes) = self.bytes_of_topic(&path) {
            *bytes += znode.bytes;
        }
        self.key_bytes += znode.key_bytes(&path);
        self.by_path.insert(path, znode);
        self.bytes += znode.bytes;
        known.is_none_or(|known| known.seq != znode.seq)
    }

    pub(super) fn remove(&mut self, path: &str) -> Option<Znode> {
        let znode = self.by_path.remove(path)?;
        if self.paths.get(&znode.seq).is_some_and(|known| **known == *path) {
            self.paths.remove(&znode.seq);
        }
        self.bytes -= znode.bytes;
        self.key_bytes -= znode.key_bytes(path);
        if let Some(bytes) = self.bytes_of_topic(path) {
            *bytes -= znode.bytes;
        }
        Some(znode)
    }

    fn bytes_of_topic(&mut self, message_path: &str) -> Option<&mut u64> {
        self.topic_bytes.get_mut(message_path.rsplit_once('.')?.0)
    }
}

/// Returns the sequence number of the last write.
pub(super) fn seq_of(stat: &Stat) -> u64 {
    stat.mzxid.unsigned_abs()
}

pub(super) fn encode(draft: &Draft) -> Vec<u8> {
    [draft.head.as_bytes(), draft.write.as_bytes(), &draft.payload].join(&b'\n')
}

/// Reads a znode.
pub(super) async fn read(client: &Client, path: &str) -> Result<Option<(Record, Stat)>, Error> {
    Ok(read_together(client, &[path.to_owned()]).await?.pop().flatten())
}

/// Reads znodes with one request, which costs the server much less than one for each.
pub(super) async fn read_together(
    client: &Client,
    paths: &[String],
) -> Result<Vec<Option<(Record, Stat)>>, Error> {
    let mut multi = client.new_multi_reader();
    for path in paths {
        multi.add_get_data(path)?;
    }
    let results = multi.commit().await?.into_iter().zip(paths);
    let records = results.map(|(result, path)| match result {
        MultiReadResult::Data { data, stat } => Ok(Some((decode(path, data, &stat), stat))),
        MultiReadResult::Error { err } if err != Error::NoNode => Err(err),
        _ => Ok(None),
    });
    records.collect()
}

/// Data of other programs give a record whose head cannot be decoded.
fn decode(path: &str, data: Vec<u8>, stat: &Stat) -> Record {
    let data = Bytes::from(data);
    let mut lines = data.splitn(3, |byte| *byte == b'\n');
    let mut line = || lines.next().unwrap_or_default();
    Record {
        engine: EngineKind::ZooKeeper,
        subject: path.to_owned(),
        seq: seq_of(stat),
        stored_ms: stat.mtime,
        data: Draft {
            head: String::from_utf8_lossy(line()).into_owned(),
            write: String::from_utf8_lossy(line()).into_owned(),
            payload: data.slice_ref(line()),
        },
    }
}
