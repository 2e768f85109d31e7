//! `Group`: the spans of some traces, which are read with one statement and then searched.

use std::collections::HashMap;
use std::sync::Arc;

use sqlx::sqlite::SqliteConnection;

use super::trace_facts;
use crate::Inner;
use crate::query::Query;
use crate::query::search::{Search, reads_details};
use crate::store::blocks::{self, StoredBlock};
use crate::store::read::StoredTrace;
use crate::store::span_columns::{SpanColumns, SpanColumnsBuilder};

/// Maximum number of traces that are read together.
pub(crate) const GROUP_TRACES_MAX: usize = 64;
/// Number of spans after which a group ends, so that large traces do not delay the check of the time.
const GROUP_SPANS: u64 = 256_000;
/// Maximum number of spans of a trace that is read in a group. Larger traces are read alone and cached.
const BATCHED_TRACE_SPANS_MAX: u32 = 4_000;

/// Traces that are searched together.
pub(crate) struct Group<'a> {
    inner: &'a Inner,
    query: Option<&'a Arc<Query>>,
    /// The blocks of the small traces, by row id.
    pub(crate) blocks: HashMap<i64, Vec<StoredBlock>>,
}

impl<'a> Group<'a> {
    /// Reads as much of the traces as the query needs.
    pub(crate) async fn read(
        inner: &'a Inner,
        connection: &mut SqliteConnection,
        query: Option<&'a Arc<Query>>,
        rows: &[StoredTrace],
    ) -> Result<Self, sqlx::Error> {
        let small = rows
            .iter()
            .filter(|row| row.summary.spans <= BATCHED_TRACE_SPANS_MAX);
        let ids = Vec::from_iter(small.map(|row| row.id));
        let with_details = query.is_some_and(|query| reads_details(query));
        let blocks = blocks::read_blocks_of_traces(connection, &ids, with_details).await?;
        Ok(Self { inner, query, blocks })
    }

    /// Returns true if the query matches a span of one of the traces, or if there is no query.
    pub(crate) async fn matches(
        &self,
        connection: &mut SqliteConnection,
        row: &StoredTrace,
    ) -> Result<bool, sqlx::Error> {
        let Some(query) = self.query else { return Ok(true) };
        if let Some(blocks) = self.blocks.get(&row.id) {
            return self.matches_blocks(query, row, blocks);
        }

        let found = self.inner.find_in(connection, Arc::clone(query), row).await?;
        Ok(found.is_some_and(|(_, found)| !found.is_empty()))
    }

    fn matches_blocks(
        &self,
        query: &Arc<Query>,
        row: &StoredTrace,
        blocks: &[StoredBlock],
    ) -> Result<bool, sqlx::Error> {
        let resolve = |number| self.inner.strings.get(number);
        let mut builder = SpanColumnsBuilder::extend(SpanColumns::new(row.summary.trace_id), &resolve);
        let mut heads = Vec::with_capacity(blocks.len());
        for block in blocks {
            let head = block.head()?;
            builder.add_block(block.number(), &head, 0);
            heads.push((block, head));
        }
        let columns = Arc::new(builder.finish());
        let mut search = Search::begin(Arc::clone(query), columns, &trace_facts(row));
        let needs = search.needed_blocks();
        for (block, head) in &heads {
            if needs.contains(&block.number()) {
                let details = block.details(head.len())?;
                search
                    .add_block(block.number(), head, &details)
                    .map_err(|damage| block.corrupt_error(&damage))?;
            }
        }
        Ok(!search.finish().is_empty())
    }
}

/// Returns how many of the traces are read together, at least one.
pub(crate) fn group_len(rows: &[StoredTrace]) -> usize {
    let mut spans = 0;
    let group = rows.iter().take(GROUP_TRACES_MAX).take_while(|row| {
        let has_room = spans < GROUP_SPANS;
        spans += u64::from(row.summary.spans);
        has_room
    });
    group.count()
}
