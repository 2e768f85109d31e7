//! Sends messages to [`Queues`]: duplicates, limits, ids, and new queues.

use cleave_protocol::QueueName;

use super::ids::Step;
use super::index::Settings;
use super::names::{Kind, Token};
use super::queues::{CHANGES_MAX, Queues};
use super::record::{Content, GROWTH_BYTES_MAX, Head, Phase, is_remembered};
use super::store::{Draft, random_text};
use crate::{Error, MessageId, NewMessage, RejectReason, Result};

impl Queues {
    /// Sends a message. Returns the id of the first one if it is a duplicate.
    pub(super) async fn enqueue(&self, message: NewMessage) -> Result<MessageId> {
        message.check()?;
        self.store.server.require()?;
        self.wait_until_loaded().await?;
        let _transfer = self.sends.reserve(message.body.len()).await;
        let now_ms = self.clock.now_ms();
        let Some(key) = &message.dedupe_key else {
            return self.send(&message, Token::Random(rand::random()), now_ms).await;
        };
        let window = self.options.queue(&message.queue).dedupe_window;
        let newest = self
            .index
            .queue(&message.queue, |queue| queue.messages.newest_with_key(key));
        let after = match newest {
            Some((id, phase, sent_ms)) if is_remembered(phase, sent_ms, now_ms, window) => return Ok(id),
            Some((id, Phase::Dead, _)) => id,
            _ => 0,
        };
        self.send(&message, Token::Dedupe { key, after }, now_ms).await
    }

    /// Stores a message that was sent at `enqueued_ms`. Returns the id of the existing one if it is a duplicate.
    pub(super) async fn send(
        &self,
        message: &NewMessage,
        mut token: Token<'_>,
        enqueued_ms: i64,
    ) -> Result<MessageId> {
        let name = &message.queue;
        let draft = Draft::new(&Head::new(message, enqueued_ms), Content::new(message).encode());
        self.check_size(name, draft.payload.len())?;
        self.create(name, message.function.is_some()).await?;
        // Counts the message until the index does.
        let _reservation = self
            .index
            .reserve(name)
            .map_err(|reason| Error::refused(name, reason))?;
        let window = self.options.queue(name).dedupe_window;
        let mut replaced = 0;
        for _ in 0..CHANGES_MAX {
            let subject = self.names.message(name, token);
            let known = self.index.progress();
            let is_copy = matches!(token, Token::Copy { .. });
            // A topic that fills the store can only drain through copies.
            let stored = if is_copy && self.store.is_full() {
                self.store.put(&subject, replaced, &draft).await?
            } else {
                let admit = || self.admit(draft.payload.len(), is_copy);
                self.store.write(&subject, replaced, &draft, admit).await?
            };
            if let Some(seq) = stored {
                if seq <= known.seq && self.index.progress().epoch == known.epoch {
                    // The server has other data than the follower has read.
                    self.reload().await;
                }
                let id = self.id_of(seq).await?;
                // The server can have lost the queue in the meantime, and nobody leases from a queue that does not exist.
                self.create(name, message.function.is_some()).await?;
                return Ok(id);
            }
            // Another message has the subject. This machine has not seen it yet, or has already forgotten it.
            let Some(record) = self.store.newest(&subject).await? else {
                self.index.wait_for_news(known.seq).await;
                replaced = 0;
                continue;
            };
            let existing: Head = record.head()?;
            let id = self.id_of(existing.first_seq(record.seq)).await?;
            let Token::Dedupe { key, .. } = token else {
                return Ok(id);
            };
            if is_remembered(existing.phase, existing.enqueued_ms, self.clock.now_ms(), window) {
                return Ok(id);
            }
            if existing.phase == Phase::Dead {
                token = Token::Dedupe { key, after: id };
                replaced = 0;
            } else {
                replaced = record.seq;
            }
        }
        Err(self.failed("other machines keep sending messages with the same dedupe key"))
    }

    /// Waits until a new message can be stored. Copies go on with weak settings, because they are already accepted.
    pub(super) async fn admit(&self, bytes: usize, is_copy: bool) -> Result<()> {
        self.wait_until_loaded().await?;
        if !is_copy {
            self.store.server.require()?;
        }
        self.store.server.admit(&self.store, bytes).await?;
        let pending = *self.pending_step.lock();
        if let Some(step) = pending {
            self.put_step(step).await?;
            *self.pending_step.lock() = None;
        }
        Ok(())
    }

    /// Returns the id of the message whose first record has this sequence number.
    async fn id_of(&self, seq: u64) -> Result<MessageId> {
        self.index.wait_for(seq).await;
        let id = self.read(|index| (index.progress().seq >= seq).then(|| index.ids(|ids| ids.id(seq))));
        id.await?
            .ok_or_else(|| self.failed("the message was stored, but cannot be read again"))
    }

    /// Makes the ids of all later messages greater than `id`.
    pub(super) async fn raise_ids(&self, id: MessageId) -> Result<()> {
        let seq = self.read(|index| index.progress().seq).await?;
        let offset = id.saturating_sub_unsigned(seq);
        self.put_step(Step { offset }).await
    }

    pub(super) async fn put_step(&self, step: Step) -> Result<()> {
        let subject = self.names.step(&random_text());
        self.store.put_head(&subject, 0, &step).await.map(drop)
    }

    /// Creates a queue unless it exists. Fails if it has the other kind of messages.
    pub(super) async fn create(&self, name: &QueueName, calls: bool) -> Result<()> {
        let known = self.index.queue(name, |queue| queue.settings);
        let settings = match known {
            Some(known) => known.value,
            None => {
                self.index
                    .check_queue_count()
                    .map_err(|reason| Error::refused(name, reason))?;
                self.create_settings(name, calls).await?
            }
        };
        if settings.calls == calls {
            Ok(())
        } else {
            Err(Error::refused(name, RejectReason::KindMismatch))
        }
    }

    async fn create_settings(&self, name: &QueueName, calls: bool) -> Result<Settings> {
        let subject = self.names.record(name, Kind::Settings);
        let settings = Settings { calls, paused: false };
        for _ in 0..CHANGES_MAX {
            let known = self.index.progress().seq;
            if let Some(seq) = self.store.put_head(&subject, 0, &settings).await? {
                self.index.wait_for(seq).await;
                return Ok(settings);
            }
            if let Some(record) = self.store.newest(&subject).await? {
                return record.head();
            }
            // A cluster also reports a conflict with a record that it has not stored yet.
            self.index.wait_for_news(known).await;
        }
        Err(self.failed(format!("the settings of `{name}` were deleted from the server")))
    }

    /// Returns an error if a message with this content can outgrow the server's maximum.
    pub(super) fn check_size(&self, name: &QueueName, content_bytes: usize) -> Result<()> {
        let needed = content_bytes + GROWTH_BYTES_MAX;
        let (bytes_max, remedy) = self.store.server.record_limit();
        if needed <= bytes_max {
            return Ok(());
        }
        Err(Error::Invalid {
            queue: name.clone(),
            reason: format!(
                "it needs {needed} bytes with its history, and the server accepts {bytes_max}; {remedy}"
            ),
        })
    }
}
