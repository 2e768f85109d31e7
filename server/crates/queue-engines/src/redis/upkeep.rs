//! Maintenance that any machine can do for all: ends of leases and delays, copies for subscribed queues, old messages.

use std::sync::Arc;
use std::time::Duration;

use cleave_protocol::QueueName;

use super::batch::random;
use super::events::Work;
use super::failure::decode;
use super::script::{self, Call};
use super::shared::Shared;
use super::topics::Subscribing;
use crate::Result;
use crate::tasks::Tasks;

/// Interval at which topics are cleaned and subscriptions are kept alive.
const CLEAN_INTERVAL: Duration = Duration::from_secs(60);

/// Starts the maintenance.
pub(super) fn start(shared: &Arc<Shared>, tasks: &Tasks) {
    tasks.repeat(Duration::ZERO, shared, |shared| async move {
        let work = shared.events.next().await;
        shared
            .catch_up(work)
            .await
            .inspect_err(|_| shared.events.check_all())
    });
    tasks.repeat(CLEAN_INTERVAL, shared, |shared| async move {
        shared.subscribe_all(Subscribing::Again).await?;
        shared.refresh().await?;
        shared.clean_topics().await
    });
}

impl Shared {
    async fn catch_up(&self, work: Work) -> Result<()> {
        if work.queues {
            self.refresh().await?;
        }
        if work.space {
            for queue in self.registry.queues().keys() {
                self.sweep(queue, true).await?;
            }
        }
        if work.timers {
            self.check_timers().await?;
        }
        for topic in &work.topics {
            self.feed(topic).await?;
        }
        Ok(())
    }

    /// Maintains the queues whose timers have ended, and plans the next check.
    async fn check_timers(&self) -> Result<()> {
        loop {
            let call = Call::new(&script::TIMERS, &[self.link.keys().timers()]);
            let (wait_ms, queues): (i64, Vec<String>) = decode(self.link.call(call).await?)?;
            if queues.is_empty() {
                if let Ok(wait_ms) = u64::try_from(wait_ms) {
                    self.events.plan(Duration::from_millis(wait_ms));
                }
                return Ok(());
            }
            for queue in queues {
                // Other names are of a later version.
                if let Ok(queue) = QueueName::parse(&queue) {
                    self.sweep(&queue, false).await?;
                }
            }
        }
    }

    async fn sweep(&self, queue: &QueueName, needs_space: bool) -> Result<()> {
        let call = self
            .queue_call(&script::SWEEP, queue)
            .arg(random())
            .arg(needs_space);
        self.link.call(call).await.map(drop)
    }
}
