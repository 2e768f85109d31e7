//! `Copier`: moves the messages of one queue from the old engine to the new one, in batches.
//!
//! 1. The copies are stored with a long delay, so that nobody can lease them yet. Their dedupe keys have the ids of the
//!    originals, so a repetition after a crash finds them instead of storing them again.
//! 2. The record of the move gets their ids.
//! 3. The originals are deleted.
//! 4. The copies get their real delay.
//!
//! So a message can always be leased from one engine at most, and one of them always has it. The old engine is paused
//! meanwhile, and running attempts end there. Messages with their order keys wait for them.

use std::sync::Arc;
use std::time::Duration;

use cleave_core::clock::Clock;
use futures_util::future::join_all;
use messaging::{Edit, EngineKind, Error, History, MessageId, NewMessage, Result, Selection, StoredMessage};
use protocol::QueueName;
use protocol::api::queues::MessageState;

use super::HOLD;
use super::leftovers::Leftovers;
use super::record::{CopiedMessage, MoveFile, MoveRecord};
use crate::queue::engines::{ConnectedEngine, OldRoute};

/// Number of messages that are copied at a time. With the largest bodies, they need 128 MiB.
const BATCH_MAX: u32 = 128;
/// Maximum number of running attempts whose order keys are read in advance.
const LEASED_MAX: u32 = 200;
/// Time until all machines that share the old engine have noticed the pause.
const PAUSE_DELAY: Duration = Duration::from_secs(2);
/// Time between two passes, while attempts are running on the old engine.
const PASS_INTERVAL: Duration = Duration::from_secs(1);
/// The same while the new engine refuses messages, because somebody has to change its settings first.
const REFUSED_INTERVAL: Duration = Duration::from_secs(10);

/// What copying needs.
#[derive(Debug)]
pub(super) struct Copier {
    pub queue: QueueName,
    pub old: Arc<OldRoute>,
    pub target: Arc<ConnectedEngine>,
    pub records: Arc<MoveFile>,
    pub clock: Clock,
    /// Number of the move.
    pub id: u64,
}

impl Copier {
    /// Copies until the old engine has no messages of this machine left. After an error, call it again.
    pub(super) async fn run(&self) -> Result<()> {
        let interrupted = self.records.get(&self.queue).await;
        self.hand_over(&interrupted.map(|record| record.batch).unwrap_or_default())
            .await?;
        let source = &self.old.engine;
        source.call(|engine| engine.pause(&self.queue, true)).await?;
        let is_shared = source.guarantee().engine != EngineKind::Sqlite;
        if is_shared {
            tokio::time::sleep(PAUSE_DELAY).await;
        }
        let all = self.all();
        let newest = source.call(|engine| engine.messages(&all, None, 1)).await?;
        let newest = newest.first().map_or(0, |stored| stored.message.id);
        // Senders with order keys wait only for the messages that arrive during this pass.
        self.pass(Some(newest)).await?;
        loop {
            let leftovers = self.pass(None).await?;
            // Other machines can still send to a shared engine, and process their messages there. Otherwise, an empty pass
            // proves that no sender was missed.
            if leftovers.are_none() && (is_shared || leftovers.moved == 0) {
                return Ok(());
            }
            self.old.set_problem(leftovers.describe_refused());
            let pause = match leftovers.refused {
                0 => PASS_INTERVAL,
                _ => REFUSED_INTERVAL,
            };
            tokio::time::sleep(pause).await;
        }
    }

    fn all(&self) -> Selection {
        Selection::all(self.queue.clone())
    }

    /// Copies all messages once, oldest first, or only those up to `until`. Without `until`, senders with order keys wait
    /// during each batch. So they cannot be faster than the copies, and the last copy is followed by their first message
    /// for the new engine.
    async fn pass(&self, until: Option<MessageId>) -> Result<Leftovers> {
        let source = &self.old.engine;
        let leased = Selection {
            state: Some(MessageState::Leased),
            ..self.all()
        };
        let running = source
            .call(|engine| engine.messages(&leased, None, LEASED_MAX))
            .await?;
        let mut leftovers = Leftovers::new(&running);
        let mut after = 0;
        while until.is_none_or(|until| after < until) {
            let mut takes_keys = match until {
                Some(_) => None,
                None => Some(self.old.takes_keys.write().await),
            };
            let ids = source
                .call(|engine| engine.ids_after(&self.queue, after, BATCH_MAX))
                .await?;
            let Some(last) = ids.last() else {
                if let Some(takes_keys) = &mut takes_keys {
                    **takes_keys = leftovers.have_keys();
                }
                break;
            };
            after = *last;
            self.copy(&ids, &mut leftovers).await?;
        }
        Ok(leftovers)
    }

    /// Moves those of the messages that do not have to wait.
    async fn copy(&self, ids: &[MessageId], leftovers: &mut Leftovers) -> Result<()> {
        let source = &self.old.engine;
        let mut reads = Vec::new();
        for id in ids {
            reads.push(source.call(|engine| engine.message(&self.queue, *id)));
        }
        let mut movable = Vec::new();
        for stored in join_all(reads).await {
            movable.extend(stored?.filter(|stored| leftovers.can_move(&stored.message)));
        }
        let mut sending = Vec::new();
        for messages in in_sequences(movable) {
            sending.push(self.send(messages));
        }
        let mut batch = Vec::new();
        for sent in join_all(sending).await {
            for outcome in sent? {
                match outcome {
                    Ok(copied) => batch.push(copied),
                    Err(reason) => leftovers.refuse(reason),
                }
            }
        }
        if batch.is_empty() {
            return Ok(());
        }
        self.record(&batch).await?;
        leftovers.moved += batch.len() as u64;
        self.hand_over(&batch).await
    }

