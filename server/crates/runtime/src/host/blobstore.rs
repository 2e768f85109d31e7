//! `wasi:blobstore@0.2.0-draft` (types, container, blobstore): resources are kept here, operations become calls of
//! `cleave:state/blobs`.
//!
//! Home serves these calls. Contents are their streamed bodies, so objects can be larger than the memory of a handler.

mod container;
mod incoming_value;
mod outgoing_value;
mod without_finish;

use std::time::{Duration, Instant};

use super::{Capability, functions, host_call_hook};
use crate::artifact::Artifact;
use crate::engine::EngineKind;
use cleave_call::dispatch::{Call, Reply};
use cleave_protocol::value::Value;
use cleave_protocol::{CallError, FunctionPath, Grants};
use futures_util::FutureExt as _;
use wasmtime::component::{ComponentType, Lift, Linker, Resource};

use super::interface::Interface;
use crate::store_state::StoreState;

use cleave_objects::messages::{Function, INTERFACE, ObjectId, Request};
use container::Container;
use outgoing_value::{FINISH, WRITE_BODY};
pub(crate) use without_finish::OpenValues;

/// The interfaces that this module implements.
const TYPES: &str = "wasi:blobstore/types@0.2.0-draft";
const CONTAINER: &str = "wasi:blobstore/container@0.2.0-draft";
const BLOBSTORE: &str = "wasi:blobstore/blobstore@0.2.0-draft";

/// Minimum time that the content of an object may make no progress. The deadline of a call could be too short.
const TRANSFER_PAUSE: Duration = Duration::from_secs(60);

/// The result of a function that can trap, or return an error of its interface.
type Fallible<T> = wasmtime::Result<Result<T, String>>;

#[derive(ComponentType, Lift)]
#[component(record)]
struct ObjectName {
    container: String,
    object: String,
}

impl From<ObjectName> for ObjectId {
    fn from(ObjectName { container, object }: ObjectName) -> Self {
        Self {
            container,
            name: object,
        }
    }
}

pub(super) struct Blobstore;

impl Capability for Blobstore {
    fn serves(&self, interface: &str) -> bool {
        [TYPES, CONTAINER, BLOBSTORE].contains(&interface)
    }

    fn adapt(&self, linker: &mut Linker<StoreState>, artifact: &Artifact) -> wasmtime::Result<()> {
        let imports = |name: &str| artifact.imported(TYPES).any(|path| &*path.function == name);
        if imports(WRITE_BODY) && !imports(FINISH) {
            without_finish::define(linker, artifact.engine)?;
        }
        Ok(())
    }

    fn calls(&self, artifact: &Artifact, _: &Grants) -> Vec<FunctionPath> {
        if artifact.uses("wasi:blobstore/") { self.service() } else { Vec::new() }
    }

    fn service(&self) -> Vec<FunctionPath> {
        functions(INTERFACE, Function::ALL.map(Function::as_str))
    }
}

#[inline]
pub(super) fn link(linker: &mut Linker<StoreState>, engine: EngineKind) -> wasmtime::Result<()> {
    let enter = host_call_hook(engine);
    let mut types = Interface::new(linker, TYPES, enter)?;
    outgoing_value::define(&mut types)?;
    incoming_value::define(&mut types)?;
    container::define(&mut Interface::new(linker, CONTAINER, enter)?)?;
    let mut store = Interface::new(linker, BLOBSTORE, enter)?;
    store.function("create-container", |guest, args| {
        create_container(guest, args).boxed()
    })?;
    store.function("get-container", |guest, args| get_container(guest, args).boxed())?;
    store.function("delete-container", |guest, (container,)| {
        change(guest, Request::DeleteContainer { container }).boxed()
    })?;
    store.function("container-exists", |guest, args| {
        container_exists(guest, args).boxed()
    })?;
    store.function("copy-object", |guest, (from, to)| {
        let from = ObjectName::into(from);
        let to = ObjectName::into(to);
        change(guest, Request::CopyObject { from, to }).boxed()
    })?;
    store.function("move-object", |guest, (from, to)| {
        let from = ObjectName::into(from);
        let to = ObjectName::into(to);
        change(guest, Request::MoveObject { from, to }).boxed()
    })
}

async fn create_container(guest: &mut StoreState, (name,): (String,)) -> Fallible<Resource<Container>> {
    let container = name.clone();
    let created = call_store(guest, &Request::CreateContainer { container }).await;
    to_resource(guest, created.map(|()| Container { name }))
}

async fn get_container(guest: &mut StoreState, (name,): (String,)) -> Fallible<Resource<Container>> {
    let found = container::created_at(guest, &name).await;
    to_resource(guest, found.map(|_| Container { name }))
}

async fn container_exists(guest: &mut StoreState, (container,): (String,)) -> Fallible<bool> {
    let found = call_store::<Option<u64>>(guest, &Request::GetContainer { container }).await;
    Ok(found.map(|created_at| created_at.is_some()))
}

fn to_resource<T: Send + 'static>(guest: &mut StoreState, value: Result<T, String>) -> Fallible<Resource<T>> {
    match value {
        Ok(value) => Ok(Ok(guest.table.push(value)?)),
        Err(reason) => Ok(Err(reason)),
    }
}

/// Executes a request whose reply has no value.
async fn change(guest: &mut StoreState, request: Request) -> Fallible<()> {
    Ok(call_store(guest, &request).await)
}

/// Executes a request as a call through the router. `T` is the result of its function.
async fn call_store<T: for<'a> Value<'a>>(guest: &mut StoreState, request: &Request) -> Result<T, String> {
    let function = request.function().as_str();
    let called = guest.call_built_in(INTERFACE, function, request.encode(), decode_reply);
    called.await.map_err(|error| error.to_string())?
}

fn read_reply<T: for<'a> Value<'a>>(outcome: &Result<Reply, CallError>) -> Result<T, String> {
    decode_reply(&outcome.as_ref().map_err(ToString::to_string)?.value)
}

fn decode_reply<T: for<'a> Value<'a>>(value: &[u8]) -> Result<T, String> {
    Result::from_bytes(value)
        .map_err(|error| format!("the reply of the object store cannot be decoded: {error}"))?
}

/// Creates the call that transfers the content of an object. It can take longer than the call of the guest.
fn transfer_call(guest: &mut StoreState, request: &Request) -> Call {
    let began = Instant::now();
    let mut call = guest.built_in_call(INTERFACE, request.function().as_str(), request.encode(), began);
    call.deadline = call.deadline.max(began + TRANSFER_PAUSE);
    call
}

/// Waits for the store. This counts as time in outgoing calls.
async fn wait<T>(guest: &mut StoreState, result: impl Future<Output = T> + Send) -> T {
    let _waiting = guest.call.outgoing_time.begin(None);
    result.await
}
