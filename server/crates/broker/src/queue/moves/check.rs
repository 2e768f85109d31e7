//! Checks that the messages of a queue fit into another engine, before it moves there.
//!
//! Sizes are lower bounds, so a move that fits is never refused. What the check misses, the copier reports.

use std::time::Duration;

use cleave_protocol::QueueName;
use cleave_protocol::api::queues::MessageState;
use cleave_protocol::format::{count, plural, size};
use cleave_queue_engines::{
    BODY_BYTES_MAX, Capacity, HEADERS_BYTES_MAX, MessageId, Result, Selection, StoredMessage,
};

use super::pages::Pages;
use super::{count_all, try_ask};
use crate::queue::engines::ConnectedEngine;

/// Maximum time to read the sizes. Of a longer queue, only the newest messages are checked.
const MEASURE_MAX: Duration = Duration::from_secs(20);
/// Size of the largest message that Cleave accepts.
const MESSAGE_BYTES_MAX: u64 = (BODY_BYTES_MAX + HEADERS_BYTES_MAX) as u64;

/// What messages need in another engine.
#[derive(Debug, Default)]
struct Demand {
    bytes: u64,
    largest_id: MessageId,
    largest_bytes: u64,
}

impl Demand {
    fn add(&mut self, stored: &StoredMessage, capacity: &Capacity) {
        let headers = stored
            .headers
            .iter()
            .map(|(name, value)| name.len() + value.len());
        let bytes = stored.message.body_bytes + headers.sum::<usize>() as u64;
        self.bytes += bytes.max(capacity.message_bytes_min);
        if bytes > self.largest_bytes {
            self.largest_id = stored.message.id;
            self.largest_bytes = bytes;
        }
    }

    fn obstacle(&self, capacity: &Capacity) -> Option<String> {
        if let Some(limit) = capacity.message.filter(|limit| self.largest_bytes > limit.bytes) {
            return Some(format!(
                "message {} has {} bytes, and the other engine accepts {}; process or delete it, or {}",
                self.largest_id,
                count(self.largest_bytes),
                count(limit.bytes),
                limit.remedy
            ));
        }
        let free = capacity.free.filter(|free| self.bytes > free.bytes)?;
        Some(format!(
            "its messages need at least {}, and the other engine has {} free; process or delete some, or {}",
            size(self.bytes),
            size(free.bytes),
            free.remedy
        ))
    }
}

/// Returns the reason and the remedy if the messages do not fit. A queue can leave a source that does not answer.
pub(super) async fn find_obstacle(
    queue: &QueueName,
    [source, target]: [&ConnectedEngine; 2],
    messages_max: u64,
) -> Result<Option<String>> {
    let capacity = target.call(|engine| engine.capacity()).await?;
    let present = target
        .call(|engine| engine.status())
        .await?
        .get(queue)
        .map_or(0, count_all);
    let status = try_ask(source.call(|engine| engine.status())).await;
    let messages = status.unwrap_or_default().get(queue).map_or(0, count_all);
    if messages == 0 {
        return Ok(None);
    }
    if messages + present > messages_max {
        return Ok(Some(format!(
            "the other engine would have {}, and `max_messages` allows {}; process or delete some, or raise it",
            plural(messages + present, "message", "messages"),
            count(messages_max)
        )));
    }

    let worst = Demand {
        bytes: messages.saturating_mul(MESSAGE_BYTES_MAX),
        largest_id: 0,
        largest_bytes: MESSAGE_BYTES_MAX,
    };
    if worst.obstacle(&capacity).is_none() {
        return Ok(None);
    }
    let mut demand = Demand::default();
    match tokio::time::timeout(MEASURE_MAX, measure(queue, source, &capacity, &mut demand)).await {
        Ok(measured) => measured?,
        Err(_) => {
            tracing::warn!(queue.name = %queue, "`{queue}` is so long that only its newest messages were checked")
        }
    }
    demand.bytes = demand.bytes.max(messages * capacity.message_bytes_min);
    Ok(demand.obstacle(&capacity))
}

async fn measure(
    queue: &QueueName,
    source: &ConnectedEngine,
    capacity: &Capacity,
    demand: &mut Demand,
) -> Result<()> {
    for state in [MessageState::Leased, MessageState::Dead, MessageState::Ready] {
        let selection = Selection {
            state: Some(state),
            ..Selection::all(queue.clone())
        };
        let mut pages = Pages {
            engine: source,
            selection,
            after: 0,
            before: None,
        };
        while let Some(page) = pages.next().await? {
            for stored in &page {
                demand.add(stored, capacity);
            }
        }
    }
    Ok(())
}
