//! `Copier`: moves the messages of one queue from the source to the target, oldest first.
//!
//! The source is paused meanwhile, and running attempts end there. Messages with their order keys wait for them, and for
//! messages that the target refuses. Each change happens in the turn of the move, so commands and a reversal get theirs
//! between two batches. `batch` has the steps of one batch, and `reversal` what a reversed move does first.

use std::sync::Arc;
use std::time::Duration;

use cleave_common::clock::Clock;
use cleave_protocol::QueueName;
use cleave_protocol::api::queues::MessageState;
use cleave_queue_engines::{
    EngineKind, Error, MessageId, PAGE_MAX, Result, Selection, StoredMessage, WatchedQueue,
};
use futures_util::future::join_all;

use super::leftovers::Leftovers;
use super::record::{MoveFile, MoveRecord};
use super::sections::{Section, Side};
use crate::queue::engines::{ConnectedEngine, OldRoute};

/// Number of messages that are copied at a time.
pub(super) const BATCH_MAX: u32 = if cfg!(test) { 16 } else { 128 };
/// Size from which a batch takes no more messages, so that it also ends on a slow link.
const BATCH_BYTES_MAX: u64 = 2 << 20;
/// Number of messages that are read at a time. Their sizes are not known before.
const READS_MAX: usize = 4;
/// Time until all machines that share the old engine have noticed the pause.
const PAUSE_DELAY: Duration = Duration::from_secs(2);
/// Time between two passes, while attempts are running on the old engine.
const PASS_INTERVAL: Duration = Duration::from_secs(1);
/// The same while the new engine refuses messages, because somebody has to change its settings first.
const REFUSED_INTERVAL: Duration = Duration::from_secs(5);

/// What copying needs.
#[derive(Debug)]
pub(super) struct Copier {
    pub queue: QueueName,
    pub old: Arc<OldRoute>,
    pub target: Arc<ConnectedEngine>,
    pub records: Arc<MoveFile>,
    pub clock: Clock,
}

impl Copier {
    /// Copies until the old engine has no messages of this machine left. After an error, call it again.
    pub(super) async fn run(&self) -> Result<()> {
        self.release_target_without_keys().await?;
        let source = &self.old.engine;
        let is_same_store = self.is_same_store().await?;

        let turn = self.old.turn().await?;
        if is_same_store {
            return self.end_batch().await;
        }
        source.call(|engine| engine.pause(&self.queue, true)).await?;
        self.close_sections().await?;
        self.end_batch().await?;
        self.check_target().await?;
        drop(turn);

        let is_shared = source.guarantee().engine != EngineKind::Sqlite;
        if is_shared {
            tokio::time::sleep(PAUSE_DELAY).await;
        }
        self.copy_sections().await?;

        // Senders with order keys wait only for the messages that arrive during this pass.
        let whole = Section::whole(Side::Source);
        let until = newest_id(source, &self.queue).await?;
        self.pass(Section { until, ..whole }, &|_| true).await?;
        loop {
            let leftovers = self.pass(whole, &|_| true).await?;
            // Other machines can still send to a shared engine, and process their messages there. Otherwise, an empty pass
            // proves that no sender was missed.
            if leftovers.are_none() && (is_shared || leftovers.moved == 0) {
                return Ok(());
            }
            self.wait_for(&leftovers).await;
        }
    }

    /// Returns true if there is nothing to move. Earlier versions accepted such a move, and so does this one while the
    /// source does not answer.
    async fn is_same_store(&self) -> Result<bool> {
        let (source, target) = (&self.old.engine, &self.target);
        if source.guarantee().engine != target.guarantee().engine {
            return Ok(false);
        }
        Ok(source.call(|engine| engine.store_id()).await? == target.call(|engine| engine.store_id()).await?)
    }

    /// Reports why messages were left, and waits for the next pass.
    pub(super) async fn wait_for(&self, leftovers: &Leftovers) {
        self.old.set_problem(leftovers.describe_refused().map(Into::into));
        let pause = match leftovers.refused {
            0 => PASS_INTERVAL,
            _ => REFUSED_INTERVAL,
        };
        tokio::time::sleep(pause).await;
    }

