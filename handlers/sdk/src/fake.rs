//! Fake capabilities for native tests of business code.
//!
//! A test combines them in a struct and implements the traits by delegation.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::consumer::{Consumer, Message};
use crate::keyvalue::{KeyPage, KeyValue, StoreError, SwapError};
use crate::log::{Level, Log};
use crate::names::Names;
use crate::queue::{MessageOptions, Queue, QueueError};
use crate::random::Random;
use crate::time::Clock;
use crate::websocket::{self, Connections, SendError};

/// Collects log lines in the form `level message`.
#[derive(Default)]
pub struct Lines(RefCell<Vec<String>>);

impl Lines {
    /// Returns all lines so far.
    pub fn all(&self) -> Vec<String> {
        self.0.borrow().clone()
    }
}

impl Log for Lines {
    fn log(&self, level: Level, message: &str) {
        let level = match level {
            Level::Trace => "trace",
            Level::Debug => "debug",
            Level::Info => "info",
            Level::Warn => "warn",
            Level::Error => "error",
            Level::Critical => "critical",
        };
        self.0.borrow_mut().push(format!("{level} {message}"));
    }
}

/// Deterministic random source: the bytes 0, 1, 2 and so on, across calls.
#[derive(Default)]
pub struct Counting(Cell<u8>);

impl Random for Counting {
    fn random_bytes(&self, count: usize) -> Vec<u8> {
        let next = || self.0.replace(self.0.get().wrapping_add(1));
        std::iter::repeat_with(next).take(count).collect()
    }
}

/// A fixed clock, in seconds since the Unix epoch.
pub struct Stopped(pub u64);

impl Clock for Stopped {
    fn now_seconds(&self) -> u64 {
        self.0
    }
}

/// A handler's name. Remembers the handler that it selects for its next call, so that a test can make the call.
#[derive(Default)]
pub struct Named {
    name: String,
    callee: RefCell<Option<String>>,
}

impl Named {
    /// Creates the names for a handler that is deployed as `name`.
    pub fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            callee: RefCell::default(),
        }
    }

    /// Returns the selected handler, and ends the selection.
    pub fn take_callee(&self) -> Option<String> {
        self.callee.take()
    }
}

impl Names for Named {
    fn own_name(&self) -> String {
        self.name.clone()
    }

    fn to(&self, handler: &str) -> &Self {
        *self.callee.borrow_mut() = Some(handler.to_owned());
        self
    }
}

type BucketKey = (String, String);

/// In-memory key-value store. Can simulate a concurrent write between a read and its swap.
#[derive(Default)]
pub struct Memory {
    values: RefCell<BTreeMap<BucketKey, (u64, Vec<u8>)>>,
    version: Cell<u64>,
    pending_writes: RefCell<VecDeque<(BucketKey, Vec<u8>)>>,
}

impl Memory {
    /// Schedules a concurrent write just before the next swap.
    pub fn write_before_next_swap(&self, bucket: &str, key: &str, value: &[u8]) {
        self.pending_writes
            .borrow_mut()
            .push_back((bucket_key(bucket, key), value.to_vec()));
    }

    fn write(&self, entry_key: BucketKey, value: &[u8]) {
        self.version.set(self.version.get() + 1);
        self.values
            .borrow_mut()
            .insert(entry_key, (self.version.get(), value.to_vec()));
    }

    fn read(&self, entry_key: &BucketKey) -> (Option<Vec<u8>>, u64) {
        match self.values.borrow().get(entry_key) {
            Some((version, value)) => (Some(value.clone()), *version),
            None => (None, 0),
        }
    }
}

fn bucket_key(bucket: &str, key: &str) -> BucketKey {
    (bucket.to_owned(), key.to_owned())
}

impl KeyValue for Memory {
    type Cas = (BucketKey, u64);

