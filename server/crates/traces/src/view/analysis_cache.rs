//! `AnalysisCache`: what a report has computed from single traces, so that the next report reads only new ones.
//!
//! - A trace is read again only if it has grown. All missing traces are read with one statement.
//! - The cache has a size limit, and unused entries are evicted after about a minute.

use std::collections::HashMap;
use std::sync::Arc;

use cleave_common::lru::Lru;
use parking_lot::Mutex;

use super::detail::run_blocking;
use crate::store::StringTable;
use crate::store::blocks::{self, StoredBlock};
use crate::store::versions::TraceVersion;
use crate::{Error, Inner};

/// Computes a result from all blocks of a trace.
pub(crate) type Analyse<T> = fn(&TraceVersion, &[StoredBlock], &StringTable) -> Result<T, sqlx::Error>;

/// Results by the row id of their trace, for traces with at most `SPANS_MAX` spans in all. Without `READS_DETAILS`,
/// an analysis gets only the heads of the blocks.
#[derive(Debug, Default)]
pub(crate) struct AnalysisCache<T, const SPANS_MAX: usize, const READS_DETAILS: bool = true>(
    Mutex<Lru<i64, Entry<T>, SPANS_MAX>>,
);

#[derive(Debug)]
struct Entry<T> {
    version: TraceVersion,
    result: Arc<T>,
}

impl<T: Send + Sync + 'static, const SPANS_MAX: usize, const READS_DETAILS: bool>
    AnalysisCache<T, SPANS_MAX, READS_DETAILS>
{
    /// Returns the results of these traces in their order, without those that were deleted in the meantime.
    pub(crate) async fn get(
        &self,
        store: &Inner,
        traces: &[TraceVersion],
        analyse: Analyse<T>,
    ) -> Result<Vec<Arc<T>>, Error> {
        let mut results = HashMap::new();
        let mut missing = Vec::new();
        for trace in traces {
            match self.0.lock().get(&trace.id) {
                Some(entry) if entry.version == *trace => {
                    results.insert(trace.id, Arc::clone(&entry.result));
                }
                _ => missing.push(*trace),
            }
        }

        for entry in read(store, missing, READS_DETAILS, analyse).await? {
            let TraceVersion { id, spans, .. } = entry.version;
            results.insert(id, Arc::clone(&entry.result));
            self.0.lock().insert(id, entry, spans);
        }
        Ok(traces
            .iter()
            .filter_map(|trace| results.remove(&trace.id))
            .collect())
    }

    /// Evicts entries that were not used since the previous call.
    pub(crate) fn evict_unused(&self) {
        self.0.lock().evict_unused();
    }
}

async fn read<T: Send + Sync + 'static>(
    store: &Inner,
    traces: Vec<TraceVersion>,
    with_details: bool,
    analyse: Analyse<T>,
) -> Result<Vec<Entry<T>>, Error> {
    if traces.is_empty() {
        return Ok(Vec::new());
    }
    let fault = |error: sqlx::Error| store.db.error(error);
    let ids: Vec<i64> = traces.iter().map(|trace| trace.id).collect();
    let blocks = blocks::read_blocks_of_traces(&mut *store.reader().await?, &ids, with_details).await;
    let mut blocks = blocks.map_err(fault)?;

    let strings = Arc::clone(&store.strings);
    let entries = run_blocking(move || {
        let mut entries = Vec::new();
        for version in traces {
            if let Some(blocks) = blocks.remove(&version.id) {
                let result = Arc::new(analyse(&version, &blocks, &strings)?);
                entries.push(Entry { version, result });
            }
        }
        Ok(entries)
    });
    Ok(entries.await?.map_err(fault)?)
}
