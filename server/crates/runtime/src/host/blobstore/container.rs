//! `wasi:blobstore/container`: the objects of a container and their names.

use cleave_objects::messages::{NamePage, ObjectId, ObjectInfo, Request};
use futures_util::FutureExt as _;
use wasmtime::component::{ComponentType, Lower, Resource};

use super::incoming_value::{self, IncomingValue};
use super::outgoing_value::{self, OutgoingValue};
use super::{Fallible, call_store, change, to_resource};
use crate::host::interface::Interface;
use crate::store_state::StoreState;

/// Maximum number of names that a guest reads or skips at once. It gets fewer than it asks for, which is allowed.
const NAMES_MAX: usize = 100_000;

/// A container that the guest opened.
pub(super) struct Container {
    pub(super) name: String,
}

/// The names of the objects in a container, which the guest reads step by step.
#[derive(Default)]
struct ObjectNames {
    container: String,
    /// The names that were received and not read.
    names: Vec<String>,
    /// The last received name, if further ones follow.
    after: Option<String>,
}

#[derive(ComponentType, Lower)]
#[component(record)]
struct ContainerMetadata {
    name: String,
    #[component(name = "created-at")]
    created_at: u64,
}

#[derive(ComponentType, Lower)]
#[component(record)]
struct ObjectMetadata {
    name: String,
    container: String,
    #[component(name = "created-at")]
    created_at: u64,
    size: u64,
}

#[inline]
pub(super) fn define(container: &mut Interface<'_>) -> wasmtime::Result<()> {
    container.resource::<Container>("container")?;
    container.resource_function("[method]container.name", name)?;
    container.function("[method]container.info", |guest, args| info(guest, args).boxed())?;
    container.function("[method]container.get-data", |guest, args| {
        get_data(guest, args).boxed()
    })?;
    container.function("[method]container.write-data", |guest, args| {
        write_data(guest, args).boxed()
    })?;
    container.function("[method]container.list-objects", |guest, args| {
        list_objects(guest, args).boxed()
    })?;
    container.function("[method]container.delete-object", |guest, (container, name)| {
        delete_objects(guest, (container, vec![name])).boxed()
    })?;
    container.function("[method]container.delete-objects", |guest, args| {
        delete_objects(guest, args).boxed()
    })?;
    container.function("[method]container.has-object", |guest, args| {
        has_object(guest, args).boxed()
    })?;
    container.function("[method]container.object-info", |guest, args| {
        object_info(guest, args).boxed()
    })?;
    container.function("[method]container.clear", |guest, args| {
        clear(guest, args).boxed()
    })?;
    container.resource::<ObjectNames>("stream-object-names")?;
    container.function(
        "[method]stream-object-names.read-stream-object-names",
        |guest, args| read_names(guest, args).boxed(),
    )?;
    container.function(
        "[method]stream-object-names.skip-stream-object-names",
        |guest, args| skip_names(guest, args).boxed(),
    )
}

/// Returns the time at which a container was created in seconds since 1970, or an error if it does not exist.
pub(super) async fn created_at(guest: &mut StoreState, name: &str) -> Result<u64, String> {
    let container = name.to_owned();
    let created_at: Option<u64> = call_store(guest, &Request::GetContainer { container }).await?;
    created_at.ok_or_else(|| format!("there is no container `{name}`"))
}

fn name(
    guest: &mut StoreState,
    (container,): (Resource<Container>,),
) -> wasmtime::Result<(Result<String, String>,)> {
    Ok((Ok(guest.table.get(&container)?.name.clone()),))
}

async fn info(guest: &mut StoreState, (container,): (Resource<Container>,)) -> Fallible<ContainerMetadata> {
    let name = guest.table.get(&container)?.name.clone();
    let created_at = created_at(guest, &name).await;
    Ok(created_at.map(|created_at| ContainerMetadata { name, created_at }))
}

fn object_id(
    guest: &StoreState,
    container: &Resource<Container>,
    name: String,
) -> wasmtime::Result<ObjectId> {
    let container = guest.table.get(container)?.name.clone();
    Ok(ObjectId { container, name })
}

