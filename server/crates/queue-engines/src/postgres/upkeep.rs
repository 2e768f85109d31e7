//! Work that any machine does for all: it ends expired leases and delays, feeds queues from topics, deletes old data,
//! and reads the queues of other machines.
//!
//! Consumers do the first two for their own queue when they find no message. So this matters for queues without
//! consumers, and nothing depends on its interval.

use std::sync::Arc;
use std::time::Duration;

use sqlx::postgres::PgConnection;

use super::Shared;
use super::store;
use crate::tasks::Tasks;

/// Interval of the work.
const INTERVAL: Duration = Duration::from_secs(2);
/// Interval at which old data is deleted.
const PURGE_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum number of purges without a pause.
const PURGES_MAX: usize = 100;

/// Starts the work. If its time ends, the finished steps stay, and the next work continues.
pub(super) fn start(shared: &Arc<Shared>, tasks: &Tasks) {
    tasks.repeat(INTERVAL, shared, |shared| async move {
        shared
            .connections
            .query(async |connection| work(connection, &shared).await)
            .await
    });
    tasks.repeat(PURGE_INTERVAL, shared, |shared| async move {
        // Until nothing is left, so that busy queues do not outgrow it.
        while shared
            .connections
            .query(async |connection| purge(connection, &shared).await)
            .await?
        {}
        Ok(())
    });
}

async fn work(connection: &mut PgConnection, shared: &Shared) -> sqlx::Result<()> {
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
    Ok(())
}

/// Deletes old data. Returns true if there is more.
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
    Ok(has_more)
}
