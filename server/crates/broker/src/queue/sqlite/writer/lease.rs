//! Leases messages: decides which ready messages may start, as far as order keys and rates allow.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use cleave_queue_engines::{Lease, MessageId};

use super::Op;
use super::batch::{Batch, SqlResult};
use crate::queue::sqlite::shared::Shared;
use crate::queue::sqlite::store::{self, Candidate, LeasedRow, State};

/// Maximum number of messages that are read for leases of one queue in a batch. Requests beyond it are served separately.
const MESSAGES_PER_READ: u32 = 1_024;

/// Minimum number of messages that are read after some were held back, so that many of them take few steps.
const MESSAGES_PER_STEP: u32 = 64;

/// Lease requests for the same queue with the same end, which are served together.
struct LeaseGroup {
    queue: i64,
    until_ms: i64,
    count: u32,
    /// Positions of the operations in the batch, with the numbers of messages that they ask for.
    requests: Vec<(usize, u32)>,
}

/// Messages that may not start now, because of their order key.
#[derive(Default)]
struct HeldBack {
    /// Another message with the key must end first.
    blocked: Vec<MessageId>,
    /// The rate of the key is used up until a time.
    deferred: Vec<(MessageId, i64)>,
}

impl Batch<'_> {
    pub(super) fn lease(&mut self, ops: &mut [Op]) -> SqlResult {
        if !ops.iter().any(|op| matches!(op, Op::Lease(_))) {
            return Ok(());
        }
        self.promote()?;
        for group in self.lease_groups(ops) {
            let mut leases = self.lease_from(&group)?.into_iter();
            for (index, count) in group.requests {
                if let Some(Op::Lease(request)) = ops.get_mut(index) {
                    request.set(leases.by_ref().take(count as usize).collect());
                }
            }
        }
        Ok(())
    }

    /// Leases messages that this transaction has made ready for the consumers that wait for them.
    pub(super) fn lease_for_waiting(&mut self, shared: &Shared) -> SqlResult {
        for queue in self.state.changed_with_ready() {
            let signal = shared.signal(&self.state.queue(queue).row.name);
            while self.state.queue(queue).row.counts.ready > 0
                && let Some(consumer) = signal.take_consumer()
            {
                let leases = self.lease_from(&LeaseGroup {
                    queue,
                    until_ms: self.after(consumer.length),
                    count: consumer.count,
                    requests: Vec::new(),
                })?;
                if leases.is_empty() {
                    signal.return_consumer(consumer);
                    break;
                }
                self.after_commit.offers.push((consumer, leases));
            }
        }
        Ok(())
    }

    /// Groups the requests. Those that get nothing are answered at once.
    fn lease_groups(&self, ops: &mut [Op]) -> Vec<LeaseGroup> {
        let mut groups: Vec<LeaseGroup> = Vec::new();
        for (index, op) in ops.iter_mut().enumerate() {
            let Op::Lease(request) = op else { continue };
            let count = request.input.count;
            let queue = self.state.queue_id(&request.input.queue);
            let Some(queue) = queue.filter(|id| count > 0 && !self.state.queue(*id).row.paused) else {
                request.set(Vec::new());
                continue;
            };
            let until_ms = self.after(request.input.length);
            let open = groups.iter_mut().find(|group| {
                group.queue == queue && group.until_ms == until_ms && group.count + count <= MESSAGES_PER_READ
            });
            match open {
                Some(group) => {
                    group.count += count;
                    group.requests.push((index, count));
                }
                None => groups.push(LeaseGroup {
                    queue,
                    until_ms,
                    count,
                    requests: vec![(index, count)],
                }),
            }
        }
        groups
    }

    /// Leases the next messages of a queue that may start.
    fn lease_from(&mut self, group: &LeaseGroup) -> SqlResult<Vec<Lease>> {
        let mut leases = Vec::new();
        let mut examined = 0;
        loop {
            let steady_ms = self.steady_ms;
            let queue = self.state.queue_mut(group.queue);
            let ready = u32::try_from(queue.row.counts.ready).unwrap_or(u32::MAX);
            let (wanted, _) = queue.starts(steady_ms, (group.count - leases.len() as u32).min(ready));
            let key_concurrency = queue.key_concurrency();
            if wanted == 0 || examined >= MESSAGES_PER_READ {
                break;
            }
            let limit = match examined {
                0 => wanted,
                _ => wanted.max(MESSAGES_PER_STEP),
            };
            // The messages of the last step must not be found again.
            self.mark_new_leases()?;
            let candidates = store::candidates(self.connection, group.queue, key_concurrency, limit)?;
            if candidates.is_empty() {
                // A wrong count would make consumers lease again and again.
                tracing::warn!(
                    queue.id = group.queue,
                    "number of ready messages was wrong; corrected"
                );
                self.state.row_mut(group.queue).counts.ready = 0;
                break;
            }
            examined += candidates.len() as u32;
            let started = self.start(group, candidates, wanted as usize)?;
            let queue = self.state.queue_mut(group.queue);
            (_, queue.free_us) = queue.starts(steady_ms, started.len() as u32);
            leases.extend(started);
        }
        if !leases.is_empty() {
            self.after_commit.schedule_sweep(group.until_ms);
            self.unblock_after_start(group.queue, &leases)?;
        }
        Ok(leases)
    }

    /// Leases up to `wanted` candidates whose order key is free, and holds back the others before them.
    fn start(
        &mut self,
        group: &LeaseGroup,
        candidates: Vec<Candidate>,
        wanted: usize,
    ) -> SqlResult<Vec<Lease>> {
        let mut key_starts = self.key_starts(group.queue, &candidates)?;
        let key_concurrency = self.state.queue(group.queue).key_concurrency();
        let interval_ms = self.key_interval_ms(group.queue);
        let mut held_back = HeldBack::default();
        let mut leases = Vec::with_capacity(candidates.len());
        for candidate in candidates {
            if leases.len() == wanted {
                break;
            }
            let order_key: Option<Arc<str>> = candidate.order_key.as_deref().map(Arc::from);
            if let Some(key) = &order_key {
                let taken = self.state.leased.with_key(group.queue, key) + candidate.taken;
                if taken >= key_concurrency {
                    self.state.queue_mut(group.queue).add_blocked_key(key);
                    held_back.blocked.push(candidate.id);
                    continue;
                }
                if let Some(interval_ms) = interval_ms {
                    let next_ms = key_starts.get(&**key).copied().unwrap_or(0);
                    let after_ms = self.now_ms.saturating_add(interval_ms);
                    // A later time means that the clock was set back.
                    if (self.now_ms + 1..=after_ms).contains(&next_ms) {
                        held_back.deferred.push((candidate.id, next_ms));
                        continue;
                    }
                    key_starts.insert(key.to_string(), after_ms);
                }
            }
            leases.push(self.start_one(group, candidate, order_key)?);
        }
        if interval_ms.is_some() && !key_starts.is_empty() {
            store::set_key_starts(self.connection, group.queue, &key_starts)?;
        }
        self.hold_back(group.queue, held_back)?;
        Ok(leases)
    }

    fn start_one(
        &mut self,
        group: &LeaseGroup,
        candidate: Candidate,
        order_key: Option<Arc<str>>,
    ) -> SqlResult<Lease> {
        let known = self.state.types.get(candidate.type_id)?;
        let lease = Lease {
            id: candidate.id,
            lease_number: candidate.lease_number + 1,
            queue_number: 0,
            attempt: candidate.attempt + 1,
            tries: candidate.tries,
            until_ms: group.until_ms,
            timeout: known.message_type.timeout(),
            enqueued_ms: candidate.enqueued_ms,
            due_ms: candidate.due_ms,
            caller: known.message_type.caller.clone(),
            handler: known.message_type.handler.clone(),
            function: known.function.clone(),
            type_hash: known.message_type.type_hash,
            trace: candidate.trace,
            headers: candidate.headers,
            order_key: candidate.order_key,
            body: candidate.body,
        };
        let leased = LeasedRow {
            queue: group.queue,
            lease_number: lease.lease_number,
            attempt: lease.attempt,
            tries: lease.tries,
            type_id: candidate.type_id,
            order_key,
            until_ms: group.until_ms,
        };
        self.state.leased.insert(lease.id, leased);
        self.state
            .count(group.queue, Some(State::Ready), Some(State::Leased), 1);
        let new_leases = &mut self.state.new_leases;
        new_leases.until_ms = group.until_ms;
        new_leases.ids.push(lease.id);
        Ok(lease)
    }

    /// Marks messages as leased in the database. Usually this is left to the end of the transaction, but it must happen
    /// before other statements read messages.
    pub(super) fn mark_new_leases(&mut self) -> SqlResult {
        let leases = std::mem::take(&mut self.state.new_leases);
        store::mark_leased(self.connection, &leases)
    }

    fn hold_back(&mut self, queue: i64, held_back: HeldBack) -> SqlResult {
        let HeldBack { blocked, deferred } = held_back;
        if !blocked.is_empty() {
            store::block(self.connection, &blocked)?;
            self.state.count(
                queue,
                Some(State::Ready),
                Some(State::Blocked),
                blocked.len() as u64,
            );
        }
        if !deferred.is_empty() {
            store::defer(self.connection, &deferred)?;
            self.state.count(
                queue,
                Some(State::Ready),
                Some(State::Retrying),
                deferred.len() as u64,
            );
            for (_, due_ms) in deferred {
                self.wait_until(due_ms);
            }
        }
        Ok(())
    }

    /// Returns the minimum time between two starts of messages with the same order key, if their rate is limited.
    fn key_interval_ms(&self, queue: i64) -> Option<i64> {
        let rate = self.state.queue(queue).options.key_rate?;
        // Rounded up, so that the rate is never exceeded.
        Some(store::millis(
            rate.interval().saturating_add(Duration::from_nanos(999_999)),
        ))
    }

    /// Returns the times from which messages with the order keys of the candidates may start.
    fn key_starts(&mut self, queue: i64, candidates: &[Candidate]) -> SqlResult<HashMap<String, i64>> {
        let keys: Vec<&str> = candidates
            .iter()
            .filter_map(|candidate| candidate.order_key.as_deref())
            .collect();
        if keys.is_empty() || self.state.queue(queue).options.key_rate.is_none() {
            return Ok(HashMap::new());
        }
        store::key_starts(self.connection, queue, &keys)
    }

    /// Makes messages ready that waited for the start of an earlier one with the same order key. With a single place per
    /// key, they wait for its end instead.
    fn unblock_after_start(&mut self, queue: i64, leases: &[Lease]) -> SqlResult {
        if self.state.queue(queue).key_concurrency() == 1 {
            return Ok(());
        }
        let order_keys: HashSet<Arc<str>> = leases
            .iter()
            .filter_map(|lease| lease.order_key.as_deref().map(Arc::from))
            .collect();
        if order_keys.is_empty() {
            return Ok(());
        }
        self.mark_new_leases()?;
        self.unblock(queue, order_keys)
    }
}
