//! Moves queues between engines while they are in use.
//!
//! - New messages go to the new engine at once. Those with an order key follow when the old engine has no earlier ones
//!   left, so their order holds.
//! - `copier` brings the old messages. No message is lost or doubled, even if the node is killed meanwhile.
//! - The node remembers the move, so that the next start uses the new engine and continues to copy. The record is deleted
//!   when `cleave.toml` names the new engine.

mod copier;
mod leftovers;
mod record;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use messaging::{Error, QueueStatus, Result, Selection, id_floor};
use protocol::QueueName;
use protocol::api::queues::QueueMove;

use super::Queues;
use super::engine_address::EngineAddress;
use super::engines::{ConnectedEngine, OpenError, Routes, check_queue};
use super::settings::{QueueSettings, section};

pub(super) use record::{MOVES_FILE, MoveFile, MoveRecord};

use copier::Copier;

/// Delay of a copy until its original is deleted. It is longer than a crashed node stays down.
const HOLD: Duration = Duration::from_secs(30 * 24 * 3_600);
/// Time until a failed move is tried again.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Reason why a queue does not move.
#[derive(Debug, thiserror::Error)]
pub enum MoveError {
    /// The move is impossible. The text has the reason and the remedy.
    #[error("{0}")]
    Refused(String),
    /// An engine failed.
    #[error(transparent)]
    Engine(#[from] Error),
}

/// Reads the moves beside the database. Forgets those that are complete and whose engine `cleave.toml` names.
pub(super) async fn read_moves(
    database: &Path,
    settings: &QueueSettings,
) -> std::result::Result<MoveFile, OpenError> {
    let moves = MoveFile::read(database)?;
    let is_settled = |queue: &QueueName, record: &MoveRecord| {
        record.is_complete && settings.engine(queue).is_same(&record.to)
    };
    if moves
        .all()
        .await
        .iter()
        .any(|(queue, record)| is_settled(queue, record))
    {
        let updated = moves.update(|records| records.retain(|queue, record| !is_settled(queue, record)));
        updated.await.map_err(|error| OpenError::Moves {
            file: database.with_file_name(MOVES_FILE),
            reason: format!("cannot write it: {error}"),
        })?;
    }
    Ok(moves)
}

/// Returns an empty file of moves, for a node that can be replaced by another one. That one would not know the moves, so
/// the engines must be in `cleave.toml`.
pub(super) async fn read_no_moves(database: &Path) -> std::result::Result<MoveFile, OpenError> {
    let moves = MoveFile::read(database)?;
    let records = moves.all().await;
    let Some(queue) = records.keys().next() else {
        return Ok(moves);
    };
    Err(OpenError::Moves {
        file: database.with_file_name(MOVES_FILE),
        reason: format!(
            "`{queue}` was moved, which is not possible with `[store]`; write its engine into cleave.toml, then delete \
             this file"
        ),
    })
}

/// Returns the servers that have messages of moved queues. `database` is the file of the engine for one machine.
pub fn servers_of_moves(database: &Path) -> std::result::Result<Vec<String>, OpenError> {
    let records = MoveFile::read_records(&database.with_file_name(MOVES_FILE))?.into_values();
    let engines = records.flat_map(|record| [Some(record.to), (!record.is_complete).then_some(record.from)]);
    Ok(engines.filter_map(|engine| engine?.server()).collect())
}

impl Queues {
    /// Stores the messages of a queue in another engine from now on, and starts to copy the present ones. `to` is a value
    /// of the key `engine` in `cleave.toml`.
    pub async fn start_move(&self, queue: &QueueName, to: &str) -> std::result::Result<(), MoveError> {
        let refused = |reason: String| MoveError::Refused(format!("`{queue}` cannot move: {reason}"));
        if self.shared.engines.home().is_shared() {
            let reason = "the next home node would not know its engine; when the queue is empty, write the new one into \
                          the cleave.toml of all home nodes";
            return Err(refused(reason.to_owned()));
        }
        let to = EngineAddress::parse(to).map_err(|error| refused(error.reason))?;
        // One after the other, so that each sees the routes of the one before.
        let _starting = self.shared.starting_move.lock().await;
        let engines = &self.shared.engines;
        if engines.routes().old_route(queue).is_some() {
            return Err(refused(
                "it is still moving; wait until that is complete".to_owned(),
            ));
        }
        if let Some(subscription) = &self.options(queue).subscription {
            return Err(refused(format!(
                "it receives the topic `{}`, and all queues of a topic need the same engine",
                subscription.topic
            )));
        }
        let source = Arc::clone(engines.routes().of_queue(queue));
        let target = engines.connect(&to, self.settings()).await.map_err(refused)?;
        if Arc::ptr_eq(&source, &target) {
            return Err(refused("this engine already has it".to_owned()));
        }
        let started = self.prepare_move(queue, [&source, &target], to).await;
        if started.is_err() {
            engines.disconnect(&target).await;
            return started;
        }
        let before = engines.switch(queue, &target);
        tracing::info!(queue.name = %queue, "`{queue}` moves to another engine");
        self.spawn_move(queue, Some(before));
        Ok(())
    }

