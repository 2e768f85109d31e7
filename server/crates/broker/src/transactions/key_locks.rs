//! `KeyLocks`: gives each entry to one attempt at a time, in the order of their requests.

use std::collections::HashMap;
use std::sync::Arc;

use cleave_protocol::HandlerName;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::EntryKey;

/// An entry and the handler that owns it.
type LockKey = (HandlerName, EntryKey);

/// The locked entries of all handlers.
#[derive(Debug, Default)]
pub(super) struct KeyLocks {
    /// Semaphores with one permit. Each exists while somebody holds it or waits for it.
    semaphores: Mutex<HashMap<LockKey, Arc<Semaphore>>>,
}

/// The lock of an entry, released when it is dropped.
#[derive(Debug)]
pub(super) struct KeyLock {
    locks: Arc<KeyLocks>,
    key: LockKey,
    /// `None` while waiting for it.
    permit: Option<OwnedSemaphorePermit>,
}

impl KeyLocks {
    /// Waits for the lock of an entry.
    pub(super) async fn lock(self: &Arc<Self>, key: LockKey) -> KeyLock {
        let semaphore = Arc::clone(semaphore_of(&mut self.semaphores.lock(), &key));
        // Created first, so that it cleans up if this future is dropped.
        let mut lock = KeyLock {
            locks: Arc::clone(self),
            key,
            permit: None,
        };
        let permit = semaphore.acquire_owned().await;
        lock.permit = Some(permit.expect("the semaphore is never closed"));
        lock
    }

    /// Returns the lock of an entry if it is free.
    pub(super) fn try_lock(self: &Arc<Self>, key: LockKey) -> Option<KeyLock> {
        let mut semaphores = self.semaphores.lock();
        let semaphore = Arc::clone(semaphore_of(&mut semaphores, &key));
        let permit = semaphore.try_acquire_owned().ok()?;
        Some(KeyLock {
            locks: Arc::clone(self),
            key,
            permit: Some(permit),
        })
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.semaphores.lock().is_empty()
    }
}

fn semaphore_of<'s>(
    semaphores: &'s mut HashMap<LockKey, Arc<Semaphore>>,
    key: &LockKey,
) -> &'s Arc<Semaphore> {
    let semaphore = semaphores.entry(key.clone());
    semaphore.or_insert_with(|| Arc::new(Semaphore::new(1)))
}

impl Drop for KeyLock {
    fn drop(&mut self) {
        let mut semaphores = self.locks.semaphores.lock();
        // The permit refers to the semaphore, as does everybody who waits for it.
        self.permit = None;
        let semaphore = semaphores.get(&self.key);
        if semaphore.is_some_and(|semaphore| Arc::strong_count(semaphore) == 1) {
            semaphores.remove(&self.key);
        }
    }
}
