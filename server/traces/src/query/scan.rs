//! Scan of the newest traces that match filters and a query, for heatmaps and facets.
//!
//! A scan stops after a number of traces, or after [`SCAN_TIME_MAX`] and the page that was being read. If there are
//! more traces, the result says how far the scan got.

use std::time::{Duration, Instant};

use protocol::api::traces::{TraceQuery, TraceSummary};

use crate::{Error, Traces};

/// Maximum time of a scan, so that a chart appears before its next update is due.
const SCAN_TIME_MAX: Duration = Duration::from_millis(400);
/// Number of traces per page.
const PAGE_TRACES: u32 = 500;

impl Traces {
    /// Passes up to `limit` of the newest traces to `show`. Returns the start of the last one if there are more.
    pub(crate) async fn scan_newest(
        &self,
        query: &TraceQuery,
        limit: usize,
        mut show: impl FnMut(TraceSummary),
    ) -> Result<Option<u64>, Error> {
        reject_pagination(query)?;
        let started = Instant::now();
        let mut page_query = query.clone();
        page_query.sort = None;
        let mut remaining = limit;
        loop {
            page_query.limit = Some(PAGE_TRACES.min(u32::try_from(remaining).unwrap_or(PAGE_TRACES)));
            let page = self.list(&page_query).await?;
            remaining = remaining.saturating_sub(page.items.len());
            let last = page.items.last().map(|trace| trace.start_unix_ns);
            page.items.into_iter().for_each(&mut show);
            let Some(next) = page.next else { return Ok(None) };
            if remaining == 0 || started.elapsed() > SCAN_TIME_MAX {
                return Ok(page.searched_to_unix_ns.or(last));
            }
            page_query.before = Some(next);
        }
    }
}

/// Rejects `limit` and cursor parameters: a chart has no pages.
fn reject_pagination(query: &TraceQuery) -> Result<(), Error> {
    let limit = query.limit.map(|limit| ("limit", limit.to_string()));
    let before = query.before.clone().map(|before| ("before", before));
    match limit.or(before) {
        None => Ok(()),
        Some((field, value)) => Err(Error::query(
            field,
            value,
            "filter: the result has no pages, omit the parameter",
        )),
    }
}
