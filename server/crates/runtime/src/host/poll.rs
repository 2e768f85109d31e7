//! The functions of `wasi:io/poll` that block. They keep the stack of a long wait, which explains a missed deadline.
//!
//! A guest that waits gets no tick, and its stack can be read only from within its call of the host.

use std::time::Instant;

use wasmtime::StoreContextMut;
use wasmtime::component::{Linker, Resource};
use wasmtime_wasi::p2::DynPollable;
use wasmtime_wasi::p2::bindings::io::poll::Host as _;

use crate::span_details;
use crate::store_state::StoreState;

type Pollables = Vec<Resource<DynPollable>>;

/// Replaces wasmtime's functions, for instances that serve one call at a time.
pub(super) fn add_to_linker(linker: &mut Linker<StoreState>) -> wasmtime::Result<()> {
    let mut interface = linker.instance("wasi:io/poll@0.2.12")?;
    interface.func_wrap_async("poll", |store, (pollables,): (Pollables,)| {
        Box::new(async move { Ok((poll(store, pollables).await?,)) })
    })?;
    interface.func_wrap_async("[method]pollable.block", |store, (pollable,)| {
        Box::new(async move { poll(store, vec![pollable]).await.map(drop) })
    })
}

async fn poll(
    mut store: StoreContextMut<'_, StoreState>,
    pollables: Pollables,
) -> wasmtime::Result<Vec<u32>> {
    let began = Instant::now();
    let guest = store.data_mut();
    let due = span_details::wait_stack_due(&guest.call);
    let borrowed = Vec::from_iter(pollables.iter().map(|one| Resource::new_borrow(one.rep())));
    tokio::select! {
        biased;
        ready = guest.table.poll(borrowed) => return ready,
        () = tokio::time::sleep_until(due.into()) => {}
    }

    // A wait can be given up and begun again, as after each poll for the pollables that were not ready.
    span_details::note_wait(&mut store, began);
    let guest = store.data_mut();
    let ready = guest.table.poll(pollables).await;
    guest.call.details.end_wait();
    ready
}
