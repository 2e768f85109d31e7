//! Limits the home nodes that run at the same time to one for each core. Each may have ten children.

use std::num::NonZeroUsize;
use std::thread::available_parallelism;

use parking_lot::{Condvar, Mutex};

/// One test needs two slots.
const SLOTS_MIN: usize = 2;

static TAKEN: Mutex<usize> = Mutex::new(0);
static FREED: Condvar = Condvar::new();

/// Permission to run a home node, released when dropped.
#[derive(Debug)]
pub(crate) struct Slot(());

impl Slot {
    /// Waits for a free slot. Only one test may take two slots, because two such tests could wait for each other.
    pub(crate) fn take() -> Self {
        let slots = available_parallelism()
            .map_or(1, NonZeroUsize::get)
            .max(SLOTS_MIN);
        let mut taken = TAKEN.lock();
        while *taken == slots {
            FREED.wait(&mut taken);
        }
        *taken += 1;
        Self(())
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        *TAKEN.lock() -= 1;
        FREED.notify_one();
    }
}
