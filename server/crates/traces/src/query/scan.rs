//! `Scan`: the traces that a search has found. Its list, its figures and its charts all come from them.
//!
//! A scan reads the store from the newest trace to the oldest, in steps, until it has [`TRACES_MAX`] traces. It is kept
//! and shared by all clients with the same search. After that it reads only traces that are new or have grown.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cleave_common::lru::Lru;
use cleave_protocol::api::search::{SearchCoverage, TRACES_MAX};
use cleave_protocol::api::traces::TraceSort;
use sqlx::sqlite::SqliteConnection;
use tokio::sync::{Mutex, OwnedMutexGuard};

use super::Query;
use super::search_api::Selection;
use super::search_api::group::{GROUP_TRACES_MAX, Group, group_len};
use crate::store::blocks::{self, StoredBlock};
use crate::store::missing_spans::lacks_root;
use crate::store::read::{self, Filter, Position, StoredTrace};
use crate::store::summary::{INGRESS, SpanFacts};
use crate::view::facets::{FacetCounts, SpanValues};
use crate::{Error, Inner};

/// Maximum number of scans that are kept. A full one takes some megabytes.
const SCANS_MAX: usize = 8;
/// Maximum number of spans of a trace whose nodes and edges are counted.
const COUNTED_SPANS_MAX: u32 = 100_000;
/// Row ids above and below those of all traces.
const ABOVE_ALL: i64 = i64::MAX;
const BELOW_ALL: i64 = 0;

/// The scans of recent searches.
#[derive(Debug, Default)]
pub(crate) struct Scans(parking_lot::Mutex<Lru<String, Arc<Mutex<Scan>>, SCANS_MAX>>);

impl Scans {
    /// Returns the scan of a selection, whatever its order and page. Clients wait for each other, so that they do not
    /// read the same traces.
    pub(crate) async fn open(&self, selection: &Selection) -> OwnedMutexGuard<Scan> {
        let filter = Filter {
            sort: TraceSort::Newest,
            after: None,
            limit: GROUP_TRACES_MAX as u32,
            ..selection.filter.clone()
        };
        // A query can have floating-point numbers, so it cannot be a key itself.
        let key = format!("{filter:?} {:?}", selection.spans);

        let scan = {
            let mut scans = self.0.lock();
            let known = scans.get(&key).cloned();
            let scan = known.unwrap_or_else(|| {
                Arc::new(Mutex::new(Scan::new(
                    filter,
                    selection.spans.clone().map(Arc::new),
                )))
            });
            scans.insert(key, Arc::clone(&scan), 1);
            scan
        };
        scan.lock_owned().await
    }

    pub(crate) fn evict_unused(&self) {
        self.0.lock().evict_unused();
    }
}

/// The matching traces among those from `oldest_id` on.
#[derive(Debug)]
pub(crate) struct Scan {
    filter: Filter,
    query: Option<Arc<Query>>,
    /// By row id.
    found: BTreeMap<i64, Found>,
    facets: FacetCounts,
    /// Row id and start of the oldest trace that was searched.
    oldest_id: i64,
    oldest_unix_ns: u64,
    /// Revision of the change log.
    revision: u64,
    /// Row ids of changed traces. They are kept here, because a request can be cancelled before it has read them.
    outdated: BTreeSet<i64>,
}

#[derive(Debug)]
struct Found {
    trace: StoredTrace,
    values: Option<SpanValues>,
    is_finished: bool,
}

impl Scan {
    fn new(filter: Filter, query: Option<Arc<Query>>) -> Self {
        Self {
            filter,
            query,
            found: BTreeMap::new(),
            facets: FacetCounts::default(),
            oldest_id: ABOVE_ALL,
            oldest_unix_ns: 0,
            revision: 0,
            outdated: BTreeSet::new(),
        }
    }

    /// Returns the traces, the latest arrival first.
    pub(crate) fn traces(&self) -> impl Iterator<Item = &StoredTrace> {
        self.found.values().rev().map(|found| &found.trace)
    }

    /// Returns the traces whose duration is known. Without its root, a trace has only that of some inner calls.
    pub(crate) fn finished_traces(&self) -> impl Iterator<Item = &StoredTrace> {
        let finished = self.found.values().rev().filter(|found| found.is_finished);
        finished.map(|found| &found.trace)
    }

    pub(crate) fn facets(&self) -> &FacetCounts {
        &self.facets
    }

    pub(crate) fn has_begun(&self) -> bool {
        self.oldest_id != ABOVE_ALL
    }

    pub(crate) fn coverage(&self) -> SearchCoverage {
        if self.oldest_id == BELOW_ALL {
            SearchCoverage::Complete
        } else if self.found.len() >= TRACES_MAX {
            SearchCoverage::Limited
        } else {
            SearchCoverage::Searching
        }
    }

    /// Returns the start of the oldest trace that was searched, unless all were.
    pub(crate) fn searched_to_unix_ns(&self) -> Option<u64> {
        (self.coverage() != SearchCoverage::Complete).then_some(self.oldest_unix_ns)
    }

    /// Returns the position after which no trace was searched.
    pub(crate) fn end(&self) -> Position {
        Position::by_arrival(self.oldest_id)
    }

