//! `Driver`: one of quinn's background futures, which another task can also poll.
//!
//! quinn has one future that reads the socket, and one for each connection. As separate tasks, they make a chain of five
//! for each call, and tokio wakes a second thread for such a chain. That costs more than the call. So the code that
//! wakes a driver polls it next: the reader of the socket polls the connection of a packet, and the writer of a call
//! sends it. Further drivers run in their own tasks, so a busy node still uses all threads.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Instant;

use futures_util::future::BoxFuture;
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use quinn::{AsyncTimer, AsyncUdpSocket, Runtime, TokioRuntime};
use tokio::runtime::Handle;
use tokio::time::{Sleep, sleep_until};

use super::udp::UdpSocket;

/// The async runtime of quinn. It starts each future as a [`Driver`].
#[derive(Debug)]
pub(super) struct DriverRuntime(Handle);

impl DriverRuntime {
    /// Uses the runtime of the current task for sockets, timers and tasks.
    pub(super) fn current() -> Arc<Self> {
        Arc::new(Self(Handle::current()))
    }
}

impl Runtime for DriverRuntime {
    fn new_timer(&self, deadline: Instant) -> Pin<Box<dyn AsyncTimer>> {
        let _entered = self.0.enter();
        Box::pin(Timer {
            sleep: Box::pin(sleep_until(deadline.into())),
            runtime: self.0.clone(),
        })
    }

    fn spawn(&self, future: BoxFuture<'static, ()>) {
        self.0.spawn(DriverTask(Driver::new(future)));
    }

    fn wrap_udp_socket(&self, socket: std::net::UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        Ok(UdpSocket::register(socket)?)
    }

    fn now(&self) -> Instant {
        TokioRuntime.now()
    }
}

/// The timer of a connection. Nearly every packet postpones it.
#[derive(Debug)]
struct Timer {
    sleep: Pin<Box<Sleep>>,
    runtime: Handle,
}

impl AsyncTimer for Timer {
    fn reset(mut self: Pin<&mut Self>, deadline: Instant) {
        let Self { sleep, runtime } = &mut *self;
        let _entered = runtime.enter();
        // After `Sleep::reset`, the thread would still wake at the old time.
        sleep.set(sleep_until(deadline.into()));
    }

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        Future::poll(self.sleep.as_mut(), context)
    }
}

struct Driver {
    /// `None` after its end.
    future: Mutex<Option<BoxFuture<'static, ()>>>,
    /// Wakes its own task.
    task: AtomicWaker,
    /// True during a poll that can be repeated. A wake-up asks for that by clearing it.
    can_repeat: AtomicBool,
}

impl Driver {
    fn new(future: BoxFuture<'static, ()>) -> Arc<Self> {
        Arc::new(Self {
            future: Mutex::new(Some(future)),
            task: AtomicWaker::new(),
            can_repeat: AtomicBool::new(false),
        })
    }

    /// Polls the future, whose lock the caller holds. Polls it once more if it is woken meanwhile.
    ///
    /// A connection wakes itself after each timer. The reader of the socket does so when its time is used up, which with
    /// cold caches is after each datagram. tokio would wake a second thread for both.
    fn poll(self: &Arc<Self>, future: &mut Option<BoxFuture<'static, ()>>) -> Poll<()> {
        let waker = Waker::from(Arc::clone(self));
        let mut context = Context::from_waker(&waker);
        let mut is_pending = || {
            future
                .as_mut()
                .is_some_and(|future| future.as_mut().poll(&mut context).is_pending())
        };
        self.can_repeat.store(true, Ordering::Release);
        if is_pending() && (self.can_repeat.swap(false, Ordering::AcqRel) || is_pending()) {
            return Poll::Pending;
        }
        *future = None;
        Poll::Ready(())
    }
}

impl Wake for Driver {
    fn wake(self: Arc<Self>) {
        if self.can_repeat.swap(false, Ordering::AcqRel) {
            return;
        }
        // The slot is gone while a thread ends.
        let left = SLOT.try_with(|slot| match slot.take() {
            Slot::Empty => {
                slot.set(Slot::Woken(Arc::clone(&self)));
                false
            }
            other => {
                slot.set(other);
                true
            }
        });
        if left.unwrap_or(true) {
            self.task.wake();
        }
    }
}

/// The task of a driver. It polls the driver whenever no other task does.
struct DriverTask(Arc<Driver>);

impl Future for DriverTask {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let driver = &self.0;
        driver.task.register(context.waker());
        let (polled, woken) = catch_wake(|| driver.poll(&mut driver.future.lock()));
        woken.run();
        polled
    }
}

impl Drop for DriverTask {
    fn drop(&mut self) {
        // The future holds wakers of its driver, so neither would be freed.
        let future = self.0.future.lock().take();
        drop(future);
    }
}

thread_local! {
    static SLOT: Cell<Slot> = const { Cell::new(Slot::Closed) };
}

/// The place of the first driver that this thread wakes within [`catch_wake`].
#[derive(Default)]
enum Slot {
    #[default]
    Closed,
    Empty,
    Woken(Arc<Driver>),
}

/// Opens the slot of this thread, and restores it also after a panic.
struct OpenSlot(Slot);

impl Drop for OpenSlot {
    fn drop(&mut self) {
        if let Slot::Woken(driver) = SLOT.replace(std::mem::take(&mut self.0)) {
            driver.task.wake();
        }
    }
}

/// Returns the result of `work`, and the first driver that it has woken. Never inlined, because the call of a guest can
/// continue on another thread, and must not keep the address of this thread's slot.
#[inline(never)]
fn catch_wake<T>(work: impl FnOnce() -> T) -> (T, Woken) {
    let _open = OpenSlot(SLOT.replace(Slot::Empty));
    let result = work();
    match SLOT.take() {
        Slot::Woken(driver) => (result, Woken(Some(driver))),
        Slot::Closed | Slot::Empty => (result, Woken(None)),
    }
}

/// Returns the result of an operation on a connection, and its driver if that now has work, such as data to send.
pub(super) async fn catch<F: Future>(operation: F) -> (F::Output, Woken) {
    let mut operation = pin!(operation);
    poll_fn(|context| {
        let (polled, woken) = catch_wake(|| operation.as_mut().poll(context));
        polled.map(|output| (output, woken))
    })
    .await
}

/// A driver that has work, if there is one. Dropping this leaves the work to the driver's task, which can then put
/// several writes into one packet.
pub(super) struct Woken(Option<Arc<Driver>>);

impl Woken {
    /// Does the work of a call at once, unless there are other calls that could share its packet.
    pub(super) fn run_unless(self, has_other_calls: bool) {
        if !has_other_calls {
            self.run();
        }
    }

    /// Does the work on this thread, unless another one polls the driver right now.
    fn run(mut self) {
        let Some(driver) = &self.0 else { return };
        let polled = driver
            .future
            .try_lock()
            .map(|mut future| driver.poll(&mut future));
        if polled == Some(Poll::Pending) {
            self.0 = None;
        }
    }
}

impl Drop for Woken {
    fn drop(&mut self) {
        if let Some(driver) = &self.0 {
            driver.task.wake();
        }
    }
}

#[cfg(test)]
mod tests;
