//! `Store`: the writing half of the trace store, with the only write connection.
//!
//! A batch is one transaction. It writes a block of spans for each trace, the changed rows of `traces`, and the
//! handlers and edges that took part. Traces that may still grow are cached, so that a batch reads only traces that are
//! not in the cache. With `synchronous=NORMAL`, a power failure can lose the last batches, but the end of the process
//! cannot. Statements run on the calling thread, which must be that of the writer.
//!
//! All SQL for traces is here and in `store/`. `pending_blocks.rs` packs a batch into blocks and `insert.rs` has the
//! statements for many rows. `blocks.rs`, `read.rs`, `links.rs` and `sample.rs` serve the readers.

mod active;
pub(super) mod awaited_roots;
pub(super) mod block;
pub(super) mod blocks;
pub(super) mod change_log;
pub(super) mod column_cache;
pub(super) mod confirmed_time;
pub(super) mod external;
pub(super) mod id_set;
mod insert;
pub(super) mod links;
mod migrate_v1;
pub(super) mod missing_spans;
mod outcome;
mod pending_blocks;
pub(super) mod read;
pub(super) mod retention;
mod row;
pub(super) mod sample;
pub(super) mod span_columns;
mod strings;
pub(super) mod summary;
pub(super) mod typical_stages;
pub(super) mod versions;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cleave_common::api_cpu;
use cleave_protocol::api::traces::TraceSummary;
use cleave_protocol::{Span, TraceId};
use cleave_spans::span_limits;
use cleave_sqlite::{self as db, Connection, Db, Migration, SqlError, Synchronous, Writer};
use rustc_hash::FxHashMap;

use crate::numbers::saturating_i64;
use crate::store::block::{BLOCK_SPANS_MAX, StringIds};
use crate::store::retention::TRACE_SPANS_MAX;
use active::{ActiveTrace, ActiveTraces};
use awaited_roots::{AwaitedRoots, RootChanges};
use change_log::ChangeLog;
use confirmed_time::ConfirmedTime;
use pending_blocks::PendingBlocks;
pub(super) use strings::{StringTable, side_string};

pub(super) const MIGRATIONS: [Migration; 7] = [
    Migration {
        version: 2_026_112_201,
        sql: include_str!("../../../../migrations/traces/2026112201_create_spans.sql"),
    },
    Migration {
        version: 2_026_112_202,
        sql: include_str!("../../../../migrations/traces/2026112202_pack_spans.sql"),
    },
    Migration {
        version: 2_026_122_401,
        sql: include_str!("../../../../migrations/traces/2026122401_add_http_status.sql"),
    },
    Migration {
        version: 2_026_122_402,
        sql: include_str!("../../../../migrations/traces/2026122402_create_confirmed_time.sql"),
    },
    Migration {
        version: 2_026_122_601,
        sql: include_str!("../../../../migrations/traces/2026122601_allow_external_calls.sql"),
    },
    Migration {
        version: 2_026_122_602,
        sql: include_str!("../../../../migrations/traces/2026122602_mark_foreign_traces.sql"),
    },
    Migration {
        version: 2_027_010_901,
        sql: include_str!("../../../../migrations/traces/2027010901_add_outcomes.sql"),
    },
];

/// Maximum number of changed traces of a batch that are sent to subscribers. The newest ones are sent.
const CHANGED_MAX: usize = 100;

/// The writing half of the trace store.
#[derive(Debug)]
pub(super) struct Store {
    writer: Writer,
    strings: Arc<StringTable>,
    active: ActiveTraces,
    pub(super) change_log: Arc<ChangeLog>,
    pub(super) awaited_roots: Arc<AwaitedRoots>,
    /// Id of the next new trace.
    next_id: i64,
    /// Numbers of stored traces and spans.
    traces: u64,
    spans: u64,
    /// Increased after each commit that may have changed a trace with spans of other programs.
    pub(super) external_version: Arc<AtomicU64>,
}

