//! `Connection` and `Connector`: the choice between SQLite and Postgres.

use cleave_postgres::{Address, InvalidUrl, Purpose};
use cleave_protocol::builtin::settings::DatabaseSettings;

use crate::postgres::PostgresConnection;
use crate::sqlite::SqliteConnection;
use crate::{Error, Rows, SchemaNames, Statement, System, Value};

/// Opens the connections to one database.
pub(crate) enum Connector {
    Sqlite,
    /// The error says why the URL cannot be used on this machine.
    Postgres(Result<Box<cleave_postgres::Connector>, InvalidUrl>),
}

impl Connector {
    pub(crate) fn new(settings: &DatabaseSettings) -> Self {
        if settings.address.starts_with('/') {
            crate::register_math_functions();
            Self::Sqlite
        } else if settings.address.is_empty() {
            // Home withholds the URL.
            let reason = format!(
                "a temporary node or a copy uses and migrates its server only if it is started with `--allow db:{}`",
                settings.name
            );
            Self::Postgres(Err(InvalidUrl(reason)))
        } else {
            let address = Address::parse(&settings.address, Purpose::Application);
            Self::Postgres(address.map(|address| Box::new(cleave_postgres::Connector::new(address))))
        }
    }

    pub(crate) fn system(&self) -> System {
        match self {
            Self::Sqlite => System::Sqlite,
            Self::Postgres(_) => System::Postgres,
        }
    }

    pub(crate) fn server(&self) -> Option<(&str, u16)> {
        match self {
            Self::Postgres(Ok(server)) => Some(server.first_host()),
            _ => None,
        }
    }

    /// Notes that a connection was lost, so that the address can lead to something else now.
    pub(crate) fn distrust(&self) {
        if let Self::Postgres(Ok(server)) = self {
            server.distrust();
        }
    }

    pub(crate) async fn connect(
        &self,
        settings: &DatabaseSettings,
        names: &SchemaNames,
    ) -> Result<Connection, Error> {
        Ok(match self {
            Self::Sqlite => Connection::Sqlite(SqliteConnection::open(settings, names.clone()).await?),
            Self::Postgres(server) => Connection::Postgres(PostgresConnection::open(server, settings).await?),
        })
    }
}

/// An open connection. Dropping it ends its statement and its transaction.
pub(crate) enum Connection {
    Sqlite(SqliteConnection),
    Postgres(PostgresConnection),
}

impl Connection {
    pub(crate) async fn execute(
        &mut self,
        settings: &DatabaseSettings,
        statement: &Statement,
        parameters: Vec<Value>,
    ) -> Result<Rows, Error> {
        match self {
            Self::Sqlite(connection) => connection.execute(statement, parameters).await,
            Self::Postgres(connection) => connection.execute(settings, statement, &parameters).await,
        }
    }

    pub(crate) fn is_in_transaction(&self) -> bool {
        match self {
            Self::Sqlite(connection) => connection.is_in_transaction(),
            Self::Postgres(connection) => connection.is_in_transaction,
        }
    }
}
