//! `Nats`: the steps of a [`Server`] in JetStream streams. The head of a record is a header, so that it can be read alone.

use std::collections::HashMap;
use std::convert::Infallible;
use std::error::Error as StdError;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use async_nats::HeaderMap;
use async_nats::header::{HeaderName, NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, NATS_MESSAGE_ID};
use async_nats::jetstream::context::{PublishError, PublishErrorKind};
use async_nats::jetstream::message::{PublishMessage, StreamMessage};
use async_nats::jetstream::response::Response;
use async_nats::jetstream::stream::{DeleteStatus, DirectGetErrorKind, RawMessageErrorKind};
use async_nats::jetstream::{self, ErrorCode};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use cleave_protocol::QueueName;
use futures_util::future::BoxFuture;
use serde_json::json;

use super::connection::Connection;
use super::promise::Promise;
use super::requests::Requests;
use super::reserve::Reserve;
use super::stream::Stream;
use super::unix_ms;
use crate::health::Health;
use crate::records::Queues;
use crate::records::server::{BoxError, Failure, NoSpace, Server, TopicState, Tried};
use crate::records::store::{Draft, Record, Store};
use crate::{Capacity, EngineKind, Guarantee, Result};

/// Header with the head of a record as JSON.
const HEAD: &str = "Cleave-Head";
/// Header with a random number that identifies the write of a record.
const WRITE: &str = "Cleave-Write";

/// Texts of the errors with which a full stream rejects messages.
const STREAM_IS_FULL: &str = "maximum messages exceeded";
const STREAM_HAS_NO_SPACE: &str = "maximum bytes exceeded";
/// Size of a stored record without head and payload, at most, except for a long dedupe key.
const RECORD_BYTES: usize = 512;

/// The server, the account or the stream has reached its limit in bytes.
pub(super) const NO_SPACE: NoSpace = NoSpace(
    "the storage of JetStream is full; process or purge messages, or raise `max_file_store` of the server, the limit of \
     the account or `max_bytes` of the stream; dedupe keys of finished messages take space until their `dedupe_window` ends",
);

/// The streams of one installation.
pub(super) struct Nats {
    pub connection: Connection,
    pub requests: Arc<Requests>,
    /// Stream with the records of all queues.
    pub queues: Arc<Stream>,
    pub topics: HashMap<QueueName, Arc<Stream>>,
    pub promise: Promise,
    pub reserve: Reserve,
    /// Number of connections that had been made at the last start of the follower.
    pub connects: AtomicU64,
}

impl Nats {
    /// Writes a record of the queues once. Without `replaced`, it replaces any record.
    pub(super) async fn write_record(
        &self,
        subject: &str,
        replaced: Option<u64>,
        draft: &Draft,
    ) -> Tried<u64> {
        let condition = replaced.map(|seq| (NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, seq.to_string()));
        match self.publish(&self.queues, subject, condition, draft).await {
            Err(Failure::Full | Failure::NoSpace(_)) => {
                self.reserve.set_full();
                Err(Failure::NoSpace(NO_SPACE))
            }
            written => written,
        }
    }

    /// Writes a record once, with a further header. Returns its sequence number.
    async fn publish(
        &self,
        stream: &Stream,
        subject: &str,
        condition: Option<(HeaderName, String)>,
        draft: &Draft,
    ) -> Tried<u64> {
        let _turn = match stream
            .take_space(RECORD_BYTES + draft.head.len() + draft.payload.len())
            .await
        {
            Ok(turn) => turn,
            Err(error) if error.is_lack_of_space() => return Err(Failure::NoSpace(NO_SPACE)),
            Err(error) => return Err(temporary(error.reason())),
        };
        let mut headers = HeaderMap::new();
        headers.insert(HEAD, draft.head.as_str());
        headers.insert(WRITE, draft.write.as_str());
        if let Some((name, value)) = condition {
            headers.insert(name, value);
        }
        let message = PublishMessage::build()
            .headers(headers)
            .payload(draft.payload.clone());
        let answer = async {
            self.requests
                .context
                .send_publish(subject.to_owned(), message)
                .await?
                .await
        };
        self.requests
            .answer(answer)
            .await?
            .map(|answer| answer.sequence)
            .map_err(|error| self.classify(error))
    }

