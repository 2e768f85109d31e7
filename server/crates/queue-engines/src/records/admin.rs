//! Administration of [`Queues`]: lists, selections, retries, deletions, changes and pauses.
//!
//! The index selects the messages. Their records are read or changed one by one, several at the same time.

use bytes::Bytes;
use cleave_protocol::api::queues::{LastError, Message};
use cleave_protocol::{HandlerName, QueueName};
use futures_util::future::{join_all, try_join_all};

use super::clock::to_ms;
use super::names::Kind;
use super::queues::{CHANGES_MAX, Change, Queues};
use super::record::{Content, Head, Phase};
use crate::transfer::{READ_BYTES_MAX, fitting};
use crate::{
    Edit, Error, MessageId, NewMessage, PAGE_BODY_BYTES_MAX, PAGE_MAX, QueueOptions, Result, Selection,
    StoredMessage, link_to_span,
};

/// Number of messages that are read or changed at the same time.
const TOGETHER_MAX: usize = 64;

impl Queues {
    /// Returns selected messages with ids below `before`, newest first.
    pub(super) async fn messages(
        &self,
        selection: &Selection,
        before: Option<MessageId>,
        limit: u32,
    ) -> Result<Vec<StoredMessage>> {
        let limit = limit.clamp(1, PAGE_MAX) as usize;
        let mut page = Vec::new();
        let mut next = Some(before.unwrap_or(MessageId::MAX));
        while let Some(before) = next.filter(|_| page.len() < limit) {
            let missing = limit - page.len();
            let selected = self
                .read(|index| index.select(selection, before, missing))
                .await?;
            let mut remaining = &selected.ids[..];
            while let Some(part) = self.next_part(&selection.queue, &mut remaining) {
                let reads: Vec<_> = part
                    .iter()
                    .map(|id| self.find_listed(&selection.queue, *id))
                    .collect();
                let read = try_join_all(reads).await?.into_iter().flatten();
                // A consumer may have leased or settled a message since its selection.
                page.extend(
                    read.filter(|stored| selection.state.is_none_or(|state| stored.message.state == state)),
                );
            }
            next = selected.next;
        }
        Ok(page)
    }

