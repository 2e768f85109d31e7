//! Plans the parts of a ranking's round. In each, the sides take turns with one operation. Pure.
//!
//! Each operation gets about the same time, whatever its weight, and turns that are as long as it needs. So a rare one
//! has samples in every round, a heavy one delays no light one, and the machine serves one request at a time.

use std::time::Duration;

/// Usual length of a round, unless its parts would be shorter or longer than this.
const ROUND: Duration = Duration::from_secs(2);
const PART_MIN: Duration = Duration::from_millis(150);
const PART_MAX: Duration = Duration::from_millis(500);
/// Shortest time between two operations of one side. With less, some would have no trace.
const GAP_MIN: Duration = Duration::from_millis(20);
/// A turn lasts twice as long as its operation, for slower runs and for the work after the response. Long operations
/// vary less, and get this much or a quarter of their time.
const SLACK_OF_LONG: Duration = Duration::from_millis(50);

/// The turns of all sides with one operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartPlan {
    /// How often each side gets the operation.
    pub arrivals: usize,
    pub length: Duration,
}

/// Returns the time for each of so many operations in a round.
pub fn usual_part(operations: usize) -> Duration {
    (ROUND / operations as u32).clamp(PART_MIN, PART_MAX)
}

impl PartPlan {
    /// Plans as many turns as fit into `wanted`, but at least one for each side. The slowest side needs `time` for one.
    pub fn new(time: Duration, sides: usize, wanted: Duration) -> Self {
        let turn = time + time.min(SLACK_OF_LONG).max(time / 4);
        let gap = (turn * sides.max(2) as u32).max(GAP_MIN);
        let arrivals = (wanted.as_nanos() / gap.as_nanos()).max(1) as u32;
        Self {
            arrivals: arrivals as usize,
            length: gap * arrivals,
        }
    }

    /// Returns the rate of an evenly spaced schedule with exactly these arrivals. Such a schedule begins with a gap, and
    /// has no arrival at its end.
    pub fn operations_per_s(self) -> f64 {
        (self.arrivals as f64 + 0.9) / self.length.as_secs_f64()
    }
}

#[cfg(test)]
mod tests {
    use crate::schedule::{Arrivals, Schedule};

    use super::*;

    #[test]
    fn turns_are_as_long_as_the_operation_needs() {
        for (time_us, sides, arrivals, length_ms) in [
            (200, 9, 25, 500),
            (5_000, 9, 5, 450),
            (5_000, 1, 25, 500),
            (100_000, 9, 1, 1_350),
            (800_000, 3, 1, 3_000),
        ] {
            let plan = PartPlan::new(Duration::from_micros(time_us), sides, PART_MAX);
            assert_eq!(
                (plan.arrivals, plan.length.as_millis()),
                (arrivals, length_ms),
                "{time_us} µs"
            );

            let schedule = Schedule::new(1, Arrivals::Constant, plan.operations_per_s(), &[1]);
            let sent = schedule.take_while(|arrival| Duration::from_nanos(arrival.at_ns) < plan.length);
            assert_eq!(sent.count(), arrivals);
        }
    }
}
