//! Checks a request and writes the files that `cleave load` reads.

use std::fs;
use std::path::Path;

use cleave_common::atomic_file;
use cleave_protocol::api::load_tests::{
    DURATION_MAX_S, LoadTestRequest, MORE_OPTIONS, NAME_BYTES_MAX, PLACEMENTS_MAX, RATE_MAX, SCENARIO_FILE,
};
use cleave_protocol::{InvalidInput, invalid};

use super::{Error, REPORT_FILE};

/// Requests per second of `cleave load` without `--rate`.
const RATE_DEFAULT: f64 = 100.0;

/// Checks a request, and writes its placements into `folder`.
pub(super) fn prepare(request: &LoadTestRequest, folder: &Path) -> Result<(), Error> {
    check(request)?;
    check_more_options(request).map_err(|error| Error::Invalid(error.reason))?;
    fs::create_dir_all(folder)
        .map_err(|error| Error::Io(format!("cannot create `{}`: {error}", folder.display())))?;
    // The report of an earlier test must not be taken for the next one. Usually there is none.
    let _ = fs::remove_file(folder.join(REPORT_FILE));
    // Data directories of earlier versions can have a scenario with passwords. Usually there is none.
    let _ = fs::remove_file(folder.join(SCENARIO_FILE));
    for (name, text) in request.files() {
        let file = folder.join(name);
        atomic_file::write_private(&file, text.as_bytes())
            .map_err(|error| Error::Io(format!("cannot write `{}`: {error}", file.display())))?;
    }
    Ok(())
}

/// Checks what the command would allow, but the API does not: files, and more load than the limits. The command checks the
/// rest.
fn check_more_options(request: &LoadTestRequest) -> Result<(), InvalidInput> {
    let options = &request.more_options;
    if let Some(name) = options.keys().find(|name| !MORE_OPTIONS.contains(&name.as_str())) {
        return Err(invalid!(
            "`more_options` cannot have `{name}`; it takes {}",
            MORE_OPTIONS.join(", ")
        ));
    }
    let is_file =
        |run: &String| run.contains('/') || Path::new(run).extension().is_some_and(|end| end == "json");
    if options.get("baseline").is_some_and(is_file) {
        return Err(invalid!(
            "`baseline` must be the number or the name of a stored run, not a file"
        ));
    }
    // Anything but a number is beyond every limit.
    let number = |text: &str| {
        text.parse()
            .ok()
            .filter(|number| *number >= 0.0)
            .unwrap_or(f64::INFINITY)
    };
    let rates = options.get("rate").into_iter().flat_map(|rates| rates.split(','));
    let rate = rates.map(number).chain(request.rate_per_s).reduce(f64::max);
    let factor = options.get("peak").map_or(1.0, |factor| number(factor).max(1.0));
    if rate.unwrap_or(RATE_DEFAULT) * factor > RATE_MAX {
        return Err(invalid!(
            "`rate` and `peak` must be numbers that ask for at most {RATE_MAX} requests per second"
        ));
    }
    let seconds = |time: &String| match time.strip_suffix("ms") {
        Some(ms) => number(ms) / 1_000.0,
        None => time.strip_suffix('s').map_or(f64::INFINITY, number),
    };
    if options.get("warmup").map_or(0.0, seconds) > f64::from(DURATION_MAX_S) {
        return Err(invalid!(
            "`warmup` must be a time in `ms` or `s`, at most {DURATION_MAX_S}s"
        ));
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
    if request.verify && request.compare.is_empty() {
        return invalid("`verify` needs placements in `compare`".to_owned());
    }
    if request.predict && request.repeat.is_some() {
        return invalid("`predict` and `repeat` exclude each other".to_owned());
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
