//! Threads for the tasks that write databases.
//!
//! The statements of a [`Connection`](super::Connection) block their thread. On a thread of the async
//! runtime, other tasks would wait for them.

use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::PathBuf;
use std::thread;

use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// Runs the task that `write` creates on a thread of its own. `file` is the database. Like any task, it ends at
/// its next `await` if this future is dropped.
pub async fn run_on_own_thread<F: Future<Output = ()>>(
    file: PathBuf,
    write: impl FnOnce() -> F + Send + 'static,
) {
    let runtime = Handle::current();
    let (mut end, ended) = oneshot::channel::<thread::Result<()>>();
    let thread = thread::Builder::new().name("db-writer".into()).spawn(move || {
        let task = async {
            tokio::select! {
                biased;
                // A runtime drops its tasks before it ends. After that, its timers would panic.
                () = end.closed() => {}
                () = write() => {}
            }
        };
        let ended = catch_unwind(AssertUnwindSafe(|| runtime.block_on(task)));

        // Fails only after the end of the runtime.
        let _ = end.send(ended);
    });
    if let Err(error) = thread {
        let file = file.display();
        tracing::error!(db.path = %file, %error, "`{file}` cannot be written: the system starts no thread for it");
    }
    if let Ok(Err(panic)) = ended.await {
        resume_unwind(panic);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::task::Poll;

    use super::*;

    #[test]
    fn writer_does_not_run_after_its_runtime() {
        let runtime = tokio::runtime::Builder::new_multi_thread().build().unwrap();
        let (polled, polls) = mpsc::channel();
        runtime.spawn(run_on_own_thread(PathBuf::new(), || {
            std::future::poll_fn(move |context| {
                polled.send(context.waker().clone()).unwrap();
                Poll::Pending
            })
        }));
        let waker = polls.recv().unwrap();

        drop(runtime);
        waker.wake();
        assert!(polls.recv().is_err());
    }
}
