//! `IncomingCall`: serves one call of a peer on its stream.
//!
//! Steps: read the head, authorize caller and function, read the arguments, dispatch, write the reply. Calls are served
//! locally and never forwarded. The deadline is the remaining time in the head, counted from its arrival on this node's
//! clock. If the peer resets the stream, the call is cancelled. The call's `hop` is passed on unchanged, because the
//! router increments it.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use cleave_call::dispatch::{BodyStream, Call, FileInstance, PartAddress, Reply, check_result};
use cleave_call::telemetry::Propagated;
use cleave_protocol::frame::{
    self, CallHead, FrameError, REPLY_HEAD_BYTES_MAX, ReplyHead, SHARED_STREAM, Status,
};
use cleave_protocol::{CallError, CalleeStages, ErrorCode, HandlerName};
use futures_util::poll;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{timeout, timeout_at};

use super::PeerTransport;
use super::body_frames::{BodyOrigin, write_frames};
use super::call_body::CallBody;
use super::call_connection::{CallConnection, Receiver, Sender};
use super::driver;
use super::frame_io::{FrameIoError, read_body, read_exact, read_head};
use super::in_flight::InFlightGuard;
use super::peer_connection::{PeerConnection, drain_refusal};
use super::permissions::DenialReason;

/// Timeout for the head of a call. It has at most 57 bytes and is sent as soon as the stream is opened.
const HEAD_TIMEOUT: Duration = Duration::from_secs(5);

/// Longest wait for a caller to be announced or allowed. Announcements and permissions arrive separately from the call,
/// later if packets are lost.
const AUTHORIZATION_TIMEOUT: Duration = Duration::from_secs(3);

/// The stream of one call, on the callee's side, without its receiving half.
pub(super) struct IncomingCall {
    pub(super) quic: Arc<PeerTransport>,
    pub(super) connection: Arc<PeerConnection>,
    pub(super) call_connection: CallConnection,
    pub(super) send: Sender,
}

/// Start times of the stages of a call, on the callee's clock.
pub(super) struct CallTimestamps {
    pub(super) arrived: Instant,
    pub(super) dispatched: Instant,
    pub(super) answered: Instant,
}

/// The receiving half of a shared stream, and the bytes already received after its mark.
type SharedStart = (Receiver, Bytes);

impl IncomingCall {
    /// Serves the call. If the stream is a shared one, starts to serve its calls instead.
    pub(super) async fn run(mut self, recv: Receiver, _peer_in_flight: InFlightGuard) {
        let _in_flight = self.quic.incoming_calls.enter();
        match self.handle(recv).await {
            Ok(None) => {}
            Ok(Some((recv, rest))) => {
                self.quic
                    .serve_shared_stream(&self.connection, (self.send, recv), rest)
            }
            Err(FrameIoError::Malformed(error)) => {
                self.quic
                    .reject_malformed_stream(&self.connection, &self.call_connection, &error)
            }
            Err(FrameIoError::Reset | FrameIoError::ConnectionLost(_)) => {
                // The caller no longer reads. A reset prevents that a partial reply looks complete.
                self.send.reset();
            }
        }
    }

