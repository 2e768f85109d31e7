//! Moves queues between engines while they are in use.
//!
//! - `start` compares the ids of the stores, and `check` the sizes. A move to the source of a running one reverses that.
//! - New messages go to the new engine at once. Those with an order key follow when the old engine has no earlier ones
//!   left, so their order holds.
//! - `copier` brings the old messages. No message is lost or doubled, even if the node is killed meanwhile.
//! - `lost_store` stops the move if the new engine loses its data.
//! - `holders` applies the commands of an operator to both engines.
//! - The node remembers the move, so that the next start uses the new engine and continues to copy. The record is deleted
//!   when `cleave.toml` names the new engine.

mod addresses;
mod batch;
mod check;
mod copier;
mod holders;
mod leftovers;
mod lost_store;
mod pages;
mod passwords;
mod record;
mod reversal;
mod sections;
mod start;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cleave_protocol::QueueName;
use cleave_protocol::api::queues::QueueMove;
use cleave_protocol::format::shell_word;
use cleave_queue_engines::{Error, QueueStatus, Result};

use super::Queues;
use super::engine_address::EngineAddress;
use super::engines::{MoveProblem, OpenError, Routes};
use super::settings::section;

pub use holders::Action;

pub(super) use addresses::read_moves;
pub(super) use passwords::PASSWORDS;
pub(super) use record::{MOVES, MOVES_FILE, MoveFile, MoveRecord};

use copier::Copier;

/// Time for the answer of an engine that a queue is leaving, perhaps because it is lost.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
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

/// The last move of a queue, as a data directory has recorded it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredMove {
    pub from: EngineAddress,
    pub to: EngineAddress,
    pub is_complete: bool,
    /// Distinguishes moves between the same engines.
    batch_id: u64,
}

/// Reads the moves of a data directory, whose node may be running.
pub fn stored_moves(data: &Path) -> std::result::Result<BTreeMap<QueueName, StoredMove>, OpenError> {
    let to_move = |record: MoveRecord| StoredMove {
        from: record.from,
        to: record.to,
        is_complete: record.is_complete,
        batch_id: record.id,
    };
    let records = MOVES.read(data)?.unwrap_or_default().into_iter();
    Ok(records.map(|(queue, record)| (queue, to_move(record))).collect())
}

/// Notes in an unpacked backup that its moves may have gone on since.
pub fn mark_restored(unpacked: &Path) -> std::result::Result<(), OpenError> {
    // No node starts with a damaged file.
    let Ok(Some(mut records)) = MOVES.read(unpacked) else {
        return Ok(());
    };

    for record in records.values_mut() {
        record.is_restored = record.sending.as_ref().is_some_and(|ids| !ids.is_empty());
    }
    if records.values().any(|record| record.is_restored) {
        MOVES.write(unpacked, &records)?;
    }
    Ok(())
}

impl Queues {
    /// Returns the last move of a queue, or `None` if it never moved.
    pub async fn last_move(&self, queue: &QueueName) -> Option<QueueMove> {
        let record = self.shared.moves.get(queue).await?;
        let routes = self.shared.engines.routes();
        let mut remaining = Some(0);
        let mut problem = None;
        if let Some(old) = routes.old_route(queue) {
            problem = old.problem();
            let status = try_ask(old.engine.call(|engine| engine.status())).await;
            remaining = status.map(|status| status.get(queue).map_or(0, count_all));
        }
        Some(QueueMove {
            from: record.from.shown(),
            to: record.to.shown(),
            copied: record.copied,
            remaining,
            is_complete: record.is_complete,
            is_target_lost: problem.as_ref().is_some_and(|problem| problem.is_target_lost),
            problem: problem.map(|problem| problem.reason),
            setting: self.missing_setting(queue, &record),
        })
    }

