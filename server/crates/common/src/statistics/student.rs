//! Student's t distribution, for whole degrees of freedom. Pure.

/// With more degrees of freedom, the distribution is almost the normal one.
pub(super) const FREEDOM_MAX: usize = 200;

/// Returns the value below which a share `p` of the distribution lies. `p` is at least 0.5.
pub fn quantile(p: f64, freedom: usize) -> f64 {
    let freedom = freedom.min(FREEDOM_MAX);
    let mut low = 0.0;
    let mut high = 1e4;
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
    let mut term = first;
    let mut sum = first;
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
