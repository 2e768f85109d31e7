//! `BodyStream`: a body that is sent while it is produced, after the arguments of a call or the value of a reply.
//!
//! Its frames are chunks of data, and trailers at the end. The reader sets the pace: nobody reads a frame that its
//! receiver does not want yet. A body without an error at its end is complete.

use std::fmt;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt as _, stream};
use http_body::{Body, Frame, SizeHint};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, StreamBody};
use parking_lot::Mutex;

use super::Progress;

/// A body of any source.
pub type BoxedBody = UnsyncBoxBody<Bytes, BodyError>;

/// Reason for which a body ended before its end.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    /// The body has more bytes than its receiver accepts.
    #[error("the body has more than {bytes_max} bytes, which is the limit")]
    TooLarge { bytes_max: u64 },
    /// No data arrived for too long.
    #[error("the body made no progress in time; send data more often, or raise `timeout` in [ingress]")]
    Stalled,
    /// The client closed its connection.
    #[error("the client disconnected before the end of the body")]
    Disconnected,
    /// The source of the body failed. The text is the reason.
    #[error("the body is incomplete: {0}")]
    Incomplete(Arc<str>),
}

/// The streamed body of a call or a reply. Clones share it, so that a call can be sent again while its body is unread.
#[derive(Clone)]
pub struct BodyStream(Arc<SharedBody>);

struct SharedBody {
    /// `None` after it was taken.
    body: Mutex<Option<BoxedBody>>,
    progress: Arc<Progress>,
}

impl BodyStream {
    /// Creates the body of a call. Its data moves the deadline of `progress`.
    pub fn new<B>(body: B, progress: Arc<Progress>) -> Self
    where
        B: Body<Data = Bytes, Error = BodyError> + Send + 'static,
    {
        Self::with_progress(body, progress, false)
    }

    /// Creates the body of a reply. Each of its frames moves the deadline, because the callee decides their size.
    pub fn for_reply<B>(body: B, progress: Arc<Progress>) -> Self
    where
        B: Body<Data = Bytes, Error = BodyError> + Send + 'static,
    {
        Self::with_progress(body, progress, true)
    }

    fn with_progress<B>(body: B, progress: Arc<Progress>, is_reply: bool) -> Self
    where
        B: Body<Data = Bytes, Error = BodyError> + Send + 'static,
    {
        let recorded = RecordedBody {
            body: Box::pin(body),
            progress: Arc::clone(&progress),
            is_reply,
        };
        Self(Arc::new(SharedBody {
            body: Mutex::new(Some(recorded.boxed_unsync())),
            progress,
        }))
    }

    /// Returns the body, once. Dropping it tells the sender to stop.
    pub fn take(&self) -> Option<BoxedBody> {
        self.0.body.lock().take()
    }

    /// Returns true if the body was taken. Its call cannot be sent again.
    pub fn is_taken(&self) -> bool {
        self.0.body.lock().is_none()
    }

    /// Returns the moving deadline of the exchange.
    pub fn progress(&self) -> &Arc<Progress> {
        &self.0.progress
    }

    /// Takes the body and reads it to its end, without trailers. Fails if it has more than `bytes_max` bytes.
    pub async fn collect(&self, bytes_max: usize) -> Result<Bytes, BodyError> {
        let taken = || BodyError::Incomplete("it was already read".into());
        let mut body = self.take().ok_or_else(taken)?;
        let mut first = Bytes::new();
        let mut joined = BytesMut::new();
        while let Some(frame) = body.frame().await {
            let Ok(data) = frame?.into_data() else { continue };
            if first.len() + joined.len() + data.len() > bytes_max {
                let bytes_max = bytes_max as u64;
                return Err(BodyError::TooLarge { bytes_max });
            }
            // A body of one chunk is not copied.
            if first.is_empty() && joined.is_empty() {
                first = data;
            } else {
                joined.extend_from_slice(&std::mem::take(&mut first));
                joined.extend_from_slice(&data);
            }
        }
        Ok(if joined.is_empty() { first } else { joined.freeze() })
    }

