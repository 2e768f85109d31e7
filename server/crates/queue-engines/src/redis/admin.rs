//! Administration of queues: numbers, lists, retries, deletions, changes and pauses.
//!
//! A selection can concern millions of messages. So the scripts treat them in steps, and other operations run in between.

use std::collections::HashMap;

use cleave_protocol::QueueName;
use cleave_protocol::api::queues::MessageState;
use futures_util::future::try_join_all;
use serde::Serialize;

use super::failure::decode;
use super::message::{AttemptAnswer, MessageAnswer, to_attempt, to_stored};
use super::script::{self, Call};
use super::settings::{to_json, to_ms};
use super::shared::Shared;
use crate::{
    Edit, ErrorSearch, History, MessageId, NewMessage, PAGE_MAX, QueueStatus, Result, Selection,
    StoredMessage,
};

/// Number of given ids that a script treats at once.
const IDS_MAX: usize = 200;
/// An id above those of all messages. Scripts know it exactly.
const ID_MAX: MessageId = (1 << 53) - 1;

/// Conditions of a selection for `lua/select.lua`.
#[derive(Serialize)]
struct Conditions<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    state: Option<MessageState>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<ErrorSearch>,
    #[serde(skip_serializing_if = "Option::is_none")]
    since_ms: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    until_ms: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    delayed: Option<bool>,
}

impl<'a> Conditions<'a> {
    fn from_selection(selection: &'a Selection) -> Self {
        Self {
            state: selection.state,
            key: selection.key(),
            error: selection.error(),
            since_ms: selection.since_ms,
            until_ms: selection.until_ms,
            delayed: selection.delayed,
        }
    }
}

/// Changes of a message for `lua/edit.lua`.
#[derive(Serialize)]
struct Changes<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    priority: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tries: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    delay_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    history: Option<MovedHistory<'a>>,
}

/// History of a moved message for `lua/edit.lua`.
#[derive(Serialize)]
struct MovedHistory<'a> {
    attempt: u32,
    lease: u32,
    is_dead: bool,
    /// In the order of [`AttemptAnswer`].
    attempts: Vec<(u32, i64, &'a str, &'a str, String)>,
}

impl<'a> MovedHistory<'a> {
    fn from_history(history: &'a History) -> Self {
        let attempts = history.attempts.iter().map(|attempt| {
            let trace = attempt.trace.map(|trace| trace.to_header());
            (
                attempt.lease_number,
                attempt.ended_ms,
                attempt.error.code.as_str(),
                attempt.error.message.as_str(),
                trace.unwrap_or_default(),
            )
        });
        Self {
            attempt: history.attempt,
            lease: history.lease_number(),
            is_dead: history.is_dead,
            attempts: attempts.collect(),
        }
    }
}

/// What `lua/scan.lua` does with selected messages.
#[derive(Clone, Copy)]
enum Action {
    List,
    Ids,
    Count,
    Delete,
}

/// Numbers of ready, waiting, leased, dead and done messages, and the time of the oldest ready one.
type StatusAnswer = (u64, u64, u64, u64, u64, Option<i64>);
/// Highest id of the next step or -1, number of selected messages, the messages, and their ids.
type ScanAnswer = (i64, u64, Vec<MessageAnswer>, Vec<MessageId>);

/// Result of all steps of a scan. The lists are empty unless its action asks for them.
#[derive(Default)]
struct Scanned {
    count: u64,
    messages: Vec<MessageAnswer>,
    ids: Vec<MessageId>,
}

impl Shared {
    async fn counts(&self, queue: &QueueName) -> Result<StatusAnswer> {
        decode(self.link.call(self.queue_call(&script::STATUS, queue)).await?)
    }

    /// Returns the numbers of messages of all queues.
    pub(super) async fn status(&self) -> Result<HashMap<QueueName, QueueStatus>> {
        self.refresh().await?;
        let queues = self.registry.queues();
        let statuses: Vec<_> = queues.keys().map(|queue| self.status_of(queue)).collect();
        Ok(try_join_all(statuses).await?.into_iter().collect())
    }