    /// Copies the messages of a section once, if `wants` accepts their key. If the section is open, senders with order
    /// keys wait during each batch. So they cannot be faster than the copies, and the last copy is followed by their first
    /// message for the new engine.
    pub(super) async fn pass(
        &self,
        section: Section,
        wants: &(dyn Fn(Option<&str>) -> bool + Sync),
    ) -> Result<Leftovers> {
        let connected = self.engine(section.side);
        let is_wanted = |stored: &StoredMessage| wants(stored.message.order_key.as_deref());
        let leased = Selection {
            state: Some(MessageState::Leased),
            ..self.all()
        };
        let mut running = connected
            .call(|engine| engine.messages(&leased, None, PAGE_MAX))
            .await?;
        running.retain(is_wanted);

        let mut leftovers = Leftovers::new(&running);
        let mut after = section.after;
        loop {
            let _turn = self.old.turn().await?;
            let mut key_engine =
                if section.is_open() { Some(self.old.key_engine.write().await) } else { None };
            let mut ids = connected
                .call(|engine| engine.ids_after(&self.queue, after, BATCH_MAX))
                .await?;
            ids.retain(|id| *id <= section.until);
            if ids.is_empty() {
                if let Some(key_engine) = &mut key_engine {
                    let side = if leftovers.have_keys() { Side::Source } else { Side::Target };
                    **key_engine = Some(Arc::clone(self.engine(side)));
                }
                return Ok(leftovers);
            }

            let mut movable = Vec::new();
            let mut bytes = 0;
            for ids in ids.chunks(READS_MAX) {
                let mut reads = Vec::new();
                for &id in ids {
                    reads.push(connected.call(move |engine| engine.message(&self.queue, id)));
                    after = id;
                }
                for stored in join_all(reads).await {
                    let Some(stored) = stored? else { continue };
                    bytes += stored.message.body_bytes;
                    if is_wanted(&stored) && leftovers.can_move(&stored.message) {
                        movable.push(stored);
                    }
                }
                if bytes >= BATCH_BYTES_MAX {
                    break;
                }
            }

            self.move_batch(section.side, movable, &mut leftovers).await?;
            if leftovers.moved + leftovers.refused > 0 {
                self.old.set_problem(leftovers.describe_refused().map(Into::into));
            }
        }
    }

    pub(super) fn engine(&self, side: Side) -> &Arc<ConnectedEngine> {
        match side {
            Side::Source => &self.old.engine,
            Side::Target => &self.target,
        }
    }

    pub(super) fn all(&self) -> Selection {
        Selection::all(self.queue.clone())
    }

    /// Returns the queue as the target knows it, or else the source.
    pub(super) fn watched(&self) -> Option<WatchedQueue> {
        let known = self.target.watched(&self.queue);
        known.or_else(|| self.old.engine.watched(&self.queue))
    }

    pub(super) async fn record(&self) -> Result<MoveRecord> {
        self.records.get(&self.queue).await.ok_or(Error::Closed)
    }

    pub(super) async fn update_record(&self, change: impl FnOnce(&mut MoveRecord)) -> Result<()> {
        let updated = self.records.update(|records| {
            if let Some(record) = records.get_mut(&self.queue) {
                change(record);
            }
        });
        updated.await.map_err(|error| Error::Failed {
            engine: self.target.guarantee().engine,
            source: format!("cannot record the move: {error}").into(),
        })
    }
}

/// Returns the id of the newest message of a queue, or 0.
pub(super) async fn newest_id(connected: &ConnectedEngine, queue: &QueueName) -> Result<MessageId> {
    let all = Selection::all(queue.clone());
    let newest = connected.call(|engine| engine.messages(&all, None, 1)).await?;
    Ok(newest.first().map_or(0, |stored| stored.message.id))
}
