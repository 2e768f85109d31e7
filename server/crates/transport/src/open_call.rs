//! `OpenCall`: one call on its stream, from its head to the end of the reply.
//!
//! The head and small arguments are sent in one write. The streamed body of a call waits until the callee asks for it,
//! so that a call which is refused can be sent to another node. A task then sends it, so that neither the reply nor its
//! reader can block it. It continues after the reply for as long as the callee reads. Dropping the call or the body of
//! its reply resets the stream, which cancels the call at the callee.

use std::sync::Arc;
use std::time::Instant;

use bytes::{Buf as _, Bytes, BytesMut};
use cleave_call::dispatch::{BodyStream, Call, Progress, Reply};
use cleave_common::shutdown::Tasks;
use cleave_protocol::CallError;
use cleave_protocol::frame::{self, CONTINUE, FrameError, ReplyHead, Status};
use tokio_util::task::AbortOnDropHandle;

use super::PeerTransport;
use super::body_frames::{BodyFrames, BodyOrigin, write_body};
use super::call_connection::{CallConnection, Receiver, Sender};
use super::client::CallStart;
use super::driver;
use super::frame_io::{FrameIoError, read_body, read_exact, read_head};
use super::in_flight::InFlightGuard;
use super::peer_connection::PeerConnection;
use super::side_connection::SideConnection;

/// A call whose stream is open.
pub(super) struct OpenCall {
    pub(super) connection: Arc<PeerConnection>,
    /// `None` if the stream is on the peer connection itself.
    pub(super) side_connection: Option<Arc<SideConnection>>,
    pub(super) head: BytesMut,
    pub(super) upload: Upload,
    /// Counts the call as in flight. The body of the reply takes it over.
    pub(super) in_flight: Option<(InFlightGuard, Option<InFlightGuard>)>,
}

/// A reply without its streamed body, and the bytes that followed it.
type ReplyStart = (ReplyHead, Bytes, Bytes);

impl OpenCall {
    /// Returns the connection of the stream.
    pub(super) fn call_connection(&self) -> &CallConnection {
        match &self.side_connection {
            Some(side_connection) => &side_connection.connection,
            None => &self.connection.call_connection,
        }
    }

    /// Sends the call and reads the reply.
    pub(super) async fn exchange(
        &mut self,
        mut recv: Receiver,
        quic: &Arc<PeerTransport>,
        call: &Call,
        CallStart { began, connecting }: CallStart,
    ) -> Result<Result<Reply, CallError>, FrameIoError> {
        let head = std::mem::take(&mut self.head);
        let call_head_bytes = u8::try_from(head.len()).unwrap_or(u8::MAX);
        if call.body.is_some() {
            self.connection.check_liveness();
        }
        let (written, woken) = driver::catch(self.upload.write_call(head, call)).await;
        match written {
            // After a reset, the callee does not read the arguments. Its reply has the reason.
            Ok(()) | Err(FrameIoError::Reset) => {}
            Err(error) => return Err(error),
        }
        // The clock is read only if the call is sampled.
        let sent_ns = if call.trace.sampled {
            began.elapsed().saturating_sub(connecting).as_nanos() as u64
        } else {
            0
        };
        // After the clock is read, because the callee can take over this core as soon as the packet is sent.
        woken.run_unless(self.connection.outgoing_calls.count() > 1);
        let start = self.read_reply(&mut recv, &quic.tasks, call).await;
        if call.body.is_none() {
            self.upload.set_complete();
        }
        let (head, value, rest) = start?;
        let mut body = None;
        if head.has_body || self.upload.has_begun() {
            self.connection.check_liveness();
            let frames = self.reply_frames(recv, rest, quic, call);
            let guard = (std::mem::take(&mut self.upload), self.in_flight.take());
            if head.has_body {
                let progress = match &call.body {
                    Some(body) => Arc::clone(body.progress()),
                    // The reply gets as much time for each of its chunks as the call had.
                    None => Progress::new(Instant::now() + call.deadline.saturating_duration_since(began)),
                };
                body = Some(BodyStream::for_reply(frames.into_body(guard), progress));
            } else {
                frames.finish_later(guard);
            }
        }
        if let Some(part) = call.part.as_ref().filter(|_| head.ends_file_instance) {
            part.file.end_after_request();
        }
        if head.status == Status::Failed {
            return Ok(Err(frame::decode_error(&value)?));
        }
        Ok(Ok(Reply {
            is_err: head.status == Status::Err,
            stages: head.stages,
            sent_ns,
            connect_ns: connecting.as_nanos() as u64,
            call_head_bytes,
            body,
            ..Reply::new(value)
        }))
    }

