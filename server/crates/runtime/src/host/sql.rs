//! SQL databases, through the interfaces of Spin: grants, sessions and spans. `cleave-handler-sql` runs the statements.
//!
//! A guest's connection has one session in each call that uses it. The call owns the session, so its transaction and
//! its settings end with the call, even if the guest keeps the connection.

mod postgres;
mod sqlite;

use std::sync::{Arc, Weak};

use cleave_call::telemetry::fields;
use cleave_handler_sql::{Database, Error, Pools, Rows, Session, Statement, System, Value};
use cleave_protocol::builtin::settings::DatabaseSettings;
use cleave_protocol::external::{self, SQL_INTERFACE, TABLE_SEPARATOR};
use cleave_protocol::span::Value as AttributeValue;
use cleave_protocol::{DatabaseName, ErrorCode, HandlerName, InterfaceName, Span, SpanStatus};
use futures_util::future::BoxFuture;
use tokio::sync::Mutex;
use wasmtime::component::{Accessor, FutureReader, Lift, Linker, Lower, Resource, StreamReader};

use super::external::{ExternalCallee, ExternalCaller};
use super::{Capability, is_one_of};
use crate::engine::EngineKind;
use crate::settings::Settings;
use crate::store_state::{CallName, StoreState};

/// Types of the interfaces. Their later versions add only functions.
mod bindings {
    wasmtime::component::bindgen!({
        inline: "package cleave:host;
            world sql {
                import spin:sqlite/sqlite@3.0.0;
                import fermyon:spin/postgres@2.0.0;
                import spin:postgres/postgres@3.0.0;
                import spin:postgres/postgres@4.0.0;
            }",
        path: [
            "../../templates/deps/spin-sqlite",
            "../../templates/deps/spin-postgres",
            "wit/fermyon-spin-2.wit",
            "wit/spin-postgres-3.wit",
        ],
    });
}

/// The name that Spin's SDKs open if the application names no database.
const DEFAULT_NAME: &str = "default";

const CANCELLED: &str = "the statement was cancelled at the deadline of its call, but may have taken effect";

pub(super) struct Sql;

impl Capability for Sql {
    fn serves(&self, interface: &str) -> bool {
        is_one_of(interface, &sqlite::INTERFACES) || is_one_of(interface, &postgres::INTERFACES)
    }
}

#[inline]
pub(super) fn link(linker: &mut Linker<StoreState>, engine: EngineKind) -> wasmtime::Result<()> {
    sqlite::link(linker, engine)?;
    postgres::link(linker, engine)
}

/// A database that a version of a handler may use.
pub(crate) struct GrantedDatabase {
    database: Database,
    callee: ExternalCallee,
}

impl GrantedDatabase {
    /// Returns `None` if home has sent an invalid name.
    pub(crate) fn new(pools: &Pools, settings: &DatabaseSettings) -> Option<Arc<Self>> {
        let callee = ExternalCallee {
            name: HandlerName::database(&DatabaseName::parse(&settings.name).ok()?),
            interface: InterfaceName::parse(SQL_INTERFACE).expect("the constant is an interface name"),
        };
        let database = pools.open(settings);
        Some(Arc::new(Self { database, callee }))
    }
}

/// A session, which is `None` after the guest has closed its connection.
type SharedSession = Arc<Mutex<Option<Session>>>;

/// The sessions of one call.
#[derive(Default)]
pub(crate) struct Sessions(Vec<SharedSession>);

impl Sessions {
    /// Ends the sessions of a guest's current call.
    pub(crate) fn end_call(guest: &mut StoreState) {
        for session in std::mem::take(&mut guest.call.sessions.0) {
            close(guest, &session);
        }
    }
}

/// A connection of a guest.
struct Connection {
    granted: Arc<GrantedDatabase>,
    /// Its sessions in the active calls. Only a shared instance has several.
    sessions: Vec<Weak<Mutex<Option<Session>>>>,
    /// The results of its last statement that `spin:sqlite` has functions for.
    last_insert_id: i64,
    changes: u64,
}

/// Opens a granted database. `Err` has the reason for the guest.
fn open(
    guest: &mut StoreState,
    name: &str,
    system: System,
) -> wasmtime::Result<Result<Resource<Connection>, String>> {
    let granted = &guest.settings.databases;
    let named = granted.iter().find(|granted| granted.database.name() == name);
    let mut of_system = granted
        .iter()
        .filter(|granted| granted.database.system() == system);
    let found = named.or_else(|| of_system.next().filter(|_| name == DEFAULT_NAME));
    let Some(granted) = found.cloned() else {
        return Ok(Err(deny(guest, name)));
    };
    if granted.database.system() != system {
        let remedy = if system == System::Sqlite { "remove its `url`" } else { "give it a `url`" };
        let reason = format!(
            "the handler opens [database.{name}] as {}; {remedy}",
            system.as_str()
        );
        guest.warn_once(&reason);
        return Ok(Err(reason));
    }
    let connection = guest.table.push(Connection {
        granted,
        sessions: Vec::new(),
        last_insert_id: 0,
        changes: 0,
    });
    Ok(Ok(connection?))
}

