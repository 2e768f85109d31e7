//! `spin:sqlite` 3, and `fermyon:spin/sqlite` 2, which has the same types and fewer functions.

use std::future::ready;

use cleave_handler_sql::{Error, Rows, System, Value};
use futures_util::FutureExt as _;
use wasmtime::component::{Accessor, Linker, Resource};

use super::bindings::spin::sqlite::sqlite::{self as wit, QueryResult, RowResult};
use super::{Connection, Streamed, drop_connection, streamed};
use crate::engine::EngineKind;
use crate::host::host_call_hook;
use crate::host::interface::Interface;
use crate::store_state::StoreState;

pub(super) const INTERFACES: [&str; 2] = ["spin:sqlite/sqlite@3.1.0", "fermyon:spin/sqlite@2.0.0"];

type Fallible<T> = wasmtime::Result<Result<T, wit::Error>>;
type Execution = (Resource<Connection>, String, Vec<wit::Value>);

#[inline]
pub(super) fn link(linker: &mut Linker<StoreState>, engine: EngineKind) -> wasmtime::Result<()> {
    for name in INTERFACES {
        let mut interface = Interface::new(linker, name, host_call_hook(engine))?;
        interface.resource_with_drop("connection", drop_connection)?;
        interface.function("[static]connection.open", |guest, args| {
            ready(open(guest, args)).boxed()
        })?;
        interface.function("[method]connection.execute", |guest, args| {
            execute(guest, args).boxed()
        })?;
        interface.resource_function("[method]connection.last-insert-rowid", |guest, args| {
            Ok((get(guest, args)?.last_insert_id,))
        })?;
        interface.resource_function("[method]connection.changes", |guest, args| {
            Ok((get(guest, args)?.changes,))
        })?;
        if engine == EngineKind::Concurrent {
            define_async_functions(&mut interface)?;
        }
    }
    Ok(())
}

#[inline]
fn define_async_functions(interface: &mut Interface<'_>) -> wasmtime::Result<()> {
    interface.async_function("[static]connection.open-async", |accessor, args| {
        ready(accessor.with(|mut access| open(access.data_mut(), args))).boxed()
    })?;
    interface.async_function("[method]connection.execute-async", |accessor, args| {
        execute_async(accessor, args).boxed()
    })?;
    interface.async_function("[method]connection.last-insert-rowid-async", |accessor, args| {
        ready(accessor.with(|mut access| Ok(get(access.data_mut(), args)?.last_insert_id))).boxed()
    })?;
    interface.async_function("[method]connection.changes-async", |accessor, args| {
        ready(accessor.with(|mut access| Ok(get(access.data_mut(), args)?.changes))).boxed()
    })
}

fn get(guest: &StoreState, (connection,): (Resource<Connection>,)) -> wasmtime::Result<&Connection> {
    Ok(guest.table.get(&connection)?)
}

fn open(guest: &mut StoreState, (name,): (String,)) -> Fallible<Resource<Connection>> {
    Ok(super::open(guest, &name, System::Sqlite)?.map_err(|_| wit::Error::AccessDenied))
}

async fn execute(guest: &mut StoreState, (connection, text, parameters): Execution) -> Fallible<QueryResult> {
    let outcome = super::execute(guest, &connection, &text, values(parameters))?.await;
    finish(guest, &connection, outcome)
}

async fn execute_async(
    accessor: &Accessor<StoreState>,
    (connection, text, parameters): Execution,
) -> Fallible<Streamed<String, RowResult, wit::Error>> {
    let running =
        accessor.with(|mut access| super::execute(access.data_mut(), &connection, &text, values(parameters)));
    let outcome = running?.await;
    match accessor.with(|mut access| finish(access.data_mut(), &connection, outcome))? {
        Ok(result) => streamed(accessor, result.columns, result.rows).map(Ok),
        Err(error) => Ok(Err(error)),
    }
}

fn finish(
    guest: &mut StoreState,
    connection: &Resource<Connection>,
    outcome: Result<Rows, Error>,
) -> Fallible<QueryResult> {
    let result = match outcome {
        Ok(result) => result,
        Err(Error::Full(_)) => return Ok(Err(wit::Error::DatabaseFull)),
        Err(error) => return Ok(Err(wit::Error::Io(error.to_string()))),
    };
    let connection = guest.table.get_mut(connection)?;
    (connection.last_insert_id, connection.changes) = (result.last_insert_id, result.changes);
    let value = |value| match value {
        Value::Integer(number) => wit::Value::Integer(number),
        Value::Float(number) => wit::Value::Real(number),
        Value::Text(text) => wit::Value::Text(text),
        Value::Bytes(bytes) => wit::Value::Blob(bytes),
        _ => wit::Value::Null,
    };
    let row = |row: Vec<Value>| RowResult {
        values: row.into_iter().map(value).collect(),
    };
    Ok(Ok(QueryResult {
        columns: result.columns.into_iter().map(|column| column.name).collect(),
        rows: result.rows.into_iter().map(row).collect(),
    }))
}

fn values(parameters: Vec<wit::Value>) -> Vec<Value> {
    let value = |parameter| match parameter {
        wit::Value::Integer(number) => Value::Integer(number),
        wit::Value::Real(number) => Value::Float(number),
        wit::Value::Text(text) => Value::Text(text),
        wit::Value::Blob(bytes) => Value::Bytes(bytes),
        wit::Value::Null => Value::Null,
    };
    parameters.into_iter().map(value).collect()
}