    /// Takes the body and reads it, if it ends within `timeout`, has at most `bytes_max` bytes and no trailers. Otherwise
    /// returns `None`, and the body can still be taken with everything that was read.
    pub async fn collect_if_short(&self, bytes_max: usize, timeout: Duration) -> Option<Bytes> {
        let mut body = self.take()?;
        let mut frames = Vec::new();
        let mut bytes = 0;
        let mut timeout = pin!(tokio::time::sleep(timeout));
        let is_short = loop {
            let frame = tokio::select! {
                biased;
                frame = body.frame() => frame,
                () = &mut timeout => break false,
            };
            let Some(frame) = frame else { break true };
            let data = frame.as_ref().ok().and_then(Frame::data_ref);
            // An empty frame counts too, which limits their number.
            let length = data.map(|data| data.len().max(1));
            frames.push(frame);
            match length {
                Some(length) if bytes + length <= bytes_max => bytes += length,
                _ => break false,
            }
        };
        if is_short {
            let frames = frames.into_iter();
            let mut joined = BytesMut::with_capacity(bytes);
            joined.extend(frames.filter_map(|frame| frame.ok()?.into_data().ok()));
            return Some(joined.freeze());
        }
        let frames = stream::iter(frames).chain(http_body_util::BodyStream::new(body));
        *self.0.body.lock() = Some(StreamBody::new(frames).boxed_unsync());
        None
    }
}

impl fmt::Debug for BodyStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BodyStream")
            .field("is_taken", &self.is_taken())
            .finish_non_exhaustive()
    }
}

/// A body whose frames move the deadline of its exchange.
struct RecordedBody<B> {
    body: Pin<Box<B>>,
    progress: Arc<Progress>,
    is_reply: bool,
}

impl<B: Body<Data = Bytes, Error = BodyError>> Body for RecordedBody<B> {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let frame = ready!(self.body.as_mut().poll_frame(cx));
        match &frame {
            Some(Ok(frame)) if !self.is_reply => self.progress.record(frame.data_ref().map_or(0, Bytes::len)),
            // Whatever follows the end of a request gets the full time.
            _ => self.progress.extend(),
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    fn body(chunks: &[&'static str]) -> BodyStream {
        let frames: Vec<_> = chunks
            .iter()
            .map(|chunk| Ok(Frame::data(Bytes::from_static(chunk.as_bytes()))))
            .collect();
        let progress = Progress::new(Instant::now() + Duration::from_secs(60));
        BodyStream::new(StreamBody::new(stream::iter(frames)), progress)
    }

    #[tokio::test]
    async fn clones_share_one_body() {
        let first = body(&["a", "", "bc"]);
        let second = first.clone();
        assert!(!second.is_taken());
        assert_eq!(first.collect(3).await, Ok(Bytes::from_static(b"abc")));
        assert!(second.is_taken() && second.take().is_none());
        assert!(matches!(second.collect(3).await, Err(BodyError::Incomplete(_))));
    }

    #[tokio::test]
    async fn collecting_has_a_limit() {
        assert_eq!(body(&["abc"]).collect(3).await, Ok(Bytes::from_static(b"abc")));
        assert_eq!(
            body(&["ab", "cd"]).collect(3).await,
            Err(BodyError::TooLarge { bytes_max: 3 })
        );
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_short_body_is_read_ahead() {
        let timeout = Duration::from_secs(1);
        let short = body(&["a", "bc"]);
        let read = short.collect_if_short(3, timeout).await;
        assert_eq!(read, Some(Bytes::from_static(b"abc")));
        assert!(short.is_taken());
        let endless = stream::iter([Ok(Frame::data(Bytes::from_static(b"abcd")))]).chain(stream::pending());
        let slow = BodyStream::new(StreamBody::new(endless), Progress::new(Instant::now() + timeout));
        for (other, bytes_max) in [(body(&["ab", "cd"]), 3), (slow, 4)] {
            assert_eq!(other.collect_if_short(bytes_max, timeout).await, None);
            let mut rest = other.take().unwrap();
            let mut read = Vec::new();
            while read.len() < 4 {
                let frame = rest.frame().await.unwrap().unwrap();
                read.extend_from_slice(&frame.into_data().unwrap());
            }
            assert_eq!(read, b"abcd");
        }
    }
}
