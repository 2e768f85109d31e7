//! Operations of the engine that need several statements, as methods of [`Shared`].

use std::collections::HashMap;
use std::time::{Duration, Instant};

use protocol::QueueName;
use sqlx::postgres::PgConnection;

use super::Shared;
use super::store;
use crate::{Lease, MessageId, QueueStatus, Result, Selection};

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
    pub async fn lease(&self, queue: &QueueName, count: u32, length: Duration) -> Result<Vec<Lease>> {
        let count = count.min(LEASES_MAX);
        let arrivals = self.wakeups.arrivals(queue);
        let mut leases = Vec::new();
        let fill = async |connection: &mut PgConnection| {
            self.fill(connection, queue, count, length, &mut leases).await
        };
        let outcome = self.connections.query(fill).await;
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

    pub async fn status(&self) -> Result<HashMap<QueueName, QueueStatus>> {
        if let Some((until, status)) = &*self.cached_status.lock()
            && Instant::now() < *until
        {
            return Ok(status.clone());
        }
        let count = async |connection: &mut PgConnection| {
            let begun = Instant::now();
            Ok((store::status(connection).await?, begun.elapsed()))
        };
        let (status, took) = self.connections.query(count).await?;
        let is_slow = took >= SLOW_STATUS;
        *self.cached_status.lock() = is_slow.then(|| (Instant::now() + took * STATUS_REUSE, status.clone()));
        Ok(status)
    }

    /// Changes all selected messages, step by step. Returns their number.
    pub async fn change(&self, change: Change, selection: &Selection) -> Result<u64> {
        let mut total = 0;
        let mut before = None;
        loop {
            let step = async |connection: &mut PgConnection| {
                change_page(connection, change, selection, before).await
            };
            let (count, next) = self.connections.query(step).await?;
            self.wakeups.arrived(&selection.queue);
            total += count;
            if next.is_none() {
                return Ok(total);
            }
            before = next;
        }
    }
}

/// Changes selected messages with ids below `before`, at most [`store::ROWS_MAX`]. Returns their number and the value of
/// `before` for the next ones, if there are any.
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
