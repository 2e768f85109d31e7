//! Parses the values of an experiment. The command line and the API write them in the same way.

use std::time::Duration;

use cleave_protocol::api::placement::REPLICAS_MAX;
use cleave_protocol::{HandlerName, InvalidInput, invalid};
use cleave_report::format::parse_percent;

/// Most requests per second.
const RATE_MAX: f64 = 1_000_000.0;
/// Longest time for which requests are sent. The clock has a limit too.
pub(super) const TIME_MAX: Duration = Duration::from_secs(30 * 86_400);
/// Largest peak, as a multiple of the usual load.
const FACTOR_MAX: f64 = 1_000.0;

pub(super) fn is_rate(per_s: f64) -> bool {
    per_s > 0.0 && per_s <= RATE_MAX
}

pub(super) fn is_factor(factor: f64) -> bool {
    factor > 1.0 && factor <= FACTOR_MAX
}

/// Parses requests per second, such as `100` or `100/s`.
pub fn rate(text: &str) -> Result<f64, InvalidInput> {
    let number = text.strip_suffix("/s").unwrap_or(text).parse().ok();
    number
        .filter(|rate| is_rate(*rate))
        .ok_or_else(|| invalid!("must be a number above 0 and at most {RATE_MAX}"))
}

/// Parses a time for which requests are sent.
pub fn time(text: &str) -> Result<Duration, InvalidInput> {
    let time = humantime::parse_duration(text).map_err(|error| error.to_string())?;
    if time > TIME_MAX {
        return Err(invalid!("must be at most {} days", TIME_MAX.as_secs() / 86_400));
    }
    Ok(time)
}

/// Parses a time to measure, which is above 0.
pub fn measured_time(text: &str) -> Result<Duration, InvalidInput> {
    let time = time(text)?;
    if time.is_zero() {
        return Err(invalid!("must be above 0"));
    }
    Ok(time)
}

/// Parses the height of a peak.
pub fn factor(text: &str) -> Result<f64, InvalidInput> {
    let number = text.parse().ok();
    number
        .filter(|factor| is_factor(*factor))
        .ok_or_else(|| invalid!("must be a number above 1 and at most {FACTOR_MAX}"))
}

/// Parses a percentage as a share.
pub fn tolerance(text: &str) -> Result<f64, InvalidInput> {
    parse_percent(text)
        .filter(|share| (0.0..=10.0).contains(share))
        .ok_or_else(|| invalid!("must be a percentage from 0% to 1000%, such as `5%`"))
}

/// Parses `HANDLER=N`.
pub fn replicas(text: &str) -> Result<(HandlerName, u32), InvalidInput> {
    let (name, count) = text.split_once('=').ok_or("write HANDLER=N, e.g. catalog=2")?;
    let name = HandlerName::parse(name).map_err(|error| error.to_string())?;
    let count = count
        .parse()
        .ok()
        .filter(|count| (1..=REPLICAS_MAX).contains(count))
        .ok_or_else(|| invalid!("a handler has 1 to {REPLICAS_MAX} replicas"))?;
    Ok((name, count))
}
