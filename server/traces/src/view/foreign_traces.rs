//! `ForeignTraces`: the stored traces of a period that have spans of other programs, or an even sample of them.

use protocol::api::foreign_edges::TimeRange;
use protocol::{Span, TraceId};
use sqlx::Connection;

use super::detail::run_blocking;
use crate::numbers::ms_to_ns;
use crate::store::block::NameResolver;
use crate::store::blocks::{self, StoredBlock};
use crate::store::{StringTable, foreign};
use crate::{Error, Traces};

/// Traces with at least one foreign span.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ForeignTraces {
    /// Number of such traces in the period.
    pub stored: u64,
    /// Period in which they started.
    pub range: Option<TimeRange>,
    /// All spans of each trace that was read.
    pub traces: Vec<Vec<Span>>,
}

impl Traces {
    /// Reads foreign traces that started in a period, given in ms since the Unix epoch, up to a number of traces and of
    /// spans.
    pub async fn foreign_traces(
        &self,
        since_ms: Option<u64>,
        until_ms: Option<u64>,
        traces_max: u32,
        spans_max: usize,
    ) -> Result<ForeignTraces, Error> {
        let period = (since_ms.map_or(0, ms_to_ns), until_ms.map_or(i64::MAX, ms_to_ns));
        let fault = |error| self.0.db.error(error);
        let mut connection = self.0.reader().await?;
        let mut moment = connection.begin().await.map_err(fault)?;
        let (stored, starts) = foreign::count(&mut moment, period).await.map_err(fault)?;
        let mut sample = foreign::sample(&mut moment, period, traces_max)
            .await
            .map_err(fault)?;
        // Filling the rest with small traces would prefer them.
        let mut total = 0;
        sample.retain(|(_, _, spans)| {
            *spans <= spans_max && {
                total += *spans;
                total <= spans_max
            }
        });
        let ids: Vec<i64> = sample.iter().map(|(id, ..)| *id).collect();
        let blocks = blocks::read_blocks_of_traces(&mut moment, &ids, true).await;
        let mut blocks = blocks.map_err(fault)?;
        drop(moment);
        drop(connection);
        let strings = std::sync::Arc::clone(&self.0.strings);
        let traces = run_blocking(move || {
            let spans = |(id, trace_id, _): (i64, TraceId, usize)| {
                unpack(trace_id, &blocks.remove(&id).unwrap_or_default(), &strings)
            };
            sample.into_iter().map(spans).collect::<Result<Vec<_>, _>>()
        });
        Ok(ForeignTraces {
            stored,
            range: starts.map(|(first, last)| TimeRange::around(first).union(TimeRange::around(last))),
            traces: traces.await?.map_err(fault)?,
        })
    }
}

fn unpack(
    trace_id: TraceId,
    blocks: &[StoredBlock],
    strings: &StringTable,
) -> Result<Vec<Span>, sqlx::Error> {
    let resolve = |number| strings.get(number);
    let mut resolver = NameResolver::new(trace_id, &resolve);
    let mut spans = Vec::new();
    for block in blocks {
        spans.extend(block.spans(&mut resolver)?.into_iter().map(|(span, _)| span));
    }
    Ok(spans)
}
