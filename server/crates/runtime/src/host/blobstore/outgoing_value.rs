//! `OutgoingValue`: the content of a new object, which is sent while the guest writes it.
//!
//! The guest can choose the object before it writes the content or after that. Therefore, the trailers of the body name
//! it. Without them, nothing is stored.

use std::sync::Arc;

use bytes::Bytes;
use cleave_call::dispatch::{BodyError, BodyStream, Progress};
use cleave_objects::messages::{OBJECT_TRAILER, ObjectId, Request};
use futures_util::future::{BoxFuture, Shared};
use futures_util::{FutureExt as _, stream};
use http::{HeaderMap, HeaderName, HeaderValue};
use http_body::Frame;
use http_body_util::StreamBody;
use tokio::sync::mpsc;
use wasmtime::component::Resource;
use wasmtime_wasi::async_trait;
use wasmtime_wasi::p2::{DynOutputStream, OutputStream, Pollable, StreamError, StreamResult};

use super::{Fallible, read_reply, transfer_call, wait};
use crate::host::interface::Interface;
use crate::store_state::StoreState;

pub(super) const WRITE_BODY: &str = "[method]outgoing-value.outgoing-value-write-body";
pub(super) const FINISH: &str = "[static]outgoing-value.finish";

/// Number of writes that wait to be sent.
const FRAMES_MAX: usize = 4;
/// Maximum size of a write.
const WRITE_BYTES_MAX: usize = 64 << 10;

/// A value that the guest writes.
#[derive(Default)]
pub(super) struct OutgoingValue {
    object: Option<ObjectId>,
    /// `None` until the guest opens the stream.
    upload: Option<Upload>,
}

#[inline]
pub(super) fn define(types: &mut Interface<'_>) -> wasmtime::Result<()> {
    types.resource_with_drop::<OutgoingValue>("outgoing-value", dropped)?;
    types.resource_function("[static]outgoing-value.new-outgoing-value", new)?;
    types.function(WRITE_BODY, |guest, args| {
        std::future::ready(write_body(guest, args)).boxed()
    })?;
    types.function(FINISH, |guest, args| finish(guest, args).boxed())
}

fn new(guest: &mut StoreState, (): ()) -> wasmtime::Result<(Resource<OutgoingValue>,)> {
    Ok((guest.table.push(OutgoingValue::default())?,))
}

fn write_body(
    guest: &mut StoreState,
    (value,): (Resource<OutgoingValue>,),
) -> wasmtime::Result<Result<Resource<DynOutputStream>, ()>> {
    match begin_upload(guest, &value)? {
        Some(stream) => Ok(Ok(guest.table.push(stream)?)),
        None => Ok(Err(())),
    }
}

/// Returns the stream of a value, once.
pub(super) fn begin_upload(
    guest: &mut StoreState,
    value: &Resource<OutgoingValue>,
) -> wasmtime::Result<Option<DynOutputStream>> {
    if guest.table.get(value)?.upload.is_some() {
        return Ok(None);
    }
    let upload = Upload::begin(guest);
    guest.table.get_mut(value)?.upload = Some(upload.clone());
    Ok(Some(Box::new(upload)))
}

/// Chooses the object that the value becomes.
pub(super) async fn select_object(
    guest: &mut StoreState,
    value: &Resource<OutgoingValue>,
    object: ObjectId,
) -> Fallible<()> {
    let value = guest.table.get_mut(value)?;
    value.object = Some(object.clone());
    let Some(upload) = &value.upload else {
        return Ok(Ok(()));
    };
    if upload.stored.peek().is_some() {
        return Ok(Err(
            "the value is already stored, or that failed; create a new one".to_owned(),
        ));
    }
    // The guest may still write. But if it has closed the stream, some do not call `finish`.
    if upload.frames.strong_count() > 1 {
        return Ok(Ok(()));
    }
    let stored = upload.clone().finish(object);
    Ok(wait(guest, stored).await)
}

/// Stores the complete value.
async fn finish(guest: &mut StoreState, (value,): (Resource<OutgoingValue>,)) -> Fallible<()> {
    let OutgoingValue { object, upload } = guest.table.delete(value)?;
    let Some(object) = object else {
        let reason = "the value belongs to no object; call `write-data` of a container first";
        return Ok(Err(reason.to_owned()));
    };
    let upload = upload.unwrap_or_else(|| Upload::begin(guest));
    Ok(wait(guest, upload.finish(object)).await)
}

