//! `TailSampler`: buffers the spans of a trace until it is decided if the trace is kept.
//!
//! - A trace is decided soon after its root has ended. The decision also applies to spans that arrive later.
//! - A trace whose root does not end is decided after [`ROOT_WAIT_MAX`] without it.
//! - If the buffer is full, the oldest traces are kept without a decision.
//! - Nothing is buffered if the policy keeps all traces.
//! - The traces of the sides of experiments are all kept, because their reports need the usual requests.

pub(crate) mod policy;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cleave_protocol::{Span, SpanStatus, TraceId};
use rustc_hash::FxHashMap;

use crate::ingest::sides::side_of;
use crate::ingest::tail_sampling::policy::{Latencies, SlowThreshold, TailSamplingPolicy};
use crate::store::block::StringIds;
use crate::store::summary::SpanFacts;

/// Time that the other spans of a trace have to arrive after its root.
const GRACE: Duration = Duration::from_secs(1);
/// Maximum time that a trace without a root is buffered.
const ROOT_WAIT_MAX: Duration = Duration::from_secs(30);
/// Maximum number of buffered spans, at about 700 bytes each.
const SPANS_MAX: usize = 65_536;
/// Number of decisions that are remembered for late spans.
const DECIDED_MAX: usize = 65_536;

/// Buffer of traces that are not decided yet.
#[derive(Debug, Default)]
pub(crate) struct TailSampler {
    policy: TailSamplingPolicy,
    latencies: Latencies,
    traces: FxHashMap<TraceId, PendingTrace>,
    /// Latest decision time of each trace, in order of arrival. Traces that were decided earlier are skipped.
    deadlines: VecDeque<(Instant, TraceId)>,
    /// Decision time of each trace whose root has ended.
    ended: VecDeque<(Instant, TraceId)>,
    buffered_spans: usize,
    decided: FxHashMap<TraceId, bool>,
    decided_order: VecDeque<TraceId>,
    pub(crate) sampled_out: SampledOut,
}

/// Counters of spans and traces that were not kept.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SampledOut {
    pub(crate) spans: u64,
    pub(crate) traces: u64,
}

#[derive(Debug, Default)]
struct PendingTrace {
    spans: Vec<Span>,
    has_failed: bool,
    /// Trace that this one continues.
    continued_trace: Option<TraceId>,
    /// Name and duration in ns of the root span.
    root: Option<(Arc<str>, u64)>,
}

impl TailSampler {
    pub(crate) fn new(keep: TailSamplingPolicy) -> Self {
        Self {
            policy: keep,
            ..Self::default()
        }
    }

    /// Buffers new spans. Returns those that can be stored now.
    pub(crate) fn filter_batch(&mut self, batch: Vec<Span>, now: Instant) -> Vec<Span> {
        if self.policy.keeps_all() {
            return batch;
        }
        let mut kept = Vec::new();
        for span in batch {
            match self.decided.get(&span.trace_id) {
                // It was recorded for being a problem, and its root can follow much later.
                _ if span.is_unsampled() => kept.push(span),
                _ if side_of(&span).is_some() => kept.push(span),
                Some(true) => kept.push(span),
                Some(false) => self.sampled_out.spans += 1,
                None => self.buffer_span(span, now),
            }
        }
        while self.buffered_spans > SPANS_MAX
            && let Some((_, trace_id)) = self.deadlines.pop_front()
        {
            self.finish_trace(trace_id, true, &mut kept);
        }
        kept.extend(self.flush_due(now));
        kept
    }

    /// Decides the traces that are due and returns the spans to keep.
    pub(crate) fn flush_due(&mut self, now: Instant) -> Vec<Span> {
        let mut kept = Vec::new();
        while let Some(trace_id) = self.next_due(now) {
            let is_kept = self.should_keep(trace_id);
            self.finish_trace(trace_id, is_kept, &mut kept);
        }
        kept
    }