    /// Takes the messages that are read or changed at the same time. Consumers get their turn between two such parts.
    fn next_part<'a>(&self, name: &QueueName, remaining: &mut &'a [MessageId]) -> Option<&'a [MessageId]> {
        let count = self.index.queue(name, |queue| {
            let ids = remaining.iter().take(TOGETHER_MAX);
            fitting(ids.map(|id| queue.messages.payload_bytes(*id)), READ_BYTES_MAX)
        });
        remaining.split_off(..count).filter(|part| !part.is_empty())
    }

    /// Reads a message for a list, so that a large body does not stay in memory.
    async fn find_listed(&self, name: &QueueName, id: MessageId) -> Result<Option<StoredMessage>> {
        let found = self.find(name, id).await?;
        Ok(found.map(|message| match message.content() {
            Ok(content) => without_details(self.with_delay(describe(name, id, &message.head, content))),
            Err(error) => describe_unreadable(name, id, &message.head, &error),
        }))
    }

    /// Returns a message with its complete content.
    pub(super) async fn message(&self, name: &QueueName, id: MessageId) -> Result<Option<StoredMessage>> {
        let Some(message) = self.find(name, id).await? else {
            return Ok(None);
        };
        let content = message.content()?;
        Ok(Some(self.with_delay(describe(name, id, &message.head, content))))
    }

    /// Adds whether a message waits. Only the index knows about the other messages with its order key.
    fn with_delay(&self, mut stored: StoredMessage) -> StoredMessage {
        let message = &mut stored.message;
        message.delayed = self
            .index
            .queue(&message.queue, |queue| queue.messages.is_delayed(message.id));
        stored
    }

    /// Reads the record of a message. Returns `None` if it is finished.
    async fn find(&self, name: &QueueName, id: MessageId) -> Result<Option<Change>> {
        for _ in 0..CHANGES_MAX {
            let transfer = self.begin_read(name, id).await;
            let Some(seq) = self.record_of(name, id).await? else {
                return Ok(None);
            };
            if let Some(record) = self.read_record(seq).await? {
                let head: Head = record.head()?;
                let payload = record.data.payload.clone();
                if head.phase == Phase::Finished {
                    return Ok(None);
                }
                return Ok(Some(Change {
                    head,
                    payload,
                    record,
                }));
            }
            drop(transfer);
            self.index.wait_for_successor(name, id, seq).await;
        }
        Ok(None)
    }

    /// Returns the ids above `after` of messages that are not done, oldest first.
    pub(super) async fn ids_after(
        &self,
        name: &QueueName,
        after: MessageId,
        limit: u32,
    ) -> Result<Vec<MessageId>> {
        self.read(|index| index.queue(name, |queue| queue.messages.ids_after(after, limit as usize)))
            .await
    }

    /// Returns the number of selected messages.
    pub(super) async fn count(&self, selection: &Selection) -> Result<u64> {
        Ok(self.selected(selection).await?.len() as u64)
    }

    /// Returns the ids of all selected messages, newest first.
    pub(super) async fn selected(&self, selection: &Selection) -> Result<Vec<MessageId>> {
        let mut ids = Vec::new();
        let mut next = Some(MessageId::MAX);
        while let Some(before) = next {
            let selected = self
                .read(|index| index.select(selection, before, usize::MAX))
                .await?;
            ids.extend(selected.ids);
            next = selected.next;
        }
        Ok(ids)
    }

    /// Makes selected dead messages ready again with all their tries. Returns their number.
    pub(super) async fn retry(&self, selection: &Selection) -> Result<u64> {
        let Some(dead) = selection.only_dead() else {
            return Ok(0);
        };
        let name = &selection.queue;
        let mut ids = self.selected(&dead).await?;
        ids.reverse();

        let mut retried = 0;
        let mut remaining = &ids[..];
        while let Some(part) = self.next_part(name, &mut remaining) {
            let sequences = self
                .read(|index| index.queue(name, |queue| queue.messages.by_order_key(part)))
                .await?;
            let retries: Vec<_> = sequences
                .iter()
                .map(|ids| self.retry_in_order(name, ids))
                .collect();
            retried += join_all(retries).await.into_iter().sum::<Result<u64>>()?;
        }
        Ok(retried)
    }

    /// Makes dead messages ready one after the other, because a consumer can lease each at once. Returns their number.
    async fn retry_in_order(&self, name: &QueueName, ids: &[MessageId]) -> Result<u64> {
        let mut retried = 0;
        for id in ids {
            let revived = self.change(name, *id, CHANGES_MAX, |message| {
                let is_dead = message.head.phase == Phase::Dead;
                message.head.revive(self.clock.now_ms());
                Ok(is_dead.then_some(()))
            });
            retried += u64::from(revived.await?.is_some());
        }
        Ok(retried)
    }

    /// Deletes selected messages. Returns their number.
    pub(super) async fn delete(&self, selection: &Selection) -> Result<u64> {
        let window = self.options.queue(&selection.queue).dedupe_window;
        let deleted = self
            .change_selected(selection, |message| {
                // It can have changed since it was selected.
                let phase = message.head.phase;
                let is_selected = selection.state.is_none_or(|state| state == phase.state());
                message.finish(self.clock.now_ms(), window);
                Ok((phase != Phase::Finished && is_selected).then_some(()))
            })
            .await;
        let missing = self.missing.lock().take_if(|_| self.store.is_full());
        if let Some(missing) = missing {
            self.check_missing(missing, 0).await;
        }
        deleted
    }

    async fn change_selected(
        &self,
        selection: &Selection,
        change: impl Fn(&mut Change) -> Result<Option<()>>,
    ) -> Result<u64> {
        let ids = self.selected(selection).await?;

        let mut changed = 0;
        let mut remaining = &ids[..];
        while let Some(part) = self.next_part(&selection.queue, &mut remaining) {
            let changes: Vec<_> = part
                .iter()
                .map(|id| self.change(&selection.queue, *id, CHANGES_MAX, &change))
                .collect();
            for result in join_all(changes).await {
                changed += u64::from(result?.is_some());
            }
        }
        Ok(changed)
    }

    /// Changes a message that is neither leased nor done.
    pub(super) async fn edit(&self, name: &QueueName, id: MessageId, edit: Edit) -> Result<bool> {
        edit.check(name)?;
        let edited = self
            .change(name, id, CHANGES_MAX, |message| {
                if !matches!(message.head.phase, Phase::Ready | Phase::Dead) {
                    return Ok(None);
                }
                if edit.body.is_some() || edit.history.is_some() {
                    let mut content = message.content()?;
                    content.body = edit.body.clone().unwrap_or(content.body);
                    if let Some(history) = &edit.history {
                        content.set_attempts(&history.attempts);
                    }
                    message.payload = content.encode();
                    self.check_size(name, message.payload.len())?;
                }
                let head = &mut message.head;
                // A late success concerns the old body.
                head.lease_number += u32::from(edit.body.is_some() && head.lease_number > 0);
                head.priority = edit.priority.unwrap_or(head.priority);
                head.tries = edit.tries.unwrap_or(head.tries);
                if let (Some(delay), Phase::Ready) = (edit.delay, head.phase) {
                    head.at_ms = self.clock.now_ms().saturating_add(to_ms(delay));
                }
                if let Some(history) = &edit.history {
                    head.adopt(history, self.clock.now_ms());
                }
                Ok(Some(()))
            })
            .await?;
        Ok(edited.is_some())
    }

    /// Pauses or resumes a queue. Returns false if it does not exist.
    pub(super) async fn pause(&self, name: &QueueName, paused: bool) -> Result<bool> {
        let subject = self.names.record(name, Kind::Settings);
        for _ in 0..CHANGES_MAX {
            let known = self.index.progress().seq;
            let settings = self
                .read(|index| index.queue(name, |queue| queue.settings))
                .await?;
            let Some(mut settings) = settings else {
                return Ok(false);
            };
            settings.value.paused = paused;
            let stored = self.store.put_head(&subject, settings.seq, &settings.value);
            if let Some(seq) = stored.await? {
                self.index.wait_for(seq).await;
                return Ok(true);
            }
            self.index.wait_for_news(known).await;
        }
        Err(self.failed("other machines keep changing the settings of the queue"))
    }
}

