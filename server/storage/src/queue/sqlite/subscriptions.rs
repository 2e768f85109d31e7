//! Subscriptions of queues to topics: their start, their state and replays.

use cleave_db::BlockingConnection;
use messaging::{EngineOptions, ReplayFrom, Result, TopicStatus};
use protocol::QueueName;
use sqlx::sqlite::SqliteExecutor;

use super::SqliteEngine;
use super::store::{self, TopicRow};
use super::writer::Op;

/// Creates the topics of the configuration and the queues that subscribe to them. New subscriptions begin where the
/// configuration says, others continue at their cursor.
pub(super) async fn create(
    connection: &mut BlockingConnection,
    options: &EngineOptions,
    now_ms: i64,
) -> std::result::Result<(), sqlx::Error> {
    for topic in options.topics.keys() {
        store::insert_topic(connection, topic).await?;
    }
    let topics = store::topics(&mut **connection).await?;
    let queues = store::queues(connection).await?;
    let cursors = store::cursors(&mut **connection).await?;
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
            None => store::insert_queue(connection, name, false, settings.tries, now_ms).await?,
        };
        let is_new = !cursors
            .iter()
            .any(|(owner, of, _)| (*owner, *of) == (queue, topic.id));
        if is_new {
            let first = first_offset(&mut **connection, topic, subscription.start).await?;
            let cursor = topic.clamp_cursor(first.saturating_sub(1));
            store::save_cursor(connection, queue, topic.id, cursor)?;
        }
    }
    Ok(())
}

/// Returns the offset of the first message that a queue receives. It can lie outside of the kept messages.
async fn first_offset(
    executor: impl SqliteExecutor<'_>,
    topic: &TopicRow,
    from: ReplayFrom,
) -> std::result::Result<i64, sqlx::Error> {
    match from {
        ReplayFrom::Earliest => Ok(0),
        ReplayFrom::Latest => Ok(i64::MAX),
        ReplayFrom::Offset(offset) => Ok(offset),
        ReplayFrom::Time(time_ms) => store::offset_since(executor, topic, time_ms).await,
    }
}

impl SqliteEngine {
    /// Returns the state of all topics that are in the configuration or still have messages.
    pub(super) async fn topic_status(&self) -> Result<Vec<TopicStatus>> {
        let pool = self.db.readers();
        let read = async {
            let topics = store::topics(pool).await?;
            let times = store::topic_times(pool).await?;
            Ok::<_, sqlx::Error>((
                topics,
                times,
                store::cursors(pool).await?,
                store::queue_names(pool).await?,
            ))
        };
        let (topics, times, cursors, names) = read.await.map_err(|error| self.read_error(error))?;
        let options = &self.shared.options;
        let to_status = |topic: TopicRow| {
            let cursor = |queue: &QueueName| {
                let queue_id = names.get(queue)?;
                let found = cursors
                    .iter()
                    .find(|(owner, of, _)| (owner, *of) == (queue_id, topic.id));
                found.map(|(.., offset)| (queue.clone(), *offset))
            };
            let messages = topic.messages();
            let is_known = options.topics.contains_key(&topic.name);
            (is_known || messages > 0).then(|| TopicStatus {
                messages,
                last_offset: topic.last_offset,
                oldest_ms: times
                    .iter()
                    .find(|(of, _)| *of == topic.id)
                    .map(|(_, published_ms)| *published_ms),
                cursors: options
                    .subscribers(&topic.name)
                    .filter_map(|(queue, _)| cursor(queue))
                    .collect(),
                name: topic.name.clone(),
            })
        };
        Ok(topics.into_iter().filter_map(to_status).collect())
    }

    /// Makes a queue receive messages of its topic again. Returns their number, or `None` if it has no subscription.
    pub(super) async fn replay_from(&self, queue: &QueueName, from: ReplayFrom) -> Result<Option<u64>> {
        let settings = self.shared.options.queues.get(queue);
        let Some(subscription) = settings.and_then(|settings| settings.subscription.as_ref()) else {
            return Ok(None);
        };
        let pool = self.db.readers();
        let find = async {
            let topics = store::topics(pool).await?;
            match topics.iter().find(|topic| topic.name == subscription.topic) {
                Some(topic) => first_offset(pool, topic, from).await.map(Some),
                None => Ok(None),
            }
        };
        match find.await.map_err(|error| self.read_error(error))? {
            Some(offset) => self.submit((queue.clone(), offset), Op::Replay).await,
            None => Ok(None),
        }
    }
}
