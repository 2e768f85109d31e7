//! `Holders`: the engines that have the messages of a queue, for the commands of an operator.
//!
//! While the queue moves, there are two. A command then runs between two batches, when each message is in exactly one.

use std::cmp::Reverse;
use std::sync::Arc;

use cleave_protocol::QueueName;
use cleave_protocol::api::queues::CountedMessages;
use cleave_queue_engines::{
    Edit, Engine, Error, MessageId, PAGE_MAX, Result, Selection, StoredMessage, WatchedQueue,
};
use futures_util::future::BoxFuture;
use tokio::sync::OwnedMutexGuard;

use super::copier::Copier;
use crate::queue::counted::CountedSet;
use crate::queue::engines::{ConnectedEngine, Routes};
use crate::queue::{Queues, steady_ms};

/// Number of counted messages that one operation of an engine changes.
const STEP_IDS_MAX: usize = 1_000;

/// Change of counted messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Retry,
    Delete,
}

/// The engines of a queue. No message moves while this exists.
struct Holders {
    /// The one with the earlier messages is first.
    engines: Vec<Arc<ConnectedEngine>>,
    moving: Option<(Copier, OwnedMutexGuard<()>)>,
    /// A move that starts now waits for them.
    _routes: Option<Arc<Routes>>,
}

impl Holders {
    /// Fails if a deletion would take old messages for new ones.
    fn check_period(&self, selection: &Selection) -> Result<()> {
        if self.moving.is_some() && selection.since_ms.is_some() {
            return Err(Error::Invalid {
                queue: selection.queue.clone(),
                reason: "the queue is moving, and its copies count as sent just now; select without `since`"
                    .to_owned(),
            });
        }
        Ok(())
    }

    /// Executes an operation in each engine, and adds the numbers of messages.
    async fn sum<'a>(
        &'a self,
        operation: impl Fn(&'a dyn Engine) -> BoxFuture<'a, Result<u64>>,
    ) -> Result<u64> {
        // Otherwise a lost source would fail the command after half of it.
        if let Some(source) = self.engines.get(1) {
            source.call(|engine| engine.status()).await?;
        }

        let mut sum = 0;
        for connected in &self.engines {
            sum += connected.call(&operation).await?;
        }
        Ok(sum)
    }

    /// Fails if a selected id names a message in both engines, which assign their ids independently.
    async fn check_ids(&self, selection: &Selection) -> Result<()> {
        let ([first, second], Some(ids)) = (self.engines.as_slice(), selection.ids()) else {
            return Ok(());
        };
        for ids in ids.chunks(PAGE_MAX as usize) {
            let part = selection.clone().with_ids(ids.to_vec())?;
            let found = first
                .call(|engine| engine.messages(&part, None, PAGE_MAX))
                .await?;
            if found.is_empty() {
                continue;
            }

            let found = part.with_ids(found.iter().map(|stored| stored.message.id).collect())?;
            if let Some(twin) = second
                .call(|engine| engine.messages(&found, None, 1))
                .await?
                .first()
            {
                return Err(Error::Invalid {
                    queue: selection.queue.clone(),
                    reason: format!(
                        "both engines of the move have a message {}; add another condition, or wait until the move is complete",
                        twin.message.id
                    ),
                });
            }
        }
        Ok(())
    }
}

impl Queues {
    /// Waits until no message of a queue is being moved.
    async fn holders(&self, queue: &QueueName) -> Holders {
        loop {
            let routes = self.shared.engines.routes();
            let mut engines = vec![Arc::clone(routes.of_queue(queue))];
            let Some(copier) = self.copier(&routes, queue) else {
                return Holders {
                    engines,
                    moving: None,
                    _routes: Some(routes),
                };
            };
            drop(routes);

            // It fails if the move has ended or was reversed meanwhile.
            if let Ok(turn) = copier.old.turn().await {
                engines.push(Arc::clone(&copier.old.engine));
                engines.dedup_by(|one, other| Arc::ptr_eq(one, other));
                return Holders {
                    engines,
                    moving: Some((copier, turn)),
                    _routes: None,
                };
            }
        }
    }

    /// Returns the engines in which a selection finds each of its messages once.
    fn holders_of<'a>(&'a self, selection: &'a Selection) -> BoxFuture<'a, Result<Holders>> {
        Box::pin(async move {
            let holders = self.holders(&selection.queue).await;
            if let Some((copier, _)) = &holders.moving {
                copier.end_batch().await?;
                holders.check_ids(selection).await?;
            }
            Ok(holders)
        })
    }

    /// Returns the selected messages with ids below `before`, newest first, at most `limit`.
    pub async fn messages(
        &self,
        selection: &Selection,
        before: Option<MessageId>,
        limit: u32,
    ) -> Result<Vec<StoredMessage>> {
        let holders = self.holders_of(selection).await?;
        let mut messages = Vec::new();
        for connected in &holders.engines {
            messages.extend(
                connected
                    .call(|engine| engine.messages(selection, before, limit))
                    .await?,
            );
        }

        messages.sort_by_key(|stored| Reverse(stored.message.id));
        messages.truncate(limit as usize);
        Ok(messages)
    }