    fn get(&self, bucket: &str, key: &str) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.read(&bucket_key(bucket, key)).0)
    }

    fn set(&self, bucket: &str, key: &str, value: &[u8]) -> Result<(), StoreError> {
        self.write(bucket_key(bucket, key), value);
        Ok(())
    }

    fn delete(&self, bucket: &str, key: &str) -> Result<(), StoreError> {
        self.values.borrow_mut().remove(&bucket_key(bucket, key));
        Ok(())
    }

    fn exists(&self, bucket: &str, key: &str) -> Result<bool, StoreError> {
        Ok(self.read(&bucket_key(bucket, key)).0.is_some())
    }

    fn list_keys(&self, bucket: &str, _cursor: Option<String>) -> Result<KeyPage, StoreError> {
        let values = self.values.borrow();
        let keys = values
            .keys()
            .filter(|entry_key| entry_key.0 == bucket)
            .map(|entry_key| entry_key.1.clone())
            .collect();
        Ok(KeyPage { keys, cursor: None })
    }

    fn increment(&self, bucket: &str, key: &str, delta: i64) -> Result<i64, StoreError> {
        let old = self.get(bucket, key)?.unwrap_or_else(|| b"0".to_vec());
        let number = String::from_utf8(old)
            .ok()
            .and_then(|text| text.parse::<i64>().ok());
        let sum = number.ok_or_else(|| StoreError::Other(format!("`{key}` is not a number")))? + delta;
        self.write(bucket_key(bucket, key), sum.to_string().as_bytes());
        Ok(sum)
    }

    fn read_to_swap(&self, bucket: &str, key: &str) -> Result<(Option<Vec<u8>>, Self::Cas), StoreError> {
        let entry_key = bucket_key(bucket, key);
        let (value, version) = self.read(&entry_key);
        Ok((value, (entry_key, version)))
    }

    fn swap(&self, (entry_key, version): Self::Cas, value: &[u8]) -> Result<(), SwapError<Self::Cas>> {
        if let Some((entry_key, value)) = self.pending_writes.borrow_mut().pop_front() {
            self.write(entry_key, &value);
        }
        let (current, now) = self.read(&entry_key);
        if now != version {
            return Err(SwapError::Conflict(current, (entry_key, now)));
        }
        self.write(entry_key, value);
        Ok(())
    }
}

/// Collects sent messages, and delivers them to a consumer.
///
/// Dedupe keys are remembered forever. Delays, priorities and order keys have no effect.
#[derive(Default)]
pub struct Messages(RefCell<Vec<SentMessage>>);

/// A message that business code has sent.
#[derive(Clone, Debug, PartialEq)]
pub struct SentMessage {
    /// Queue or topic.
    pub destination: String,
    /// True if the destination is a topic.
    pub is_published: bool,
    pub body: Vec<u8>,
    pub options: MessageOptions,
}

impl Messages {
    /// Returns all messages so far.
    pub fn all(&self) -> Vec<SentMessage> {
        self.0.borrow().clone()
    }

    /// Delivers every message of a queue or topic once to a consumer, in the order in which they were sent. Returns its
    /// results.
    pub fn deliver(&self, destination: &str, consumer: &impl Consumer) -> Vec<Result<(), String>> {
        let messages = self
            .all()
            .into_iter()
            .enumerate()
            .filter(|(_, sent)| sent.destination == destination);
        let received = messages.map(|(index, sent)| Message {
            id: (index + 1).to_string(),
            queue: destination.to_owned(),
            topic: sent.is_published.then(|| destination.to_owned()),
            sender: "test".to_owned(),
            body: sent.body,
            order_key: sent.options.order_key,
            attempt: 1,
            tries: 3,
            sent_ms: 0,
        });
        received.map(|message| consumer.on_message(message)).collect()
    }

    fn send(&self, message: SentMessage) -> String {
        let mut messages = self.0.borrow_mut();
        let key = message.options.dedupe_key.as_ref();
        let is_same = |sent: &SentMessage| {
            sent.destination == message.destination
                && sent.is_published == message.is_published
                && sent.options.dedupe_key.as_ref() == key
        };
        let known = messages.iter().position(is_same).filter(|_| key.is_some());
        let index = known.unwrap_or(messages.len());
        if known.is_none() {
            messages.push(message);
        }
        (index + 1).to_string()
    }
}

