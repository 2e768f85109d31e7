//! `IncomingValue`: the content of an object, which arrives while the guest reads it.

use std::sync::Arc;

use bytes::Bytes;
use cleave_call::dispatch::{BodyError, BodyStream, BoxedBody};
use cleave_objects::messages::Request;
use futures_util::FutureExt as _;
use http_body_util::BodyExt as _;
use wasmtime::component::Resource;
use wasmtime_wasi::async_trait;
use wasmtime_wasi::p2::{DynInputStream, InputStream, Pollable, StreamError, StreamResult};

use super::{Fallible, read_reply, to_resource, transfer_call, wait};
use crate::host::interface::Interface;
use crate::store_state::StoreState;

/// A value that the guest can read.
pub(super) struct IncomingValue {
    size: u64,
    content: BodyStream,
}

#[inline]
pub(super) fn define(types: &mut Interface<'_>) -> wasmtime::Result<()> {
    types.resource::<IncomingValue>("incoming-value")?;
    types.function(
        "[static]incoming-value.incoming-value-consume-sync",
        |guest, args| read_all(guest, args).boxed(),
    )?;
    types.resource_function("[static]incoming-value.incoming-value-consume-async", open_stream)?;
    types.resource_function("[method]incoming-value.size", size)
}

/// Opens an object. `request` has its name and the range.
pub(super) async fn open(guest: &mut StoreState, request: &Request) -> Fallible<Resource<IncomingValue>> {
    let call = transfer_call(guest, request);
    let router = Arc::clone(&guest.router);
    let outcome = wait(guest, router.dispatch(call)).await;
    let value = read_reply(&outcome).and_then(|size| {
        let content = outcome
            .ok()
            .and_then(|reply| reply.body)
            .ok_or("the reply of the object store has no content")?;
        Ok(IncomingValue { size, content })
    });
    to_resource(guest, value)
}

fn size(guest: &mut StoreState, (value,): (Resource<IncomingValue>,)) -> wasmtime::Result<(u64,)> {
    Ok((guest.table.get(&value)?.size,))
}

async fn read_all(guest: &mut StoreState, (value,): (Resource<IncomingValue>,)) -> Fallible<Vec<u8>> {
    let IncomingValue { size, content } = guest.table.delete(value)?;
    let bytes_max = guest.limiter.bytes_max();
    if size > bytes_max as u64 {
        return Ok(Err(format!(
            "the object has {size} bytes, but the memory of `{}` is limited to {bytes_max}; read it as a stream",
            guest.handler
        )));
    }
    let read = wait(guest, content.collect(bytes_max)).await;
    Ok(read.map(Vec::from).map_err(|error| error.to_string()))
}

fn open_stream(
    guest: &mut StoreState,
    (value,): (Resource<IncomingValue>,),
) -> wasmtime::Result<(Result<Resource<DynInputStream>, String>,)> {
    let content = guest.table.delete(value)?.content.take();
    let stream: DynInputStream = Box::new(Download {
        content,
        chunk: Bytes::new(),
        failure: None,
    });
    Ok((Ok(guest.table.push(stream)?),))
}

/// The stream of a value.
struct Download {
    /// `None` after the end.
    content: Option<BoxedBody>,
    /// Received data that is not read.
    chunk: Bytes,
    failure: Option<BodyError>,
}

#[async_trait]
impl Pollable for Download {
    async fn ready(&mut self) {
        while self.chunk.is_empty()
            && let Some(content) = &mut self.content
        {
            match content.frame().await {
                Some(Ok(frame)) => self.chunk = frame.into_data().unwrap_or_default(),
                ended => {
                    self.failure = ended.and_then(Result::err);
                    self.content = None;
                }
            }
        }
    }
}

impl InputStream for Download {
    fn read(&mut self, size: usize) -> StreamResult<Bytes> {
        // Guests that never wait would receive nothing otherwise.
        let _ = self.ready().now_or_never();
        if self.chunk.is_empty() && self.content.is_none() {
            return Err(match self.failure.take() {
                Some(error) => StreamError::LastOperationFailed(error.into()),
                None => StreamError::Closed,
            });
        }
        Ok(self.chunk.split_to(size.min(self.chunk.len())))
    }
}
