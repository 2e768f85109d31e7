//! Parses timestamps of other programs: RFC 3339 with any offset.

use jiff::Timestamp;

/// Parses an RFC 3339 timestamp, such as `2026-12-17T18:00:00.5Z` or with `+02:00` in place of the `Z`. Returns ns
/// since the Unix epoch.
///
/// A space is accepted as the plus sign, because an unescaped `+` in a URL is decoded as a space.
pub fn parse_rfc3339(text: &str) -> Option<u64> {
    let time: Timestamp = text.trim_start().replace(' ', "+").parse().ok()?;
    time.as_nanosecond().try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_utc_offset_is_parsed() {
        let ten = 1_797_501_600_000_000_000;
        for (text, expected) in [
            ("2026-12-17T10:00:00Z", Some(ten)),
            ("2026-12-17t10:00:00z", Some(ten)),
            ("2026-12-17T12:00:00+02:00", Some(ten)),
            ("2026-12-17T12:00:00 02:00", Some(ten)),
            ("2026-12-17T04:30:00.000000001-05:30", Some(ten + 1)),
            ("2026-12-17T10:00:00.123456+00:00", Some(ten + 123_456_000)),
            ("2026-12-17T10:00:00", None),
            ("2026-12-17T10:00:00+2:00", None),
            ("2026-12-17T10:00:00+99:00", None),
            ("now", None),
            ("", None),
        ] {
            assert_eq!(parse_rfc3339(text), expected, "{text}");
        }
    }
}