    fn classify(&self, error: PublishError) -> Failure {
        let reported = reported_error(&error);
        let has_code = |code| reported.is_some_and(|error| error.error_code() == code);
        let has_text = |text| reported.is_some_and(|error| error.to_string().contains::<&str>(text));
        if error.kind() == PublishErrorKind::WrongLastSequence
            || has_code(ErrorCode::STREAM_WRONG_LAST_SEQUENCE_CONSTANT)
        {
            Failure::Conflict
        } else if has_text(STREAM_IS_FULL) {
            Failure::Full
        } else if has_text(STREAM_HAS_NO_SPACE) {
            Failure::NoSpace(NO_SPACE)
        } else if has_code(ErrorCode::INSUFFICIENT_RESOURCES)
            || has_code(ErrorCode::ACCOUNT_RESOURCES_EXCEEDED)
        {
            // Whichever stream it was, all share this limit.
            self.reserve.set_full();
            Failure::NoSpace(NO_SPACE)
        } else if error.kind() == PublishErrorKind::MaxPayloadExceeded || reported.is_some_and(is_permanent) {
            Failure::Permanent(error.into())
        } else {
            temporary(error)
        }
    }
}

impl Server for Nats {
    fn health(&self) -> &Health {
        self.connection.health()
    }

    fn guarantee(&self) -> Guarantee {
        self.promise.guarantee()
    }

    fn require(&self) -> Result<()> {
        self.promise.require()
    }

    fn defect(&self) -> Option<String> {
        self.promise.defect()
    }

    fn record_limit(&self) -> (usize, &'static str) {
        let remedy = "raise `max_payload` in the configuration of the server";
        (self.connection.client.max_payload(), remedy)
    }

    fn free_space(&self) -> BoxFuture<'_, Result<Capacity>> {
        Box::pin(async move {
            let remedy =
                "raise `max_bytes` in the URL, the limit of the account or `max_file_store` of the server";
            Ok(Capacity::with_free(self.queues.free_bytes().await?, remedy))
        })
    }

    fn lack_of_space(&self) -> Option<NoSpace> {
        self.reserve.is_full().then_some(NO_SPACE)
    }

    fn admit<'a>(&'a self, store: &'a Store, bytes: usize) -> BoxFuture<'a, Result<()>> {
        Box::pin(self.reserve.hold(self, store, bytes))
    }

    fn release_space<'a>(&'a self, store: &'a Store) -> BoxFuture<'a, Result<bool>> {
        Box::pin(self.reserve.release(self, store))
    }

    fn write<'a>(&'a self, subject: &'a str, replaced: u64, draft: &'a Draft) -> BoxFuture<'a, Tried<u64>> {
        Box::pin(self.write_record(subject, Some(replaced), draft))
    }

    fn read(&self, seq: u64) -> BoxFuture<'_, Tried<Option<Record>>> {
        Box::pin(read_from(&self.queues, seq))
    }

    fn newest<'a>(&'a self, subject: &'a str) -> BoxFuture<'a, Tried<Option<Record>>> {
        Box::pin(async move {
            match self
                .requests
                .answer(self.queues.handle.get_last_raw_message_by_subject(subject))
                .await?
            {
                Err(error) if error.kind() == RawMessageErrorKind::NoMessageFound => Ok(None),
                read => Ok(Some(read.map_err(temporary)?.into())),
            }
        })
    }

    fn remove(&self, seq: u64) -> BoxFuture<'_, Tried<()>> {
        Box::pin(async move {
            let subject = format!("STREAM.MSG.DELETE.{}", self.queues.wanted.name);
            // Overwriting the old data would cost time and protects nothing, because replaced records are not overwritten either.
            let request = json!({ "seq": seq, "no_erase": true });
            let removal = self.requests.context.request(subject, &request);
            match self.requests.answer(removal).await?.map_err(temporary)? {
                Response::<DeleteStatus>::Ok(_) => Ok(()),
                Response::Err { error } => Err(temporary(error)),
            }
        })
    }

    fn append<'a>(
        &'a self,
        topic: &'a QueueName,
        dedupe_key: Option<&'a str>,
        draft: &'a Draft,
    ) -> BoxFuture<'a, Tried<u64>> {
        Box::pin(async move {
            let stream = &self.topics[topic];
            let messages_max = stream.wanted.max_messages.unsigned_abs();
            if stream.has_higher_limit() && self.topic_state(topic).await?.messages >= messages_max {
                return Err(Failure::Full);
            }
            // With the number of the write, a repetition is recognized too.
            let id = dedupe_key.map_or_else(|| draft.write.clone(), |key| URL_SAFE_NO_PAD.encode(key));
            self.publish(
                stream,
                &stream.wanted.subjects[0],
                Some((NATS_MESSAGE_ID, id)),
                draft,
            )
            .await
        })
    }

    fn read_topic<'a>(&'a self, topic: &'a QueueName, offset: u64) -> BoxFuture<'a, Tried<Option<Record>>> {
        Box::pin(read_from(&self.topics[topic], offset))
    }

    fn topic_state<'a>(&'a self, topic: &'a QueueName) -> BoxFuture<'a, Tried<TopicState>> {
        Box::pin(async move {
            let info = self.topics[topic].info().await;
            let state = info
                .map_err(|error| Failure::Permanent(error.reason().into()))?
                .state;
            Ok(TopicState {
                messages: state.messages,
                first: state.first_sequence,
                last: state.last_sequence,
                first_ms: unix_ms(state.first_timestamp),
            })
        })
    }

    fn delete_before<'a>(&'a self, topic: &'a QueueName, offset: u64) -> BoxFuture<'a, Tried<()>> {
        Box::pin(async move {
            let purge = self.topics[topic].handle.purge().sequence(offset);
            let purged = self.requests.answer(purge.into_future()).await?;
            purged.map(drop).map_err(|error| Failure::Permanent(error.into()))
        })
    }

    fn follow<'a>(&'a self, queues: &'a Queues) -> BoxFuture<'a, std::result::Result<Infallible, BoxError>> {
        Box::pin(super::follower::follow(self, queues))
    }

    fn check<'a>(&'a self, _: &'a Queues) -> BoxFuture<'a, Result<u64>> {
        Box::pin(async move { Ok(self.promise.read().await?.state.last_sequence) })
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.connection.close())
    }
}

