//! `wasi:keyvalue@0.2.0-draft`, which wasmCloud uses.
//!
//! Cursors and increments are `u64`, and `get-many` returns options of pairs. A cursor is the number of keys before it.
//! The bucket remembers the last key of the last page, so that the next page usually needs no search.

use cleave_protocol::builtin::state::{Operation, Response};
use futures_util::FutureExt as _;
use wasmtime::component::{ComponentType, Linker, Lower, Resource};

use super::{Bucket, Fallible, StoreError, batch, call_store, define_buckets, unexpected};
use crate::host::HostCallHook;
use crate::host::interface::Interface;
use crate::store_state::StoreState;

/// The end of a page of keys.
#[derive(Clone)]
pub(super) struct PageEnd {
    /// The number of keys up to here.
    count: u64,
    last_key: String,
}

#[derive(ComponentType, Lower)]
#[component(record)]
struct KeyResponse {
    keys: Vec<String>,
    cursor: Option<u64>,
}

#[inline]
pub(super) fn add_to_linker(linker: &mut Linker<StoreState>, enter: HostCallHook) -> wasmtime::Result<()> {
    let mut store = Interface::new(linker, "wasi:keyvalue/store@0.2.0-draft", enter)?;
    define_buckets(&mut store)?;
    store.function("[method]bucket.list-keys", |guest, args| {
        list_keys(guest, args).boxed()
    })?;
    let mut atomics = Interface::new(linker, "wasi:keyvalue/atomics@0.2.0-draft", enter)?;
    atomics.function("increment", |guest, args| increment(guest, args).boxed())?;
    define_batch(Interface::new(linker, "wasi:keyvalue/batch@0.2.0-draft", enter)?)
}

pub(super) fn define_batch(mut batch: Interface<'_>) -> wasmtime::Result<()> {
    batch::define_changes(&mut batch)?;
    batch.function("get-many", |guest, args| get_many(guest, args).boxed())
}

async fn list_keys(
    guest: &mut StoreState,
    (bucket, cursor): (Resource<Bucket>, Option<u64>),
) -> Fallible<KeyResponse> {
    let start = cursor.unwrap_or_default();
    let Bucket { name, page_end } = guest.table.get(&bucket)?;
    let name = name.clone();
    let known = page_end.clone().filter(|end| end.count == start);
    let (mut count, mut after) = known.map_or((0, None), |end| (end.count, Some(end.last_key)));
    loop {
        let mut page = match call_store(guest, &name, Operation::ListKeys { cursor: after }).await {
            Ok(Response::Keys(page)) => page,
            Ok(other) => return Ok(Err(unexpected(&other))),
            Err(error) => return Ok(Err(error)),
        };
        let end = count + page.keys.len() as u64;
        if end > start || page.cursor.is_none() {
            let before = start.saturating_sub(count).min(page.keys.len() as u64);
            page.keys.drain(..before as usize);
            let page_end = page.cursor.map(|last_key| PageEnd { count: end, last_key });
            let cursor = page_end.as_ref().map(|end| end.count);
            guest.table.get_mut(&bucket)?.page_end = page_end;
            return Ok(Ok(KeyResponse {
                keys: page.keys,
                cursor,
            }));
        }
        (count, after) = (end, page.cursor);
    }
}

async fn increment(
    guest: &mut StoreState,
    (bucket, key, delta): (Resource<Bucket>, String, u64),
) -> Fallible<u64> {
    let bucket = guest.table.get(&bucket)?.name.clone();
    let out_of_range = || StoreError::Other(format!("the value of `{key}` is negative or too large"));
    let Ok(delta) = i64::try_from(delta) else {
        return Ok(Err(out_of_range()));
    };
    let increment = Operation::Increment {
        key: key.clone(),
        delta,
    };
    Ok(match call_store(guest, &bucket, increment).await {
        Ok(Response::Sum(sum)) => u64::try_from(sum).map_err(|_| out_of_range()),
        Ok(other) => Err(unexpected(&other)),
        Err(error) => Err(error),
    })
}

async fn get_many(
    guest: &mut StoreState,
    args: (Resource<Bucket>, Vec<String>),
) -> Fallible<Vec<Option<(String, Vec<u8>)>>> {
    let entries = batch::get_many(guest, args).await?;
    Ok(entries.map(|entries| {
        let entries = entries.into_iter();
        entries.map(|(key, value)| Some((key, value?))).collect()
    }))
}
