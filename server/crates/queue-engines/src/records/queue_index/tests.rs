//! Tests of `QueueIndex`.

use bytes::Bytes;
use cleave_protocol::{HandlerName, QueueName};

use super::*;
use crate::{NewMessage, QueueOptions};

/// An index with a simulated server.
struct Fixture {
    index: QueueIndex,
    last_seq: u64,
    heads: HashMap<MessageId, Head>,
}

fn fixture(concurrency: u32, interval_ms: i64) -> Fixture {
    Fixture {
        index: QueueIndex::new(KeyLimits {
            concurrency,
            interval_ms,
        }),
        last_seq: 0,
        heads: HashMap::new(),
    }
}

fn name() -> QueueName {
    QueueName::parse("mail").unwrap()
}

impl Fixture {
    fn send(&mut self, order_key: Option<&str>, change: impl Fn(&mut Head)) -> MessageId {
        let message = NewMessage {
            order_key: order_key.map(str::to_owned),
            ..NewMessage::plain(
                name(),
                HandlerName::parse("shop").unwrap(),
                Bytes::new(),
                &QueueOptions::default(),
            )
        };
        let mut head = Head::new(&message, self.index.now_ms);
        change(&mut head);
        let id = MessageId::try_from(self.last_seq + 1).unwrap();
        self.heads.insert(id, head);
        self.write(id, |_| {});
        id
    }

    fn write(&mut self, id: MessageId, change: impl Fn(&mut Head)) {
        let head = self.heads.get_mut(&id).unwrap();
        change(head);
        self.last_seq += 1;
        self.index.apply(id, self.last_seq, head);
    }

    fn lease(&mut self, id: MessageId) {
        let now_ms = self.index.now_ms;
        self.write(id, |head| head.lease(now_ms, std::time::Duration::from_secs(9)));
    }

    fn finish(&mut self, id: MessageId) {
        let now_ms = self.index.now_ms;
        self.write(id, |head| head.finish(now_ms, std::time::Duration::ZERO));
    }

    fn ready(&mut self) -> Vec<MessageId> {
        let ids = self.index.pick(100);
        self.index.put_back(&ids);
        ids
    }
}

#[test]
fn messages_are_picked_once_by_priority_then_by_age() {
    let mut queue = fixture(1, 0);
    let low = queue.send(None, |head| head.priority = -1);
    let first = queue.send(None, |_| {});
    let second = queue.send(None, |_| {});
    let high = queue.send(None, |head| head.priority = 9);
    assert_eq!(queue.index.pick(2), [high, first]);
    assert_eq!(queue.index.pick(9), [second, low]);
    assert_eq!(queue.index.next_ready_ms(), None);
    queue.index.put_back(&[first]);
    assert_eq!(queue.index.pick(9), [first]);
}

#[test]
fn delayed_message_becomes_ready_at_its_time() {
    let mut queue = fixture(1, 0);
    let id = queue.send(None, |head| head.at_ms = 50);
    assert_eq!((queue.ready(), queue.index.next_ready_ms()), (vec![], Some(50)));
    assert_eq!((queue.index.status().ready, queue.index.status().waiting), (0, 1));
    queue.index.advance(50);
    assert_eq!(queue.ready(), [id]);
    assert_eq!(queue.index.status().oldest_ready_ms, Some(50));
}

#[test]
fn messages_with_one_key_never_overtake_each_other() {
    let mut queue = fixture(1, 0);
    let ids = [0; 3].map(|_| queue.send(Some("a"), |_| {}));
    let other = queue.send(Some("b"), |_| {});
    assert_eq!(queue.ready(), [ids[0], other]);
    queue.lease(ids[0]);
    assert_eq!(queue.ready(), [other]);
    queue.write(ids[0], |head| {
        head.phase = Phase::Ready;
        head.at_ms = 70;
    });
    assert_eq!(queue.ready(), [other], "a waiting message holds up its key");
    queue.finish(ids[0]);
    assert_eq!(queue.ready(), [ids[1], other]);
    queue.write(ids[1], |head| head.phase = Phase::Dead);
    queue.lease(ids[2]);
    queue.write(ids[1], |head| head.revive(0));
    assert_eq!(
        queue.ready(),
        [other],
        "a retried message waits for the running one"
    );
    queue.finish(ids[2]);
    assert_eq!(queue.ready(), [ids[1], other]);
    queue.finish(ids[1]);
    queue.finish(other);
    assert!(queue.index.order_keys.is_empty());
}

#[test]
fn key_limits_allow_several_messages_at_intervals() {
    let mut queue = fixture(2, 100);
    let ids = [0; 3].map(|_| queue.send(Some("a"), |_| {}));
    queue.index.advance(1_000);
    queue.lease(ids[0]);
    assert_eq!(
        (queue.ready(), queue.index.next_ready_ms()),
        (vec![], Some(1_100))
    );
    queue.index.advance(1_100);
    assert_eq!(queue.ready(), [ids[1]]);
    queue.lease(ids[1]);
    queue.index.advance(9_000);
    assert!(queue.ready().is_empty());
    queue.finish(ids[1]);
    assert_eq!(queue.ready(), [ids[2]]);
}

#[test]
fn finished_messages_are_dropped_with_their_dedupe_keys() {
    let mut queue = fixture(1, 0);
    let id = queue.send(None, |head| head.dedupe_key = Some("order".into()));
    assert_eq!(queue.index.newest_with_key("order"), Some((id, Phase::Ready, 0)));
    queue.finish(id);
    assert_eq!(queue.index.unfinished_count(), 0);
    assert!(queue.index.drop_finished(59_999).is_empty());
    assert_eq!(
        queue.index.newest_with_key("order"),
        Some((id, Phase::Finished, 0))
    );
    assert_eq!(queue.index.drop_finished(60_000), [queue.last_seq]);
    assert_eq!(queue.index.newest_with_key("order"), None);
    assert!(queue.index.entries.is_empty());
}

#[test]
fn selections_are_read_in_parts() {
    let mut queue = fixture(1, 0);
    let ids = [0; 5].map(|_| queue.send(Some("a"), |_| {}));
    queue.write(ids[3], |head| {
        head.phase = Phase::Dead;
        head.error = Some("err\ndisk is full".into());
    });
    let all = Selection::all(name());
    let first = queue.index.select(&all, MessageId::MAX, 2);
    assert_eq!(first.ids, [ids[4], ids[3]]);
    let rest = queue.index.select(&all, first.next.unwrap(), 9);
    assert_eq!((rest.ids, rest.next), (vec![ids[2], ids[1], ids[0]], None));
    let selections = [
        all.clone().with_error("Disk").unwrap(),
        Selection {
            state: Some(MessageState::Dead),
            ..all.clone()
        },
        all.clone()
            .with_ids(vec![99, ids[3], ids[3]])
            .and_then(|named| named.with_key("a"))
            .unwrap(),
    ];
    for selection in selections {
        assert_eq!(queue.index.select(&selection, MessageId::MAX, 9).ids, [ids[3]]);
    }
    let none = Selection {
        until_ms: Some(0),
        ..all
    };
    assert_eq!(queue.index.select(&none, MessageId::MAX, 9), Selected::default());
}
