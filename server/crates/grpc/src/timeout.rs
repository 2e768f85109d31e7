//! The header `grpc-timeout`: at most eight digits and a unit.

use std::time::Duration;

use http::{HeaderName, HeaderValue};

/// Name of the header.
pub const HEADER: HeaderName = HeaderName::from_static("grpc-timeout");

const AMOUNT_MAX: u32 = 99_999_999;
const UNITS: [(u8, Duration); 6] = [
    (b'n', Duration::from_nanos(1)),
    (b'u', Duration::from_micros(1)),
    (b'm', Duration::from_millis(1)),
    (b'S', Duration::from_secs(1)),
    (b'M', Duration::from_secs(60)),
    (b'H', Duration::from_secs(60 * 60)),
];

/// Returns the timeout, or `None` if the value is malformed.
pub fn parse(value: &HeaderValue) -> Option<Duration> {
    let (letter, digits) = value.as_bytes().split_last()?;
    let (_, unit) = UNITS.iter().find(|(known, _)| known == letter)?;
    let digits = str::from_utf8(digits)
        .ok()
        .filter(|digits| !digits.starts_with('+'))?;
    // Some clients write a ninth digit when they round up.
    digits.parse().ok().map(|amount: u32| *unit * amount)
}

/// Formats a timeout in the smallest unit that can hold it. It rounds up, so that the caller's own deadline ends first.
pub fn format(timeout: Duration) -> HeaderValue {
    let amounts = UNITS.map(|(letter, unit)| (timeout.as_nanos().div_ceil(unit.as_nanos()), letter));
    let fitting = amounts
        .into_iter()
        .find(|(amount, _)| *amount <= AMOUNT_MAX.into());
    let (amount, letter) = fitting.unwrap_or_else(|| (AMOUNT_MAX.into(), b'H'));
    HeaderValue::try_from(format!("{amount}{}", char::from(letter))).expect("digits and a letter")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_have_digits_and_a_unit() {
        let parsed = |text| parse(&HeaderValue::from_static(text));
        assert_eq!(parsed("250m"), Some(Duration::from_millis(250)));
        assert_eq!(parsed("99999999H"), Some(Duration::from_secs(99_999_999 * 3_600)));
        for malformed in ["", "S", "5", "5s", "+5S", "-5S", "1.5S", "99999999999S"] {
            assert_eq!(parsed(malformed), None, "{malformed}");
        }
        assert_eq!(format(Duration::from_millis(50)), "50000000n");
        assert_eq!(format(Duration::from_nanos(5_000_000_001)), "5000001u");
        assert_eq!(format(Duration::MAX), "99999999H");
    }
}
