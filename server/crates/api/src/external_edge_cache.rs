//! `ExternalEdgeCache`: recent reports of external edges, so that pages which poll share the reading of the traces.

use std::time::Duration;

use cleave_common::lru::Lru;
use cleave_protocol::api::external_edges::{EdgeEndKind, ExternalEdge, ExternalEdges, ExternalEdgesQuery};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::Context;
use crate::ApiError;

/// Maximum number of periods.
const REPORTS_MAX: usize = 8;
/// Minimum time for which a report is reused although external traces have changed.
const REUSE_MIN: Duration = Duration::from_secs(1);
/// Such a report is reused this many times as long as it took, so that polling needs only a small part of a core.
const REUSE_FACTOR: u32 = 10;

/// Reports by their period. One is computed at a time.
#[derive(Default)]
pub(super) struct ExternalEdgeCache(Mutex<Lru<ExternalEdgesQuery, Entry, REPORTS_MAX>>);

struct Entry {
    report: ExternalEdges,
    /// Version of the external traces. The report is valid for as long as they have it.
    version: u64,
    /// Time until which the report is also used for later versions.
    expires: Instant,
}

impl ExternalEdgeCache {
    /// Returns the report of a period, without the edges that the router counts.
    pub(super) async fn get(
        &self,
        context: &Context,
        query: ExternalEdgesQuery,
    ) -> Result<ExternalEdges, ApiError> {
        if query
            .since
            .zip(query.until)
            .is_some_and(|(since, until)| since > until)
        {
            return Err(ApiError::invalid("`since` is later than `until`"));
        }
        let mut reports = self.0.lock().await;
        let started = Instant::now();
        let version = context.traces.external_version();
        let fresh = reports
            .get(&query)
            .filter(|entry| entry.version == version || started < entry.expires);
        if let Some(Entry { report, .. }) = fresh {
            return Ok(without_counted(report.clone(), context));
        }
        let report = context.traces.external_edges(query).await?;
        let expires = Instant::now() + REUSE_MIN.max(started.elapsed() * REUSE_FACTOR);
        let entry = Entry {
            report: report.clone(),
            version,
            expires,
        };
        reports.insert(query, entry, 1);
        Ok(without_counted(report, context))
    }

    /// Forgets all reports, so that the next ones have the traces that were just stored.
    pub(super) async fn clear(&self) {
        *self.0.lock().await = Lru::default();
    }
}

/// Removes the calls of handlers to gRPC services that `edges` has too.
fn without_counted(mut report: ExternalEdges, context: &Context) -> ExternalEdges {
    if report.services.iter().all(|service| service.known_as.is_none()) {
        return report;
    }
    let counted = context.edges.snapshot();
    let is_counted = |edge: &ExternalEdge| {
        let ends = (edge.caller.name.as_str(), edge.callee.known_as.as_ref());
        edge.caller.kind == EdgeEndKind::Handler
            && counted
                .iter()
                .any(|own| (own.caller.as_str(), Some(&own.callee)) == ends)
    };
    report.edges.retain(|edge| !is_counted(edge));
    report
}