    async fn status_of(&self, queue: &QueueName) -> Result<(QueueName, QueueStatus)> {
        let (ready, waiting, leased, dead, done, oldest_ready_ms) = self.counts(queue).await?;
        let oldest_sent_ms = match ready + waiting + leased {
            0 => None,
            _ => self.oldest_sent_ms(queue).await?,
        };
        let status = QueueStatus {
            ready,
            waiting,
            leased,
            dead,
            done,
            oldest_sent_ms,
            oldest_ready_ms,
        };
        Ok((queue.clone(), status))
    }

    /// Returns the time at which the oldest unfinished message was sent.
    async fn oldest_sent_ms(&self, queue: &QueueName) -> Result<Option<i64>> {
        let mut bottom = 0_i64;
        loop {
            let call = self.queue_call(&script::OLDEST, queue).arg(bottom);
            let (next, sent_ms): (i64, Option<i64>) = decode(self.link.call(call).await?)?;
            if next < 0 {
                return Ok(sent_ms);
            }
            bottom = next;
        }
    }

    /// Returns the ids of all selected messages, newest first.
    pub(super) async fn ids(&self, selection: &Selection) -> Result<Vec<MessageId>> {
        Ok(self.scan(selection, Action::Ids, ID_MAX, u64::MAX).await?.ids)
    }

    /// Returns selected messages with ids below `before`, newest first.
    pub(super) async fn messages(
        &self,
        selection: &Selection,
        before: Option<MessageId>,
        limit: u32,
    ) -> Result<Vec<StoredMessage>> {
        let top = before.map_or(ID_MAX, |before| before.saturating_sub(1).min(ID_MAX));
        let limit = limit.clamp(1, PAGE_MAX);
        let scanned = self.scan(selection, Action::List, top, limit.into()).await?;
        scanned
            .messages
            .into_iter()
            .map(|message| to_stored(message, &selection.queue))
            .collect()
    }

    /// Returns the ids above `after` of messages that are not done, oldest first.
    pub(super) async fn ids_after(
        &self,
        queue: &QueueName,
        after: MessageId,
        limit: u32,
    ) -> Result<Vec<MessageId>> {
        let mut top = after.clamp(0, ID_MAX);
        let limit = limit as usize;
        let mut ids = Vec::new();
        while top >= 0 && ids.len() < limit {
            let call = self
                .queue_call(&script::IDS, queue)
                .arg(top)
                .arg(limit - ids.len());
            let (next, found): (i64, Vec<MessageId>) = decode(self.link.call(call).await?)?;
            ids.extend(found);
            top = next;
        }
        Ok(ids)
    }

    /// Returns the number of selected messages.
    pub(super) async fn count(&self, selection: &Selection) -> Result<u64> {
        let is_state_only = *selection
            == Selection {
                state: selection.state,
                ..Selection::all(selection.queue.clone())
            };
        if is_state_only {
            let (ready, waiting, leased, dead, done, _) = self.counts(&selection.queue).await?;
            return Ok(match selection.state {
                None => ready + waiting + leased + dead + done,
                Some(MessageState::Ready) => ready + waiting,
                Some(MessageState::Leased) => leased,
                Some(MessageState::Dead) => dead,
                Some(MessageState::Done) => done,
            });
        }
        Ok(self.scan(selection, Action::Count, ID_MAX, u64::MAX).await?.count)
    }

    /// Deletes selected messages and returns their number.
    pub(super) async fn delete(&self, selection: &Selection) -> Result<u64> {
        Ok(self
            .scan(selection, Action::Delete, ID_MAX, u64::MAX)
            .await?
            .count)
    }

