//! `wasi:keyvalue/batch`: operations on many keys, some of which run at a time.
//!
//! A batch is not atomic: if one operation fails, others may have changed their keys.

use std::sync::Arc;
use std::time::Instant;

use cleave_protocol::builtin::state::{self, Operation, Request, Response};
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use wasmtime::component::Resource;

use super::{Bucket, Fallible, read_reply, to_vec, unexpected};
use crate::host::interface::Interface;
use crate::store_state::StoreState;

/// The number of operations that run at a time.
const CONCURRENCY: usize = 16;

/// Defines the functions that change keys. They are the same in all versions.
pub(super) fn define_changes(batch: &mut Interface<'_>) -> wasmtime::Result<()> {
    batch.function("set-many", |guest, (bucket, entries)| {
        let entries = <Vec<(String, Vec<u8>)>>::into_iter(entries);
        let operations = entries.map(|(key, value)| Operation::Set {
            key,
            value: value.into(),
        });
        change(guest, bucket, operations.collect()).boxed()
    })?;
    batch.function("delete-many", |guest, (bucket, keys)| {
        let keys = <Vec<String>>::into_iter(keys);
        let operations = keys.map(|key| Operation::Delete { key });
        change(guest, bucket, operations.collect()).boxed()
    })
}

async fn change(
    guest: &mut StoreState,
    bucket: Resource<Bucket>,
    operations: Vec<Operation>,
) -> Fallible<()> {
    let replies = call_store_for_each(guest, bucket, operations).await?;
    Ok(replies.map(|_| ()))
}

/// Returns the values of keys, in their order.
pub(super) async fn get_many(
    guest: &mut StoreState,
    (bucket, keys): (Resource<Bucket>, Vec<String>),
) -> Fallible<Vec<(String, Option<Vec<u8>>)>> {
    let operations = keys.iter().map(|key| Operation::Get { key: key.clone() });
    let replies = call_store_for_each(guest, bucket, operations.collect()).await?;
    Ok(replies.and_then(|replies| {
        let entries = keys.into_iter().zip(replies).map(|(key, reply)| match reply {
            Response::Entry(entry) => Ok((key, to_vec(entry))),
            other => Err(unexpected(&other)),
        });
        entries.collect()
    }))
}

/// Executes operations on one bucket and returns their replies in order. Stops at the first error.
async fn call_store_for_each(
    guest: &mut StoreState,
    bucket: Resource<Bucket>,
    operations: Vec<Operation>,
) -> Fallible<Vec<Response>> {
    let bucket = guest.table.get(&bucket)?.name.clone();
    let began = Instant::now();
    let mut calls = Vec::with_capacity(operations.len());
    for operation in operations {
        let request = Request {
            bucket: bucket.clone(),
            operation,
        };
        let function = request.function();
        let call = guest.built_in_call(state::INTERFACE, function.as_str(), request.encode(), began);
        calls.push((function, call));
    }
    let _waiting = guest.call.outgoing_time.begin(Some(began));
    let router = Arc::clone(&guest.router);
    let replies = stream::iter(calls).map(|(function, call)| {
        let reply = router.dispatch(call);
        async move { read_reply(function, reply.await) }
    });
    Ok(replies.buffered(CONCURRENCY).try_collect().await)
}
