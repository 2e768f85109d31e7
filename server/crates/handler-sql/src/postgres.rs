//! `PostgresConnection`: a handler's connection to a Postgres server.
//!
//! The server infers the types of the parameters, and each value is converted to its type. If the client named them,
//! a prepared statement would keep those of its first use.

mod decimal;
mod decode;
mod encode;
pub(crate) mod store;
mod types;

use std::sync::Arc;

use cleave_postgres::{Connector, InvalidUrl, Obstacle};
use cleave_protocol::builtin::settings::DatabaseSettings;
use cleave_sql_text::TransactionChange;
use futures_util::TryStreamExt as _;
use sqlx::postgres::{PgArguments, PgColumn, PgConnection, PgDatabaseError, PgRow, PgSeverity};
use sqlx::{Arguments as _, Column as _, Connection as _, Either, Executor as _, Row as _};
use sqlx::{AssertSqlSafe, SqlSafeStr as _, Statement as _, TypeInfo as _, ValueRef as _};

use crate::checks::check_parameter_count;
use crate::value::ResultLimit;
use crate::{Column, Error, Misconfiguration, Refusal, Rows, Statement, Value};

/// The code of a prepared statement whose columns a migration has changed, and of unsupported features.
const OUTDATED_STATEMENT: &str = "0A000";
/// The codes of a prepared statement whose parameters no longer fit an operator or a column.
const OUTDATED_PARAMETERS: [&str; 2] = ["42883", "42804"];
/// The code of a statement in a transaction that has failed.
const FAILED_TRANSACTION: &str = "25P02";
const DISK_FULL: &str = "53100";

pub(crate) struct PostgresConnection {
    driver: PgConnection,
    /// True if the server ends a statement when its client has gone. One on Windows cannot.
    checks_client: bool,
    /// True if there may be a transaction.
    pub(crate) is_in_transaction: bool,
    /// True if the server has refused a statement of the transaction, which it can then only roll back.
    has_failed: bool,
}

impl PostgresConnection {
    pub(crate) async fn open(
        server: &Result<Box<Connector>, InvalidUrl>,
        settings: &DatabaseSettings,
    ) -> Result<Self, Error> {
        let name = &settings.name;
        let unusable = |cause: Misconfiguration| {
            Error::from(cause.about(&format!("the database `{name}` cannot be used:")))
        };
        let server = server
            .as_ref()
            .map_err(|error| unusable(error.to_string().into()))?;
        let (mut driver, _) = server.connect().await.map_err(|obstacle| match obstacle {
            Obstacle::Permanent(reason) => unusable(Misconfiguration::new(
                reason,
                format!("check `url` in [database.{name}]"),
            )),
            Obstacle::Temporary(reason) => Error::Unreachable(format!(
                "the database `{name}` at {} cannot be reached: {reason}",
                server.shown()
            )),
        })?;
        if !settings.is_privileged {
            let privilege = store::privilege(&mut driver).await;
            if let Some(privilege) = privilege.map_err(|error| explain(settings, &error))? {
                return Err(unusable(Misconfiguration::new(
                    format!("its Postgres user {privilege}, and handlers would have the same right"),
                    format!(
                        "create a user for the application, or write `privileged = true` in [database.{name}]"
                    ),
                )));
            }
        }
        let kept_alive = store::keep_alive(&mut driver).await;
        kept_alive.map_err(|error| explain(settings, &error))?;
        Ok(Self {
            checks_client: store::check_client(&mut driver).await.is_ok(),
            driver,
            is_in_transaction: false,
            has_failed: false,
        })
    }

    /// Returns the driver's connection, for migrations.
    pub(crate) fn into_driver(self) -> PgConnection {
        self.driver
    }

    pub(crate) async fn is_alive(&mut self) -> bool {
        self.driver.ping().await.is_ok()
    }

    /// Restores the state of a new connection, and keeps the prepared statements. Returns true if that has worked.
    pub(crate) async fn reset(&mut self) -> bool {
        store::reset(&mut self.driver, self.checks_client).await.is_ok()
    }