/// Size and content of the store.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) struct StoreSize {
    /// Bytes of the pages in use.
    pub(super) bytes: u64,
    pub(super) traces: u64,
    pub(super) spans: u64,
    /// Start of the oldest trace.
    pub(super) oldest_unix_ns: u64,
}

/// Result of writing a batch.
#[derive(Debug, Default)]
pub(super) struct WriteOutcome {
    /// Number of stored spans.
    pub(super) recorded: u64,
    /// Number of spans that were dropped because of a limit.
    pub(super) over_limit: u64,
    /// Changed traces that have a root, in order of arrival.
    pub(super) changed: Vec<TraceSummary>,
}

impl Store {
    /// Opens the file for writing and for readers.
    pub(super) async fn open(path: &Path) -> Result<(Db, Self), db::Error> {
        let (db, writer) = Db::open(path, &MIGRATIONS, Synchronous::Normal).await?;
        let db = db.with_named_readers(api_cpu::thread_name);
        match Self::load(writer.connection()) {
            Ok((strings, next_id, (traces, spans))) => {
                let store = Self {
                    writer,
                    strings: Arc::new(strings),
                    active: ActiveTraces::default(),
                    change_log: Arc::default(),
                    awaited_roots: Arc::new(AwaitedRoots::new(next_id)),
                    next_id,
                    traces,
                    spans,
                    external_version: Arc::default(),
                };
                Ok((db, store))
            }
            Err(error) => {
                let error = db.error(error);
                db.close().await;
                writer.close()?;
                Err(error)
            }
        }
    }

    /// Returns the strings, the id of the next trace, and the numbers of traces and spans.
    fn load(connection: &Connection) -> Result<(StringTable, i64, (u64, u64)), SqlError> {
        let strings = StringTable::load(connection)?;
        migrate_v1::migrate(connection, &strings)?;
        let next_id = connection.value("SELECT coalesce(max(id), 0) + 1 FROM traces", ())?;
        let stored = connection
            .rows("SELECT count(*), coalesce(sum(spans), 0) FROM traces", ())?
            .pop();
        Ok((strings, next_id, stored.unwrap_or_default()))
    }

    /// Returns the string table, for readers.
    pub(super) fn strings(&self) -> Arc<StringTable> {
        Arc::clone(&self.strings)
    }

    /// Stores the whole batch or, after an error, nothing. Removes the spans that exceed a limit from `spans`. The times
    /// are the current readings of both clocks.
    pub(super) fn write(
        &mut self,
        spans: &mut Vec<Span>,
        now_ns: u64,
        steady_ns: u64,
    ) -> Result<WriteOutcome, db::Error> {
        let first_new = self.next_id;
        let outcome = self.write_all(spans, now_ns, steady_ns);
        if outcome.is_err() {
            // The cached traces may contain changes that were rolled back.
            self.active.clear();
            self.next_id = first_new;
        }
        outcome.map_err(|error| self.writer.error(error))
    }

