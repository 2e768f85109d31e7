//! The steps of a [`Server`] in [`ZooKeeper`].

use std::convert::Infallible;
use std::future::ready;
use std::time::Instant;

use cleave_protocol::QueueName;
use futures_util::future::BoxFuture;
use zookeeper_client::{Error, MultiWriteResult, MultiWriter};

use super::znodes::{self, encode, seq_of};
use super::{ZooKeeper, failed};
use crate::health::Health;
use crate::records::Queues;
use crate::records::names::Names;
use crate::records::server::{BoxError, Failure, NoSpace, Server, TopicState, Tried};
use crate::records::store::{Draft, Record, Store};
use crate::{Capacity, Guarantee, Result};

/// Number of znodes that count deletions. With more, fewer deletions conflict.
const GUARDS: usize = 256;
pub(super) const NO_SPACE: NoSpace = NoSpace(
    "the path holds as many messages or bytes as `max_bytes` allows; process or purge messages, or give the servers more \
     memory and raise `max_bytes` in the URL",
);
const FULL_OF_KEYS: NoSpace = NoSpace(
    "the path has reached `max_bytes`, mostly with dedupe keys of finished messages, which a purge does not remove; wait \
     until their `dedupe_window` ends or raise `max_bytes` in the URL, and shorten `dedupe_window` for later messages",
);

impl ZooKeeper {
    /// Replaces the record with this sequence number, or deletes it if there are no data. Returns the new sequence number.
    async fn change(&self, path: &str, seq: u64, data: Option<&[u8]>) -> Tried<u64> {
        let client = self.client()?;
        let known = self.znodes.lock().find(seq).map(|(_, znode)| znode);
        // A message is deleted only a minute after its end, and a session does not survive a pause of that length.
        let known = known.filter(|znode| znode.is_message || !Names::is_reused(path));
        loop {
            let mut multi = client.new_multi_writer();
            let version = match known {
                Some(znode) => znode.version,
                // The versions of a path begin again when it is created again. So each deletion also raises the version
                // of a guard, which is read before the record is checked.
                None => {
                    let number = path
                        .bytes()
                        .fold(0, |sum, byte| (sum * 31 + usize::from(byte)) % GUARDS);
                    let guard = self.names.other(&format!("guard.{number}"));
                    let deletions = client.check_stat(&guard).await?.map(|stat| stat.version);
                    self.add_write(&mut multi, &guard, &[], deletions)?;
                    let stat = client.check_stat(path).await?.filter(|stat| seq_of(stat) == seq);
                    stat.ok_or(Failure::Conflict)?.version
                }
            };
            match data {
                Some(data) => multi.add_set_data(path, data, Some(version))?,
                None => multi.add_delete(path, Some(version))?,
            }
            match multi.commit().await.map_err(Error::from) {
                Ok(results) => {
                    return Ok(match results.last() {
                        Some(MultiWriteResult::SetData { stat }) => seq_of(stat),
                        _ => 0,
                    });
                }
                // If it was not the guard that changed, the next check shows that.
                Err(Error::BadVersion | Error::NodeExists) if known.is_none() => {}
                Err(Error::NoNode) => return Err(Failure::Conflict),
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Adds a write of a znode that has this version, or that does not exist.
    pub(super) fn add_write(
        &self,
        multi: &mut MultiWriter<'_>,
        path: &str,
        data: &[u8],
        version: Option<i32>,
    ) -> std::result::Result<(), Error> {
        match version {
            Some(_) => multi.add_set_data(path, data, version),
            None => multi.add_create(path, data, &self.creation()),
        }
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

    fn free_space(&self) -> BoxFuture<'_, Result<Capacity>> {
        let free = self.bytes_max.saturating_sub(self.znodes.lock().bytes);
        Box::pin(ready(Ok(Capacity {
            message_bytes_min: znodes::MESSAGE_BYTES_MIN,
            ..Capacity::with_free(Some(free), "raise `max_bytes` in the URL")
        })))
    }

    fn lack_of_space(&self) -> Option<NoSpace> {
        let znodes = self.znodes.lock();
        let cause = if znodes.key_bytes > znodes.bytes / 2 { FULL_OF_KEYS } else { NO_SPACE };
        (znodes.bytes >= self.bytes_max).then_some(cause)
    }

    // Changes of stored messages are never refused, so they need no reserve.
    fn admit<'a>(&'a self, _: &'a Store, _: usize) -> BoxFuture<'a, Result<()>> {
        Box::pin(ready(
            self.lack_of_space().map_or(Ok(()), |lack| Err(failed(lack))),
        ))
    }

    fn write<'a>(&'a self, subject: &'a str, replaced: u64, draft: &'a Draft) -> BoxFuture<'a, Tried<u64>> {
        Box::pin(async move {
            let data = encode(draft);
            match replaced {
                0 => Ok(seq_of(
                    &self.client()?.create(subject, &data, &self.creation()).await?.0,
                )),
                _ => self.change(subject, replaced, Some(&data)).await,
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
            let (path, _) = self.znodes.lock().find(seq).ok_or(Failure::Conflict)?;
            self.change(&path, seq, None).await.map(drop)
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

#[cfg(test)]
mod tests;
