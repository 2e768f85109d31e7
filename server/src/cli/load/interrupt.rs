//! Stops a run when the user or the system interrupts it.

use std::sync::atomic::{AtomicBool, Ordering};

use cleave_common::shutdown_signals::ShutdownSignals;
use cleave_load_generator::stop::{self, Stop, StopHandle};

use crate::cli::error::{Error, exit_at_signal};
use crate::cli::output::eprint_line;

static IS_RUNNING: AtomicBool = AtomicBool::new(false);

/// Returns true while a signal stops a run, which then ends by itself.
pub(super) fn is_running() -> bool {
    IS_RUNNING.load(Ordering::Relaxed)
}

/// Runs something that a signal can stop.
pub(crate) async fn interruptible<T>(run: impl AsyncFnOnce(&Stop) -> T) -> T {
    let (handle, stop) = stop::channel();
    IS_RUNNING.store(true, Ordering::Relaxed);
    let result = tokio::select! {
        // Boxed, because it contains the futures of a whole run.
        result = Box::pin(run(&stop)) => result,
        never = stop_on_ctrl_c(handle) => match never {},
    };
    IS_RUNNING.store(false, Ordering::Relaxed);
    result
}

/// Says that a signal came before anything was measured.
pub(super) fn without_result() -> Error {
    eprint_line("stopped without a result");
    Error::Interrupted
}

/// Stops the run at the first Ctrl-C, SIGTERM or SIGHUP: the report covers what ran. The second signal exits at once.
async fn stop_on_ctrl_c(handle: StopHandle) -> std::convert::Infallible {
    let Ok(mut signals) = ShutdownSignals::listen().and_then(ShutdownSignals::with_hangup) else {
        match std::future::pending::<std::convert::Infallible>().await {}
    };
    signals.next().await;
    handle.stop();
    eprint_line("stopping; press Ctrl-C again to exit immediately, without a report");
    signals.skip_duplicates().await;
    signals.next().await;
    exit_at_signal()
}