fn deny(guest: &mut StoreState, name: &str) -> String {
    // Anything else could be a part of a password.
    let name = DatabaseName::parse(name).map_or_else(|_| "NAME".to_owned(), String::from);
    let granted = guest.policy.grants.databases.iter().map(DatabaseName::as_str);
    let list: Vec<&str> = granted.chain([name.as_str()]).collect();
    let line = format!("databases = {list:?}");
    guest.deny(&format!("the database [database.{name}]"), &line);
    format!(
        "the database `{name}` is not in `databases` of {}",
        guest.policy.section(&guest.handler)
    )
}

fn drop_connection(guest: &mut StoreState, connection: Connection) {
    for session in connection.sessions.iter().filter_map(Weak::upgrade) {
        close(guest, &session);
    }
}

/// Ends a session. One with an active statement ends with that.
fn close(guest: &mut StoreState, session: &SharedSession) {
    let session = session.try_lock().ok().and_then(|mut session| session.take());
    if session.is_some_and(|session| session.is_in_transaction()) {
        guest.warn_once(
            "a transaction was rolled back, because its connection or its call ended before `COMMIT`",
        );
    }
}

/// Returns the session of a connection in the current call.
fn session(guest: &mut StoreState, connection: &Resource<Connection>) -> wasmtime::Result<SharedSession> {
    let connection = guest.table.get_mut(connection)?;
    let of_call = &mut guest.call.sessions.0;
    let is_own = |session: &&SharedSession| {
        connection
            .sessions
            .iter()
            .any(|own| own.as_ptr() == Arc::as_ptr(session))
    };
    if let Some(session) = of_call.iter().find(is_own) {
        return Ok(Arc::clone(session));
    }
    connection.sessions.retain(|session| session.strong_count() > 0);
    // The connection has the only weak references.
    of_call.retain(|session| Arc::weak_count(session) > 0);
    let session = Arc::new(Mutex::new(Some(Session::new(
        connection.granted.database.clone(),
    ))));
    connection.sessions.push(Arc::downgrade(&session));
    of_call.push(Arc::clone(&session));
    Ok(session)
}

/// Returns the future that runs a statement for the current call. It does not need the store.
fn execute(
    guest: &mut StoreState,
    connection: &Resource<Connection>,
    text: &str,
    parameters: Vec<Value>,
) -> wasmtime::Result<BoxFuture<'static, Result<Rows, Error>>> {
    let session = session(guest, connection)?;
    let granted = Arc::clone(&guest.table.get(connection)?.granted);
    let statement = Statement::new(text, granted.database.system());
    let mut call = ExternalCaller::current(guest).begin(&granted.callee, &Arc::default());
    let described = call.span_mut().map(|span| {
        let known_names = granted.database.names().count();
        describe(span, &granted.database, &statement, &guest.settings);
        (known_names, Arc::clone(&guest.settings))
    });
    call.bytes_sent = statement.size() + parameters.iter().map(Value::size).sum::<u64>();
    // An instance that serves one call is dropped at its deadline, and the statement with it.
    let deadline = guest
        .active_calls
        .is_shared()
        .then(|| guest.call.moving_deadline());
    let handler = guest.handler.clone();
    let denials = Arc::clone(&guest.denials);
    // Nothing would end the session of a task that outlives its call.
    let has_call = !matches!(guest.call.name, CallName::None);
    let running = async move {
        let ended = || Error::Unreachable("a statement needs an active call of the handler".to_owned());
        let run = async {
            let mut session = session.lock().await;
            session
                .as_mut()
                .filter(|_| has_call)
                .ok_or_else(ended)?
                .execute(&statement, parameters)
                .await
        };
        let outcome = match deadline {
            None => run.await,
            Some(deadline) => tokio::select! {
                biased;
                () = deadline.passed() => return Err(Error::Unreachable(CANCELLED.to_owned())),
                outcome = run => outcome,
            },
        };
        let status = status(&outcome);
        if let SpanStatus::Failed { message, .. } = &status
            && denials.insert(message)
        {
            tracing::warn!(handler = %handler, "`{handler}`: {message} (logged once)");
        }
        call.bytes_received = outcome
            .iter()
            .flat_map(|result| &result.rows)
            .flatten()
            .map(Value::size)
            .sum();
        if let Some((span, (known_names, settings))) = call.span_mut().zip(described) {
            if granted.database.names().count() > known_names {
                renew_text(span, &granted.database, &statement, &settings);
            }
            describe_outcome(span, &outcome);
        }
        call.end(status);
        outcome
    };
    // Boxed, so that it is compiled here and with optimization.
    Ok(Box::pin(running))
}

