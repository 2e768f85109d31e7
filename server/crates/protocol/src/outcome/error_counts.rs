//! `ErrorCounts`: the numbers of calls or requests that have ended with an error, by their [`Outcome`].

use std::fmt;
use std::iter::Sum;
use std::ops::AddAssign;

use serde::{Deserialize, Serialize};

use super::Outcome;
use crate::format::count;

/// Numbers of calls or requests that have ended with an error, by outcome.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ErrorCounts {
    /// They trapped, missed their deadline, lost their callee, or got a status of 500 or more from it.
    pub failed: u64,
    /// Nothing ran, because of a limit, a policy, or a handler that was not ready.
    pub refused: u64,
    /// Nothing ran, because an operator has stopped the handler.
    pub stopped: u64,
    /// Attempts that the policy of their edge has repeated.
    pub retried: u64,
}

impl ErrorCounts {
    /// The outcomes that are counted, in the order in which they are shown.
    pub const OUTCOMES: [Outcome; 4] = [
        Outcome::Failed,
        Outcome::Refused,
        Outcome::Stopped,
        Outcome::Retried,
    ];

    /// Returns the position of an outcome in [`Self::OUTCOMES`], or `None` if it has no error.
    pub fn index(outcome: Outcome) -> Option<usize> {
        match outcome {
            Outcome::Succeeded | Outcome::ReturnedError => None,
            // The message is dead, but its call has only failed.
            Outcome::Failed | Outcome::Dead => Some(0),
            Outcome::Refused => Some(1),
            Outcome::Stopped => Some(2),
            Outcome::Retried => Some(3),
        }
    }

    fn to_array(self) -> [u64; 4] {
        [self.failed, self.refused, self.stopped, self.retried]
    }

    pub fn total(self) -> u64 {
        self.to_array().into_iter().fold(0, u64::saturating_add)
    }

    /// Returns true without any error. It takes a reference for `skip_serializing_if`.
    pub fn is_empty(&self) -> bool {
        self.total() == 0
    }

    /// Applies an operation to the two numbers of each outcome.
    #[must_use]
    pub fn combine(self, other: Self, operation: fn(u64, u64) -> u64) -> Self {
        let (own, other) = (self.to_array(), other.to_array());
        Self::from(std::array::from_fn(|at| operation(own[at], other[at])))
    }

    /// Returns what the numbers have grown by.
    #[must_use]
    pub fn since(self, before: Self) -> Self {
        self.combine(before, u64::saturating_sub)
    }

    /// Returns the outcomes that have occurred, with their numbers.
    pub fn present(self) -> impl Iterator<Item = (Outcome, u64)> {
        let all = Self::OUTCOMES.into_iter().zip(self.to_array());
        all.filter(|(_, count)| *count > 0)
    }

    /// Divides the rate of all these errors among their outcomes.
    pub fn rates(self, all_per_s: f64) -> impl Iterator<Item = (Outcome, f64)> {
        let total = self.total() as f64;
        self.present()
            .map(move |(outcome, count)| (outcome, all_per_s * count as f64 / total))
    }

    /// Names the outcomes that have occurred: `failed or refused`.
    pub fn labels(self) -> String {
        Vec::from_iter(self.present().map(|(outcome, _)| outcome.label())).join(" or ")
    }
}

/// Takes the numbers in the order of [`ErrorCounts::OUTCOMES`].
impl From<[u64; 4]> for ErrorCounts {
    fn from([failed, refused, stopped, retried]: [u64; 4]) -> Self {
        Self {
            failed,
            refused,
            stopped,
            retried,
        }
    }
}

impl AddAssign for ErrorCounts {
    fn add_assign(&mut self, other: Self) {
        *self = self.combine(other, u64::saturating_add);
    }
}

impl Sum for ErrorCounts {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |sum, one| sum.combine(one, u64::saturating_add))
    }
}

/// Formats as `2 failed, 1 stopped`, or as `0 failed`.
impl fmt::Display for ErrorCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_empty() {
            return f.write_str("0 failed");
        }

        let parts = self
            .present()
            .map(|(outcome, number)| format!("{} {}", count(number), outcome.label()));
        f.write_str(&Vec::from_iter(parts).join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_outcome_has_the_field_of_its_name() {
        for outcome in ErrorCounts::OUTCOMES {
            let mut numbers = [0; 4];
            numbers[ErrorCounts::index(outcome).unwrap()] = 7;
            let counts = ErrorCounts::from(numbers);

            assert_eq!(serde_json::to_value(counts).unwrap()[outcome.as_str()], 7);
            assert_eq!(Vec::from_iter(counts.present()), [(outcome, 7)]);
        }
    }

    #[test]
    fn texts_and_rates_name_only_what_has_occurred() {
        let counts = ErrorCounts::from([1, 0, 3, 0]);

        assert_eq!(counts.to_string(), "1 failed, 3 stopped");
        assert_eq!(counts.labels(), "failed or stopped");
        assert_eq!(
            Vec::from_iter(counts.rates(2.0)),
            [(Outcome::Failed, 0.5), (Outcome::Stopped, 1.5)]
        );
        assert_eq!(ErrorCounts::default().to_string(), "0 failed");
    }
}