    fn next_due(&mut self, now: Instant) -> Option<TraceId> {
        for due in [&mut self.ended, &mut self.deadlines] {
            while let Some((when, trace_id)) = due.front().copied() {
                let is_pending = self.traces.contains_key(&trace_id);
                if is_pending && when > now {
                    break;
                }
                due.pop_front();
                if is_pending {
                    return Some(trace_id);
                }
            }
        }
        None
    }

    /// Decides all traces whose root has ended, without waiting for more spans.
    pub(crate) fn flush_ended(&mut self) -> Vec<Span> {
        let ended: Vec<TraceId> = self
            .traces
            .iter()
            .filter(|(_, pending)| pending.root.is_some())
            .map(|(trace_id, _)| *trace_id)
            .collect();
        let mut kept = Vec::new();
        for trace_id in ended {
            let is_kept = self.should_keep(trace_id);
            self.finish_trace(trace_id, is_kept, &mut kept);
        }
        kept
    }

    /// Returns all buffered spans to keep, including undecided ones. Call it when no more spans will arrive.
    pub(crate) fn drain(&mut self) -> Vec<Span> {
        let mut kept = self.flush_ended();
        for (_, pending) in self.traces.drain() {
            kept.extend(pending.spans);
        }
        self.deadlines.clear();
        self.ended.clear();
        self.buffered_spans = 0;
        kept
    }

    /// Returns the time until the next decision is due.
    pub(crate) fn until_due(&self, now: Instant) -> Option<Duration> {
        let fronts = [self.ended.front(), self.deadlines.front()];
        let next = fronts.into_iter().flatten().map(|(due, _)| *due).min();
        next.map(|due| due.saturating_duration_since(now))
    }

    fn buffer_span(&mut self, span: Span, now: Instant) {
        // The facts used here do not depend on interned strings.
        let facts = SpanFacts::from_span(&span, StringIds::default());
        let is_root = !facts.has_local_parent();
        let trace_id = span.trace_id;
        let deadlines = &mut self.deadlines;
        let pending = self.traces.entry(trace_id).or_insert_with(|| {
            deadlines.push_back((now + ROOT_WAIT_MAX, trace_id));
            PendingTrace::default()
        });
        pending.has_failed |= matches!(span.status, SpanStatus::Failed { .. });
        if is_root && pending.root.is_none() {
            pending.root = Some((Arc::clone(&span.name), span.duration_ns));
            pending.continued_trace = span.link.map(|link| link.trace_id);
            self.ended.push_back((now + GRACE, trace_id));
        }
        pending.spans.push(span);
        self.buffered_spans += 1;
    }

    fn should_keep(&mut self, trace_id: TraceId) -> bool {
        let Some(pending) = self.traces.get(&trace_id) else {
            return false;
        };
        let is_slow = match (self.policy.slower_than, &pending.root) {
            (None, _) | (_, None) => false,
            (Some(SlowThreshold::Fixed(limit)), Some((_, ns))) => u128::from(*ns) > limit.as_nanos(),
            (Some(SlowThreshold::P99), Some((name, ns))) => self.latencies.record_and_check(name, *ns),
        };
        let is_sampled = self
            .policy
            .is_sampled(pending.continued_trace.unwrap_or(trace_id));
        is_slow || is_sampled || (self.policy.errors && pending.has_failed)
    }