    /// Treats up to `limit` selected messages with ids up to `top`, newest first.
    async fn scan(&self, selection: &Selection, action: Action, mut top: i64, limit: u64) -> Result<Scanned> {
        let mut given = given_ids(selection);
        given.reverse();
        let mut scanned = Scanned::default();
        while top > 0 && scanned.count < limit {
            // A step of a list ends early if its messages are large.
            let remaining = &given[given.partition_point(|id| *id > top)..];
            let ids: &[i64] = match remaining.chunks(IDS_MAX).next() {
                Some(ids) => ids,
                None if selection.ids.is_none() => &[],
                None => break,
            };
            let call = self
                .select_call(&script::SCAN, selection)
                .arg(match action {
                    Action::List => "list",
                    Action::Ids => "ids",
                    Action::Count => "count",
                    Action::Delete => "delete",
                })
                .arg(top)
                .arg((limit - scanned.count).min(PAGE_MAX.into()));
            let (next, count, messages, found): ScanAnswer = decode(match action {
                Action::Delete => self.link.commit(call.arg(ids)).await?,
                Action::List | Action::Ids | Action::Count => self.link.call(call.arg(ids)).await?,
            })?;
            scanned.count += count;
            scanned.messages.extend(messages);
            scanned.ids.extend(found);
            top = next;
        }
        Ok(scanned)
    }

    /// Makes selected dead messages ready again and returns their number.
    pub(super) async fn retry(&self, selection: &Selection) -> Result<u64> {
        let given = given_ids(selection);
        let mut steps = given.chunks(IDS_MAX);
        let mut bottom = 0_i64;
        let mut total = 0_u64;
        while bottom >= 0 {
            let ids: &[i64] = match steps.next() {
                Some(ids) => ids,
                None if selection.ids.is_none() => &[],
                None => break,
            };
            let call = self.select_call(&script::RETRY, selection).arg(bottom);
            let (next, count): (i64, u64) = decode(self.link.commit(call.arg(ids)).await?)?;
            total += count;
            if selection.ids.is_none() {
                bottom = next;
            }
        }
        Ok(total)
    }

    fn select_call(&self, script: &'static ::redis::Script, selection: &Selection) -> Call {
        self.queue_call(script, &selection.queue)
            .arg(to_json(&Conditions::from_selection(selection)))
    }

    /// Returns a message with its complete body and all its failed attempts.
    pub(super) async fn message(&self, queue: &QueueName, id: MessageId) -> Result<Option<StoredMessage>> {
        let call = self.queue_call(&script::SHOW, queue).arg(id);
        let answer: Option<(MessageAnswer, Vec<AttemptAnswer>)> = decode(self.link.call(call).await?)?;
        let Some((message, attempts)) = answer else {
            return Ok(None);
        };
        let mut stored = to_stored(message, queue)?;
        stored.attempts = attempts.into_iter().map(to_attempt).collect();
        Ok(Some(stored))
    }

    /// Changes a message that is neither leased nor done. Returns false if there is no such message.
    pub(super) async fn edit(&self, queue: &QueueName, id: MessageId, edit: Edit) -> Result<bool> {
        let changes = Changes {
            priority: edit.priority,
            tries: edit.tries,
            delay_ms: edit.delay.map(to_ms),
            history: edit.history.as_ref().map(MovedHistory::from_history),
        };
        let call = self
            .queue_call(&script::EDIT, queue)
            .arg(id)
            .arg(to_json(&changes))
            .arg(edit.body.as_deref());
        decode(self.link.commit(call).await?)
    }

    /// Creates the queue of a message. Returns the answer of the script.
    pub(super) async fn create(&self, first: &NewMessage) -> Result<::redis::Value> {
        let call = self.queue_call(&script::CREATE, &first.queue);
        let answer = self
            .link
            .call(call.arg(first.function.is_some()).arg(first.tries))
            .await?;
        self.refresh().await?;
        Ok(answer)
    }

    /// Pauses or resumes a queue. Returns false if it does not exist.
    pub(super) async fn pause(&self, queue: &QueueName, paused: bool) -> Result<bool> {
        let call = self.queue_call(&script::PAUSE, queue).arg(paused);
        let exists = decode(self.link.commit(call).await?)?;
        self.refresh().await?;
        Ok(exists)
    }
}

/// Returns the ids that a selection names, in their order.
fn given_ids(selection: &Selection) -> Vec<MessageId> {
    let named = selection.ids().into_iter().flatten().copied();
    let mut ids: Vec<_> = named.filter(|id| (1..ID_MAX).contains(id)).collect();
    ids.sort_unstable();
    ids.dedup();
    ids
}
