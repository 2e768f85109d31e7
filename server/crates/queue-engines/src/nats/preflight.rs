//! `Preflight`: what the server promises, as far as its settings can be read.
//!
//! JetStream writes to the disk every two minutes unless `sync_interval` is `always`. Clients cannot read this setting.
//! The monitoring endpoint of each server has it, under `/varz`. Without these endpoints the user has to state the
//! durability. A setting that was read counts more than a statement.

use std::io;
use std::time::Duration;

use async_nats::jetstream::stream::{Info, PersistenceMode, StorageType};
use serde::Deserialize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::address::Address;
use super::failed;
use crate::{Durability, EngineKind, Guarantee, Result};

/// Time that a monitoring endpoint has for its answer.
const MONITOR_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum size of the answer.
const ANSWER_BYTES_MAX: u64 = 4 << 20;
/// Name of the setting that decides about the durability.
const SYNC_INTERVAL: &str = "sync_interval";

/// Settings of one server, from `/varz`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(super) struct ServerSettings {
    server_name: String,
    jetstream: JetStreamSettings,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct JetStreamSettings {
    config: StorageSettings,
    stats: Usage,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct Usage {
    /// In bytes.
    storage: i64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct StorageSettings {
    sync_always: bool,
    /// In ns.
    sync_interval: u64,
    /// `max_file_store`, in bytes.
    max_storage: i64,
}

impl ServerSettings {
    /// Returns what is left of `max_file_store`.
    pub(super) fn unused_bytes(&self) -> Option<i64> {
        let limit = self.jetstream.config.max_storage;
        (limit > 0).then(|| limit - self.jetstream.stats.storage)
    }

    /// Returns the space that the server has left for a stream of a cluster, or `None` if it does not store the stream.
    pub(super) fn free_bytes(&self, stream: &Info) -> Option<i64> {
        let limit = self.jetstream.config.max_storage;
        let used = self.jetstream.stats.storage;
        let has_stream = is_in_cluster(stream) && server_names(stream).any(|name| *name == self.server_name);
        // The rest is for machines that write at the same moment.
        (has_stream && limit > 0).then(|| limit - limit / 20 - used)
    }
}

/// What is known about a stream and its servers.
pub(super) struct Preflight<'a> {
    pub address: &'a Address,
    pub version: String,
    pub max_payload: usize,
    pub stream: &'a Info,
    /// Settings of the servers whose monitoring endpoint has answered.
    pub servers: &'a [ServerSettings],
}

/// Reads the settings of a server from its monitoring endpoint.
pub(super) async fn read_settings(monitor: &str) -> Result<ServerSettings> {
    let answer = timeout(MONITOR_TIMEOUT, read_monitor(monitor))
        .await
        .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    answer.map_err(|error| {
        failed(format!(
            "cannot read the settings of the server from http://{monitor}/varz: {error}; start the server, or correct \
             `monitor` in the URL"
        ))
    })
}

async fn read_monitor(monitor: &str) -> io::Result<ServerSettings> {
    let mut connection = TcpStream::connect(monitor).await?;
    // With this version of HTTP, the answer ends with the connection.
    let request = format!("GET /varz HTTP/1.0\r\nHost: {monitor}\r\n\r\n");
    connection.write_all(request.as_bytes()).await?;
    let mut answer = Vec::new();
    connection.take(ANSWER_BYTES_MAX).read_to_end(&mut answer).await?;
    parse_answer(&answer)
}

fn parse_answer(answer: &[u8]) -> io::Result<ServerSettings> {
    let text = String::from_utf8_lossy(answer);
    let (head, body) = text.split_once("\r\n\r\n").unwrap_or_default();
    let status = head.split(' ').nth(1).unwrap_or("no status");
    match status {
        "200" => serde_json::from_str(body).map_err(io::Error::from),
        status => Err(io::Error::other(format!(
            "the response is not from NATS: {status}"
        ))),
    }
}

impl Preflight<'_> {
    pub(super) fn guarantee(&self) -> Guarantee {
        let (durability, interval, advice) = self.durability();
        let replicas = self.stream.config.num_replicas.max(1);
        Guarantee {
            engine: EngineKind::Nats,
            address: self.address.shown(),
            version: self.version.clone(),
            durability,
            settings: vec![
                (SYNC_INTERVAL.to_owned(), interval),
                ("replicas".to_owned(), replicas.to_string()),
                ("max_payload".to_owned(), self.max_payload.to_string()),
            ],
            advice: advice.or_else(|| self.replicas_advice(replicas)),
            keeps_done: false,
        }
    }

    /// Returns the durability, the value of `sync_interval`, and the setting to change for a stronger promise.
    fn durability(&self) -> (Durability, String, Option<String>) {
        let config = &self.stream.config;
        let is_late = config.persist_mode == Some(PersistenceMode::Async);
        if config.storage == StorageType::Memory || is_late {
            let advice = format!(
                "delete the stream `{}`, which was not created by Cleave and responds before it stores a message",
                config.name
            );
            return (Durability::Memory, "irrelevant".to_owned(), Some(advice));
        }
        let always = || {
            "set `sync_interval: always` in the `jetstream` block of the configuration of each server"
                .to_owned()
        };
        let read = self.servers.iter().map(|server| &server.jetstream.config);
        let weak = read.filter(|config| !config.sync_always);
        if let Some(weak) = weak.max_by_key(|config| config.sync_interval) {
            let interval = format!("{} s", weak.sync_interval / 1_000_000_000);
            return (Durability::Process, interval, Some(always()));
        }
        if self.has_read_enough() {
            return (Durability::Disk, "always".to_owned(), None);
        }
        match self.address.stated {
            Some(Durability::Disk) if !can_sync_always(&self.version) => {
                let advice = format!(
                    "update the server: version {} lacks `sync_interval`",
                    self.version
                );
                (Durability::Process, "unknown".to_owned(), Some(advice))
            }
            Some(Durability::Disk) => (
                Durability::Disk,
                "always (stated in the URL, not read)".to_owned(),
                None,
            ),
            Some(stated) => (stated, "unknown".to_owned(), Some(always())),
            None => {
                let advice = format!(
                    "{}, and add `?monitor=HOST:8222` to the URL so that Cleave can read the setting, or \
                     `?durability=disk` to state it",
                    always()
                );
                (Durability::Process, "unknown".to_owned(), Some(advice))
            }
        }
    }

    /// Returns true if the settings of all servers that store the stream are known, except for a minority that is down.
    fn has_read_enough(&self) -> bool {
        if self.stream.cluster.is_none() {
            return !self.servers.is_empty();
        }
        let (read, unread): (Vec<_>, Vec<_>) = server_names(self.stream)
            .partition(|name| self.servers.iter().any(|server| server.server_name == **name));
        let silent = self.address.monitors.len().saturating_sub(self.servers.len());
        unread.len() < read.len() && unread.len() <= silent
    }

    /// Returns the advice for a stream that depends on one server of a cluster.
    fn replicas_advice(&self, replicas: usize) -> Option<String> {
        (is_in_cluster(self.stream) && replicas == 1).then(|| {
            "add `?replicas=3` to the URL, so that the queues can be used while one server is down".to_owned()
        })
    }
}

