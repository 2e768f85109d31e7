//! Student's t distribution, for whole degrees of freedom, and the sum of independent errors. Pure.

/// With more degrees of freedom, the distribution is almost the normal one.
pub const FREEDOM_MAX: usize = 200;

/// Half the width of an interval, in standard errors.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct HalfWidths {
    /// If the standard error was estimated from the rounds.
    pub estimated: f64,
    /// If the standard error is known.
    pub known: f64,
}

impl HalfWidths {
    /// Returns the widths of an interval that is wrong with probability `error`. `rounds` is at least 2.
    pub fn new(error: f64, rounds: usize) -> Self {
        let p = 1.0 - error / 2.0;
        Self {
            estimated: quantile(p, rounds - 1),
            known: quantile(p, FREEDOM_MAX),
        }
    }
}

/// Returns the standard error of a sum of two independent errors. `f64::hypot` would need glibc 2.35.
pub fn combine_errors(a: f64, b: f64) -> f64 {
    (a * a + b * b).sqrt()
}

/// Returns the value below which a share `p` of the distribution lies. `p` is at least 0.5.
pub fn quantile(p: f64, freedom: usize) -> f64 {
    let freedom = freedom.min(FREEDOM_MAX);
    let (mut low, mut high) = (0.0, 1e4);
    for _ in 0..60 {
        let middle = f64::midpoint(low, high);
        if share_below(middle, freedom) < p {
            low = middle;
        } else {
            high = middle;
        }
    }
    low
}

fn share_below(t: f64, freedom: usize) -> f64 {
    let angle = t.atan2((freedom as f64).sqrt());
    let (sine, cosine) = angle.sin_cos();
    let is_odd = freedom % 2 == 1;
    // The closed form is a finite series in the cosine.
    let first = if is_odd { cosine } else { 1.0 };
    let (mut term, mut sum) = (first, first);
    for k in (if is_odd { 3 } else { 2 }..freedom).step_by(2) {
        term *= cosine * cosine * (k - 1) as f64 / k as f64;
        sum += term;
    }
    match (is_odd, freedom) {
        (true, 1) => 0.5 + angle / std::f64::consts::PI,
        (true, _) => 0.5 + (angle + sine * sum) / std::f64::consts::PI,
        (false, _) => 0.5 + sine * sum / 2.0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_match_published_tables() {
        for (p, freedom, expected) in [
            (0.975, 1, 12.706),
            (0.975, 2, 4.303),
            (0.975, 5, 2.571),
            (0.975, 30, 2.042),
            (1.0 - 0.05 / 24.0, 5, 4.983),
            (1.0 - 0.05 / 24.0, 11, 3.600),
        ] {
            let found = quantile(p, freedom);
            assert!((found - expected).abs() < 0.002, "{p} {freedom}: {found}");
        }
    }
}
