//! Operations of the engine that have their own transactions, as methods of [`Shared`].

use std::collections::HashMap;
use std::time::{Duration, Instant};

use protocol::QueueName;
use sqlx::postgres::PgConnection;

use super::Shared;
use super::failure::Failure;
use super::store;
use crate::{
    Edit, Lease, MessageId, NewMessage, PAGE_MAX, QueueStatus, RejectReason, ReplayFrom, Selection,
    StoredMessage, TopicStatus,
};

/// Maximum number of messages that are leased at once.
const LEASES_MAX: u32 = 128;
/// Number of times that a consumer looks for further messages before it waits.
const REFILLS_MAX: usize = 3;
/// Duration of counting from which the result is used again, for [`STATUS_REUSE`] times that duration.
const SLOW_STATUS: Duration = Duration::from_millis(100);
const STATUS_REUSE: u32 = 10;

/// Numbers of messages that took long to count, and the end of their use.
pub(super) type CachedStatus = Option<(Instant, HashMap<QueueName, QueueStatus>)>;

/// A change of selected messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    /// Makes dead messages ready again.
    Retry,
    Delete,
}

impl Shared {
    /// Leases messages. If an error comes after some were leased, these are returned.
    pub async fn lease(
        &self,
        queue: &QueueName,
        count: u32,
        length: Duration,
    ) -> Result<Vec<Lease>, Failure> {
        let count = count.min(LEASES_MAX);
        let arrivals = self.wakeups.arrivals(queue);
        let mut leases = Vec::new();
        let outcome = match self.connections.acquire().await {
            Ok(mut session) => {
                let result = self
                    .fill(session.connection(), queue, count, length, &mut leases)
                    .await;
                session.finish(result)
            }
            Err(failure) => Err(failure),
        };
        if leases.len() < count as usize {
            // Also after an error, so that consumers wait until the server answers again.
            self.wakeups.exhausted(queue, arrivals);
        }
        match outcome {
            Err(failure) if leases.is_empty() => Err(failure),
            _ => Ok(leases),
        }
    }

    async fn fill(
        &self,
        connection: &mut PgConnection,
        queue: &QueueName,
        count: u32,
        length: Duration,
        leases: &mut Vec<Lease>,
    ) -> sqlx::Result<()> {
        let options = self.catalog.options.queue(queue);
        for _ in 0..REFILLS_MAX {
            let missing = count.saturating_sub(u32::try_from(leases.len()).unwrap_or(u32::MAX));
            let next = store::lease(connection, queue, missing, length).await?;
            next.iter()
                .for_each(|lease| self.catalog.highest_id.note(lease.id));
            if options.key_rate.is_some() && options.key_concurrency > 1 {
                let keys: Vec<String> = next.iter().filter_map(|lease| lease.order_key.clone()).collect();
                leases.extend(next);
                if !keys.is_empty() {
                    store::start_followers(connection, queue, &keys).await?;
                }
            } else {
                leases.extend(next);
            }
            if leases.len() >= count as usize {
                break;
            }
            let ended = store::end_expired_leases(connection, queue).await?;
            let fed = match &options.subscription {
                Some(_) => store::feed(connection, &self.catalog.highest_id, queue).await?,
                None => 0,
            };
            if ended + fed == 0 {
                break;
            }
        }
        Ok(())
    }

    pub async fn raise_ids(&self, id: MessageId) -> Result<(), Failure> {
        let mut session = self.connections.acquire().await?;
        let result = store::raise_ids(session.connection(), &self.catalog.highest_id, id).await;
        session.finish(result)
    }

    pub async fn status(&self) -> Result<HashMap<QueueName, QueueStatus>, Failure> {
        if let Some((until, status)) = &*self.cached_status.lock()
            && Instant::now() < *until
        {
            return Ok(status.clone());
        }
        let mut session = self.connections.acquire().await?;
        let begun = Instant::now();
        let result = store::status(session.connection()).await;
        let status = session.finish(result)?;
        let took = begun.elapsed();
        let is_slow = took >= SLOW_STATUS;
        *self.cached_status.lock() = is_slow.then(|| (Instant::now() + took * STATUS_REUSE, status.clone()));
        Ok(status)
    }

