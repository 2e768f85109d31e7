//! `wasi:keyvalue/atomics`: increments, and compare-and-swap with a handle that knows the version of the value.

use std::future::ready;

use cleave_protocol::builtin::state::{CasResult, Entry, Operation, Response};
use futures_util::FutureExt as _;
use wasmtime::component::{ComponentType, Lower, Resource};

use super::{Bucket, Fallible, StoreError, call_store, run, to_vec, unexpected, wait};
use crate::host::interface::Interface;
use crate::store_state::StoreState;

/// A compare-and-swap handle with the entry that the guest read.
struct Cas {
    bucket: String,
    key: String,
    entry: Option<Entry>,
}

#[derive(ComponentType, Lower)]
#[component(variant)]
enum CasError {
    #[component(name = "store-error")]
    StoreError(StoreError),
    #[component(name = "cas-failed")]
    CasFailed(Resource<Cas>),
}

pub(super) fn define(atomics: &mut Interface<'_>) -> wasmtime::Result<()> {
    atomics.resource::<Cas>("cas")?;
    atomics.function("[static]cas.new", |guest, args| new_cas(guest, args).boxed())?;
    atomics.function("[method]cas.current", |guest, args| {
        ready(current(guest, args)).boxed()
    })?;
    atomics.function("increment", |guest, (bucket, key, delta)| {
        wait(run(
            guest,
            &bucket,
            Operation::Increment { key, delta },
            |reply| match reply {
                Response::Sum(sum) => Ok(sum),
                other => Err(other),
            },
        ))
    })?;
    atomics.function("swap", |guest, args| swap(guest, args).boxed())
}

async fn new_cas(
    guest: &mut StoreState,
    (bucket, key): (Resource<Bucket>, String),
) -> Fallible<Resource<Cas>> {
    let bucket = guest.table.get(&bucket)?.name.clone();
    match call_store(guest, &bucket, Operation::Get { key: key.clone() }).await {
        Ok(Response::Entry(entry)) => Ok(Ok(guest.table.push(Cas { bucket, key, entry })?)),
        Ok(other) => Ok(Err(unexpected(&other))),
        Err(error) => Ok(Err(error)),
    }
}

fn current(guest: &mut StoreState, (cas,): (Resource<Cas>,)) -> Fallible<Option<Vec<u8>>> {
    Ok(Ok(to_vec(guest.table.get(&cas)?.entry.clone())))
}

async fn swap(
    guest: &mut StoreState,
    (cas, value): (Resource<Cas>, Vec<u8>),
) -> wasmtime::Result<Result<(), CasError>> {
    let Cas { bucket, key, entry } = guest.table.delete(cas)?;
    let swap = Operation::Swap {
        key: key.clone(),
        expected: entry.map(|entry| entry.version),
        value: value.into(),
    };
    match call_store(guest, &bucket, swap).await {
        Ok(Response::Swapped(CasResult::Stored(_))) => Ok(Ok(())),
        Ok(Response::Swapped(CasResult::Conflict(entry))) => {
            // Return a new handle with the current entry, so that the guest can retry at once.
            let newer = guest.table.push(Cas { bucket, key, entry })?;
            Ok(Err(CasError::CasFailed(newer)))
        }
        Ok(other) => Ok(Err(CasError::StoreError(unexpected(&other)))),
        Err(error) => Ok(Err(CasError::StoreError(error))),
    }
}
