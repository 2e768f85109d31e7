//! `SearchRun`: searches the spans of many traces until a page is full.
//!
//! A scan returns the candidates, whose spans are then read in small groups. A page that reaches its limit of time or
//! spans ends early with a cursor, and the next page continues there. Each page searches at least one group, however long
//! the scan takes. So a search always reaches its end.

use std::sync::Arc;
use std::time::{Duration, Instant};

use cleave_protocol::api::traces::{TracePage, TraceSort};
use sqlx::sqlite::SqliteConnection;

use super::group::{GROUP_TRACES_MAX, Group, group_len};
use crate::Inner;
use crate::query::Query;
use crate::store::read::{self, Filter, Position, StoredTrace};

/// Maximum time to search for one page, so that the user sees progress.
const SEARCH_TIME_MAX: Duration = Duration::from_millis(500);
/// Maximum number of spans to search for one page.
const SEARCH_SPANS_MAX: u64 = 2_000_000;
/// Number of traces that one scan returns. By arrival, a scan continues where the last one ended. In the other orders it
/// reads every trace again, so there are few scans.
const SCANNED_BY_ARRIVAL: u32 = GROUP_TRACES_MAX as u32;
const SCANNED_SORTED: u32 = 4_096;

/// A search that fills one page.
pub(crate) struct SearchRun<'a> {
    inner: &'a Inner,
    query: Arc<Query>,
    /// Selects the candidates after the last trace that was searched.
    filter: Filter,
    /// Maximum number of traces on the page.
    limit: usize,
    /// Maximum time to search. The time of a scan does not count while some of its traces are not searched yet.
    pub(crate) time_max: Duration,
    page: TracePage,
    spans_read: u64,
    /// Start of the last trace that was searched.
    searched_to_ns: u64,
}

impl<'a> SearchRun<'a> {
    /// Returns a search for the traces that match the filter and have a span that matches the query.
    pub(crate) fn new(inner: &'a Inner, query: Query, filter: Filter) -> Self {
        Self {
            inner,
            query: Arc::new(query),
            limit: filter.limit as usize,
            filter: Filter {
                limit: match filter.sort {
                    // Pages ask again and again for the few traces that are new. If they match, no others are read.
                    TraceSort::Newest => SCANNED_BY_ARRIVAL.min(filter.limit + 1),
                    TraceSort::Duration | TraceSort::Errors | TraceSort::Spans => SCANNED_SORTED,
                },
                ..filter
            },
            time_max: SEARCH_TIME_MAX,
            page: TracePage {
                items: Vec::new(),
                next: None,
                searched_to_unix_ns: None,
            },
            spans_read: 0,
            searched_to_ns: 0,
        }
    }

    /// Searches until the page is full or a limit is reached.
    pub(crate) async fn run(mut self, connection: &mut SqliteConnection) -> Result<TracePage, sqlx::Error> {
        let began = Instant::now();
        loop {
            let rows = read::list(
                &mut *connection,
                &self.inner.strings,
                &self.inner.awaited_roots,
                &self.filter,
            )
            .await?;
            let is_last = rows.len() < self.filter.limit as usize;
            self.filter.limit = self.filter.limit.max(SCANNED_BY_ARRIVAL);
            let scanned = Instant::now();
            let mut rest = rows.as_slice();
            while !rest.is_empty() {
                let searched = self
                    .search_group(&mut *connection, &rest[..group_len(rest)])
                    .await?;
                rest = &rest[searched..];
                if is_last && rest.is_empty() {
                    break;
                }
                let is_full = self.page.items.len() >= self.limit;
                let since = if rest.is_empty() { began } else { scanned };
                let is_spent = since.elapsed() > self.time_max || self.spans_read > SEARCH_SPANS_MAX;
                if is_full || is_spent {
                    self.page.next = self.filter.after.map(|position| position.to_string());
                    self.page.searched_to_unix_ns = (!is_full).then_some(self.searched_to_ns);
                    return Ok(self.page);
                }
            }
            if is_last {
                return Ok(self.page);
            }
        }
    }

    /// Searches a group of traces until the page is full. Returns the number of traces that were searched, at least one.
    async fn search_group(
        &mut self,
        connection: &mut SqliteConnection,
        group: &[StoredTrace],
    ) -> Result<usize, sqlx::Error> {
        let spans = Group::read(self.inner, connection, Some(&self.query), group).await?;
        for (at, row) in group.iter().enumerate() {
            let has_any = spans.matches(connection, row).await?;
            self.filter.after = Some(Position::from_trace(row, self.filter.sort));
            self.searched_to_ns = row.summary.start_unix_ns;
            self.spans_read += u64::from(row.summary.spans);
            if has_any {
                self.page.items.push(row.summary.clone());
            }
            if self.page.items.len() >= self.limit {
                return Ok(at + 1);
            }
        }
        Ok(group.len())
    }
}
