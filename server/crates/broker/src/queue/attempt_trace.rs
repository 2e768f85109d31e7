//! The trace ids of attempts. Calls with such an id belong to the attempt, so no request may continue its trace.
//!
//! A pod of the ingress does not know the running attempts. It tells their ids by the first bits, which follow from the last.

use cleave_call::telemetry::new_trace_id;
use cleave_protocol::TraceId;

/// Keeps regular ids, such as those written by hand, from having the mark.
const MARK: u32 = 0x9e37_79b9;
/// Number of random bits behind the mark.
const RANDOM_BITS: u32 = 96;

pub(super) fn new_attempt_trace() -> TraceId {
    marked(new_trace_id())
}

/// Returns true for the trace of every attempt, and for one in four billion others.
pub fn is_like_attempt_trace(id: TraceId) -> bool {
    marked(id) == id
}

fn marked(TraceId(id): TraceId) -> TraceId {
    let random = id % (1 << RANDOM_BITS);
    TraceId((u128::from(id as u32 ^ MARK) << RANDOM_BITS) | random)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_traces_of_attempts_have_the_mark() {
        assert!(is_like_attempt_trace(new_attempt_trace()));
        for other in [1, u128::MAX, 0x4bf9_2f35_77b3_4da6_a3ce_929d_0e0e_4736] {
            assert!(!is_like_attempt_trace(TraceId(other)));
        }
    }
}
