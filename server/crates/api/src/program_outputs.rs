//! `ProgramOutputs`: the built-in service that passes the output of programs to the clients that have started them.
//!
//! A call is answered when the client has room for its output, so a slow client slows its program down.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use cleave_call::dispatch::{Call, Dispatch, Reply, ReplyFuture};
use cleave_protocol::builtin::program::OutputChunk;
use cleave_protocol::value::Value as _;
use cleave_protocol::{CallError, ErrorCode, TraceId};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::timeout_at;

/// The readers of running programs, by the traces of the runs.
#[derive(Debug, Default)]
pub struct ProgramOutputs(Mutex<HashMap<TraceId, mpsc::Sender<Vec<OutputChunk>>>>);

impl ProgramOutputs {
    /// Returns the reader for the run with this trace, or `None` if it has one already.
    pub(crate) fn read(self: &Arc<Self>, trace_id: TraceId) -> Option<OutputReader> {
        let (sender, chunks) = mpsc::channel(1);
        match self.0.lock().entry(trace_id) {
            Entry::Occupied(_) => return None,
            Entry::Vacant(entry) => entry.insert(sender),
        };
        Some(OutputReader {
            outputs: Arc::clone(self),
            trace_id,
            chunks,
        })
    }

    async fn write(&self, call: Call) -> Result<Reply, CallError> {
        let chunks = Vec::<OutputChunk>::from_bytes(&call.args).map_err(|error| {
            CallError::new(ErrorCode::Invalid, format!("the output is malformed: {error}"))
        })?;
        let reader = self.0.lock().get(&call.trace.trace_id).cloned();
        let Some(reader) = reader else {
            return Ok(Reply::new(false.to_bytes(1)));
        };

        let sent = timeout_at(call.deadline.into(), reader.send(chunks))
            .await
            .map_err(|_| {
                let message = format!(
                    "the output of `{}` was not read in time; raise the timeout",
                    call.caller
                );
                CallError::new(ErrorCode::Deadline, message)
            })?;
        Ok(Reply::new(sent.is_ok().to_bytes(1)))
    }
}

impl Dispatch for ProgramOutputs {
    fn dispatch(&self, call: Call) -> ReplyFuture<'_> {
        Box::pin(self.write(call))
    }
}

/// The output of one run. After it is dropped, further output is discarded.
#[derive(Debug)]
pub(crate) struct OutputReader {
    outputs: Arc<ProgramOutputs>,
    trace_id: TraceId,
    pub(crate) chunks: mpsc::Receiver<Vec<OutputChunk>>,
}

impl Drop for OutputReader {
    fn drop(&mut self) {
        self.outputs.0.lock().remove(&self.trace_id);
    }
}
