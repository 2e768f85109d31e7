//! Reads all znodes of [`ZooKeeper`], and then those that a persistent watch reports.
//!
//! An event has only a path, and a read returns the latest data, which can be newer than the event. But ZooKeeper delivers
//! events in the order of the changes, and before any answer that shows a change. So znodes are read in rounds. A znode
//! without an event in the next round was read as it was at the end of this one, and all earlier changes are known too.
//!
//! A watch misses the changes during a lost connection. So each loss ends the session, as if it had expired.

use std::collections::HashSet;
use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::try_join_all;
use tokio::time::{sleep, timeout};
use zookeeper_client::{AddWatchMode, Client, Error, EventType, PersistentWatcher, Stat};

use super::ZooKeeper;
use super::znodes::{self, Znode, Znodes};
use crate::health::SILENT;
use crate::records::Queues;
use crate::records::names::Kind;
use crate::records::record::{Head, Phase};
use crate::records::server::BoxError;
use crate::records::store::Record;
use crate::transfer::next_count;

/// Number of znodes that one request reads, and number of such requests at the same time.
const READ_TOGETHER: usize = 16;
const REQUESTS_MAX: usize = 8;
/// Interval of the signs of life while a long answer arrives.
const ALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// A znode as it was read, without its payload.
struct Snapshot {
    record: Record,
    znode: Znode,
    payload_bytes: usize,
    is_finished: bool,
}

impl Snapshot {
    fn new(mut record: Record, stat: &Stat) -> Self {
        let head = record.head::<Head>().ok();
        let first_seq = head
            .as_ref()
            .map_or_else(|| stat.czxid.unsigned_abs(), |head| head.first_seq(record.seq));
        let is_finished = head.as_ref().is_some_and(|head| head.phase == Phase::Finished);
        Self {
            payload_bytes: std::mem::take(&mut record.data.payload).len(),
            record,
            znode: Znode::new(stat, head.is_some() && !is_finished, first_seq),
            is_finished,
        }
    }
}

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
            () = self.keep_session(&client) => {}
            Err(error) = self.read_changes(&client, queues) => if error.downcast_ref() != Some(&Error::ConnectionLoss) {
                return Err(error);
            },
        }
        self.client.lock().take();
        self.health.set_lost(SILENT);
        Err("the connection was lost".into())
    }

    /// Sends requests without waiting for their answers. The client library sends no ping before the last one is answered,
    /// so the session would expire during a long answer. Never ends.
    async fn keep_session(&self, client: &Client) {
        loop {
            sleep(ALIVE_INTERVAL).await;
            drop(client.check_stat(&self.directory));
        }
    }

    async fn read_changes(&self, client: &Client, queues: &Queues) -> Result<Infallible, BoxError> {
        let last_seq = self.tick(queues).await?;
        let mut watcher = client
            .watch(&self.directory, AddWatchMode::PersistentRecursive)
            .await
            .map_err(|error| match error {
                Error::MarshallingError => self.explain(&error).reason().into(),
                error => BoxError::from(error),
            })?;
        let names = receive(queues, client.list_children(&self.directory))
            .await?
            .into_iter();
        let mut paths: HashSet<String> = names.map(|name| format!("{}/{name}", self.directory)).collect();
        paths.insert(self.directory.clone());
        let mut progress = queues.progress();
        loop {
            let mut snapshots = self.read_all(client, queues, paths).await?;
            // The ids are raised after the first read. Otherwise each failed start would leave a record behind.
            if !progress.is_loaded {
                queues.raise_ids_at_start(last_seq).await?;
            }
            paths = HashSet::new();
            add_reported(&mut watcher, &mut paths)?;

            let unchanged = snapshots
                .iter()
                .filter(|snapshot| !paths.contains(&snapshot.record.subject));
            progress.seq = unchanged
                .map(|snapshot| snapshot.record.seq)
                .fold(progress.seq, u64::max);
            // By the age of the messages, because a consumer can lease each as soon as it is applied.
            snapshots.sort_unstable_by_key(|snapshot| snapshot.znode.first_seq);
            for snapshot in &snapshots {
                self.apply(queues, snapshot, progress.seq);
            }
            progress.is_loaded = true;
            queues.report(progress);
            if paths.is_empty() {
                paths.insert(next_path(&mut watcher).await?);
                add_reported(&mut watcher, &mut paths)?;
            }
        }
    }

    /// Returns the znodes that exist. Their sizes are not known in advance, so those of one part decide about the next.
    async fn read_all(
        &self,
        client: &Client,
        queues: &Queues,
        paths: HashSet<String>,
    ) -> Result<Vec<Snapshot>, BoxError> {
        let paths: Vec<String> = paths.into_iter().collect();
        let mut remaining = &paths[..];
        let mut count = READ_TOGETHER;
        let mut snapshots = Vec::new();
        while !remaining.is_empty() {
            let (part, rest) = remaining.split_at(count.min(remaining.len()));
            let reads: Vec<_> = part
                .chunks(READ_TOGETHER)
                .map(|paths| znodes::read_together(client, paths))
                .collect();
            let answers = receive(queues, try_join_all(reads)).await?;

            let mut bytes = 0;
            for (read, path) in answers.into_iter().flatten().zip(part) {
                match read {
                    Some((record, stat)) => {
                        bytes += record.data.head.len() + record.data.payload.len();
                        snapshots.push(Snapshot::new(record, &stat));
                    }
                    None => self.apply_deletion(queues, path)?,
                }
            }
            count = next_count(count, bytes).min(READ_TOGETHER * REQUESTS_MAX);
            remaining = rest;
        }
        Ok(snapshots)
    }

    /// Fails if another program has deleted a znode that the queues need.
    fn apply_deletion(&self, queues: &Queues, path: &str) -> Result<(), BoxError> {
        let Some(znode) = self.znodes.lock().remove(path) else {
            return Ok(());
        };
        match self.names.parse(path) {
            // Other machines can finish and delete a message during one long round. Reading all again would never end.
            Some((name, Kind::Message)) if znode.is_message => queues.apply_removal(&name, znode.first_seq),
            Some((_, Kind::Message)) => {}
            None if path != self.directory => {}
            _ => return Err(format!("`{path}` was deleted").into()),
        }
        Ok(())
    }

    /// Applies a record. All changes up to `known` have been read.
    fn apply(&self, queues: &Queues, snapshot: &Snapshot, known: u64) {
        let Snapshot { record, znode, .. } = snapshot;
        // A later message could overtake one that is still unknown. The next round reads it again.
        if znode.first_seq > known {
            return;
        }

        let path = &record.subject;
        let is_findable = self.names.parse(path).is_some() || path.starts_with(&self.names.step(""));
        if self.znodes.lock().insert(path, *znode, is_findable) {
            queues.apply(record, snapshot.payload_bytes);
            // Deletions are reported too, so every machine can take care of them, and only the first one acts.
            if snapshot.is_finished {
                queues.store.adopt_finished(record.seq);
            }
        }
    }
}

/// Waits for an answer of any size. Answers keep their order, and the client library ends a silent connection. So data
/// arrive for as long as this waits.
async fn receive<T>(queues: &Queues, answer: impl Future<Output = T>) -> T {
    let mut answer = pin!(answer);
    loop {
        queues.report_activity();
        if let Ok(answer) = timeout(ALIVE_INTERVAL, &mut answer).await {
            return answer;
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