    /// Serves the call, or returns the stream if it is a shared one.
    async fn handle(&mut self, mut recv: Receiver) -> Result<Option<SharedStart>, FrameIoError> {
        let head = async {
            let first = recv.read().await?.ok_or(FrameError::CutShort)?;
            let arrived = Instant::now();
            let (head, rest) = read_head(&mut recv, first, |bytes: &[u8]| self.decode_head(bytes)).await?;
            Ok::<_, FrameIoError>((arrived, head, rest))
        };
        let Some(head) = with_deadline(|| Instant::now() + HEAD_TIMEOUT, pin!(head)).await else {
            return Err(FrameError::CutShort.into());
        };
        let (arrived, head, mut rest) = head?;
        let Some(head) = head else {
            return Ok(Some((recv, rest)));
        };
        let deadline = arrived + head.remaining;
        let mut permit = None;
        let is_whole = rest.len() >= head.propagated_len + head.part_len + head.len;
        let call = {
            let call = pin!(self.read_call(&head, &mut recv, &mut rest, deadline, &mut permit));
            with_deadline(|| deadline, call).await
        };
        let mut call = match call {
            Some(call) => call?,
            None => Err(CallError::new(
                ErrorCode::Deadline,
                "the deadline passed before the call had arrived",
            )),
        };
        let mut call_body = match &mut call {
            Ok(call) if head.has_body => Some(CallBody::add_to(call, recv, rest, self.body_origin())),
            _ => None,
        };
        // The clock is read only if the caller records the stages.
        let dispatched = head.stages.then(Instant::now);
        // A call has arrived when its last byte has. Time before that counts as network time.
        let arrived = dispatched.filter(|_| !is_whole).unwrap_or(arrived);
        let file = call.as_ref().ok().and_then(Call::file_instance);
        let mut outcome = match call {
            Ok(call) => self.dispatch(call, call_body.as_mut()).await?,
            Err(error) => Err(error),
        };
        let times = dispatched.map(|dispatched| CallTimestamps {
            arrived,
            dispatched,
            answered: Instant::now(),
        });
        let body = outcome.as_mut().ok().and_then(|reply| reply.body.take());
        let (bytes, value) = encode_reply(outcome, times.as_ref(), body.is_some(), file.as_deref());
        let call_body = call_body.filter(|call_body| !call_body.has_ended());
        if body.is_none() && call_body.is_none() {
            let (written, woken) = driver::catch(self.send.write(bytes, value)).await;
            woken.run_unless(self.connection.incoming_calls.count() > 1);
            return written.map(|()| None);
        }
        // The body can take an hour, and nobody needs the arguments any more.
        drop(permit);
        Box::pin(self.write_with_bodies(bytes, value, body, call_body)).await?;
        Ok(None)
    }

    /// Decodes the head of a call. The mark of a shared stream is `None`.
    fn decode_head(&self, bytes: &[u8]) -> Result<Option<(Option<CallHead>, usize)>, FrameError> {
        if bytes.first() == Some(&SHARED_STREAM)
            && !self.call_connection.is_side_connection_of(&self.connection)
        {
            return Ok(Some((None, 1)));
        }
        let decoded = frame::decode_call(bytes)?;
        Ok(decoded.map(|(head, taken)| (Some(head), taken)))
    }

    fn body_origin(&self) -> BodyOrigin {
        BodyOrigin {
            quic: Arc::clone(&self.quic),
            connection: Arc::clone(&self.connection),
            call_connection: self.call_connection.clone(),
        }
    }

    /// Writes a reply and its streamed body, if it has one. Gives up if that makes no progress, because its source or the
    /// caller has stalled. Finishes the stream when the callee also reads no more of the call.
    async fn write_with_bodies(
        &mut self,
        bytes: BytesMut,
        value: Bytes,
        body: Option<BodyStream>,
        mut call_body: Option<CallBody>,
    ) -> Result<(), FrameIoError> {
        // The callee can begin to read and answer at the same moment.
        if let Some(call_body) = &mut call_body {
            call_body.request(&mut self.send).await?;
        }
        self.send.write_part(bytes, value).await?;
        if let Some(body) = body {
            let frames = body.take().ok_or(FrameIoError::Reset)?;
            let writing = async {
                let (head, last) = write_frames(&mut self.send, frames, body.progress().stalled()).await?;
                match &call_body {
                    Some(_) => self.send.write_part(head, last).await,
                    None => self.send.write(head, last).await,
                }
            };
            tokio::select! {
                biased;
                written = writing => written?,
                () = body.progress().stalled() => return Err(FrameIoError::Reset),
            }
        }
        match call_body {
            Some(call_body) => call_body.finish_stream(&mut self.send).await,
            None => Ok(()),
        }
    }

