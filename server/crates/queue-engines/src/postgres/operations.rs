//! Operations of the engine that need several statements, as methods of [`Shared`].

use std::collections::HashMap;
use std::time::{Duration, Instant};

use cleave_protocol::QueueName;
use sqlx::postgres::PgConnection;

use super::Shared;
use super::store;
use crate::transfer::{ANSWER_BYTES_MAX, fitting};
use crate::{Fence, Lease, MessageId, QueueStatus, Result, Selection, Settlement, StoredMessage};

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
        let count = self.limit_leases(queue, count);
        let arrivals = self.wakeups.arrivals(queue);
        let mut leases = Vec::new();
        let fill = async |connection: &mut PgConnection| {
            self.fill(connection, queue, count, length, &mut leases).await
        };
        let outcome = self.connections.query(fill).await;
        let bytes: usize = leases.iter().map(|lease| lease.body.len()).sum();
        if !leases.is_empty() {
            let count = (leases.len() * ANSWER_BYTES_MAX / bytes.max(1)).clamp(1, LEASES_MAX as usize);
            self.fitting_leases.lock().insert(queue.clone(), count as u32);
        }
        if leases.len() < count as usize && bytes < ANSWER_BYTES_MAX {
            // Also after an error, so that consumers wait until the server answers again.
            self.wakeups.exhausted(queue, arrivals);
        }
        match outcome {
            Err(failure) if leases.is_empty() => Err(failure),
            _ => Ok(leases),
        }
    }

    /// Returns how many messages to lease, so that usually none must be released for its size.
    fn limit_leases(&self, queue: &QueueName, wanted: u32) -> u32 {
        wanted.min(
            self.fitting_leases
                .lock()
                .get(queue)
                .copied()
                .unwrap_or(LEASES_MAX),
        )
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
            let store::Leased {
                leases: next,
                surplus,
            } = store::lease(connection, queue, missing, length).await?;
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
            if !surplus.is_empty() {
                return release(connection, surplus).await;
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

    /// Returns selected messages with ids below `before`, newest first. Reads them in parts, because each has a timeout.
    pub async fn page(
        &self,
        selection: &Selection,
        mut before: Option<MessageId>,
        limit: u32,
    ) -> Result<Vec<StoredMessage>> {
        let measure = async |connection: &mut PgConnection| {
            store::page_sizes(connection, selection, before, limit).await
        };
        let sizes = self.connections.query(measure).await?;

        let mut page = Vec::new();
        while page.len() < sizes.len() {
            let count = fitting(sizes[page.len()..].iter().copied(), ANSWER_BYTES_MAX) as u32;
            let read =
                async |connection: &mut PgConnection| store::page(connection, selection, before, count).await;
            let part = self.connections.query(read).await?;
            let Some(last) = part.last() else { break };
            before = Some(last.message.id);
            page.extend(part);
        }
        Ok(page)
    }

    /// Changes all selected messages, step by step. Returns their number.
    pub async fn change(&self, change: Change, selection: &Selection) -> Result<u64> {
        let mut ids = self.selected(selection).await?;
        // A consumer can lease the messages of one step before the next one.
        if change == Change::Retry {
            ids.reverse();
        }

        let mut total = 0;
        for ids in ids.chunks(store::ROWS_MAX as usize) {
            let step = async |connection: &mut PgConnection| match change {
                Change::Retry => store::retry(connection, ids).await,
                Change::Delete => store::delete(connection, ids, store::stored_states(selection)).await,
            };
            total += self.connections.query(step).await?;
            self.wakeups.arrived(&selection.queue);
        }
        Ok(total)
    }

    /// Returns the ids of all selected messages, newest first.
    pub async fn selected(&self, selection: &Selection) -> Result<Vec<MessageId>> {
        let mut ids = Vec::new();
        loop {
            let before = ids.last().copied();
            let step = async |connection: &mut PgConnection| {
                store::ids(connection, selection, before, store::ROWS_MAX).await
            };
            let next = self.connections.query(step).await?;
            ids.extend_from_slice(&next);
            if next.len() < store::ROWS_MAX as usize {
                return Ok(ids);
            }
        }
    }
}

/// Makes leased messages ready again without using a try.
async fn release(connection: &mut PgConnection, fences: Vec<Fence>) -> sqlx::Result<()> {
    let releases: Vec<_> = fences
        .into_iter()
        .map(|fence| (fence, Settlement::Released(Duration::ZERO)))
        .collect();
    let releases: Vec<_> = releases.iter().collect();
    store::settle(connection, &releases).await.map(drop)
}
