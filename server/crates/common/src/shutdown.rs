//! Shutdown of a node: named tasks that share one cancellation, and a drain with a deadline.
//!
//! Every task of a node is started here. A panic in a task is logged with the task's name and does not stop the node.
//! Loops must select on [`Tasks::cancelled`] first. Starting and ending a task takes no lock, because most incoming
//! calls are tasks.

use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, WaitForCancellationFuture};

use crate::{api_cpu, handoff};

/// The tasks of one part of a node. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Tasks {
    token: CancellationToken,
    running: Arc<TaskCounters>,
    is_for_api: bool,
}

impl Tasks {
    /// Creates an empty group.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a group that is cancelled with this one, and can be cancelled alone.
    #[must_use]
    pub fn child(&self) -> Self {
        Self {
            token: self.token.child_token(),
            is_for_api: self.is_for_api,
            ..Self::default()
        }
    }

    /// Returns the same group for tasks whose CPU time is that of the web UI and the API, not of the application.
    #[must_use]
    pub fn for_api(&self) -> Self {
        Self {
            is_for_api: true,
            ..self.clone()
        }
    }

    /// Starts a task. The name appears in logs, and in the error of [`Tasks::drain`] if the task does not end.
    pub fn spawn<F>(&self, name: &'static str, task: F) -> JoinHandle<Option<F::Output>>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        // Boxed, because tokio's code for tasks would otherwise be compiled for each type of future.
        self.spawn_boxed(name, task.boxed())
    }

    /// Like [`Self::spawn`], for a future that is large and already on the heap.
    #[expect(clippy::disallowed_methods, reason = "the one place that starts tasks")]
    pub fn spawn_boxed<T: Send + 'static>(
        &self,
        name: &'static str,
        task: BoxFuture<'static, T>,
    ) -> JoinHandle<Option<T>> {
        tokio::spawn(self.supervise(name, task))
    }

    /// Like [`Self::spawn`], for the tasks that a request passes. One that is woken by another runs on the same thread,
    /// right after it.
    #[expect(clippy::disallowed_methods, reason = "the one place that starts tasks")]
    pub fn spawn_with_handoff(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let task = self.supervise(name, task.boxed()).map(drop);
        tokio::spawn(handoff::run(task.boxed()));
    }

    /// Counts a task until it ends, and logs its panic.
    fn supervise<T: Send + 'static>(
        &self,
        name: &'static str,
        task: BoxFuture<'static, T>,
    ) -> impl Future<Output = Option<T>> + Send + use<T> {
        let guard = TaskGuard::new(self.running.counter(name));
        let task = if self.is_for_api { api_cpu::count(task).boxed() } else { task };
        AssertUnwindSafe(task).catch_unwind().map(move |outcome| {
            if outcome.is_err() {
                tracing::error!(task.name = name, "task `{name}` panicked");
            }
            drop(guard);
            outcome.ok()
        })
    }

    /// Requests that every task ends.
    pub fn cancel(&self) {
        self.token.cancel();
    }

    /// Returns true after [`Tasks::cancel`].
    pub fn is_cancelled(&self) -> bool {
        self.token.is_cancelled()
    }

    /// Resolves after [`Tasks::cancel`].
    pub fn cancelled(&self) -> WaitForCancellationFuture<'_> {
        self.token.cancelled()
    }

    /// Returns the cancellation token, for tasks that outlive the borrow.
    pub fn token(&self) -> CancellationToken {
        self.token.clone()
    }

    /// Cancels every task and waits for them. After the timeout, returns the names of the tasks that are still running.
    pub async fn drain(&self, within: Duration) -> Result<(), Vec<&'static str>> {
        self.cancel();
        match tokio::time::timeout(within, self.running.wait_until_idle()).await {
            Ok(()) => Ok(()),
            Err(_) => Err(self.running.running_names()),
        }
    }
}

/// Number of running tasks by name: a linked list that only grows. It has at most one entry for each name in the code.
#[derive(Debug, Default)]
struct TaskCounters {
    first: OnceLock<Arc<TaskCounter>>,
    drain_signal: Arc<DrainSignal>,
}

