//! `PrewarmTarget`: the number of idle instances that a handler keeps ready before calls need them.
//!
//! It is the setting `warm` plus the number of cold starts in the last maintenance interval. Instances for a growing
//! load thus exist before the next calls arrive. A call never creates such instances; it only notifies the maintenance
//! task that one was removed. A node prewarms at most [`PREWARMED_MAX`] instances.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use cleave_protocol::control::Limits;
use tokio::sync::Notify;

/// The number of idle instances of all handlers of a node, up to which more are prewarmed. Without this limit, a
/// thousand unused handlers would fill the engine's pool.
pub(super) const PREWARMED_MAX: u64 = 64;
/// The maximum number of additional instances for recent cold starts.
const DEMAND_MAX: usize = 16;

/// The prewarm target of one pool.
#[derive(Debug)]
pub(super) struct PrewarmTarget {
    min_idle: usize,
    demand: AtomicUsize,
    /// True if an instance did not start since the last update.
    failed: AtomicBool,
    prewarm_needed: Arc<Notify>,
}

impl PrewarmTarget {
    pub(super) fn new(limits: Limits, prewarm_needed: Arc<Notify>) -> Self {
        Self {
            min_idle: limits.warm.min(limits.instances_max) as usize,
            demand: AtomicUsize::new(0),
            failed: AtomicBool::new(false),
            prewarm_needed,
        }
    }

    /// Returns the number of instances that are kept even if they are idle for long.
    pub(super) fn min_idle(&self) -> usize {
        self.min_idle
    }

    /// Returns the wanted number of idle instances.
    pub(super) fn target_idle(&self) -> usize {
        if self.min_idle == 0 || self.failed.load(Ordering::Relaxed) {
            return 0;
        }
        self.min_idle + self.demand.load(Ordering::Relaxed)
    }

    /// Returns true if there are fewer than the wanted number of idle instances.
    pub(super) fn should_prewarm(&self, free: usize) -> bool {
        free < self.target_idle()
    }

    /// Sets the demand to the number of cold starts since the last update.
    pub(super) fn update_demand(&self, cold: u32) {
        self.failed.store(false, Ordering::Relaxed);
        self.demand
            .store((cold as usize).min(DEMAND_MAX), Ordering::Relaxed);
    }

    /// Records that an instance did not start. Prewarming stops until the next update.
    pub(super) fn mark_failed(&self) {
        self.failed.store(true, Ordering::Relaxed);
    }

    /// Notifies the maintenance task that an instance was removed from the idle ones.
    pub(super) fn notify_removed(&self) {
        if self.min_idle > 0 {
            self.prewarm_needed.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prewarms_for_recent_demand() {
        let limits = Limits {
            warm: 2,
            ..Limits::default()
        };
        let target = PrewarmTarget::new(limits, Arc::default());
        assert!(target.should_prewarm(1) && !target.should_prewarm(2));
        target.update_demand(3);
        assert!(target.should_prewarm(4) && !target.should_prewarm(5));
        target.update_demand(1_000);
        assert!(!target.should_prewarm(2 + DEMAND_MAX));
        target.mark_failed();
        assert!(!target.should_prewarm(0));
        target.update_demand(0);
        assert!(target.should_prewarm(1) && !target.should_prewarm(2));
        let none = Limits { warm: 0, ..limits };
        let target = PrewarmTarget::new(none, Arc::default());
        target.update_demand(9);
        assert!(!target.should_prewarm(0));
    }
}
