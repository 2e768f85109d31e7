//! `spin:postgres` 3 and 4, and `fermyon:spin/postgres` 2.
//!
//! The address of a guest only selects one of its databases. Server, user and TLS are those of `cleave.toml`.

mod older_versions;
mod version_4;

use std::future::ready;

use cleave_handler_sql::{Error, Rows, System, Value};
use futures_util::FutureExt as _;
use wasmtime::component::{Accessor, Lift, Linker, Lower, Resource};

use super::bindings::spin::postgres4_0_0::postgres as wit;
use super::{Connection, Streamed, drop_connection, execute, streamed};
use crate::engine::EngineKind;
use crate::host::host_call_hook;
use crate::host::interface::Interface;
use crate::store_state::StoreState;
use older_versions::{Version2, Version3};
use version_4::Version4;

pub(super) const INTERFACES: [&str; 3] = [Version2::INTERFACE, Version3::INTERFACE, Version4::INTERFACE];

/// The types of one major version of the interface.
trait Version: 'static {
    const INTERFACE: &str;
    type Parameter: Lift + Send + 'static;
    type RowSet: Lower + Send + 'static;
    type Error: Lower + Send + 'static;

    fn value(parameter: Self::Parameter) -> Value;
    fn row_set(result: Rows) -> Self::RowSet;
    fn error(error: Error) -> Self::Error;
}

type Fallible<T, V> = wasmtime::Result<Result<T, <V as Version>::Error>>;
type Execution<V> = (Resource<Connection>, String, Vec<<V as Version>::Parameter>);

/// The resource `connection-builder`, with its address.
struct Builder(String);

#[inline]
pub(super) fn link(linker: &mut Linker<StoreState>, engine: EngineKind) -> wasmtime::Result<()> {
    define::<Version2>(linker, engine)?;
    define::<Version3>(linker, engine)?;
    let mut interface = define::<Version4>(linker, engine)?;
    interface.resource::<Builder>("connection-builder")?;
    interface.resource_function("[constructor]connection-builder", |guest, (address,)| {
        Ok((guest.table.push(Builder(address))?,))
    })?;
    interface.function(
        "[method]connection-builder.set-ca-root",
        |guest, _: (Resource<Builder>, String)| {
            guest.warn_once(
                "`set-ca-root` has no effect; name the file as `sslrootcert` in the `url` of the database",
            );
            ready(Ok(Ok::<_, wit::Error>(()))).boxed()
        },
    )?;
    interface.function("[method]connection-builder.build", |guest, args| {
        ready(build(guest, args)).boxed()
    })?;
    if engine == EngineKind::Concurrent {
        define_async_functions(&mut interface)?;
    }
    Ok(())
}

/// Defines the functions that all versions have.
fn define<V: Version>(
    linker: &mut Linker<StoreState>,
    engine: EngineKind,
) -> wasmtime::Result<Interface<'_>> {
    let mut interface = Interface::new(linker, V::INTERFACE, host_call_hook(engine))?;
    interface.resource_with_drop("connection", drop_connection)?;
    interface.function("[static]connection.open", |guest, args| {
        ready(open::<V>(guest, args)).boxed()
    })?;
    interface.function("[method]connection.query", |guest, args| {
        async move { Ok(start::<V>(guest, args)?.await.map(V::row_set)) }.boxed()
    })?;
    interface.function("[method]connection.execute", |guest, args| {
        async move { Ok(start::<V>(guest, args)?.await.map(|result| result.changes)) }.boxed()
    })?;
    Ok(interface)
}

#[inline]
fn define_async_functions(interface: &mut Interface<'_>) -> wasmtime::Result<()> {
    interface.async_function("[method]connection-builder.build-async", |accessor, args| {
        ready(accessor.with(|mut access| build(access.data_mut(), args))).boxed()
    })?;
    interface.async_function("[static]connection.open-async", |accessor, args| {
        ready(accessor.with(|mut access| open::<Version4>(access.data_mut(), args))).boxed()
    })?;
    interface.async_function("[method]connection.query-async", |accessor, args| {
        query_async(accessor, args).boxed()
    })?;
    interface.async_function("[method]connection.execute-async", |accessor, args| {
        let running = accessor.with(|mut access| start::<Version4>(access.data_mut(), args));
        async move { Ok(running?.await.map(|result| result.changes)) }.boxed()
    })
}

fn open<V: Version>(guest: &mut StoreState, (address,): (String,)) -> Fallible<Resource<Connection>, V> {
    let opened = super::open(guest, database_name(&address), System::Postgres)?;
    Ok(opened.map_err(|reason| V::error(Error::misconfigured(reason))))
}

fn build(
    guest: &mut StoreState,
    (builder,): (Resource<Builder>,),
) -> Fallible<Resource<Connection>, Version4> {
    let address = guest.table.get(&builder)?.0.clone();
    open::<Version4>(guest, (address,))
}

fn start<V: Version>(
    guest: &mut StoreState,
    (connection, text, parameters): Execution<V>,
) -> wasmtime::Result<impl Future<Output = Result<Rows, V::Error>> + Send + use<V>> {
    let running = execute(
        guest,
        &connection,
        &text,
        parameters.into_iter().map(V::value).collect(),
    )?;
    Ok(running.map(|outcome| outcome.map_err(V::error)))
}

async fn query_async(
    accessor: &Accessor<StoreState>,
    args: Execution<Version4>,
) -> Fallible<Streamed<wit::Column, wit::Row, wit::Error>, Version4> {
    let running = accessor.with(|mut access| start::<Version4>(access.data_mut(), args))?;
    match running.await.map(Version4::row_set) {
        Ok(result) => streamed(accessor, result.columns, result.rows).map(Ok),
        Err(error) => Ok(Err(error)),
    }
}

/// Returns the database of an address: a name, a URL, or settings such as `host=db dbname=orders`. An address without
/// one selects the default.
fn database_name(address: &str) -> &str {
    let name = match address.split_once("://") {
        Some((_, rest)) => {
            let after_login = rest.rsplit_once('@').map_or(rest, |(_, rest)| rest);
            let path = after_login
                .split('?')
                .next()
                .and_then(|rest| rest.split_once('/'));
            path.map(|(_, name)| name)
        }
        None if address.contains('=') => {
            let name = address
                .split_whitespace()
                .find_map(|setting| setting.strip_prefix("dbname="));
            name.map(|name| name.trim_matches('\''))
        }
        None => Some(address),
    };
    name.filter(|name| !name.is_empty())
        .unwrap_or(super::DEFAULT_NAME)
}

#[cfg(test)]
mod tests {
    use super::database_name;

    #[test]
    fn address_selects_a_database_by_its_name() {
        for (address, name) in [
            ("orders", "orders"),
            ("postgres://me:pass/word@db:5432/orders?sslmode=require", "orders"),
            ("host=db dbname='orders' password=a", "orders"),
            ("postgres://me:pass/word@db", "default"),
            ("host=db", "default"),
        ] {
            assert_eq!(database_name(address), name, "{address}");
        }
    }
}
