//! `Follower`: reads the heads of all records into the index, in the order of the stream.
//!
//! The consumer exists only while this machine uses it, so a removed machine leaves nothing behind.

use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use async_nats::StatusCode;
use async_nats::datetime::parse_rfc3339;
use async_nats::jetstream::Message;
use async_nats::jetstream::consumer::{AckPolicy, PullConsumer, pull};
use async_nats::jetstream::response::Response;
use bytes::Bytes;
use futures_util::StreamExt;
use serde::Deserialize;
use serde_json::json;
use tokio::time::sleep_until;

use super::reserve::Padding;
use super::server::{Nats, to_draft};
use super::unix_ms;
use crate::EngineKind;
use crate::records::clock::to_ms;
use crate::records::record::FINISHED_KEPT;
use crate::records::server::BoxError;
use crate::records::store::Record;
use crate::records::{Progress, Queues};

/// Number of records per request, and the time after which the server ends a request without any.
const BATCH: usize = 256;
const BATCH_TIMEOUT: Duration = Duration::from_secs(5);
/// Time after which the server has ended a request, even if it has not said so.
const BATCH_OVERDUE: Duration = Duration::from_secs(6);
/// Header with the size of the payload that the server has left out.
const PAYLOAD_SIZE: &str = "Nats-Msg-Size";
/// Interval in which the consumer is compared with what has arrived. A reconnect can leave it without a request.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);
/// Interval in which the server is asked whether records are left, until all existing ones have arrived.
const LOADING_INTERVAL: Duration = Duration::from_millis(100);
/// Time without records after which the server is asked whether the consumer exists. Its server can have vanished.
const IDLE_INTERVAL: Duration = Duration::from_secs(3);
/// Time after which a consumer is given up that has records left, but sends none.
const STALL_MAX: Duration = Duration::from_secs(15);
/// Time after which the server removes the consumer of a machine that has vanished.
const INACTIVE_MAX: Duration = Duration::from_secs(60);

/// Consumer as the server describes it.
#[derive(Debug, Deserialize)]
struct ConsumerState {
    delivered: Delivered,
    /// Number of records that are still to be sent.
    num_pending: u64,
    /// Time of the server. Versions before 2.10 lack it.
    #[serde(default)]
    ts: Option<String>,
}

#[derive(Debug, Deserialize)]
struct Delivered {
    consumer_seq: u64,
}

/// A consumer of the stream, with its position.
struct Follower<'a> {
    nats: &'a Nats,
    queues: &'a Queues,
    consumer: PullConsumer,
    /// Number of records that have arrived.
    received: u64,
    /// Last sequence number of the stream when the consumer was created.
    last_at_start: u64,
    /// Number of records that must have arrived until the last gap is closed.
    gap_closed_at: u64,
    /// Since when the server has had records to send, although none has arrived.
    stalled_since: Option<Instant>,
    /// Time from which the next question to the server is due after an interval.
    asked: Instant,
    progress: Progress,
}

/// Follows the stream until a record may be missing.
pub(super) async fn follow(nats: &Nats, queues: &Queues) -> Result<Infallible, BoxError> {
    let mut losses = nats.connection.losses();
    nats.reserve.apply(Padding::default());
    let state = nats.queues.create().await?.state;
    let connects = nats
        .connection
        .client
        .statistics()
        .connects
        .load(Ordering::Relaxed);
    if nats.connects.swap(connects, Ordering::Relaxed) != connects {
        // The server can have other settings now, and lack the topics. The regular check reports a failure.
        let _ = nats.promise.read().await;
    }
    let follower = Follower {
        nats,
        queues,
        consumer: create_consumer(nats, queues).await?,
        received: 0,
        last_at_start: state.last_sequence,
        gap_closed_at: 0,
        stalled_since: None,
        asked: Instant::now(),
        progress: queues.progress(),
    };
    // Other machines of a version without steps would show other ids. While they follow the stream, it has lost nothing.
    let is_shared = state.consumer_count > 0 && state.last_sequence >= queues.seen_seq().max(1);
    if !is_shared || queues.store.newest(&queues.names.step("*")).await?.is_some() {
        queues.raise_ids_at_start(state.last_sequence).await?;
    }
    tokio::select! {
        biased;
        _ = losses.changed() => Err("the connection was lost".into()),
        ended = follower.run() => ended,
    }
}

async fn create_consumer(nats: &Nats, queues: &Queues) -> Result<PullConsumer, BoxError> {
    let config = pull::Config {
        description: Some("State of the queues in one Cleave node".to_owned()),
        ack_policy: AckPolicy::None,
        headers_only: true,
        inactive_threshold: INACTIVE_MAX,
        memory_storage: true,
        num_replicas: 1,
        ..pull::Config::default()
    };
    let sent = Instant::now();
    let consumer = nats
        .requests
        .answer(Box::pin(nats.queues.handle.create_consumer(config)))
        .await??;
    let created_ms = unix_ms(consumer.cached_info().created);
    queues.clock.set(sent, created_ms);
    Ok(consumer)
}

