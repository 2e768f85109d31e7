//! Queues and topics for several machines that share a NATS server or cluster with JetStream.
//!
//! `records` has the logic. The records of all queues are in one stream, and each topic is another one. A full stream
//! rejects every write, so `reserve` keeps space.

mod address;
mod connection;
mod follower;
mod preflight;
mod promise;
mod requests;
mod reserve;
mod server;
mod stream;

use std::sync::Arc;

use async_nats::datetime::DateTime;
use futures_util::future::BoxFuture;

use self::address::Address;
use crate::records::server::BoxError;
use crate::{Durability, Engine, EngineKind, EngineOptions, Error, Result, health, records};

/// Connects to NATS, reads its durability, and creates the streams.
///
/// The URL is `nats://USER:PASSWORD@HOST:PORT`, or `tls://…` for an encrypted connection. Several servers of a cluster
/// are separated by commas. `docs/reference/queue-engines.md` lists the settings that can follow after a `?`.
///
/// # Errors
///
/// Fails after 15 seconds if the server cannot be reached, and at once if it promises less than `required`.
pub fn open(
    url: &str,
    options: EngineOptions,
    required: Durability,
) -> BoxFuture<'_, Result<Arc<dyn Engine>>> {
    Box::pin(async move {
        let address = Address::parse(url).map_err(failed)?;
        let server = health::open(EngineKind::Nats, || {
            connection::open(&address, &options, required)
        })
        .await?;
        records::start(Arc::new(server), stream::names(&address), options).await
    })
}

/// Returns an error of this engine.
fn failed(source: impl Into<BoxError>) -> Error {
    Error::failed(EngineKind::Nats, source)
}

/// Converts a time of the client library to ms since the Unix epoch.
fn unix_ms(time: DateTime) -> i64 {
    i64::try_from(time.unix_timestamp_nanos() / 1_000_000).unwrap_or_default()
}
