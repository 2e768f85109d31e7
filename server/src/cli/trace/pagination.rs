//! Lists of traces that are longer than one response, and parsing of times.

use std::time::Duration;

use cleave_common::clock::Clock;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::traces::{TracePage, TraceQuery};
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

use crate::cli::client::Client;
use crate::cli::error::Error;
use crate::cli::output::local_zone;

/// Maximum number of traces in one response.
pub(super) const PAGE_MAX: u32 = 500;

/// Returns the newest traces from as many responses as necessary.
pub(super) async fn list(client: &Client, mut query: TraceQuery, limit: u32) -> Result<TracePage, Error> {
    let mut all = TracePage::default();
    // The node reads spans for the callee of an edge, so a response can end early.
    let reads_all = limit > PAGE_MAX || query.edge.is_some();
    loop {
        let remaining = limit - all.items.len() as u32;
        query.limit = Some(remaining.min(PAGE_MAX));
        let page = client.fetch(&endpoints::TRACES.query(&query)).await?;
        all.items.extend(page.items);
        all.searched_to_unix_ns = page.searched_to_unix_ns;
        all.next = page.next;
        match &all.next {
            Some(next) if reads_all && (all.items.len() as u32) < limit => query.before = Some(next.clone()),
            _ => return Ok(all),
        }
    }
}

/// Parses an age such as `10m`, or a time in RFC 3339. Returns milliseconds since the Unix epoch.
pub(crate) fn parse_time(text: &str) -> Result<u64, String> {
    let ms = |time: Duration| u64::try_from(time.as_millis()).ok();
    let moment = match humantime::parse_duration(text) {
        Ok(past) => ms(past).and_then(|past| Clock::system().now_ms().checked_sub(past)),
        Err(_) => parse_moment(text, &local_zone()),
    };
    moment.ok_or_else(|| {
        "write an age, e.g. `10m`, or a time, e.g. `2026-11-22T09:30:00Z` or `2026-11-22T17:30:00+08:00`"
            .to_owned()
    })
}

/// Reads a time without an offset in `zone`.
fn parse_moment(text: &str, zone: &TimeZone) -> Option<u64> {
    let local = || zone.to_timestamp(text.parse::<DateTime>().ok()?).ok();
    let moment = text.parse::<Timestamp>().ok().or_else(local)?;
    u64::try_from(moment.as_millisecond()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_without_an_offset_is_local() {
        let shanghai = TimeZone::fixed(jiff::tz::offset(8));
        for text in [
            "2026-11-22T17:30:00",
            "2026-11-22 17:30:00.000",
            "2026-11-22T09:30:00Z",
        ] {
            assert_eq!(parse_moment(text, &shanghai), Some(1_795_339_800_000), "{text}");
        }
    }

    #[test]
    fn parses_age_or_date() {
        assert_eq!(parse_time("2026-11-22T09:30:00Z"), Ok(1_795_339_800_000));
        assert_eq!(parse_time("2026-11-22T17:30:00.000+08:00"), Ok(1_795_339_800_000));
        assert_eq!(parse_time("1970-01-01 00:00:01"), Ok(1_000));
        let now = parse_time("0s").unwrap();
        let ago = parse_time("10m").unwrap();
        assert!(
            (600_000..660_000).contains(&(now - ago + 1_000)),
            "{ago} of {now}"
        );
        for bad in ["", "yesterday", "1969-12-31T00:00:00Z", "99999999999y"] {
            assert!(parse_time(bad).is_err(), "{bad:?}");
        }
    }
}
