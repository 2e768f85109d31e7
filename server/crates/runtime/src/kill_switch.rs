//! `KillSwitch`: ends all instances of one version of a handler at once, as a crash of its process would.
//!
//! A guest that runs notices it at the next tick, and one that waits when `Executor::wake_waiting_guests` wakes it. So
//! the switch costs nothing until it is used.

use std::sync::atomic::{AtomicBool, Ordering};

use cleave_common::shutdown::Tasks;
use tokio_util::sync::{CancellationToken, WaitForCancellationFuture};

/// The kill switch of one version of a handler.
#[derive(Debug)]
pub(super) struct KillSwitch {
    is_killed: AtomicBool,
    /// Cancelled by the switch, and when the node stops.
    stopping: CancellationToken,
}

impl KillSwitch {
    pub(super) fn new(tasks: &Tasks) -> Self {
        Self {
            is_killed: AtomicBool::new(false),
            stopping: tasks.token().child_token(),
        }
    }

    pub(super) fn kill(&self) {
        self.is_killed.store(true, Ordering::Release);
        self.stopping.cancel();
    }

    pub(super) fn is_killed(&self) -> bool {
        self.is_killed.load(Ordering::Acquire)
    }

    /// Resolves when the switch is used or the node stops.
    pub(super) fn stopped(&self) -> WaitForCancellationFuture<'_> {
        self.stopping.cancelled()
    }
}
