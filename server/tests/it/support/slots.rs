//! Limits the number of home nodes that run at the same time. Each may have ten children, and all share two cores.

use parking_lot::{Condvar, Mutex};

const HOMES_MAX: usize = 2;

static TAKEN: Mutex<usize> = Mutex::new(0);
static FREED: Condvar = Condvar::new();

/// Permission to run a home node, released when dropped.
#[derive(Debug)]
pub(crate) struct Slot(());

impl Slot {
    /// Waits for a free slot. Only one test may take two slots, because two such tests could wait for each other.
    pub(crate) fn take() -> Self {
        let mut taken = TAKEN.lock();
        while *taken == HOMES_MAX {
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
