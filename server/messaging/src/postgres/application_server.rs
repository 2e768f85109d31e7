//! `ApplicationServer`: connects to the database of an application, with the same URLs and TLS as the engine.

use sqlx::postgres::PgConnection;

use super::address::{Address, Purpose};
use super::connector::Connector;
use super::preflight::Obstacle;

/// A Postgres server whose tables belong to handlers. Its connections get no settings of the engine.
pub struct ApplicationServer(Connector);

impl ApplicationServer {
    /// Parses a URL. The error contains no part of it.
    pub fn new(url: &str) -> Result<Self, String> {
        Address::parse_for(url, Purpose::Application).map(|address| Self(Connector::new(address)))
    }

    /// Connects to the host that accepts changes. Refuses a pooler that shares connections among its clients.
    pub async fn connect(&self) -> Result<PgConnection, Obstacle> {
        self.0.connect().await.map(|(connection, _)| connection)
    }

    /// Notes that a connection was lost, so that the address can lead to something else now.
    pub fn distrust(&self) {
        self.0.distrust();
    }

    /// Begins with the next host from now on, after one has not answered since `begun`.
    pub fn skip_host(&self, begun: tokio::time::Instant) {
        self.0.skip_host(begun);
    }

    /// Returns the hosts and the database, without user and password.
    pub fn shown(&self) -> &str {
        &self.0.address.shown
    }

    /// Returns the first host of the URL with its port.
    pub fn first_host(&self) -> (&str, u16) {
        let first = &self.0.address.hosts[0];
        (first.get_host(), first.get_port())
    }
}