    /// Returns what follows the value of a reply. After that, the callee can still read the streamed body of the call.
    fn reply_frames(
        &self,
        recv: Receiver,
        rest: Bytes,
        quic: &Arc<PeerTransport>,
        call: &Call,
    ) -> BodyFrames {
        let origin = BodyOrigin {
            quic: Arc::clone(quic),
            connection: Arc::clone(&self.connection),
            call_connection: self.call_connection().clone(),
        };
        let frames = BodyFrames::new(recv, rest, None, origin);
        match &call.body {
            Some(body) => frames.with_late_end(&quic.tasks, body.progress()),
            None => frames,
        }
    }

    /// Reads the head and the value of the reply. Sends the streamed body of the call when the callee wants it.
    async fn read_reply(
        &mut self,
        recv: &mut Receiver,
        tasks: &Tasks,
        call: &Call,
    ) -> Result<ReplyStart, FrameIoError> {
        let mut first = Bytes::new();
        if let Some(body) = &call.body {
            first = recv.read().await?.ok_or(FrameError::CutShort)?;
            if first.first() == Some(&CONTINUE) {
                first.advance(1);
                self.upload.start(tasks, body);
            }
        }
        let stages = call.trace.sampled;
        let decode = |bytes: &[u8]| frame::decode_reply(bytes, stages);
        let (head, mut rest) = read_head(recv, first, decode).await?;
        if !head.has_body && !self.upload.has_begun() {
            let value = read_body(recv, rest, head.len).await?;
            return Ok((head, value, Bytes::new()));
        }
        // The callee can read the call while it sends the reply, and after that.
        if let Some(body) = &call.body {
            self.upload.start(tasks, body);
        }
        let value = read_exact(recv, &mut rest, head.len).await?;
        Ok((head, value, rest))
    }
}

/// The sending half of a call, or the task that sends the streamed body.
#[derive(Default)]
pub(super) struct Upload {
    send: Option<ResetOnDrop>,
    task: Option<AbortOnDropHandle<Option<()>>>,
}

impl Upload {
    pub(super) fn new(send: Sender) -> Self {
        let send = ResetOnDrop {
            send,
            is_complete: false,
        };
        Self {
            send: Some(send),
            task: None,
        }
    }

    /// Writes the head and the arguments of the call. Finishes the stream unless a body follows.
    async fn write_call(&mut self, head: BytesMut, call: &Call) -> Result<(), FrameIoError> {
        let Some(ResetOnDrop { send, .. }) = &mut self.send else {
            return Ok(());
        };
        match &call.body {
            None => send.write(head, call.args.clone()).await,
            Some(_) => send.write_part(head, call.args.clone()).await,
        }
    }

    /// Sends the streamed body in a task, unless that was started before.
    fn start(&mut self, tasks: &Tasks, body: &BodyStream) {
        let Some(mut send) = self.send.take() else { return };
        let Some(body) = body.take() else { return };
        let task = tasks.spawn("streamed body", async move {
            // If this fails, the reply has the reason. It can still follow if the callee only reads no more. On a
            // multiplexed connection, a reset would end it too.
            let written = write_body(&mut send.send, body).await;
            if matches!(written, Ok(()) | Err(FrameIoError::Reset)) {
                send.set_complete();
            }
        });
        self.task = Some(AbortOnDropHandle::new(task));
    }

    /// Returns true if the callee has asked for the streamed body.
    fn has_begun(&self) -> bool {
        self.task.is_some()
    }

    fn set_complete(&mut self) {
        if let Some(send) = &mut self.send {
            send.set_complete();
        }
    }
}

/// Resets the stream if it is dropped before it is complete, because quinn would finish it normally. A stream that the
/// callee no longer reads counts as complete.
struct ResetOnDrop {
    send: Sender,
    is_complete: bool,
}

impl ResetOnDrop {
    fn set_complete(&mut self) {
        self.is_complete = true;
    }
}

impl Drop for ResetOnDrop {
    fn drop(&mut self) {
        if !self.is_complete {
            self.send.reset();
        }
    }
}