    /// Checks that the new engine suits a queue, gives it the pause of the old one, and records the move.
    async fn prepare_move(
        &self,
        queue: &QueueName,
        [source, target]: [&Arc<ConnectedEngine>; 2],
        to: EngineAddress,
    ) -> std::result::Result<(), MoveError> {
        let refused = |reason: String| MoveError::Refused(format!("`{queue}` cannot move: {reason}"));
        check_queue(self.settings(), queue, &target.guarantee())
            .map_err(|error| refused(error.to_string()))?;
        let old = source.watched(queue);
        let new = target.watched(queue);
        if let (Some(old), Some(new)) = (&old, &new)
            && old.calls != new.calls
        {
            let reason = "the other engine has a queue with this name for messages of the other kind, calls or plain ones";
            return Err(refused(reason.to_owned()));
        }
        let all = Selection::all(queue.clone());
        // The old engine may be lost. Then the clock is enough.
        let newest = source
            .call(|engine| engine.messages(&all, None, 1))
            .await
            .unwrap_or_default();
        let newest = newest.first().map_or(0, |stored| stored.message.id);
        let floor = id_floor(self.shared.clock.unix_ms()).max(newest);
        target.call(|engine| engine.raise_ids(floor)).await?;
        if let Some(old) = &old {
            self.pause_in(target, queue, old).await?;
        }
        let last = self.shared.moves.get(queue).await.filter(|last| last.is_complete);
        let record = MoveRecord {
            id: rand::random(),
            from: last.map_or_else(|| self.settings().engine(queue).clone(), |last| last.to),
            to,
            was_paused: old.is_some_and(|old| old.paused),
            copied: 0,
            is_complete: false,
            batch: Vec::new(),
        };
        let recorded = self.shared.moves.update(|records| {
            records.insert(queue.clone(), record);
        });
        recorded.await.map_err(|error| {
            refused(format!(
                "cannot write `{MOVES_FILE}` in the data directory: {error}"
            ))
        })
    }

    /// Returns the last move of a queue, or `None` if it never moved.
    pub async fn last_move(&self, queue: &QueueName) -> Option<QueueMove> {
        let record = self.shared.moves.get(queue).await?;
        let routes = self.shared.engines.routes();
        let mut remaining = Some(0);
        let mut problem = None;
        if let Some(old) = routes.old_route(queue) {
            problem = old.problem();
            let status = old.engine.call(|engine| engine.status()).await;
            remaining = status.ok().map(|status| status.get(queue).map_or(0, count_all));
        }
        Some(QueueMove {
            from: record.from.shown(),
            to: record.to.shown(),
            copied: record.copied,
            remaining,
            is_complete: record.is_complete,
            problem,
            setting: self.missing_setting(queue, &record),
        })
    }

    /// Continues the moves that the last stop of the node interrupted.
    pub(super) async fn continue_moves(&self) {
        for (queue, record) in self.shared.moves.all().await {
            if let Some(setting) = self.missing_setting(&queue, &record) {
                tracing::warn!(
                    queue.name = %queue,
                    "`{queue}` was moved, but cleave.toml names its former engine, which is ignored; write {setting}"
                );
            }
            if !record.is_complete {
                self.spawn_move(&queue, None);
            }
        }
    }

    /// Returns what to write into `cleave.toml`, unless it already names the engine of a moved queue.
    fn missing_setting(&self, queue: &QueueName, record: &MoveRecord) -> Option<String> {
        let is_named = self.settings().engine(queue).is_same(&record.to);
        (!is_named).then(|| {
            let section = section("queue", queue.as_str());
            let engine = record.to.shown();
            let hint = if engine.contains('…') { " with the password instead of `…`" } else { "" };
            format!("`engine = \"{engine}\"`{hint} under [{section}]")
        })
    }

    fn spawn_move(&self, queue: &QueueName, before: Option<Arc<Routes>>) {
        let task = self.clone().finish_move(queue.clone(), before);
        self.shared.engines.spawn("queue-move", task);
    }

    /// Copies the messages of a queue, and ends its move. `before` are the routes that no longer apply.
    async fn finish_move(self, queue: QueueName, before: Option<Arc<Routes>>) {
        if let Some(before) = before {
            before.wait_until_unused().await;
        }
        let routes = self.shared.engines.routes();
        let record = self.shared.moves.get(&queue).await;
        let Some((old, record)) = routes.old_route(&queue).cloned().zip(record) else {
            return;
        };
        let copier = Copier {
            old: Arc::clone(&old),
            target: Arc::clone(routes.of_queue(&queue)),
            records: Arc::clone(&self.shared.moves),
            clock: self.shared.clock.clone(),
            id: record.id,
            queue,
        };
        drop(routes);
        loop {
            match self.complete_move(&copier, record.was_paused).await {
                Ok(()) => break,
                Err(Error::Closed) => return,
                Err(error) => old.set_problem(Some(error.to_string())),
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        let queue = &copier.queue;
        // A starting move could otherwise choose the old engine while it is being closed.
        let _starting = self.shared.starting_move.lock().await;
        self.shared.engines.end_move(queue).await;
        tracing::info!(queue.name = %queue, "all messages of `{queue}` are in its new engine");
    }

    async fn complete_move(&self, copier: &Copier, was_paused: bool) -> Result<()> {
        copier.run().await?;
        // Other machines may still use the queue there.
        let source = &copier.old.engine;
        source
            .call(|engine| engine.pause(&copier.queue, was_paused))
            .await?;
        copier.complete().await
    }
}

/// Returns the number of messages in all states.
pub(super) fn count_all(status: &QueueStatus) -> u64 {
    status.ready + status.waiting + status.leased + status.dead
}

#[cfg(test)]
mod tests;
