//! `Job`: a call on its way to a shared instance, and its result.

use std::pin::Pin;
use std::time::Instant;

use bytes::Bytes;
use cleave_protocol::CallError;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use wasmtime::component::ComponentExportIndex;

use super::HttpJob;
use crate::host::Message;
use crate::instance::FinishedCall;
use crate::store_state::CallContext;

/// A call that is sent to an instance.
pub(crate) struct Job {
    pub(super) work: JobWork,
    pub(super) call: CallContext,
    pub(super) answer: oneshot::Sender<JobResult>,
    /// Cancelled when the caller no longer waits for the result.
    pub(super) cancelled: CancellationToken,
}

/// What the guest does for a job.
pub(crate) enum JobWork {
    /// Runs an exported function.
    Function {
        index: ComponentExportIndex,
        /// The number of slots of the result.
        results: usize,
        args: JobArguments,
    },
    /// Handles an HTTP request.
    Http(Box<HttpJob>),
}

/// The arguments of a function.
#[derive(Clone)]
pub(crate) enum JobArguments {
    Encoded(Bytes),
    Message(Box<Message>),
}

/// A job that was started in its guest.
pub(super) type JobFuture<'a> = Pin<Box<dyn Future<Output = wasmtime::Result<JobOutput>> + Send + 'a>>;

/// What the guest returned.
pub(super) struct JobOutput {
    /// The result of the function.
    pub(super) value: Bytes,
    /// The time at which reading the result began, if the call is sampled.
    pub(super) lifted_at: Option<Instant>,
}

/// The result of a job.
pub(super) enum JobResult {
    /// The call ended, successfully or not.
    Ended(Box<EndedCall>),
    /// The instance ended before the call started, so nothing ran.
    NotStarted,
}

/// The outcome of a call.
pub(crate) struct EndedCall {
    pub(crate) outcome: Result<FinishedCall, CallError>,
    /// The context with the log lines, if the call failed and is sampled.
    pub(crate) context: Option<CallContext>,
    /// The time at which the guest started, if the call is sampled.
    pub(crate) started_at: Option<Instant>,
    pub(crate) cold: bool,
}

impl EndedCall {
    /// Sends the outcome to the caller.
    pub(super) fn send_to(self, answer: oneshot::Sender<JobResult>) {
        // The caller may have cancelled the call.
        let _ = answer.send(JobResult::Ended(Box::new(self)));
    }
}
