//! `Stream`: one stream of the engine, with the settings that it needs and the space that it has left.
//!
//! Old servers delete messages when a limit is lowered, when a write ends just above `max_bytes`, and when a replacement
//! exceeds the limit of the account. A cluster above `max_file_store` elects no leader, so nothing can be deleted any more.
//! So a limit is never lowered to near the content, and writes stay clear of all limits that can be read.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize};
use std::time::Duration;

use async_nats::jetstream::context::{CreateStreamError, CreateStreamErrorKind};
use async_nats::jetstream::stream::{self, Config, DiscardPolicy, Info, RetentionPolicy, StorageType};
use cleave_protocol::QueueName;
use futures_util::future::join_all;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::json;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::address::Address;
use super::failed;
use super::preflight::{ServerSettings, is_in_cluster, read_settings};
use super::requests::Requests;
use super::server::NO_SPACE;
use crate::records::names::{Names, to_token};
use crate::{Result, TopicOptions};

/// Shortest period in which the server recognizes duplicates.
const DEDUPE_WINDOW_MIN: Duration = Duration::from_millis(100);
/// Space that stays free below a limit.
const MARGIN_BYTES: i64 = 16 << 10;
/// A machine asks again after it has used the free space divided by this, because others write too.
const SHARES: i64 = 8;

/// A stream that the engine writes to.
#[derive(Debug)]
pub(super) struct Stream {
    pub handle: stream::Stream<()>,
    /// Settings with which it is created. A limit of -1 is none.
    pub wanted: Config,
    pub requests: Arc<Requests>,
    /// True if the server accepts more messages than `wanted`.
    has_higher_limit: AtomicBool,
    /// `max_msg_size`, which an operator can set.
    record_bytes_max: AtomicUsize,
    /// Bytes that this machine can write before it asks for the free space again.
    allowance: AtomicI64,
    /// Monitoring endpoints that have answered last.
    monitors: Mutex<Vec<String>>,
    /// Lets one task at a time ask and write.
    turn: Semaphore,
}

/// The storage that streams share.
#[derive(Debug)]
pub(super) struct Shared {
    account: Account,
    /// Monitoring endpoints with their answers.
    pub servers: Vec<(String, Result<ServerSettings>)>,
}

/// Storage of the account, in bytes. The type of the client library cannot read the answer of old servers.
#[derive(Debug, Clone, Copy, Default, Deserialize)]
struct Account {
    storage: i64,
    limits: AccountLimits,
}

#[derive(Debug, Clone, Copy, Default, Deserialize)]
struct AccountLimits {
    max_storage: i64,
}

impl Shared {
    pub(super) async fn read(requests: &Requests, monitors: Vec<String>) -> Self {
        let reads: Vec<_> = monitors.iter().map(|monitor| read_settings(monitor)).collect();
        let request = json!({});
        let (account, answers) = tokio::join!(
            requests.answer(requests.context.request("INFO", &request)),
            join_all(reads)
        );
        Self {
            // The user may lack the right to read the limits.
            account: account.ok().and_then(std::result::Result::ok).unwrap_or_default(),
            servers: monitors.into_iter().zip(answers).collect(),
        }
    }
}

impl Stream {
    pub(super) async fn new(requests: &Arc<Requests>, wanted: Config) -> Result<Self> {
        Ok(Self {
            handle: requests
                .context
                .get_stream_no_info(&wanted.name)
                .await
                .map_err(failed)?,
            wanted,
            requests: Arc::clone(requests),
            has_higher_limit: AtomicBool::new(false),
            record_bytes_max: AtomicUsize::new(usize::MAX),
            allowance: AtomicI64::new(0),
            monitors: Mutex::default(),
            turn: Semaphore::new(1),
        })
    }

    /// Returns settings and state, as the leader knows them.
    pub(super) async fn info(&self) -> Result<Info> {
        let name = &self.wanted.name;
        let unreadable = |reason: String| failed(format!("cannot read the stream `{name}`: {reason}"));
        let info = self
            .requests
            .answer(self.handle.get_info())
            .await
            .map_err(|error| unreadable(error.to_string()))?
            .map_err(|error| unreadable(error.to_string()))?;
        if is_in_cluster(&info)
            && info
                .cluster
                .as_ref()
                .is_some_and(|cluster| cluster.leader.is_none())
        {
            return Err(failed(format!(
                "the stream `{name}` has no leader; start a majority of its servers, or raise their `max_file_store` if they are full"
            )));
        }
        Ok(info)
    }

