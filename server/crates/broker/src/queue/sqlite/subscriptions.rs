//! Subscriptions of queues to topics: their start and their state.

use cleave_protocol::QueueName;
use cleave_queue_engines::{EngineOptions, Result, TopicStatus};
use cleave_sqlite::Connection;

use super::SqliteEngine;
use super::store::{self, TopicRow};

/// Creates the topics of the configuration and the queues that subscribe to them. New subscriptions begin where the
/// configuration says, others continue at their cursor.
pub(super) fn create(connection: &Connection, options: &EngineOptions, now_ms: i64) -> store::Result<()> {
    for topic in options.topics.keys() {
        store::insert_topic(connection, topic)?;
    }
    let topics = store::topics(connection)?;
    let queues = store::queues(connection)?;
    let cursors = store::cursors(connection)?;
    for (name, settings) in &options.queues {
        let Some(subscription) = &settings.subscription else {
            continue;
        };
        let Some(topic) = topics.iter().find(|topic| topic.name == subscription.topic) else {
            continue;
        };
        let queue = match queues.iter().find(|queue| queue.name == *name) {
            Some(queue) if queue.calls => {
                tracing::error!(
                    queue.name = %name,
                    "`{name}` receives no messages of the topic `{}`, because it holds calls of an edge; choose another queue name",
                    topic.name
                );
                continue;
            }
            Some(queue) => queue.id,
            None => store::insert_queue(connection, name, false, settings.tries, now_ms)?,
        };
        let is_new = !cursors
            .iter()
            .any(|(owner, of, _)| (*owner, *of) == (queue, topic.id));
        if is_new {
            let first = store::first_offset(connection, topic, subscription.start)?;
            let cursor = topic.clamp_cursor(first.saturating_sub(1));
            store::save_cursor(connection, queue, topic.id, cursor)?;
        }
    }
    Ok(())
}

impl SqliteEngine {
    /// Returns the state of all topics that are in the configuration or still have messages.
    pub(super) async fn topic_status(&self) -> Result<Vec<TopicStatus>> {
        let pool = self.lists.readers();
        let read = tokio::try_join!(store::read_topics(pool), store::read_cursors(pool));
        let (topics, cursors) = read.map_err(|error| self.read_error(error))?;
        let options = &self.shared.options;
        let to_status = |(topic, oldest_ms): (TopicRow, _)| {
            let cursor = |queue: &QueueName| {
                let found = cursors
                    .iter()
                    .find(|(owner, of, _)| owner == queue.as_str() && *of == topic.id);
                found.map(|(.., offset)| (queue.clone(), *offset))
            };
            let messages = topic.messages();
            let is_known = options.topics.contains_key(&topic.name);
            (is_known || messages > 0).then(|| TopicStatus {
                messages,
                last_offset: topic.last_offset,
                oldest_ms,
                cursors: options
                    .subscribers(&topic.name)
                    .filter_map(|(queue, _)| cursor(queue))
                    .collect(),
                name: topic.name.clone(),
            })
        };
        Ok(topics.into_iter().filter_map(to_status).collect())
    }
}
