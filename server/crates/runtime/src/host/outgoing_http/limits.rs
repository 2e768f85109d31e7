//! `RequestLimits`: the deadline of the call that sends a request, and the timeouts that its guest has set.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use http_body_util::BodyExt as _;
use tokio::sync::OwnedSemaphorePermit;
use wasmtime_wasi_http::{Error, WasiBody};

use crate::store_state::MovingDeadline;

/// The limits of one request.
pub(super) struct RequestLimits {
    pub(super) permit: OwnedSemaphorePermit,
    pub(super) deadline: MovingDeadline,
    /// The timeouts that the guest set.
    pub(super) connect: Duration,
    pub(super) first_byte: Duration,
    pub(super) between_bytes: Option<Duration>,
}

impl RequestLimits {
    /// Waits for a step of the request. Returns `None` after the guest's own timeout or the call's deadline.
    pub(super) async fn complete_within<F: Future>(&self, timeout: Duration, step: F) -> Option<F::Output> {
        tokio::select! {
            biased;
            output = step => Some(output),
            () = self.deadline.passed() => None,
            () = tokio::time::sleep(timeout) => None,
        }
    }

    /// Applies the guest's timeout between two frames to the body of a response.
    pub(super) fn limit_pauses(&self, body: WasiBody) -> WasiBody {
        match self.between_bytes {
            Some(between) => StallTimeoutBody::new(body, between).boxed_unsync(),
            None => body,
        }
    }
}

/// The body of a response, with the guest's timeout between two frames.
struct StallTimeoutBody {
    body: WasiBody,
    between: Duration,
    /// Set while the body waits for the next frame.
    timer: Option<Pin<Box<tokio::time::Sleep>>>,
}

impl StallTimeoutBody {
    fn new(body: WasiBody, between: Duration) -> Self {
        Self {
            body,
            between,
            timer: None,
        }
    }
}

impl http_body::Body for StallTimeoutBody {
    type Data = bytes::Bytes;
    type Error = Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<http_body::Frame<bytes::Bytes>, Error>>> {
        let polled = Pin::new(&mut self.body).poll_frame(context);
        if polled.is_ready() {
            self.timer = None;
            return polled;
        }
        let between = self.between;
        let timer = self
            .timer
            .get_or_insert_with(|| Box::pin(tokio::time::sleep(between)));
        timer
            .as_mut()
            .poll(context)
            .map(|()| Some(Err(Error::ConnectionReadTimeout)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> http_body::SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn stalled_body_times_out() {
        let (sender, receiver) = tokio::sync::mpsc::channel::<Result<http_body::Frame<Bytes>, Error>>(1);
        let frames = futures_util::stream::unfold(receiver, async |mut receiver| {
            receiver.recv().await.map(|frame| (frame, receiver))
        });
        let body = http_body_util::StreamBody::new(Box::pin(frames)).boxed_unsync();
        let mut body = StallTimeoutBody::new(body, Duration::from_secs(2));
        for _ in 0..3 {
            let sending = async {
                tokio::time::sleep(Duration::from_secs(1)).await;
                let frame = http_body::Frame::data(Bytes::from_static(b"x"));
                sender.send(Ok(frame)).await.unwrap();
            };
            let (frame, ()) = tokio::join!(body.frame(), sending);
            assert!(frame.unwrap().is_ok());
        }
        let stalled = body.frame().await.unwrap();
        assert!(matches!(stalled, Err(Error::ConnectionReadTimeout)));
    }
}