/// Returns the names of the servers that store a stream.
fn server_names(stream: &Info) -> impl Iterator<Item = &String> {
    stream.cluster.iter().flat_map(|cluster| {
        let replicas = cluster.replicas.iter().map(|peer| &peer.name);
        cluster.leader.iter().chain(replicas)
    })
}

/// Returns true if the servers of a stream form a cluster.
pub(super) fn is_in_cluster(stream: &Info) -> bool {
    let cluster = stream.cluster.as_ref();
    cluster.is_some_and(|cluster| cluster.name.is_some())
}

/// Returns true if the version has the setting `sync_interval: always`.
fn can_sync_always(version: &str) -> bool {
    let mut numbers = version
        .split('.')
        .map(|number| number.parse().unwrap_or(u32::MAX));
    (numbers.next(), numbers.next()) >= (Some(2), Some(10))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_settings_from_the_answer_of_a_monitor() {
        let answer = |body: &str| format!("HTTP/1.0 200 OK\r\nContent-Type: application/json\r\n\r\n{body}");
        let config = r#"{"server_name":"a","jetstream":{"config":{"sync_interval":120000000000},"meta":{}}}"#;
        let settings = parse_answer(answer(config).as_bytes()).unwrap();
        assert_eq!(settings.server_name, "a");
        assert!(!settings.jetstream.config.sync_always);
        assert_eq!(settings.jetstream.config.sync_interval, 120_000_000_000);
        let always = parse_answer(answer(r#"{"jetstream":{"config":{"sync_always":true}}}"#).as_bytes());
        assert!(always.unwrap().jetstream.config.sync_always);
        assert!(can_sync_always("2.10.0") && can_sync_always("3.0.0-beta") && !can_sync_always("2.9.10"));
        for wrong in ["", "HTTP/1.1 404 Not Found\r\n\r\n", "INFO {}\r\n"] {
            assert!(parse_answer(wrong.as_bytes()).is_err(), "{wrong}");
        }
    }
}
