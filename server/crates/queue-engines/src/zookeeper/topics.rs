//! Topics in [`ZooKeeper`]: one znode with the range of the offsets, and one for each message.
//!
//! A `multi` stores a message, raises the range, and remembers the dedupe key. The key is a finished record of the queues,
//! which remove it when its time is over.

use bytes::Bytes;
use cleave_protocol::QueueName;
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};
use zookeeper_client::{Client, Error};

use super::ZooKeeper;
use super::server::NO_SPACE;
use super::znodes::{self, encode};
use crate::records::names::{Token, to_token};
use crate::records::record::{Head, is_remembered};
use crate::records::server::{BoxError, Failure, Server, TopicState, Tried};
use crate::records::store::Draft;

/// Number of messages that are deleted at the same time.
const DELETED_TOGETHER: usize = 256;

/// The offsets after `deleted` and up to `last` exist.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
struct Range {
    deleted: u64,
    last: u64,
}

impl ZooKeeper {
    pub(super) fn range_path(&self, topic: &QueueName) -> String {
        self.names.other(&format!("topic.{}", to_token(topic)))
    }

    pub(super) fn message_path(&self, topic: &QueueName, offset: u64) -> String {
        format!("{}.{offset}", self.range_path(topic))
    }

    /// Returns the range of a topic, and its version if it exists.
    async fn range(&self, client: &Client, topic: &QueueName) -> Tried<(Range, Option<i32>)> {
        match znodes::read(client, &self.range_path(topic)).await? {
            Some((record, stat)) => Ok((record.head().map_err(permanent)?, Some(stat.version))),
            None => Ok((Range::default(), None)),
        }
    }

    pub(super) async fn state_of(&self, topic: &QueueName) -> Tried<TopicState> {
        let (Range { deleted, last }, _) = self.range(&self.client()?, topic).await?;
        let first = self.read_topic(topic, deleted + 1).await?;
        Ok(TopicState {
            messages: last - deleted,
            first: deleted + 1,
            last,
            first_ms: first.map_or(0, |first| first.stored_ms),
        })
    }

    pub(super) async fn append_message(
        &self,
        topic: &QueueName,
        dedupe_key: Option<&str>,
        draft: &Draft,
    ) -> Tried<u64> {
        let options = &self.topics[topic];
        let _turn = self.topic_turn.acquire().await;
        let client = self.client()?;
        loop {
            let (mut range, version) = self.range(&client, topic).await?;
            range.last += 1;
            let mut multi = client.new_multi_writer();
            if let Some(key) = dedupe_key {
                let path = self.names.message(topic, Token::Published(key));
                let mut head: Head = serde_json::from_str(&draft.head).map_err(permanent)?;
                let known = znodes::read(&client, &path).await?;
                if let Some((record, _)) = &known {
                    let first: Head = record.head().map_err(permanent)?;
                    if record.data.write == draft.write
                        || is_remembered(
                            first.phase,
                            first.enqueued_ms,
                            head.enqueued_ms,
                            options.dedupe_window,
                        )
                    {
                        return serde_json::from_slice(&record.data.payload).map_err(permanent);
                    }
                }
                head.finish(head.enqueued_ms, options.dedupe_window);
                // A queue with the name of the topic has its own keys.
                head.dedupe_key = None;
                let offset = Draft {
                    write: draft.write.clone(),
                    ..Draft::new(&head, range.last.to_string().into())
                };
                self.add_write(
                    &mut multi,
                    &path,
                    &encode(&offset),
                    known.map(|(_, stat)| stat.version),
                )?;
            }
            if range.last - range.deleted > options.messages_max {
                return Err(Failure::Full);
            }
            // A topic deletes delivered messages only when it needs space itself. So each topic has a share of the path.
            let bytes = self
                .znodes
                .lock()
                .topic_bytes
                .get(&self.range_path(topic))
                .copied();
            if bytes >= Some(self.bytes_max / 2 / self.topics.len() as u64) {
                return Err(Failure::NoSpace(NO_SPACE));
            }
            self.add_write(
                &mut multi,
                &self.range_path(topic),
                &encode(&Draft::new(&range, Bytes::new())),
                version,
            )?;
            self.add_write(
                &mut multi,
                &self.message_path(topic, range.last),
                &encode(draft),
                None,
            )?;
            match multi.commit().await.map_err(Error::from) {
                Ok(_) => return Ok(range.last),
                // Another machine was faster.
                Err(Error::BadVersion) => {}
                Err(Error::NodeExists) if self.range(&client, topic).await?.1 != version => {}
                Err(error @ Error::NodeExists) => return Err(permanent(error)),
                // Without a key, a repetition could store the message twice.
                Err(error) if dedupe_key.is_none() => return Err(permanent(error)),
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Deletes the messages before it changes the range, so that an interruption leaves none behind.
    pub(super) async fn delete_messages(&self, topic: &QueueName, before: u64) -> Tried<()> {
        let client = self.client()?;
        let (mut range, mut version) = self.range(&client, topic).await?;
        let deleted = (before - 1).min(range.last);
        let mut deletions = stream::iter(range.deleted + 1..=deleted)
            .map(|offset| self.delete_message(&client, self.message_path(topic, offset)))
            .buffer_unordered(DELETED_TOGETHER);
        while deletions.try_next().await?.is_some() {}
        let _turn = self.topic_turn.acquire().await;
        while range.deleted < deleted {
            let data = encode(&Draft::new(&Range { deleted, ..range }, Bytes::new()));
            match client.set_data(&self.range_path(topic), &data, version).await {
                Err(Error::BadVersion) => (range, version) = self.range(&client, topic).await?,
                written => return Ok(written.map(drop)?),
            }
        }
        Ok(())
    }

    async fn delete_message(&self, client: &Client, path: String) -> Result<(), Error> {
        let deleted = client.delete(&path, None).await;
        deleted.or_else(|error| if error == Error::NoNode { Ok(()) } else { Err(error) })?;
        // The follower comes too late for a publication that waits for the space.
        self.znodes.lock().remove(&path);
        Ok(())
    }
}

fn permanent(error: impl Into<BoxError>) -> Failure {
    Failure::Permanent(error.into())
}
