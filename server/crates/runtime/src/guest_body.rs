//! `GuestBody`: the body of a response while its guest writes it.
//!
//! wasmtime ends a body without an error when its store is dropped, so a response that was cut short would look
//! complete. Therefore the task that runs the guest has a [`BodyGuard`], which closes the body before that. What the
//! guest wrote until then can still be read. In the other direction, a reader that gives up stops the guest.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Instant;

use bytes::Bytes;
use cleave_call::dispatch::{BodyError, BoxedBody, Progress};
use futures_util::FutureExt as _;
use http_body::{Body, Frame};
use http_body_util::BodyExt as _;
use parking_lot::Mutex;
use wasmtime_wasi_http::{Error, WasiBody};

/// The maximum size of the data that the reader gets at once. Each part is progress of the exchange, so a slow reader of
/// a large chunk does not seem to have stalled.
const PART_BYTES_MAX: usize = 64 << 10;
/// The number of steps to the end of what a guest can have written ahead: two chunks, the trailers and the end.
const STEPS_AHEAD_MAX: usize = 4;

/// The reader's side of a body. Dropping it before the end stops the guest.
pub(super) struct GuestBody(Arc<Mutex<BodyState>>);

/// The side of the task that runs the guest. Dropping it closes the body.
pub(super) struct BodyGuard {
    state: Arc<Mutex<BodyState>>,
    progress: Arc<Progress>,
}

struct BodyState {
    /// `None` after the end.
    source: Option<BoxedBody>,
    /// What was written, but not read.
    unread: VecDeque<Frame<Bytes>>,
    end: Option<Result<(), BodyError>>,
    /// What `content-length` announces, less what was written.
    missing_bytes: Option<i128>,
    is_abandoned: bool,
    /// Wakes the task of the reader, and that of the guard.
    reader: Option<Waker>,
    guard: Option<Waker>,
}

impl GuestBody {
    /// Creates the two sides of a body that a guest writes. `length_bytes` is that of its `content-length`.
    pub(super) fn new(
        body: WasiBody,
        length_bytes: Option<u64>,
        progress: Arc<Progress>,
    ) -> (Self, BodyGuard) {
        let state = Arc::new(Mutex::new(BodyState {
            source: Some(body.map_err(|error| body_error(&error)).boxed_unsync()),
            unread: VecDeque::new(),
            end: None,
            missing_bytes: length_bytes.map(i128::from),
            is_abandoned: false,
            reader: None,
            guard: None,
        }));
        let guard = BodyGuard {
            state: Arc::clone(&state),
            progress,
        };
        (Self(state), guard)
    }

    /// Returns a frame, so that it is read again.
    pub(super) fn unread(&self, frame: Frame<Bytes>) {
        self.0.lock().unread.push_front(frame);
    }
}

impl BodyGuard {
    /// Ends the body after what was written, because its guest has returned normally. Some SDKs, such as Spin's for Go,
    /// never finish a body. It stays incomplete if it lacks its announced length.
    pub(super) fn end_at_return(&self) {
        let mut state = self.state.lock();
        state.read_written(STEPS_AHEAD_MAX);
        if state.end.is_none() && state.source.is_some() && state.missing_bytes.is_none_or(|bytes| bytes == 0)
        {
            state.set_end(Ok(()));
        }
    }

    /// Closes the body, because its guest has ended. Returns true if the guest owes nothing: the body is complete, or its
    /// reader has given up.
    pub(super) fn close(self) -> bool {
        self.close_now()
    }

    fn close_now(&self) -> bool {
        let mut state = self.state.lock();
        state.read_written(STEPS_AHEAD_MAX);
        if state.end.is_none() {
            state.set_end(Err(if Instant::now() >= self.progress.deadline() {
                BodyError::Stalled
            } else {
                BodyError::Incomplete("its handler ended before it".into())
            }));
        }
        state.is_abandoned || state.end == Some(Ok(()))
    }