    /// Creates the stream unless it exists.
    pub(super) async fn create(&self) -> std::result::Result<Info, CreateStreamError> {
        let request = Box::pin(self.requests.context.get_or_create_stream(self.wanted.clone()));
        let answer = self.requests.answer(request).await;
        let stream = answer.map_err(|_| CreateStreamErrorKind::TimedOut)??;
        Ok(stream.cached_info().clone())
    }

    pub(super) async fn update(&self, config: &Config) -> std::result::Result<Info, CreateStreamError> {
        let answer = self
            .requests
            .answer(self.requests.context.update_stream(config))
            .await;
        answer.map_err(|_| CreateStreamErrorKind::TimedOut)?
    }

    /// Returns the existing settings with those that the configuration decides.
    pub(super) fn updated(&self, existing: &Info, address: &Address) -> Config {
        let wanted = &self.wanted;
        let state = &existing.state;
        // Half of the limit is left for what other machines write until the change arrives.
        let fits = |used: u64, limit: i64| u64::try_from(limit).ok().is_none_or(|limit| used <= limit / 2);
        let is_raised = |old: i64, new: i64| (1..=new).contains(&old);
        let mut config = existing.config.clone();
        if fits(state.messages, wanted.max_messages) || is_raised(config.max_messages, wanted.max_messages) {
            config.max_messages = wanted.max_messages;
        }
        match address.bytes_max {
            Some(bytes) if fits(state.bytes, bytes) || is_raised(config.max_bytes, bytes) => {
                config.max_bytes = bytes
            }
            Some(_) => tracing::warn!(
                stream = wanted.name,
                "`max_bytes` of the URL is not applied, because the stream uses more than half of it; start again when it has less"
            ),
            None => {}
        }
        config.max_messages_per_subject = wanted.max_messages_per_subject;
        config.discard = wanted.discard;
        config.allow_direct = wanted.allow_direct;
        config.num_replicas = address.replicas.unwrap_or(config.num_replicas);
        if !wanted.duplicate_window.is_zero() {
            config.duplicate_window = wanted.duplicate_window;
        }
        config
    }

    /// Returns the setting to change if the stream can lose messages or cannot deliver them.
    pub(super) fn fault(&self, config: &Config) -> Option<String> {
        let wanted = &self.wanted;
        let per_subject = wanted.max_messages_per_subject;
        let needs = [
            (config.max_age.is_zero(), "max_age", 0.to_string()),
            (
                config.retention == RetentionPolicy::Limits,
                "retention",
                "limits".into(),
            ),
            (config.discard == DiscardPolicy::New, "discard", "new".into()),
            (
                config.max_messages_per_subject.max(0) == per_subject.max(0),
                "max_msgs_per_subject",
                per_subject.to_string(),
            ),
            (
                !config.discard_new_per_subject,
                "discard_new_per_subject",
                false.to_string(),
            ),
            (config.allow_direct, "allow_direct", true.to_string()),
            (
                config.num_replicas.max(1) >= wanted.num_replicas,
                "num_replicas",
                wanted.num_replicas.to_string(),
            ),
        ];
        let (_, setting, value) = needs.into_iter().find(|(is_met, ..)| !is_met)?;
        Some(format!(
            "the stream `{}` cannot keep all messages with its `{setting}`; set that to `{value}`",
            wanted.name
        ))
    }

    /// Returns true if the maximum number of messages must be checked before a write, because the server has a higher one.
    pub(super) fn has_higher_limit(&self) -> bool {
        self.has_higher_limit.load(Relaxed)
    }

    /// Returns the size of the largest record that the server and the stream accept.
    pub(super) fn record_bytes_max(&self) -> usize {
        self.record_bytes_max
            .load(Relaxed)
            .min(self.requests.context.client().max_payload())
    }

