//! How a [`Copier`] moves one batch of messages.
//!
//! 1. The record of the move gets the ids of the originals.
//! 2. The copies are stored with a long delay, so that nobody can lease them yet.
//! 3. The record gets their ids.
//! 4. The originals are deleted, and the copies get their real delay.
//!
//! So a message can always be leased from one engine at most, and one of them always has it. After a crash or an error,
//! [`Copier::end_batch`] finishes the recorded copies, and deletes all others. It finds those by their dedupe keys.
//!
//! All functions need the turn of the move.

use std::time::Duration;

use bytes::Bytes;
use cleave_protocol::HandlerName;
use cleave_protocol::api::queues::MessageState;
use cleave_protocol::builtin::queue::on_message;
use cleave_queue_engines::{
    Edit, Engine, EngineKind, Error, History, MessageId, NewMessage, QueueOptions, Result, StoredMessage,
};
use futures_util::future::join_all;

use super::copier::{BATCH_MAX, Copier};
use super::leftovers::Leftovers;
use super::record::{BatchSides, CopiedMessage, MoveRecord};
use super::sections::Side;

/// Delay of a copy until its original is deleted. It is longer than a crashed node stays down.
pub(super) const HOLD: Duration = Duration::from_secs(30 * 24 * 3_600);

/// What became of messages with the same order key.
#[derive(Default)]
struct Sent {
    copies: Vec<CopiedMessage>,
    /// The later messages were not sent.
    failure: Option<Unsent>,
}

struct Unsent {
    original: MessageId,
    order_key: Option<String>,
    error: Error,
    may_have_copy: bool,
}

impl Copier {
    /// Moves messages of one engine to the end of the target. If that fills up, the copies that it has accepted can still
    /// be processed, which frees space.
    pub(super) async fn move_batch(
        &self,
        side: Side,
        messages: Vec<StoredMessage>,
        leftovers: &mut Leftovers,
    ) -> Result<()> {
        if messages.is_empty() {
            return Ok(());
        }
        // The target still remembers the dedupe keys of deleted copies.
        let batch_id = rand::random();
        self.update_record(|record| {
            record.id = batch_id;
            record.sides = BatchSides {
                originals: side,
                copies: Side::Target,
            };
            record.sending = Some(messages.iter().map(|stored| stored.message.id).collect());
        })
        .await?;

        let mut sending = Vec::new();
        for sequence in in_sequences(messages) {
            sending.push(self.send(sequence, batch_id));
        }
        let mut copies = Vec::new();
        let mut uncertain = Vec::new();
        let mut failure = None;
        for sent in join_all(sending).await {
            copies.extend(sent.copies);
            let Some(Unsent {
                original,
                order_key,
                error,
                may_have_copy,
            }) = sent.failure
            else {
                continue;
            };
            uncertain.extend(may_have_copy.then_some(original));
            match error {
                Error::Invalid { .. } | Error::TooLarge { .. } => {
                    leftovers.refuse(order_key, format!("message {original}: {error}"));
                }
                error => failure = Some(error),
            }
        }

        leftovers.moved += copies.len() as u64;
        self.update_record(|record| {
            if side == Side::Source {
                record.copied += copies.len() as u64;
            }
            record.batch = copies;
            record.sending = Some(uncertain);
        })
        .await?;
        let ended = self.end_batch().await;
        failure.map_or(ended, Err)?;
        self.check_target().await
    }

    /// Stores copies, one after the other, until one fails.
    async fn send(&self, messages: Vec<StoredMessage>, batch_id: u64) -> Sent {
        let mut sent = Sent::default();
        for stored in messages {
            let original = stored.message.id;
            let order_key = stored.message.order_key.clone();
            // A history is added to a copy that is already stored.
            let has_history = stored.message.attempt > 0 || !stored.attempts.is_empty();
            match self.send_copy(stored, batch_id).await {
                Ok(copied) => sent.copies.push(copied),
                Err(error) => {
                    let is_refused = matches!(
                        error,
                        Error::Invalid { .. } | Error::TooLarge { .. } | Error::Refused { .. }
                    );
                    sent.failure = Some(Unsent {
                        may_have_copy: has_history || !is_refused,
                        original,
                        order_key,
                        error,
                    });
                    break;
                }
            }
        }
        sent
    }