/// Stores a value whose stream the guest has closed, if it has an object. Closing has no result, so a failure traps.
/// Otherwise, the guest would confirm the object.
pub(super) async fn finish_at_close(
    guest: &mut StoreState,
    value: &Resource<OutgoingValue>,
) -> wasmtime::Result<()> {
    let value = guest.table.get_mut(value)?;
    let Some((object, upload)) = value.object.take().zip(value.upload.clone()) else {
        return Ok(());
    };

    // Guests also close the stream when they give up, and half an upload must not replace an object.
    let progress = guest.call.progress.as_ref();
    if progress.is_some_and(|progress| progress.is_request_incomplete()) {
        guest.log(
            "warn",
            "an object was not stored, because the body of the request is incomplete",
        );
        return Ok(());
    }

    let stored = wait(guest, upload.finish(object)).await;
    stored.map_err(|reason| wasmtime::Error::msg(format!("an object was not stored: {reason}")))
}

/// Tells the reason why an expected object is missing. Its name is left out, because it can be a token.
fn dropped(guest: &mut StoreState, value: OutgoingValue) {
    let is_stored = |upload: &Upload| upload.stored.peek().is_some();
    if value.object.is_some() && !value.upload.as_ref().is_some_and(is_stored) {
        guest.log(
            "warn",
            "an object was not stored, because `finish` was not called",
        );
    }
}

/// The call that stores a value. It runs while the guest waits for its stream or for the result. It is cancelled if the
/// guest drops both the stream and the value.
#[derive(Clone)]
struct Upload {
    /// The body of the call.
    frames: mpsc::Sender<Frame<Bytes>>,
    stored: Shared<BoxFuture<'static, Result<(), String>>>,
}

impl Upload {
    fn begin(guest: &mut StoreState) -> Self {
        let (frames, written) = mpsc::channel(FRAMES_MAX);
        let mut call = transfer_call(guest, &Request::Write);
        let body = stream::unfold(written, |mut written| async move {
            let frame = written.recv().await?;
            Some((Ok::<_, BodyError>(frame), written))
        });
        let progress = Progress::new(call.deadline);
        call.body = Some(BodyStream::new(StreamBody::new(body), progress));
        let router = Arc::clone(&guest.router);
        let stored = async move { read_reply(&router.dispatch(call).await) };
        Self {
            frames,
            stored: stored.boxed().shared(),
        }
    }

    /// Ends the body and returns the result of the call.
    async fn finish(self, object: ObjectId) -> Result<(), String> {
        let value = HeaderValue::try_from(object.to_trailer()).map_err(|error| error.to_string())?;
        let trailers = HeaderMap::from_iter([(HeaderName::from_static(OBJECT_TRAILER), value)]);
        let send_trailers = async {
            // This fails only if the call has ended.
            let _ = self.frames.send(Frame::trailers(trailers)).await;
            std::future::pending().await
        };
        tokio::select! {
            biased;
            stored = self.stored.clone() => stored,
            never = send_trailers => never,
        }
    }
}

#[async_trait]
impl Pollable for Upload {
    async fn ready(&mut self) {
        tokio::select! {
            biased;
            _ = self.stored.clone() => {}
            _ = self.frames.reserve() => {}
        }
    }
}

impl OutputStream for Upload {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        if bytes.len() > WRITE_BYTES_MAX {
            return Err(StreamError::trap("more was written than `check-write` allowed"));
        }
        match self.frames.try_send(Frame::data(bytes)) {
            Ok(()) => Ok(()),
            Err(mpsc::error::TrySendError::Closed(_)) => Err(StreamError::Closed),
            Err(mpsc::error::TrySendError::Full(_)) => {
                Err(StreamError::trap("`check-write` did not allow a write"))
            }
        }
    }

    /// Written data is sent without that. Only `finish` tells whether it is stored.
    fn flush(&mut self) -> StreamResult<()> {
        Ok(())
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        match self.stored.peek() {
            Some(Ok(())) => Err(StreamError::Closed),
            Some(Err(reason)) => Err(StreamError::LastOperationFailed(wasmtime::Error::msg(
                reason.clone(),
            ))),
            None if self.frames.capacity() == 0 => Ok(0),
            None => Ok(WRITE_BYTES_MAX),
        }
    }
}
