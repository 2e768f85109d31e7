//! `CallBody`: the streamed body of a call, on the callee's side.
//!
//! The callee can read on after its reply. On multiplexed connections, the end of the reply also ends the call. The
//! stream is therefore finished when the callee reads no more.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use cleave_call::dispatch::{BodyStream, Call, Progress};
use cleave_protocol::frame::CONTINUE;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::body_frames::{BodyFrames, BodyOrigin};
use super::call_connection::{Receiver, Sender};
use super::frame_io::FrameIoError;

/// The streamed body of a call, while its callee can read it.
pub(super) struct CallBody {
    /// Resolves when the callee wants to read it.
    pub(super) wanted: oneshot::Receiver<()>,
    is_requested: bool,
    /// Cancelled when the callee reads no more.
    ended: CancellationToken,
    progress: Arc<Progress>,
}

impl CallBody {
    /// Adds the body that follows `rest` on a stream to its call.
    pub(super) fn add_to(call: &mut Call, recv: Receiver, rest: Bytes, origin: BodyOrigin) -> Self {
        let (wanted, is_wanted) = oneshot::channel();
        let frames = BodyFrames::new(recv, rest, Some(wanted), origin);
        let progress = Progress::new(call.deadline);
        let ended = CancellationToken::new();
        let body = frames.into_body(ended.clone().drop_guard());
        call.body = Some(BodyStream::new(body, Arc::clone(&progress)));
        Self {
            wanted: is_wanted,
            is_requested: false,
            ended,
            progress,
        }
    }

    /// Asks the peer to send the body, unless that was done before.
    pub(super) async fn request(&mut self, send: &mut Sender) -> Result<(), FrameIoError> {
        if std::mem::replace(&mut self.is_requested, true) {
            return Ok(());
        }
        let head = BytesMut::from(&[CONTINUE][..]);
        send.write_part(head, Bytes::new()).await
    }

    /// Returns true if the callee reads no more.
    pub(super) fn has_ended(&self) -> bool {
        self.ended.is_cancelled()
    }

    /// Finishes the stream behind the reply when the callee reads no more, or when the body makes no more progress.
    pub(super) async fn finish_stream(self, send: &mut Sender) -> Result<(), FrameIoError> {
        tokio::select! {
            biased;
            () = self.ended.cancelled() => {}
            () = send.stopped() => return Err(FrameIoError::Reset),
            () = self.progress.stalled() => {}
        }
        send.finish().await
    }
}