    /// Returns the queues whose move makes no progress, with the reason and the remedy.
    pub(super) async fn stuck_moves(&self, routes: &Routes) -> Vec<(QueueName, String)> {
        let mut stuck = Vec::new();
        for queue in routes.moving() {
            if let Some(old) = routes.old_route(queue)
                && let Some(MoveProblem { reason: problem, .. }) = old.problem()
                && let Some(record) = self.shared.moves.get(queue).await
            {
                let effect = if record.sections.hold_target() {
                    ", and no messages are processed"
                } else {
                    ""
                };
                let remedy = if old.engine.problem().is_some() {
                    format!(
                        "to give up the messages in the former engine, stop Cleave, delete the queue's entry in \
                         `{MOVES_FILE}`, and write the new engine into cleave.toml"
                    )
                } else {
                    let from = shell_word(&record.from.shown());
                    format!("to reverse it, run `cleave queue move {queue} --to {from}`")
                };
                let text = format!(
                    "its move to {} is stuck{effect}: {problem}; {remedy}",
                    record.to.shown()
                );
                stuck.push((queue.clone(), text));
            }
        }
        stuck.sort();
        stuck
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
                self.spawn_move(&queue, None).await;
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

    /// Returns the copier of a queue that is moving.
    fn copier(&self, routes: &Routes, queue: &QueueName) -> Option<Copier> {
        Some(Copier {
            old: Arc::clone(routes.old_route(queue)?),
            queue: queue.clone(),
            target: Arc::clone(routes.of_queue(queue)),
            records: Arc::clone(&self.shared.moves),
            clock: self.shared.clock.clone(),
        })
    }

    /// Starts to copy the messages of a queue. `before` are the routes that no longer apply.
    async fn spawn_move(&self, queue: &QueueName, before: Option<Arc<Routes>>) {
        let Some(copier) = self.copier(&self.shared.engines.routes(), queue) else {
            return;
        };
        // A reversal must also wait for the senders that still have those routes.
        let turn = copier.old.turn().await;
        let queues = self.clone();
        self.shared.engines.spawn("queue-move", async move {
            if let Some(before) = before {
                before.wait_until_unused().await;
            }
            drop(turn);

            loop {
                match queues.finish_move(&copier).await {
                    Ok(()) | Err(Error::Closed) => return,
                    Err(_) if copier.old.has_ended() => return,
                    Err(error) => copier.old.set_problem(Some(MoveProblem {
                        reason: error.to_string(),
                        is_target_lost: lost_store::is_target_lost(&error),
                    })),
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
        });
    }

    /// Copies the messages of a queue, and ends its move.
    async fn finish_move(&self, copier: &Copier) -> Result<()> {
        copier.run().await?;

        // A starting move could otherwise choose the old engine while it is being closed.
        let _starting = self.shared.starting_move.lock().await;
        let _turn = copier.old.turn().await?;
        let queue = &copier.queue;
        copier.check_target().await?;

        // Other machines may still use the queue there.
        let was_paused = copier.record().await?.was_paused;
        copier
            .old
            .engine
            .call(|engine| engine.pause(queue, was_paused))
            .await?;
        let source = copier.old.engine.call(|engine| engine.store_id()).await?;
        let used = &self.shared.used_servers;
        used.update(&source, |queues| queues.retain(|known| known != queue))
            .await;
        copier.update_record(|record| record.is_complete = true).await?;

        copier.old.end();
        self.shared.engines.end_move(queue).await;
        tracing::info!(queue.name = %queue, "all messages of `{queue}` are in its new engine");
        Ok(())
    }
}

/// Returns the answer of an engine without which a move can start.
async fn try_ask<T>(question: impl Future<Output = Result<T>>) -> Option<T> {
    tokio::time::timeout(ANSWER_TIMEOUT, question).await.ok()?.ok()
}

/// Returns the number of messages in all states.
pub(super) fn count_all(status: &QueueStatus) -> u64 {
    status.ready + status.waiting + status.leased + status.dead
}

#[cfg(test)]
mod tests;
