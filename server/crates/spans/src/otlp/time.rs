//! Parses timestamps of other programs: RFC 3339 with any offset.

use std::time::UNIX_EPOCH;

/// Parses an RFC 3339 timestamp, such as `2026-12-17T18:00:00.5Z` or with `+02:00` in place of the `Z`. Returns ns
/// since the Unix epoch.
///
/// A space is accepted as the plus sign, because an unescaped `+` in a URL is decoded as a space.
pub fn parse_rfc3339(text: &str) -> Option<u64> {
    let text = text.trim_start();
    let behind = text.len().checked_sub("+00:00".len())?;
    let offset = text
        .split_at_checked(behind)
        .and_then(|(local, offset)| Some((local, parse_utc_offset(offset)?)));
    let (utc, offset_s) = match offset {
        Some((local, offset_s)) => (format!("{local}Z"), offset_s),
        None => (text.to_ascii_uppercase(), 0),
    };
    let local = humantime::parse_rfc3339(&utc.replace('t', "T")).ok()?;
    let ns = i128::try_from(local.duration_since(UNIX_EPOCH).ok()?.as_nanos()).ok()?;
    u64::try_from(ns - i128::from(offset_s) * 1_000_000_000).ok()
}

/// Parses an offset from UTC. Returns seconds, positive east of Greenwich.
fn parse_utc_offset(text: &str) -> Option<i64> {
    let (sign, hours, minutes) = match text.as_bytes() {
        [sign @ (b'+' | b'-' | b' '), h, hh, b':', m, mm] => (*sign, [*h, *hh], [*m, *mm]),
        _ => return None,
    };
    let number = |digits: [u8; 2]| -> Option<i64> {
        let [tens, ones] = digits.map(|digit| digit.checked_sub(b'0').filter(|digit| *digit < 10));
        Some(i64::from(tens?) * 10 + i64::from(ones?))
    };
    let hours = number(hours)?;
    let minutes = number(minutes)?;
    let seconds = (hours < 24 && minutes < 60).then_some(hours * 3_600 + minutes * 60)?;
    Some(if sign == b'-' { -seconds } else { seconds })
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
