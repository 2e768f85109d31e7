//! Tasks that hand their thread to those that they wake, such as a connection and the instance that answers its request.
//!
//! tokio wakes a second thread if a task wakes itself, wakes two others, or is the fourth in a chain. That costs more than
//! a short request. These tasks instead run one after the other on the thread that has woken them. A chain has a few
//! places and a short time, and tokio gets the rest. So a busy node still uses all threads, and a task waits in a chain for
//! at most one long poll.
//!
//! Each has a task of tokio as its *owner*, which polls it after any other wake, and with which it ends.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::runtime::{self, Handle};
use tokio::task::coop;

/// The time after which a chain starts no further poll. It is less than the slice of a guest, so one that yields ends it.
const CHAIN_TIME_MAX: Duration = Duration::from_micros(500);
/// The number of tasks that can wait in a chain.
const WOKEN_MAX: usize = 4;

thread_local! {
    /// The chain whose task this thread polls right now.
    static CHAIN: RefCell<Option<Chain>> = const { RefCell::new(None) };
}

/// Runs a future to its end. It must be all that the calling task does, because other tasks poll it too.
pub(crate) async fn run(future: BoxFuture<'static, ()>) {
    let runtime = Handle::current();
    let owned = Owned(Arc::new(Task {
        state: Mutex::new(State::Woken(future)),
        owner: AtomicWaker::new(),
        runtime: runtime.id(),
    }));
    let task = &owned.0;

    poll_fn(|context| {
        task.owner.register(context.waker());
        let mut chain = Chain::new(task.runtime).poll(Arc::clone(task));
        chain = chain.poll_while(|next| Arc::ptr_eq(next, task));

        // In a task of its own, because this one could not react to its next wake while it polls others.
        if !chain.woken.is_empty() && chain.has_time() {
            runtime.spawn(async move { drop(chain.poll_while(|_| true)) });
        }
        match *task.state.lock() {
            State::Ended => Poll::Ready(()),
            _ => Poll::Pending,
        }
    })
    .await;
}

struct Task {
    state: Mutex<State>,
    owner: AtomicWaker,
    /// Its sockets and timers must all be in one runtime.
    runtime: runtime::Id,
}

enum State {
    Waiting(BoxFuture<'static, ()>),
    /// It is in a chain, or its owner was woken.
    Woken(BoxFuture<'static, ()>),
    Polling {
        is_woken: bool,
    },
    Ended,
}

impl Task {
    /// Polls the future if it was woken.
    fn poll(self: &Arc<Self>) -> Polled {
        let mut state = self.state.lock();
        let mut future = match std::mem::replace(&mut *state, State::Polling { is_woken: false }) {
            State::Woken(future) => future,
            other => {
                *state = other;
                return Polled::Waits;
            }
        };
        drop(state);

        // A panic must not end the chain of other tasks.
        let waker = Waker::from(Arc::clone(self));
        let poll = || future.as_mut().poll(&mut Context::from_waker(&waker));
        let is_pending = catch_unwind(AssertUnwindSafe(poll)).is_ok_and(|polled| polled.is_pending());

        let mut state = self.state.lock();
        let polled;
        (*state, polled) = match *state {
            State::Polling { is_woken: true } if is_pending => (State::Woken(future), Polled::IsWoken),
            State::Polling { .. } if is_pending => (State::Waiting(future), Polled::Waits),
            _ => (State::Ended, Polled::HasEnded),
        };
        polled
    }

    /// Wakes the owner when this thread has nothing else to do, and has looked for I/O. That wakes no other thread.
    fn wake_owner_later(&self) {
        if let Some(owner) = self.owner.take() {
            let _ = pin!(tokio::task::yield_now()).poll(&mut Context::from_waker(&owner));
        }
    }
}

enum Polled {
    Waits,
    IsWoken,
    HasEnded,
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let mut state = self.state.lock();
        let was_waiting = matches!(*state, State::Waiting(_));
        *state = match std::mem::replace(&mut *state, State::Ended) {
            State::Waiting(future) => State::Woken(future),
            State::Polling { .. } => State::Polling { is_woken: true },
            other => other,
        };
        drop(state);
        if !was_waiting {
            return;
        }

        // The variable is gone while a thread ends.
        let has_joined =
            CHAIN.try_with(|chain| chain.borrow_mut().as_mut().is_some_and(|chain| chain.add(self)));
        if has_joined != Ok(true) {
            self.owner.wake();
        }
    }
}

/// Ends a task with its owner. Its future holds wakers of the task, so neither would be freed.
struct Owned(Arc<Task>);

impl Drop for Owned {
    fn drop(&mut self) {
        // The future is dropped without the lock, because that can wake it.
        let state = std::mem::replace(&mut *self.0.state.lock(), State::Ended);
        drop(state);
    }
}

/// Woken tasks that one thread polls in turn. Dropping it leaves them to their owners.
struct Chain {
    woken: VecDeque<Arc<Task>>,
    runtime: runtime::Id,
    began: Instant,
}

impl Chain {
    fn new(runtime: runtime::Id) -> Self {
        Self {
            woken: VecDeque::new(),
            runtime,
            began: Instant::now(),
        }
    }

    fn has_time(&self) -> bool {
        // Without budget, each socket and channel of tokio would be pending.
        self.began.elapsed() < CHAIN_TIME_MAX && coop::has_budget_remaining()
    }

    /// Returns false if there is no place for the task.
    fn add(&mut self, task: &Arc<Task>) -> bool {
        let has_place = task.runtime == self.runtime && self.woken.len() < WOKEN_MAX;
        if has_place {
            self.woken.push_back(Arc::clone(task));
        }
        has_place
    }

    fn poll_while(mut self, is_wanted: impl Fn(&Arc<Task>) -> bool) -> Self {
        while !self.woken.is_empty()
            && self.has_time()
            && let Some(task) = self.woken.pop_front_if(|next| is_wanted(next))
        {
            self = self.poll(task);
        }
        self
    }

    /// Polls a task, and adds those that it wakes.
    fn poll(self, task: Arc<Task>) -> Self {
        let outer = CHAIN.replace(Some(self));
        let polled = task.poll();
        let mut chain = CHAIN.replace(outer).expect("a poll leaves the chain in place");

        match polled {
            Polled::Waits => {}
            Polled::IsWoken if chain.has_time() && chain.add(&task) => {}
            Polled::IsWoken | Polled::HasEnded => task.wake_owner_later(),
        }
        chain
    }
}

impl Drop for Chain {
    fn drop(&mut self) {
        for task in &self.woken {
            task.owner.wake();
        }
    }
}

#[cfg(test)]
mod tests;
