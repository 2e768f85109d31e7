//! `Baseline`: the calls between modules and the writers of tables, as a text file that a team commits.
//!
//! Its lines are sorted, and have no line number, count or time. So only a change of the structure changes it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use cleave_load::reports::report::EXIT_WORSE_THAN_BASELINE;
use cleave_protocol::api::predictions::Prediction;
use cleave_protocol::format::plural;

use super::say;
use super::sources::REST;
use crate::cli::error::{Error, failed};
use crate::cli::output::{to_safe, write_file};

const HEADER: &str =
    "# The boundaries that `cleave record --baseline` keeps. `--save-baseline` writes this file.\n";
/// The first word of each kind of line.
const KINDS: [&str; 4] = ["call ", MODULE, "unseen ", "write "];
const MODULE: &str = "module ";
/// Share of the stored lines that a recording must have too. With fewer, it could also have missed a new one.
const SEEN_MIN: f64 = 0.8;

pub(super) struct Baseline {
    lines: BTreeSet<String>,
}

impl Baseline {
    pub(super) fn read(file: &Path) -> Result<Self, Error> {
        let invalid = |reason: String| {
            failed!(
                "cannot read the baseline `{}`: {reason}; write it with --save-baseline",
                file.display()
            )
        };
        let bytes = std::fs::read(file).map_err(|error| invalid(error.to_string()))?;
        let text = cleave_common::text::decode(&bytes).map_err(|error| invalid(error.to_string()))?;

        let lines = text
            .lines()
            .map(str::trim)
            .zip(1..)
            .filter(|(line, _)| !line.is_empty() && !line.starts_with('#'));
        if let Some((_, number)) = lines
            .clone()
            .find(|(line, _)| !KINDS.iter().any(|kind| line.starts_with(kind)))
        {
            return Err(invalid(format!("line {number} is no call, write or module")));
        }
        let lines = BTreeSet::from_iter(lines.map(|(line, _)| line.to_owned()));
        if lines.is_empty() {
            return Err(invalid("it is empty".to_owned()));
        }
        Ok(Self { lines })
    }

    /// Prints the differences of a recording. Fails if it has a new line, or if it saw too little.
    pub(super) fn check(&self, prediction: &Prediction) -> Result<(), Error> {
        let found = lines(prediction);
        let new = Vec::from_iter(
            found
                .iter()
                .filter(|(line, _)| !self.lines.contains(*line) && !line.starts_with(MODULE)),
        );
        let missing = Vec::from_iter(self.lines.iter().filter(|line| !found.contains_key(*line)));
        for line in &missing {
            say(&format!("not seen: {line}"));
        }
        for (line, place) in &new {
            say(&format!(
                "new: {line}{}",
                place.map(|place| format!(", in {place}")).unwrap_or_default()
            ));
        }

        let (stored, seen) = (self.lines.len(), self.lines.len() - missing.len());
        let lacks_module = missing.iter().any(|line| line.starts_with(MODULE));
        let failure = if !new.is_empty() {
            format!(
                "{} not in the baseline; change the code",
                plural(new.len() as u64, "line is", "lines are")
            )
        } else if lacks_module || (seen as f64) < stored as f64 * SEEN_MIN {
            format!(
                "the recording saw too little, {seen} of the baseline's {stored} lines; record the same tests"
            )
        } else if prediction
            .recording
            .as_ref()
            .is_some_and(|summary| summary.deleted > 0)
        {
            "the recording lost requests at its maximum size; record fewer at a time".to_owned()
        } else {
            say(&format!(
                "the boundaries hold: nothing is new, and {seen} of the baseline's {stored} lines were seen"
            ));
            return Ok(());
        };
        say(&format!("{failure}, or accept this with --save-baseline"));
        Err(Error::Exited(EXIT_WORSE_THAN_BASELINE))
    }
}

pub(super) fn save(prediction: &Prediction, file: &Path) -> Result<(), Error> {
    let lines = Vec::from_iter(lines(prediction).into_keys());
    write_file(file, format!("{HEADER}{}\n", lines.join("\n")))?;
    say(&format!(
        "wrote {} to `{}`",
        plural(lines.len() as u64, "line", "lines"),
        file.display()
    ));
    Ok(())
}

/// Returns the lines of a recording, each with its place in the code.
fn lines(prediction: &Prediction) -> BTreeMap<String, Option<&str>> {
    // The code outside of all modules is named after the project's folder, which differs between checkouts.
    let modules = BTreeSet::from_iter(prediction.modules.iter().map(|module| &module.name));
    let service = prediction.modules.first().map(|module| &module.service);
    let name = |part: &String| {
        let is_rest = part.ends_with(REST) || (Some(part) == service && !modules.contains(part));
        if is_rest { REST.to_owned() } else { part.clone() }
    };

    let mut lines = BTreeMap::new();
    for module in &modules {
        lines.insert(format!("{MODULE}{module}"), None);
    }
    for call in &prediction.functions {
        let place = call.location.as_deref();
        let file =
            place.map(|place| format!(" ({})", place.rsplit_once(':').map_or(place, |(file, _)| file)));
        lines.insert(
            format!(
                "call {} -> {}: {}{}",
                name(&call.caller),
                call.callee,
                call.function,
                file.unwrap_or_default()
            ),
            place,
        );
    }
    for table in &prediction.tables {
        for writer in table.users.iter().filter(|user| user.writes > 0) {
            lines.insert(
                format!("write {} -> {}", name(&writer.module), table.table),
                writer.location.as_deref(),
            );
        }
    }
    for unseen in prediction
        .recording
        .iter()
        .flat_map(|summary| &summary.not_instrumented)
    {
        lines.insert(format!("unseen {}", unseen.file), None);
    }
    lines
        .into_iter()
        .map(|(line, place)| (to_safe(line.replace('\n', " ").trim()), place))
        .collect()
}
