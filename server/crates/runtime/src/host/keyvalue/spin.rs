//! Spin's key-value interface: version 2 with plain functions, and version 3 with async functions.
//! A store is the bucket of `wasi:keyvalue` with the same name.

use std::future::ready;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio_util::task::AbortOnDropHandle;
use wasmtime::component::{
    Accessor, ComponentType, FutureReader, Lift, Linker, Lower, Resource, StreamReader,
};

use super::{Bucket, KeyResponse, Started, StoreError, delete, exists, get, list, set};
use crate::engine::EngineKind;
use crate::host::host_call_hook;
use crate::host::interface::Interface;
use crate::shared::active_calls;
use crate::store_state::StoreState;

pub(super) const PLAIN: &str = "fermyon:spin/key-value@2.0.0";
pub(super) const ASYNC: &str = "spin:key-value/key-value@3.0.0";

#[derive(ComponentType, Lift, Lower)]
#[component(variant)]
enum SpinError {
    #[component(name = "store-table-full")]
    StoreTableFull,
    #[component(name = "no-such-store")]
    NoSuchStore,
    #[component(name = "access-denied")]
    AccessDenied,
    #[component(name = "other")]
    Other(String),
}

impl From<StoreError> for SpinError {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::NoSuchStore => Self::NoSuchStore,
            StoreError::AccessDenied => Self::AccessDenied,
            StoreError::Other(message) => Self::Other(message),
        }
    }
}

/// The result of a function that can trap, or return an error of the interface.
type Fallible<T> = wasmtime::Result<Result<T, SpinError>>;

#[inline]
pub(super) fn add_to_linker(linker: &mut Linker<StoreState>, engine: EngineKind) -> wasmtime::Result<()> {
    let enter = host_call_hook(engine);
    let mut store = Interface::new(linker, PLAIN, enter)?;
    store.resource::<Bucket>("store")?;
    store.function("[static]store.open", |guest, args| {
        ready(open(guest, args)).boxed()
    })?;
    store.function("[method]store.get", |guest, args| wait(get(guest, args)))?;
    store.function("[method]store.set", |guest, args| wait(set(guest, args)))?;
    store.function("[method]store.delete", |guest, args| wait(delete(guest, args)))?;
    store.function("[method]store.exists", |guest, args| wait(exists(guest, args)))?;
    store.function("[method]store.get-keys", |guest, (store,)| {
        let bytes_max = guest.policy.limits.host_call_bytes_max;
        all_keys(store, bytes_max, |args| wait(list(guest, args))).boxed()
    })?;
    if engine == EngineKind::Sync {
        return Ok(());
    }
    let mut store = Interface::new(linker, ASYNC, enter)?;
    store.resource::<Bucket>("store")?;
    store.async_function("[static]store.open", |access, args| {
        ready(access.with(|mut access| open(access.data_mut(), args))).boxed()
    })?;
    store.async_function("[method]store.get", |access, args| spawn(access, get, args))?;
    store.async_function("[method]store.set", |access, args| spawn(access, set, args))?;
    store.async_function("[method]store.delete", |access, args| spawn(access, delete, args))?;
    store.async_function("[method]store.exists", |access, args| spawn(access, exists, args))?;
    store.async_function("[method]store.get-keys", |access, args| {
        stream_keys(access, args).boxed()
    })
}

fn wait<T: 'static>(started: Started<T>) -> BoxFuture<'static, Fallible<T>> {
    async move { Ok(started?.await.map_err(SpinError::from)) }.boxed()
}

/// Runs an operation in a task of its own, because a guest that blocks its instance would also stop the operation.
fn spawn<P, T: Send + 'static>(
    accessor: &Accessor<StoreState>,
    start: fn(&mut StoreState, P) -> Started<T>,
    args: P,
) -> BoxFuture<'static, Fallible<T>> {
    let task = accessor.with(|mut access| {
        let guest = access.data_mut();
        start(guest, args).map(|operation| AbortOnDropHandle::new(guest.tasks.spawn("key-value", operation)))
    });
    let lost = || StoreError::Other("the call of the state store was lost".to_owned());
    wait(task.map(|task| async move { task.await.ok().flatten().ok_or_else(lost)? }.boxed()))
}

fn open(guest: &mut StoreState, args: (String,)) -> Fallible<Resource<Bucket>> {
    Ok(super::open(guest, args)?.map_err(SpinError::from))
}

/// Reads all pages of keys. The interface has no cursor, so their total size is limited.
async fn all_keys(
    store: Resource<Bucket>,
    bytes_max: u64,
    mut read_page: impl FnMut((Resource<Bucket>, Option<String>)) -> BoxFuture<'static, Fallible<KeyResponse>>,
) -> Fallible<Vec<String>> {
    let mut keys = Vec::new();
    let mut bytes = 0;
    let mut cursor = None;
    loop {
        let page = match read_page((Resource::new_borrow(store.rep()), cursor)).await? {
            Ok(page) => page,
            Err(error) => return Ok(Err(error)),
        };
        bytes += page.keys.iter().map(|key| key.len() as u64).sum::<u64>();
        if bytes > bytes_max {
            let reason =
                format!("the keys have more than {bytes_max} bytes; raise `host_call_bytes` of the handler");
            return Ok(Err(SpinError::Other(reason)));
        }
        keys.extend(page.keys);
        cursor = page.cursor;
        if cursor.is_none() {
            return Ok(Ok(keys));
        }
    }
}

/// `get-keys` of version 3. After an error, the stream is empty.
async fn stream_keys(
    accessor: &Accessor<StoreState>,
    (store,): (Resource<Bucket>,),
) -> wasmtime::Result<(StreamReader<String>, FutureReader<Result<(), SpinError>>)> {
    let bytes_max = accessor.with(|mut access| access.data_mut().policy.limits.host_call_bytes_max);
    let call = accessor.with(|mut access| active_calls::enter_current_call(access.data_mut()));
    let read_page = |args| {
        accessor.with(|mut access| active_calls::switch_to(access.data_mut(), call));
        spawn(accessor, list, args)
    };
    let (keys, outcome) = match all_keys(store, bytes_max, read_page).await? {
        Ok(keys) => (keys, Ok(())),
        Err(error) => (Vec::new(), Err(error)),
    };
    accessor.with(|mut access| {
        let outcome = FutureReader::new(&mut access, ready(wasmtime::error::Ok(outcome)))?;
        Ok((StreamReader::new(&mut access, keys)?, outcome))
    })
}