    fn write_all(
        &mut self,
        spans: &mut Vec<Span>,
        now_ns: u64,
        steady_ns: u64,
    ) -> Result<WriteOutcome, SqlError> {
        let Self {
            writer,
            strings,
            active: open,
            next_id: next,
            ..
        } = self;
        let first_new = *next;
        let mut written = WriteOutcome::default();
        let span_count = spans.len();
        spans.iter_mut().for_each(span_limits::truncate_span);
        // In a transaction of their own, because the table keeps them also if the batch is rolled back.
        let numbers = strings.intern(spans, |texts| {
            writer.write(Synchronous::Normal, |connection| {
                insert::strings(connection, texts)
            })
        })?;
        written.over_limit += (span_count - spans.len()) as u64;
        let groups = group_by_trace(spans, &numbers);

        let mut changes_external = false;
        let mut roots = RootChanges::default();
        let changed = writer.write(Synchronous::Normal, |connection| {
            for (trace_id, _) in &groups {
                if open.contains(*trace_id) {
                    continue;
                }
                let trace = match blocks::known_trace(connection, *trace_id)? {
                    Some(id) => blocks::load_active_trace(connection, strings, id)?,
                    None => {
                        *next += 1;
                        ActiveTrace::new(*next - 1)
                    }
                };
                open.insert(*trace_id, trace);
            }
            let mut pending = PendingBlocks::default();
            let mut changed = Vec::with_capacity(groups.len());
            let mut origins = Vec::new();
            let mut of_sides = Vec::new();
            for (trace_id, rows) in &groups {
                let trace = open.touch(*trace_id);
                let origin = external::Origin::new(trace.id, rows.iter().map(|(span, _)| *span), now_ns);
                trace.may_be_external |= origin.as_ref().is_some_and(|origin| origin.has_external);
                changes_external |= trace.may_be_external;
                let is_recent = origin.is_none();
                origins.extend(origin);
                let side_ids = rows.iter().find_map(|(span, _)| strings.side_ids(span));
                of_sides.extend(
                    side_ids
                        .into_iter()
                        .flatten()
                        .map(|string_id| (string_id, trace.id)),
                );
                let before = pending.spans;
                for rows in rows.chunks(BLOCK_SPANS_MAX) {
                    written.over_limit += pending.add_within(trace, rows, TRACE_SPANS_MAX);
                }
                if pending.spans > before {
                    changed.push(*trace_id);
                    roots.note(*trace_id, trace, trace.id >= first_new, is_recent);
                }
            }
            written.recorded = pending.spans;
            insert::blocks(connection, &pending.blocks)?;
            insert::links(connection, &pending.links)?;
            update_traces(connection, strings, open, &changed, first_new)?;
            external::mark(connection, &origins)?;
            insert::parts(connection, of_sides)?;
            Ok(changed)
        })?;
        // First, so that a reader who learns of a change also finds the trace.
        self.awaited_roots.apply(roots, *next, steady_ns);
        self.change_log.record_changed(
            changed
                .iter()
                .filter_map(|trace_id| Some(open.get(*trace_id)?.id)),
        );
        written.changed = changed_summaries(open, strings, &changed);
        open.end_batch(written.recorded as usize);
        self.traces += self.next_id.abs_diff(first_new);
        self.spans += written.recorded;
        self.external_version
            .fetch_add(changes_external.into(), Ordering::Release);
        Ok(written)
    }

    /// Lists the traces whose root has not arrived in time. Returns the summaries of the newest ones that are cached.
    pub(super) fn list_overdue(&self, steady_ns: u64) -> Vec<TraceSummary> {
        let overdue = self.awaited_roots.take_overdue(steady_ns);
        self.change_log.record_changed(overdue.iter().map(|(id, _)| *id));
        newest_summaries(&self.active, &self.strings, &overdue)
    }

    /// Deletes a slice of the oldest traces, but never the newest trace. Returns true if any were deleted.
    pub(super) fn prune(&mut self) -> Result<bool, db::Error> {
        self.prune_slice(i64::MAX, self.next_id - 1)
            .map_err(|error| self.writer.error(error))
    }

    /// Deletes a slice of the traces that ended and arrived before a time, up to the first later one. The newest trace
    /// can be deleted too. Returns true if any were deleted.
    pub(super) fn prune_ended_before(&mut self, before_ns: u64) -> Result<bool, db::Error> {
        let outcome = self.prune_slice(saturating_i64(before_ns), i64::MAX);
        outcome.map_err(|error| self.writer.error(error))
    }

    /// Returns the time from which the age of the oldest trace counts, if there is one.
    pub(super) fn oldest_end(&self) -> Result<Option<u64>, db::Error> {
        let ends = self.writer.connection().values(
            "SELECT max(end_at, received_at) FROM traces ORDER BY id LIMIT 1",
            (),
        );
        Ok(ends.map_err(|error| self.writer.error(error))?.pop())
    }

