//! Conversions of numbers that stop at the largest value of their type. SQLite has only signed integers.

pub(crate) fn saturating_i64(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

pub(crate) fn saturating_u32(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

/// Converts a time of a request to the unit and the type of stored times.
pub(crate) fn ms_to_ns(ms: u64) -> i64 {
    saturating_i64(ms.saturating_mul(1_000_000))
}
