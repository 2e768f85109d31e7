//! Starts or reverses a move: identifies the stores, checks the target, records the move and changes the routes.

use std::sync::Arc;

use cleave_protocol::QueueName;
use cleave_queue_engines::{Error, StoreId, WatchedQueue, id_floor};
use tokio::sync::oneshot;

use super::addresses::configured;
use super::check::find_obstacle;
use super::copier::{Copier, newest_id};
use super::record::MoveRecord;
use super::{MoveError, try_ask};
use crate::queue::Queues;
use crate::queue::engine_address::EngineAddress;
use crate::queue::engines::{ConnectedEngine, Routes, check_queue};

/// The engine that an operator has named.
struct Target<'a> {
    engine: &'a Arc<ConnectedEngine>,
    address: EngineAddress,
    store: StoreId,
}

fn refused(queue: &QueueName, reason: impl std::fmt::Display) -> MoveError {
    MoveError::Refused(format!("`{queue}` cannot move: {reason}"))
}

impl Queues {
    /// Stores the messages of a queue in another engine from now on, and starts to copy the present ones. `to` is a value
    /// of the key `engine` in `cleave.toml`. The engine that the queue is leaving reverses its move.
    pub async fn start_move(&self, queue: &QueueName, to: &str) -> Result<(), MoveError> {
        if self.shared.engines.home().is_shared() {
            let reason = "the next home node would not know its engine; when the queue is empty, write the new one into \
                          the cleave.toml of all home nodes";
            return Err(refused(queue, reason));
        }
        let to = EngineAddress::parse(to).map_err(|error| refused(queue, error.reason))?;
        if let Some(subscription) = &self.options(queue).subscription {
            let topic = &subscription.topic;
            let reason =
                format!("it receives the topic `{topic}`, and all queues of a topic need the same engine");
            return Err(refused(queue, reason));
        }
        self.spawn_start(queue.clone(), to)
            .await
            .map_err(|_| Error::Closed)?
    }

    /// Uses a task, because a client that leaves must not stop it between the record and the routes.
    fn spawn_start(&self, queue: QueueName, to: EngineAddress) -> oneshot::Receiver<Result<(), MoveError>> {
        let (answer, started) = oneshot::channel();
        let queues = self.clone();
        self.shared.engines.spawn("queue-move-start", async move {
            let _ = answer.send(queues.start(&queue, to).await);
        });
        started
    }

    async fn start(&self, queue: &QueueName, to: EngineAddress) -> Result<(), MoveError> {
        // Before the lock, so that a server that does not answer holds up no other move.
        let engines = &self.shared.engines;
        let routes = Arc::downgrade(&engines.routes());
        let connected = engines.connect(&to, self.settings()).await;
        let mut engine = connected.map_err(|reason| refused(queue, reason))?;

        // One after the other, so that each sees the routes of the one before. These may have an engine at this address.
        let _starting = self.shared.starting_move.lock().await;
        if routes.as_ptr() != Arc::as_ptr(&engines.routes()) {
            engines.disconnect(&engine).await;
            let connected = engines.connect(&to, self.settings()).await;
            engine = connected.map_err(|reason| refused(queue, reason))?;
        }

        let switched = self.switch(queue, &engine, to).await;
        engines.disconnect(&engine).await;
        self.spawn_move(queue, Some(switched?)).await;
        Ok(())
    }

    /// Gives a queue to an engine. Returns the routes before.
    async fn switch(
        &self,
        queue: &QueueName,
        engine: &Arc<ConnectedEngine>,
        to: EngineAddress,
    ) -> Result<Arc<Routes>, MoveError> {
        // The engine may have been connected with another password, and only that one has been tried.
        let records = self.shared.moves.all().await;
        let mut known = configured(self.settings(), queue);
        known.push(&to);
        known.extend(records.values().flat_map(|record| [&record.to, &record.from]));
        let in_use = known.into_iter().find(|address| engine.has_address(address));
        let target = Target {
            engine,
            address: in_use.cloned().unwrap_or(to),
            store: engine.call(|engine| engine.store_id()).await?,
        };
        let source = self.connected(queue);
        let source_store = try_ask(source.call(|engine| engine.store_id())).await;
        if Arc::ptr_eq(&source, engine) || source_store.as_ref() == Some(&target.store) {
            let reason = "this engine already has it, or is a copy of the one that has it; to change the address, a \
                          password or a limit, write the URL into cleave.toml and restart Cleave";
            return Err(refused(queue, reason));
        }

        let running = self.copier(&self.shared.engines.routes(), queue);
        if let Some(copier) = running {
            return self.reverse(&copier, target).await;
        }
        self.check_move(queue, [&source, engine]).await?;
        self.prepare_move(queue, &source, source_store, target).await?;
        tracing::info!(queue.name = %queue, "`{queue}` moves to another engine");
        Ok(self.shared.engines.switch(queue, engine))
    }

