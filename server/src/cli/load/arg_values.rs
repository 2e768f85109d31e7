//! Parses the values of arguments.

use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use cleave_common::text;
use cleave_config::CONFIG_BYTES_MAX;
use cleave_load::node::side::Side;
use cleave_load_generator::client::Target;
use cleave_protocol::InvalidInput;
use cleave_protocol::api::placement::Mode;
use cleave_protocol::file_kind::FileKind;

use crate::cli::input::{read_text, wrong_file};

/// Most requests per second.
const RATE_MAX: f64 = 1_000_000.0;
/// Longest time for which requests are sent. The clock has a limit too.
const TIME_MAX: Duration = Duration::from_secs(30 * 86_400);

pub(crate) fn url(text: &str) -> Result<String, String> {
    Target::check(text)
        .map(|()| text.to_owned())
        .map_err(|error| format!("{error:#}"))
}

pub(crate) fn rate(text: &str) -> Result<f64, String> {
    let text = text.strip_suffix("/s").unwrap_or(text);
    match text.parse::<f64>() {
        Ok(rate) if rate > 0.0 && rate <= RATE_MAX => Ok(rate),
        _ => Err(format!("must be a number above 0 and at most {RATE_MAX}")),
    }
}

/// Parses a time for which requests are sent.
pub(crate) fn time(text: &str) -> anyhow::Result<Duration> {
    let time = humantime::parse_duration(text)?;
    ensure!(
        time <= TIME_MAX,
        "must be at most {} days",
        TIME_MAX.as_secs() / 86_400
    );
    Ok(time)
}

/// Parses a time to measure, which is above 0.
pub(crate) fn measured_time(text: &str) -> anyhow::Result<Duration> {
    let time = time(text)?;
    ensure!(!time.is_zero(), "must be above 0");
    Ok(time)
}

/// Parses a placement with transport options, such as `apart+2ms`.
pub(super) fn side(text: &str) -> Result<Side, InvalidInput> {
    match text.split_once('+') {
        Some((base, suffix)) if !Path::new(text).exists() => base_side(base)?.with_suffix(suffix),
        _ => base_side(text),
    }
}

fn base_side(text: &str) -> Result<Side, InvalidInput> {
    match Mode::from_argument(text, Path::new(text).is_file()) {
        Some(mode) => Side::parse(mode.as_str(), &format!("mode = \"{mode}\"")),
        None => {
            side_of_file(text).map_err(|error| wrong_file(Path::new(text), FileKind::Config).unwrap_or(error))
        }
    }
}

fn side_of_file(path: &str) -> Result<Side, InvalidInput> {
    let toml = read_text(path, CONFIG_BYTES_MAX).map_err(|error| match error {
        text::Error::Read(error) => format!("neither `together` nor `apart`, nor a readable file: {error}"),
        error => error.to_string(),
    })?;
    let stem = Path::new(path)
        .file_stem()
        .and_then(|stem| stem.to_str())
        .unwrap_or(path);
    Side::parse(stem, &toml)
}
