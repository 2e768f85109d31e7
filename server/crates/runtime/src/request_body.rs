//! `RequestBody`: the streamed body of a request, for the guest that reads it.
//!
//! It ends with its exchange. A guest may keep the request in its instance, and the client would then wait until it has
//! sent everything. The streamed rest is taken when the guest first reads it. Until then, its exchange can end it.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use cleave_call::dispatch::{BodyError, BodyStream, BoxedBody, Progress};
use http_body::{Body, Frame};
use http_body_util::{BodyExt as _, Full};
use parking_lot::Mutex;
use wasmtime_wasi_http::{Error, WasiBody};

/// The reader's side of a body.
struct RequestBody {
    /// The bytes that came with the head of the request.
    first: Bytes,
    open: Arc<Mutex<OpenBody>>,
    progress: Arc<Progress>,
}

#[derive(Default)]
struct OpenBody {
    /// The streamed rest, until the guest reads it.
    unread: Option<BodyStream>,
    /// `None` before that, and after the end of the exchange.
    rest: Option<BoxedBody>,
    reader: Option<Waker>,
}

/// Ends the body when it is dropped.
pub(super) struct RequestGuard(Arc<Mutex<OpenBody>>);

/// Returns the body of a request, and the guard of a streamed one. `rest` follows the first bytes.
pub(super) fn request_body(first: Bytes, rest: Option<BodyStream>) -> (WasiBody, Option<RequestGuard>) {
    let Some(rest) = rest else {
        let body = Full::new(first).map_err(|impossible| match impossible {});
        return (body.boxed_unsync(), None);
    };
    let progress = Arc::clone(rest.progress());
    let open = Arc::new(Mutex::new(OpenBody {
        unread: Some(rest),
        ..OpenBody::default()
    }));
    let guard = RequestGuard(Arc::clone(&open));
    let body = RequestBody {
        first,
        open,
        progress,
    };
    (body.boxed_unsync(), Some(guard))
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        if !self.first.is_empty() {
            let first = std::mem::take(&mut self.first);
            return Poll::Ready(Some(Ok(Frame::data(first))));
        }
        let mut open = self.open.lock();
        if let Some(unread) = open.unread.take() {
            open.rest = unread.take();
        }
        let Some(rest) = &mut open.rest else {
            self.progress.mark_request_incomplete();
            let reason = "the request has ended".to_owned();
            return Poll::Ready(Some(Err(Error::InternalError(Some(reason)))));
        };
        let polled = Pin::new(rest).poll_frame(context);
        if polled.is_pending() {
            open.reader = Some(context.waker().clone());
        }
        if matches!(polled, Poll::Ready(Some(Err(_)))) {
            self.progress.mark_request_incomplete();
        }
        polled.map_err(guest_error)
    }
}

impl Drop for RequestGuard {
    fn drop(&mut self) {
        let OpenBody { unread, rest, reader } = std::mem::take(&mut *self.0.lock());
        drop(rest);
        if let Some(unread) = unread {
            drop(unread.take());
        }
        if let Some(reader) = reader {
            reader.wake();
        }
    }
}

/// Returns the error that the guest gets.
fn guest_error(error: BodyError) -> Error {
    match error {
        BodyError::TooLarge { bytes_max } => Error::HttpRequestBodySize(Some(bytes_max)),
        BodyError::Stalled => Error::ConnectionReadTimeout,
        BodyError::Disconnected => Error::ConnectionTerminated,
        BodyError::Incomplete(reason) => Error::InternalError(Some(reason.to_string())),
    }
}
