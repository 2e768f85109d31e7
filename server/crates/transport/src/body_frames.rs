//! `BodyFrames`: the streamed body of a call or a reply on its stream.
//!
//! The flow control of the stream holds the sender back, so at most one window of a slow body is in memory. A body that
//! its sender could not finish ends with the reason, or with the reset of the stream.

use std::sync::Arc;
use std::task::Poll;

use bytes::{Bytes, BytesMut};
use cleave_call::dispatch::{BodyError, BoxedBody, Progress};
use cleave_common::shutdown::Tasks;
use cleave_protocol::error::MESSAGE_BYTES_MAX;
use cleave_protocol::frame::{self, BODY_FRAME_BYTES_MAX, BodyFrame, FrameError};
use cleave_protocol::http_call::{HEADERS_MAX, Headers, decode_trailers, encode_trailers};
use futures_util::{poll, stream};
use http::{HeaderMap, HeaderName, HeaderValue};
use http_body::{Body, Frame};
use http_body_util::{BodyExt as _, StreamBody};
use tokio::sync::oneshot;

use super::PeerTransport;
use super::call_connection::{CallConnection, ConnectionLost, Receiver, Sender};
use super::frame_io::{FrameIoError, INLINE_BYTES_MAX, read_exact, read_head};
use super::peer_connection::PeerConnection;

/// Maximum length of the head of a frame.
const HEAD_BYTES_MAX: usize = 1 + 1 + 3;
/// Size of the data in a full frame. With its head it fits one chunk of a multiplexed connection.
const DATA_BYTES_MAX: usize = BODY_FRAME_BYTES_MAX - HEAD_BYTES_MAX;

/// Writes a body and finishes the stream. Returns `Reset` as soon as the peer reads no more.
pub(super) async fn write_body(send: &mut Sender, body: BoxedBody) -> Result<(), FrameIoError> {
    let (head, last) = write_frames(send, body, std::future::pending()).await?;
    send.write(head, last).await
}

/// Writes a body except for its last frame, which is returned. If `stalled` resolves while the body has no frame, the
/// last one tells the peer so.
pub(super) async fn write_frames(
    send: &mut Sender,
    mut body: BoxedBody,
    stalled: impl Future<Output = ()>,
) -> Result<(BytesMut, Bytes), FrameIoError> {
    let mut stalled = std::pin::pin!(stalled);
    loop {
        let mut next = body.frame();
        // Watching the peer takes the connection's lock. A frame that is ready at once does not need that.
        let frame = match poll!(&mut next) {
            Poll::Ready(frame) => frame,
            Poll::Pending => tokio::select! {
                biased;
                frame = next => frame,
                () = send.stopped() => return Err(FrameIoError::Reset),
                () = &mut stalled => Some(Err(BodyError::Stalled)),
            },
        };
        let last = match frame {
            None => (BodyFrame::End, Bytes::new()),
            Some(Err(error)) => failed(&error),
            Some(Ok(frame)) => match frame.into_data() {
                Ok(data) => {
                    write_data(send, data).await?;
                    continue;
                }
                Err(frame) => match frame.into_trailers() {
                    Ok(trailers) => end_with_trailers(&trailers),
                    Err(_) => continue,
                },
            },
        };
        return Ok((encode_head(last.0), last.1));
    }
}

async fn write_data(send: &mut Sender, mut data: Bytes) -> Result<(), FrameIoError> {
    while !data.is_empty() {
        let chunk = data.split_to(data.len().min(DATA_BYTES_MAX));
        send.write_part(encode_head(BodyFrame::Data(chunk.len())), chunk)
            .await?;
    }
    Ok(())
}

fn encode_head(frame: BodyFrame) -> BytesMut {
    let inlined = match frame {
        BodyFrame::Data(len) if len <= INLINE_BYTES_MAX => len,
        _ => 0,
    };
    let mut head = BytesMut::with_capacity(HEAD_BYTES_MAX + inlined);
    frame::encode_body_frame(frame, &mut head);
    head
}

