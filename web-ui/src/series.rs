//! Series of live values with a fixed length, and its line chart. The module has no UI code.

/// Maximum number of values: two minutes with one value per second.
pub const LENGTH_MAX: usize = 120;

/// Latest values, oldest first.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Series(Vec<f64>);

impl Series {
    /// Creates a series from older values.
    pub fn new(values: &[f64]) -> Self {
        let mut series = Self::default();
        for value in values {
            series.push(*value);
        }
        series
    }

    /// Appends a value and removes the oldest one if the series is full.
    pub fn push(&mut self, value: f64) {
        if self.0.len() == LENGTH_MAX {
            self.0.remove(0);
        }
        self.0.push(if value.is_finite() { value.max(0.0) } else { 0.0 });
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the largest value, but at least `least`.
    pub fn top(&self, least: f64) -> f64 {
        self.0.iter().copied().fold(least, f64::max)
    }

    /// Returns the points of an SVG polyline in a box of the given size. `top` is the value at its upper edge.
    pub fn points(&self, (width, height): (f64, f64), top: f64) -> String {
        let step = width / (LENGTH_MAX - 1) as f64;
        let first = width - step * self.0.len().saturating_sub(1) as f64;
        let point = |(index, value): (usize, &f64)| {
            let x = first + step * index as f64;
            let share = (value / top.max(f64::MIN_POSITIVE)).min(1.0);
            format!("{x:.1},{:.1}", height - share * height)
        };
        let points: Vec<String> = self.0.iter().enumerate().map(point).collect();
        points.join(" ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_newest_values() {
        let mut series = Series::default();
        assert_eq!(series.points((119.0, 10.0), 1.0), "");
        series = Series::new(&[0.0, 0.5]);
        series.push(9.0);
        assert_eq!(
            series.points((119.0, 10.0), 1.0),
            "117.0,10.0 118.0,5.0 119.0,0.0"
        );
        for value in 0..500 {
            series.push(f64::from(value));
        }
        assert_eq!(series.len(), LENGTH_MAX);
        assert_eq!(series.top(0.0), 499.0);
        assert!(series.points((119.0, 10.0), 499.0).starts_with("0.0,"));
    }

    #[test]
    fn treats_nan_and_negatives_as_zero() {
        let mut series = Series::default();
        series.push(f64::NAN);
        series.push(-1.0);
        assert_eq!(series.top(2.0), 2.0);
        assert_eq!(series.points((119.0, 10.0), 0.0), "118.0,10.0 119.0,10.0");
        assert!(!series.is_empty());
    }
}
