//! SQL statements that insert messages.

use cleave_protocol::TraceContext;
use cleave_queue_engines::{Headers, MessageId};
use cleave_sqlite::{Connection, Insertion, params};

use super::{Result, State, json};

/// The part of a message that does not change while it is processed.
#[derive(Debug, Clone)]
pub(crate) struct Content<'a> {
    /// Context of the span that sent the message, as in a `traceparent` header.
    pub trace: Option<String>,
    /// Headers as JSON.
    pub headers: Option<String>,
    pub body: &'a [u8],
}

impl<'a> Content<'a> {
    pub(crate) fn new(trace: Option<TraceContext>, headers: &Headers, body: &'a [u8]) -> Self {
        Self {
            trace: trace.map(|trace| trace.to_header()),
            headers: (!headers.is_empty()).then(|| json(headers)),
            body,
        }
    }
}

/// A message to insert.
#[derive(Debug)]
pub(crate) struct NewRow<'a> {
    pub id: MessageId,
    pub queue: i64,
    pub state: State,
    pub priority: i32,
    pub due_ms: i64,
    pub enqueued_ms: i64,
    pub tries: u32,
    pub type_id: i64,
    pub order_key: Option<&'a str>,
    /// True if later messages must find this one by its order key.
    pub in_lane: bool,
    pub content: Content<'a>,
}

/// A message of a topic to insert.
#[derive(Debug)]
pub(crate) struct NewPublication<'a> {
    /// Row id, see [`super::topics::publication_id`].
    pub id: i64,
    pub published_ms: i64,
    pub due_ms: i64,
    pub priority: i32,
    pub type_id: i64,
    pub order_key: Option<&'a str>,
    pub content: Content<'a>,
}

static CONTENTS: Insertion = Insertion::new(
    "INSERT OR FAIL INTO contents (id, trace, headers, body)",
    "(?, ?, ?, ?)",
);

static MESSAGES: Insertion = Insertion::new(
    "INSERT OR FAIL INTO messages (id, queue, state, priority, due_at, enqueued_at, tries, type, order_key, in_lane, \
     lease, attempt)",
    "(?, ?, ?, ?, ?, ?, ?, ?, ?, ?, 0, 0)",
);

static PUBLICATIONS: Insertion = Insertion::new(
    "INSERT OR FAIL INTO publications (id, published_at, due_at, priority, type, order_key, trace, headers, body)",
    "(?, ?, ?, ?, ?, ?, ?, ?, ?)",
);

/// Inserts messages. Their ids must ascend, and be higher than all stored ones.
pub(crate) fn insert(connection: &Connection, rows: &[NewRow<'_>]) -> Result<()> {
    // Without an id, SQLite appends a row with the next one. With an id, it first searches the table for its place.
    let mut last = None;
    let rows: Vec<_> = rows
        .iter()
        .map(|row| {
            let is_next = last.replace(row.id) == Some(row.id - 1);
            ((!is_next).then_some(row.id), row)
        })
        .collect();
    connection.insert(&CONTENTS, &rows, |new, (id, row)| {
        new.add(params![
            id,
            row.content.trace,
            row.content.headers,
            row.content.body
        ])
    })?;
    connection.insert(&MESSAGES, &rows, |new, (id, row)| {
        new.add(params![
            id,
            row.queue,
            row.state as i64,
            row.priority,
            row.due_ms,
            row.enqueued_ms,
            row.tries,
            row.type_id,
            row.order_key,
            row.in_lane
        ])
    })
}

/// Appends messages to topics.
pub(crate) fn insert_publications(connection: &Connection, rows: &[NewPublication<'_>]) -> Result<()> {
    connection.insert(&PUBLICATIONS, rows, |new, row| {
        new.add(params![
            row.id,
            row.published_ms,
            row.due_ms,
            row.priority,
            row.type_id,
            row.order_key,
            row.content.trace,
            row.content.headers,
            row.content.body
        ])
    })
}
