//! `CompileQueue`: decides when a component compiles, while other handlers load and serve.
//!
//! At most two components compile at a time, and only one of them is large. So a small one never waits for a large one.
//! wasmtime reports no progress. It is estimated from the size of the code and the speed of earlier compilations.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use cleave_os::system;
use cleave_protocol::api::handlers::Compiling;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;
use wasmparser::{Parser, Payload};

/// The maximum number of components that compile at a time.
const COMPILATIONS_MAX: usize = 2;
/// The size of the code from which a component is large, in bytes.
const LARGE_CODE_BYTES: u64 = 2 << 20;
/// The assumed speed of the first compilation, in nanoseconds per byte of code.
const NS_PER_BYTE_DEFAULT: u64 = 500;
/// The size of the code from which a compilation is long enough to measure the speed, in bytes.
const MEASURED_CODE_BYTES: u64 = 64 << 10;

/// The compilations of a node.
#[derive(Debug)]
pub struct CompileQueue {
    all: Arc<Semaphore>,
    large: Arc<Semaphore>,
    /// The speed of the latest compilations, in nanoseconds per byte of code.
    ns_per_byte: AtomicU64,
}

impl Default for CompileQueue {
    fn default() -> Self {
        Self {
            all: Arc::new(Semaphore::new(COMPILATIONS_MAX)),
            large: Arc::new(Semaphore::new(1)),
            ns_per_byte: AtomicU64::new(NS_PER_BYTE_DEFAULT),
        }
    }
}

impl CompileQueue {
    /// Runs a compilation when it is its turn. Returns `None` if it panics. If the returned future is dropped, the progress
    /// is cancelled, which ends the compilation.
    pub async fn run<T: Send + 'static>(
        &self,
        progress: &CompileProgress,
        compile: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let large = if progress.is_large() { Some(acquire(&self.large).await) } else { None };
        let permits = (acquire(&self.all).await, large);
        let _cancel = progress.cancelled.drop_guard_ref();
        let began = progress.start(self.ns_per_byte.load(Ordering::Relaxed));
        let compiled = tokio::task::spawn_blocking(move || {
            let _permits = permits;
            let compiled = compile();
            // Another process compiles, but this one has held copies of the component and of its code.
            system().release_memory();
            compiled
        });
        let compiled = compiled.await.ok()?;
        self.record_speed(progress.code_bytes, began.elapsed());
        Some(compiled)
    }

    fn record_speed(&self, code_bytes: u64, elapsed: Duration) {
        if code_bytes < MEASURED_CODE_BYTES {
            return;
        }
        let measured = u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX) / code_bytes;
        let before = self.ns_per_byte.load(Ordering::Relaxed);
        self.ns_per_byte
            .store(before.midpoint(measured), Ordering::Relaxed);
    }
}

async fn acquire(semaphore: &Arc<Semaphore>) -> OwnedSemaphorePermit {
    let permit = Arc::clone(semaphore).acquire_owned().await;
    permit.expect("the semaphore is never closed")
}

/// Returns the size of the functions in a component.
pub(crate) fn code_bytes(component: &[u8]) -> u64 {
    let sections = Parser::new(0).parse_all(component).map_while(Result::ok);
    let sizes = sections.map(|section| match section {
        Payload::CodeSectionEntry(function) => function.as_bytes().len() as u64,
        _ => 0,
    });
    sizes.sum()
}

/// The progress of one compilation.
#[derive(Debug)]
pub struct CompileProgress {
    code_bytes: u64,
    /// The start time and the expected duration. Unset while the compilation waits.
    started: OnceLock<(Instant, Duration)>,
    /// Cancelled when nobody waits for the result any more.
    pub(crate) cancelled: CancellationToken,
}

impl CompileProgress {
    /// Creates the progress of a component that waits for its compilation.
    pub fn new(component: &[u8]) -> Self {
        Self::with_code_bytes(code_bytes(component))
    }

    fn with_code_bytes(code_bytes: u64) -> Self {
        Self {
            code_bytes,
            started: OnceLock::new(),
            cancelled: CancellationToken::new(),
        }
    }

    /// Returns true if the compilation may take long.
    pub fn is_large(&self) -> bool {
        self.code_bytes >= LARGE_CODE_BYTES
    }

    /// Returns the progress for the API.
    pub fn snapshot(&self) -> Compiling {
        let (elapsed, expected) = match self.started.get() {
            Some((began, expected)) => (began.elapsed(), *expected),
            None => (Duration::ZERO, Duration::ZERO),
        };
        let percent = elapsed.as_millis() * 100 / expected.as_millis().max(1);
        Compiling {
            percent: percent.min(99) as u8,
            elapsed_ms: u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX),
        }
    }

    fn start(&self, ns_per_byte: u64) -> Instant {
        let expected = Duration::from_nanos(self.code_bytes.saturating_mul(ns_per_byte));
        self.started.get_or_init(|| (Instant::now(), expected)).0
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn small_components_overtake_large_ones() {
        let queue = CompileQueue::default();
        let sizes = [LARGE_CODE_BYTES, LARGE_CODE_BYTES, 1];
        let [first, second, small] = sizes.map(CompileProgress::with_code_bytes);
        let (finish, wait) = mpsc::channel::<()>();
        let mut large = std::pin::pin!(queue.run(&first, move || wait.recv().is_ok()));
        let mut next = std::pin::pin!(queue.run(&second, || true));
        tokio::select! {
            biased;
            _ = &mut large => panic!("it waits for this test"),
            _ = &mut next => panic!("only one large component compiles at a time"),
            compiled = queue.run(&small, || true) => assert_eq!(compiled, Some(true)),
        }
        assert!(first.started.get().is_some() && second.started.get().is_none());
        finish.send(()).unwrap();
        assert_eq!(tokio::join!(large, next), (Some(true), Some(true)));
    }

    #[tokio::test]
    async fn a_panic_ends_only_its_compilation() {
        let queue = CompileQueue::default();
        let progress = CompileProgress::with_code_bytes(1);
        let panicked = queue.run(&progress, || -> bool { panic!("a defect of the compiler") });
        assert_eq!(panicked.await, None);
        assert_eq!(queue.run(&progress, || true).await, Some(true));
    }

    #[test]
    fn progress_depends_on_the_code_and_never_reaches_the_end() {
        let text = r#"(component (core module (func (export "f") (result i32) i32.const 7)))"#;
        let progress = CompileProgress::new(&wat::parse_str(text).unwrap());
        assert!(progress.code_bytes > 0 && !progress.is_large());
        assert_eq!(
            progress.snapshot(),
            Compiling {
                percent: 0,
                elapsed_ms: 0
            }
        );
        progress.start(0);
        while progress.snapshot().elapsed_ms < 2 {
            std::thread::yield_now();
        }
        assert_eq!(progress.snapshot().percent, 99);
    }
}