fn failed(error: &BodyError) -> (BodyFrame, Bytes) {
    let reason = match error {
        BodyError::Incomplete(reason) => reason.to_string(),
        error => error.to_string(),
    };
    let reason = &reason[..reason.floor_char_boundary(MESSAGE_BYTES_MAX)];
    (
        BodyFrame::Failed(reason.len()),
        Bytes::copy_from_slice(reason.as_bytes()),
    )
}

fn end_with_trailers(trailers: &HeaderMap) -> (BodyFrame, Bytes) {
    let headers: Headers = trailers
        .iter()
        .map(|(name, value)| (name.as_str().to_owned(), Bytes::copy_from_slice(value.as_bytes())))
        .collect();
    let bytes = encode_trailers(&headers);
    if trailers.len() > HEADERS_MAX || bytes.len() > BODY_FRAME_BYTES_MAX {
        return failed(&BodyError::Incomplete("it has too many trailers".into()));
    }
    (BodyFrame::Trailers(bytes.len()), bytes)
}

fn trailers_from(headers: Headers) -> Result<HeaderMap, FrameError> {
    let mut trailers = HeaderMap::with_capacity(headers.len());
    for (name, value) in headers {
        let name = HeaderName::try_from(name).map_err(|_| FrameError::Malformed("trailer"))?;
        let value = HeaderValue::from_maybe_shared(value).map_err(|_| FrameError::Malformed("trailer"))?;
        trailers.append(name, value);
    }
    Ok(trailers)
}

/// Origin of a body, for its errors.
pub(super) struct BodyOrigin {
    pub(super) quic: Arc<PeerTransport>,
    pub(super) connection: Arc<PeerConnection>,
    pub(super) call_connection: CallConnection,
}

impl BodyOrigin {
    /// Returns the error of a body that could not be read. Malformed frames close their connection.
    fn body_error(&self, error: FrameIoError) -> BodyError {
        let node = &self.connection.peer.node;
        let reason = match error {
            // The task that sent the body has ended. That affects only this body.
            FrameIoError::Malformed(FrameError::CutShort) | FrameIoError::Reset => {
                format!("node `{node}` cancelled it")
            }
            FrameIoError::Malformed(error) => {
                self.quic
                    .reject_malformed_stream(&self.connection, &self.call_connection, &error);
                format!("node `{node}` sent a malformed frame: {error}")
            }
            FrameIoError::ConnectionLost(ConnectionLost::Quic(error)) => {
                self.connection.unreachable_error(&error).message
            }
            FrameIoError::ConnectionLost(ConnectionLost::Mux { reason, .. }) => {
                format!("the side connection to node `{node}` is lost: {reason}")
            }
        };
        BodyError::Incomplete(reason.into())
    }
}

/// A body that is being received.
pub(super) struct BodyFrames {
    recv: Receiver,
    /// Received bytes that are not read yet.
    rest: Bytes,
    /// Missing bytes of the current data frame.
    data_left: usize,
    /// True behind the trailers.
    is_complete: bool,
    /// Notified when the first frame is wanted.
    wanted: Option<oneshot::Sender<()>>,
    /// Set if the peer can finish the stream later than the body. The task that waits for it gives up when there is no
    /// more progress.
    late_end: Option<(Tasks, Arc<Progress>)>,
    origin: BodyOrigin,
}

impl BodyFrames {
    /// Creates the body that follows `rest` on a stream. `wanted` is notified when its reader asks for the first frame.
    pub(super) fn new(
        recv: Receiver,
        rest: Bytes,
        wanted: Option<oneshot::Sender<()>>,
        origin: BodyOrigin,
    ) -> Self {
        Self {
            recv,
            rest,
            data_left: 0,
            is_complete: false,
            wanted,
            late_end: None,
            origin,
        }
    }

    /// Expects that the callee reads the rest of its call after its reply, and then finishes the stream.
    pub(super) fn with_late_end(self, tasks: &Tasks, progress: &Arc<Progress>) -> Self {
        Self {
            late_end: Some((tasks.clone(), Arc::clone(progress))),
            ..self
        }
    }

