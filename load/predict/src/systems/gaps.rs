//! Says what the traces lack, and how to get it.

use std::cmp::Reverse;

use cleave_protocol::api::predictions::{TraceGap, TraceGapKind};

use super::workload::Workload;

/// Returns the gaps, the one with the most spans first.
pub(super) fn explain(workload: &Workload) -> Vec<TraceGap> {
    let mut gaps = workload.gaps.clone();
    // These two are worth knowing even if each span is usable, or has another reason.
    if workload.coarse_spans * 10 > workload.spans * 9 {
        gaps.entry(TraceGapKind::CoarseClocks).or_default();
    }
    if workload.is_sampled {
        gaps.entry(TraceGapKind::Sampling).or_default();
    }
    let mut gaps = Vec::from_iter(gaps.into_iter().map(|(kind, spans)| {
        let (text, remedy) = words(kind);
        TraceGap {
            kind,
            spans,
            text: text.to_owned(),
            remedy: remedy.to_owned(),
        }
    }));
    gaps.sort_by_key(|gap| Reverse(gap.spans));
    gaps
}

/// Returns what is lacking, and the remedy.
fn words(kind: TraceGapKind) -> (&'static str, &'static str) {
    match kind {
        TraceGapKind::NoSpanKinds => (
            "No span kinds: no span of the caller is known to be only the call, so its overhead is unknown.",
            "Record a span of the kind `client` around each call, and one of the kind `server` in the callee.",
        ),
        TraceGapKind::NoClientSpans => (
            "No client spans: the caller's time of a call is missing, so its overhead is unknown.",
            "Enable OpenTelemetry's instrumentation of the HTTP or RPC client in the calling service.",
        ),
        TraceGapKind::NoServerSpans => (
            "No server spans: the callee's time of a call is missing, so its overhead is unknown.",
            "If the callee is yours, trace it, pass `traceparent` to it, and include its spans.",
        ),
        TraceGapKind::SeveralServerSpans => (
            "Several server spans under one client span: the overhead of each call is unknown.",
            "Record one client span for each attempt, also in proxies that retry or mirror calls.",
        ),
        TraceGapKind::ServerLonger => (
            "Server spans that are longer than their client spans: their overhead counts as 0.",
            "End a server span when its response is sent. After a timeout, this is normal.",
        ),
        TraceGapKind::MissingParents => (
            "Missing parents: these spans cannot be placed in their request, or their request is incomplete.",
            "Include the spans of all services, export whole traces, and look for dropped spans in the collector.",
        ),
        TraceGapKind::CoarseClocks => (
            "Coarse clocks: durations are whole milliseconds. Each overhead can be wrong by 1 ms, and smaller ones are \
             unknown.",
            "Use a tracer that measures microseconds, such as a current OpenTelemetry SDK.",
        ),
        TraceGapKind::Sampling => (
            "Sampling: only some requests were traced. Counts are no rates, and rare operations may be missing.",
            "A random sample keeps the latencies. Do not select traces by duration or by errors.",
        ),
        TraceGapKind::RepeatedSpans => (
            "Repeated spans: spans with the same id count once.",
            "Pass each export once.",
        ),
        TraceGapKind::FailedRequests => (
            "Failed requests: they are left out, because they skip work or wait for a timeout.",
            "Record the traces while the system is healthy.",
        ),
    }
}