    async fn send_copy(&self, stored: StoredMessage, batch_id: u64) -> Result<CopiedMessage> {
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
            .call(|engine| engine.enqueue(to_copy(stored, batch_id)))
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

    /// Finishes or undoes what is left of the last batch. Afterwards, each message is stored exactly once.
    pub(super) async fn end_batch(&self) -> Result<()> {
        let mut record = self.record().await?;
        if record.batch.is_empty() && record.sending.as_ref().is_some_and(Vec::is_empty) {
            return Ok(());
        }
        if self.is_batch_lost(&record).await? {
            self.abandon_batch(&mut record).await?;
        }
        self.delete_originals(&record).await?;

        // Before the release, while a full engine is still full, and so stores no probes.
        let unrecorded = self.find_unrecorded(&record).await?;
        self.delete(record.sides.copies, unrecorded).await?;

        let mut releasing = Vec::new();
        for copied in &record.batch {
            releasing.push(self.release(record.sides.copies, copied));
        }
        join_all(releasing).await.into_iter().collect::<Result<()>>()?;

        self.update_record(|record| {
            record.batch.clear();
            record.sending = Some(Vec::new());
            record.is_restored = false;
        })
        .await
    }

    pub(super) async fn delete_originals(&self, record: &MoveRecord) -> Result<()> {
        let originals = record.batch.iter().map(|copied| copied.original).collect();
        self.delete(record.sides.originals, originals).await
    }

    async fn delete(&self, side: Side, ids: Vec<MessageId>) -> Result<()> {
        if ids.is_empty() {
            return Ok(());
        }
        let selection = self.all().with_ids(ids)?;
        self.engine(side)
            .call(|engine| engine.delete(&selection))
            .await
            .map(drop)
    }

    /// Returns the originals that may have a copy which is not in the record.
    pub(super) async fn uncertain(&self, record: &MoveRecord) -> Result<Vec<MessageId>> {
        let source = self.engine(record.sides.originals);
        let Some(sending) = &record.sending else {
            // An earlier version was copying the oldest messages, except for those that had to wait.
            return source
                .call(|engine| engine.ids_after(&self.queue, 0, 2 * BATCH_MAX))
                .await;
        };
        if !record.is_restored {
            return Ok(sending.clone());
        }

        // No server goes back to the time of a backup. A copy whose original is gone is the message itself.
        let mut existing = Vec::new();
        for &id in sending {
            let original = source.call(|engine| engine.message(&self.queue, id)).await?;
            existing.extend(original.map(|_| id));
        }
        Ok(existing)
    }

    /// Sends an empty probe with the dedupe key of each uncertain copy. Returns the ids of the copies, or else of the probes.
    async fn find_unrecorded(&self, record: &MoveRecord) -> Result<Vec<MessageId>> {
        let uncertain = self.uncertain(record).await?;
        let connected = self.engine(record.sides.copies);
        // Redis stores concurrent messages with one script, which a full server refuses as a whole.
        let is_redis = connected.guarantee().engine == EngineKind::Redis;
        let together = if is_redis { 1 } else { BATCH_MAX as usize };

        let mut found = Vec::new();
        for originals in uncertain.chunks(together) {
            let mut probes = Vec::new();
            for original in originals {
                let probe = self.probe(record.id, *original);
                probes.push(connected.call(|engine| Box::pin(send_probe(engine, probe))));
            }
            for answer in join_all(probes).await {
                found.extend(answer?);
            }
        }
        Ok(found)
    }

    fn probe(&self, batch_id: u64, original: MessageId) -> NewMessage {
        let options = QueueOptions::default();
        let mut probe = NewMessage {
            delay: HOLD,
            dedupe_key: Some(dedupe_key(batch_id, original)),
            ..NewMessage::plain(self.queue.clone(), HandlerName::queue(), Bytes::new(), &options)
        };
        if let Some(watched) = self.watched() {
            probe.function = watched.calls.then(on_message);
            probe.tries = watched.tries.max(1);
        }
        probe
    }

    /// Lets a copy be leased. A repetition can only make it due earlier.
    async fn release(&self, side: Side, copied: &CopiedMessage) -> Result<()> {
        let target = self.engine(side);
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

/// Returns the id that the dedupe key of a probe has. A full engine still recognizes duplicates, so a refusal means none.
async fn send_probe(engine: &dyn Engine, probe: NewMessage) -> Result<Option<MessageId>> {
    match engine.enqueue(probe).await {
        Err(Error::Refused { .. } | Error::Invalid { .. }) => Ok(None),
        Err(error) if error.is_lack_of_space() => Ok(None),
        sent => sent.map(Some),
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
fn to_copy(stored: StoredMessage, batch_id: u64) -> NewMessage {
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
        dedupe_key: Some(dedupe_key(batch_id, message.id)),
        order_key: message.order_key,
        trace: stored.trace,
    }
}

pub(super) fn dedupe_key(batch_id: u64, original: MessageId) -> String {
    format!("move:{batch_id:016x}:{original}")
}