/// Returns a message as lists show it.
fn without_details(stored: StoredMessage) -> StoredMessage {
    StoredMessage {
        body: stored.body.filter(|body| body.len() <= PAGE_BODY_BYTES_MAX),
        attempts: Vec::new(),
        ..stored
    }
}

/// Describes a message whose content cannot be read, so that people can find and delete it.
fn describe_unreadable(name: &QueueName, id: MessageId, head: &Head, error: &Error) -> StoredMessage {
    let options = QueueOptions::default();
    let unknown = NewMessage::plain(name.clone(), HandlerName::queue(), Bytes::new(), &options);
    let mut stored = describe(name, id, head, Content::new(&unknown));
    stored.message.last_error = Some(LastError {
        code: "unreadable".into(),
        message: error.to_string(),
    });
    stored.body = None;
    stored
}

fn describe(name: &QueueName, id: MessageId, head: &Head, content: Content) -> StoredMessage {
    let attempts = content.attempts();
    let Content { envelope, body, .. } = content;
    let function = envelope.function();
    let type_hash = envelope.type_hash();
    let trace = envelope.trace();
    let backoff = envelope.backoff();
    let timeout = envelope.timeout();
    let last_attempt = attempts.last();
    StoredMessage {
        message: Message {
            id,
            queue: name.clone(),
            state: head.phase.state(),
            delayed: false,
            outcome: None,
            function: function.as_ref().map(ToString::to_string).unwrap_or_default(),
            attempt: head.attempt,
            tries: head.tries,
            enqueued_unix_ms: head.enqueued_ms,
            due_unix_ms: head.at_ms,
            body_bytes: body.len() as u64,
            arguments: None,
            last_error: last_attempt.map(|attempt| attempt.error.clone()),
            trace: trace.and_then(link_to_span),
            attempt_trace: last_attempt
                .and_then(|attempt| attempt.trace)
                .and_then(link_to_span),
            priority: head.priority,
            order_key: head.order_key.clone(),
        },
        caller: envelope.caller,
        handler: envelope.handler,
        function,
        type_hash,
        backoff,
        timeout,
        trace,
        headers: envelope.headers,
        body: Some(body),
        attempts,
    }
}
