//! `Baseline`: the calls between modules and the users of tables, as a text file that a team commits.
//!
//! Its lines are sorted, and have no place, count or time. So only a change of the structure changes it.
//!
//! A file without a version has no reads. It is checked with the modules that it names, and with all callbacks copied.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use cleave_common::command_error::{Error, failed};
use cleave_common::output_file::write_file;
use cleave_common::text::escape_lines;
use cleave_load::reports::report::EXIT_WORSE_THAN_BASELINE;
use cleave_load_generator::progress::Sink;
use cleave_load_predict::systems::facts_by_roles;
use cleave_protocol::api::predictions::Prediction;
use cleave_protocol::format::plural;

use crate::Say;
use crate::modules::Project;
use crate::sources::{self, REST};

const HEADER: &str =
    "# The boundaries that `cleave record --baseline` keeps. `--save-baseline` writes this file.\n";
const VERSION: &str = "version 2";
/// The first word of each kind of line.
const KINDS: [&str; 5] = [CALL, MODULE, READ, "unseen ", WRITE];
const CALL: &str = "call ";
const READ: &str = "read ";
const WRITE: &str = "write ";
const MODULE: &str = "module ";
/// Share of the stored lines that a recording must have too. With fewer, it could also have missed a new one.
const SEEN_MIN: f64 = 0.8;

pub struct Baseline {
    lines: BTreeSet<String>,
    pub has_version: bool,
}

#[derive(Clone, Copy)]
struct Rename<'n> {
    now: &'n str,
    stored: &'n str,
}

impl Baseline {
    pub fn read(file: &Path) -> Result<Self, Error> {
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
            .filter(|(line, _)| !line.is_empty() && !line.starts_with('#') && *line != VERSION);
        if let Some((_, number)) = lines
            .clone()
            .find(|(line, _)| !KINDS.iter().any(|kind| line.starts_with(kind)))
        {
            return Err(invalid(format!(
                "line {number} is no call, read, write or module"
            )));
        }

        let has_version = text.lines().any(|line| line.trim() == VERSION);
        let lines = BTreeSet::from_iter(
            lines.map(|(line, _)| if has_version { line } else { without_file(line) }.to_owned()),
        );
        if lines.is_empty() {
            return Err(invalid("it is empty".to_owned()));
        }
        Ok(Self { lines, has_version })
    }

    /// Tells the differences of a recording. Fails if it has a new line, or if it saw too little.
    pub fn check(
        &self,
        prediction: &Prediction,
        recording: &Path,
        sink: &Sink,
        say: Say,
    ) -> Result<(), Error> {
        if self.has_version {
            return self.compare(prediction, say);
        }
        say("this baseline lists no reads; save it again to have them checked too");

        let mut summary = prediction.recording.clone().unwrap_or_default();
        if summary.patterns.is_empty() && !summary.modules.is_empty() {
            let modules = self.lines.iter().filter_map(|line| line.strip_prefix(MODULE));
            let (features, layers) = modules.partition(|name| self.is_feature(name, prediction));
            let mut project = Project::find(&[])?;
            project.choose_exactly(&features, &layers);
            sources::describe(&mut summary, &project, &project.languages());
        }
        self.compare(
            &facts_by_roles(recording, summary, sink).map_err(Error::failed)?,
            say,
        )
    }

    /// A module that ran without a route, a call or a write was copied into its callers.
    fn is_feature(&self, name: &str, prediction: &Prediction) -> bool {
        let is_named = |line: &String| {
            [CALL, WRITE]
                .iter()
                .any(|kind| line.starts_with(&format!("{kind}{name} -> ")))
                || line.contains(&format!(" -> {name}: "))
        };
        let row = prediction.splits.iter().find(|row| row.names == [name]);
        let has_routes = row
            .and_then(|row| row.advice.as_ref())
            .is_some_and(|advice| !advice.operations.is_empty());
        has_routes || self.lines.iter().any(is_named)
    }

    fn allows(&self, line: &str) -> bool {
        let may_read = |access: &str| !self.has_version || self.lines.contains(&format!("{WRITE}{access}"));
        self.lines.contains(line) || line.starts_with(MODULE) || line.strip_prefix(READ).is_some_and(may_read)
    }

