//! Retention: selects the traces to delete when the store is too large or traces are too old. Pure.
//!
//! - The oldest traces are deleted first, each as a whole. The size limit never deletes the newest trace.
//! - A slice is small, so that new spans wait no longer than for a batch.
//! - Deleted pages are reused. The file stops growing, and the reported size is the part in use.
//! - If the clock jumps forward, no trace is deleted because of it for a day (`confirmed_time.rs`).

/// Number of spans deleted in one transaction. A batch of new spans is at most half as large, so deletion keeps up.
pub(crate) const SLICE_SPANS: u64 = 16_000;
/// Maximum number of traces considered for one slice.
pub(crate) const SLICE_TRACES: u32 = 1_000;
/// Maximum number of spans of one trace. Further spans are dropped and counted, so that one trace cannot fill the
/// store. Failed spans have a reserve beyond it.
pub(crate) const TRACE_SPANS_MAX: usize = 2_000_000;

/// Returns the id of the last trace to delete. `oldest` has the ids and span counts of the oldest traces.
pub(crate) fn last_trace_to_delete(oldest: &[(i64, u64)], newest: i64) -> Option<i64> {
    let mut spans = 0;
    let mut last = None;
    for (id, its_spans) in oldest.iter().filter(|(id, _)| *id < newest) {
        spans += its_spans;
        if last.is_some() && spans > SLICE_SPANS {
            break;
        }
        last = Some(*id);
    }
    last
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slice_has_whole_traces_up_to_its_size() {
        assert_eq!(
            last_trace_to_delete(&[(3, 6_000), (4, 6_000), (7, 6_000), (9, 1)], 99),
            Some(4)
        );
    }

    #[test]
    fn trace_larger_than_slice_is_deleted_alone() {
        assert_eq!(last_trace_to_delete(&[(3, 90_000), (4, 1)], 99), Some(3));
    }

    #[test]
    fn keeps_newest_trace() {
        assert_eq!(last_trace_to_delete(&[(3, 1), (4, 1)], 4), Some(3));
        assert_eq!(last_trace_to_delete(&[(4, 90_000)], 4), None);
        assert_eq!(last_trace_to_delete(&[], 0), None);
    }
}
