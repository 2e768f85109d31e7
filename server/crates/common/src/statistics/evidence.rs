//! `Evidence`: what the observations say about a difference of two times, and its interval at any risk. Pure.

use super::Estimate;

/// The scale on which the error of a difference is about symmetric.
#[derive(Debug, Clone, Copy)]
pub(super) enum Scale {
    /// For times that have no ratio, because one is 0.
    Linear,
    /// The logarithm of the ratio that the difference would give with the shorter time. Small differences are almost
    /// linear on it. Among large ones, a round that is far slower than the other slow ones is no evidence against them.
    Logarithmic { shorter: f64 },
}

impl Scale {
    pub(super) fn for_shorter_time(shorter: f64) -> Self {
        if shorter > 0.0 { Self::Logarithmic { shorter } } else { Self::Linear }
    }

    pub(super) fn apply(self, difference: f64) -> f64 {
        match self {
            Self::Linear => difference,
            Self::Logarithmic { shorter } => (difference.abs() / shorter).ln_1p().copysign(difference),
        }
    }

    fn invert(self, value: f64) -> f64 {
        match self {
            Self::Linear => value,
            Self::Logarithmic { shorter } => (value.abs().exp_m1() * shorter).copysign(value),
        }
    }
}

/// What the observations say about a difference.
#[derive(Debug, Clone)]
pub(super) struct Evidence {
    pub(super) scale: Scale,
    /// Other − base, on the scale.
    pub(super) difference: Estimate,
    /// Logarithm of other ÷ base.
    pub(super) log_ratio: Estimate,
    /// The difference in each round, in ascending order. Empty if single rounds have none.
    pub(super) rounds: Vec<f64>,
}

impl Evidence {
    /// Returns the ends of an interval around the measured difference that is wrong with probability `risk`.
    pub(super) fn interval(&self, measured: f64, risk: f64) -> (f64, f64) {
        let centre = self.scale.apply(measured);
        let half = self.difference.half_width(risk);
        // Rounding must not move an end past the measured value.
        let low = self.scale.invert(centre - half).min(measured);
        let high = self.scale.invert(centre + half).max(measured);

        // Rounds that agree on the slower side, but not on the amount, are far from a normal distribution. Their range
        // is the interval of the sign test, which assumes none.
        let risk_of_range = 2.0 * 0.5f64.powi(self.rounds.len() as i32);
        match self.rounds[..] {
            [least, .., most] if low * high <= 0.0 && least * most > 0.0 && risk_of_range <= risk => {
                (least, most)
            }
            _ => (low, high),
        }
    }
}