async fn get_data(
    guest: &mut StoreState,
    (container, name, start, end): (Resource<Container>, String, u64, u64),
) -> Fallible<Resource<IncomingValue>> {
    let object = object_id(guest, &container, name)?;
    incoming_value::open(guest, &Request::Read { object, start, end }).await
}

async fn write_data(
    guest: &mut StoreState,
    (container, name, value): (Resource<Container>, String, Resource<OutgoingValue>),
) -> Fallible<()> {
    let object = object_id(guest, &container, name)?;
    outgoing_value::select_object(guest, &value, object).await
}

async fn list_objects(
    guest: &mut StoreState,
    (container,): (Resource<Container>,),
) -> Fallible<Resource<ObjectNames>> {
    let mut names = ObjectNames {
        container: guest.table.get(&container)?.name.clone(),
        ..ObjectNames::default()
    };
    let received = names.receive(guest).await;
    to_resource(guest, received.map(|()| names))
}

async fn delete_objects(
    guest: &mut StoreState,
    (container, names): (Resource<Container>, Vec<String>),
) -> Fallible<()> {
    let container = guest.table.get(&container)?.name.clone();
    change(guest, Request::DeleteObjects { container, names }).await
}

async fn has_object(
    guest: &mut StoreState,
    (container, name): (Resource<Container>, String),
) -> Fallible<bool> {
    let object = object_id(guest, &container, name)?;
    let found = call_store::<Option<ObjectInfo>>(guest, &Request::GetObject { object }).await;
    Ok(found.map(|info| info.is_some()))
}

async fn object_info(
    guest: &mut StoreState,
    (container, name): (Resource<Container>, String),
) -> Fallible<ObjectMetadata> {
    let object = object_id(guest, &container, name)?;
    let request = Request::GetObject {
        object: object.clone(),
    };
    let ObjectId { container, name } = object;
    let found = call_store(guest, &request).await;
    Ok(found.and_then(|info| match info {
        Some(ObjectInfo { created_at, size }) => Ok(ObjectMetadata {
            name,
            container,
            created_at,
            size,
        }),
        None => Err(format!(
            "there is no object `{name}` in the container `{container}`"
        )),
    }))
}

async fn clear(guest: &mut StoreState, (container,): (Resource<Container>,)) -> Fallible<()> {
    let container = guest.table.get(&container)?.name.clone();
    change(guest, Request::ClearContainer { container }).await
}

impl ObjectNames {
    /// Receives the next names.
    async fn receive(&mut self, guest: &mut StoreState) -> Result<(), String> {
        let request = Request::ListObjects {
            container: self.container.clone(),
            after: self.after.clone(),
        };
        let page: NamePage = call_store(guest, &request).await?;
        self.after = page.names.last().cloned().filter(|_| page.has_more);
        self.names.extend(page.names);
        Ok(())
    }
}

/// Returns the next names, and true if they are the last ones.
async fn read_names(
    guest: &mut StoreState,
    (names, count): (Resource<ObjectNames>, u64),
) -> Fallible<(Vec<String>, bool)> {
    let count = usize::try_from(count).unwrap_or(usize::MAX).min(NAMES_MAX);
    // Taken out of the table, because receiving more names needs the whole guest.
    let mut list = std::mem::take(guest.table.get_mut(&names)?);
    let mut received = Ok(());
    while list.names.len() < count && list.after.is_some() && received.is_ok() {
        received = list.receive(guest).await;
    }
    let read = received.map(|()| {
        let rest = list.names.split_off(count.min(list.names.len()));
        let read = std::mem::replace(&mut list.names, rest);
        (read, list.names.is_empty() && list.after.is_none())
    });
    *guest.table.get_mut(&names)? = list;
    Ok(read)
}

async fn skip_names(guest: &mut StoreState, args: (Resource<ObjectNames>, u64)) -> Fallible<(u64, bool)> {
    let read = read_names(guest, args).await?;
    Ok(read.map(|(names, is_end)| (names.len() as u64, is_end)))
}