    /// Takes over the changes of the store, and searches older traces for this time, at least one group. Returns the
    /// number of traces that it has read.
    pub(crate) async fn advance(&mut self, inner: &Inner, time: Duration) -> Result<usize, Error> {
        let fault = |error| inner.db.error(error);
        let began = Instant::now();
        self.follow_changes(inner);

        let mut read = 0;
        while !self.outdated.is_empty() {
            read += self
                .read_outdated(inner, &mut *inner.reader().await?)
                .await
                .map_err(fault)?;
        }
        while self.coverage() == SearchCoverage::Searching {
            read += self
                .read_older(inner, &mut *inner.reader().await?)
                .await
                .map_err(fault)?;
            if began.elapsed() >= time {
                break;
            }
        }

        self.keep_newest();
        Ok(read)
    }

    fn follow_changes(&mut self, inner: &Inner) {
        let changes = inner.change_log.since(self.revision);
        match changes.changed {
            Some(changed) => self.outdated.extend(changed.range(self.oldest_id..)),
            None => *self = Self::new(self.filter.clone(), self.query.take()),
        }
        self.revision = changes.revision;

        while let Some((&id, _)) = self.found.range(..=changes.deleted_up_to).next() {
            self.remove(id);
        }
    }

    async fn read_outdated(
        &mut self,
        inner: &Inner,
        connection: &mut SqliteConnection,
    ) -> Result<usize, sqlx::Error> {
        let ids = Vec::from_iter(self.outdated.iter().copied().take(GROUP_TRACES_MAX));
        let filter = Filter {
            ids: Some(ids.clone()),
            ..self.filter.clone()
        };
        let rows = read::list(connection, &inner.strings, &inner.awaited_roots, &filter).await?;
        let found = self.search(inner, connection, &rows).await?;

        // A trace that has grown may no longer match.
        for id in ids {
            self.outdated.remove(&id);
            self.remove(id);
        }
        self.add(found);
        Ok(rows.len())
    }

    async fn read_older(
        &mut self,
        inner: &Inner,
        connection: &mut SqliteConnection,
    ) -> Result<usize, sqlx::Error> {
        let filter = Filter {
            after: Some(self.end()),
            ..self.filter.clone()
        };
        let rows = read::list(connection, &inner.strings, &inner.awaited_roots, &filter).await?;
        let group = &rows[..group_len(&rows)];
        let found = self.search(inner, connection, group).await?;

        self.add(found);
        let has_more = group.len() < rows.len() || rows.len() == GROUP_TRACES_MAX;
        match group.last().filter(|_| has_more) {
            Some(last) => {
                self.oldest_id = last.id;
                self.oldest_unix_ns = last.summary.start_unix_ns;
            }
            None => self.oldest_id = BELOW_ALL,
        }
        Ok(group.len())
    }

    /// Returns the traces whose spans match.
    async fn search(
        &self,
        inner: &Inner,
        connection: &mut SqliteConnection,
        rows: &[StoredTrace],
    ) -> Result<Vec<Found>, sqlx::Error> {
        let mut group = Group::read(inner, connection, self.query.as_ref(), rows).await?;
        let mut found = Vec::new();
        for row in rows {
            if !group.matches(connection, row).await? {
                continue;
            }

            let mut blocks = group.blocks.remove(&row.id);
            if blocks.is_none() && row.summary.spans <= COUNTED_SPANS_MAX {
                blocks = blocks::read_blocks_of_traces(connection, &[row.id], false)
                    .await?
                    .remove(&row.id);
            }
            found.push(Found {
                trace: row.clone(),
                values: blocks.as_deref().map(SpanValues::read).transpose()?,
                is_finished: row.summary.missing == 0
                    || has_root(inner, blocks.as_deref().unwrap_or_default())?,
            });
        }
        Ok(found)
    }

    fn keep_newest(&mut self) {
        let excess = self.found.len().saturating_sub(TRACES_MAX);
        for id in Vec::from_iter(self.found.keys().copied().take(excess)) {
            self.remove(id);
        }

        if excess > 0
            && let Some(oldest) = self.found.values().next()
        {
            self.oldest_id = oldest.trace.id;
            self.oldest_unix_ns = oldest.trace.summary.start_unix_ns;
        }
    }

    fn add(&mut self, all: Vec<Found>) {
        for found in all {
            self.facets.count(&found.trace.summary, found.values.as_ref(), 1);
            self.found.insert(found.trace.id, found);
        }
    }

    fn remove(&mut self, id: i64) {
        if let Some(found) = self.found.remove(&id) {
            self.facets.count(&found.trace.summary, found.values.as_ref(), -1);
        }
    }
}

fn has_root(inner: &Inner, blocks: &[StoredBlock]) -> Result<bool, sqlx::Error> {
    let ingress = inner.strings.id(INGRESS).unwrap_or_default();
    let heads: Vec<_> = blocks.iter().map(StoredBlock::head).collect::<Result<_, _>>()?;
    let spans = heads
        .iter()
        .flat_map(|head| (0..head.len()).map(move |at| SpanFacts::from_head(head, at, ingress)));
    Ok(!lacks_root(&Vec::from_iter(spans)))
}
