//! `Connection`: connects to the servers, and prepares the streams.

use std::collections::HashMap;
use std::error::Error as _;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_nats::jetstream::context::{CreateStreamError, CreateStreamErrorKind};
use async_nats::jetstream::{Context, ContextBuilder, ErrorCode};
use async_nats::{Client, ConnectError, ConnectErrorKind, ConnectOptions, Event};
use common::backoff::Backoff;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use super::address::{Address, Credentials};
use super::clock::Clock;
use super::index::Index;
use super::names::Names;
use super::preflight::is_in_cluster;
use super::promise::Promise;
use super::queues::Queues;
use super::store::{REQUEST_TIMEOUT, Store, failed};
use super::stream::{self, Stream};
use super::topics::Topics;
use crate::{Durability, EngineOptions, Error, Result};

/// Time that each server has to accept the connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for which the start is tried again.
const OPEN_TIMEOUT: Duration = Duration::from_secs(15);
/// Pauses between tries to connect.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(500));
/// The client library ends a connection after three such periods without any data.
const PING_INTERVAL: Duration = Duration::from_secs(2);
/// Time without a connection after which operations fail.
const RECONNECT_TIMEOUT: Duration = Duration::from_millis(3_500);

/// A connection that restores itself.
#[derive(Debug, Clone)]
pub(super) struct Connection {
    client: Client,
    /// Address without user name and password.
    address: Arc<str>,
    events: Arc<Events>,
}

/// What the client library has reported.
#[derive(Debug, Default)]
struct Events {
    /// Makes the follower start again.
    reloads: watch::Sender<()>,
    /// Time at which the connection was lost, until there is a new one.
    lost_at: watch::Sender<Option<Instant>>,
    last_error: Mutex<Option<String>>,
}

/// Parts of an engine.
pub(super) struct Opened {
    pub connection: Connection,
    pub queues: Arc<Queues>,
    pub topics: Arc<Topics>,
}

/// Why a start failed.
enum Failure {
    /// Waiting can help.
    Temporary(Error),
    Permanent(Error),
}

/// Connects, creates missing streams, and checks their settings.
pub(super) async fn open(url: &str, options: &EngineOptions, required: Durability) -> Result<Opened> {
    let address = Address::parse(url).map_err(failed)?;
    let deadline = Instant::now() + OPEN_TIMEOUT;
    let mut pauses = PAUSES;
    let mut last = failed(format!("no answer within {} s", OPEN_TIMEOUT.as_secs()));
    // On the heap, because the futures of the client library are large.
    while let Ok(outcome) = timeout_at(deadline, Box::pin(try_open(&address, options, required))).await {
        match outcome {
            Ok(opened) => return Ok(opened),
            Err(Failure::Permanent(error)) => return Err(error),
            Err(Failure::Temporary(error)) => last = error,
        }
        if timeout_at(deadline, sleep(pauses.next_pause())).await.is_err() {
            break;
        }
    }
    Err(last)
}

async fn try_open(
    address: &Address,
    options: &EngineOptions,
    required: Durability,
) -> std::result::Result<Opened, Failure> {
    let connection = Connection::new(address).await?;
    let builder = ContextBuilder::new().timeout(REQUEST_TIMEOUT);
    let context = match &address.domain {
        Some(domain) => builder.domain(domain).build(connection.client.clone()),
        None => builder.build(connection.client.clone()),
    };
    let names = Names::new(&address.name);
    let stream = connection
        .prepare(&context, stream::of_queues(&names, address), address)
        .await?;
    let mut topics = HashMap::new();
    for (name, topic) in &options.topics {
        let wanted = stream::of_topic(names.topic_stream(name), names.topic(name), topic, address);
        topics.insert(name.clone(), connection.prepare(&context, wanted, address).await?);
    }
    let promise = Promise {
        address: address.clone(),
        required,
        context: context.clone(),
        queues: Arc::clone(&stream),
        topics: topics.values().cloned().collect(),
        known: Mutex::default(),
    };
    promise.read().await.map_err(Failure::Temporary)?;
    promise.require().map_err(Failure::Permanent)?;
    let queues = Arc::new(Queues {
        client: connection.client.clone(),
        store: Store::new(context, stream, names.reserve()),
        names,
        index: Index::new(options.clone()),
        options: options.clone(),
        clock: Clock::default(),
        promise,
        reloads: connection.events.reloads.clone(),
        reading_problem: Mutex::default(),
        missing: Mutex::default(),
        pending_step: Mutex::default(),
    });
    Ok(Opened {
        topics: Arc::new(Topics::new(Arc::clone(&queues), topics)),
        queues,
        connection,
    })
}

impl Connection {
    async fn new(address: &Address) -> std::result::Result<Self, Failure> {
        let events = Arc::<Events>::default();
        let reported = Arc::clone(&events);
        let mut options = ConnectOptions::new()
            .name("cleave")
            .connection_timeout(CONNECT_TIMEOUT)
            .ping_interval(PING_INTERVAL)
            .reconnect_delay_callback(|tries| {
                PAUSES.pause_after(u32::try_from(tries).unwrap_or(u32::MAX), rand::random())
            })
            .request_timeout(Some(REQUEST_TIMEOUT))
            .event_callback(move |event| {
                reported.add(event);
                std::future::ready(())
            });
        options = match &address.credentials {
            Credentials::None => options,
            Credentials::Token(token) => options.token(token.clone()),
            Credentials::Password { user, password } => {
                options.user_and_password(user.clone(), password.clone())
            }
        };
        if let Some(ca) = &address.ca {
            options = options.add_root_certificates(ca.clone());
        }
        if let Some((certificate, key)) = &address.identity {
            options = options.add_client_certificate(certificate.clone(), key.clone());
        }
        Ok(Self {
            client: options.connect(address.servers.clone()).await?,
            address: address.shown().into(),
            events,
        })
    }

