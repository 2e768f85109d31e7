//! `IdleInstances`: the idle instances of all handlers of a node, which give way when its engine is full.

use std::sync::Weak;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use wasmtime::PoolConcurrencyLimitError;

use super::DeployedHandlers;
use super::engine::EngineKind;

/// The time that a shared instance gets to end, which its own task does.
const RETIRE_PAUSE: Duration = Duration::from_millis(2);

#[derive(Clone)]
pub(super) struct IdleInstances(pub(super) Weak<ArcSwap<DeployedHandlers>>);

/// Returns true if an instance did not start because its engine has no capacity left.
pub(super) fn is_engine_full(error: &wasmtime::Error) -> bool {
    error.is::<PoolConcurrencyLimitError>()
}

impl IdleInstances {
    /// Drops half of the idle instances of the handler that has the most in an engine. Returns true if another start is
    /// worth a try.
    pub(super) async fn give_way(&self, engine: EngineKind, deadline: Instant) -> bool {
        let Some(handlers) = self.0.upgrade() else {
            return false;
        };
        let handlers = handlers.load_full();
        let canaries: Vec<_> = handlers
            .values()
            .filter_map(|stable| stable.role.canary())
            .collect();
        let versions = handlers
            .values()
            .chain(canaries.iter().map(|canary| &canary.deployed));

        // An instance of a composed file also has those of its other parts, in either engine.
        let candidates =
            versions.filter(|version| version.artifact.engine == engine || version.part.is_some());
        let idlest = candidates
            .map(|version| (version.idle_count(), version))
            .max_by_key(|(idle, _)| *idle);
        let Some((idle, version)) = idlest.filter(|(idle, _)| *idle > 0) else {
            return false;
        };

        let count = idle.div_ceil(2) as usize;
        match &version.shared {
            Some(shared) => shared.drop_surplus(count),
            None => version.pool.drop_surplus(count),
        }
        if version.shared.is_some() || engine == EngineKind::Concurrent {
            tokio::time::sleep(RETIRE_PAUSE).await;
        }
        Instant::now() < deadline
    }
}
