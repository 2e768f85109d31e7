//! Checks of what users give to participants.

use std::ops::RangeInclusive;

use crate::Fault;

/// Length of a value in bytes.
pub const VALUE_BYTES: RangeInclusive<usize> = 1..=100;

/// Refuses a number outside of its limits. `what` names the things that it counts.
pub fn check_count(count: usize, what: &str, limits: RangeInclusive<usize>) -> Result<(), Fault> {
    if limits.contains(&count) {
        return Ok(());
    }
    let (min, max) = limits.into_inner();
    Err(Fault::Invalid(format!("{count} {what}; choose {min} to {max}")))
}
