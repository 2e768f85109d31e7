//! `TracedStatements`: what the SQL statements in traces show: loops, and tables that several nodes use. Pure.
//!
//! Load tests, verifications and predictions share it. It knows only the traced requests, so each result has the number
//! of traces behind it.

use std::collections::{BTreeMap, BTreeSet};

use cleave_protocol::api::traces::TraceDetail;
use cleave_protocol::external::{DB_TABLES_READ, DB_TABLES_WRITTEN, TABLE_SEPARATOR};
use cleave_protocol::{HandlerName, NodeName, Span, TraceId};
use serde::{Deserialize, Serialize};

use super::loops::{Loop, Repeated, TracedLoops};

/// Number of equal calls or statements in one call of a handler from which on they are a loop.
pub const LOOP_MIN: usize = 5;
/// Operations that only accompany the statements of a loop.
pub const TRANSACTION_CONTROL: &[&str] = &["BEGIN", "START", "COMMIT", "ROLLBACK", "SAVEPOINT", "RELEASE"];

/// A statement that one call of a handler runs many times, with any values.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct QueryLoop {
    pub handler: HandlerName,
    pub database: String,
    /// The statement without its values.
    pub text: String,
    /// Average number of repetitions in a call with this loop.
    pub repeats_per_call: f64,
    /// Average time of all repetitions in such a call.
    pub call_ns: u64,
    /// Number of traces with this loop.
    pub traces: u64,
    /// One of these traces.
    pub trace_id: TraceId,
}

impl From<QueryLoop> for Loop {
    fn from(found: QueryLoop) -> Self {
        Self {
            handler: found.handler,
            repeated: Repeated::Statement {
                database: found.database,
                text: found.text,
            },
            repeats_per_call: found.repeats_per_call,
            call_ns: found.call_ns,
            saving_ns: None,
            traces: found.traces,
            trace_id: found.trace_id,
        }
    }
}

/// A table that handlers on different nodes use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedTable {
    pub database: String,
    pub table: String,
    /// All handlers that use it, sorted by name.
    pub users: Vec<TableUser>,
}

/// A handler that uses a table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableUser {
    pub handler: HandlerName,
    /// Its node, or that of one of its replicas.
    pub node: NodeName,
    /// True if one of its statements only reads the table.
    pub reads: bool,
    /// True if one of its statements changes the table.
    pub writes: bool,
    /// Number of traces in which it uses the table.
    pub traces: u64,
}

/// The statements of any number of traces.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct TracedStatements {
    /// Number of traces, with or without statements.
    pub traces: u64,
    /// Loops of statements, and of calls between handlers.
    pub loops: TracedLoops,
    /// Users of each table, by database and table.
    tables: BTreeMap<(String, String), BTreeMap<HandlerName, TableUser>>,
}

impl TracedStatements {
    /// Adds the trace of a request, and those of its messages. They may have no statements.
    pub fn add_request(&mut self, request: &TraceDetail, messages: &[TraceDetail]) {
        messages.iter().chain([request]).for_each(|trace| self.add(trace));
    }

    pub(crate) fn add(&mut self, trace: &TraceDetail) {
        self.traces += 1;
        self.loops.add(trace);

        let spans = trace.spans.iter().map(|row| &row.span);
        let statements = spans.filter_map(|span| Some((span, span.peer.as_ref()?.as_database()?)));
        let mut used = BTreeSet::new();
        for (span, database) in statements {
            let text = |key| span.text_attribute(key).map_or("", AsRef::as_ref);
            for (key, writes) in [(DB_TABLES_READ, false), (DB_TABLES_WRITTEN, true)] {
                for table in text(key).split(TABLE_SEPARATOR).filter(|table| !table.is_empty()) {
                    let user = self.user(span, database, table);
                    user.reads |= !writes;
                    user.writes |= writes;
                    user.traces += u64::from(used.insert((&span.handler, database, table)));
                }
            }
        }
    }

    fn user(&mut self, span: &Span, database: &str, table: &str) -> &mut TableUser {
        let users = self.tables.entry((database.into(), table.into())).or_default();
        users.entry(span.handler.clone()).or_insert_with(|| TableUser {
            handler: span.handler.clone(),
            node: span.node.clone(),
            reads: false,
            writes: false,
            traces: 0,
        })
    }

    /// Returns the loops of statements, the one that could save most first.
    pub fn loops(&self) -> Vec<QueryLoop> {
        let loops = self
            .loops
            .ranked()
            .into_iter()
            .filter_map(|found| match found.repeated {
                Repeated::Statement { database, text } => Some(QueryLoop {
                    handler: found.handler,
                    database,
                    text,
                    repeats_per_call: found.repeats_per_call,
                    call_ns: found.call_ns,
                    traces: found.traces,
                    trace_id: found.trace_id,
                }),
                Repeated::Call { .. } => None,
            });
        loops.collect()
    }

    /// Gives handlers the nodes of another placement than that of the traces.
    pub fn move_handlers(&mut self, nodes: &BTreeMap<HandlerName, NodeName>) {
        for user in self.tables.values_mut().flat_map(BTreeMap::values_mut) {
            user.node = nodes.get(&user.handler).cloned().unwrap_or_else(NodeName::home);
        }
    }

    /// Returns the tables of handlers on different nodes. The replicas of one handler are one side of a split.
    pub fn shared_tables(&self) -> Vec<SharedTable> {
        let is_shared = |table: &SharedTable| table.users.windows(2).any(|pair| pair[0].node != pair[1].node);
        self.tables().filter(is_shared).collect()
    }

    /// Returns every table with its users, wherever these run.
    pub fn tables(&self) -> impl Iterator<Item = SharedTable> {
        self.tables.iter().map(|((database, table), users)| SharedTable {
            database: database.clone(),
            table: table.clone(),
            users: users.values().cloned().collect(),
        })
    }
}

#[cfg(test)]
mod tests;
