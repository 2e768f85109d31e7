//! Reads the times in the arguments of all commands, in the form and the zone in which `output::time` prints them.

use cleave_common::clock::Clock;
use cleave_protocol::{InvalidInput, invalid};
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::fmt::temporal::Pieces;
use jiff::tz::{AmbiguousOffset, TimeZone};

use super::output::local_zone;

/// Parses an age such as `10m`, or a time in RFC 3339. Returns milliseconds since the Unix epoch.
pub(super) fn parse_time(text: &str) -> Result<u64, InvalidInput> {
    let Ok(age) = humantime::parse_duration(text) else {
        return parse_moment(text, &local_zone());
    };
    let age_ms = u64::try_from(age.as_millis()).ok();
    let moment = age_ms.and_then(|age_ms| Clock::system().now_ms().checked_sub(age_ms));
    moment.ok_or_else(unknown_form)
}

/// Reads a time without an offset in the zone that it names, such as `[Asia/Tokyo]`, or else in `zone`.
fn parse_moment(text: &str, zone: &TimeZone) -> Result<u64, InvalidInput> {
    let moment = text.parse::<Timestamp>().or_else(|_| {
        let local = text.parse::<DateTime>().map_err(|_| unknown_form())?;
        let named = Pieces::parse(text)
            .and_then(|pieces| pieces.to_time_zone())
            .map_err(|_| {
                invalid!("its time zone is not known; correct it, or write an offset such as `+08:00`")
            })?;
        let zone = named.as_ref().unwrap_or(zone);
        // A machine without any setting is in UTC.
        if zone.is_unknown() && std::env::var_os("TZ").is_some() {
            return Err(invalid!(
                "TZ names no known time zone; correct it, or add an offset such as `+08:00`"
            ));
        }
        match zone.to_ambiguous_timestamp(local).offset() {
            AmbiguousOffset::Unambiguous { offset } => offset.to_timestamp(local).map_err(|_| unknown_form()),
            AmbiguousOffset::Fold { before, after } | AmbiguousOffset::Gap { before, after } => {
                Err(invalid!(
                    "the clock changes at that time; add its offset: `{local}{before}` or `{local}{after}`"
                ))
            }
        }
    })?;
    u64::try_from(moment.as_millisecond()).map_err(|_| unknown_form())
}

fn unknown_form() -> InvalidInput {
    invalid!(
        "write an age, e.g. `10m`, or a time, e.g. `2026-11-22T09:30:00Z` or `2026-11-22T17:30:00+08:00`"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_without_an_offset_or_a_zone_is_local() {
        let shanghai = TimeZone::fixed(jiff::tz::offset(8));
        for text in [
            "2026-11-22T17:30:00",
            "2026-11-22 17:30:00.000",
            "2026-11-22T09:30:00Z",
            "2026-11-22T18:30:00[Asia/Tokyo]",
            "2026-11-22T18:30:00+09:00[Asia/Tokyo]",
        ] {
            assert_eq!(
                parse_moment(text, &shanghai).ok(),
                Some(1_795_339_800_000),
                "{text}"
            );
        }
    }

    #[test]
    fn time_at_a_change_of_the_clock_needs_an_offset() {
        let berlin = TimeZone::get("Europe/Berlin").unwrap();
        for text in ["2026-03-29 02:30", "2026-10-25 02:30"] {
            let error = parse_moment(text, &berlin).unwrap_err().reason;
            let offered = error.split('`').skip(1).step_by(2);
            let moments = Vec::from_iter(offered.map(|time| parse_moment(time, &berlin).unwrap()));
            assert_eq!(moments[0].abs_diff(moments[1]), 3_600_000, "{error}");
        }
    }

    #[test]
    fn parses_age_or_date() {
        assert_eq!(
            parse_time("2026-11-22T17:30:00.000+08:00").ok(),
            Some(1_795_339_800_000)
        );
        assert_eq!(parse_time("1970-01-01 00:00:01").ok(), Some(1_000));
        let now = parse_time("0s").unwrap();
        let ago = parse_time("10m").unwrap();
        assert!(
            (600_000..660_000).contains(&(now - ago + 1_000)),
            "{ago} of {now}"
        );
        for bad in [
            "",
            "yesterday",
            "1969-12-31T00:00:00Z",
            "99999999999y",
            "2026-11-22T18:30[Asia/Nowhere]",
        ] {
            assert!(parse_time(bad).is_err(), "{bad:?}");
        }
    }
}
