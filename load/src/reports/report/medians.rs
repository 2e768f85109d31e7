//! Gives each percentile of a side one value, for the headline, the tables, the list of runs and diffs.
//!
//! The median of all requests would differ a little from that of the rounds, on which the verdict rests. The other
//! percentiles stay those of all requests, because thresholds must see a slow round.

use super::{ComparedMetric, Comparison, Latency, Report};

impl Report {
    /// Replaces the medians of all requests by those that the comparisons have used. Tails that these could not compare
    /// become those of all requests.
    pub(crate) fn unify_percentiles(&mut self) {
        use_tails_of_all_requests(&mut self.comparisons, |name| {
            self.placements.iter().find(|side| side.name == name)?.latency_ns
        });
        for level in &mut self.levels {
            use_tails_of_all_requests(&mut level.comparisons, |name| {
                level.placements.iter().find(|side| side.name == name)?.latency_ns
            });
            for side in &mut level.placements {
                set(&mut side.latency_ns, median(&level.comparisons, &side.name, None));
            }
        }

        for side in &mut self.placements {
            let of_requests = median(&self.comparisons, &side.name, None);
            for operation in &mut side.operations {
                let is_all_requests = operation.duration_ns == side.latency_ns;
                let found = median(&self.comparisons, &side.name, Some(&operation.name))
                    .or_else(|| of_requests.filter(|_| is_all_requests));
                // An operation of one step is its request.
                if operation.latency_ns == operation.duration_ns {
                    set(&mut operation.latency_ns, found);
                }
                set(&mut operation.duration_ns, found);
            }
            set(&mut side.latency_ns, of_requests);
        }
    }
}

/// A comparison has only the complete rounds, but a side also has the requests of a round that was stopped.
fn use_tails_of_all_requests(comparisons: &mut [Comparison], latency: impl Fn(&str) -> Option<Latency>) {
    for comparison in comparisons {
        let Some((base, other)) = latency(&comparison.base).zip(latency(&comparison.other)) else {
            continue;
        };

        for metric in &mut comparison.differences {
            if metric.is_tail() && metric.difference.is_none() {
                let tail = |of: Latency| if metric.quantity == "p90" { of.p90 } else { of.p99 };
                let values = (tail(base) as f64, tail(other) as f64);
                (metric.base, metric.other) = values;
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