    /// Resolves if the reader gives up before the end.
    pub(super) async fn abandoned(&self) {
        self.wait_until(|state| state.is_abandoned).await;
    }

    /// Resolves when the guest has written everything. Fails if the body is incomplete. If the reader has given up, the
    /// error is `Disconnected`.
    pub(super) async fn ended(&self) -> Result<(), BodyError> {
        self.wait_until(|state| state.is_abandoned || state.end.is_some())
            .await;
        let end = self.state.lock().end.clone();
        end.unwrap_or(Err(BodyError::Disconnected))
    }

    async fn wait_until(&self, condition: fn(&BodyState) -> bool) {
        std::future::poll_fn(|context| {
            let mut state = self.state.lock();
            if condition(&state) {
                return Poll::Ready(());
            }
            state.guard = Some(context.waker().clone());
            Poll::Pending
        })
        .await;
    }
}

impl Drop for BodyGuard {
    fn drop(&mut self) {
        self.close_now();
    }
}

impl BodyState {
    /// Moves the next frame of the source to `unread`, or records the end. Does nothing after the end.
    fn poll_source(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let Some(source) = &mut self.source else {
            return Poll::Ready(());
        };
        match ready!(Pin::new(source).poll_frame(context)) {
            Some(Ok(frame)) => {
                if let (Some(missing), Some(data)) = (&mut self.missing_bytes, frame.data_ref()) {
                    *missing -= data.len() as i128;
                }
                self.unread.push_back(frame);
            }
            Some(Err(error)) => self.set_end(Err(error)),
            None => self.set_end(Ok(())),
        }
        Poll::Ready(())
    }

    /// Reads what the guest has written so far, up to this number of frames or to the end. Never waits.
    fn read_written(&mut self, steps_max: usize) {
        let reading = std::future::poll_fn(|context| {
            for _ in 0..steps_max {
                if self.poll_source(context).is_pending() {
                    break;
                }
            }
            Poll::Ready(())
        });
        // The source is also pending if the task has used up its budget, but here that must mean: nothing was written.
        let _ = tokio::task::unconstrained(reading).now_or_never();
    }

    fn set_end(&mut self, end: Result<(), BodyError>) {
        self.source = None;
        self.end = Some(end);
        for waker in [self.reader.take(), self.guard.take()].into_iter().flatten() {
            waker.wake();
        }
    }

    fn next_part(&mut self) -> Option<Frame<Bytes>> {
        if let Some(data) = self.unread.front_mut()?.data_mut()
            && data.len() > PART_BYTES_MAX
        {
            return Some(Frame::data(data.split_to(PART_BYTES_MAX)));
        }
        self.unread.pop_front()
    }
}

impl Body for GuestBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let mut state = self.0.lock();
        loop {
            if let Some(part) = state.next_part() {
                return Poll::Ready(Some(Ok(part)));
            }
            if let Some(end) = &state.end {
                return Poll::Ready(end.clone().err().map(Err));
            }
            if state.poll_source(context).is_pending() {
                // The guard also wakes the reader, when it closes the body.
                state.reader = Some(context.waker().clone());
                return Poll::Pending;
            }
        }
    }
}

impl Drop for GuestBody {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        // The reader may know the length and stop right before the end.
        state.read_written(1);
        if state.end.is_none() {
            state.is_abandoned = true;
            // The guest's next write fails.
            state.source = None;
            if let Some(guard) = state.guard.take() {
                guard.wake();
            }
        }
    }
}