    /// Takes note of the current limits. Returns the free space in bytes, or `None` if no limit is known.
    pub(super) fn measure(&self, info: &Info, shared: &Shared) -> Option<i64> {
        let config = &info.config;
        let account = shared.account;
        let is_limited = (1..=self.wanted.max_messages).contains(&config.max_messages);
        self.has_higher_limit.store(!is_limited, Relaxed);
        let bytes_max = usize::try_from(config.max_message_size)
            .ok()
            .filter(|bytes| *bytes > 0);
        self.record_bytes_max
            .store(bytes_max.unwrap_or(usize::MAX), Relaxed);
        let servers = shared
            .servers
            .iter()
            .filter_map(|(monitor, answer)| Some((monitor, answer.as_ref().ok()?)));
        *self.monitors.lock() = servers.clone().map(|(monitor, _)| monitor.clone()).collect();
        let left = |limit: i64, used: i64| (limit > 0).then(|| limit - used);
        let in_stream = left(
            config.max_bytes,
            i64::try_from(info.state.bytes).unwrap_or(i64::MAX),
        );
        let in_account = left(account.limits.max_storage, account.storage)
            .map(|free| free / config.num_replicas.max(1) as i64);
        let in_servers = servers.filter_map(|(_, server)| server.free_bytes(info));
        let free = in_servers
            .chain(in_stream)
            .chain(in_account)
            .min()
            .map(|free| free - MARGIN_BYTES);
        self.allowance.store(free.unwrap_or(i64::MAX) / SHARES, Relaxed);
        free
    }

    /// Asks for the free space. Unlike a write, it also considers `max_file_store` of a single server.
    pub(super) async fn free_bytes(&self) -> Result<Option<u64>> {
        let monitors = self.monitors.lock().clone();
        let (info, shared) = tokio::join!(self.info(), Shared::read(&self.requests, monitors));
        let info = info?;

        let single = shared.servers.first().filter(|_| !is_in_cluster(&info));
        let in_server = single.and_then(|(_, answer)| answer.as_ref().ok()?.unused_bytes());
        let free = self.measure(&info, &shared).into_iter().chain(in_server).min();
        Ok(free.map(|free| free.max(0).unsigned_abs()))
    }

    /// Fails with [`NO_SPACE`] if a write would come near a limit. The result must be kept until the write has ended.
    pub(super) async fn take_space(&self, bytes: usize) -> Result<Option<SemaphorePermit<'_>>> {
        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
        let is_allowed = || self.allowance.fetch_sub(bytes, Relaxed) >= bytes;
        if is_allowed() {
            return Ok(None);
        }
        let turn = self.turn.acquire().await.ok();
        if is_allowed() {
            return Ok(None);
        }
        let monitors = self.monitors.lock().clone();
        let (info, shared) = tokio::join!(self.info(), Shared::read(&self.requests, monitors));
        if self.measure(&info?, &shared).is_some_and(|free| free < bytes) {
            return Err(failed(NO_SPACE));
        }
        Ok(if is_allowed() { None } else { turn })
    }
}

/// Returns the subjects in the stream of the queues.
pub(super) fn names(address: &Address) -> Names {
    Names::new(format!("{}.queue.", address.name))
}

/// Returns the settings of the stream with the records of all queues.
pub(super) fn of_queues(address: &Address) -> Config {
    Config {
        name: format!("{}_queues", address.name),
        subjects: vec![format!("{}.queue.>", address.name)],
        description: Some("Queues of Cleave: the newest state of each message".to_owned()),
        // A new record replaces the old one.
        max_messages_per_subject: 1,
        max_messages: -1,
        ..common(address)
    }
}

pub(super) fn of_topic(topic: &QueueName, options: &TopicOptions, address: &Address) -> Config {
    Config {
        name: format!("{}_topic_{}", address.name, to_token(topic)),
        subjects: vec![format!("{}.topic.{}", address.name, to_token(topic))],
        description: Some("Topic of Cleave".to_owned()),
        max_messages_per_subject: -1,
        max_messages: i64::try_from(options.messages_max).unwrap_or(i64::MAX),
        duplicate_window: options.dedupe_window.max(DEDUPE_WINDOW_MIN),
        ..common(address)
    }
}

fn common(address: &Address) -> Config {
    Config {
        max_bytes: address.bytes_max.unwrap_or(-1),
        // A full stream must reject new messages and never delete old ones.
        discard: DiscardPolicy::New,
        storage: StorageType::File,
        num_replicas: address.replicas.unwrap_or(1),
        allow_direct: true,
        ..Config::default()
    }
}
