//! The stored form of an [`Outcome`], in blocks and in the rows of traces. The numbers never change.

use cleave_protocol::Outcome;

/// Returns the number of an outcome, which is never 0.
pub(super) fn to_number(outcome: Outcome) -> u8 {
    match outcome {
        Outcome::Succeeded => 1,
        Outcome::Retried => 2,
        Outcome::ReturnedError => 3,
        Outcome::Failed => 4,
        Outcome::Refused => 5,
        Outcome::Stopped => 6,
        Outcome::Dead => 7,
    }
}

/// Returns the outcome with this number. Earlier versions have stored none, and tell only of failures and returned
/// errors.
pub(super) fn from_stored(number: Option<u8>, has_failed: bool, has_returned_error: bool) -> Outcome {
    let mut known = Outcome::ALL.into_iter();
    match known.find(|outcome| Some(to_number(*outcome)) == number) {
        Some(outcome) => outcome,
        None if has_failed => Outcome::Failed,
        None if has_returned_error => Outcome::ReturnedError,
        None => Outcome::Succeeded,
    }
}
