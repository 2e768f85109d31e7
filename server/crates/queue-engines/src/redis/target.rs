//! `Target`: a server as the URL names it, and how to connect to it.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ::redis::aio::MultiplexedConnection;
use ::redis::io::tcp::TcpSettings;
use ::redis::{
    AsyncConnectionConfig, Client, ClientTlsConfig, ConnectionAddr, IntoConnectionInfo, ProtocolVersion,
    PushInfo, PushKind, RedisConnectionInfo, TlsCertificates,
};
use cleave_common::pem::read_pem;
use tokio::sync::Notify;
use tokio::time::timeout;

use super::address::Address;
use super::events::Events;
use super::failure::{about, failed, permanent, temporary};
use super::keys::{self, Keys};
use super::replicas::{self, Replicas};
use super::sentinel::{FAILOVER, Sentinels, View};
use super::server::ServerSettings;
use crate::address::Host;
use crate::health::{Obstacle, SILENT};
use crate::{Durability, Error, Guarantee};

/// Time that the server may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Time without any answer after which a connection is lost.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(6);
/// Maximum number of calls that wait to be sent. Further callers wait for a free place.
const CALLS_QUEUED_MAX: usize = 1_024;

/// Connections to a server: one for calls and one for events, because the server closes connections that receive events
/// when their answers are large.
#[derive(Debug, Clone)]
pub(super) struct Connection {
    /// Number of this connection, counted from the start.
    pub number: u64,
    pub host: Arc<Host>,
    /// Has no timeout, because a call can wait behind many others.
    pub calls: MultiplexedConnection,
    pub events: MultiplexedConnection,
    /// Notified when the server closes the connection for events.
    pub closed: Arc<Notify>,
    pub replicas: Arc<Replicas>,
}

/// A new connection, and what its server has told.
pub(super) struct Connected {
    pub connection: Connection,
    pub settings: ServerSettings,
    /// Time of the server, in ms since the Unix epoch.
    pub now_ms: i64,
}

/// Address of a server with everything that a connection needs.
#[derive(Debug)]
pub(super) struct Target {
    pub address: Address,
    pub keys: Keys,
    sentinels: Option<Sentinels>,
    required: Durability,
}

impl Target {
    pub(super) fn parse(url: &str, required: Durability) -> Result<Self, Error> {
        let address =
            Address::parse(url).map_err(|reason| failed(&format!("its URL is invalid: {reason}")))?;
        Ok(Self {
            keys: Keys::new(&address.name, address.login.db()),
            sentinels: Sentinels::of(&address),
            address,
            required,
        })
    }

    /// Returns the promise of a server.
    pub(super) fn guarantee(&self, settings: &ServerSettings) -> Guarantee {
        settings.guarantee(self.address.shown(), self.address.stated)
    }

    /// Returns an error with the setting to change if the server must not get new messages.
    pub(super) fn require(&self, settings: &ServerSettings) -> Result<(), Obstacle> {
        if let Some(reason) = settings.eviction() {
            return Err(permanent(&reason));
        }
        let guarantee = self.guarantee(settings).require(self.required);
        guarantee.map(drop).map_err(Obstacle::Permanent)
    }

    /// Returns what the Sentinels know, or `None` if the URL names a server.
    pub(super) async fn ask_sentinels(&self) -> Result<Option<View>, Obstacle> {
        match &self.sentinels {
            Some(sentinels) => sentinels.ask(&self.address).await.map(Some),
            None => Ok(None),
        }
    }

    /// Connects to the server, or to the master that its Sentinels name.
    pub(super) async fn connect(&self, number: u64, events: &Arc<Events>) -> Result<Connected, Obstacle> {
        let Some(view) = self.ask_sentinels().await? else {
            let host = self.address.hosts.first().expect("an address has a host");
            return self.connect_to(host, None, number, events).await;
        };
        let master = view.master.as_ref().ok_or_else(|| temporary(FAILOVER))?;
        let connected = self.connect_to(master, Some(&view), number, events).await;
        connected.map_err(|obstacle| about(&format!("the master at {master}"), obstacle))
    }

