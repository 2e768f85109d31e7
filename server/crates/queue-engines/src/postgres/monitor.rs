//! Watches the server through a connection of its own, and connects again when it is lost.
//!
//! The questions wait for no lock of other transactions. So a busy server answers them, and one that does not is silent.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use sqlx::postgres::PgConnection;
use tokio::time::{Instant, sleep, timeout};

use super::Shared;
use super::catalog::Catalog;
use super::connections::Connections;
use crate::health::Obstacle;

/// Pause between two questions. Together with [`SILENCE`] it stays below 10 s.
const INTERVAL: Duration = Duration::from_secs(2);
/// Time without an answer after which the server counts as lost.
const SILENCE: Duration = Duration::from_secs(6);

/// Works until the task is cancelled.
pub(super) async fn run(shared: Arc<Shared>) {
    let connections = &shared.connections;
    loop {
        let connection = connections.health.reconnect(|| connect(connections)).await;
        watch(connection, connections, &shared.catalog).await;
    }
}

async fn connect(connections: &Connections) -> Result<PgConnection, Obstacle> {
    let begun = Instant::now();
    let mut connecting = pin!(connections.take());
    if let Ok(connected) = timeout(SILENCE, &mut connecting).await {
        return Ok(connected?);
    }
    connections.report_silence(begun);
    // Other hosts can still answer.
    Ok(connecting.await?)
}

/// Returns when new connections are needed. These find out what is wrong, and repair a database that has lost data.
async fn watch(mut connection: PgConnection, connections: &Connections, catalog: &Catalog) {
    loop {
        sleep(INTERVAL).await;
        let begun = Instant::now();
        match timeout(SILENCE, cleave_postgres::store::settings(&mut connection)).await {
            Ok(Ok(settings)) if cleave_postgres::preflight::obstacle(&settings).is_none() => {
                connections.report_answer(settings)
            }
            // The machine of the server may be gone without closing the other connections.
            Ok(Err(sqlx::Error::Io(_))) => return connections.report_break(),
            Ok(_) => return connections.discard_idle(),
            Err(_) => return connections.report_silence(begun),
        }
        let begun = Instant::now();
        match timeout(SILENCE, catalog.is_stored(&mut connection)).await {
            Ok(Ok(true)) => {}
            Ok(_) => return connections.discard_idle(),
            Err(_) => return connections.report_silence(begun),
        }
    }
}
