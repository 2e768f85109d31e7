//! The operations that share transactions: sending, publishing, settling and extending.
//!
//! After the commit they wake the consumers of this machine. The functions of the database expect each id and each
//! dedupe key only once, so duplicates within a batch are resolved here.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use cleave_protocol::QueueName;
use sqlx::postgres::PgConnection;

use super::Shared;
use super::batcher::Batch;
use super::store::{self, Stored};
use crate::{Fence, MessageId, NewMessage, RejectReason, Settled, Settlement};

/// Estimated size of a message without its body and headers.
const MESSAGE_BYTES: usize = 512;

/// Stores messages in queues.
pub(super) struct Enqueues(pub Arc<Shared>);
/// Appends messages to topics.
pub(super) struct Publications(pub Arc<Shared>);
/// Ends leases.
pub(super) struct Settlements(pub Arc<Shared>);
/// Changes the end of leases.
pub(super) struct Extensions;

impl Shared {
    /// Wakes the consumers of messages that were stored.
    pub(super) fn announce_messages(&self, messages: &[&NewMessage]) {
        let mut ready = HashSet::new();
        for message in messages {
            if message.delay.is_zero() {
                ready.insert(&message.queue);
            } else {
                self.wakeups.poll_within(message.delay);
            }
        }
        for queue in ready {
            self.wakeups.arrived(queue);
        }
    }

    /// Wakes the consumers of the queues that receive published messages.
    pub(super) fn announce_publications(&self, messages: &[&NewMessage]) {
        let topics: HashSet<&QueueName> = messages.iter().map(|message| &message.queue).collect();
        let options = &self.catalog.options;
        for (queue, _) in topics.into_iter().flat_map(|topic| options.subscribers(topic)) {
            self.wakeups.arrived(queue);
        }
    }

    /// Wakes the consumers of messages that can be processed after the end of a lease.
    pub(super) fn announce_end(&self, ended: &store::Ended) {
        match &ended.ready_queue {
            Some(queue) => self.wakeups.arrived(queue),
            None if !ended.wait.is_zero() => self.wakeups.poll_within(ended.wait),
            None => {}
        }
    }
}

/// Returns the approximate size of a message.
pub(super) fn message_bytes(message: &NewMessage) -> usize {
    let headers = message
        .headers
        .iter()
        .map(|(name, value)| name.len() + value.len());
    MESSAGE_BYTES + message.body.len() + headers.sum::<usize>()
}

/// Returns the messages without duplicates, and for each message the place of its original among them. The original is
/// the first message with the same destination and dedupe key.
pub(super) fn unique<'a>(messages: &[&'a NewMessage]) -> (Vec<&'a NewMessage>, Vec<usize>) {
    let mut kept = Vec::with_capacity(messages.len());
    let mut places = Vec::with_capacity(messages.len());
    let mut originals = HashMap::new();
    for &message in messages {
        let next = kept.len();
        let place = match &message.dedupe_key {
            Some(key) => *originals.entry((&message.queue, key)).or_insert(next),
            None => next,
        };
        if place == next {
            kept.push(message);
        }
        places.push(place);
    }
    (kept, places)
}

/// Returns the id of a message, or the reason why there was no room for it.
pub(super) fn outcome(stored: Stored, messages_max: u64) -> Result<MessageId, RejectReason> {
    if stored.is_accepted {
        Ok(stored.id)
    } else {
        Err(RejectReason::Full(messages_max))
    }
}

impl Batch for Enqueues {
    type Input = NewMessage;
    type Output = Result<MessageId, RejectReason>;

    fn bytes(message: &NewMessage) -> usize {
        message_bytes(message)
    }

    async fn execute(
        &self,
        connection: &mut PgConnection,
        messages: &[NewMessage],
    ) -> sqlx::Result<Vec<Self::Output>> {
        let shared = &self.0;
        let all: Vec<&NewMessage> = messages.iter().collect();
        let reasons = shared.catalog.admit(connection, &all).await?;
        let admitted: Vec<&NewMessage> = messages
            .iter()
            .zip(&reasons)
            .filter_map(|(message, reason)| reason.is_none().then_some(message))
            .collect();
        let (sent, places) = unique(&admitted);
        let stored = if sent.is_empty() {
            Vec::new()
        } else {
            store::enqueue(connection, &shared.catalog.highest_id, &sent).await?
        };
        shared.announce_messages(&sent);
        let mut places = places.into_iter();
        let outcomes = messages
            .iter()
            .zip(reasons)
            .map(|(message, reason)| match reason {
                Some(reason) => Err(reason),
                None => {
                    let place = places.next().expect("each admitted message has a place");
                    let options = shared.catalog.options.queue(&message.queue);
                    outcome(stored[place], options.messages_max)
                }
            });
        Ok(outcomes.collect())
    }
}

impl Batch for Publications {
    type Input = NewMessage;
    /// Offset of the message in its topic.
    type Output = Result<i64, RejectReason>;