    /// Returns the only module that is new, if exactly one is gone. A module can have the name of a single file.
    fn rename<'n>(&'n self, prediction: &'n Prediction) -> Option<Rename<'n>> {
        let stored = BTreeSet::from_iter(self.lines.iter().filter_map(|line| line.strip_prefix(MODULE)));
        let recorded = BTreeSet::from_iter(prediction.modules.iter().map(|module| module.name.as_str()));
        let sources = prediction.recording.iter().flat_map(|summary| &summary.modules);
        let layers = BTreeSet::from_iter(
            sources
                .clone()
                .filter(|module| module.is_layer)
                .map(|module| &*module.name),
        );

        let new = recorded
            .difference(&stored)
            .filter(|name| !layers.contains(*name));
        let gone = stored
            .difference(&recorded)
            .filter(|name| sources.clone().all(|module| module.name != **name));
        match (&Vec::from_iter(new)[..], &Vec::from_iter(gone)[..]) {
            ([now], [stored]) => Some(Rename { now, stored }),
            _ => None,
        }
    }

    fn compare(&self, prediction: &Prediction, say: Say) -> Result<(), Error> {
        let rename = self.rename(prediction);
        if let Some(Rename { now, stored }) = rename {
            say(&format!(
                "the new module `{now}` is checked as `{stored}`, which is gone"
            ));
        }

        let found = lines(prediction, rename);
        let new = Vec::from_iter(found.iter().filter(|(line, _)| !self.allows(line)));
        // A module that writes a table has no line for its reads.
        let is_written = |access: &str| found.contains_key(&format!("{WRITE}{access}"));
        let is_seen =
            |line: &str| found.contains_key(line) || line.strip_prefix(READ).is_some_and(is_written);
        let missing = Vec::from_iter(self.lines.iter().filter(|line| !is_seen(line)));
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
        if rename.is_some() || lacks_module {
            say(
                "the names of files decide the modules; if you have renamed some, --modules groups them as before",
            );
        }
        Err(Error::WithCode {
            code: EXIT_WORSE_THAN_BASELINE,
            reason: format!("{failure}, or accept this with --save-baseline"),
        })
    }
}

/// Removes the file at the end of a call.
fn without_file(line: &str) -> &str {
    let function = line
        .find(": ")
        .filter(|_| line.starts_with(CALL))
        .map(|at| at + ": ".len());
    let file = function.and_then(|start| Some(start + line[start..].find(" (")?));
    &line[..file.unwrap_or(line.len())]
}

pub fn save(prediction: &Prediction, file: &Path, say: Say) -> Result<(), Error> {
    // A layer has no boundary, and may be a single file that is renamed.
    let mut lines = lines(prediction, None);
    let modules = prediction.recording.iter().flat_map(|summary| &summary.modules);
    for layer in modules.filter(|module| module.is_layer) {
        lines.remove(&format!("{MODULE}{}", layer.name));
    }

    let lines = Vec::from_iter(lines.into_keys());
    write_file(file, format!("{HEADER}{VERSION}\n{}\n", lines.join("\n")))?;
    say(&format!(
        "wrote {} to `{}`",
        plural(lines.len() as u64, "line", "lines"),
        file.display()
    ));
    Ok(())
}

/// Returns the lines of a recording, each with its place in the code.
fn lines<'p>(prediction: &'p Prediction, rename: Option<Rename<'_>>) -> BTreeMap<String, Option<&'p str>> {
    // The code outside of all modules is named after the project's folder, which differs between checkouts.
    let modules = BTreeSet::from_iter(prediction.modules.iter().map(|module| &module.name));
    let service = prediction.modules.first().map(|module| &module.service);
    let name = |part: &String| {
        let is_rest = part.ends_with(REST) || (Some(part) == service && !modules.contains(part));
        match rename {
            _ if is_rest => REST.to_owned(),
            Some(Rename { now, stored }) if now == part => stored.to_owned(),
            _ => part.clone(),
        }
    };

    let mut lines = BTreeMap::new();
    for module in &modules {
        lines.insert(format!("{MODULE}{}", name(module)), None);
    }
    for call in &prediction.functions {
        let line = format!(
            "{CALL}{} -> {}: {}",
            name(&call.caller),
            name(&call.callee),
            call.function
        );
        lines.insert(line, call.location.as_deref());
    }
    for table in &prediction.tables {
        for user in table
            .users
            .iter()
            .filter(|user| user.writes > 0 || table.owner.as_ref() != Some(&user.module))
        {
            let kind = if user.writes > 0 { WRITE } else { READ };
            lines.insert(
                format!("{kind}{} -> {}", name(&user.module), table.table),
                user.location.as_deref(),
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
        .map(|(line, place)| (escape_lines(line.replace('\n', " ").trim()).to_string(), place))
        .collect()
}
