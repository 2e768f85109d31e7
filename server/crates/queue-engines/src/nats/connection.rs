//! `Connection`: connects to the servers, and prepares the streams.

use std::collections::HashMap;
use std::error::Error as _;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use async_nats::jetstream::context::{CreateStreamError, CreateStreamErrorKind};
use async_nats::jetstream::{ContextBuilder, ErrorCode};
use async_nats::{Client, ConnectError, ConnectErrorKind, ConnectOptions, Event};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;

use super::address::{Address, Credentials};
use super::failed;
use super::preflight::is_in_cluster;
use super::promise::Promise;
use super::requests::{REQUEST_TIMEOUT, Requests};
use super::reserve::Reserve;
use super::server::Nats;
use super::stream::{self, Stream};
use crate::health::{Health, Obstacle, PAUSES};
use crate::{Durability, EngineKind, EngineOptions};

/// Time that each server has to accept the connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The client library ends a connection after three such periods without any data.
const PING_INTERVAL: Duration = Duration::from_secs(2);

/// A connection that restores itself.
#[derive(Debug)]
pub(super) struct Connection {
    pub client: Client,
    events: Arc<Events>,
}

/// What the client library has reported.
#[derive(Debug)]
struct Events {
    health: Health,
    /// Changes with each lost connection, however short.
    losses: watch::Sender<()>,
    last_error: Mutex<Option<String>>,
}

/// Connects, creates missing streams, and checks their settings.
pub(super) async fn open(
    address: &Address,
    options: &EngineOptions,
    required: Durability,
) -> Result<Nats, Obstacle> {
    let connection = Connection::new(address).await?;
    let builder = ContextBuilder::new();
    let context = match &address.domain {
        Some(domain) => builder.domain(domain).build(connection.client.clone()),
        None => builder.build(connection.client.clone()),
    };
    let requests = Arc::new(Requests::new(context));
    let stream = connection
        .prepare(&requests, stream::of_queues(address), address)
        .await?;
    let mut topics = HashMap::new();
    for (name, topic) in &options.topics {
        let wanted = stream::of_topic(name, topic, address);
        topics.insert(
            name.clone(),
            connection.prepare(&requests, wanted, address).await?,
        );
    }
    let promise = Promise {
        address: address.clone(),
        required,
        requests: Arc::clone(&requests),
        queues: Arc::clone(&stream),
        topics: topics.values().cloned().collect(),
        known: Mutex::default(),
    };
    promise.read().await.map_err(Obstacle::Temporary)?;
    promise.require().map_err(Obstacle::Permanent)?;
    Ok(Nats {
        connection,
        requests,
        queues: stream,
        topics,
        promise,
        reserve: Reserve::new(stream::names(address).other("reserve")),
        connects: AtomicU64::new(1),
    })
}

impl Connection {
    async fn new(address: &Address) -> Result<Self, Obstacle> {
        let events = Arc::new(Events {
            health: Health::new(EngineKind::Nats, address.shown()),
            losses: watch::Sender::default(),
            last_error: Mutex::default(),
        });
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
        if address.stays_on_loopback {
            options = options.ignore_discovered_servers();
        }
        if let Some(ca) = &address.ca {
            options = options.add_root_certificates(ca.clone());
        }
        if let Some((certificate, key)) = &address.identity {
            options = options.add_client_certificate(certificate.clone(), key.clone());
        }
        Ok(Self {
            client: options.connect(address.servers.clone()).await?,
            events,
        })
    }

    /// Creates a stream, or changes an existing one if it has other settings.
    async fn prepare(
        &self,
        requests: &Arc<Requests>,
        wanted: async_nats::jetstream::stream::Config,
        address: &Address,
    ) -> Result<Arc<Stream>, Obstacle> {
        let stream = Stream::new(requests, wanted).await.map_err(Obstacle::Permanent)?;
        let explain = |error| self.explain(&stream.wanted.name, &error, address);
        let existing = stream.create().await.map_err(explain)?;
        let config = stream.updated(&existing, address);
        // A single server would accept the change, and refuse the stream after its next start.
        if config.num_replicas > existing.config.num_replicas.max(1) && !is_in_cluster(&existing) {
            return Err(Obstacle::Permanent(failed(
                "`replicas` above 1 needs a cluster, but the server runs alone; remove the setting from the URL",
            )));
        }
        if config != existing.config {
            stream.update(&config).await.map_err(explain)?;
        }
        Ok(Arc::new(stream))
    }

    /// Adds the remedy to the error of a stream, and decides whether waiting can help.
    fn explain(&self, stream: &str, error: &CreateStreamError, address: &Address) -> Obstacle {
        let describe =
            |remedy: &str| failed(format!("cannot prepare the stream `{stream}`: {error}; {remedy}"));
        let server = self.client.server_info();
        // A request without the right gets no answer. The server reports it separately.
        let refusal = self.events.last_error.lock().clone();
        if let Some(refusal) = refusal.filter(|text| text.to_lowercase().contains("permissions violation")) {
            return Obstacle::Permanent(describe(&format!("give the user the missing right ({refusal})")));
        }
        let CreateStreamErrorKind::JetStream(reported) = error.kind() else {
            return if server.jetstream || server.cluster.is_some() || address.domain.is_some() {
                Obstacle::Temporary(describe(
                    "start a majority of the servers, and check `domain` in the URL",
                ))
            } else {
                Obstacle::Permanent(describe(
                    "start the server with `--jetstream`, or add `domain` to the URL",
                ))
            };
        };
        match reported.error_code() {
            ErrorCode::STREAM_MAX_BYTES_REQUIRED => {
                Obstacle::Permanent(describe("add `max_bytes` to the URL, such as `?max_bytes=1GiB`"))
            }
            ErrorCode::JETSTREAM_NOT_ENABLED_FOR_ACCOUNT => {
                Obstacle::Permanent(describe("set `jetstream: enabled` for the account"))
            }
            ErrorCode::CLUSTER_NO_PEERS => {
                Obstacle::Temporary(describe("start as many servers as `replicas` in the URL"))
            }
            _ if reported.code() == 503 => Obstacle::Temporary(describe("start a majority of the servers")),
            _ => Obstacle::Permanent(describe(
                "check the settings in the URL and the limits of the account",
            )),
        }
    }

    pub(super) fn health(&self) -> &Health {
        &self.events.health
    }

    /// Returns what changes when the connection is lost from now on.
    pub(super) fn losses(&self) -> watch::Receiver<()> {
        self.events.losses.subscribe()
    }

    /// Sends what is pending, and closes the connection.
    pub(super) async fn close(&self) {
        // An error means that the connection is already closed.
        let _ = timeout(REQUEST_TIMEOUT, self.client.drain()).await;
    }
}

impl From<ConnectError> for Obstacle {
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
                self.health.set_connected();
            }
            Event::Disconnected => {
                self.health.set_lost("there is no connection");
                self.losses.send_replace(());
            }
            Event::ServerError(error) => self.add_error(error.to_string()),
            Event::ClientError(error) => self.add_error(error.to_string()),
            _ => {}
        }
    }

    fn add_error(&self, error: String) {
        if self.health.problem().is_some() {
            self.health.set_lost(&format!("there is no connection: {error}"));
        }
        *self.last_error.lock() = Some(error);
    }
}