    /// Runs a call locally, unless the peer cancels it. Asks the peer for the streamed body when the callee wants it.
    async fn dispatch(
        &mut self,
        call: Call,
        call_body: Option<&mut CallBody>,
    ) -> Result<Result<Reply, CallError>, FrameIoError> {
        let function = Arc::clone(&call.function);
        let mut outcome = self.quic.local.dispatch(call);
        let mut answered = None;
        if let Some(call_body) = call_body {
            answered = tokio::select! {
                biased;
                outcome = &mut outcome => Some(outcome),
                () = self.send.stopped() => return Err(FrameIoError::Reset),
                Ok(()) = &mut call_body.wanted => None,
            };
            if answered.is_none() {
                call_body.request(&mut self.send).await?;
            }
        }
        let outcome = match answered {
            Some(outcome) => outcome,
            // Biased, because watching for a reset takes a lock and an allocation. A call that completes at once needs
            // neither.
            None => tokio::select! {
                biased;
                outcome = &mut outcome => outcome,
                () = self.send.stopped() => return Err(FrameIoError::Reset),
            },
        };
        Ok(outcome.and_then(|reply| check_result(&function, &reply.value).map(|()| reply)))
    }

    /// Authorizes a call and reads its arguments.
    async fn read_call(
        &self,
        head: &CallHead,
        recv: &mut Receiver,
        rest: &mut Bytes,
        deadline: Instant,
        permit: &mut Option<OwnedSemaphorePermit>,
    ) -> Result<Result<Call, CallError>, FrameIoError> {
        if self.quic.is_draining() {
            return Ok(Err(drain_refusal(&self.quic.node)));
        }
        let caller = match self.authorize((head.caller, head.function)).await {
            Ok(caller) => caller,
            Err(error) => return Ok(Err(error)),
        };
        let Some((handler, function, type_hash)) = self.quic.served_function(head.function) else {
            return Ok(Err(self.not_served_error()));
        };
        match self.quic.body_permit(head.len) {
            Ok(taken) => *permit = taken,
            Err(error) => return Ok(Err(error)),
        }
        let propagated = match head.propagated_len {
            0 => Propagated::default(),
            len => Propagated::decode(&Box::pin(read_exact(recv, rest, len)).await?),
        };
        let part = match head.part_len {
            0 => None,
            len => Some(PartAddress::decode(
                &Box::pin(read_exact(recv, rest, len)).await?,
            )?),
        };
        let args = if head.has_body {
            read_exact(recv, rest, head.len).await?
        } else {
            read_body(recv, std::mem::take(rest), head.len).await?
        };
        Ok(Ok(Call {
            caller,
            handler: Some(handler),
            function,
            type_hash: Some(type_hash),
            args,
            deadline,
            trace: head.trace,
            propagated,
            hop: head.hop,
            lift_ns: 0,
            part,
            body: None,
        }))
    }

    /// Returns the caller if the peer may act as it and it may call the function. Waits for permissions that may still
    /// be on their way, unless the current ones already denied the same call.
    async fn authorize(&self, ids: (u32, u32)) -> Result<HandlerName, CallError> {
        match self.try_authorize(ids) {
            Ok(decided) => decided,
            Err(denied) => Box::pin(self.authorize_with_retry(denied, ids)).await,
        }
    }

    /// Authorizes with the current permissions. The inner error is final; the outer one may change when permissions
    /// arrive.
    fn try_authorize(&self, ids: (u32, u32)) -> Result<Result<HandlerName, CallError>, DenialReason> {
        match self
            .quic
            .authorizer
            .authorize(&self.connection, &self.quic.exports, ids)
        {
            Ok(caller) => Ok(Ok(caller)),
            Err(DenialReason::FunctionNotAllowed(_)) if self.quic.served_function(ids.1).is_none() => {
                Ok(Err(self.not_served_error()))
            }
            Err(denied) => Err(denied),
        }
    }