    /// Fails unless the target suits the queue and has room for it.
    async fn check_move(
        &self,
        queue: &QueueName,
        [source, target]: [&ConnectedEngine; 2],
    ) -> Result<(), MoveError> {
        check_queue(self.settings(), queue, &target.guarantee()).map_err(|error| refused(queue, error))?;
        if let (Some(old), Some(new)) = (source.watched(queue), target.watched(queue))
            && old.calls != new.calls
        {
            let reason = "the other engine has a queue with this name for messages of the other kind, calls or plain ones";
            return Err(refused(queue, reason));
        }
        let obstacle = find_obstacle(queue, [source, target], self.options(queue).messages_max).await?;
        obstacle.map_or(Ok(()), |reason| Err(refused(queue, reason)))
    }

    /// Gives the target the ids and the pause of the source, and records the move.
    async fn prepare_move(
        &self,
        queue: &QueueName,
        source: &ConnectedEngine,
        source_store: Option<StoreId>,
        target: Target<'_>,
    ) -> Result<(), MoveError> {
        // The old engine may be lost. Then the clock is enough.
        let newest = try_ask(newest_id(source, queue)).await.unwrap_or(0);
        let floor = id_floor(self.shared.clock.unix_ms()).max(newest);
        target.engine.call(|engine| engine.raise_ids(floor)).await?;
        let old = self.watched(queue);
        if let Some(old) = &old {
            self.pause_in(target.engine, queue, old).await?;
        }

        let last = self.shared.moves.get(queue).await;
        let from = last.map_or_else(|| self.settings().engine(queue).clone(), |last| last.to);
        let record = MoveRecord {
            from_store: source_store,
            to_store: Some(target.store),
            was_paused: old.is_some_and(|old| old.paused),
            ..MoveRecord::new(from, target.address)
        };
        let recorded = self.shared.moves.update(|records| {
            records.insert(queue.clone(), record);
        });
        recorded.await.map_err(|error| refused(queue, error.to_string()))
    }

    /// Reverses a running move if `target` is its source. Returns the routes before.
    async fn reverse(&self, copier: &Copier, target: Target<'_>) -> Result<Arc<Routes>, MoveError> {
        let queue = &copier.queue;
        let source = &copier.old.engine;
        let is_source = Arc::ptr_eq(source, target.engine)
            || try_ask(source.call(|engine| engine.store_id())).await == Some(target.store);
        if !is_source {
            let from = copier.record().await?.from.shown();
            let reason =
                format!("it is still moving; wait until that is complete, or move it back to `{from}` first");
            return Err(refused(queue, reason));
        }

        let _turn = copier.old.turn().await?;
        // A paused engine that fills up would never drain.
        if copier.source_has_keys().await?
            && let Some(reason) =
                find_obstacle(queue, [&copier.target, source], self.options(queue).messages_max).await?
        {
            return Err(refused(queue, reason));
        }

        // The source may have no such queue yet, and could then not keep its pause.
        if let Some(known) = copier.watched().or_else(|| self.declared(queue)) {
            self.pause_in(
                source,
                queue,
                &WatchedQueue {
                    paused: true,
                    ..known
                },
            )
            .await?;
        }
        copier.reverse().await?;
        tracing::info!(queue.name = %queue, "`{queue}` moves back to its former engine");
        Ok(self.shared.engines.switch(queue, source))
    }
}
