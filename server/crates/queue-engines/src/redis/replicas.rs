//! `Replicas`: makes a change wait until every connected replica has it.
//!
//! A former master accepts changes for many seconds after a failover, and then discards them. But it loses the promoted
//! replica at once. So a missing replica stops all confirmations, until the Sentinels are certain that the master stays.
//!
//! Sentinels can also promote a replica that has been disconnected, but they prefer the one with the newest data. So the
//! durability `disk` needs a majority of the servers that they know.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use ::redis::RedisResult;
use ::redis::aio::MultiplexedConnection;

use super::sentinel::View;
use crate::Durability;

/// Time after which a change checks whether fewer replicas are enough now. The connection does nothing else meanwhile.
const WAIT_MS: u32 = 100;
/// Age of its last report above which a replica counts as lost. It reports each second.
const LAG_SECONDS_MAX: u32 = 3;
pub(super) const MISSING: &str = "a replica does not confirm changes, so a failover could lose them; check the replicas, \
                                  and whether a majority of the Sentinels reaches the master; if a server is gone for \
                                  good, run `SENTINEL RESET NAME` on each Sentinel";

/// The replicas of one master.
#[derive(Debug)]
pub(super) struct Replicas {
    needed: AtomicUsize,
    is_missing: AtomicBool,
    required: Durability,
    has_sentinels: bool,
}

impl Replicas {
    /// Begins with the connected replicas, or with all that the Sentinels know.
    pub(super) fn new(connected: usize, view: Option<&View>, required: Durability) -> Self {
        Self {
            needed: view.map_or(connected, |view| view.replicas).into(),
            is_missing: false.into(),
            required,
            has_sentinels: view.is_some(),
        }
    }

    /// Returns false for a single server, which is not asked for new replicas at each change.
    pub(super) fn must_confirm(&self) -> bool {
        self.has_sentinels || self.needed.load(Ordering::Relaxed) > 0
    }

    /// Returns true if changes cannot be confirmed at the moment.
    pub(super) fn is_missing(&self) -> bool {
        self.is_missing.load(Ordering::Relaxed)
    }

    /// Sets the number of connected replicas. `view` is what the Sentinels have answered after it was counted.
    pub(super) fn update(&self, connected: usize, view: Option<&View>) {
        let is_master_certain = view.map_or(!self.has_sentinels, |view| view.is_certain);
        if is_master_certain {
            // The master is one server of the majority.
            let for_majority = view
                .filter(|_| self.required == Durability::Disk)
                .map_or(0, |view| view.replicas.div_ceil(2));
            self.needed.store(connected.max(for_majority), Ordering::Relaxed);
        }

        let is_missing = self.raise(connected) > connected;
        self.is_missing.store(is_missing, Ordering::Relaxed);
    }

    /// Waits until the replicas have all earlier changes of a connection.
    pub(super) async fn confirm(&self, connection: &MultiplexedConnection) -> RedisResult<()> {
        let mut waiting = connection.clone();
        let mut counting = connection.clone();
        loop {
            let mut wait = ::redis::cmd("WAIT");
            wait.arg(self.needed.load(Ordering::Relaxed)).arg(WAIT_MS);
            // A replica that has just connected can be promoted too.
            let (confirmed, connected) =
                tokio::try_join!(wait.query_async::<usize>(&mut waiting), count(&mut counting))?;
            if confirmed >= self.raise(connected) {
                return Ok(());
            }
        }
    }

    /// Needs at least this many replicas from now on. Returns the needed number.
    fn raise(&self, connected: usize) -> usize {
        self.needed.fetch_max(connected, Ordering::Relaxed).max(connected)
    }
}

/// Returns the number of replicas that follow a master.
pub(super) async fn count(connection: &mut MultiplexedConnection) -> RedisResult<usize> {
    let info: String = ::redis::cmd("INFO")
        .arg("replication")
        .query_async(connection)
        .await?;
    // A replica has a line like `slave0:ip=10.0.0.2,port=6379,state=online,offset=42,lag=0`.
    let online = info.lines().filter(|line| line.contains("state=online"));
    let lags = online.filter_map(|line| line.split(',').find_map(|field| field.strip_prefix("lag=")));
    Ok(lags
        .filter(|lag| lag.parse::<u32>().is_ok_and(|lag| lag <= LAG_SECONDS_MAX))
        .count())
}