    /// Returns the body. It drops `guard` at the end of the stream, or when it is dropped before its own end.
    pub(super) fn into_body<G: Send + 'static>(
        self,
        guard: G,
    ) -> impl Body<Data = Bytes, Error = BodyError> + Send + 'static {
        StreamBody::new(stream::unfold(Some((self, guard)), |state| async move {
            let (mut frames, guard): (Self, G) = state?;
            match frames.next().await {
                Ok(Some(frame)) => Some((Ok(frame), Some((frames, guard)))),
                Ok(None) if frames.late_end.is_none() => {
                    frames.read_end().await.err().map(|error| (Err(error), None))
                }
                Ok(None) => {
                    frames.finish_later(guard);
                    None
                }
                Err(error) => Some((Err(error), None)),
            }
        }))
    }

    /// Waits for the late end of the stream in a task, and then drops `guard`.
    pub(super) fn finish_later<G: Send + 'static>(mut self, guard: G) {
        let Some((tasks, progress)) = self.late_end.take() else {
            return;
        };
        tasks.spawn("rest of a call", async move {
            tokio::select! {
                biased;
                _ = self.read_end() => {}
                () = progress.stalled() => {}
            }
            drop(guard);
        });
    }

    /// Returns the next data or the trailers, and `None` behind the last frame.
    async fn next(&mut self) -> Result<Option<Frame<Bytes>>, BodyError> {
        if let Some(wanted) = self.wanted.take() {
            // The call may have ended.
            let _ = wanted.send(());
        }
        match self.read_frame().await {
            Ok(BodyFrame::Failed(len)) => {
                let reason = read_exact(&mut self.recv, &mut self.rest, len)
                    .await
                    .map_err(|error| self.origin.body_error(error))?;
                Err(BodyError::Incomplete(String::from_utf8_lossy(&reason).into()))
            }
            Ok(BodyFrame::Trailers(len)) => {
                let trailers = self
                    .read_trailers(len)
                    .await
                    .map_err(|error| self.origin.body_error(error))?;
                self.is_complete = true;
                Ok(Some(Frame::trailers(trailers)))
            }
            Ok(BodyFrame::Data(_)) => {
                let data = self
                    .read_data()
                    .await
                    .map_err(|error| self.origin.body_error(error))?;
                Ok(Some(Frame::data(data)))
            }
            Ok(BodyFrame::End) => Ok(None),
            Err(error) => Err(self.origin.body_error(error)),
        }
    }

    /// Reads the head of the next frame, unless one is being read. The end also follows the trailers.
    async fn read_frame(&mut self) -> Result<BodyFrame, FrameIoError> {
        if self.data_left > 0 {
            return Ok(BodyFrame::Data(self.data_left));
        }
        if self.is_complete {
            return Ok(BodyFrame::End);
        }
        let first = std::mem::take(&mut self.rest);
        let (frame, rest) = read_head(&mut self.recv, first, frame::decode_body_frame).await?;
        self.rest = rest;
        if let BodyFrame::Data(len) = frame {
            self.data_left = len;
        }
        Ok(frame)
    }

    /// Reads the end of the stream. The body is complete, even if the connection is lost before that.
    async fn read_end(&mut self) -> Result<(), BodyError> {
        let behind = if self.rest.is_empty() {
            self.recv.read().await.unwrap_or_default()
        } else {
            Some(self.rest.clone())
        };
        match behind {
            Some(_) => Err(self.origin.body_error(FrameError::Trailing.into())),
            None => Ok(()),
        }
    }

    /// Reads available data of the current frame.
    async fn read_data(&mut self) -> Result<Bytes, FrameIoError> {
        if self.rest.is_empty() {
            let more = self.recv.read_joined().await?;
            self.rest = more.ok_or(FrameError::CutShort)?;
        }
        let data = self.rest.split_to(self.rest.len().min(self.data_left));
        self.data_left -= data.len();
        Ok(data)
    }

    async fn read_trailers(&mut self, len: usize) -> Result<HeaderMap, FrameIoError> {
        let bytes = read_exact(&mut self.recv, &mut self.rest, len).await?;
        let headers = decode_trailers(&bytes).map_err(|_| FrameError::Malformed("trailers"))?;
        Ok(trailers_from(headers)?)
    }
}
