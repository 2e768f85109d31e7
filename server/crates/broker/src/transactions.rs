//! `Transactions`: the running attempts of queues, and what their handlers have written and sent.
//!
//! These effects are kept in memory. If the attempt succeeds, they are stored together with the end of its message.
//! Otherwise they are discarded.
//!
//! - A call belongs to an attempt if it has the trace of the attempt and comes from its handler. A client can learn
//!   this trace, so the ingress does not continue it ([`Transactions::contains`]).
//! - Calls that arrive after an attempt was interrupted are refused, because they must not write on their own.
//!
//! Not here: the entries of other calls and how they are stored (`state`), and the delivery of messages (`queue`).

mod effects;
mod key_locks;

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use cleave_call::dispatch::Call;
use cleave_protocol::builtin::state::{Change, Entry};
use cleave_protocol::{HandlerName, TraceId};
use cleave_queue_engines::NewMessage;
use parking_lot::Mutex;

pub use effects::{Effects, EntryKey};

use key_locks::KeyLocks;

/// Maximum size of all keys, values and messages of an attempt.
const BYTES_MAX: usize = 16 << 20;
/// Maximum size of all running attempts together.
const TOTAL_BYTES_MAX: usize = 256 << 20;
/// Maximum number of keys and messages that an attempt changes, because storing them delays all other operations.
const CHANGES_MAX: usize = 1_000;
/// Number of interrupted attempts whose calls are still refused. They arrive within moments.
const INTERRUPTED_MAX: usize = 4_096;
/// Bit of versions that exist only within an attempt.
const PENDING_VERSION: u64 = 1 << 63;

/// Reason why an attempt cannot read, write or send.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The attempt has read, written and sent too much.
    #[error(
        "an attempt can read, write and send at most {} MiB; divide the work among several messages, or set \
         `transaction = false` for the queue",
        BYTES_MAX >> 20
    )]
    TooLarge,
    /// The attempt has changed too many keys and sent too many messages.
    #[error(
        "an attempt can change at most {CHANGES_MAX} keys and messages; divide the work among several messages, or set \
         `transaction = false` for the queue"
    )]
    TooManyChanges,
    /// All running attempts together hold too much.
    #[error("the running attempts of all queues hold {} MiB, the maximum", TOTAL_BYTES_MAX >> 20)]
    Busy,
    /// The attempt was interrupted, or its result is already being stored.
    #[error("the attempt has ended")]
    Ended,
}

/// All running attempts. Cloning is cheap.
#[derive(Debug, Clone, Default)]
pub struct Transactions {
    registry: Arc<Mutex<Registry>>,
    resources: Arc<Resources>,
}

#[derive(Debug, Default)]
struct Registry {
    transactions: HashMap<TraceId, Arc<Transaction>>,
    /// Those of interrupted attempts, oldest first.
    interrupted: VecDeque<TraceId>,
}

/// What all transactions share.
#[derive(Debug, Default)]
struct Resources {
    bytes: AtomicUsize,
    versions: AtomicU64,
    locks: Arc<KeyLocks>,
}

impl Transactions {
    /// Begins the transaction of an attempt. Without a handler, it is the one that the attempt calls.
    pub fn begin(&self, trace_id: TraceId, handler: Option<HandlerName>) -> OpenTransaction {
        let transaction = Arc::new(Transaction {
            trace_id,
            handler: handler.map_or_else(OnceLock::new, OnceLock::from),
            effects: Mutex::new(Some(Effects::new(&self.resources))),
            has_waited: AtomicBool::new(false),
            resources: Arc::clone(&self.resources),
        });
        let mut registry = self.registry.lock();
        registry.transactions.insert(trace_id, Arc::clone(&transaction));
        OpenTransaction {
            transaction,
            registry: Arc::clone(&self.registry),
        }
    }

    /// Returns true if this is the trace of a running or recently interrupted attempt.
    pub fn contains(&self, trace_id: TraceId) -> bool {
        self.registry.lock().transactions.contains_key(&trace_id)
    }

    /// Returns the transaction to which a call of a handler belongs.
    pub fn of_call(&self, call: &Call) -> Option<Arc<Transaction>> {
        let transaction = self
            .registry
            .lock()
            .transactions
            .get(&call.trace.trace_id)
            .cloned();
        transaction.filter(|transaction| transaction.includes(call))
    }
}

/// The transaction of a running attempt. If it is dropped before it has finished, the attempt was interrupted.
#[derive(Debug)]
pub struct OpenTransaction {
    transaction: Arc<Transaction>,
    registry: Arc<Mutex<Registry>>,
}

