//! Reads all znodes of [`ZooKeeper`], and then those that a persistent watch reports.
//!
//! An event has only a path, and a read returns the latest data, which can be newer than the event. But ZooKeeper delivers
//! events in the order of the changes, and before any answer that shows a change. So znodes are read in rounds. A znode
//! without an event in the next round was read as it was at the end of this one, and all earlier changes are known too.
//!
//! A watch misses the changes during a lost connection. So each loss ends the session, as if it had expired.

use std::collections::HashSet;
use std::convert::Infallible;

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, stream};
use zookeeper_client::{AddWatchMode, Client, Error, EventType, PersistentWatcher, Stat};

use super::ZooKeeper;
use super::znodes::{self, Znode, Znodes};
use crate::health::SILENT;
use crate::records::Queues;
use crate::records::names::Kind;
use crate::records::record::{Head, Phase};
use crate::records::server::BoxError;
use crate::records::store::Record;

/// Number of znodes that one request reads, and number of such requests at the same time.
const READ_TOGETHER: usize = 16;
const REQUESTS_MAX: usize = 8;

impl ZooKeeper {
    /// Follows the znodes until a change may be missing.
    pub(super) async fn follow_session(&self, queues: &Queues) -> Result<Infallible, BoxError> {
        *self.znodes.lock() = Znodes::new(self.topics.keys().map(|topic| self.range_path(topic)));
        // Each start opens a new session, because a session cannot reliably remove its watch.
        let client = self.health.reconnect(|| self.connect()).await;
        *self.client.lock() = Some(client.clone());
        self.health.set_connected();
        let mut states = client.state_watcher();
        tokio::select! {
            biased;
            _ = states.changed() => {}
            Err(error) = self.read_changes(&client, queues) => if error.downcast_ref() != Some(&Error::ConnectionLoss) {
                return Err(error);
            },
        }
        self.client.lock().take();
        self.health.set_lost(SILENT);
        Err("the connection was lost".into())
    }

    async fn read_changes(&self, client: &Client, queues: &Queues) -> Result<Infallible, BoxError> {
        let last_seq = self.tick(queues).await?;
        let mut watcher = client
            .watch(&self.directory, AddWatchMode::PersistentRecursive)
            .await?;
        let names = client.list_children(&self.directory).await?.into_iter();
        let mut paths: HashSet<String> = names.map(|name| format!("{}/{name}", self.directory)).collect();
        paths.insert(self.directory.clone());
        let mut progress = queues.progress();
        loop {
            let mut records = self.read_all(client, paths).await?;
            // The ids are raised after the first read. Otherwise each failed start would leave a record behind.
            if !progress.is_loaded {
                queues.raise_ids_at_start(last_seq).await?;
            }
            paths = HashSet::new();
            add_reported(&mut watcher, &mut paths)?;
            records.sort_unstable_by_key(|(record, _)| record.seq);
            if let Some((last, _)) = records
                .iter()
                .rfind(|(record, _)| !paths.contains(&record.subject))
            {
                progress.seq = progress.seq.max(last.seq);
            }
            for (record, stat) in &records {
                self.apply(queues, record, stat, progress.seq);
            }
            progress.is_loaded = true;
            queues.report(progress);
            if paths.is_empty() {
                paths.insert(next_path(&mut watcher).await?);
                add_reported(&mut watcher, &mut paths)?;
            }
        }
    }

    /// Returns the records that exist, without their payloads. Fails if another program has deleted one that is needed.
    async fn read_all(
        &self,
        client: &Client,
        paths: HashSet<String>,
    ) -> Result<Vec<(Record, Stat)>, BoxError> {
        let read = |paths: Vec<String>| async move { (znodes::read_together(client, &paths).await, paths) };
        let mut reads = stream::iter(paths)
            .chunks(READ_TOGETHER)
            .map(read)
            .buffer_unordered(REQUESTS_MAX);
        let mut records = Vec::new();
        while let Some((read, paths)) = reads.next().await {
            for (read, path) in read?.into_iter().zip(paths) {
                if let Some((mut record, stat)) = read {
                    record.data.payload = Bytes::new();
                    records.push((record, stat));
                } else if let Some(znode) = self.znodes.lock().remove(&path) {
                    let is_needed = |(_, kind)| kind != Kind::Message || znode.is_message;
                    if path == self.directory || self.names.parse(&path).is_some_and(is_needed) {
                        return Err(format!("`{path}` was deleted").into());
                    }
                }
            }
        }
        Ok(records)
    }

    /// Applies a record. All changes up to `known` have been read.
    fn apply(&self, queues: &Queues, record: &Record, stat: &Stat, known: u64) {
        let head = record.head::<Head>().ok();
        let first_seq = head
            .as_ref()
            .map_or_else(|| stat.czxid.unsigned_abs(), |head| head.first_seq(record.seq));
        // A later message could overtake one that is still unknown. The next round reads it again.
        if first_seq > known {
            return;
        }
        let phase = head.map(|head| head.phase);
        let znode = Znode::new(stat, phase.is_some_and(|phase| phase != Phase::Finished));
        let path = &record.subject;
        let is_findable = self.names.parse(path).is_some() || path.starts_with(&self.names.step(""));
        if self.znodes.lock().insert(path, znode, is_findable) {
            queues.apply(record);
            // Deletions are reported too, so every machine can take care of them, and only the first one acts.
            if phase == Some(Phase::Finished) {
                queues.store.adopt_finished(record.seq);
            }
        }
    }
}

/// Adds the paths of all events that have arrived.
fn add_reported(watcher: &mut PersistentWatcher, paths: &mut HashSet<String>) -> Result<(), Error> {
    while let Some(path) = next_path(watcher).now_or_never() {
        paths.insert(path?);
    }
    Ok(())
}

async fn next_path(watcher: &mut PersistentWatcher) -> Result<String, Error> {
    let event = watcher.changed().await;
    match event.event_type {
        EventType::Session => Err(Error::ConnectionLoss),
        _ => Ok(event.path),
    }
}
