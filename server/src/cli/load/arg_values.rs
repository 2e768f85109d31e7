//! Parses the values that only the command line has: URLs, and placements that can name a file.

use std::path::Path;

use cleave_common::text;
use cleave_config::CONFIG_BYTES_MAX;
use cleave_load::node::side::Side;
use cleave_load_generator::client::Target;
use cleave_protocol::InvalidInput;
use cleave_protocol::api::placement::Mode;
use cleave_protocol::file_kind::FileKind;

use crate::cli::input::{read_text, wrong_file};

pub(crate) fn url(text: &str) -> Result<String, String> {
    Target::check(text)
        .map(|()| text.to_owned())
        .map_err(|error| format!("{error:#}"))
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
