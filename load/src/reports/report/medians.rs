//! Gives each side of a comparison one median, for the headline, the tables, the list of runs and diffs.
//!
//! The median of all requests would differ a little from that of the rounds, on which the verdict rests.

use super::{ComparedMetric, Comparison, Latency, Report};

impl Report {
    /// Replaces the medians of all requests by those that the comparisons have used.
    pub(crate) fn use_medians_of_rounds(&mut self) {
        for level in &mut self.levels {
            for side in &mut level.placements {
                set(&mut side.latency_ns, median(&level.comparisons, &side.name, None));
            }
        }

        for side in &mut self.placements {
            set(&mut side.latency_ns, median(&self.comparisons, &side.name, None));
            for operation in &mut side.operations {
                let found = median(&self.comparisons, &side.name, Some(&operation.name));
                // An operation of one step is its request.
                if operation.latency_ns == operation.duration_ns {
                    set(&mut operation.latency_ns, found);
                }
                set(&mut operation.duration_ns, found);
            }
        }
    }
}

/// Returns the median of an operation on a side, or that of its requests.
fn median(comparisons: &[Comparison], side: &str, operation: Option<&str>) -> Option<f64> {
    comparisons.iter().find_map(|comparison| {
        let ComparedMetric { base, other, .. } = match operation {
            Some(name) => &comparison.operation(name)?.metric,
            None => comparison.metric("p50")?,
        };
        let values = [(&comparison.base, *base), (&comparison.other, *other)];
        values
            .into_iter()
            .find_map(|(name, value)| (name == side).then_some(value))
    })
}

fn set(latency: &mut Option<Latency>, median_ns: Option<f64>) {
    if let Some((latency, median_ns)) = latency.as_mut().zip(median_ns) {
        latency.p50 = median_ns as u64;
    }
}
