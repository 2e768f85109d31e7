//! `handlers/{name}/runs`: runs a program, and streams its output. The run ends if the client disconnects.
//!
//! Standard output is the program's data, and stays as it is. Standard error loses its secrets, like every other error.

use std::convert::Infallible;
use std::sync::Arc;

use axum::Extension;
use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cleave_call::telemetry::{Recorder, Secrets, new_trace_id};
use cleave_protocol::HandlerName;
use cleave_protocol::api::calls::{CallReply, RunEvent};
use cleave_protocol::builtin::program::OutputChunk;
use futures_util::stream::unfold;
use http::header::CONTENT_TYPE;
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::extract::PathParam;
use super::{AppState, JSON_LINES, calls};
use crate::ApiError;
use crate::access_guard::Visitor;
use crate::program_outputs::OutputReader;

/// Maximum length of an unfinished line on standard error that is kept back, because a secret could continue.
const UNFINISHED_BYTES_MAX: usize = 64 << 10;

pub(super) async fn start(
    app: AppState,
    Extension(visitor): Extension<Visitor>,
    PathParam(handler): PathParam<HandlerName>,
    request: Request,
) -> Result<Response, ApiError> {
    let mut request = calls::read_request(request).await?;
    let function = calls::find_remotable(&app, &format!("{handler}@wasi:cli/run"), "run")?;
    let trace_id = calls::chosen_trace(&app, &request).unwrap_or_else(new_trace_id);
    request.trace_id = Some(trace_id);
    let reader = app.program_outputs.read(trace_id).ok_or_else(|| {
        ApiError::invalid(format!(
            "another run has the trace {trace_id}; leave `trace_id` out"
        ))
    })?;

    // In the body of the response, the call would not even end at its deadline while the client does not read.
    let disconnected = CancellationToken::new();
    let context = app.clone();
    let calling = async move { calls::perform(&context, &visitor, &function, &request).await };
    let calling = disconnected.clone().run_until_cancelled_owned(calling);
    let run = Run {
        call: app.tasks.spawn("program", calling),
        _connected: disconnected.drop_guard(),
        reader,
        recorder: Arc::clone(&app.recorder),
        unfinished_error: Vec::new(),
    };

    let lines = unfold(Some(run), |run| async move {
        let mut run = run?;
        let (events, has_ended) = run.next_events().await;
        Some((
            Ok::<_, Infallible>(to_lines(&events)),
            (!has_ended).then_some(run),
        ))
    });
    Ok(([(CONTENT_TYPE, JSON_LINES)], Body::from_stream(lines)).into_response())
}

/// A running program.
struct Run {
    call: JoinHandle<Option<Option<Result<CallReply, ApiError>>>>,
    /// Cancels the call when it is dropped.
    _connected: DropGuard,
    reader: OutputReader,
    recorder: Arc<Recorder>,
    unfinished_error: Vec<u8>,
}

impl Run {
    /// Waits for further events. Returns true with the last ones.
    async fn next_events(&mut self) -> (Vec<RunEvent>, bool) {
        // The call ends only after its output was accepted.
        let outcome = tokio::select! {
            biased;
            Some(chunks) = self.reader.chunks.recv() => return (self.convert_all(&chunks), false),
            outcome = &mut self.call => outcome.ok().flatten().flatten(),
        };

        let rest = self.reader.chunks.try_recv().unwrap_or_default();
        let mut events = self.convert_all(&rest);
        events.extend(error_event(self.recorder.secrets(), &self.unfinished_error));
        events.push(last_event(
            outcome.unwrap_or_else(|| Err(ApiError::shutting_down())),
        ));
        (events, true)
    }

    fn convert_all(&mut self, chunks: &[OutputChunk]) -> Vec<RunEvent> {
        chunks.iter().filter_map(|chunk| self.convert(chunk)).collect()
    }

    fn convert(&mut self, chunk: &OutputChunk) -> Option<RunEvent> {
        if !chunk.is_stderr {
            let base64 = STANDARD.encode(&chunk.bytes);
            return Some(RunEvent::Stdout { base64 });
        }

        let (secrets, text) = (self.recorder.secrets(), &mut self.unfinished_error);
        text.extend_from_slice(&chunk.bytes);
        let finished = text
            .iter()
            .rposition(|byte| *byte == b'\n')
            .map_or(0, |at| at + 1);
        let keeps_rest = !secrets.is_empty() && text.len() - finished <= UNFINISHED_BYTES_MAX;
        let end = if keeps_rest { finished } else { text.len() };
        error_event(secrets, text.drain(..end).as_slice())
    }
}

fn error_event(secrets: &Secrets, text: &[u8]) -> Option<RunEvent> {
    let base64 = STANDARD.encode(secrets.redact_bytes(text));
    (!text.is_empty()).then_some(RunEvent::Stderr { base64 })
}

fn last_event(outcome: Result<CallReply, ApiError>) -> RunEvent {
    match outcome {
        Ok(reply) => RunEvent::Ended {
            exit_code: reply.result["err"]
                .as_u64()
                .map_or(0, |code| code.try_into().unwrap_or(u32::MAX)),
            trace_id: reply.trace_id,
            duration_ns: reply.duration_ns,
        },
        Err(error) => RunEvent::Failed {
            problem: Box::new(error.problem().clone()),
        },
    }
}

fn to_lines(events: &[RunEvent]) -> Vec<u8> {
    let mut lines = Vec::new();
    for event in events {
        serde_json::to_writer(&mut lines, event).expect("events are text and numbers");
        lines.push(b'\n');
    }
    lines
}
