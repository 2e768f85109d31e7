//! Leases messages of [`Queues`], and settles or ends their leases.

use std::time::{Duration, Instant};

use cleave_protocol::QueueName;
use futures_util::future::join_all;

use super::clock::to_ms;
use super::index::QueueRate;
use super::names::Kind;
use super::queues::{CHANGES_MAX, Queues};
use super::record::{Content, Head, Phase};
use super::store::OPERATION_TIMEOUT;
use crate::{Fence, Lease, MessageId, Result, Settled, Settlement, lease_expired};

/// Time after its end at which other machines end the lease of a machine that has not done so.
const TAKEOVER_DELAY: Duration = Duration::from_millis(500);
/// Maximum number of expired leases that are ended at the same time.
const EXPIRED_MAX: usize = 256;

impl Queues {
    /// Leases up to `count` messages.
    pub(super) async fn lease(&self, name: &QueueName, count: u32, length: Duration) -> Result<Vec<Lease>> {
        self.wait_until_loaded().await?;
        let known = self.index.progress().seq;
        let mut picked = self.index.pick(name, count, self.clock.now_ms());
        if picked.ids.is_empty() {
            return Ok(Vec::new());
        }
        let starts = self.take_starts(name, picked.ids.len() as u32).await?;
        picked.truncate(starts as usize);
        let begun = Instant::now();
        let attempts: Vec<_> = picked
            .ids
            .iter()
            .map(|id| self.lease_one(name, *id, length))
            .collect();
        let mut leases = Vec::new();
        let mut failure = None;
        for attempt in join_all(attempts).await {
            match attempt {
                Ok(lease) => leases.extend(lease),
                Err(error) => failure = Some(error),
            }
        }
        // If the follower is far behind, another machine can already have the message or the next one of its key.
        if begun.elapsed() > OPERATION_TIMEOUT {
            leases.retain(|lease: &Lease| lease.until_ms > self.clock.now_ms());
        }
        match failure {
            Some(error) if leases.is_empty() => return Err(error),
            Some(error) => tracing::warn!(queue = %name, %error, "some messages could not be leased"),
            None => {}
        }
        if leases.is_empty() && starts > 0 {
            // Other machines were faster. Their records are on the way, so the same messages are not tried again.
            self.index.wait_for_news(known).await;
        }
        Ok(leases)
    }

    async fn lease_one(&self, name: &QueueName, id: MessageId, length: Duration) -> Result<Option<Lease>> {
        self.change(name, id, 1, |message| {
            let now_ms = self.clock.now_ms();
            let due_ms = message.head.at_ms;
            if message.head.phase != Phase::Ready || due_ms > now_ms {
                return Ok(None);
            }
            let content = match message.content() {
                Ok(content) => content,
                Err(error) => {
                    // Otherwise it would be picked again and again, before all others.
                    self.index.queue(name, |queue| queue.messages.set_aside(id));
                    tracing::warn!(queue = %name, id, "a message is not processed: {error}");
                    return Ok(None);
                }
            };
            message.head.lease(now_ms, length);
            Ok(Some(new_lease(id, due_ms, &message.head, content)))
        })
        .await
    }

    /// Reserves starts of attempts if the queue has a rate. Returns how many can start now.
    async fn take_starts(&self, name: &QueueName, count: u32) -> Result<u32> {
        let Some(limit) = self.options.queue(name).rate else {
            return Ok(count);
        };
        let subject = self.names.record(name, Kind::Rate);
        for _ in 0..CHANGES_MAX {
            let known = self.index.progress().seq;
            let rate = self.index.queue(name, |queue| queue.rate);
            let now_us = self.clock.now_ms().saturating_mul(1_000);
            let free_us = rate.map_or(0, |rate| rate.value.free_us);
            let (starts, free_us) = limit.take_starts(free_us, now_us, count);
            if starts == 0 {
                return Ok(0);
            }
            let replaced = rate.map_or(0, |rate| rate.seq);
            if let Some(seq) = self
                .store
                .put_head(&subject, replaced, &QueueRate { free_us })
                .await?
            {
                self.index.wait_for(seq).await;
                return Ok(starts);
            }
            self.index.wait_for_news(known).await;
        }
        Ok(0)
    }

