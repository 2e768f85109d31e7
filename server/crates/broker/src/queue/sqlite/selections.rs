//! Lists, counts and changes selected messages for people.
//!
//! A change of many messages runs in batches: a read connection finds the next messages, and the writer changes them. So
//! other operations never wait long, and messages that change in between are checked again.

use std::ops::Range;

use cleave_protocol::QueueName;
use cleave_protocol::api::queues::MessageState;
use cleave_queue_engines::{MessageId, Result, Selection, StoredMessage};

use super::SqliteEngine;
use super::store::{self, Order, ROWS_MAX, Scope};
use super::writer::{DeleteRequest, Op};

/// Maximum size of a body that is returned with a page.
const PAGE_BODY_BYTES_MAX: i64 = 64 << 10;

impl SqliteEngine {
    /// Returns one page of messages, newest first.
    pub(super) async fn list(
        &self,
        selection: &Selection,
        before: Option<MessageId>,
        limit: u32,
    ) -> Result<Vec<StoredMessage>> {
        let mut ids = self.id_range(selection).await?;
        ids.end = ids.end.min(before.unwrap_or(MessageId::MAX));
        let scope = Scope::new(selection, ids);
        store::page(
            self.searches.readers(),
            &scope,
            limit.min(ROWS_MAX),
            PAGE_BODY_BYTES_MAX,
        )
        .await
        .map_err(|error| self.read_error(error))
    }

    /// Returns a message with its body and failed attempts.
    pub(super) async fn find_message(
        &self,
        queue: &QueueName,
        id: MessageId,
    ) -> Result<Option<StoredMessage>> {
        let pool = self.lists.readers();
        let found = store::messages(pool, &[id], i64::MAX).await;
        let mut found = found.map_err(|error| self.read_error(error))?;
        let Some(mut stored) = found.pop().filter(|stored| stored.message.queue == *queue) else {
            return Ok(None);
        };
        let attempts = store::attempts(pool, id).await;
        stored.attempts = attempts.map_err(|error| self.read_error(error))?;
        Ok(Some(stored))
    }

    /// Returns the ids above `after` of messages that are not done, oldest first.
    pub(super) async fn find_after(
        &self,
        queue: &QueueName,
        after: MessageId,
        limit: u32,
    ) -> Result<Vec<MessageId>> {
        let everything = Selection::all(queue.clone());
        // All states in one statement, so that a message that changes its state meanwhile is not missed.
        let scope = Scope::new(&everything, after.saturating_add(1)..MessageId::MAX).without_done();
        store::find(self.db.readers(), &scope, Order::OldestFirst, limit.min(ROWS_MAX))
            .await
            .map_err(|error| self.read_error(error))
    }

    /// Returns the ids of all selected messages, newest first.
    pub(super) async fn find_selected(&self, selection: &Selection) -> Result<Vec<MessageId>> {
        let mut remaining = self.id_range(selection).await?;
        let mut all = Vec::new();
        while let Some(ids) = self.next_batch(selection, &mut remaining).await? {
            all.extend(ids);
        }
        Ok(all)
    }

    pub(super) async fn count_selected(&self, selection: &Selection) -> Result<u64> {
        let is_simple = Selection {
            state: selection.state,
            ..Selection::all(selection.queue.clone())
        } == *selection;
        let count = if is_simple {
            store::count_state(self.lists.readers(), &selection.queue, selection.state).await
        } else {
            let ids = self.id_range(selection).await?;
            store::count(self.searches.readers(), &Scope::new(selection, ids)).await
        };
        count.map_err(|error| self.read_error(error))
    }

    pub(super) async fn retry_selected(&self, selection: &Selection) -> Result<u64> {
        if selection.state.is_some_and(|state| state != MessageState::Dead) {
            return Ok(0);
        }
        let dead = Selection {
            state: Some(MessageState::Dead),
            ..selection.clone()
        };
        let found = self.find_selected(&dead).await?;

        // Oldest first, because a consumer can lease the messages of one batch before the next one.
        let mut total = 0;
        for ids in found.chunks(ROWS_MAX as usize).rev() {
            total += self.submit((dead.queue.clone(), ids.to_vec()), Op::Retry).await?;
        }
        Ok(total)
    }

    pub(super) async fn delete_selected(&self, selection: &Selection) -> Result<u64> {
        let mut remaining = self.id_range(selection).await?;
        let mut total = 0;
        while let Some(ids) = self.next_batch(selection, &mut remaining).await? {
            let request = DeleteRequest {
                queue: selection.queue.clone(),
                ids,
                state: selection.state,
            };
            total += self.submit(request, Op::Delete).await?;
        }
        Ok(total)
    }

    /// Returns the newest selected messages among the remaining ids, and excludes them from the next batch. Returns `None`
    /// after the last one.
    async fn next_batch(
        &self,
        selection: &Selection,
        remaining: &mut Range<MessageId>,
    ) -> Result<Option<Vec<MessageId>>> {
        let scope = Scope::new(selection, remaining.clone());
        let found = store::find(self.searches.readers(), &scope, Order::NewestFirst, ROWS_MAX).await;
        let ids = found.map_err(|error| self.read_error(error))?;
        let Some(last) = ids.last() else { return Ok(None) };
        remaining.end = *last;
        Ok(Some(ids))
    }

    /// Returns the ids that the messages of a selection can have, so that a short period does not need to read all messages.
    async fn id_range(&self, selection: &Selection) -> Result<Range<MessageId>> {
        let start = self.first_id_since(selection.since_ms, 0).await?;
        let end = self.first_id_since(selection.until_ms, MessageId::MAX).await?;
        Ok(start..end)
    }

    async fn first_id_since(&self, time_ms: Option<i64>, default: MessageId) -> Result<MessageId> {
        let Some(time_ms) = time_ms else {
            return Ok(default);
        };
        store::ids_since(self.lists.readers(), time_ms)
            .await
            .map_err(|error| self.read_error(error))
    }
}
