//! `ColumnCache`: span columns of large traces that were viewed recently.
//!
//! - The cache has a size limit, and unused entries are evicted after about a minute.
//! - If a trace has grown, only its new spans are read.
//! - Concurrent requests for one trace load it once.

use std::collections::HashMap;
use std::sync::Arc;

use cleave_common::lru::Lru;
use cleave_protocol::{Span, TraceId};
use parking_lot::Mutex;
use sqlx::sqlite::SqliteConnection;
use tokio::sync::Semaphore;

use super::block::NameResolver;
use super::span_columns::{SpanColumns, SpanColumnsBuilder};
use crate::store::{StringTable, blocks};

/// Maximum size of all entries together.
const BYTES_MAX: usize = 256 << 20;
/// Traces with fewer spans are not cached: reading them takes less than a millisecond.
const SPANS_MIN: usize = 1_000;

/// Span columns by trace.
#[derive(Debug)]
pub(crate) struct ColumnCache {
    /// With the row id of the trace, which changes if the trace was deleted and received spans again.
    entries: Mutex<Lru<TraceId, (i64, Arc<SpanColumns>), BYTES_MAX>>,
    /// Allows one load at a time, because several views of a page request the same trace together.
    load_permit: Semaphore,
}

impl Default for ColumnCache {
    fn default() -> Self {
        Self {
            entries: Mutex::default(),
            load_permit: Semaphore::new(1),
        }
    }
}

impl ColumnCache {
    /// Returns the current span columns of a trace, or `None` if the trace does not exist.
    pub(crate) async fn get(
        &self,
        connection: &mut SqliteConnection,
        strings: &StringTable,
        trace_id: TraceId,
    ) -> Result<Option<Arc<SpanColumns>>, sqlx::Error> {
        let Some(row) = blocks::trace_row_id(&mut *connection, trace_id).await? else {
            self.entries.lock().remove(&trace_id);
            return Ok(None);
        };
        let mut list = blocks::list(&mut *connection, row).await?;
        let is_small = span_count(&list) < SPANS_MIN;
        // The semaphore is never closed. Without a permit, the trace would only be read twice.
        let permit = if is_small { None } else { self.load_permit.acquire().await.ok() };
        if permit.is_some() {
            list = blocks::list(&mut *connection, row).await?;
        }
        let spans = span_count(&list);
        let cached = self.lookup(trace_id, row).filter(|cached| cached.len() <= spans);
        if let Some(cached) = &cached
            && cached.len() == spans
        {
            return Ok(Some(Arc::clone(cached)));
        }
        let cached = cached.map_or_else(|| SpanColumns::new(trace_id), Arc::unwrap_or_clone);
        let (first, mut skip) = first_new_block(&list, cached.len());
        let resolve = |number| strings.get(number);
        let columns = {
            let mut builder = SpanColumnsBuilder::extend(cached, &resolve);
            blocks::read_heads(&mut *connection, row, first, |number, head| {
                builder.add_block(number, head, std::mem::take(&mut skip));
            })
            .await?;
            let mut columns = builder.finish();
            columns.update_locations(&list);
            Arc::new(columns)
        };
        if !is_small {
            let entry = (row, Arc::clone(&columns));
            self.entries.lock().insert(trace_id, entry, columns.bytes());
        }
        Ok(Some(columns))
    }

    /// Evicts entries that were not used since the previous call.
    pub(crate) fn evict_unused(&self) {
        self.entries.lock().evict_unused();
    }

    fn lookup(&self, trace_id: TraceId, row: i64) -> Option<Arc<SpanColumns>> {
        let (cached_row, columns) = self.entries.lock().get(&trace_id)?.clone();
        (cached_row == row).then_some(columns)
    }
}

fn span_count(list: &[(u32, u32)]) -> usize {
    list.iter().map(|(_, spans)| *spans as usize).sum()
}

/// Returns the block with the first new span, and the number of its spans that are already known.
fn first_new_block(list: &[(u32, u32)], known: usize) -> (u32, usize) {
    let mut before = 0;
    for (number, spans) in list {
        let end = before + *spans as usize;
        if end > known {
            return (*number, known - before);
        }
        before = end;
    }
    (0, 0)
}

/// Returns complete spans by their indices, in the order of the indices. Returns `None` if the trace was replaced.
pub(crate) async fn spans_at(
    connection: &mut SqliteConnection,
    strings: &StringTable,
    columns: &SpanColumns,
    indices: &[usize],
) -> Result<Option<Vec<Span>>, sqlx::Error> {
    let Some(row) = blocks::trace_row_id(&mut *connection, columns.trace_id).await? else {
        return Ok(None);
    };
    // Blocks may have been merged since the columns were read. This does not change the order of the spans.
    let list = blocks::list(&mut *connection, row).await?;
    let mut order: Vec<usize> = (0..indices.len()).collect();
    order.sort_unstable_by_key(|at| indices[*at]);
    let mut places: HashMap<u32, Vec<(usize, usize)>> = HashMap::new();
    let mut blocks_left = list.iter();
    let mut block = (0, 0, 0);
    for at in order {
        while indices[at] >= block.2 {
            let Some((number, spans)) = blocks_left.next() else {
                return Ok(None);
            };
            block = (*number, block.2, block.2 + *spans as usize);
        }
        places
            .entry(block.0)
            .or_default()
            .push((at, indices[at] - block.1));
    }
    let mut numbers: Vec<u32> = places.keys().copied().collect();
    numbers.sort_unstable();
    let resolve = |number| strings.get(number);
    let mut resolver = NameResolver::new(columns.trace_id, &resolve);
    let mut spans: Vec<Option<Span>> = vec![None; indices.len()];
    blocks::read_blocks(connection, row, &numbers, |number, head, details| {
        for (at, place) in places.get(&number).into_iter().flatten() {
            spans[*at] = Some(details.read_span(head, *place, &mut resolver)?);
        }
        Ok(true)
    })
    .await?;
    let is_same = |(span, at): (&Option<Span>, &usize)| {
        let id = columns.id.get(*at);
        span.as_ref().is_some_and(|span| Some(&span.span_id.0) == id)
    };
    if !spans.iter().zip(indices).all(is_same) {
        return Ok(None);
    }
    Ok(Some(spans.into_iter().flatten().collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_block_of_first_new_span() {
        let list = [(0, 10), (1, 10), (7, 5)];
        assert_eq!(first_new_block(&list, 0), (0, 0));
        assert_eq!(first_new_block(&list, 10), (1, 0));
        assert_eq!(first_new_block(&list, 13), (1, 3));
        assert_eq!(first_new_block(&list, 24), (7, 4));
        assert_eq!(first_new_block(&[], 0), (0, 0));
    }
}