    /// Returns the confirmed time of the previous process. A file without one starts with the newest trace, if that is
    /// older than the clock. The arguments are the current readings of both clocks.
    pub(super) fn load_confirmed_time(
        &self,
        unix_ns: u64,
        steady_ns: u64,
    ) -> Result<ConfirmedTime, db::Error> {
        let loaded = ConfirmedTime::load(self.writer.connection(), unix_ns, steady_ns);
        if let Some(loaded) = loaded.map_err(|error| self.writer.error(error))? {
            return Ok(loaded);
        }
        let newest = "SELECT max(end_at) FROM (SELECT end_at FROM traces ORDER BY id DESC LIMIT 1000)";
        let newest = self.writer.connection().value(newest, ());
        let newest_ns: Option<u64> = newest.map_err(|error| self.writer.error(error))?;
        let confirmed_ns = newest_ns.map_or(unix_ns, |end_ns| end_ns.min(unix_ns));
        Ok(ConfirmedTime::new(confirmed_ns, steady_ns))
    }

    /// Stores the confirmed time for the next process.
    pub(super) fn save_confirmed_time(
        &mut self,
        confirmed: &mut ConfirmedTime,
        unix_ns: u64,
        steady_ns: u64,
    ) -> Result<(), db::Error> {
        let outcome = confirmed.save(&mut self.writer, unix_ns, steady_ns);
        outcome.map_err(|error| self.writer.error(error))
    }

    fn prune_slice(&mut self, ended_before: i64, newest: i64) -> Result<bool, SqlError> {
        let oldest: Vec<(i64, u64, i64)> = self.writer.connection().rows(
            "SELECT id, spans, max(end_at, received_at) FROM traces ORDER BY id LIMIT ?",
            [retention::SLICE_TRACES],
        )?;
        let oldest: Vec<(i64, u64)> = oldest
            .into_iter()
            .take_while(|(_, _, end_at)| *end_at < ended_before)
            .map(|(id, spans, _)| (id, spans))
            .collect();
        let Some(last) = retention::last_trace_to_delete(&oldest, newest) else {
            return Ok(false);
        };
        let deleted = oldest
            .iter()
            .filter(|(id, _)| *id <= last)
            .fold((0, 0), |(traces, spans), (_, its)| (traces + 1, spans + its));
        let changes_external = external::exists_up_to(self.writer.connection(), last)?;
        let statements = [
            "DELETE FROM blocks WHERE id < (?1 + 1) << 20",
            "DELETE FROM links WHERE trace <= ?",
            "DELETE FROM parts WHERE word IN (SELECT id FROM words) AND trace <= ?",
            "DELETE FROM traces WHERE id <= ?",
        ];
        self.writer.write(Synchronous::Normal, |connection| {
            statements
                .iter()
                .try_for_each(|statement| connection.execute(statement, [last]))
        })?;
        self.active.remove_up_to(last);
        self.external_version
            .fetch_add(changes_external.into(), Ordering::Release);
        self.change_log.record_deleted(last);
        self.traces = self.traces.saturating_sub(deleted.0);
        self.spans = self.spans.saturating_sub(deleted.1);
        Ok(true)
    }

    /// Measures the store.
    pub(super) fn measure(&self) -> Result<StoreSize, db::Error> {
        let rows = self.writer.connection().rows(
            "SELECT (page_count - freelist_count) * page_size, \
             coalesce((SELECT start_at FROM traces ORDER BY id LIMIT 1), 0) \
             FROM pragma_page_count, pragma_freelist_count, pragma_page_size",
            (),
        );
        let (bytes, oldest_unix_ns) = rows
            .map_err(|error| self.writer.error(error))?
            .pop()
            .unwrap_or_default();
        Ok(StoreSize {
            bytes,
            traces: self.traces,
            spans: self.spans,
            oldest_unix_ns,
        })
    }