impl Follower<'_> {
    async fn run(mut self) -> Result<Infallible, BoxError> {
        if self.consumer.cached_info().num_pending == 0 {
            self.report(0, 0);
        }
        let mut checked = Instant::now();
        loop {
            self.read_batch().await?;
            if checked.elapsed() >= CHECK_INTERVAL {
                self.check().await?;
                checked = Instant::now();
            }
        }
    }

    /// Asks for the next records and applies them. The batches of the client library end after a fixed time, also while
    /// their records arrive.
    async fn read_batch(&mut self) -> Result<(), BoxError> {
        let client = &self.nats.connection.client;
        let inbox = client.new_inbox();
        let mut answers = client.subscribe(inbox.clone()).await?;
        // The server gives its `max_request_batch` to each consumer.
        let allowed = usize::try_from(self.consumer.cached_info().config.max_batch).unwrap_or(0);
        let mut missing = if allowed == 0 { BATCH } else { allowed.min(BATCH) };
        let batch = pull::BatchConfig {
            batch: missing,
            expires: Some(BATCH_TIMEOUT),
            ..pull::BatchConfig::default()
        };
        self.consumer.request_batch(batch, inbox.into()).await?;

        let requested = Instant::now();
        let mut is_overdue = false;
        while missing > 0 {
            let interval = if self.progress.is_complete() { IDLE_INTERVAL } else { LOADING_INTERVAL };
            let message = tokio::select! {
                biased;
                message = answers.next() => message.ok_or("the connection is closed")?,
                () = sleep_until((self.asked + interval).into()) => {
                    // All records of an overdue request have arrived before the last answer.
                    if is_overdue {
                        break;
                    }
                    is_overdue = requested.elapsed() >= BATCH_OVERDUE;
                    self.ask_for_end().await?;
                    self.asked = Instant::now();
                    continue;
                }
            };

            match message.status.unwrap_or(StatusCode::OK) {
                StatusCode::OK => missing -= 1,
                StatusCode::TIMEOUT | StatusCode::NOT_FOUND => break,
                status => {
                    let reason = message.description.unwrap_or_default();
                    return Err(format!("the server sends no records: {status} {reason}").into());
                }
            }
            let context = self.nats.requests.context.clone();
            self.apply(&Message { message, context })?;
            if self.progress.is_complete() {
                self.asked = Instant::now();
            }
        }
        Ok(())
    }

    /// Applies a record. An error means that records are missing.
    fn apply(&mut self, message: &Message) -> Result<(), BoxError> {
        let info = message.info()?;
        self.received += 1;
        self.stalled_since = None;
        if info.consumer_sequence != self.received {
            return Err("a record was lost on the way".into());
        }
        let age_ms = self.queues.clock.now_ms() - unix_ms(info.published);
        if self.progress.is_loaded && age_ms > to_ms(FINISHED_KEPT / 2) {
            return Err("this machine reads too slowly, so records may have been removed unread".into());
        }
        let seq = info.stream_sequence;
        let pending = info.pending;
        if seq > self.progress.seq + 1 && pending > 0 {
            // A record was replaced before it was sent. Its successor is among the pending ones, or leaves a gap too.
            self.gap_closed_at = self.received + pending;
            self.progress.has_gap = true;
            self.queues.report(self.progress);
        }
        let record = Record {
            engine: EngineKind::Nats,
            subject: message.subject.to_string(),
            seq,
            stored_ms: unix_ms(info.published),
            data: to_draft(message.headers.as_ref(), Bytes::new()),
        };
        if record.subject == self.nats.reserve.subject {
            self.nats.reserve.apply(record.head().unwrap_or_default());
        }
        let size = message
            .headers
            .as_ref()
            .and_then(|headers| headers.get(PAYLOAD_SIZE));
        let payload_bytes = size.and_then(|size| size.as_str().parse().ok());
        self.queues.apply(&record, payload_bytes.unwrap_or(0));
        self.report(seq, pending);
        Ok(())
    }

    fn report(&mut self, seq: u64, pending: u64) {
        self.progress.seq = self.progress.seq.max(seq);
        self.progress.has_gap &= pending > 0 && self.received < self.gap_closed_at;
        if pending == 0 && !self.progress.is_loaded {
            self.progress.is_loaded = true;
            // The last records can be missing because they were removed.
            self.progress.seq = self.progress.seq.max(self.last_at_start);
        }
        self.queues.report(self.progress);
    }

    /// Asks the server whether all existing records have arrived. The number of pending records that comes with each
    /// record is not enough. It never becomes 0 if the last records are removed before they are sent. Versions before
    /// 2.9.15 also count records that were replaced meanwhile, and gaps between the files of the stream.
    async fn ask_for_end(&mut self) -> Result<(), BoxError> {
        let asked = Instant::now();
        let state = self.consumer_state().await?;
        // Records that the server has sent can still be on the way.
        if state.num_pending == 0 && state.delivered.consumer_seq <= self.received {
            self.stalled_since = None;
            self.report(0, 0);
        } else if asked > *self.stalled_since.get_or_insert_with(Instant::now) + STALL_MAX {
            return Err("the server has records left, but sends none".into());
        }
        Ok(())
    }

    /// Compares what the server has sent with what has arrived. No request is open at the moment.
    async fn check(&self) -> Result<(), BoxError> {
        let state = self.consumer_state().await?;
        if state.delivered.consumer_seq != self.received {
            return Err("records were lost on the way".into());
        }
        Ok(())
    }

    /// Reads the state of the consumer from the server, and sets the clock.
    async fn consumer_state(&self) -> Result<ConsumerState, BoxError> {
        let info = self.consumer.cached_info();
        let subject = format!("CONSUMER.INFO.{}.{}", info.stream_name, info.name);
        let sent = Instant::now();
        let requests = &self.nats.requests;
        let state = match requests
            .answer(requests.context.request(subject, &json!({})))
            .await??
        {
            Response::<ConsumerState>::Ok(state) => state,
            Response::Err { error } => return Err(error.into()),
        };
        if let Some(time) = &state.ts {
            self.queues.clock.set(sent, unix_ms(parse_rfc3339(time)?));
        }
        Ok(state)
    }
}
