//! Queues and topics for several machines that share a ZooKeeper ensemble.
//!
//! `records` has the logic. Each record is a znode in `PATH/queues`, and its path is its subject. Its sequence number is the
//! id of the transaction that wrote it, and its version makes a change conditional.
//!
//! ZooKeeper keeps all znodes in memory, and has no limit of its own. So new messages are refused at `max_bytes`.

mod follower;
mod server;
mod session;
mod topics;
mod znodes;

use std::collections::BTreeMap;
use std::sync::Arc;

use cleave_protocol::QueueName;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use zookeeper_client::Client;

use self::znodes::Znodes;
use crate::address::{Address, Credentials, DEFAULT_NAME, InvalidAddress, Syntax};
use crate::health::{self, Health};
use crate::records::names::Names;
use crate::records::server::BoxError;
use crate::{Durability, Engine, EngineKind, EngineOptions, Error, Guarantee, Result, TopicOptions, records};

const SYNTAX: Syntax = Syntax {
    schemes: &[["zookeeper", "zookeepers"]],
    default_port: 2181,
    has_path: true,
    settings: &["acl", "max_bytes", "max_buffer"],
};
/// Default of `max_bytes`. Java's default heap on a machine with 4 GiB holds four times as much.
const BYTES_MAX: i64 = 256 << 20;
/// Default of `jute.maxbuffer`, the size of the largest request. The server ends the connection after a larger one.
const BUFFER_MAX: i64 = (1 << 20) - 1;

/// Connects to ZooKeeper, and creates the path.
///
/// The URL is `zookeeper://USER:PASSWORD@HOST:PORT,HOST:PORT/PATH`, or `zookeepers://…` for an encrypted connection.
/// `docs/reference/queue-engines.md` lists the settings that can follow after a `?`.
///
/// # Errors
///
/// Fails after 15 seconds if no server can be reached, and at once if the URL states less than `required`.
pub fn open(
    url: &str,
    options: EngineOptions,
    required: Durability,
) -> BoxFuture<'_, Result<Arc<dyn Engine>>> {
    Box::pin(async move {
        let server = ZooKeeper::new(url, &options).map_err(failed)?;
        server.guarantee.clone().require(required)?;
        health::open(EngineKind::ZooKeeper, || server.check_address()).await?;
        let names = server.names.clone();
        records::start(Arc::new(server), names, options).await
    })
}

/// Refuses a URL whose znodes or password would be open to other machines, unless it asks for that.
fn check_access(address: &Address) -> std::result::Result<(), InvalidAddress> {
    let is_local = address
        .hosts
        .iter()
        .all(|host| cleave_common::loopback::is_host(&host.name));
    let rule = match (&address.credentials, address.setting("acl")) {
        (Credentials::Password { .. }, None) => return address.check_password_scope(),
        (Credentials::None, Some("open")) => return Ok(()),
        (Credentials::None, None) if is_local => return Ok(()),
        (Credentials::None, None) => {
            "without a user, every client of the servers can read and change the messages; write \
             `USER:PASSWORD@HOST`, or accept that with `?acl=open`"
        }
        (Credentials::Token(_), _) => "a user needs a password; write `USER:PASSWORD@HOST`",
        (_, Some(_)) => "`acl` can only be `open`, in a URL without a user",
    };
    Err(InvalidAddress::Rule(rule))
}

/// The znodes of one installation.
struct ZooKeeper {
    address: Address,
    /// Parent of all records. Its modification time serves as the clock.
    directory: String,
    names: Names,
    bytes_max: u64,
    buffer_max: usize,
    topics: BTreeMap<QueueName, TopicOptions>,
    guarantee: Guarantee,
    health: Health,
    /// The session, while it is connected.
    client: Mutex<Option<Client>>,
    znodes: Mutex<Znodes>,
    /// Lets one task at a time change topics, because all changes of a topic conflict.
    topic_turn: Semaphore,
}

impl ZooKeeper {
    fn new(url: &str, options: &EngineOptions) -> std::result::Result<Self, InvalidAddress> {
        let address = Address::parse(url, &SYNTAX)?;
        address.check_tls()?;
        if address.is_encrypted && address.ca.is_none() {
            return Err(InvalidAddress::Rule(
                "zookeepers:// needs `?ca=FILE` with the certificate of the authority",
            ));
        }
        check_access(&address)?;
        let path = if address.path.is_empty() { DEFAULT_NAME } else { &address.path };
        let directory = format!("/{path}/queues");
        let shown = format!("{}://{}/{path}", address.scheme(), address.written_hosts);
        Ok(Self {
            names: Names::new(format!("{directory}/")),
            directory,
            bytes_max: address.size("max_bytes")?.unwrap_or(BYTES_MAX).unsigned_abs(),
            buffer_max: usize::try_from(address.size("max_buffer")?.unwrap_or(BUFFER_MAX))
                .unwrap_or(usize::MAX),
            topics: options.topics.clone(),
            guarantee: guarantee(shown.clone(), address.stated),
            health: Health::new(EngineKind::ZooKeeper, shown),
            client: Mutex::default(),
            znodes: Mutex::default(),
            topic_turn: Semaphore::new(1),
            address,
        })
    }
}

/// Clients can read neither the settings nor the version. Persistent watches, which the follower needs, exist since 3.6.
fn guarantee(address: String, stated: Option<Durability>) -> Guarantee {
    let durability = stated.unwrap_or(Durability::Disk);
    let is_weak = durability < Durability::Disk;
    let force_sync = if is_weak {
        "no (stated in the URL, not read)"
    } else {
        "yes (the default, not read)"
    };
    Guarantee {
        engine: EngineKind::ZooKeeper,
        address,
        version: "3.6 or later".to_owned(),
        durability,
        settings: vec![("forceSync".to_owned(), force_sync.to_owned())],
        advice: is_weak
            .then(|| "remove `forceSync=no` from each server, and `durability` from the URL".to_owned()),
        keeps_done: false,
    }
}

/// Returns an error of this engine.
fn failed(source: impl Into<BoxError>) -> Error {
    Error::failed(EngineKind::ZooKeeper, source)
}
