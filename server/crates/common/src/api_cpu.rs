//! The CPU time that this process uses for the web UI and the API. Load tests subtract it from that of the application.
//!
//! Both share their threads, so a thread's CPU clock is read when it begins and ends work for the API. Threads that work
//! only for the API, such as the readers of the trace store, count as a whole. Work in progress counts too. Requests of
//! the ingress never read a clock.
//!
//! Not counted: the time in which the async runtime wakes a thread and selects its next task.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::time::{Duration, Instant};

use cleave_os::{CpuClock, system};
use parking_lot::Mutex;
use tokio::task::JoinHandle;

/// Name of the threads that work only for the API.
const THREAD_NAME: &str = "api-reader";
/// Time within which a thread has started after it got its name.
const THREAD_START_MAX: Duration = Duration::from_secs(3);

static ACCOUNT: Mutex<Account> = Mutex::new(Account {
    total: Duration::ZERO,
    working: BTreeMap::new(),
    search_until: None,
    ended_load_tests: Duration::ZERO,
});

thread_local! {
    static CLOCK: Option<CpuClock> = system().thread_clock();
    static IS_COUNTING: Cell<bool> = const { Cell::new(false) };
}

struct Account {
    total: Duration,
    /// Clocks of the threads that work for the API now, each with the reading up to which it is part of `total`.
    working: BTreeMap<CpuClock, Duration>,
    /// Time until which a thread with [`THREAD_NAME`] may appear.
    search_until: Option<Instant>,
    ended_load_tests: Duration,
}

/// Returns the CPU time of the web UI and the API since the start of this process, if the system can tell.
pub fn total() -> Option<Duration> {
    CLOCK.with(|clock| *clock)?;
    let now = Instant::now();
    let is_searching = ACCOUNT.lock().search_until.is_some();
    let named = if is_searching { system().thread_clocks(THREAD_NAME) } else { Vec::new() };

    let account = &mut *ACCOUNT.lock();
    account.search_until.take_if(|until| *until < now);
    for clock in named {
        account.working.entry(clock).or_default();
    }

    account.working.retain(|clock, counted| {
        let Some(time) = clock.read() else { return false };
        account.total += time.saturating_sub(*counted);
        *counted = time;
        true
    });
    Some(account.total)
}

/// Runs a future as work for the API.
pub async fn count<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    poll_fn(|context| run(true, || future.as_mut().poll(context))).await
}

/// Runs a future as work of the application, such as the call of a handler within a request of the API.
pub async fn exclude<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    poll_fn(|context| run(false, || future.as_mut().poll(context))).await
}

/// Runs blocking work on another thread. It counts if the caller of this function works for the API.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    let is_counting = IS_COUNTING.get();
    tokio::task::spawn_blocking(move || run(is_counting, work))
}

/// Returns the name for a thread that is about to start, and whose whole time counts. It is for the threads of libraries,
/// which run none of our code.
pub fn thread_name() -> String {
    ACCOUNT.lock().search_until = Some(Instant::now() + THREAD_START_MAX);
    THREAD_NAME.to_owned()
}

/// Records the CPU time of a load test's process at its end. Call it before waiting for the process: the kernel then adds
/// its time to that of the ended nodes.
pub fn add_ended_load_test(pid: u32) {
    let time = system().process_clock(pid).and_then(CpuClock::read);
    ACCOUNT.lock().ended_load_tests += time.unwrap_or_default();
}

/// Returns the CPU time of the ended load tests that this process has started, if the system can tell.
pub fn ended_load_tests() -> Option<Duration> {
    system()
        .measures_processes()
        .then(|| ACCOUNT.lock().ended_load_tests)
}

fn run<T>(is_counting: bool, work: impl FnOnce() -> T) -> T {
    /// Restores the thread's state, also after a panic.
    struct Restore(bool);

    impl Drop for Restore {
        fn drop(&mut self) {
            set_counting(self.0);
        }
    }

    let _restore = Restore(IS_COUNTING.get());
    set_counting(is_counting);
    work()
}

fn set_counting(is_counting: bool) {
    if IS_COUNTING.replace(is_counting) == is_counting {
        return;
    }
    let Some(clock) = CLOCK.with(|clock| *clock) else {
        return;
    };
    let Some(time) = clock.read() else { return };

    let mut account = ACCOUNT.lock();
    if is_counting {
        account.working.insert(clock, time);
    } else if let Some(counted) = account.working.remove(&clock) {
        account.total += time.saturating_sub(counted);
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::thread;

    use super::*;
    use crate::shutdown::Tasks;

    const UNIT: Duration = Duration::from_millis(40);

    /// Uses one unit of CPU time.
    fn work() {
        let clock = system().thread_clock().unwrap();
        let end = clock.read().unwrap() + UNIT;
        while clock.read().unwrap() < end {}
    }

    fn units() -> u128 {
        total().unwrap().as_nanos() / UNIT.as_nanos()
    }

    /// One test has all cases, because the process has one account.
    #[tokio::test]
    async fn counts_only_work_for_the_api() {
        let tasks = Tasks::new();
        tasks.spawn("call", async { work() }).await.unwrap();
        spawn_blocking(work).await.unwrap();
        assert_eq!(units(), 0);

        let request = tasks.for_api().spawn("request", async {
            count(async { work() }).await;
            assert_eq!(units(), 1, "work in progress counts, and only once");
            exclude(async { work() }).await;
            assert_eq!(units(), 1);
            spawn_blocking(work).await.unwrap();
            assert_eq!(units(), 2);
        });
        assert_eq!(request.await.unwrap(), Some(()));

        let panicking = async { std::panic::resume_unwind(Box::new(())) };
        let _: Option<()> = tasks.for_api().spawn("request", panicking).await.unwrap();
        work();
        assert_eq!(units(), 2, "a panic ends the counting");

        let reader = thread::Builder::new().name(thread_name()).spawn(|| {
            work();
            units()
        });
        assert_eq!(reader.unwrap().join().unwrap(), 3);
        assert_eq!(units(), 3, "the time of an ended thread stays");
    }
}
