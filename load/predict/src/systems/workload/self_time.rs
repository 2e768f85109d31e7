//! The self time of a server span: that in which it neither called anything nor ran a span of the application.

use std::ops::Range;

use cleave_protocol::SpanKind;
use cleave_spans::service_calls::COARSE_NS;

use super::{Trace, Workload};
use crate::systems::selection::is_scrape;

/// Maximum number of spans below one of a framework that explain its time. It keeps the time linear in deep trees.
const EXPLAINED_MAX: usize = 256;

impl Workload {
    /// Returns the self time of each server span, and notes those of health checks.
    pub(super) fn self_times(&mut self, trace: &Trace<'_>) -> Vec<Option<u64>> {
        // The times of calls and of the application's spans below each span.
        let mut explained: Vec<Vec<Range<u64>>> = vec![Vec::new(); trace.spans.len()];
        let mut self_times = vec![None; trace.spans.len()];
        for &index in trace.calls.order.iter().rev() {
            let (record, span) = (&trace.records[index], &trace.spans[index]);
            let mut times = std::mem::take(&mut explained[index]);
            let end = span.start_unix_ns.saturating_add(span.duration_ns);

            // A call that nobody awaits hides the self time beside it.
            let has_late_call = times.iter().any(|time| time.end > end.saturating_add(COARSE_NS));
            if span.kind == SpanKind::Server && !span.is_failed && !has_late_call {
                let self_time = span.duration_ns.saturating_sub(covered(&mut times));
                self_times[index] = Some(self_time);
                if record.is_probe && !is_scrape(self.names.text(record.label)) {
                    self.health_checks
                        .entry(span.service)
                        .or_default()
                        .push(self_time);
                }
            }

            let is_framework = record.is_library && span.kind == SpanKind::Internal && span.target.is_none();
            if !is_framework {
                times = vec![span.start_unix_ns..end; 1];
            }
            if let Some(parent) = trace.calls.parents[index].filter(|_| span.kind != SpanKind::Consumer) {
                explained[parent].extend(times.into_iter().take(EXPLAINED_MAX));
            }
        }
        self_times
    }
}

/// Returns the length of the union of times. Rounded starts make serial spans overlap a little, so those count fully.
fn covered(times: &mut [Range<u64>]) -> u64 {
    times.sort_unstable_by_key(|time| time.start);
    let mut end: u64 = 0;
    let mut sum: u64 = 0;
    for time in times {
        let is_serial = time.start.is_multiple_of(COARSE_NS) && end.saturating_sub(time.start) < COARSE_NS;
        let start = if is_serial { time.start } else { time.start.max(end) };
        sum = sum.saturating_add(time.end.saturating_sub(start));
        end = end.max(time.end);
    }
    sum
}
