//! Values of a component that does not import `outgoing-value.finish`: closing their stream takes its place.
//!
//! wasmCloud 1 ends an object with its stream, so components for it need not call `finish`. A flush cannot end a value,
//! because guests flush after each part.

use std::collections::BTreeMap;

use futures_util::FutureExt as _;
use wasmtime::component::{Linker, Resource, ResourceType};
use wasmtime_wasi::WasiView as _;
use wasmtime_wasi::p2::DynOutputStream;

use super::TYPES;
use super::outgoing_value::{self, OutgoingValue, WRITE_BODY};
use crate::engine::EngineKind;
use crate::host::host_call_hook;
use crate::host::interface::Interface;
use crate::store_state::StoreState;

/// The values with an open stream, by the index of that stream in the store's table.
#[derive(Default)]
pub(crate) struct OpenValues(BTreeMap<u32, Resource<OutgoingValue>>);

/// Replaces the functions that open and close the stream of a value.
pub(super) fn define(linker: &mut Linker<StoreState>, engine: EngineKind) -> wasmtime::Result<()> {
    let enter = host_call_hook(engine);
    Interface::new(linker, TYPES, enter)?.function(WRITE_BODY, |guest, args| {
        std::future::ready(open(guest, args)).boxed()
    })?;

    // A stream can wait when it is closed, but only the destructor of its resource can trap.
    let mut streams = linker.instance("wasi:io/streams@0.2.12")?;
    let resource = ResourceType::host::<DynOutputStream>();
    streams.resource_async("output-stream", resource, move |mut store, index| {
        Box::new(async move {
            enter(&mut store)?;
            close(store.data_mut(), index).await
        })
    })
}

fn open(
    guest: &mut StoreState,
    (value,): (Resource<OutgoingValue>,),
) -> wasmtime::Result<Result<Resource<DynOutputStream>, ()>> {
    let Some(stream) = outgoing_value::begin_upload(guest, &value)? else {
        return Ok(Err(()));
    };

    // As a child, it keeps the value in the table until it is closed.
    let stream = guest.table.push_child(stream, &value)?;
    let value = Resource::new_borrow(value.rep());
    guest.open_values.0.insert(stream.rep(), value);
    Ok(Ok(stream))
}

/// Closes an output stream of any kind.
async fn close(guest: &mut StoreState, index: u32) -> wasmtime::Result<()> {
    let mut stream = guest
        .ctx()
        .table
        .delete(Resource::<DynOutputStream>::new_own(index))?;
    stream.cancel().await;
    drop(stream);

    match guest.open_values.0.remove(&index) {
        Some(value) => outgoing_value::finish_at_close(guest, &value).await,
        None => Ok(()),
    }
}
