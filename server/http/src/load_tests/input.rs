//! Checks a request and writes the files that `cleave load` reads.

use std::fs;
use std::path::Path;

use cleave_core::atomic_file;
use protocol::api::load_tests::{
    DURATION_MAX_S, LoadTestRequest, NAME_BYTES_MAX, PLACEMENTS_MAX, RATE_MAX, SCENARIO_FILE,
};

use super::Error;

/// Checks a request, and writes its placements into `folder`.
pub(super) fn prepare(request: &LoadTestRequest, folder: &Path) -> Result<(), Error> {
    check(request)?;
    // Data directories of earlier versions can have a scenario with passwords. Usually there is none.
    let _ = fs::remove_file(folder.join(SCENARIO_FILE));
    for (name, text) in request.files() {
        let file = folder.join(name);
        fs::create_dir_all(folder)
            .and_then(|()| atomic_file::write_private(&file, text.as_bytes()))
            .map_err(|error| Error::Io(format!("cannot write `{}`: {error}", file.display())))?;
    }
    Ok(())
}

fn check(request: &LoadTestRequest) -> Result<(), Error> {
    let invalid = |text: String| Err(Error::Invalid(text));
    if let Some(rate) = request.rate_per_s
        && !(rate > 0.0 && rate <= RATE_MAX)
    {
        return invalid(format!("`rate_per_s` must be above 0 and at most {RATE_MAX}"));
    }
    if let Some(seconds) = request.duration_s
        && !(1..=DURATION_MAX_S).contains(&seconds)
    {
        return invalid(format!("`duration_s` must be from 1 to {DURATION_MAX_S}"));
    }
    if request.compare.len() == 1 || request.compare.len() > PLACEMENTS_MAX {
        return invalid(format!(
            "`compare` needs 2 to {PLACEMENTS_MAX} placements, or none"
        ));
    }
    if !request.split.is_empty() && !request.compare.is_empty() {
        return invalid("`split` and `compare` exclude each other".to_owned());
    }
    if request.focus && request.compare.is_empty() {
        return invalid("`focus` needs placements in `compare`".to_owned());
    }
    // The name becomes part of a file name and of a list separated by commas.
    let is_plain = |name: &str| {
        let mut bytes = name.bytes();
        !name.is_empty()
            && name.len() <= NAME_BYTES_MAX
            && bytes.all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    match request.compare.iter().find(|side| !is_plain(&side.name)) {
        Some(side) => invalid(format!(
            "`{}` cannot name a placement; use at most {NAME_BYTES_MAX} letters, digits and hyphens",
            side.name
        )),
        None => Ok(()),
    }
}