    /// Returns a message with its complete body and all its failed attempts, or `None` if there is none.
    pub async fn message(&self, queue: &QueueName, id: MessageId) -> Result<Option<StoredMessage>> {
        let holders = self
            .holders_of(&Selection::all(queue.clone()).with_id(id))
            .await?;
        for connected in &holders.engines {
            if let Some(stored) = connected.call(|engine| engine.message(queue, id)).await? {
                return Ok(Some(stored));
            }
        }
        Ok(None)
    }

    /// Returns the number of selected messages.
    pub async fn count(&self, selection: &Selection) -> Result<u64> {
        let holders = self.holders_of(selection).await?;
        holders.sum(|engine| engine.count(selection)).await
    }

    /// Makes selected dead messages ready again with all their tries. Returns their number.
    pub async fn retry(&self, selection: &Selection) -> Result<u64> {
        let holders = self.holders_of(selection).await?;
        holders.sum(|engine| engine.retry(selection)).await
    }

    /// Deletes selected messages. Returns their number.
    pub async fn delete(&self, selection: &Selection) -> Result<u64> {
        let holders = self.holders_of(selection).await?;
        holders.check_period(selection)?;
        holders.sum(|engine| engine.delete(selection)).await
    }

    /// Counts the selected messages, and remembers them for [`Queues::change_counted`].
    pub async fn select(&self, selection: Selection) -> Result<CountedMessages> {
        let holders = self.holders_of(&selection).await?;
        let mut ids = Vec::new();
        for connected in &holders.engines {
            let found = connected.call(|engine| engine.ids(&selection)).await?;
            ids.push((Arc::downgrade(connected), found));
        }

        let set = CountedSet { selection, ids };
        let now_ms = steady_ms(&self.shared.clock);
        Ok(CountedMessages {
            messages: set.count() as u64,
            counted: self.shared.counted.lock().insert(set, now_ms),
        })
    }

    /// Changes the counted messages that still have the selected state and engine. Returns their number, or `None` if
    /// `counted` names no messages.
    pub async fn change_counted(
        &self,
        queue: &QueueName,
        counted: &str,
        action: Action,
    ) -> Result<Option<u64>> {
        let now_ms = steady_ms(&self.shared.clock);
        let Some(set) = self.shared.counted.lock().take(queue, counted, now_ms) else {
            return Ok(None);
        };

        let in_state = Selection {
            state: set.selection.state,
            ..Selection::all(queue.clone())
        };
        let holders = self.holders_of(&in_state).await?;
        if action == Action::Delete {
            holders.check_period(&set.selection)?;
        }

        let mut changed = 0;
        for (counted_in, ids) in &set.ids {
            let is_same =
                |holder: &&Arc<ConnectedEngine>| std::ptr::eq(Arc::as_ptr(holder), counted_in.as_ptr());
            if let Some(connected) = holders.engines.iter().find(is_same) {
                changed += change_in_steps(connected, &in_state, ids, action).await?;
            }
        }
        Ok(Some(changed))
    }

    /// Changes a message that is neither leased nor done. Returns false if there is no such message.
    pub async fn edit(&self, queue: &QueueName, id: MessageId, edit: Edit) -> Result<bool> {
        let holders = self
            .holders_of(&Selection::all(queue.clone()).with_id(id))
            .await?;
        for connected in &holders.engines {
            if connected
                .call(|engine| engine.edit(queue, id, edit.clone()))
                .await?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Pauses or resumes leasing from a queue. Returns false if there is no such queue.
    pub async fn pause(&self, queue: &QueueName, paused: bool) -> Result<bool> {
        let holders = self.holders(queue).await;
        let mut known = self.declared(queue);
        if let Some((copier, _)) = &holders.moving {
            if copier.record().await?.sections.hold_target() {
                return copier
                    .update_record(|record| record.was_paused = paused)
                    .await
                    .map(|()| true);
            }
            known = known.or_else(|| copier.watched());
        }

        let connected = &holders.engines[0];
        match known {
            Some(known) => {
                let wanted = WatchedQueue { paused, ..known };
                self.pause_in(connected, queue, &wanted).await.map(|()| true)
            }
            None => connected.call(|engine| engine.pause(queue, paused)).await,
        }
    }
}

/// Changes those of the selected messages that have these ids, which are sorted newest first. Returns their number.
async fn change_in_steps(
    connected: &ConnectedEngine,
    selection: &Selection,
    ids: &[MessageId],
    action: Action,
) -> Result<u64> {
    // A consumer can lease messages between two steps. So a retry begins with the oldest ones, and a deletion ends with them.
    let mut steps: Vec<&[MessageId]> = ids.chunks(STEP_IDS_MAX).collect();
    if action == Action::Retry {
        steps.reverse();
    }

    let mut changed = 0;
    for ids in steps {
        let step = selection.clone().with_ids(ids.to_vec())?;
        changed += match action {
            Action::Retry => connected.call(|engine| engine.retry(&step)).await?,
            Action::Delete => connected.call(|engine| engine.delete(&step)).await?,
        };
    }
    Ok(changed)
}