/// Returns the status of a span. It has no message of the database, which can contain values.
fn status(outcome: &Result<Rows, Error>) -> SpanStatus {
    let Err(error) = outcome else {
        return SpanStatus::Ok;
    };
    let code = match error {
        Error::Refused(_) | Error::Parameter(_) | Error::Conversion(_) => return SpanStatus::Err,
        Error::Unreachable(_) | Error::Misconfigured(_) => ErrorCode::Unreachable,
        Error::Busy(_) | Error::Full(_) => ErrorCode::Overloaded,
        Error::TooLarge(_) | Error::Unsupported(_) => ErrorCode::Invalid,
        Error::Denied(_) => ErrorCode::Rejected,
    };
    SpanStatus::Failed {
        code,
        message: error.to_string(),
    }
}

fn describe(span: &mut Span, database: &Database, statement: &Statement, settings: &Settings) {
    let description = statement.describe_with(&|word| database.names().contains(word));
    span.name = settings.redact(&description.summary()).into();
    let tables: Vec<&String> = description.written.iter().chain(&description.read).collect();
    let (host, port) = database.server().unzip();
    let texts = [
        (external::DB_SYSTEM_NAME, database.system().as_str()),
        (external::DB_NAMESPACE, database.name()),
        (external::DB_QUERY_TEXT, &description.text),
        (external::DB_QUERY_SUMMARY, &span.name),
        (external::DB_OPERATION_NAME, &description.operation),
        (
            external::DB_COLLECTION_NAME,
            if let [table] = tables[..] { table } else { "" },
        ),
        (external::DB_TABLES_READ, &description.read.join(TABLE_SEPARATOR)),
        (
            external::DB_TABLES_WRITTEN,
            &description.written.join(TABLE_SEPARATOR),
        ),
        (fields::SERVER_ADDRESS, host.unwrap_or_default()),
    ];
    let texts = texts.into_iter().filter(|(_, text)| !text.is_empty());
    let texts = texts.map(|(key, text)| (key.into(), AttributeValue::Text(settings.redact(text).into())));
    let port = port.map(|port| (fields::SERVER_PORT.into(), AttributeValue::Int(port.into())));
    span.attributes.extend(texts.chain(port));
}

/// Puts the columns into the text that SQLite has named only when it prepared the statement.
fn renew_text(span: &mut Span, database: &Database, statement: &Statement, settings: &Settings) {
    let description = statement.describe_with(&|word| database.names().contains(word));
    let mut attributes = span.attributes.iter_mut();
    if let Some((_, text)) = attributes.find(|(key, _)| **key == *external::DB_QUERY_TEXT) {
        *text = AttributeValue::Text(settings.redact(&description.text).into());
    }
}

fn describe_outcome(span: &mut Span, outcome: &Result<Rows, Error>) {
    let (key, value) = match outcome {
        Ok(result) => (
            external::DB_RESPONSE_RETURNED_ROWS,
            AttributeValue::Int(result.rows.len() as i64),
        ),
        Err(Error::Refused(refusal)) => (
            external::DB_RESPONSE_STATUS_CODE,
            AttributeValue::Text(refusal.code.as_str().into()),
        ),
        Err(_) => return,
    };
    span.attributes.push((key.into(), value));
}

/// The result of an async function: columns, rows, and the outcome of reading the rows.
type Streamed<C, R, E> = (Vec<C>, StreamReader<R>, FutureReader<Result<(), E>>);

/// Returns a complete result as a stream. So it has the same limit, and a slow reader holds no lock of the database.
fn streamed<C, R, E>(
    accessor: &Accessor<StoreState>,
    columns: Vec<C>,
    rows: Vec<R>,
) -> wasmtime::Result<Streamed<C, R, E>>
where
    R: Lift + Lower + Unpin + Send + Sync + 'static,
    E: Lift + Lower + Send + Sync + 'static,
{
    accessor.with(|mut access| {
        let end = FutureReader::new(&mut access, async { wasmtime::error::Ok(Ok(())) })?;
        Ok((columns, StreamReader::new(&mut access, rows)?, end))
    })
}