    fn finish_trace(&mut self, trace_id: TraceId, is_kept: bool, kept: &mut Vec<Span>) {
        let Some(pending) = self.traces.remove(&trace_id) else {
            return;
        };
        self.buffered_spans -= pending.spans.len();
        if is_kept {
            kept.extend(pending.spans);
        } else {
            self.sampled_out.traces += 1;
            self.sampled_out.spans += pending.spans.len() as u64;
        }
        if self.decided.insert(trace_id, is_kept).is_none() {
            self.decided_order.push_back(trace_id);
        }
        if self.decided_order.len() > DECIDED_MAX
            && let Some(oldest) = self.decided_order.pop_front()
        {
            self.decided.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_harness::{continuing, failed, span};

    const DROP_ALL: TailSamplingPolicy = TailSamplingPolicy {
        errors: false,
        slower_than: None,
        sample_ppm: 0,
    };

    fn ids(spans: &[Span]) -> Vec<(u128, u64)> {
        let mut ids: Vec<_> = spans
            .iter()
            .map(|span| (span.trace_id.0, span.span_id.0))
            .collect();
        ids.sort_unstable();
        ids
    }

    #[test]
    fn keeps_failed_and_slow_traces_and_counts_the_rest() {
        let now = Instant::now();
        let mut sampler = TailSampler::new(TailSamplingPolicy {
            errors: true,
            slower_than: Some(SlowThreshold::Fixed(Duration::from_millis(5))),
            sample_ppm: 0,
        });
        let slow = Span {
            duration_ns: 6_000_000,
            ..span(3, 1, None)
        };
        let first = vec![
            span(1, 2, Some(1)),
            failed(span(2, 2, Some(1))),
            span(3, 2, Some(1)),
            span(1, 1, None),
            span(2, 1, None),
            slow,
        ];
        assert!(sampler.filter_batch(first, now).is_empty());
        assert_eq!(sampler.until_due(now), Some(GRACE));
        let kept = sampler.flush_due(now + GRACE);
        assert_eq!(ids(&kept), [(2, 1), (2, 2), (3, 1), (3, 2)]);
        // Late spans follow the decision of their trace.
        let kept = sampler.filter_batch(vec![span(1, 3, Some(1)), span(2, 3, Some(1))], now + GRACE);
        assert_eq!(ids(&kept), [(2, 3)]);
        assert_eq!(sampler.sampled_out, SampledOut { spans: 3, traces: 1 });
        assert_eq!(sampler.buffered_spans, 0);
    }

    #[test]
    fn decides_traces_without_root_and_drains_the_rest() {
        let now = Instant::now();
        let mut sampler = TailSampler::new(DROP_ALL);
        sampler.filter_batch(vec![span(1, 2, Some(1))], now);
        assert!(sampler.flush_due(now + ROOT_WAIT_MAX / 2).is_empty());
        assert_eq!(sampler.sampled_out.traces, 0);
        assert!(sampler.flush_due(now + ROOT_WAIT_MAX).is_empty());
        assert_eq!(sampler.sampled_out, SampledOut { spans: 1, traces: 1 });
        sampler.filter_batch(vec![span(2, 2, Some(1)), span(3, 1, None)], now);
        assert_eq!(ids(&sampler.drain()), [(2, 2)]);
    }

    #[test]
    fn keeps_spans_when_buffer_is_full() {
        let now = Instant::now();
        let mut sampler = TailSampler::new(DROP_ALL);
        let many: Vec<Span> = (1..=SPANS_MAX as u64 + 10)
            .map(|id| span(1, id + 1, Some(1)))
            .collect();
        assert_eq!(sampler.filter_batch(many, now).len(), SPANS_MAX + 10);
        assert_eq!(sampler.sampled_out, SampledOut::default());
    }

    #[test]
    fn linked_trace_gets_same_decision_as_its_source() {
        let keep = TailSamplingPolicy {
            sample_ppm: 500_000,
            ..DROP_ALL
        };
        let now = Instant::now();
        let mut sampler = TailSampler::new(keep);
        let mut batch = Vec::new();
        for id in 1..=200 {
            batch.push(span(id, 1, None));
            batch.push(continuing(span(1_000 + id, 1, None), id, 1));
        }
        sampler.filter_batch(batch, now);
        let kept = ids(&sampler.flush_due(now + GRACE));
        let (senders, attempts): (Vec<u128>, Vec<u128>) = (
            kept.iter()
                .map(|(trace, _)| *trace)
                .filter(|trace| *trace < 1_000)
                .collect(),
            kept.iter()
                .filter(|(trace, _)| *trace > 1_000)
                .map(|(trace, _)| trace - 1_000)
                .collect(),
        );
        assert_eq!(senders, attempts);
        assert!((50..150).contains(&senders.len()));
    }
}
