//! `FakeHost`: the capabilities of a participant for native tests.

use std::cell::Cell;

use sdk::fake::{Counting, Lines, Memory, Messages, Named};
use sdk::{
    Clock, KeyPage, KeyValue, Level, Log, Message, MessageOptions, Names, Queue, QueueError, Random,
    StoreError, SwapError,
};

use crate::participant::{BUCKET, KEY};

/// State, timer and name of one participant.
pub struct FakeHost {
    store: Memory,
    pub messages: Messages,
    random: Counting,
    now_ms: Cell<u64>,
    names: Named,
    /// Lines of the journal.
    pub journal: Lines,
    /// Number of further writes of the state that fail, as if another call had come first.
    pub conflicts: Cell<usize>,
    /// Number of sent messages that [`Self::take_mail`] has considered.
    taken: Cell<usize>,
}

impl FakeHost {
    /// Creates the capabilities of the handler `name`.
    pub fn new(name: &str) -> Self {
        Self {
            store: Memory::default(),
            messages: Messages::default(),
            random: Counting::default(),
            now_ms: Cell::default(),
            names: Named::new(name),
            journal: Lines::default(),
            conflicts: Cell::default(),
            taken: Cell::default(),
        }
    }

    /// Waits until the timer has ended, and returns its message.
    pub fn timer(&self) -> Message {
        let own = self.own_name();
        let mut sent = self.messages.all().into_iter();
        let sent = sent.rfind(|message| message.destination == own);
        let delay_ms = sent.as_ref().and_then(|message| message.options.delay_ms);
        self.now_ms.set(self.now_ms.get() + delay_ms.unwrap_or_default());
        Message {
            queue: own,
            body: sent.map(|message| message.body).unwrap_or_default(),
            attempt: 1,
            ..Message::default()
        }
    }

    /// Returns the messages that were sent to inboxes since the last call.
    pub fn take_mail(&self) -> Vec<Message> {
        let sent = self.messages.all();
        let first = self.taken.replace(sent.len());
        let own = self.own_name();
        let mail = sent
            .into_iter()
            .skip(first)
            .filter(|message| message.destination != own);
        mail.map(|message| Message {
            queue: message.destination,
            sender: own.clone(),
            body: message.body,
            attempt: 1,
            sent_ms: self.now_ms.get(),
            ..Message::default()
        })
        .collect()
    }
}

impl KeyValue for FakeHost {
    type Cas = <Memory as KeyValue>::Cas;

    fn get(&self, bucket: &str, key: &str) -> Result<Option<Vec<u8>>, StoreError> {
        self.store.get(bucket, key)
    }

    fn set(&self, bucket: &str, key: &str, value: &[u8]) -> Result<(), StoreError> {
        self.store.set(bucket, key, value)
    }

    fn delete(&self, bucket: &str, key: &str) -> Result<(), StoreError> {
        self.store.delete(bucket, key)
    }

    fn exists(&self, bucket: &str, key: &str) -> Result<bool, StoreError> {
        self.store.exists(bucket, key)
    }

    fn list_keys(&self, bucket: &str, cursor: Option<String>) -> Result<KeyPage, StoreError> {
        self.store.list_keys(bucket, cursor)
    }

    fn increment(&self, bucket: &str, key: &str, delta: i64) -> Result<i64, StoreError> {
        self.store.increment(bucket, key, delta)
    }

    fn read_to_swap(&self, bucket: &str, key: &str) -> Result<(Option<Vec<u8>>, Self::Cas), StoreError> {
        self.store.read_to_swap(bucket, key)
    }

    fn swap(&self, cas: Self::Cas, value: &[u8]) -> Result<(), SwapError<Self::Cas>> {
        if let Some(rest) = self.conflicts.get().checked_sub(1) {
            self.conflicts.set(rest);
            let current = self.store.get(BUCKET, KEY).map_err(SwapError::Store)?;
            return Err(SwapError::Conflict(current, cas));
        }
        self.store.swap(cas, value)
    }
}

impl Queue for FakeHost {
    fn enqueue(&self, queue: &str, body: &[u8], options: &MessageOptions) -> Result<String, QueueError> {
        self.messages.enqueue(queue, body, options)
    }

    fn publish(&self, topic: &str, body: &[u8], options: &MessageOptions) -> Result<String, QueueError> {
        self.messages.publish(topic, body, options)
    }
}

impl Log for FakeHost {
    fn log(&self, level: Level, message: &str) {
        self.journal.log(level, message);
    }
}

impl Random for FakeHost {
    fn random_bytes(&self, count: usize) -> Vec<u8> {
        self.random.random_bytes(count)
    }
}

impl Clock for FakeHost {
    fn now_seconds(&self) -> u64 {
        self.now_ms.get() / 1_000
    }

    fn now_ms(&self) -> u64 {
        self.now_ms.get()
    }
}

impl Names for FakeHost {
    fn own_name(&self) -> String {
        self.names.own_name()
    }

    fn to(&self, handler: &str) -> &Self {
        self.names.to(handler);
        self
    }
}