async fn read_from(stream: &Stream, seq: u64) -> Tried<Option<Record>> {
    match stream.requests.answer(stream.handle.direct_get(seq)).await? {
        // Any replica answers, and this one can be behind. Only the leader knows for sure.
        Err(error) if error.kind() == DirectGetErrorKind::NotFound => {
            match stream.requests.answer(stream.handle.get_raw_message(seq)).await? {
                Err(error) if error.kind() == RawMessageErrorKind::NoMessageFound => Ok(None),
                read => Ok(Some(read.map_err(temporary)?.into())),
            }
        }
        read => Ok(Some(read.map_err(temporary)?.into())),
    }
}

/// Returns what a message of a stream contains.
pub(super) fn to_draft(headers: Option<&HeaderMap>, payload: Bytes) -> Draft {
    let header = |name: &str| Some(headers?.get(name)?.to_string());
    Draft {
        head: header(HEAD).unwrap_or_default(),
        write: header(WRITE).unwrap_or_default(),
        payload,
    }
}

impl From<StreamMessage> for Record {
    fn from(message: StreamMessage) -> Self {
        Self {
            engine: EngineKind::Nats,
            subject: message.subject.to_string(),
            seq: message.sequence,
            stored_ms: unix_ms(message.time),
            data: to_draft(Some(&message.headers), message.payload),
        }
    }
}

fn temporary(error: impl Into<BoxError>) -> Failure {
    Failure::Temporary(error.into())
}

/// Returns true if repeating a write cannot help. Codes are those of HTTP: from 500 on, the server or its leader is not ready.
fn is_permanent(error: &jetstream::Error) -> bool {
    const TOO_MANY_REQUESTS: usize = 429;

    // A message with the same id is still being replicated. It can be an earlier try of this write.
    let is_in_progress = error.error_code() == ErrorCode::STREAM_DUPLICATE_MESSAGE_CONFLICT;
    error.code() < 500 && error.code() != TOO_MANY_REQUESTS && !is_in_progress
}

/// Returns the error that JetStream itself reported, if there is one.
fn reported_error<'a>(error: &'a (dyn StdError + 'static)) -> Option<&'a jetstream::Error> {
    std::iter::successors(Some(error), |&error| error.source()).find_map(|error| error.downcast_ref())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overload_and_unfinished_replication_are_temporary() {
        for (code, number, expected) in [
            (429, 10_167, false),
            (409, 10_158, false),
            (503, 10_008, false),
            (400, 10_054, true),
        ] {
            let error = serde_json::from_value(json!({ "code": code, "err_code": number })).unwrap();
            assert_eq!(is_permanent(&error), expected, "{number}");
        }
    }
}
