//! SQL statements that insert messages.

use cleave_db::{BlockingConnection, Insertion, Value};
use messaging::{Headers, MessageId};
use protocol::TraceContext;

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

static CONTENTS: Insertion<4> = Insertion::new("contents (id, trace, headers, body)", "(?, ?, ?, ?)");

static MESSAGES: Insertion<10> = Insertion::new(
    "messages (id, queue, state, priority, due_at, enqueued_at, tries, type, order_key, in_lane, lease, attempt)",
    "(?, ?, ?, ?, ?, ?, ?, ?, ?, ?, 0, 0)",
);

static PUBLICATIONS: Insertion<9> = Insertion::new(
    "publications (id, published_at, due_at, priority, type, order_key, trace, headers, body)",
    "(?, ?, ?, ?, ?, ?, ?, ?, ?)",
);

/// Inserts messages. Their ids must ascend, and be higher than all stored ones.
pub(crate) fn insert(connection: &mut BlockingConnection, rows: &[NewRow<'_>]) -> Result<()> {
    // Without an id, SQLite appends a row with the next one. With an id, it first searches the table for its place.
    let ids = rows.iter().scan(None, |last, row| {
        let is_next = last.replace(row.id) == Some(row.id - 1);
        Some(Value::from((!is_next).then_some(row.id)))
    });
    let contents = rows.iter().zip(ids.clone()).map(|(row, id)| {
        [
            id,
            row.content.trace.as_deref().into(),
            row.content.headers.as_deref().into(),
            row.content.body.into(),
        ]
    });
    connection.insert(&CONTENTS, &contents.collect::<Vec<_>>())?;
    let messages = rows.iter().zip(ids).map(|(row, id)| {
        [
            id,
            row.queue.into(),
            (row.state as i64).into(),
            row.priority.into(),
            row.due_ms.into(),
            row.enqueued_ms.into(),
            row.tries.into(),
            row.type_id.into(),
            row.order_key.into(),
            row.in_lane.into(),
        ]
    });
    connection.insert(&MESSAGES, &messages.collect::<Vec<_>>())
}

/// Appends messages to topics.
pub(crate) fn insert_publications(
    connection: &mut BlockingConnection,
    rows: &[NewPublication<'_>],
) -> Result<()> {
    let publications = rows.iter().map(|row| {
        [
            Value::from(row.id),
            row.published_ms.into(),
            row.due_ms.into(),
            row.priority.into(),
            row.type_id.into(),
            row.order_key.into(),
            row.content.trace.as_deref().into(),
            row.content.headers.as_deref().into(),
            row.content.body.into(),
        ]
    });
    connection.insert(&PUBLICATIONS, &publications.collect::<Vec<_>>())
}
