//! `OutputPipe`: takes the output of a program, byte for byte, to the client that has started it.
//!
//! The pipe has a limit, so a program waits for a slow reader. If nobody reads, the output is discarded. The log gets the
//! same output as lines, see `stdio.rs`.

use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use cleave_call::dispatch::{Call, Dispatcher};
use cleave_protocol::builtin::program::{OutputChunk, is_run, write_output};
use cleave_protocol::value::Value as _;
use cleave_protocol::{CallError, FunctionPath, Grants};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Capability;
use crate::artifact::Artifact;

/// The number of unsent bytes from which on a program has to wait.
const FULL_BYTES: usize = 256 << 10;
/// The maximum number of unsent bytes. Only a program that writes more than its stream has permitted reaches it.
const UNSENT_BYTES_MAX: usize = 4 * FULL_BYTES;

pub(super) struct ProgramOutput;

impl Capability for ProgramOutput {
    fn calls(&self, artifact: &Artifact, _: &Grants) -> Vec<FunctionPath> {
        let is_program = artifact.exports.iter().any(|export| is_run(&export.name));
        is_program.then(write_output).into_iter().collect()
    }

    fn service(&self) -> Vec<FunctionPath> {
        vec![write_output()]
    }
}

/// The unsent output of one run.
#[derive(Default)]
pub(crate) struct OutputPipe {
    state: Mutex<PipeState>,
    /// Wakes the sender.
    changed: Notify,
}

#[derive(Default)]
struct PipeState {
    /// Consecutive writes to the same stream, each with true for standard error.
    writes: Vec<(bool, Vec<u8>)>,
    bytes: usize,
    /// True after the end of the program, or of its reader. Further writes are discarded.
    is_closed: bool,
    /// The tasks that wait for room.
    writers: Vec<Waker>,
}

impl OutputPipe {
    pub(super) fn has_room(&self) -> bool {
        self.state.lock().has_room()
    }

    pub(super) fn poll_room(&self, context: &Context<'_>) -> Poll<()> {
        let mut state = self.state.lock();
        if state.has_room() {
            return Poll::Ready(());
        }

        if !state
            .writers
            .iter()
            .any(|writer| writer.will_wake(context.waker()))
        {
            state.writers.push(context.waker().clone());
        }
        Poll::Pending
    }

    /// Adds bytes. Returns false if there are too many.
    pub(super) fn write(&self, is_stderr: bool, bytes: &[u8]) -> bool {
        let mut state = self.state.lock();
        if state.is_closed || bytes.is_empty() {
            return true;
        }
        if state.bytes + bytes.len() > UNSENT_BYTES_MAX {
            return false;
        }

        state.bytes += bytes.len();
        match state.writes.last_mut() {
            Some((stream, last)) if *stream == is_stderr => last.extend_from_slice(bytes),
            _ => state.writes.push((is_stderr, bytes.to_vec())),
        }
        self.changed.notify_one();
        true
    }

    /// Takes no more bytes. Those that it has are still sent.
    pub(crate) fn close(&self) {
        let mut state = self.state.lock();
        state.is_closed = true;
        state.writers.drain(..).for_each(Waker::wake);
        self.changed.notify_one();
    }

    /// Sends the output to home until the pipe is closed and empty, or nobody reads. `new_call` returns a call of the run.
    pub(crate) async fn send(
        &self,
        router: &Dispatcher,
        new_call: impl Fn() -> Call,
    ) -> Result<(), CallError> {
        let function = Arc::new(write_output());
        while let Some(chunks) = self.take().await {
            let call = Call {
                function: Arc::clone(&function),
                args: chunks.to_bytes(0),
                ..new_call()
            };
            let reply = router.dispatch(call).await?;
            if bool::from_bytes(&reply.value) != Ok(true) {
                break;
            }
        }
        Ok(())
    }

    /// Waits for output, and removes it. Returns `None` at the end.
    async fn take(&self) -> Option<Vec<OutputChunk>> {
        loop {
            {
                let mut state = self.state.lock();
                if !state.writes.is_empty() {
                    return Some(state.take());
                }
                if state.is_closed {
                    return None;
                }
            }
            self.changed.notified().await;
        }
    }
}

impl PipeState {
    fn has_room(&self) -> bool {
        self.is_closed || self.bytes < FULL_BYTES
    }

    fn take(&mut self) -> Vec<OutputChunk> {
        self.bytes = 0;
        self.writers.drain(..).for_each(Waker::wake);
        let chunk = |(is_stderr, bytes): (bool, Vec<u8>)| OutputChunk {
            is_stderr,
            bytes: bytes.into(),
        };
        self.writes.drain(..).map(chunk).collect()
    }
}
