//! SQL statements about messages and queues, one function each. `writer` combines them.
//!
//! States are literals in the SQL text, because SQLite uses a partial index only if the query contains its condition.
//! Lists are passed as JSON. Times are parameters, in ms since the Unix epoch.
//!
//! Frequent statements run on the thread of the writer (`BlockingConnection`). The others use sqlx, which costs two
//! switches between threads for each query. So a query can contain several statements.

mod clock_change;
mod dedupe;
mod insert;
mod lease;
mod message_types;
mod outbox;
mod queues;
mod read;
mod retention;
mod select;
mod settle;
mod topics;

use std::time::Duration;

use cleave_db::{Migration, Value};
use messaging::MessageId;
use protocol::{FunctionPath, HandlerName, InterfaceName, TraceContext};
use sqlx::Row;
use sqlx::sqlite::SqliteRow;

pub(super) use clock_change::{
    DelayedMessages, clamp_times, end_leases, shift_dedupe_keys, shift_delays, shift_leases,
};
pub(super) use dedupe::{DedupeKey, delete_expired_keys, find_dedupe_keys, insert_dedupe_keys};
pub(super) use insert::{Content, NewPublication, NewRow, insert, insert_publications};
pub(super) use lease::{
    Candidate, LeasedRow, NewLeases, block, candidates, defer, extend, index_lanes, key_starts, leased,
    mark_leased, next_waiting, promote, set_key_starts, unblock,
};
pub(super) use message_types::{MessageType, insert_message_type, message_types};
pub(super) use outbox::{
    delete_outgoing, insert_outgoing, outbox_destinations, outbox_length, outgoing, refuse_outgoing,
    retry_refused,
};
pub(super) use queues::{
    QueueRow, count_state, insert_queue, last_id, queue_names, queues, save_queues, sqlite_version, status,
};
pub(super) use read::{attempts, messages};
pub(super) use retention::{delete_expired_key_starts, excess_done, expired_done};
pub(super) use select::{Order, Scope, count, find, ids_since, states};
pub(super) use settle::{
    Edited, Failure, StoredOutcome, delete, edit, end_attempts, insert_failures, retry, selected, set_history,
};
pub(super) use topics::{
    Publication, TopicRow, cursors, delete_publications, expired_publications, insert_topic, offset_since,
    publication_id, publications, save_cursor, save_topics, topic_times, topics,
};

/// Migrations of the schema.
pub(super) const MIGRATIONS: &[Migration] = &[
    Migration {
        version: 2_026_112_201,
        sql: include_str!("../../../../../migrations/queue/2026112201_create_messages.sql"),
    },
    Migration {
        version: 2_026_122_404,
        sql: include_str!("../../../../../migrations/queue/2026122404_split_messages.sql"),
    },
    Migration {
        version: 2_026_122_405,
        sql: include_str!("../../../../../migrations/queue/2026122405_create_entries.sql"),
    },
];

/// Maximum number of rows that one statement moves, so that no operation waits long for another one.
pub(super) const ROWS_MAX: u32 = 1_024;

pub(super) type Result<T> = std::result::Result<T, sqlx::Error>;

/// State of a message. The SQL statements contain the numbers as literals.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    /// It can be leased now.
    Ready = 2,
    Leased = 3,
    /// Its initial delay has not ended.
    Delayed = 4,
    /// It waits for its next attempt.
    Retrying = 5,
    /// It waits for another message with its order key.
    Blocked = 6,
    Done = 7,
    Dead = 8,
}

impl State {
    const ALL: [Self; 7] = [
        Self::Ready,
        Self::Leased,
        Self::Delayed,
        Self::Retrying,
        Self::Blocked,
        Self::Done,
        Self::Dead,
    ];

    /// Reads a state. An unknown one means that the file is damaged.
    fn from_row(row: &SqliteRow, column: usize) -> Result<Self> {
        let stored: i64 = row.try_get(column)?;
        let known = Self::ALL.into_iter().find(|state| *state as i64 == stored);
        known.ok_or_else(|| sqlx::Error::Decode(format!("unknown message state {stored}").into()))
    }
}

/// Returns the first and the last id of each sequence without gaps, so that one statement can change many messages.
fn sequences(ids: &[MessageId]) -> Vec<[Value<'static>; 2]> {
    let mut ids = ids.to_vec();
    ids.sort_unstable();
    let sequences = ids.chunk_by(|id, next| next - id <= 1);
    sequences
        .filter_map(|ids| Some([Value::from(*ids.first()?), Value::from(*ids.last()?)]))
        .collect()
}

fn json<T: serde::Serialize + ?Sized>(value: &T) -> String {
    serde_json::to_string(value).expect("numbers and strings always serialize")
}

/// Returns a duration as it is stored.
pub(super) fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

/// Parses a stored name. The writer stores only valid names, so an error means that the file is damaged.
fn parse_name<T, E: std::error::Error + Send + Sync + 'static>(
    row: &SqliteRow,
    column: usize,
    parse: impl Fn(&str) -> std::result::Result<T, E>,
) -> Result<T> {
    parse(row.try_get(column)?).map_err(|error| sqlx::Error::Decode(error.into()))
}

fn parse_optional_name<T, E: std::error::Error + Send + Sync + 'static>(
    row: &SqliteRow,
    column: usize,
    parse: impl Fn(&str) -> std::result::Result<T, E>,
) -> Result<Option<T>> {
    let text: Option<&str> = row.try_get(column)?;
    text.map(parse)
        .transpose()
        .map_err(|error| sqlx::Error::Decode(error.into()))
}

/// Reads a handler that may be missing.
fn parse_handler(row: &SqliteRow, column: usize) -> Result<Option<HandlerName>> {
    parse_optional_name(row, column, HandlerName::parse)
}

/// Reads a function from two columns: the interface and, behind it, the name.
fn parse_function(row: &SqliteRow, column: usize) -> Result<Option<FunctionPath>> {
    let interface = parse_optional_name(row, column, InterfaceName::parse)?;
    let function: Option<&str> = row.try_get(column + 1)?;
    Ok(interface
        .zip(function)
        .map(|(interface, function)| FunctionPath::new(interface, function)))
}

fn parse_trace(header: Option<&str>) -> Option<TraceContext> {
    header.and_then(TraceContext::from_header)
}

/// Parses headers, which are stored as a JSON list of pairs.
fn parse_headers(text: Option<&str>) -> Result<messaging::Headers> {
    let headers = text
        .map(serde_json::from_str)
        .transpose()
        .map_err(|error| sqlx::Error::Decode(error.into()))?;
    Ok(headers.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequences_have_exactly_the_ids() {
        let found = sequences(&[7, 2, 9, 3, 8, 5, 3]);
        assert_eq!(
            found,
            [[2, 3], [5, 5], [7, 9]].map(|ends: [i64; 2]| ends.map(Value::from))
        );
        assert!(sequences(&[]).is_empty());
    }
}
