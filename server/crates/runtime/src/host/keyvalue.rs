//! `wasi:keyvalue` (store, atomics, batch): resources are kept here, operations become calls of `cleave:state/store`.
//!
//! Home serves these calls, so a handler's state does not move with the handler. They are traced and counted like other
//! calls. `watch` is not supported.
//!
//! There are two versions: `0.2.0-draft2` of Spin and the SDK, and the older `0.2.0-draft` of wasmCloud (`draft.rs`).
//! Spin's own interface has the same data (`spin.rs`).

mod atomics;
mod batch;
mod draft;
mod spin;

use std::future::ready;
use std::sync::Arc;
use std::time::Instant;

use cleave_call::dispatch::Reply;
use cleave_call::wit_type::WitType;
use cleave_protocol::builtin::state::{self, Entry, Function, KeyPage, Operation, Request, Response};
use cleave_protocol::{CallError, FunctionPath, Grants};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use wasmtime::component::{ComponentType, Linker, Lower, Resource};

use super::interface::Interface;
use super::{Capability, functions, host_call_hook, is_one_of};
use crate::artifact::Artifact;
use crate::engine::EngineKind;
use crate::store_state::StoreState;

const PACKAGE: &str = "wasi:keyvalue/";
/// The interfaces of the package that this module implements.
const INTERFACES: [&str; 3] = ["store", "atomics", "batch"];
const BATCH: &str = "wasi:keyvalue/batch@0.2.0-draft2";

/// The name of the store that a guest opens with an empty identifier.
const DEFAULT_BUCKET: &str = "default";

/// A bucket of the handler's state.
struct Bucket {
    /// The name that the guest chose.
    name: String,
    /// The end of the last page of keys that the guest listed with the older version.
    page_end: Option<draft::PageEnd>,
}

#[derive(ComponentType, Lower)]
#[component(variant)]
enum StoreError {
    #[component(name = "no-such-store")]
    NoSuchStore,
    #[component(name = "access-denied")]
    #[expect(
        dead_code,
        reason = "the interface has the case; a handler may access all its buckets"
    )]
    AccessDenied,
    #[component(name = "other")]
    Other(String),
}

#[derive(ComponentType, Lower)]
#[component(record)]
struct KeyResponse {
    keys: Vec<String>,
    cursor: Option<String>,
}

/// The result of a function that can trap, or return an error of its interface.
type Fallible<T> = wasmtime::Result<Result<T, StoreError>>;
/// An operation that waits without the instance's data, so that the other calls of a shared instance can continue.
type Started<T> = wasmtime::Result<BoxFuture<'static, Result<T, StoreError>>>;

pub(super) struct KeyValue;

impl Capability for KeyValue {
    fn serves(&self, interface: &str) -> bool {
        let name = interface
            .strip_prefix(PACKAGE)
            .and_then(|name| name.split_once('@'));
        name.is_some_and(|(name, _)| INTERFACES.contains(&name))
            || is_one_of(interface, &[spin::PLAIN, spin::ASYNC])
    }

    fn link(&self, linker: &mut Linker<StoreState>, engine: EngineKind) -> wasmtime::Result<()> {
        let enter = host_call_hook(engine);
        let mut store = Interface::new(linker, "wasi:keyvalue/store@0.2.0-draft2", enter)?;
        define_buckets(&mut store)?;
        store.function("[method]bucket.list-keys", |guest, args| wait(list(guest, args)))?;
        atomics::define(&mut Interface::new(
            linker,
            "wasi:keyvalue/atomics@0.2.0-draft2",
            enter,
        )?)?;
        let mut batch = Interface::new(linker, BATCH, enter)?;
        batch::define_changes(&mut batch)?;
        batch.function("get-many", |guest, args| batch::get_many(guest, args).boxed())
    }

    /// Early copies of `0.2.0-draft2` have the `get-many` of the older version, with a list of options.
    fn adapt(&self, linker: &mut Linker<StoreState>, artifact: &Artifact) -> wasmtime::Result<()> {
        let imports = artifact
            .imports
            .iter()
            .filter(|import| import.name.as_str() == BATCH);
        let mut functions = imports.flat_map(|import| &import.functions);
        let is_early = functions.any(|function| match &function.ty.result {
            Some(WitType::Result(Some(ok), _)) => {
                matches!(&**ok, WitType::List(entry) if matches!(**entry, WitType::Option(_)))
            }
            _ => false,
        });
        if is_early {
            draft::define_batch(Interface::new(linker, BATCH, host_call_hook(artifact.engine))?)?;
        }
        Ok(())
    }

    fn calls(&self, artifact: &Artifact, _: &Grants) -> Vec<FunctionPath> {
        if artifact.uses(PACKAGE)
            || artifact.uses("fermyon:spin/key-value@")
            || artifact.uses("spin:key-value/")
        {
            return self.service();
        }
        // Guests may also import the service itself.
        artifact.imported("cleave:state/store@").cloned().collect()
    }

    fn service(&self) -> Vec<FunctionPath> {
        functions(state::INTERFACE, Function::ALL.map(Function::as_str))
    }
}

/// Defines the interface of Spin and the first draft.
#[inline]
pub(super) fn link_older(linker: &mut Linker<StoreState>, engine: EngineKind) -> wasmtime::Result<()> {
    spin::add_to_linker(linker, engine)?;
    draft::add_to_linker(linker, host_call_hook(engine))
}

