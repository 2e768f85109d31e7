//! Sends messages to [`Queues`]: duplicates, limits, and new queues.

use bytes::Bytes;
use protocol::QueueName;

use super::index::Settings;
use super::names::{Kind, Token};
use super::queues::{CHANGES_MAX, Queues};
use super::record::{Content, GROWTH_BYTES_MAX, Head, Phase, is_remembered};
use super::store::failed;
use crate::{Error, MessageId, NewMessage, RejectReason, Result};

impl Queues {
    /// Sends a message. Returns the id of the first one if it is a duplicate.
    pub(super) async fn enqueue(&self, message: NewMessage) -> Result<MessageId> {
        message.check()?;
        self.wait_until_loaded().await?;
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
        let payload = Content::new(message).encode();
        self.check_size(name, payload.len())?;
        self.create(name, message.function.is_some()).await?;
        // Counts the message until the index does.
        let _reservation = self.index.reserve(name).map_err(|reason| refused(name, reason))?;
        let head = Head::new(message, enqueued_ms);
        let window = self.options.queue(name).dedupe_window;
        let mut replaced = 0;
        for _ in 0..CHANGES_MAX {
            let subject = self.names.message(name, token);
            if let Some(seq) = self.store.put(&subject, replaced, &head, payload.clone()).await? {
                self.index.wait_for(seq).await;
                return Ok(head.id_at(seq));
            }
            // Another message has the subject. This machine has not seen it yet, or has already forgotten it.
            let Some(record) = self.store.newest(&subject).await? else {
                replaced = 0;
                continue;
            };
            let existing: Head = record.head()?;
            let id = existing.id_at(record.seq);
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
        Err(failed(
            "other machines keep sending messages with the same dedupe key",
        ))
    }

    /// Creates a queue unless it exists. Fails if it has the other kind of messages.
    pub(super) async fn create(&self, name: &QueueName, calls: bool) -> Result<()> {
        let known = self.index.queue(name, |queue| queue.settings);
        let settings = match known {
            Some(known) => known.value,
            None => {
                self.index
                    .check_queue_count()
                    .map_err(|reason| refused(name, reason))?;
                self.create_settings(name, calls).await?
            }
        };
        if settings.calls == calls {
            Ok(())
        } else {
            Err(refused(name, RejectReason::KindMismatch))
        }
    }

    async fn create_settings(&self, name: &QueueName, calls: bool) -> Result<Settings> {
        let subject = self.names.record(name, Kind::Settings);
        let settings = Settings { calls, paused: false };
        match self.store.put(&subject, 0, &settings, Bytes::new()).await? {
            Some(seq) => {
                self.index.wait_for(seq).await;
                Ok(settings)
            }
            None => match self.store.newest(&subject).await? {
                Some(record) => record.head(),
                None => Err(failed(format!(
                    "the settings of `{name}` were deleted from the stream"
                ))),
            },
        }
    }

    /// Returns an error if a message with this content can outgrow the server's maximum.
    pub(super) fn check_size(&self, name: &QueueName, content_bytes: usize) -> Result<()> {
        let (needed, bytes_max) = (content_bytes + GROWTH_BYTES_MAX, self.client.max_payload());
        if needed <= bytes_max {
            return Ok(());
        }
        Err(Error::Invalid {
            queue: name.clone(),
            reason: format!(
                "it needs {needed} bytes with its history, and the NATS server accepts {bytes_max}; raise \
                 `max_payload` in the configuration of the server"
            ),
        })
    }
}

pub(super) fn refused(queue: &QueueName, reason: RejectReason) -> Error {
    Error::Refused {
        queue: queue.clone(),
        reason,
    }
}
