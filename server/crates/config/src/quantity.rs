//! Readers for durations, sizes and rates: `10s`, `1m 30s`, `64MiB`, `100/s`.
//!
//! A number without a unit is an error, and so is a value outside the range of its key.

use std::ops::RangeInclusive;
use std::time::Duration;

use cleave_common::toml_document::values::{Reader, text};
use cleave_protocol::limits::format_size;
use cleave_protocol::{InvalidInput, invalid};
use cleave_queue_engines::RatePerSecond;

/// Units of size with their bytes. `B` is last, because the other names end with it.
const UNITS: [(&str, u64); 8] = [
    ("KiB", 1 << 10),
    ("MiB", 1 << 20),
    ("GiB", 1 << 30),
    ("TiB", 1 << 40),
    ("kB", 1_000),
    ("MB", 1_000_000),
    ("GB", 1_000_000_000),
    ("B", 1),
];

/// Returns a reader for durations within a range.
pub(super) fn duration(range: RangeInclusive<Duration>) -> impl Reader<Duration> {
    text(move |text| duration_within(text, &range))
}

/// Like [`duration`], with the range and the result in milliseconds.
pub(super) fn milliseconds(range: RangeInclusive<u64>) -> impl Reader<u64> {
    let read = duration(Duration::from_millis(*range.start())..=Duration::from_millis(*range.end()));
    move |value| Ok(read(value)?.as_millis() as u64)
}

/// Returns a reader for sizes in bytes within a range.
pub(super) fn bytes(range: RangeInclusive<u64>) -> impl Reader<u64> {
    text(move |text| bytes_within(text, &range))
}

pub(super) fn duration_within(
    text: &str,
    range: &RangeInclusive<Duration>,
) -> Result<Duration, InvalidInput> {
    let duration = humantime::parse_duration(text)
        .map_err(|_| "not a duration; write a number and its unit, e.g. `10s` or `500ms`")?;
    within(duration, range, format_duration)
}

pub(super) fn bytes_within(text: &str, range: &RangeInclusive<u64>) -> Result<u64, InvalidInput> {
    let bytes =
        parse_bytes(text).ok_or("not a size; write a whole number and its unit, e.g. `64MiB` or `1GiB`")?;
    within(bytes, range, format_size)
}

fn within<T: Copy + Ord>(
    value: T,
    range: &RangeInclusive<T>,
    show: fn(T) -> String,
) -> Result<T, InvalidInput> {
    if range.contains(&value) {
        Ok(value)
    } else {
        Err(invalid!(
            "out of range; write {} to {}",
            show(*range.start()),
            show(*range.end())
        ))
    }
}

/// Formats a duration of whole days in days. `humantime` would write a year as months, days, hours and minutes.
fn format_duration(duration: Duration) -> String {
    const DAY_S: u64 = 24 * 3_600;
    match duration.as_secs() {
        seconds if seconds > DAY_S && seconds.is_multiple_of(DAY_S) => format!("{}days", seconds / DAY_S),
        _ => humantime::format_duration(duration).to_string(),
    }
}

fn parse_bytes(text: &str) -> Option<u64> {
    let text = text.trim();
    let (number, unit) = UNITS
        .iter()
        .find_map(|(name, unit)| text.strip_suffix(name).map(|number| (number, unit)))?;
    let number = number.trim_end();
    // `parse` alone would accept a leading plus sign.
    if !number.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    number.parse::<u64>().ok()?.checked_mul(*unit)
}

/// Parses a number of events per second, minute or hour.
pub(super) fn rate(text: &str) -> Result<RatePerSecond, InvalidInput> {
    let parse = || {
        let (number, unit) = text.split_once('/')?;
        let seconds = match unit {
            "s" => 1.0,
            "min" => 60.0,
            "h" => 3_600.0,
            _ => return None,
        };
        let number: u32 = number.parse().ok()?;
        (number > 0).then(|| RatePerSecond(f64::from(number) / seconds))
    };
    parse().ok_or_else(|| invalid!("not a rate; write `100/s`, `30/min` or `10/h`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_sizes_without_unit() {
        for (text, bytes) in [
            ("0B", Some(0)),
            ("64MiB", Some(64 << 20)),
            ("64 MiB", Some(64 << 20)),
            ("1GiB", Some(1 << 30)),
            ("2kB", Some(2_000)),
            ("3MB", Some(3_000_000)),
            ("64", None),
            ("MiB", None),
            ("1.5MiB", None),
            ("-1B", None),
            ("+1B", None),
            ("64mib", None),
            ("99999999999GiB", None),
        ] {
            assert_eq!(parse_bytes(text), bytes, "{text}");
        }
    }

    #[test]
    fn sizes_print_as_they_parse() {
        for text in ["1B", "1023B", "1KiB", "64MiB", "4GiB", "1TiB"] {
            assert_eq!(format_size(parse_bytes(text).unwrap()), text);
        }
    }

    #[test]
    fn parses_rates_with_their_unit() {
        assert_eq!(rate("100/s"), Ok(RatePerSecond(100.0)));
        assert_eq!(rate("30/min"), Ok(RatePerSecond(0.5)));
        assert_eq!(rate("9/h"), Ok(RatePerSecond(0.0025)));
        for wrong in ["100", "0/s", "-1/s", "1.5/s", "1/day", "/s"] {
            assert!(rate(wrong).unwrap_err().reason.contains("`30/min`"), "{wrong}");
        }
    }

    #[test]
    fn validates_duration_unit_and_range() {
        let parse = |text| duration_within(text, &(Duration::from_millis(1)..=Duration::from_secs(3_600)));
        assert_eq!(parse("10s"), Ok(Duration::from_secs(10)));
        assert_eq!(parse("1m 30s"), Ok(Duration::from_secs(90)));
        assert!(parse("10").unwrap_err().reason.starts_with("not a duration"));
        assert!(parse("-1s").unwrap_err().reason.starts_with("not a duration"));
        assert_eq!(parse("0s").unwrap_err(), "out of range; write 1ms to 1h".into());
        assert_eq!(parse("2h").unwrap_err(), "out of range; write 1ms to 1h".into());
        let parse = |text| {
            duration_within(
                text,
                &(Duration::from_secs(60)..=Duration::from_secs(365 * 86_400)),
            )
        };
        assert_eq!(
            parse("2years").unwrap_err(),
            "out of range; write 1m to 365days".into()
        );
    }
}