/// Defines the functions of `store` that are the same in all versions.
fn define_buckets(store: &mut Interface<'_>) -> wasmtime::Result<()> {
    store.resource::<Bucket>("bucket")?;
    store.function("open", |guest, args| ready(open(guest, args)).boxed())?;
    store.function("[method]bucket.get", |guest, args| wait(get(guest, args)))?;
    store.function("[method]bucket.set", |guest, args| wait(set(guest, args)))?;
    store.function("[method]bucket.delete", |guest, args| wait(delete(guest, args)))?;
    store.function("[method]bucket.exists", |guest, args| wait(exists(guest, args)))
}

fn get(guest: &mut StoreState, (bucket, key): (Resource<Bucket>, String)) -> Started<Option<Vec<u8>>> {
    run(guest, &bucket, Operation::Get { key }, |reply| match reply {
        Response::Entry(entry) => Ok(to_vec(entry)),
        other => Err(other),
    })
}

fn set(guest: &mut StoreState, (bucket, key, value): (Resource<Bucket>, String, Vec<u8>)) -> Started<()> {
    let value = value.into();
    run(guest, &bucket, Operation::Set { key, value }, |_| Ok(()))
}

fn delete(guest: &mut StoreState, (bucket, key): (Resource<Bucket>, String)) -> Started<()> {
    run(guest, &bucket, Operation::Delete { key }, |_| Ok(()))
}

fn exists(guest: &mut StoreState, (bucket, key): (Resource<Bucket>, String)) -> Started<bool> {
    run(guest, &bucket, Operation::Exists { key }, |reply| match reply {
        Response::Exists(exists) => Ok(exists),
        other => Err(other),
    })
}

fn list(
    guest: &mut StoreState,
    (bucket, cursor): (Resource<Bucket>, Option<String>),
) -> Started<KeyResponse> {
    let read = |reply| match reply {
        Response::Keys(KeyPage { keys, cursor }) => Ok(KeyResponse { keys, cursor }),
        other => Err(other),
    };
    run(guest, &bucket, Operation::ListKeys { cursor }, read)
}

fn wait<T: 'static>(started: Started<T>) -> BoxFuture<'static, Fallible<T>> {
    async move { Ok(started?.await) }.boxed()
}

/// Starts an operation on a bucket. `read` returns the result in the reply, or an unexpected reply.
fn run<T: 'static>(
    guest: &mut StoreState,
    bucket: &Resource<Bucket>,
    operation: Operation,
    read: fn(Response) -> Result<T, Response>,
) -> Started<T> {
    let bucket = guest.table.get(bucket)?.name.clone();
    let reply = call_store(guest, &bucket, operation);
    Ok(async move { read(reply.await?).map_err(|other| unexpected(&other)) }.boxed())
}

/// Executes an operation as a call through the router.
fn call_store(
    guest: &mut StoreState,
    bucket: &str,
    operation: Operation,
) -> impl Future<Output = Result<Response, StoreError>> + use<> {
    let bucket = bucket.to_owned();
    let began = Instant::now();
    let request = Request { bucket, operation };
    let function = request.function();
    let call = guest.built_in_call(state::INTERFACE, function.as_str(), request.encode(), began);
    let router = Arc::clone(&guest.router);
    let waiting = guest.call.outgoing_time.begin(Some(began));
    async move {
        let outcome = router.dispatch(call).await;
        drop(waiting);
        read_reply(function, outcome)
    }
}

fn read_reply(function: Function, outcome: Result<Reply, CallError>) -> Result<Response, StoreError> {
    let reply = outcome.map_err(|error| StoreError::Other(error.to_string()))?;
    reply.read(|value| decode_reply(function, value))
}

fn decode_reply(function: Function, value: &[u8]) -> Result<Response, StoreError> {
    match state::decode_reply(function, value) {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(fault)) => Err(StoreError::Other(fault.to_string())),
        Err(error) => Err(StoreError::Other(format!(
            "the reply of the state store cannot be decoded: {error}"
        ))),
    }
}

fn unexpected(answer: &Response) -> StoreError {
    StoreError::Other(format!("unexpected reply of the state store: {answer:?}"))
}

fn to_vec(entry: Option<Entry>) -> Option<Vec<u8>> {
    entry.map(|entry| entry.value.to_vec())
}

fn open(guest: &mut StoreState, (identifier,): (String,)) -> Fallible<Resource<Bucket>> {
    match bucket_name(identifier) {
        Some(name) => Ok(Ok(guest.table.push(Bucket { name, page_end: None })?)),
        None => Ok(Err(StoreError::NoSuchStore)),
    }
}

/// Returns the name of the bucket that an identifier opens, or `None` if it can name no bucket.
fn bucket_name(identifier: String) -> Option<String> {
    if identifier.is_empty() {
        return Some(DEFAULT_BUCKET.to_owned());
    }
    (identifier.len() <= state::KEY_BYTES_MAX).then_some(identifier)
}

#[cfg(test)]
mod tests {
    #[test]
    fn empty_identifier_opens_the_default_bucket() {
        let open = |identifier: &str| super::bucket_name(identifier.to_owned());
        assert_eq!(open("").as_deref(), Some("default"));
        assert_eq!(open("carts").as_deref(), Some("carts"));
        assert_eq!(open(&"x".repeat(super::state::KEY_BYTES_MAX + 1)), None);
    }
}