    pub(crate) async fn execute(
        &mut self,
        settings: &DatabaseSettings,
        statement: &Statement,
        parameters: &[Value],
    ) -> Result<Rows, Error> {
        let mut outcome = self.run(settings, statement, parameters).await;
        // A migration may have changed the types of a prepared statement.
        let is_unsent = matches!(outcome, Err(Error::Parameter(_)));
        let is_outdated = |code: &str| code == OUTDATED_STATEMENT || OUTDATED_PARAMETERS.contains(&code);
        if is_unsent || matches!(&outcome, Err(Error::Refused(refusal)) if is_outdated(&refusal.code)) {
            let cleared = self.driver.clear_cached_statements().await;
            cleared.map_err(|error| explain(settings, &error))?;
            // An error of the server has ended a transaction, which only the handler can repeat. A procedure may have
            // committed a part of its work.
            if is_unsent || (!self.is_in_transaction && !statement.runs_procedure) {
                outcome = Box::pin(self.run(settings, statement, parameters)).await;
            }
        }
        self.has_failed |=
            self.is_in_transaction && matches!(outcome, Err(Error::Refused(_) | Error::Full(_)));
        let rows = outcome?;
        self.follow_transaction(statement)?;
        Ok(rows)
    }

    /// Notes what an accepted statement has done to the transaction. The server accepts the `COMMIT` of one that has
    /// failed, but rolls back.
    fn follow_transaction(&mut self, statement: &Statement) -> Result<(), Error> {
        self.is_in_transaction |= statement.transaction == Some(TransactionChange::Begins);
        self.is_in_transaction &= !statement.ends_transaction();

        // Apart from an empty text, the server accepts only what ends the failure, such as `ROLLBACK TO`.
        if statement.is_single && std::mem::take(&mut self.has_failed) && statement.commits {
            return Err(Error::Refused(Box::new(Refusal {
                code: FAILED_TRANSACTION.to_owned(),
                message: "the transaction was rolled back, because one of its statements has failed; repeat it, or set \
                          a `SAVEPOINT` before a statement that may fail"
                    .to_owned(),
                severity: "ERROR".to_owned(),
                ..Refusal::default()
            })));
        }
        Ok(())
    }

    /// Runs a statement, and a change of rows in a transaction. Otherwise the server would commit it although its result
    /// cannot be read, or its caller has just given up.
    async fn run(
        &mut self,
        settings: &DatabaseSettings,
        statement: &Statement,
        parameters: &[Value],
    ) -> Result<Rows, Error> {
        let needs_transaction = statement.changes_rows() && !self.is_in_transaction;
        let failed = |error| explain(settings, &error);
        if needs_transaction {
            store::begin(&mut self.driver).await.map_err(failed)?;
        }

        let outcome = self.fetch(settings, statement, parameters).await;
        if !needs_transaction {
            return outcome.map_err(with_unknown_effect);
        }

        match &outcome {
            Ok(_) => {
                let committed = store::commit(&mut self.driver).await;
                committed.map_err(|error| with_unknown_effect(failed(error)))?;
            }
            Err(error) if error.ends_connection() => {}
            Err(_) => store::roll_back(&mut self.driver).await.map_err(failed)?,
        }
        outcome
    }