impl OpenTransaction {
    /// Ends the transaction of a successful attempt, and returns what is to be stored.
    pub fn finish(self) -> Effects {
        let trace_id = self.transaction.trace_id;
        self.registry.lock().transactions.remove(&trace_id);
        let effects = self.transaction.effects.lock().take();
        let mut effects = effects.expect("a transaction has its effects until it ends");
        effects.handler = self.transaction.handler.get().cloned();
        effects
    }

    #[cfg(test)]
    pub fn transaction(&self) -> &Transaction {
        &self.transaction
    }
}

impl Drop for OpenTransaction {
    fn drop(&mut self) {
        let trace_id = self.transaction.trace_id;
        // Dropped after the locks of this function are released.
        let _discarded = self.transaction.effects.lock().take();
        let mut registry = self.registry.lock();
        if !registry.transactions.contains_key(&trace_id) {
            return;
        }
        registry.interrupted.push_back(trace_id);
        if registry.interrupted.len() > INTERRUPTED_MAX
            && let Some(oldest) = registry.interrupted.pop_front()
        {
            registry.transactions.remove(&oldest);
        }
    }
}

/// What the handler of one attempt has read, written and sent so far.
#[derive(Debug)]
pub struct Transaction {
    trace_id: TraceId,
    handler: OnceLock<HandlerName>,
    /// `None` after the end.
    effects: Mutex<Option<Effects>>,
    /// True once the attempt has waited for a key.
    has_waited: AtomicBool,
    resources: Arc<Resources>,
}

impl Transaction {
    /// Returns true if the handler of the attempt makes the call.
    fn includes(&self, call: &Call) -> bool {
        match self.handler.get() {
            Some(handler) => *handler == call.caller,
            // Only the handler that the attempt has called is one hop away.
            None => call.hop == 1 && *self.handler.get_or_init(|| call.caller.clone()) == call.caller,
        }
    }

    /// Waits until no other attempt has a lock on the entry, and locks it until the end of this one. So attempts that
    /// change the same entry after reading it follow each other.
    ///
    /// Only the first lock is waited for, so that attempts never wait for each other in a circle. The others are
    /// checked when the attempt ends.
    pub async fn lock(&self, entry: &EntryKey) -> Result<(), Error> {
        let Some(handler) = self.handler.get() else {
            return Err(Error::Ended);
        };
        if self.with_effects(|effects| effects.has_lock(entry))? {
            return Ok(());
        }
        let locks = &self.resources.locks;
        let key = (handler.clone(), entry.clone());
        let lock = if self.has_waited.swap(true, Ordering::Relaxed) {
            locks.try_lock(key)
        } else {
            Some(locks.lock(key).await)
        };
        match lock {
            Some(lock) => self.with_effects(|effects| effects.add_lock(entry, lock)),
            None => Ok(()),
        }
    }

    /// Returns true if the handler has written the entry, so that its stored value does not matter.
    pub fn has_written(&self, entry: &EntryKey) -> Result<bool, Error> {
        self.with_effects(|effects| effects.written(entry).is_some())
    }

    /// Executes an operation on an entry. `stored` is the entry in the database, if it was read. `operate` receives the
    /// current entry and the version that a new value gets.
    pub fn access<T>(
        &self,
        entry: EntryKey,
        stored: Option<Option<Entry>>,
        operate: impl FnOnce(Option<&Entry>, u64) -> (T, Change),
    ) -> Result<T, Error> {
        let version = PENDING_VERSION | self.resources.versions.fetch_add(1, Ordering::Relaxed);
        self.with_effects(|effects| -> Result<T, Error> {
            let current = match effects.written(&entry) {
                Some(written) => written,
                None => stored.as_ref().and_then(Option::as_ref),
            };
            let (result, change) = operate(current, version);
            let read = stored.map(|stored| stored.map(|entry| entry.version));
            effects.record(entry, read, change, version)?;
            Ok(result)
        })?
    }

    /// Returns the keys that the handler has written in a bucket behind `after`, sorted. True means that the key
    /// exists.
    pub fn written_keys(&self, bucket: &str, after: &str) -> Result<Vec<(String, bool)>, Error> {
        self.with_effects(|effects| effects.written_keys(bucket, after))
    }

    /// Keeps a message until the attempt succeeds. Returns a temporary id, which is unique.
    pub fn send(&self, is_topic: bool, message: NewMessage) -> Result<String, Error> {
        self.with_effects(|effects| effects.send(self.trace_id, is_topic, message))?
    }

    fn with_effects<T>(&self, access: impl FnOnce(&mut Effects) -> T) -> Result<T, Error> {
        self.effects.lock().as_mut().map(access).ok_or(Error::Ended)
    }
}

#[cfg(test)]
mod tests;