    /// Stores copies, one after the other. Returns each copy, or the reason why the new engine can never store it.
    async fn send(
        &self,
        messages: Vec<StoredMessage>,
    ) -> Result<Vec<std::result::Result<CopiedMessage, String>>> {
        let mut outcomes = Vec::new();
        for stored in messages {
            let original = stored.message.id;
            match self.send_copy(stored).await {
                Ok(copied) => outcomes.push(Ok(copied)),
                Err(error @ (Error::Invalid { .. } | Error::TooLarge { .. })) => {
                    outcomes.push(Err(format!("message {original}: {error}")));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(outcomes)
    }

    async fn send_copy(&self, stored: StoredMessage) -> Result<CopiedMessage> {
        let target = &self.target;
        let message = &stored.message;
        let history = History {
            attempt: message.attempt,
            attempts: stored.attempts.clone(),
            is_dead: false,
        };
        let original = message.id;
        let due_ms = message.due_unix_ms;
        let is_dead = message.state == MessageState::Dead;
        let copy = target
            .call(|engine| engine.enqueue(to_copy(stored, self.id)))
            .await?;
        if history.attempt > 0 || !history.attempts.is_empty() {
            let edit = Edit {
                history: Some(history),
                ..Edit::default()
            };
            target.call(|engine| engine.edit(&self.queue, copy, edit)).await?;
        }
        Ok(CopiedMessage {
            original,
            copy,
            due_ms,
            is_dead,
        })
    }

    /// Writes the ids of copies to the record of the move.
    async fn record(&self, batch: &[CopiedMessage]) -> Result<()> {
        self.update_record(|record| {
            record.copied += batch.len() as u64;
            record.batch = batch.to_vec();
        })
        .await
    }

    /// Records that the old engine has no messages left.
    pub(super) async fn complete(&self) -> Result<()> {
        self.update_record(|record| record.is_complete = true).await
    }

    async fn update_record(&self, change: impl FnOnce(&mut MoveRecord)) -> Result<()> {
        let updated = self.records.update(|records| {
            if let Some(record) = records.get_mut(&self.queue) {
                change(record);
            }
        });
        updated.await.map_err(|error| Error::Failed {
            engine: self.target.guarantee().engine,
            source: format!("cannot record the move in the data directory: {error}").into(),
        })
    }

    /// Deletes the originals of copies, and lets the copies be leased. A repetition can only make a copy due earlier.
    async fn hand_over(&self, batch: &[CopiedMessage]) -> Result<()> {
        if batch.is_empty() {
            return Ok(());
        }
        let source = &self.old.engine;
        let originals = Selection {
            ids: batch.iter().map(|copied| copied.original).collect(),
            ..self.all()
        };
        source.call(|engine| engine.delete(&originals)).await?;
        let mut releasing = Vec::new();
        for copied in batch {
            releasing.push(self.release(copied));
        }
        join_all(releasing).await.into_iter().collect::<Result<()>>()?;
        self.records.forget_batch(&self.queue).await;
        Ok(())
    }

    async fn release(&self, copied: &CopiedMessage) -> Result<()> {
        let target = &self.target;
        let edit = if copied.is_dead {
            let copy = target
                .call(|engine| engine.message(&self.queue, copied.copy))
                .await;
            let Some(copy) = copy? else {
                return Ok(());
            };
            Edit {
                history: Some(History {
                    attempt: copy.message.attempt,
                    attempts: copy.attempts,
                    is_dead: true,
                }),
                ..Edit::default()
            }
        } else {
            let delay_ms = copied.due_ms.saturating_sub(self.clock.unix_ms()).max(0);
            Edit {
                delay: Some(Duration::from_millis(delay_ms.unsigned_abs())),
                ..Edit::default()
            }
        };
        let edited = target
            .call(|engine| engine.edit(&self.queue, copied.copy, edit))
            .await;
        edited.map(drop)
    }
}

/// Groups messages that must be sent one after the other, because they have the same order key.
fn in_sequences(messages: Vec<StoredMessage>) -> Vec<Vec<StoredMessage>> {
    let mut sequences: Vec<Vec<StoredMessage>> = Vec::new();
    for stored in messages {
        let key = stored.message.order_key.as_ref();
        let has_key = |sequence: &&mut Vec<StoredMessage>| {
            let first = sequence.first();
            key.is_some() && first.is_some_and(|first| first.message.order_key.as_ref() == key)
        };
        match sequences.iter_mut().find(has_key) {
            Some(sequence) => sequence.push(stored),
            None => sequences.push(vec![stored]),
        }
    }
    sequences
}

/// Returns a copy of a message that nobody can lease yet.
fn to_copy(stored: StoredMessage, move_id: u64) -> NewMessage {
    let message = stored.message;
    NewMessage {
        queue: message.queue,
        handler: stored.handler,
        function: stored.function,
        type_hash: stored.type_hash,
        caller: stored.caller,
        body: stored.body.expect("a single message has its body"),
        headers: stored.headers,
        tries: message.tries,
        backoff: stored.backoff,
        timeout: stored.timeout,
        delay: HOLD,
        priority: message.priority,
        dedupe_key: Some(format!("move:{move_id:016x}:{}", message.id)),
        order_key: message.order_key,
        trace: stored.trace,
    }
}