    async fn fetch(
        &mut self,
        settings: &DatabaseSettings,
        statement: &Statement,
        parameters: &[Value],
    ) -> Result<Rows, Error> {
        let failed = |error| explain(settings, &error);
        let text = AssertSqlSafe(Arc::clone(&statement.text)).into_sql_str();
        let prepared = self.driver.prepare(text).await.map_err(failed)?;
        let types = prepared.parameters().and_then(Either::left).unwrap_or_default();
        check_parameter_count(types.len(), parameters.len())?;
        let mut arguments = PgArguments::default();
        for (at, (value, ty)) in parameters.iter().zip(types).enumerate() {
            let encoded = encode::to_bytes(value, ty);
            // The statement knows its types, so the driver passes these bytes on as they are.
            let added = encoded.and_then(|bytes| arguments.add(bytes).ok());
            added.ok_or_else(|| {
                Error::Parameter(format!(
                    "the parameter ${number} is no valid value of the type {}; pass one, or convert a string in the \
                     statement: `${number}::text::TYPE`",
                    ty.name(),
                    number = at + 1,
                ))
            })?;
        }
        let mut rows = Vec::new();
        let mut changes = 0;
        let mut limit = ResultLimit::new(settings);
        let mut stream = self.driver.fetch_many(prepared.query_with(arguments));
        while let Some(item) = stream.try_next().await.map_err(failed)? {
            match item {
                Either::Left(done) => changes += done.rows_affected(),
                Either::Right(row) => {
                    // A row without columns needs memory too.
                    (0..row.len().max(1))
                        .try_for_each(|at| limit.add(raw(&row, at).map_or(0, <[u8]>::len) as u64))?;
                    rows.push(row);
                }
            }
        }
        let columns: Vec<Column> = prepared.columns().iter().map(column).collect();
        let rows = rows.into_iter().map(|row| read_row(&row, &columns));
        Ok(Rows {
            rows: rows.collect::<Result<_, _>>()?,
            columns,
            changes,
            last_insert_id: 0,
        })
    }
}

/// Completes an error that is not the server's answer, and so does not tell what the server has done.
fn with_unknown_effect(mut error: Error) -> Error {
    if let Error::Unreachable(reason)
    | Error::TooLarge(reason)
    | Error::Unsupported(reason)
    | Error::Conversion(reason) = &mut error
    {
        reason.push_str("; the statement may have taken effect");
    }
    error
}

fn column(column: &PgColumn) -> Column {
    Column {
        name: column.name().to_owned(),
        data_type: types::data_type(column.type_info()),
        type_name: column.type_info().name().to_ascii_lowercase(),
    }
}

/// Returns the binary form of a value, or `None` for null.
fn raw(row: &PgRow, at: usize) -> Option<&[u8]> {
    let value = row.try_get_raw(at).ok().filter(|value| !value.is_null())?;
    value.as_bytes().ok()
}

fn read_row(row: &PgRow, columns: &[Column]) -> Result<Vec<Value>, Error> {
    let read = |(at, column): (usize, &Column)| {
        match raw(row, at) {
        None => Ok(Value::Null),
        Some(bytes) => decode::from_bytes(bytes, &column.data_type).ok_or_else(|| {
            Error::Conversion(format!(
                "a value of the column `{name}` has no form in the interface; select it as text: `{name}::text`",
                name = column.name
            ))
        }),
    }
    };
    columns.iter().enumerate().map(read).collect()
}

/// Converts an error of the driver.
pub(crate) fn explain(settings: &DatabaseSettings, error: &sqlx::Error) -> Error {
    let name = &settings.name;
    let lost = |reason: &dyn std::fmt::Display| {
        Error::Unreachable(format!(
            "the connection to the database `{name}` was lost: {reason}"
        ))
    };
    let refusal = error.as_database_error();
    let Some(error) = refusal.and_then(|refusal| refusal.try_downcast_ref::<PgDatabaseError>()) else {
        if matches!(error, sqlx::Error::Io(_) | sqlx::Error::Tls(_)) {
            return lost(error);
        }
        return Error::Unsupported(format!(
            "the driver of the database `{name}` cannot run the statement: {error}; do not use `COPY`, and convert \
             rare types with `::text`"
        ));
    };
    if matches!(error.severity(), PgSeverity::Fatal | PgSeverity::Panic) {
        return lost(&error.message());
    }
    if error.code() == DISK_FULL {
        return Error::Full(format!(
            "the disk of the database `{name}` is full; make room on its server"
        ));
    }
    let fields = [
        ("column", error.column()),
        ("constraint", error.constraint()),
        ("routine", error.routine()),
        ("hint", error.hint()),
        ("table", error.table()),
        ("datatype", error.data_type()),
        ("schema", error.schema()),
    ]
    .into_iter()
    .filter_map(|(name, value)| Some((name.to_owned(), value?.to_owned())));
    Error::Refused(Box::new(Refusal {
        code: error.code().to_owned(),
        message: error.message().to_owned(),
        severity: "ERROR".to_owned(),
        detail: error.detail().map(str::to_owned),
        fields: fields.collect(),
    }))
}
