//! Tasks with handoff behave like any other: they lose no wake, end with their runtime, and starve nobody.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::{mpsc, oneshot};

use super::*;
use crate::shutdown::Tasks;

const PATIENCE: Duration = Duration::from_secs(60);

/// Wakes itself until the flag is set.
async fn spin_until(flag: Arc<AtomicBool>) {
    poll_fn(|context| {
        context.waker().wake_by_ref();
        if flag.load(Ordering::Relaxed) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn no_message_is_lost_among_more_tasks_than_a_chain_holds() {
    let tasks = Tasks::new();
    let (answers, mut answered) = mpsc::channel(1);
    let mut inboxes = Vec::new();
    for _ in 0..3 * WOKEN_MAX {
        let (inbox, mut received) = mpsc::channel::<u64>(1);
        let answers = answers.clone();
        inboxes.push(inbox);
        tasks.spawn_with_handoff("echo", async move {
            while let Some(number) = received.recv().await {
                answers.send(number).await.unwrap();
            }
        });
    }
    drop(answers);

    tasks.spawn_with_handoff("sender", async move {
        for number in 1..=1_000 {
            for inbox in &inboxes {
                inbox.send(number).await.unwrap();
            }
        }
    });
    let summing = async {
        let mut sum = 0;
        while let Some(number) = answered.recv().await {
            sum += number;
        }
        sum
    };

    let sum = tokio::time::timeout(PATIENCE, summing).await;
    assert_eq!(sum, Ok(3 * WOKEN_MAX as u64 * 500_500));
    assert_eq!(tasks.drain(PATIENCE).await, Ok(()));
}

#[tokio::test]
async fn restless_tasks_leave_room_for_timers() {
    let (tasks, flag) = (Tasks::new(), Arc::new(AtomicBool::new(false)));
    tasks.spawn_with_handoff("restless", spin_until(Arc::clone(&flag)));
    tasks.spawn_with_handoff("restless", spin_until(Arc::clone(&flag)));

    tokio::time::sleep(Duration::from_millis(5)).await;
    flag.store(true, Ordering::Relaxed);
    assert_eq!(tasks.drain(PATIENCE).await, Ok(()));
}

#[tokio::test]
async fn panic_ends_only_its_own_task() {
    let tasks = Tasks::new();
    let (provoke, provoked) = oneshot::channel();
    let (alive, ended) = oneshot::channel::<()>();
    let (report, reported) = oneshot::channel();
    tasks.spawn_with_handoff("victim", async move {
        let _alive = alive;
        provoked.await.unwrap();
        panic!("on purpose");
    });
    tasks.spawn_with_handoff("waker", async move {
        provoke.send(()).unwrap();
        report.send(ended.await.is_err()).unwrap();
    });

    assert_eq!(reported.await, Ok(true));
    assert_eq!(tasks.drain(PATIENCE).await, Ok(()));
}

#[test]
fn task_stays_in_its_runtime_and_ends_with_it() {
    let new_runtime = || runtime::Builder::new_current_thread().build().unwrap();
    let (own, other, tasks) = (new_runtime(), new_runtime(), Tasks::new());
    let (wake, woken) = oneshot::channel();
    let (report, mut reports) = mpsc::channel(2);
    own.block_on(async {
        tasks.spawn_with_handoff("waiting", async move {
            report.try_send(Handle::current().id()).unwrap();
            woken.await.unwrap();
            report.try_send(Handle::current().id()).unwrap();
            // The channel holds the waker of the task, which holds the channel.
            let (_never, forever) = oneshot::channel::<()>();
            forever.await.unwrap();
        });
        reports.recv().await.unwrap();
    });

    other.block_on(async {
        tasks.spawn_with_handoff("waking", async move { wake.send(()).unwrap() });
        for _ in 0..10 {
            tokio::task::yield_now().await;
        }
    });
    assert_eq!(own.block_on(reports.recv()), Some(own.handle().id()));

    drop(own);
    assert!(reports.is_closed());
}
