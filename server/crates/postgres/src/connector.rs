//! `Connector`: finds the host of a URL that accepts changes, and connects to it.
//!
//! Nothing is set or prepared on a connection until it is known to be Postgres and to belong to this client alone.
//! Otherwise a pooler would pass the settings on to other programs.

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use sqlx::Connection;
use sqlx::postgres::PgConnection;
use tokio::time::{Instant, timeout};

use crate::address::{Address, host_name};
use crate::preflight::{self, Settings};
use crate::{Obstacle, store};

/// Number of times that two connections are compared. A busy pooler can pass one round by chance.
const POOLER_ROUNDS: usize = 4;

/// Makes the connections of one URL.
pub struct Connector {
    address: Address,
    /// Index of the host that is tried first, and the time of its choice.
    preferred: Mutex<(usize, Instant)>,
    /// Index of the host that has passed [`Connector::check_pooler`].
    checked: Mutex<Option<usize>>,
}

impl Connector {
    pub fn new(address: Address) -> Self {
        Self {
            address,
            preferred: Mutex::new((0, Instant::now())),
            checked: Mutex::default(),
        }
    }

    /// Returns the hosts and the database, without user and password.
    pub fn shown(&self) -> &str {
        &self.address.shown
    }

    /// Returns true if the URL names other hosts that can take over.
    pub fn follows_failovers(&self) -> bool {
        self.address.hosts.len() > 1
    }

    /// Returns the first host of the URL with its port.
    pub fn first_host(&self) -> (&str, u16) {
        let first = &self.address.hosts[0];
        (first.get_host(), first.get_port())
    }

    /// Tries each host once. Returns the connection with its settings.
    ///
    /// The future is boxed, so that the handshakes are compiled here and not in each crate that awaits them.
    pub fn connect(&self) -> BoxFuture<'_, Result<(PgConnection, Settings), Obstacle>> {
        Box::pin(self.try_hosts())
    }

    async fn try_hosts(&self) -> Result<(PgConnection, Settings), Obstacle> {
        let hosts = &self.address.hosts;
        let limit = self.address.connect_timeout;
        let (first, _) = *self.preferred.lock();
        let mut reasons = Vec::new();
        for index in (first..first + hosts.len()).map(|index| index % hosts.len()) {
            let reason = match timeout(limit, Box::pin(self.connect_to(index))).await {
                Ok(Ok(connected)) => {
                    let mut preferred = self.preferred.lock();
                    if preferred.0 != index {
                        *preferred = (index, Instant::now());
                    }
                    return Ok(connected);
                }
                Ok(Err(Obstacle::Temporary(reason))) => reason,
                Ok(Err(permanent)) => return Err(permanent),
                Err(_) => format!("no response within {} s", limit.as_secs()),
            };
            reasons.push(match hosts.len() {
                1 => reason,
                _ => format!("{}: {reason}", host_name(&hosts[index])),
            });
        }
        Err(Obstacle::Temporary(reasons.join("; ")))
    }

    /// Notes that a connection was lost, so that the address can lead to something else now.
    pub fn distrust(&self) {
        *self.checked.lock() = None;
    }

    /// Begins with the next host from now on, because waiting for a silent one takes longer than most callers have.
    /// Of those who have waited since `begun`, only the first skips a host.
    pub fn skip_host(&self, begun: Instant) {
        let mut preferred = self.preferred.lock();
        if preferred.1 <= begun {
            *preferred = ((preferred.0 + 1) % self.address.hosts.len(), Instant::now());
        }
    }

    async fn connect_to(&self, index: usize) -> Result<(PgConnection, Settings), Obstacle> {
        let mut connection = self.address.tls.connect(&self.address.hosts[index]).await?;
        preflight::check_product(&store::product(&mut connection).await?)?;
        if *self.checked.lock() != Some(index) {
            self.check_pooler(&mut connection, index).await?;
            *self.checked.lock() = Some(index);
        }
        let settings = store::settings(&mut connection).await?;
        if let Some(obstacle) = preflight::obstacle(&settings) {
            return Err(obstacle);
        }
        Ok((connection, settings))
    }

    /// Fails unless two clients each keep a process of the server for themselves.
    ///
    /// A pooler that reuses its last connection gives both the same process. One that takes turns gives one client two
    /// different ones in a row.
    async fn check_pooler(&self, first: &mut PgConnection, index: usize) -> Result<(), Obstacle> {
        let mut second = self.address.tls.connect(&self.address.hosts[index]).await?;
        let mut firsts = Vec::new();
        let mut seconds = Vec::new();
        for _ in 0..POOLER_ROUNDS {
            firsts.push(store::backend_process(first).await?);
            firsts.push(store::backend_process(first).await?);
            seconds.push(store::backend_process(&mut second).await?);
        }
        second.close().await?;
        firsts.dedup();
        seconds.dedup();
        if firsts.len() == 1 && seconds.len() == 1 && firsts != seconds {
            return Ok(());
        }
        let reason = "a pooler shares the connections to the server among its clients; connect directly, or set \
                      `pool_mode = session`";
        Err(Obstacle::Permanent(reason.to_owned()))
    }
}
