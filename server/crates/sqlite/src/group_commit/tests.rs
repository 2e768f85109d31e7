//! Tests of how operations form groups.

use std::time::Duration;

use super::*;
use crate::{Db, Migration};
use cleave_common::shutdown::Tasks;

async fn open(dir: &tempfile::TempDir) -> (Db, Writer) {
    let migration = Migration {
        version: 1,
        sql: "CREATE TABLE notes (id INTEGER) STRICT;",
    };
    let opened = Db::open(&dir.path().join("notes.db"), &[migration], Synchronous::Full).await;
    opened.unwrap()
}

/// An operation that returns the durability of its transaction, and sends another one meanwhile.
struct Op {
    needed: Synchronous,
    request: Request<(), i64>,
    follower: Option<Box<Op>>,
}

struct Journal(mpsc::Sender<Op>);

impl BatchWriter for Journal {
    type Op = Op;
    const JOINS_LATE: bool = true;

    fn bytes(_: &Op) -> usize {
        1
    }

    fn synchronous(op: &Op) -> Synchronous {
        op.needed
    }

    fn apply(&mut self, connection: &Connection, ops: &mut [Op]) -> Result<(), SqlError> {
        for op in ops {
            let mode = connection.value("PRAGMA synchronous", ())?;
            op.request.set(mode);
            if let Some(follower) = op.follower.take() {
                assert!(self.0.try_send(*follower).is_ok());
            }
        }
        Ok(())
    }

    fn committed(&mut self, ops: Vec<Op>) {
        ops.into_iter().for_each(|op| op.request.send_outcome());
    }

    fn rolled_back(&mut self) {}

    fn failed(&mut self, op: Op, error: Error) {
        op.request.fail(error);
    }
}

#[tokio::test]
async fn commit_is_as_durable_as_its_operations_need() {
    use Synchronous::{Full, Normal};
    let dir = tempfile::tempdir().unwrap();
    let (db, writer) = open(&dir).await;
    let (sender, waiting) = mpsc::channel(9);
    let tasks = Tasks::new();
    let journal = Journal(sender.clone());
    tasks.spawn("writer", run(writer, journal, waiting, tasks.token()));
    // A later operation that needs more begins the next transaction. One that needs less joins.
    for (first, second, modes) in [
        (Normal, Full, [1, 2]),
        (Full, Normal, [2, 2]),
        (Normal, Normal, [1, 1]),
    ] {
        let (request, second_reply) = Request::new(());
        let follower = Op {
            needed: second,
            request,
            follower: None,
        };
        let (request, first_reply) = Request::new(());
        let op = Op {
            needed: first,
            request,
            follower: Some(Box::new(follower)),
        };
        assert!(sender.send(op).await.is_ok());
        let replies = [first_reply.await, second_reply.await];
        assert_eq!(replies.map(|reply| reply.unwrap().0.unwrap()), modes);
    }
    db.close().await;
    tasks.drain(Duration::from_secs(60)).await.unwrap();
}

/// Answers each operation with the size of its group.
struct GroupSizes;

impl BatchWriter for GroupSizes {
    type Op = Request<(), usize>;

    fn bytes(_: &Self::Op) -> usize {
        1
    }

    fn may_wait(_: &Self::Op) -> bool {
        true
    }

    fn apply(&mut self, _: &Connection, ops: &mut [Self::Op]) -> Result<(), SqlError> {
        let size = ops.len();
        ops.iter_mut().for_each(|op| op.set(size));
        Ok(())
    }

    fn committed(&mut self, ops: Vec<Self::Op>) {
        ops.into_iter().for_each(Request::send_outcome);
    }

    fn rolled_back(&mut self) {}

    fn failed(&mut self, op: Self::Op, error: Error) {
        op.fail(error);
    }
}

#[tokio::test]
async fn waiting_operations_share_a_commit_up_to_the_limit() {
    let dir = tempfile::tempdir().unwrap();
    let (db, writer) = open(&dir).await;
    let (sender, waiting) = mpsc::channel(OPS_QUEUED_MAX);
    let (requests, replies): (Vec<_>, Vec<_>) = (0..BATCH_OPS_MAX + 7).map(|_| Request::new(())).unzip();
    for request in requests {
        sender.try_send(request).unwrap();
    }
    let tasks = Tasks::new();
    tasks.spawn("writer", run(writer, GroupSizes, waiting, tasks.token()));
    for (position, reply) in replies.into_iter().enumerate() {
        let size = if position < BATCH_OPS_MAX { BATCH_OPS_MAX } else { 7 };
        assert_eq!(reply.await.unwrap().0.unwrap(), size);
    }
    db.close().await;
    tasks.drain(Duration::from_secs(60)).await.unwrap();
}

#[tokio::test]
async fn group_waits_for_its_writers_but_not_beyond_its_time() {
    let (sender, mut waiting) = mpsc::channel(1);
    let mut group = Group::<GroupSizes>::new(Request::new(()).0);
    let arrivals = async {
        for _ in 0..4 {
            sender.send(Request::new(()).0).await.unwrap();
        }
    };
    let much_later = Instant::now() + Duration::from_secs(3_600);
    tokio::join!(group.wait_for(5, much_later, &mut waiting), arrivals);
    assert_eq!(group.ops.len(), 5);

    group
        .wait_for(6, Instant::now() + WRITERS_WAIT_MAX, &mut waiting)
        .await;
    assert_eq!(group.ops.len(), 5);
}
