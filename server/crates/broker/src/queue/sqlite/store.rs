//! SQL statements about messages and queues, one function each. `writer` combines them.
//!
//! States are literals in the SQL text, because SQLite uses a partial index only if the query contains its condition.
//! Lists are passed as JSON. Times are parameters, in ms since the Unix epoch.
//!
//! Functions with a `Connection` run on the thread of the writer. Those with a pool are readers.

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

use cleave_protocol::{QueueName, TraceContext};
use cleave_queue_engines::{MessageId, StoreId};
use cleave_sqlite::{Connection, Migration, SqlError};

pub(super) use clock_change::{
    DelayedMessages, clamp_times, end_leases, shift_dedupe_keys, shift_delays, shift_leases,
};
pub(super) use dedupe::{DedupeKey, delete_expired_keys, find_dedupe_keys, insert_dedupe_keys};
pub(super) use insert::{Content, NewPublication, NewRow, insert, insert_publications};
pub(super) use lease::{
    Candidate, LeasedRow, NewLeases, block, candidates, defer, expired_lease, extend, index_lanes,
    key_starts, leased, mark_leased, next_waiting, promote, set_key_starts, unblock,
};
pub(super) use message_types::{MessageType, insert_message_type, message_types};
pub(super) use outbox::{
    delete_outgoing, insert_outgoing, outbox_destinations, outbox_length, outgoing, read_outbox_length,
    refuse_outgoing, retry_refused,
};
pub(super) use queues::{QueueRow, count_state, insert_queue, last_id, queues, save_queues, status};
pub(super) use read::{attempts, messages, page, unused_bytes};
pub(super) use retention::{delete_expired_key_starts, excess_done, expired_done};
pub(super) use select::{Order, Scope, count, find, ids_since, states};
pub(super) use settle::{
    Edited, Failure, StoredOutcome, delete, edit, end_attempts, insert_failures, retry, selected, set_history,
};
pub(super) use topics::{
    Publication, TopicRow, cursors, delete_publications, expired_publications, first_offset, insert_topic,
    publication_id, publications, read_cursors, read_topics, save_cursor, save_topics, topics,
};

/// Migrations of the schema.
pub(super) const MIGRATIONS: &[Migration] = &[
    Migration {
        version: 2_026_112_201,
        sql: include_str!("../../../../../../migrations/queue/2026112201_create_messages.sql"),
    },
    Migration {
        version: 2_026_122_404,
        sql: include_str!("../../../../../../migrations/queue/2026122404_split_messages.sql"),
    },
    Migration {
        version: 2_026_122_405,
        sql: include_str!("../../../../../../migrations/queue/2026122405_create_entries.sql"),
    },
    Migration {
        version: 2_026_123_101,
        sql: include_str!("../../../../../../migrations/queue/2026123101_create_store_id.sql"),
    },
];

/// Maximum number of rows that one statement moves, so that no operation waits long for another one.
pub(super) const ROWS_MAX: u32 = 1_024;

pub(super) type Result<T> = std::result::Result<T, SqlError>;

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
    fn from_number(stored: i64) -> Result<Self> {
        let known = Self::ALL.into_iter().find(|state| *state as i64 == stored);
        known.ok_or_else(|| SqlError::Unexpected(format!("unknown message state {stored}")))
    }
}

/// Returns the id of the file, and gives it one if it has none.
pub(super) fn store_id(connection: &Connection) -> Result<StoreId> {
    connection.execute(
        "INSERT INTO _cleave_store SELECT ? WHERE NOT EXISTS (SELECT 1 FROM _cleave_store)",
        [StoreId::random().as_str()],
    )?;
    let id: String = connection.value("SELECT id FROM _cleave_store", ())?;
    Ok(id.into())
}

/// Returns the first and the last id of each sequence without gaps, so that one statement can change many messages.
fn sequences(ids: &[MessageId]) -> Vec<(MessageId, MessageId)> {
    let mut ids = ids.to_vec();
    ids.sort_unstable();
    let sequences = ids.chunk_by(|id, next| next - id <= 1);
    sequences
        .filter_map(|ids| Some((*ids.first()?, *ids.last()?)))
        .collect()
}

fn json<T: serde::Serialize + ?Sized>(value: &T) -> String {
    serde_json::to_string(value).expect("numbers and strings always serialize")
}

/// Returns a duration as it is stored.
pub(super) fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

/// Returns the error for a stored value that cannot be parsed. The writer stores only valid ones.
fn damaged(error: impl std::fmt::Display) -> SqlError {
    SqlError::Unexpected(format!("a stored value is damaged: {error}"))
}

fn parse_queue(name: String) -> Result<QueueName> {
    QueueName::parse(&name).map_err(damaged)
}

fn parse_trace(header: Option<String>) -> Option<TraceContext> {
    TraceContext::from_header(&header?)
}

/// Parses headers, which are stored as a JSON list of pairs.
fn parse_headers(text: Option<String>) -> Result<cleave_queue_engines::Headers> {
    let headers = text.map(|text| serde_json::from_str(&text));
    Ok(headers.transpose().map_err(damaged)?.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequences_have_exactly_the_ids() {
        let found = sequences(&[7, 2, 9, 3, 8, 5, 3]);
        assert_eq!(found, [(2, 3), (5, 5), (7, 9)]);
        assert!(sequences(&[]).is_empty());
    }
}
