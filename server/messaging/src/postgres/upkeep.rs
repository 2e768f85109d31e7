//! Work that any machine does for all: it ends expired leases and delays, feeds queues from topics, deletes old data,
//! and reads the queues of other machines.
//!
//! Consumers do the first two for their own queue when they find no message. So this matters for queues without
//! consumers, and nothing depends on its interval.

use std::sync::Arc;
use std::time::Duration;

use rand::Rng;
use sqlx::postgres::PgConnection;
use tokio::time::{Instant, sleep};

use super::Shared;
use super::failure::Failure;
use super::store;

/// Interval of the work. It varies by a quarter, so that the machines do not meet each time.
const INTERVAL: Duration = Duration::from_secs(2);
/// Interval at which old data is deleted.
const PURGE_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum number of purges without a pause.
const PURGES_MAX: usize = 100;

/// Works until the task is cancelled.
pub(super) async fn run(shared: Arc<Shared>) {
    let mut purged: Option<Instant> = None;
    loop {
        let factor = rand::rng().random_range(0.75..1.25);
        sleep(INTERVAL.mul_f64(factor)).await;
        let is_purge_due = purged.is_none_or(|at| at.elapsed() >= PURGE_INTERVAL);
        // If the time ends, the finished steps stay, and the next work continues.
        match shared.connections.limited(work(&shared, is_purge_due)).await {
            Ok(true) => purged = Some(Instant::now()),
            Ok(false) => {}
            Err(failure) => {
                tracing::debug!(reason = %failure.reason, "upkeep of the queues in Postgres failed")
            }
        }
    }
}

/// Does everything that is due. Returns true if no old data is left.
async fn work(shared: &Arc<Shared>, is_purge_due: bool) -> Result<bool, Failure> {
    let mut session = shared.connections.acquire().await?;
    let result = work_on(session.connection(), shared, is_purge_due).await;
    session.finish(result)
}

async fn work_on(connection: &mut PgConnection, shared: &Shared, is_purge_due: bool) -> sqlx::Result<bool> {
    shared.catalog.update(store::all_queues(connection).await?);
    for queue in store::overdue_queues(connection).await? {
        loop {
            let ended = store::end_expired_leases(connection, &queue).await?;
            let ready = store::end_delays(connection, &queue).await?;
            let fed = store::feed(connection, &shared.catalog.highest_id, &queue).await?;
            shared.wakeups.arrived(&queue);
            if ended.max(ready).max(fed) < u64::from(store::ROWS_MAX) {
                break;
            }
        }
    }
    Ok(is_purge_due && purge(connection, shared).await?)
}

/// Deletes old data. Returns false if there is more. The next work continues, so that busy queues do not outgrow it.
async fn purge(connection: &mut PgConnection, shared: &Shared) -> sqlx::Result<bool> {
    for (queue, options) in &shared.catalog.options.queues {
        if options.subscription.is_some() {
            store::keep_subscription(connection, queue).await?;
        }
    }
    let mut has_more = true;
    for _ in 0..PURGES_MAX {
        has_more = store::purge(connection).await?;
        if !has_more {
            break;
        }
    }
    for topic in store::topics(connection).await? {
        for _ in 0..PURGES_MAX {
            if store::trim_topic(connection, &topic.name).await? < u64::from(store::ROWS_MAX) {
                break;
            }
        }
    }
    Ok(!has_more)
}
