//! No wake-up of a driver is lost, whoever polls it.

use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::FutureExt as _;
use tokio::sync::mpsc;

use super::*;

/// A driver that counts the messages of a channel, with a task that the test polls itself.
struct Counter {
    task: DriverTask,
    messages: mpsc::Sender<()>,
    received: Arc<AtomicUsize>,
    task_wakes: Arc<Wakes>,
}

#[derive(Default)]
struct Wakes(AtomicUsize);

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

impl Counter {
    /// Starts a driver that passes each message on to `next`.
    fn start(next: Option<mpsc::Sender<()>>) -> Self {
        let (messages, mut inbox) = mpsc::channel(8);
        let received = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&received);
        let counting = async move {
            while inbox.recv().await.is_some() {
                counted.fetch_add(1, Ordering::Relaxed);
                next.iter().for_each(|next| next.try_send(()).unwrap());
            }
        };
        let mut counter = Self {
            task: DriverTask(Driver::new(counting.boxed())),
            messages,
            received,
            task_wakes: Arc::default(),
        };
        assert!(counter.poll_task().is_pending());
        counter
    }

    fn poll_task(&mut self) -> Poll<()> {
        let waker = Arc::clone(&self.task_wakes).into();
        self.task.poll_unpin(&mut Context::from_waker(&waker))
    }

    fn send(&self) {
        self.messages.try_send(()).unwrap();
    }

    /// Returns the numbers of received messages, and of wake-ups of the task.
    fn counts(&self) -> (usize, usize) {
        (
            self.received.load(Ordering::Relaxed),
            self.task_wakes.0.load(Ordering::Relaxed),
        )
    }
}

#[test]
fn writer_runs_the_driver_or_leaves_it_to_its_task() {
    let mut counter = Counter::start(None);
    catch_wake(|| counter.send()).1.run();
    assert_eq!(counter.counts(), (1, 0));
    drop(catch_wake(|| counter.send()));
    assert_eq!(counter.counts(), (1, 1));
    assert!(counter.poll_task().is_pending());
    counter.send();
    assert_eq!(counter.counts(), (2, 2));
}

#[test]
fn driver_runs_the_one_that_it_wakes() {
    let connection = Counter::start(None);
    let mut socket = Counter::start(Some(connection.messages.clone()));
    socket.send();
    assert!(socket.poll_task().is_pending());
    assert_eq!(connection.counts(), (1, 0));
}

#[test]
fn driver_that_wakes_itself_needs_its_task_only_if_it_goes_on() {
    for (own_wakes, expected_task_wakes) in [(1, 0), (usize::MAX, 1)] {
        let connection = Counter::start(None);
        let packets = connection.messages.clone();
        let mut left = own_wakes;
        let reading = poll_fn(move |context| {
            packets.try_send(()).unwrap();
            if left > 0 {
                left -= 1;
                context.waker().wake_by_ref();
            }
            Poll::Pending
        });
        let mut socket = Counter {
            task: DriverTask(Driver::new(reading.boxed())),
            ..Counter::start(None)
        };
        assert!(socket.poll_task().is_pending());
        assert_eq!(connection.counts(), (2, 0));
        assert_eq!(socket.counts().1, expected_task_wakes);
    }
}

#[test]
fn further_drivers_run_in_their_tasks() {
    let counters = [Counter::start(None), Counter::start(None)];
    catch_wake(|| counters.iter().for_each(Counter::send)).1.run();
    assert_eq!(counters.each_ref().map(Counter::counts), [(1, 0), (0, 1)]);
}

#[test]
fn driver_that_another_thread_polls_is_polled_again() {
    let counter = Counter::start(None);
    let _polling = counter.task.0.future.lock();
    catch_wake(|| counter.send()).1.run();
    assert_eq!(counter.counts(), (0, 1));
}

#[test]
fn panic_of_the_writer_wakes_the_task() {
    let counter = Counter::start(None);
    let write = std::panic::AssertUnwindSafe(|| {
        counter.send();
        std::panic::resume_unwind(Box::new(()))
    });
    assert!(std::panic::catch_unwind(|| catch_wake::<()>(write)).is_err());
    assert_eq!(counter.counts(), (0, 1));
}

#[test]
fn task_ends_with_a_driver_that_ended_elsewhere() {
    let mut counter = Counter::start(None);
    catch_wake(|| counter.messages = mpsc::channel(1).0).1.run();
    assert_eq!(counter.counts(), (0, 1));
    assert!(counter.poll_task().is_ready());
}

#[test]
fn dropped_task_frees_its_driver() {
    let Counter { task, messages, .. } = Counter::start(None);
    drop(task);
    assert!(messages.is_closed());
}
