//! Calls to external callees, which no node runs: the interfaces of their edges, and the attributes of their spans.
//!
//! The callee is `db:NAME`, `grpc:NAME` or `tcp:HOST:PORT`, see `HandlerName`. The keys follow OpenTelemetry's semantic
//! conventions.

/// Interface of the edges to databases. Each statement is one call.
pub const SQL_INTERFACE: &str = "cleave:external/sql";
/// Interface of the edges to servers that are reached by TCP.
pub const TCP_INTERFACE: &str = "cleave:external/tcp";

/// The name of the status with which a gRPC service answered: `NOT_FOUND`.
pub const RPC_RESPONSE_STATUS_CODE: &str = "rpc.response.status_code";

/// `sqlite` or `postgresql`.
pub const DB_SYSTEM_NAME: &str = "db.system.name";
/// The name of the database in `cleave.toml`.
pub const DB_NAMESPACE: &str = "db.namespace";
/// The statement, with `?` in place of its literals.
pub const DB_QUERY_TEXT: &str = "db.query.text";
/// The operation and the tables, which is also the name of the span: `SELECT orders customers`.
pub const DB_QUERY_SUMMARY: &str = "db.query.summary";
/// The operation: `SELECT`.
pub const DB_OPERATION_NAME: &str = "db.operation.name";
/// The table, if the statement names exactly one.
pub const DB_COLLECTION_NAME: &str = "db.collection.name";
/// The number of rows in the result.
pub const DB_RESPONSE_RETURNED_ROWS: &str = "db.response.returned_rows";
/// The error code of the database.
pub const DB_RESPONSE_STATUS_CODE: &str = "db.response.status_code";
/// The tables that the statement only reads, separated by [`TABLE_SEPARATOR`].
pub const DB_TABLES_READ: &str = "cleave.db.tables.read";
/// The tables that the statement changes, separated by [`TABLE_SEPARATOR`].
pub const DB_TABLES_WRITTEN: &str = "cleave.db.tables.written";
/// Separates the names of tables.
pub const TABLE_SEPARATOR: &str = ", ";