    /// Empties the cache of traces if nothing was written for some time. Returns the time until the next call is due.
    pub(super) fn expire_cache(&mut self) -> Option<Duration> {
        self.active.expire(tokio::time::Instant::now())
    }

    /// Makes a checkpoint if the write-ahead log is large enough.
    pub(super) fn checkpoint_if_due(&mut self) -> Result<(), db::Error> {
        let outcome = self.writer.checkpoint_if_due();
        outcome.map_err(|error| self.writer.error(error))
    }

    /// Returns the time until the next test write, or `None` while writes succeed.
    pub(super) fn until_probe(&self) -> Option<Duration> {
        self.writer.until_probe()
    }

    /// Makes a test write if it is due.
    pub(super) fn probe_if_due(&mut self) {
        self.writer.probe_if_due();
    }

    pub(super) fn close(self) -> Result<(), db::Error> {
        self.writer.close()
    }
}

/// Groups spans and their string ids by trace, in the order of each trace's first span.
fn group_by_trace<'a>(
    spans: &'a [Span],
    numbers: &[StringIds],
) -> Vec<(TraceId, Vec<(&'a Span, StringIds)>)> {
    let mut places: FxHashMap<TraceId, usize> = FxHashMap::default();
    let mut groups: Vec<(TraceId, Vec<(&Span, StringIds)>)> = Vec::new();
    for (span, numbers) in spans.iter().zip(numbers) {
        let place = *places.entry(span.trace_id).or_insert_with(|| {
            groups.push((span.trace_id, Vec::new()));
            groups.len() - 1
        });
        groups[place].1.push((span, *numbers));
    }
    groups
}

/// Updates the rows of the changed traces. Merges the small blocks of a trace if it has many.
fn update_traces(
    connection: &Connection,
    strings: &StringTable,
    open: &mut ActiveTraces,
    changed: &[TraceId],
    first_new: i64,
) -> Result<(), SqlError> {
    let mut parts = Vec::new();
    for trace_id in changed {
        let trace = open.touch(*trace_id);
        let id = trace.id;
        parts.extend(
            trace
                .unwritten_parts()
                .into_iter()
                .map(|string_id| (string_id, id)),
        );
        if let Some(summary) = &trace.summary
            && summary.has_returned_error
        {
            parts.extend(strings.returned_error_id().map(|string_id| (string_id, id)));
        }
        if let Some(summary) = &mut trace.summary
            && summary.may_have_skew()
        {
            blocks::align_summary(connection, id, summary)?;
        }
        if let Some(merged) = trace.tail.take_mergeable() {
            blocks::merge_blocks(connection, strings, id, merged)?;
        }
        insert::trace(connection, *trace_id, trace, first_new)?;
    }
    insert::parts(connection, parts)
}

/// Returns the summaries of the newest changed traces that have a root.
fn changed_summaries(open: &ActiveTraces, strings: &StringTable, changed: &[TraceId]) -> Vec<TraceSummary> {
    let mut traces: Vec<(i64, TraceId)> = changed
        .iter()
        .filter_map(|trace_id| {
            let trace = open.get(*trace_id)?;
            let summary = trace.summary.as_ref()?;
            summary.has_root().then_some((trace.id, *trace_id))
        })
        .collect();
    traces.sort_unstable();
    newest_summaries(open, strings, &traces)
}

/// Returns the summaries of the last of these traces, which are sorted by their row ids.
fn newest_summaries(
    open: &ActiveTraces,
    strings: &StringTable,
    traces: &[(i64, TraceId)],
) -> Vec<TraceSummary> {
    let newest = traces.len().saturating_sub(CHANGED_MAX);
    let show = |(_, trace_id): &(i64, TraceId)| {
        let trace = open.get(*trace_id)?;
        let summary = trace.summary.as_ref()?;
        summary.to_trace_summary(*trace_id, trace.missing(), |string_id| strings.get(string_id))
    };
    traces[newest..].iter().filter_map(show).collect()
}