    async fn connect_to(
        &self,
        host: &Host,
        view: Option<&View>,
        number: u64,
        events: &Arc<Events>,
    ) -> Result<Connected, Obstacle> {
        let connecting = async {
            let config = AsyncConnectionConfig::new()
                .set_connection_timeout(Some(CONNECT_TIMEOUT))
                .set_response_timeout(None)
                .set_pipeline_buffer_size(CALLS_QUEUED_MAX);
            let login = self.address.login.clone();
            let mut calls = client(&self.address, host, login.clone())?
                .get_multiplexed_async_connection_with_config(&config)
                .await?;
            let settings = ServerSettings::read(&mut calls).await?;
            settings.check()?;
            // Later connections accept weak settings, so that consumers can save what is there.
            if number == 0 {
                self.require(&settings)?;
            }
            check_format(&mut calls, &self.keys.format()).await?;
            let (seconds, micros): (i64, i64) = ::redis::cmd("TIME").query_async(&mut calls).await?;
            let replicas = Replicas::new(replicas::count(&mut calls).await?, view, self.required);
            let closed = Arc::new(Notify::new());
            let config = config
                .set_response_timeout(Some(SILENCE_MAX))
                .set_push_sender(receiver(Arc::clone(events), Arc::clone(&closed)));
            let mut events = client(&self.address, host, login.set_protocol(ProtocolVersion::RESP3))?
                .get_multiplexed_async_connection_with_config(&config)
                .await?;
            let channel = self.keys.channel();
            let subscribed = events.subscribe(channel).await;
            subscribed.map_err(|error| about(&format!("the channel `{channel}`"), error.into()))?;
            let connection = Connection {
                number,
                host: Arc::new(host.clone()),
                calls,
                events,
                closed,
                replicas: Arc::new(replicas),
            };
            Ok(Connected {
                connection,
                settings,
                now_ms: seconds.saturating_mul(1_000).saturating_add(micros / 1_000),
            })
        };
        let connected = timeout(SILENCE_MAX, connecting).await;
        connected.unwrap_or_else(|_| Err(temporary(SILENT)))
    }
}

/// Returns a client for a server or a Sentinel. Reads the certificates each time, so that they can be renewed.
pub(super) fn client(address: &Address, host: &Host, login: RedisConnectionInfo) -> Result<Client, Obstacle> {
    // Sentinels can name any host, so a check of the URL would not be enough.
    if login.password().is_some() {
        let checked = address.password_scope.check(host);
        checked.map_err(|reason| permanent(&reason.to_string()))?;
    }

    let info = (host.name.clone(), host.port)
        .into_connection_info()?
        .set_redis_settings(login)
        // Calls are short and must not wait for each other.
        .set_tcp_settings(TcpSettings::default().set_nodelay(true));
    if !address.is_encrypted {
        return Ok(Client::open(info)?);
    }
    let read_pem = |setting, path: &Path| read_pem(setting, path).map_err(|error| permanent(&error.reason));
    let certificates = TlsCertificates {
        root_cert: address.ca.as_deref().map(|ca| read_pem("ca", ca)).transpose()?,
        client_tls: match &address.identity {
            Some((certificate, key)) => Some(ClientTlsConfig {
                client_cert: read_pem("certificate", certificate)?,
                client_key: read_pem("key", key)?,
            }),
            None => None,
        },
    };
    let info = info.set_addr(ConnectionAddr::TcpTls {
        host: host.name.clone(),
        port: host.port,
        insecure: false,
        tls_params: None,
    });
    Client::build_with_tls(info, certificates)
        .map_err(|error| permanent(&format!("`ca`, `certificate` or `key` is invalid: {error}")))
}

/// Returns a function that handles the messages of the server.
fn receiver(
    events: Arc<Events>,
    closed: Arc<Notify>,
) -> impl Fn(PushInfo) -> Result<(), ()> + Send + Sync + 'static {
    move |push| {
        if push.kind == PushKind::Disconnection {
            closed.notify_one();
        } else {
            events.receive(&push);
        }
        Ok(())
    }
}

/// Refuses data that a later version has written. `lua/probe.lua` creates the key.
async fn check_format(connection: &mut MultiplexedConnection, key: &str) -> Result<(), Obstacle> {
    let format = ::redis::cmd("GET")
        .arg(key)
        .query_async::<Option<i64>>(connection)
        .await;
    match format.map_err(|error| about(&format!("the key `{key}`"), error.into()))? {
        Some(format) if format > keys::FORMAT_VERSION => Err(permanent(&format!(
            "its data have format {format} of a later version of Cleave, and this one knows only format {}; update \
             Cleave",
            keys::FORMAT_VERSION
        ))),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn master_on_another_machine_gets_a_plain_password_only_with_consent() {
        let master = Host::parse("master.invalid", 6379).unwrap();
        for (url, is_allowed) in [
            ("redis://:secret@localhost?sentinel=main", false),
            ("redis://:secret@localhost?sentinel=main&tls=off", true),
            ("redis://localhost?sentinel=main", true),
        ] {
            let address = Address::parse(url).unwrap();
            let client = client(&address, &master, address.login.clone());
            assert_eq!(client.is_ok(), is_allowed, "{url}");
        }
    }
}