/// Number of running tasks with one name.
#[derive(Debug)]
struct TaskCounter {
    name: &'static str,
    count: AtomicUsize,
    drain_signal: Arc<DrainSignal>,
    next: OnceLock<Arc<Self>>,
}

/// Wakes [`Tasks::drain`] when a task ends.
#[derive(Debug, Default)]
struct DrainSignal {
    has_waiters: AtomicBool,
    ended: Notify,
}

impl TaskCounters {
    fn counter(&self, name: &'static str) -> Arc<TaskCounter> {
        let mut entry = &self.first;
        loop {
            let found = entry.get_or_init(|| {
                Arc::new(TaskCounter {
                    name,
                    count: AtomicUsize::new(0),
                    drain_signal: Arc::clone(&self.drain_signal),
                    next: OnceLock::new(),
                })
            });
            if found.name == name {
                return Arc::clone(found);
            }
            entry = &found.next;
        }
    }

    fn running_names(&self) -> Vec<&'static str> {
        let first = self.first.get();
        std::iter::successors(first, |name| name.next.get())
            .filter(|name| name.count.load(Ordering::SeqCst) > 0)
            .map(|name| name.name)
            .collect()
    }

    /// Resolves when no task is running.
    async fn wait_until_idle(&self) {
        // Set before counting: a task that ends later sees the flag, and a task that ended before is no longer counted.
        self.drain_signal.has_waiters.store(true, Ordering::SeqCst);
        loop {
            let ended = self.drain_signal.ended.notified();
            tokio::pin!(ended);
            ended.as_mut().enable();
            if self.running_names().is_empty() {
                return;
            }
            ended.await;
        }
    }
}

/// One running task, counted until the guard is dropped.
struct TaskGuard(Arc<TaskCounter>);

impl TaskGuard {
    fn new(name: Arc<TaskCounter>) -> Self {
        name.count.fetch_add(1, Ordering::SeqCst);
        Self(name)
    }
}

impl Drop for TaskGuard {
    fn drop(&mut self) {
        let last = self.0.count.fetch_sub(1, Ordering::SeqCst) == 1;
        if last && self.0.drain_signal.has_waiters.load(Ordering::SeqCst) {
            self.0.drain_signal.ended.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn drain_names_tasks_that_do_not_end() {
        let tasks = Tasks::new();
        let inner = tasks.clone();
        tasks.spawn("obedient", async move { inner.cancelled().await });
        assert_eq!(tasks.drain(Duration::from_secs(30)).await, Ok(()));

        let tasks = Tasks::new();
        tasks.spawn("stubborn", std::future::pending::<()>());
        assert_eq!(
            tasks.drain(Duration::from_millis(10)).await,
            Err(vec!["stubborn"])
        );
    }

    #[tokio::test]
    async fn drain_ignores_aborted_tasks() {
        let tasks = Tasks::new();
        let names = ["a", "b", "c", "b", "a"];
        let mut handles = Vec::new();
        for name in names {
            let waits = tasks.token();
            handles.push(tasks.spawn(name, async move {
                waits.cancelled().await;
                tokio::task::yield_now().await;
            }));
        }
        handles.push(tasks.spawn("aborted", std::future::pending()));
        assert_eq!(tasks.running.running_names(), ["a", "b", "c", "aborted"]);
        handles.last().unwrap().abort();
        assert_eq!(tasks.drain(Duration::from_secs(30)).await, Ok(()));
        assert!(tasks.running.running_names().is_empty());
    }

    #[tokio::test]
    async fn panic_is_contained_in_task() {
        let tasks = Tasks::new();
        let outcome = tasks
            .spawn("clumsy", async { panic!("on purpose") })
            .await
            .unwrap();
        assert!(outcome.is_none());
        assert_eq!(tasks.drain(Duration::from_secs(30)).await, Ok(()));
    }

    #[tokio::test]
    async fn cancelling_parent_cancels_child_group_only() {
        let parent = Tasks::new();
        let child = parent.child();
        child.cancel();
        assert!(!parent.is_cancelled());
        let child = parent.child();
        parent.cancel();
        assert!(child.is_cancelled());
    }
}