    /// Creates a stream, or changes an existing one if it has other settings.
    async fn prepare(
        &self,
        context: &Context,
        wanted: async_nats::jetstream::stream::Config,
        address: &Address,
    ) -> std::result::Result<Arc<Stream>, Failure> {
        let stream = Stream::new(context, wanted).await.map_err(Failure::Permanent)?;
        let explain = |error| self.explain(&stream.wanted.name, &error, address);
        let existing = stream.create().await.map_err(explain)?;
        let config = stream.updated(&existing, address);
        // A single server would accept the change, and refuse the stream after its next start.
        if config.num_replicas > existing.config.num_replicas.max(1) && !is_in_cluster(&existing) {
            return Err(Failure::Permanent(failed(
                "`replicas` above 1 needs a cluster, but the server runs alone; remove the setting from the URL",
            )));
        }
        if config != existing.config {
            context.update_stream(&config).await.map_err(explain)?;
        }
        Ok(Arc::new(stream))
    }

    /// Adds the remedy to the error of a stream, and decides whether waiting can help.
    fn explain(&self, stream: &str, error: &CreateStreamError, address: &Address) -> Failure {
        let describe =
            |remedy: &str| failed(format!("cannot prepare the stream `{stream}`: {error}; {remedy}"));
        let server = self.client.server_info();
        // A request without the right gets no answer. The server reports it separately.
        let refusal = self.events.last_error.lock().clone();
        if let Some(refusal) = refusal.filter(|text| text.to_lowercase().contains("permissions violation")) {
            return Failure::Permanent(describe(&format!("give the user the missing right ({refusal})")));
        }
        let CreateStreamErrorKind::JetStream(reported) = error.kind() else {
            return if server.jetstream || server.cluster.is_some() || address.domain.is_some() {
                Failure::Temporary(describe(
                    "start a majority of the servers, and check `domain` in the URL",
                ))
            } else {
                Failure::Permanent(describe(
                    "start the server with `--jetstream`, or add `domain` to the URL",
                ))
            };
        };
        match reported.error_code() {
            ErrorCode::STREAM_MAX_BYTES_REQUIRED => {
                Failure::Permanent(describe("add `max_bytes` to the URL, such as `?max_bytes=1GiB`"))
            }
            ErrorCode::JETSTREAM_NOT_ENABLED_FOR_ACCOUNT => {
                Failure::Permanent(describe("set `jetstream: enabled` for the account"))
            }
            ErrorCode::CLUSTER_NO_PEERS => {
                Failure::Temporary(describe("start as many servers as `replicas` in the URL"))
            }
            _ if reported.code() == 503 => Failure::Temporary(describe("start a majority of the servers")),
            _ => Failure::Permanent(describe(
                "check the settings in the URL and the limits of the account",
            )),
        }
    }

    /// Returns the reason why there is no connection at the moment.
    pub(super) fn problem(&self) -> Option<String> {
        self.events
            .lost_at
            .borrow()
            .is_some()
            .then(|| self.describe_loss())
    }

    fn describe_loss(&self) -> String {
        let reason = self.events.last_error.lock().clone();
        let reason = reason.map_or_else(String::new, |reason| format!(": {reason}"));
        format!("there is no connection to {}{reason}", self.address)
    }

    /// Waits until the connection has been missing for [`RECONNECT_TIMEOUT`].
    pub(super) async fn lost(&self) -> Error {
        let mut changes = self.events.lost_at.subscribe();
        loop {
            let lost_at = *changes.borrow_and_update();
            match lost_at {
                Some(at)
                    if timeout_at(at + RECONNECT_TIMEOUT, changes.changed())
                        .await
                        .is_err() =>
                {
                    return failed(self.describe_loss());
                }
                Some(_) => {}
                None => drop(changes.changed().await),
            }
        }
    }

    /// Sends what is pending, and closes the connection.
    pub(super) async fn close(&self) {
        // An error means that the connection is already closed.
        let _ = timeout_at(Instant::now() + REQUEST_TIMEOUT, self.client.drain()).await;
    }
}

impl From<ConnectError> for Failure {
    fn from(error: ConnectError) -> Self {
        let describe = |remedy: &str| failed(format!("the connection failed: {error}; {remedy}"));
        let cause = error.source().and_then(|cause| cause.downcast_ref::<io::Error>());
        // This is how the TLS library reports a certificate that one side refuses.
        let is_refused = cause.is_some_and(|cause| cause.kind() == io::ErrorKind::InvalidData);
        match error.kind() {
            ConnectErrorKind::AuthorizationViolation | ConnectErrorKind::Authentication => {
                Self::Permanent(describe(
                    "check the user and password or the token in the URL; credentials files and NKeys are not supported",
                ))
            }
            kind if kind == ConnectErrorKind::Tls || is_refused => Self::Permanent(describe(
                "check `ca`, `certificate` and `key` in the URL, and `tls` of the server",
            )),
            ConnectErrorKind::ServerParse => Self::Permanent(describe("correct the hosts in the URL")),
            _ => Self::Temporary(describe("check the address and whether the server runs")),
        }
    }
}

impl Events {
    fn add(&self, event: Event) {
        match event {
            Event::Connected => {
                *self.last_error.lock() = None;
                self.lost_at.send_replace(None);
            }
            Event::Disconnected => {
                self.lost_at.send_replace(Some(Instant::now()));
                self.reloads.send_replace(());
            }
            Event::ServerError(error) => *self.last_error.lock() = Some(error.to_string()),
            Event::ClientError(error) => *self.last_error.lock() = Some(error.to_string()),
            _ => {}
        }
    }
}