    async fn authorize_with_retry(
        &self,
        mut denied: DenialReason,
        ids: (u32, u32),
    ) -> Result<HandlerName, CallError> {
        let node = &self.connection.peer.node;
        if !self
            .quic
            .authorizer
            .was_denied(node, &denied.caller_label(ids), ids.1)
        {
            let authorized = timeout(AUTHORIZATION_TIMEOUT, async {
                loop {
                    let changed = self.connection.peer.callers_changed.notified();
                    match self.try_authorize(ids) {
                        Ok(decided) => return decided,
                        Err(other) => denied = other,
                    }
                    changed.await;
                }
            });
            if let Ok(decided) = authorized.await {
                return decided;
            }
        }
        Err(self.quic.reject_unauthorized(&self.connection, &denied, ids))
    }

    fn not_served_error(&self) -> CallError {
        let message = format!("node `{}` no longer serves this function", self.quic.node);
        CallError::new(ErrorCode::NotFound, message)
    }
}

/// Returns the output of a future, or `None` after the deadline. A future that is ready at once needs no timer.
async fn with_deadline<F: Future>(
    deadline: impl FnOnce() -> Instant,
    mut future: Pin<&mut F>,
) -> Option<F::Output> {
    match poll!(&mut future) {
        Poll::Ready(output) => Some(output),
        Poll::Pending => timeout_at(deadline().into(), future).await.ok(),
    }
}

/// Encodes a reply as its head and its value. Includes the callee's stages if `times` is set.
pub(super) fn encode_reply(
    outcome: Result<Reply, CallError>,
    times: Option<&CallTimestamps>,
    has_body: bool,
    file: Option<&FileInstance>,
) -> (BytesMut, Bytes) {
    let (status, body, stages) = match outcome {
        Ok(reply) if reply.is_err => (Status::Err, reply.value, reply.stages),
        Ok(reply) => (Status::Ok, reply.value, reply.stages),
        Err(error) => {
            let mut body = BytesMut::new();
            frame::encode_error(&error, &mut body);
            (Status::Failed, body.freeze(), None)
        }
    };
    let head = ReplyHead {
        status,
        stages: times.map(|times| callee_stages(stages, times, Instant::now())),
        len: body.len(),
        has_body,
        ends_file_instance: file.is_some_and(FileInstance::must_end),
    };
    let mut bytes =
        BytesMut::with_capacity(REPLY_HEAD_BYTES_MAX + body.len().min(super::frame_io::INLINE_BYTES_MAX));
    frame::encode_reply(&head, &mut bytes);
    (bytes, body)
}

/// Returns the callee's stages, including this node's own work, so that they sum to the total. Parsing and routing
/// count as decoding. Without inner stages, all time inside the call counts as its run.
fn callee_stages(inner: Option<CalleeStages>, times: &CallTimestamps, now: Instant) -> CalleeStages {
    let ns = |from: Instant, to: Instant| to.saturating_duration_since(from).as_nanos() as u64;
    let inside = ns(times.dispatched, times.answered);
    let inner = inner.unwrap_or_else(|| CalleeStages {
        total: inside,
        run: inside,
        ..CalleeStages::default()
    });
    CalleeStages {
        total: ns(times.arrived, now),
        decode: ns(times.arrived, times.dispatched) + inner.decode + inside.saturating_sub(inner.total),
        encode: inner.encode + ns(times.answered, now),
        ..inner
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn call_stages_sum_to_total() {
        let arrived = Instant::now();
        let at = |us| arrived + Duration::from_micros(us);
        let times = CallTimestamps {
            arrived,
            dispatched: at(10),
            answered: at(110),
        };
        let inner = CalleeStages {
            total: 95_000,
            decode: 5_000,
            wait: 20_000,
            run: 50_000,
            outgoing: 15_000,
            encode: 5_000,
        };
        let parts = |s: CalleeStages| s.decode + s.wait + s.run + s.outgoing + s.encode;
        let stages = callee_stages(Some(inner), &times, at(113));
        assert_eq!((stages.total, parts(stages)), (113_000, 113_000));
        assert_eq!(
            (stages.wait, stages.run, stages.outgoing),
            (20_000, 50_000, 15_000)
        );
        let stages = callee_stages(None, &times, at(113));
        assert_eq!((stages.total, parts(stages)), (113_000, 113_000));
        assert_eq!((stages.decode, stages.run), (10_000, 100_000));
    }
}
