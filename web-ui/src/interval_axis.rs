//! `IntervalAxis`: the scale on which the confidence intervals of a running comparison are drawn.
//!
//! It has 0 and every interval so far, and never shrinks. So an interval that narrows also looks narrower.

/// A range of added times, in ns.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct IntervalAxis {
    low: i64,
    high: i64,
}

impl IntervalAxis {
    /// Returns the axis that also has this interval.
    #[must_use]
    pub fn including(self, (low, high): (i64, i64)) -> Self {
        Self {
            low: self.low.min(low),
            high: self.high.max(high),
        }
    }

    /// Returns the distance of a time from the left end, in percent of the axis.
    pub fn percent(self, ns: i64) -> f64 {
        100.0 * ns.abs_diff(self.low) as f64 / self.high.abs_diff(self.low).max(1) as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn axis_has_zero_and_keeps_its_widest_interval() {
        let positive = IntervalAxis::default().including((100, 400));
        assert_eq!([0, 100, 400].map(|ns| positive.percent(ns)), [0.0, 25.0, 100.0]);

        let narrowed = positive.including((-400, 300)).including((100, 200));
        assert_eq!([0, 100, 200].map(|ns| narrowed.percent(ns)), [50.0, 62.5, 75.0]);
    }
}
