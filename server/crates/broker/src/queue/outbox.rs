//! The outbox: sends messages of successful attempts to other engines than the one with the state of the handlers.
//!
//! An attempt stores them there together with everything else (`commit.rs`). They are sent afterwards, also after a
//! restart, and removed once they are accepted. Their deduplication keys drop those that are sent twice.
//!
//! Each destination has its own sender, so none waits for another. Messages with the same order key are sent one after
//! the other, and all others in groups.

use std::collections::HashSet;
use std::time::Duration;

use cleave_common::shutdown::Tasks;
use cleave_queue_engines::{Error, NewMessage, Result};
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;

use super::Queues;
use super::schedule::Destination;
use super::sqlite::Sent;

/// Maximum number of messages that are sent at a time. With the largest bodies, they need 32 MiB.
const GROUP_MAX: u32 = 32;
/// Pause after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(1);

impl Queues {
    /// Starts the task that sends the messages of the outbox.
    pub fn spawn_outbox(&self, tasks: &Tasks) {
        let queues = self.clone();
        let ended = tasks.token();
        tasks.spawn("queue-outbox", async move {
            ended.run_until_cancelled(queues.run_outbox()).await;
        });
    }

    async fn run_outbox(&self) {
        let database = self.shared.engines.home();
        let mut active = HashSet::new();
        let mut senders = FuturesUnordered::new();
        loop {
            match database.outbox_destinations().await {
                Ok(destinations) => {
                    for destination in destinations {
                        if active.insert(destination.clone()) {
                            senders.push(self.send_waiting(destination));
                        }
                    }
                }
                Err(Error::Closed) => return,
                Err(error) => {
                    tracing::warn!(%error, "messages for other queue engines cannot be read; trying again");
                    tokio::time::sleep(RETRY_DELAY).await;
                    continue;
                }
            }
            tokio::select! {
                () = database.outgoing_added() => {}
                // More messages may have been added since the sender saw the last one.
                Some(destination) = senders.next() => {
                    active.remove(&destination);
                }
            }
        }
    }

    /// Sends the waiting messages of a destination, and returns it when there are none left.
    async fn send_waiting(&self, destination: Destination) -> Destination {
        let mut last_problem = None;
        loop {
            match self.send_group(&destination).await {
                Ok(0) => return destination,
                Ok(_) => last_problem = None,
                Err(error) => {
                    let problem = error.to_string();
                    if last_problem.as_ref() != Some(&problem) {
                        tracing::warn!(
                            "messages of successful attempts wait for `{}`, trying again: {problem}",
                            destination.name()
                        );
                    }
                    last_problem = Some(problem);
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// Sends the next messages of a destination at the same time. Returns the number of those that need not be sent
    /// again.
    async fn send_group(&self, destination: &Destination) -> Result<usize> {
        let database = self.shared.engines.home();
        let mut group = database.outgoing(destination, GROUP_MAX).await?;
        group.truncate(group_length(&group));
        let mut sending = Vec::with_capacity(group.len());
        let mut ids = Vec::with_capacity(group.len());
        for (id, message) in group {
            ids.push(id);
            sending.push(self.send_to(destination, message));
        }
        let mut sent = Sent::default();
        let mut failure = None;
        for (id, outcome) in ids.into_iter().zip(join_all(sending).await) {
            match outcome {
                Ok(_) => sent.ids.push(id),
                Err(error) if is_final(&error) => {
                    tracing::error!(
                        "a message of a successful attempt cannot be sent, and waits in the database until the next start: {error}"
                    );
                    sent.refused.push(id);
                }
                Err(error) => failure = Some(error),
            }
        }
        let count = sent.ids.len() + sent.refused.len();
        if count > 0 {
            database.remove_outgoing(sent).await?;
        }
        match failure {
            Some(error) => Err(error),
            None => Ok(count),
        }
    }
}

/// Returns the number of messages from the first one on that can be sent at the same time, because their order keys
/// differ.
fn group_length(messages: &[(i64, NewMessage)]) -> usize {
    let mut keys = HashSet::new();
    let is_new = |(_, message): &&(i64, NewMessage)| {
        let key = message.order_key.as_deref();
        key.is_none_or(|key| keys.insert(key.to_owned()))
    };
    messages.iter().take_while(is_new).count()
}

/// Returns true if the engine never accepts the message as it is.
fn is_final(error: &Error) -> bool {
    matches!(error, Error::Invalid { .. } | Error::TooLarge { .. })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queue::test_harness::plain_message;

    #[test]
    fn group_has_each_order_key_once() {
        let message = |key: Option<&str>| NewMessage {
            order_key: key.map(str::to_owned),
            ..plain_message("mail")
        };
        let keys = [None, Some("a"), None, Some("b"), Some("a"), Some("c")];
        let messages: Vec<_> = keys.map(|key| (1, message(key))).into();
        assert_eq!(group_length(&messages), 4);
        assert_eq!(group_length(&messages[4..]), 2);
        assert_eq!(group_length(&[]), 0);
    }
}
