//! Spin's key-value interface: version 2 with plain functions, and version 3 with async functions.
//!
//! A store is the bucket of `wasi:keyvalue` with the same name. Operations wait without the instance's data, so that the
//! other calls of a shared instance continue.

use std::future::ready;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use cleave_core::dispatch::{Call, Dispatcher};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use protocol::builtin::state::{self, Function, Operation, Request, Response};
use tokio_util::task::AbortOnDropHandle;
use wasmtime::component::{
    Accessor, ComponentType, FutureReader, Lift, Linker, Lower, Resource, StreamReader,
};

use super::{Bucket, StoreError, read_reply, to_vec, unexpected};
use crate::engine::EngineKind;
use crate::host::host_call_hook;
use crate::host::interface::Interface;
use crate::outgoing_time::OutgoingTime;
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
/// An operation that is ready to be awaited.
type Started<T> = wasmtime::Result<BoxFuture<'static, Result<T, SpinError>>>;
/// The arguments of an operation on one key.
type KeyArguments = (Resource<Bucket>, String);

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
    store.function("[method]store.get-keys", |guest, args| wait(keys(guest, args)))?;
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
    async move { Ok(started?.await) }.boxed()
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
    async move {
        task?
            .await?
            .ok_or_else(|| wasmtime::format_err!("the call of the state store was lost"))
    }
    .boxed()
}

fn open(guest: &mut StoreState, args: (String,)) -> Fallible<Resource<Bucket>> {
    Ok(super::open(guest, args)?.map_err(SpinError::from))
}

fn get(guest: &mut StoreState, (store, key): KeyArguments) -> Started<Option<Vec<u8>>> {
    run(guest, &store, Operation::Get { key }, |reply| match reply {
        Response::Entry(entry) => Ok(to_vec(entry)),
        other => Err(other),
    })
}

fn set(guest: &mut StoreState, (store, key, value): (Resource<Bucket>, String, Vec<u8>)) -> Started<()> {
    let value = value.into();
    run(guest, &store, Operation::Set { key, value }, |_| Ok(()))
}

fn delete(guest: &mut StoreState, (store, key): KeyArguments) -> Started<()> {
    run(guest, &store, Operation::Delete { key }, |_| Ok(()))
}

fn exists(guest: &mut StoreState, (store, key): KeyArguments) -> Started<bool> {
    run(guest, &store, Operation::Exists { key }, |reply| match reply {
        Response::Exists(exists) => Ok(exists),
        other => Err(other),
    })
}

/// Starts an operation. `read` returns the result in the reply, or an unexpected reply.
fn run<T: 'static>(
    guest: &mut StoreState,
    store: &Resource<Bucket>,
    operation: Operation,
    read: fn(Response) -> Result<T, Response>,
) -> Started<T> {
    let request = Request {
        bucket: guest.table.get(store)?.name.clone(),
        operation,
    };
    let caller = Caller::new(guest, request.function());
    Ok(async move { read(caller.send(request).await?).map_err(|other| unexpected(&other).into()) }.boxed())
}

/// Reads all pages of keys. The interface has no cursor, so their total size is limited.
fn keys(guest: &mut StoreState, (store,): (Resource<Bucket>,)) -> Started<Vec<String>> {
    let bucket = guest.table.get(&store)?.name.clone();
    let bytes_max = guest.policy.limits.host_call_bytes_max;
    let caller = Caller::new(guest, Function::ListKeys);
    let read = async move {
        let (mut keys, mut bytes, mut cursor) = (Vec::new(), 0, None);
        loop {
            let request = Request {
                bucket: bucket.clone(),
                operation: Operation::ListKeys { cursor },
            };
            let page = match caller.send(request).await? {
                Response::Keys(page) => page,
                other => return Err(unexpected(&other).into()),
            };
            bytes += page.keys.iter().map(|key| key.len() as u64).sum::<u64>();
            if bytes > bytes_max {
                return Err(SpinError::Other(format!(
                    "the keys of `{bucket}` have more than {bytes_max} bytes; raise `host_call_bytes` in [handler.{}], or \
                     list them in pages with `wasi:keyvalue/store`",
                    caller.call.caller
                )));
            }
            keys.extend(page.keys);
            cursor = page.cursor;
            if cursor.is_none() {
                return Ok(keys);
            }
        }
    };
    Ok(read.boxed())
}

/// `get-keys` of version 3. After an error, the stream is empty.
async fn stream_keys(
    accessor: &Accessor<StoreState>,
    args: (Resource<Bucket>,),
) -> wasmtime::Result<(StreamReader<String>, FutureReader<Result<(), SpinError>>)> {
    let (keys, outcome) = match spawn(accessor, keys, args).await? {
        Ok(keys) => (keys, Ok(())),
        Err(error) => (Vec::new(), Err(error)),
    };
    accessor.with(|mut access| {
        let outcome = FutureReader::new(&mut access, ready(wasmtime::error::Ok(outcome)))?;
        Ok((StreamReader::new(&mut access, keys)?, outcome))
    })
}

/// Calls one function of the state store, with the deadline and the trace of the guest's current call.
struct Caller {
    router: Dispatcher,
    /// The call without its arguments.
    call: Call,
    outgoing_time: OutgoingTime,
}

impl Caller {
    fn new(guest: &mut StoreState, function: Function) -> Self {
        Self {
            call: guest.built_in_call(state::INTERFACE, function.as_str(), Bytes::new(), Instant::now()),
            router: Arc::clone(&guest.router),
            outgoing_time: guest.call.outgoing_time.clone(),
        }
    }

    fn send(&self, request: Request) -> impl Future<Output = Result<Response, StoreError>> + use<> {
        let call = Call {
            caller: self.call.caller.clone(),
            handler: None,
            function: Arc::clone(&self.call.function),
            args: request.encode(),
            body: None,
            ..self.call
        };
        let (router, waiting) = (Arc::clone(&self.router), self.outgoing_time.begin(None));
        async move {
            let outcome = router.dispatch(call).await;
            drop(waiting);
            read_reply(request.function(), outcome)
        }
    }
}
