//! `Ticker`: advances the epoch of an engine while guests run, which interrupts them.
//!
//! It is an OS thread, because it must tick while guests occupy all async workers. Most calls end before it would
//! interrupt them, and waking a thread costs more than some calls. So guests never wake it. Between long calls it sleeps
//! on the CPU clock of the process: an idle node does not wake it at all, and an endless loop does within milliseconds.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use wasmtime::{Engine, EngineWeak};

/// The interval at which a running guest checks its deadline.
pub const TICK: Duration = Duration::from_millis(1);
/// The CPU time of the process after which the thread looks whether a guest runs. The kernel checks this clock only at
/// its own ticks, so a guest can run for up to 10 ms longer before its first tick (4 ms on most systems).
const WATCH_CPU_TIME: Duration = Duration::from_millis(2);

/// The number of ticks of all engines.
static TICKS: AtomicU64 = AtomicU64::new(0);

/// Returns the number of ticks so far.
pub(super) fn ticks() -> u64 {
    TICKS.load(Ordering::Acquire)
}

/// The ticker of one engine. Its thread ends when it finds that the engine was dropped.
#[derive(Debug)]
pub(super) struct Ticker {
    /// The number of guests that run now. Guests that wait in the host do not count.
    running: Arc<AtomicUsize>,
}

impl Ticker {
    /// Starts the thread. Fails if the system has none left.
    pub(super) fn start(engine: &Engine) -> io::Result<Self> {
        let running = Arc::default();
        let engine = engine.weak();
        let counted = Arc::clone(&running);
        let thread = thread::Builder::new().name("epoch-ticker".into());
        thread.spawn(move || run(&engine, &counted))?;
        Ok(Self { running })
    }

    /// Registers a running guest until the returned guard is dropped.
    pub(super) fn enter_guest(&self) -> RunningGuest<'_> {
        self.running.fetch_add(1, Ordering::Relaxed);
        RunningGuest(&self.running)
    }
}

/// A guest that runs.
#[derive(Debug)]
pub struct RunningGuest<'t>(&'t AtomicUsize);

impl Drop for RunningGuest<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

fn run(engine: &EngineWeak, running: &AtomicUsize) {
    loop {
        cleave_os::system().sleep_for_cpu_time(WATCH_CPU_TIME);
        let Some(engine) = engine.upgrade() else { return };
        let mut due = Instant::now();
        // Checked before each tick. Right after one, a long call has yielded and does not count.
        while running.load(Ordering::Relaxed) > 0 {
            TICKS.fetch_add(1, Ordering::Release);
            engine.increment_epoch();
            // Add to the previous due time, so that delays do not add up. Missed ticks are not repeated.
            let now = Instant::now();
            due = Some(due + TICK).filter(|due| *due > now).unwrap_or(now + TICK);
            thread::sleep(due - now);
        }
    }
}

#[cfg(test)]
mod tests {
    use wasmtime::{Config, Instance, Module, Store, Trap, UpdateDeadline};

    use super::*;

    /// Returns an engine, and a module whose function `count` loops as often as its argument says.
    fn counter() -> (Engine, Module) {
        let engine = Engine::new(Config::new().epoch_interruption(true)).unwrap();
        let text = r#"(module (func (export "count") (param i64)
            (loop (br_if 0 (i64.ne (local.tee 0 (i64.sub (local.get 0) (i64.const 1))) (i64.const 0))))))"#;
        let module = Module::new(&engine, wat::parse_str(text).unwrap()).unwrap();
        (engine, module)
    }

    fn count(store: &mut Store<()>, module: &Module, steps: u64) -> wasmtime::Result<()> {
        store.set_epoch_deadline(1);
        let instance = Instance::new(&mut *store, module, &[]).unwrap();
        let count = instance.get_typed_func::<u64, ()>(&mut *store, "count").unwrap();
        count.call(store, steps)
    }

    #[test]
    fn interrupts_every_endless_loop() {
        let (engine, module) = counter();
        let ticker = Ticker::start(&engine).unwrap();
        for _ in 0..20 {
            let _running = ticker.enter_guest();
            let trap = count(&mut Store::new(&engine, ()), &module, u64::MAX).unwrap_err();
            assert_eq!(trap.downcast_ref(), Some(&Trap::Interrupt));
        }
        assert_eq!(ticker.running.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn does_not_tick_without_a_running_guest() {
        let (engine, module) = counter();
        let _ticker = Ticker::start(&engine).unwrap();
        let mut store = Store::new(&engine, ());
        store.epoch_deadline_callback(|_| Ok(UpdateDeadline::Interrupt));
        // This uses enough CPU time to wake the thread several times.
        count(&mut store, &module, 200_000_000).unwrap();
    }

    #[test]
    fn thread_ends_after_its_engine() {
        let ticker = Ticker::start(&counter().0).unwrap();
        let deadline = Instant::now() + Duration::from_secs(60);
        // The loop uses the CPU time that wakes the thread.
        while Arc::strong_count(&ticker.running) > 1 {
            assert!(Instant::now() < deadline, "the thread still runs");
            std::hint::spin_loop();
        }
    }
}
