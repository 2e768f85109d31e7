//! `Curve`: how a rumour spreads in a group, measured and in theory. It has no UI code.

/// Number of sections of a theoretical curve.
const SECTIONS: u32 = 30;

/// A curve of a chart. The points have the time, and the share of the group that knows the rumour, from 0 to 1.
#[derive(Debug, Clone, PartialEq)]
pub struct Curve {
    pub label: String,
    pub measured: Vec<(f64, f64)>,
    pub expected: Vec<(f64, f64)>,
}

impl Curve {
    /// Creates the curve of a rumour that reached the members of a group at these times, in ascending order. In theory,
    /// each member that knows it reaches `rate` members per unit of time, some of which know it already.
    ///
    /// The share of those who know then follows a logistic curve. It begins when a tenth of the group knows it:
    /// before, chance decides.
    pub fn new(label: String, arrivals: &[f64], size: usize, rate: f64) -> Self {
        let share = |count: usize| count as f64 / size as f64;
        let measured = arrivals.iter().zip(1..);
        Self {
            label,
            measured: measured.map(|(time, count)| (*time, share(count))).collect(),
            expected: expected(arrivals, size, rate),
        }
    }

    /// Returns the end of the curve: the time of its last point.
    pub fn end(&self) -> f64 {
        let last = [&self.measured, &self.expected].map(|points| points.last().map_or(0.0, |point| point.0));
        last[0].max(last[1])
    }
}

fn expected(arrivals: &[f64], size: usize, rate: f64) -> Vec<(f64, f64)> {
    let Some(start) = arrivals.get(size.div_ceil(10).saturating_sub(1)) else {
        return Vec::new();
    };
    // Several members can hear it at the same time.
    let known = arrivals.iter().filter(|time| *time <= start).count();
    if known >= size || rate <= 0.0 {
        return Vec::new();
    }
    let odds = known as f64 / (size - known) as f64;
    // The theory never reaches everybody, so the curve ends when half a member is missing.
    let duration = ((2 * size - 1) as f64 / odds).ln() / rate;
    let point = |section: u32| {
        let after = duration * f64::from(section) / f64::from(SECTIONS);
        let odds = odds * (rate * after).exp();
        (start + after, odds / (1.0 + odds))
    };
    (0..=SECTIONS).map(point).collect()
}

/// Returns the points of an SVG polyline in a box of the given size. `end` is the time at its right edge.
pub fn polyline(points: &[(f64, f64)], end: f64, (width, height): (f64, f64)) -> String {
    let point = |(time, share): &(f64, f64)| {
        let x = time / end.max(f64::MIN_POSITIVE) * width;
        format!("{x:.1},{:.1}", height - share * height)
    };
    points.iter().map(point).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn theory_begins_with_a_tenth_and_ends_with_everybody() {
        let arrivals = [0.0, 1.0, 2.0, 2.0, 3.0];
        let curve = Curve::new("one".to_owned(), &arrivals, 20, 1.0);
        assert_eq!(curve.measured.last(), Some(&(3.0, 0.25)));
        let first = curve.expected[0];
        let last = *curve.expected.last().unwrap();
        assert!(first.0 == 1.0 && (first.1 - 0.1).abs() < 1e-9, "{first:?}");
        assert!((last.1 - 0.975).abs() < 1e-9, "{last:?}");
        assert_eq!(curve.end(), last.0);
        let half = curve.expected.iter().find(|point| point.1 >= 0.5).unwrap();
        assert!((half.0 - 1.0 - 9.0_f64.ln()).abs() < 0.3, "{half:?}");
    }

    #[test]
    fn unknown_rumour_has_no_theory() {
        let curve = Curve::new(String::new(), &[0.0], 50, 1.0);
        assert_eq!((curve.expected.len(), curve.end()), (0, 0.0));
        assert!(Curve::new(String::new(), &[0.0, 0.0], 2, 1.0).expected.is_empty());
    }

    #[test]
    fn polyline_fills_its_box() {
        assert_eq!(
            polyline(&[(0.0, 0.0), (2.0, 1.0)], 4.0, (100.0, 10.0)),
            "0.0,10.0 50.0,0.0"
        );
    }
}