    fn bytes(message: &NewMessage) -> usize {
        message_bytes(message)
    }

    async fn execute(
        &self,
        connection: &mut PgConnection,
        messages: &[NewMessage],
    ) -> sqlx::Result<Vec<Self::Output>> {
        let options = &self.0.catalog.options;
        let messages: Vec<&NewMessage> = messages.iter().collect();
        let (sent, places) = unique(&messages);
        let stored = store::publish(connection, &sent).await?;
        self.0.announce_publications(&sent);
        let outcomes = messages.iter().zip(places).map(|(message, place)| {
            let topic = options.topics.get(&message.queue);
            outcome(stored[place], topic.map_or(0, |topic| topic.messages_max))
        });
        Ok(outcomes.collect())
    }
}

/// Splits operations into rounds, so that each round has each id at most once and keeps the order of the operations on
/// one id. Returns their indexes.
fn rounds(ids: impl Iterator<Item = MessageId>) -> Vec<Vec<usize>> {
    let mut rounds: Vec<Vec<usize>> = Vec::new();
    let mut counts: HashMap<MessageId, usize> = HashMap::new();
    for (index, id) in ids.enumerate() {
        let count = counts.entry(id).or_default();
        match rounds.get_mut(*count) {
            Some(round) => round.push(index),
            None => rounds.push(vec![index]),
        }
        *count += 1;
    }
    rounds
}

impl Batch for Settlements {
    type Input = (Fence, Settlement);
    type Output = Settled;

    fn bytes((_, settlement): &Self::Input) -> usize {
        match settlement {
            Settlement::Failed(error) | Settlement::FailedWith { error, .. } => {
                128 + error.code.len() + error.message.len()
            }
            _ => 128,
        }
    }

    async fn execute(
        &self,
        connection: &mut PgConnection,
        inputs: &[Self::Input],
    ) -> sqlx::Result<Vec<Settled>> {
        let mut outcomes = vec![Settled::Stale; inputs.len()];
        for round in rounds(inputs.iter().map(|(fence, _)| fence.id)) {
            let settlements: Vec<&Self::Input> = round.iter().map(|index| &inputs[*index]).collect();
            let ended = store::settle(connection, &settlements).await?;
            let mut ended: HashMap<MessageId, store::Ended> =
                ended.into_iter().map(|ended| (ended.id, ended)).collect();

            let mut late = settlements;
            late.retain(|(fence, settlement)| {
                *settlement == Settlement::Done && !ended.contains_key(&fence.id)
            });
            if !late.is_empty() {
                let accepted = store::settle_late(connection, &late).await?;
                ended.extend(accepted.into_iter().map(|ended| (ended.id, ended)));
            }

            for index in round {
                let Some(ended) = ended.get(&inputs[index].0.id) else {
                    continue;
                };
                outcomes[index] = ended.settled;
                self.0.announce_end(ended);
            }
        }
        Ok(outcomes)
    }
}

impl Batch for Extensions {
    type Input = (Fence, Duration);
    /// False if the lease had already ended.
    type Output = bool;

    fn bytes(_: &Self::Input) -> usize {
        32
    }

    async fn execute(
        &self,
        connection: &mut PgConnection,
        inputs: &[Self::Input],
    ) -> sqlx::Result<Vec<bool>> {
        let mut outcomes = vec![false; inputs.len()];
        for round in rounds(inputs.iter().map(|(fence, _)| fence.id)) {
            let extensions: Vec<&Self::Input> = round.iter().map(|index| &inputs[*index]).collect();
            let extended: HashSet<MessageId> = store::extend(connection, &extensions)
                .await?
                .into_iter()
                .collect();
            for index in round {
                outcomes[index] = extended.contains(&inputs[index].0.id);
            }
        }
        Ok(outcomes)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use cleave_protocol::HandlerName;

    use super::*;
    use crate::QueueOptions;

    #[test]
    fn duplicates_share_the_place_of_the_first() {
        let message = |queue: &str, key: Option<&str>| NewMessage {
            dedupe_key: key.map(str::to_owned),
            ..NewMessage::plain(
                QueueName::parse(queue).unwrap(),
                HandlerName::parse("shop").unwrap(),
                Bytes::new(),
                &QueueOptions::default(),
            )
        };
        let messages = [
            message("a", None),
            message("a", Some("1")),
            message("b", Some("1")),
            message("a", None),
            message("a", Some("1")),
        ];
        let messages: Vec<&NewMessage> = messages.iter().collect();
        let (sent, places) = unique(&messages);
        assert_eq!(sent, messages[..4]);
        assert_eq!(places, [0, 1, 2, 3, 1]);
    }

    #[test]
    fn each_round_has_an_id_once() {
        let rounds = rounds([7, 8, 7, 9, 7].into_iter());
        assert_eq!(rounds, [vec![0, 1, 3], vec![2], vec![4]]);
    }
}