    pub async fn messages(
        &self,
        selection: &Selection,
        before: Option<MessageId>,
        limit: u32,
    ) -> Result<Vec<StoredMessage>, Failure> {
        let mut session = self.connections.acquire().await?;
        let result = store::page(session.connection(), selection, before, limit.min(PAGE_MAX)).await;
        session.finish(result)
    }

    pub async fn message(&self, queue: &QueueName, id: MessageId) -> Result<Option<StoredMessage>, Failure> {
        let mut session = self.connections.acquire().await?;
        let result = store::message(session.connection(), queue, id).await;
        session.finish(result)
    }

    pub async fn ids_after(
        &self,
        queue: &QueueName,
        after: MessageId,
        limit: u32,
    ) -> Result<Vec<MessageId>, Failure> {
        let mut session = self.connections.acquire().await?;
        let result = store::ids_after(session.connection(), queue, after, limit).await;
        session.finish(result)
    }

    pub async fn count(&self, selection: &Selection) -> Result<u64, Failure> {
        let mut session = self.connections.acquire().await?;
        let result = store::count(session.connection(), selection).await;
        session.finish(result)
    }

    /// Changes selected messages with ids below `before`, at most [`store::ROWS_MAX`]. Returns their number and the
    /// value of `before` for the next ones, if there are any.
    pub async fn change(
        &self,
        change: Change,
        selection: &Selection,
        before: Option<MessageId>,
    ) -> Result<(u64, Option<MessageId>), Failure> {
        let mut session = self.connections.acquire().await?;
        let result = change_page(session.connection(), change, selection, before).await;
        let changed = session.finish(result)?;
        self.wakeups.arrived(&selection.queue);
        Ok(changed)
    }

    pub async fn edit(&self, queue: &QueueName, id: MessageId, edit: &Edit) -> Result<bool, Failure> {
        let mut session = self.connections.acquire().await?;
        let result = store::edit(session.connection(), queue, id, edit).await;
        let is_changed = session.finish(result)?;
        self.wakeups.arrived(queue);
        Ok(is_changed)
    }

    /// Creates the queue of a message. Returns the reason if it would be rejected.
    pub async fn create(&self, first: &NewMessage) -> Result<Option<RejectReason>, Failure> {
        let mut session = self.connections.acquire().await?;
        let result = self.catalog.admit(session.connection(), &[first]).await;
        Ok(session.finish(result)?.pop().flatten())
    }

    pub async fn pause(&self, queue: &QueueName, paused: bool) -> Result<bool, Failure> {
        let mut session = self.connections.acquire().await?;
        let result = pause_queue(session.connection(), self, queue, paused).await;
        let exists = session.finish(result)?;
        self.wakeups.arrived(queue);
        Ok(exists)
    }

    pub async fn topics(&self) -> Result<Vec<TopicStatus>, Failure> {
        let mut session = self.connections.acquire().await?;
        let result = store::topics(session.connection()).await;
        session.finish(result)
    }

    pub async fn replay(&self, queue: &QueueName, from: ReplayFrom) -> Result<Option<u64>, Failure> {
        let mut session = self.connections.acquire().await?;
        let result = store::replay(session.connection(), queue, from).await;
        let count = session.finish(result)?;
        self.wakeups.arrived(queue);
        Ok(count)
    }
}

async fn change_page(
    connection: &mut PgConnection,
    change: Change,
    selection: &Selection,
    before: Option<MessageId>,
) -> sqlx::Result<(u64, Option<MessageId>)> {
    let ids = store::ids(connection, selection, before, store::ROWS_MAX).await?;
    let count = match change {
        _ if ids.is_empty() => 0,
        Change::Retry => store::retry(connection, &ids).await?,
        Change::Delete => store::delete(connection, &ids, store::stored_states(selection.state)).await?,
    };
    let is_last = ids.len() < store::ROWS_MAX as usize;
    Ok((count, ids.last().copied().filter(|_| !is_last)))
}

async fn pause_queue(
    connection: &mut PgConnection,
    shared: &Shared,
    queue: &QueueName,
    paused: bool,
) -> sqlx::Result<bool> {
    let exists = store::set_paused(connection, queue, paused).await?;
    shared.catalog.update(store::all_queues(connection).await?);
    Ok(exists)
}
