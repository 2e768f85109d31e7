//! `ExternalTraces`: the stored traces of a period that have spans of other programs, or an even sample of them.

use cleave_protocol::api::external_edges::TimeRange;
use cleave_protocol::{Span, TraceId};
use sqlx::Connection;

use super::detail::run_blocking;
use crate::numbers::ms_to_ns;
use crate::store::block::NameResolver;
use crate::store::blocks::{self, StoredBlock};
use crate::store::versions::TraceVersion;
use crate::store::{StringTable, external};
use crate::{Error, Traces};

/// Traces with at least one external span.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ExternalTraces {
    /// Number of such traces in the period.
    pub stored: u64,
    /// Period in which they started.
    pub range: Option<TimeRange>,
    /// All spans of each trace that was read.
    pub traces: Vec<Vec<Span>>,
}

/// Like [`ExternalTraces`], before any span is read.
pub(super) struct ExternalSample {
    pub(super) stored: u64,
    pub(super) range: Option<TimeRange>,
    pub(super) traces: Vec<TraceVersion>,
}

impl Traces {
    /// Reads external traces that started in a period, given in ms since the Unix epoch, up to a number of traces and of
    /// spans.
    pub async fn external_traces(
        &self,
        since_ms: Option<u64>,
        until_ms: Option<u64>,
        traces_max: u32,
        spans_max: usize,
    ) -> Result<ExternalTraces, Error> {
        let ExternalSample {
            stored,
            range,
            traces,
        } = self
            .external_sample(since_ms, until_ms, traces_max, spans_max)
            .await?;
        let fault = |error| self.0.db.error(error);
        let ids: Vec<i64> = traces.iter().map(|trace| trace.id).collect();
        let blocks = blocks::read_blocks_of_traces(&mut *self.0.reader().await?, &ids, true).await;
        let mut blocks = blocks.map_err(fault)?;

        let strings = std::sync::Arc::clone(&self.0.strings);
        let traces = run_blocking(move || {
            // A trace without blocks was deleted in the meantime.
            let spans =
                |trace: &TraceVersion| Some(unpack(trace.trace_id, &blocks.remove(&trace.id)?, &strings));
            traces.iter().filter_map(spans).collect::<Result<Vec<_>, _>>()
        });
        Ok(ExternalTraces {
            stored,
            range,
            traces: traces.await?.map_err(fault)?,
        })
    }

    /// Selects the traces for [`Self::external_traces`].
    pub(super) async fn external_sample(
        &self,
        since_ms: Option<u64>,
        until_ms: Option<u64>,
        traces_max: u32,
        spans_max: usize,
    ) -> Result<ExternalSample, Error> {
        let period = (since_ms.map_or(0, ms_to_ns), until_ms.map_or(i64::MAX, ms_to_ns));
        let fault = |error| self.0.db.error(error);
        let mut connection = self.0.reader().await?;
        let mut moment = connection.begin().await.map_err(fault)?;
        let (stored, starts) = external::count(&mut moment, period).await.map_err(fault)?;
        let mut sample = external::sample(&mut moment, period, traces_max)
            .await
            .map_err(fault)?;
        // Filling the rest with small traces would prefer them.
        let mut total = 0;
        sample.retain(|TraceVersion { spans, .. }| {
            *spans <= spans_max && {
                total += *spans;
                total <= spans_max
            }
        });
        Ok(ExternalSample {
            stored,
            range: starts.map(|(first, last)| TimeRange::around(first).union(TimeRange::around(last))),
            traces: sample,
        })
    }
}

pub(super) fn unpack(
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