fn body_error(error: &Error) -> BodyError {
    BodyError::Incomplete(match error {
        // The guest's own end of a body has no reason.
        Error::HttpProtocolError | Error::HttpResponseBodySize(_) => {
            "its handler dropped it, or its length differs from `content-length`".into()
        }
        error => error.to_string().into(),
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::{StreamExt as _, stream};
    use http_body_util::StreamBody;
    use tokio::sync::mpsc;

    use super::*;

    type Frames = mpsc::Sender<Frame<Bytes>>;

    /// Returns the two sides of a body, and what its guest writes to. The body ends when that is dropped.
    fn streamed() -> (Frames, GuestBody, BodyGuard) {
        with_length(None)
    }

    fn with_length(length_bytes: Option<u64>) -> (Frames, GuestBody, BodyGuard) {
        let (frames, written) = mpsc::channel(3);
        let written = stream::unfold(written, async |mut written| {
            Some((written.recv().await?, written))
        });
        let body: WasiBody = StreamBody::new(written.map(Ok).boxed()).boxed_unsync();
        let progress = Progress::new(Instant::now() + Duration::from_secs(60));
        let (body, guard) = GuestBody::new(body, length_bytes, progress);
        (frames, body, guard)
    }

    fn data(length: usize) -> Frame<Bytes> {
        Frame::data(Bytes::from(vec![7; length]))
    }

    async fn read(body: &mut GuestBody) -> Option<Result<usize, BodyError>> {
        let frame = body.frame().await?;
        Some(frame.map(|frame| frame.into_data().unwrap().len()))
    }

    #[tokio::test]
    async fn body_cut_by_its_guest_is_incomplete() {
        let (frames, mut body, guard) = streamed();
        frames.send(data(PART_BYTES_MAX + 1)).await.unwrap();
        let reading = async {
            assert_eq!(read(&mut body).await, Some(Ok(PART_BYTES_MAX)));
            assert_eq!(read(&mut body).await, Some(Ok(1)));
            assert!(matches!(
                read(&mut body).await,
                Some(Err(BodyError::Incomplete(_)))
            ));
        };
        let closing = async {
            tokio::task::yield_now().await;
            assert!(!guard.close());
        };
        // The source ends without an error, but only after the guard has closed the body.
        tokio::join!(reading, closing);
        drop(frames);
    }

    #[tokio::test]
    async fn normal_return_ends_a_body_unless_its_length_disagrees() {
        for (length_bytes, is_complete) in [(None, true), (Some(5), true), (Some(6), false), (Some(4), false)]
        {
            let (frames, mut body, guard) = with_length(length_bytes);
            frames.send(data(5)).await.unwrap();
            guard.end_at_return();

            assert_eq!(guard.close(), is_complete, "{length_bytes:?}");
            assert_eq!(read(&mut body).await, Some(Ok(5)));
            assert_eq!(read(&mut body).await.is_none(), is_complete);
        }
    }

    #[tokio::test]
    async fn complete_body_remains_readable_after_its_guest() {
        let (frames, mut body, guard) = streamed();
        frames.send(data(1)).await.unwrap();
        frames.send(data(2)).await.unwrap();
        drop(frames);
        assert!(guard.close());
        assert_eq!(read(&mut body).await, Some(Ok(1)));
        assert_eq!(read(&mut body).await, Some(Ok(2)));
        assert_eq!(read(&mut body).await, None);
    }

    #[tokio::test]
    async fn body_is_complete_although_its_task_has_no_budget() {
        let (frames, mut body, guard) = streamed();
        frames.send(data(1)).await.unwrap();
        drop(frames);
        let (sender, mut messages) = mpsc::channel(1_000);
        while sender.try_send(()).is_ok() {}
        while messages.recv().now_or_never().is_some() {}
        assert!(!messages.is_empty());
        assert!(guard.close());
        assert_eq!(read(&mut body).await, Some(Ok(1)));
        assert_eq!(read(&mut body).await, None);
    }

    #[tokio::test]
    async fn guard_learns_how_the_reader_ends() {
        let (frames, body, guard) = streamed();
        assert_eq!(guard.abandoned().now_or_never(), None);
        drop(body);
        guard.abandoned().await;
        assert_eq!(guard.ended().await, Err(BodyError::Disconnected));
        assert!(frames.is_closed());
        assert!(guard.close(), "the guest need not finish it");

        let (frames, mut body, guard) = streamed();
        drop(frames);
        let (read, ended) = tokio::join!(read(&mut body), guard.ended());
        assert_eq!((read, ended), (None, Ok(())));
    }
}