    /// Makes a lease end after `length` from now. Returns false if it had already ended.
    pub(super) async fn extend(&self, fence: Fence, length: Duration) -> Result<bool> {
        let Some(name) = self.read(|index| index.queue_of(fence.id)).await? else {
            return Ok(false);
        };
        let extended = self
            .change(&name, fence.id, CHANGES_MAX, |message| {
                let now_ms = self.clock.now_ms();
                let is_leased = message.head.is_leased(&fence, now_ms);
                message.head.at_ms = now_ms.saturating_add(to_ms(length));
                Ok(is_leased.then_some(()))
            })
            .await?;
        Ok(extended.is_some())
    }

    /// Ends a lease.
    pub(super) async fn settle(&self, fence: Fence, settlement: Settlement) -> Result<Settled> {
        let Some(name) = self.read(|index| index.queue_of(fence.id)).await? else {
            return Ok(Settled::Stale);
        };
        let window = self.options.queue(&name).dedupe_window;
        let settled = self
            .change(&name, fence.id, CHANGES_MAX, |message| {
                let now_ms = self.clock.now_ms();
                if settlement == Settlement::Done && message.head.is_unsettled(&fence, &message.payload) {
                    message.finish(now_ms, window);
                    return Ok(Some(Settled::Done));
                }
                if !message.head.is_leased(&fence, now_ms) {
                    return Ok(None);
                }
                message.settle(&settlement, &fence, now_ms).map(Some)
            })
            .await?;
        Ok(settled.unwrap_or(Settled::Stale))
    }

    /// Ends leases that have expired, each with a failed attempt.
    pub(super) async fn end_expired_leases(&self) -> Result<()> {
        let now_ms = self.clock.now_ms();
        let takeover_ms = now_ms.saturating_sub(to_ms(TAKEOVER_DELAY));
        let mut expired = Vec::new();
        self.index.for_each(|name, messages| {
            let is_own = |id: &MessageId| {
                let record = messages.record(*id);
                record.is_some_and(|seq| self.store.has_leased(seq))
            };
            let own = messages.expired(now_ms).into_iter().filter(is_own);
            let ids = own.chain(messages.expired(takeover_ms));
            expired.extend(ids.map(|id| (name.clone(), id)));
        });
        expired.truncate(EXPIRED_MAX);
        let failure = Settlement::Failed(lease_expired());
        let ends: Vec<_> = expired
            .iter()
            .map(|(name, id)| self.end_expired_lease(name, *id, &failure))
            .collect();
        join_all(ends).await.into_iter().collect()
    }

    async fn end_expired_lease(&self, name: &QueueName, id: MessageId, failure: &Settlement) -> Result<()> {
        let ended = self
            .change(name, id, 1, |message| {
                let now_ms = self.clock.now_ms();
                if message.head.phase != Phase::Leased || now_ms < message.head.at_ms {
                    return Ok(None);
                }
                let fence = Fence {
                    id,
                    lease_number: message.head.lease_number,
                    queue_number: 0,
                    trace: None,
                };
                message.settle(failure, &fence, now_ms).map(Some)
            })
            .await?;
        if ended.is_some() {
            tracing::debug!(queue = %name, id, "a lease has expired");
        }
        Ok(())
    }
}

fn new_lease(id: MessageId, due_ms: i64, head: &Head, content: Content) -> Lease {
    let envelope = content.envelope;
    Lease {
        id,
        lease_number: head.lease_number,
        queue_number: 0,
        attempt: head.attempt,
        tries: head.tries,
        until_ms: head.at_ms,
        timeout: envelope.timeout(),
        enqueued_ms: head.enqueued_ms,
        due_ms,
        function: envelope.function().map(Into::into),
        type_hash: envelope.type_hash(),
        trace: envelope.trace(),
        caller: envelope.caller,
        handler: envelope.handler,
        headers: envelope.headers,
        order_key: head.order_key.clone(),
        body: content.body,
    }
}