impl Queue for Messages {
    fn enqueue(&self, queue: &str, body: &[u8], options: &MessageOptions) -> Result<String, QueueError> {
        Ok(self.send(SentMessage {
            destination: queue.to_owned(),
            is_published: false,
            body: body.to_vec(),
            options: options.clone(),
        }))
    }

    fn publish(&self, topic: &str, body: &[u8], options: &MessageOptions) -> Result<String, QueueError> {
        Ok(self.send(SentMessage {
            destination: topic.to_owned(),
            is_published: true,
            body: body.to_vec(),
            options: options.clone(),
        }))
    }
}

/// WebSocket clients that collect their messages. Each id is an open connection until it is closed.
#[derive(Default)]
pub struct Clients {
    received: RefCell<BTreeMap<String, Vec<websocket::Message>>>,
    /// Pairs of a group and a connection.
    members: RefCell<BTreeSet<(String, String)>>,
    closed: RefCell<BTreeMap<String, u16>>,
}

impl Clients {
    /// Returns the messages of a connection so far.
    pub fn received(&self, connection: &str) -> Vec<websocket::Message> {
        self.received
            .borrow()
            .get(connection)
            .cloned()
            .unwrap_or_default()
    }

    /// Returns the code with which a connection was closed.
    pub fn close_code(&self, connection: &str) -> Option<u16> {
        self.closed.borrow().get(connection).copied()
    }
}

impl Connections for Clients {
    fn send(&self, connection: &str, message: &websocket::Message) -> Result<bool, SendError> {
        let is_open = self.close_code(connection).is_none();
        let mut received = self.received.borrow_mut();
        let messages = received.entry(connection.to_owned()).or_default();
        messages.extend(is_open.then(|| message.clone()));
        Ok(is_open)
    }

    fn broadcast(
        &self,
        group: &str,
        message: &websocket::Message,
        skip: Option<&str>,
    ) -> Result<u32, SendError> {
        let members = self.members.borrow();
        let members = members
            .iter()
            .filter(|(of, id)| of == group && Some(id.as_str()) != skip);
        members.map(|(_, id)| self.send(id, message).map(u32::from)).sum()
    }

    fn join(&self, connection: &str, group: &str) -> Result<(), SendError> {
        self.members
            .borrow_mut()
            .insert((group.into(), connection.into()));
        Ok(())
    }

    fn leave(&self, connection: &str, group: &str) -> Result<(), SendError> {
        self.members
            .borrow_mut()
            .remove(&(group.into(), connection.into()));
        Ok(())
    }

    fn close(&self, connection: &str, code: u16, _reason: &str) -> Result<(), SendError> {
        self.closed.borrow_mut().entry(connection.into()).or_insert(code);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Greets the names in the messages.
    struct Greeter(Lines);

    impl Consumer for Greeter {
        fn on_message(&self, message: Message) -> Result<(), String> {
            self.0.info(&format!("Hello, {}!", message.text()?));
            Ok(())
        }
    }

    #[test]
    fn selection_is_for_one_call() {
        let names = Named::new("raft-1");
        assert_eq!(names.to("raft-2").own_name(), "raft-1");
        assert_eq!(names.take_callee().as_deref(), Some("raft-2"));
        assert_eq!(names.take_callee(), None);
    }

    #[test]
    fn messages_reach_a_consumer_once() {
        let messages = Messages::default();
        let greeter = Greeter(Lines::default());
        let once = MessageOptions {
            dedupe_key: Some("ada".into()),
            ..MessageOptions::default()
        };
        let first = messages.enqueue("names", b"Ada", &once);
        assert_eq!(messages.enqueue("names", b"Ada", &once), first);
        let plain = MessageOptions::default();
        messages.enqueue("names", b"\xff", &plain).unwrap();
        messages.publish("news", b"Bob", &plain).unwrap();
        let results = messages.deliver("names", &greeter);
        assert_eq!(results, [Ok(()), Err("the body is not UTF-8 text".to_owned())]);
        assert_eq!(greeter.0.all(), ["info Hello, Ada!"]);
        assert_eq!(messages.all().len(), 3);
    }
}
