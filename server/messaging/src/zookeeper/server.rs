//! The steps of a [`Server`] in [`ZooKeeper`].

use std::convert::Infallible;
use std::future::ready;
use std::time::Instant;

use futures_util::future::BoxFuture;
use protocol::QueueName;
use zookeeper_client::Error;

use super::znodes::{self, encode, seq_of};
use super::{ZooKeeper, failed};
use crate::health::Health;
use crate::records::Queues;
use crate::records::server::{BoxError, Failure, NoSpace, Server, TopicState, Tried};
use crate::records::store::{Draft, Record, Store};
use crate::{Guarantee, Result};

/// A message takes at least this much of `max_bytes`, because a list of the znodes and each start grow with their number.
const MESSAGE_BYTES_MIN: u64 = 2 << 10;
const NO_SPACE: NoSpace = NoSpace(
    "the path holds as many messages or bytes as `max_bytes` allows; process or purge messages, or give the servers more \
     memory and raise `max_bytes` in the URL",
);

impl ZooKeeper {
    /// Returns the version of a znode if it still has this record.
    async fn version(&self, path: &str, seq: u64) -> Tried<i32> {
        let known = self.znodes.lock().find(seq);
        if let Some((_, version)) = known {
            return Ok(version);
        }
        let stat = self
            .client()?
            .check_stat(path)
            .await?
            .filter(|stat| seq_of(stat) == seq);
        Ok(stat.ok_or(Failure::Conflict)?.version)
    }

    /// Sets the clock by a write, which only a majority can confirm. Returns its sequence number.
    pub(super) async fn tick(&self, queues: &Queues) -> std::result::Result<u64, Error> {
        let client = self.client().map_err(|_| Error::ConnectionLoss)?;
        let sent = Instant::now();
        let stat = client.set_data(&self.directory, &[], None).await?;
        queues.clock.set(sent, stat.mtime);
        Ok(seq_of(&stat))
    }
}

impl Server for ZooKeeper {
    fn health(&self) -> &Health {
        &self.health
    }

    fn guarantee(&self) -> Guarantee {
        self.guarantee.clone()
    }

    fn record_limit(&self) -> (usize, &'static str) {
        let remedy = "raise `jute.maxbuffer` on all servers, and state it as `max_buffer` in the URL";
        (self.buffer_max, remedy)
    }

    fn lack_of_space(&self) -> Option<NoSpace> {
        let znodes = self.znodes.lock();
        (znodes.bytes.max(znodes.messages * MESSAGE_BYTES_MIN) >= self.bytes_max).then_some(NO_SPACE)
    }

    // Changes of stored messages are never refused, so they need no reserve.
    fn admit<'a>(&'a self, _: &'a Store, _: usize) -> BoxFuture<'a, Result<()>> {
        Box::pin(ready(
            self.lack_of_space().map_or(Ok(()), |lack| Err(failed(lack))),
        ))
    }

    fn write<'a>(&'a self, subject: &'a str, replaced: u64, draft: &'a Draft) -> BoxFuture<'a, Tried<u64>> {
        Box::pin(async move {
            let client = self.client()?;
            if replaced == 0 {
                let (stat, _) = client.create(subject, &encode(draft), &self.creation()).await?;
                return Ok(seq_of(&stat));
            }
            let version = self.version(subject, replaced).await?;
            match client.set_data(subject, &encode(draft), Some(version)).await {
                Err(Error::NoNode) => Err(Failure::Conflict),
                written => Ok(seq_of(&written?)),
            }
        })
    }

    fn read(&self, seq: u64) -> BoxFuture<'_, Tried<Option<Record>>> {
        Box::pin(async move {
            let Some((path, _)) = self.znodes.lock().find(seq) else {
                return Ok(None);
            };
            Ok(self.newest(&path).await?.filter(|record| record.seq == seq))
        })
    }

    fn newest<'a>(&'a self, subject: &'a str) -> BoxFuture<'a, Tried<Option<Record>>> {
        Box::pin(async move {
            Ok(znodes::read(&self.client()?, subject)
                .await?
                .map(|(record, _)| record))
        })
    }

    fn remove(&self, seq: u64) -> BoxFuture<'_, Tried<()>> {
        Box::pin(async move {
            let (path, version) = self.znodes.lock().find(seq).ok_or(Failure::Conflict)?;
            Ok(self.client()?.delete(&path, Some(version)).await?)
        })
    }

    fn append<'a>(
        &'a self,
        topic: &'a QueueName,
        dedupe_key: Option<&'a str>,
        draft: &'a Draft,
    ) -> BoxFuture<'a, Tried<u64>> {
        Box::pin(self.append_message(topic, dedupe_key, draft))
    }

    fn read_topic<'a>(&'a self, topic: &'a QueueName, offset: u64) -> BoxFuture<'a, Tried<Option<Record>>> {
        Box::pin(async move {
            let record = self.newest(&self.message_path(topic, offset)).await?;
            Ok(record.map(|record| Record {
                seq: offset,
                ..record
            }))
        })
    }

    fn topic_state<'a>(&'a self, topic: &'a QueueName) -> BoxFuture<'a, Tried<TopicState>> {
        Box::pin(self.state_of(topic))
    }

    fn delete_before<'a>(&'a self, topic: &'a QueueName, offset: u64) -> BoxFuture<'a, Tried<()>> {
        Box::pin(self.delete_messages(topic, offset))
    }

    fn follow<'a>(&'a self, queues: &'a Queues) -> BoxFuture<'a, std::result::Result<Infallible, BoxError>> {
        Box::pin(self.follow_session(queues))
    }

    fn check<'a>(&'a self, queues: &'a Queues) -> BoxFuture<'a, Result<u64>> {
        Box::pin(async move { self.tick(queues).await.map_err(failed) })
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        // The client library ends a session that nobody holds.
        self.client.lock().take();
        Box::pin(ready(()))
    }
}
