//! `Promise`: what the servers and streams promise at the moment. It is read again every few seconds.

use std::collections::HashMap;
use std::sync::Arc;

use async_nats::jetstream::stream::Info;
use futures_util::future::join_all;
use parking_lot::Mutex;

use super::address::Address;
use super::failed;
use super::preflight::{Preflight, ServerSettings, is_in_cluster};
use super::requests::Requests;
use super::stream::{Shared, Stream};
use crate::{Durability, Guarantee, Result};

/// Reads the settings of servers and streams.
pub(super) struct Promise {
    pub address: Address,
    pub required: Durability,
    pub requests: Arc<Requests>,
    pub queues: Arc<Stream>,
    pub topics: Vec<Arc<Stream>>,
    pub known: Mutex<Known>,
}

/// What was last read.
#[derive(Debug, Default)]
pub(super) struct Known {
    /// Last answer of each monitoring endpoint.
    servers: HashMap<String, ServerSettings>,
    guarantee: Option<Guarantee>,
    /// Setting of a stream that must be changed.
    fault: Option<String>,
    /// Setting of a stream that keeps finished messages.
    defect: Option<String>,
}

impl Promise {
    pub(super) fn guarantee(&self) -> Guarantee {
        let guarantee = self.known.lock().guarantee.clone();
        guarantee.expect("an engine opens only after the settings were read")
    }

    /// Fails with the setting to change while new messages would not be kept as the configuration requires.
    pub(super) fn require(&self) -> Result<()> {
        let known = self.known.lock();
        match (&known.guarantee, &known.fault) {
            (Some(weak), _) if weak.durability < self.required => {
                weak.clone().require(self.required).map(drop)
            }
            (_, Some(fault)) => Err(failed(fault.clone())),
            _ => Ok(()),
        }
    }

    pub(super) fn defect(&self) -> Option<String> {
        self.known.lock().defect.clone()
    }

    /// Reads all settings, and creates the streams of topics that have vanished. Returns the stream of the queues.
    pub(super) async fn read(&self) -> Result<Info> {
        let topics: Vec<_> = self.topics.iter().map(|topic| read_topic(topic)).collect();
        let shared = Shared::read(&self.requests, self.address.monitors.clone());
        let (shared, queues, topics) = tokio::join!(shared, self.queues.info(), join_all(topics));
        let queues = queues?;
        let topics = topics.into_iter().collect::<Result<Vec<_>>>()?;
        let free = self.queues.measure(&queues, &shared);
        for (topic, info) in self.topics.iter().zip(&topics) {
            topic.measure(info, &shared);
        }
        let client = self.requests.context.client();
        let mut known = self.known.lock();
        known.add_servers(shared)?;
        if known.guarantee.is_none() && free.is_none() && is_in_cluster(&queues) {
            tracing::warn!(
                "a NATS cluster stops working when it reaches `max_file_store`; add `monitor` or `max_bytes` to the URL, so \
                 that Cleave stays below it"
            );
        }
        let servers: Vec<_> = known.servers.values().cloned().collect();
        let guarantees = [&queues].into_iter().chain(&topics).map(|stream| {
            let preflight = Preflight {
                address: &self.address,
                version: client.server_info().version,
                max_payload: client.max_payload(),
                stream,
                servers: &servers,
            };
            preflight.guarantee()
        });
        known.guarantee = guarantees.min_by_key(|guarantee| guarantee.durability);
        let mut of_topics = self.topics.iter().zip(&topics);
        let topic_fault = of_topics.find_map(|(topic, info)| topic.fault(&info.config));
        known.fault = self.queues.fault(&queues.config).or(topic_fault);

        let defect = forbidden_removal(&queues, &topics);
        if let Some(defect) = defect.as_ref().filter(|_| known.defect.is_none()) {
            tracing::warn!("{defect}");
        }
        known.defect = defect;
        Ok(queues)
    }
}

impl Known {
    /// Fails only if no endpoint has ever answered, because a cluster works while some of its servers are down.
    fn add_servers(&mut self, shared: Shared) -> Result<()> {
        let mut failure = None;
        for (monitor, answer) in shared.servers {
            match answer {
                Ok(settings) => drop(self.servers.insert(monitor, settings)),
                Err(error) => failure = Some(error),
            }
        }
        match failure {
            Some(error) if self.servers.is_empty() => return Err(error),
            Some(error) if self.guarantee.is_none() => tracing::warn!("{error}"),
            _ => {}
        }
        Ok(())
    }
}

/// Describes a stream that forbids the removal of old messages. The node must still run, so that its queues can move.
fn forbidden_removal(queues: &Info, topics: &[Info]) -> Option<String> {
    let (stream, setting) = if queues.config.deny_delete {
        (queues, "deny_delete")
    } else {
        (topics.iter().find(|topic| topic.config.deny_purge)?, "deny_purge")
    };
    Some(format!(
        "the stream `{}` grows without end, because its `{setting}` keeps finished messages; NATS cannot undo that \
         setting, so move to a URL with another `name`",
        stream.config.name
    ))
}

async fn read_topic(topic: &Stream) -> Result<Info> {
    match topic.info().await {
        Ok(info) => Ok(info),
        Err(_) if topic.create().await.is_ok() => topic.info().await,
        Err(error) => Err(error),
    }
}
