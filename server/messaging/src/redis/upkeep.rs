//! Maintenance that any machine can do for all: ends of leases and delays, copies for subscribed queues, old messages.

use std::sync::Arc;
use std::time::Duration;

use protocol::QueueName;
use tokio::time::{Instant, sleep};

use super::batch::random;
use super::events::Work;
use super::failure::{Failure, decode};
use super::script::{self, Call};
use super::shared::Shared;
use super::topics::Subscribing;

/// Interval at which topics are cleaned and subscriptions are kept alive.
const CLEAN_INTERVAL: Duration = Duration::from_secs(60);
/// Time until failed maintenance is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Does the maintenance as soon as it is needed. Never ends.
pub(super) async fn run(shared: Arc<Shared>) {
    let mut cleaned = None;
    loop {
        let work = shared.events.next().await;
        let is_clean = cleaned.is_some_and(|cleaned: Instant| cleaned.elapsed() < CLEAN_INTERVAL);
        let outcome = async {
            shared.catch_up(work).await?;
            if !is_clean {
                shared.subscribe_all(Subscribing::Again).await?;
                shared.refresh().await?;
                shared.clean_topics().await?;
            }
            Ok::<(), Failure>(())
        };
        match outcome.await {
            Ok(()) if is_clean => {}
            Ok(()) => cleaned = Some(Instant::now()),
            Err(failure) => {
                tracing::debug!(%failure, "maintenance of queues failed; trying again");
                sleep(RETRY_DELAY).await;
                shared.events.check_all();
            }
        }
    }
}

impl Shared {
    async fn catch_up(&self, work: Work) -> Result<(), Failure> {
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
    async fn check_timers(&self) -> Result<(), Failure> {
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

    async fn sweep(&self, queue: &QueueName, needs_space: bool) -> Result<(), Failure> {
        let call = self
            .queue_call(&script::SWEEP, queue)
            .arg(random())
            .arg(needs_space);
        self.link.call(call).await.map(drop)
    }
}
