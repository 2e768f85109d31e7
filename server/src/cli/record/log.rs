//! `Log`: what the tracers report about themselves, as lines of JSON in the file `.log` of a recording.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Path, PathBuf};

use cleave_load_predict::systems::list;
use cleave_protocol::api::predictions::{ModelTable, RecordingSummary, UnseenFile};
use cleave_protocol::format::plural;
use serde::Deserialize;

use super::folder::LOG;
use super::modules::Project;
use super::say;
use super::tracers::Language;
use crate::cli::error::Error;

/// Maximum number of different warnings.
const WARNINGS_MAX: usize = 10;

/// What the tracers have reported so far.
pub(super) struct Log {
    file: File,
    /// The beginning of a line that is not complete yet.
    unread: Vec<u8>,
    /// For each language, the last interpreter that has loaded a module.
    pub interpreters: BTreeMap<Language, PathBuf>,
    libraries: BTreeSet<(Language, String)>,
    without_route: u64,
    without_module: u64,
    unseen: BTreeSet<UnseenFile>,
    late_modules: BTreeSet<String>,
    tables: BTreeSet<ModelTable>,
    warnings: BTreeSet<String>,
}

#[derive(Deserialize)]
struct Line {
    language: Language,
    #[serde(flatten)]
    report: Report,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Report {
    /// This interpreter has loaded a module.
    Program(PathBuf),
    /// The program uses this web framework or HTTP client.
    Library(String),
    /// One request was not kept.
    Dropped(Dropped),
    Unseen(UnseenFile),
    /// This module has worked for a request that was already written.
    Late(String),
    Model(ModelTable),
    Warning(String),
    Failed(String),
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Dropped {
    WithoutRoute,
    WithoutModule,
}

impl Log {
    /// Begins an empty log in the folder of a recording.
    pub(super) fn create(folder: &Path) -> Result<Self, Error> {
        let path = folder.join(LOG);
        let file = fs::write(&path, "")
            .and_then(|()| File::open(&path))
            .map_err(Error::writing(&path))?;
        Ok(Self {
            file,
            unread: Vec::new(),
            interpreters: BTreeMap::new(),
            libraries: BTreeSet::new(),
            without_route: 0,
            without_module: 0,
            unseen: BTreeSet::new(),
            late_modules: BTreeSet::new(),
            tables: BTreeSet::new(),
            warnings: BTreeSet::new(),
        })
    }

    /// Reads the new lines. Prints the modules of each new language, and what may make the user start again.
    pub(super) fn read(&mut self, project: &Project) {
        let _ = self.file.read_to_end(&mut self.unread);
        let complete = self
            .unread
            .iter()
            .rposition(|byte| *byte == b'\n')
            .unwrap_or_default();
        let lines = Vec::from_iter(self.unread.drain(..complete));

        for line in lines
            .split(|byte| *byte == b'\n')
            .flat_map(serde_json::from_slice)
        {
            self.add(line, project);
        }
    }

    fn add(&mut self, Line { language, report }: Line, project: &Project) {
        match report {
            Report::Program(program) => {
                if self.interpreters.insert(language, program).is_none() {
                    let names = project.names(language);
                    let names = if names.is_empty() { "-".to_owned() } else { list(names) };
                    say(&format!("{language} modules in `{}`: {names}{}", project.root.display(), project.remark));
                }
            }
            Report::Library(library) => _ = self.libraries.insert((language, library)),
            Report::Dropped(Dropped::WithoutRoute) => self.without_route += 1,
            Report::Dropped(Dropped::WithoutModule) => self.without_module += 1,
            Report::Unseen(unseen) => {
                if self.unseen.is_empty() {
                    say(&format!("cannot instrument `{}`: {}", unseen.file, unseen.reason));
                }
                self.unseen.insert(unseen);
            }
            Report::Late(module) => _ = self.late_modules.insert(module),
            Report::Model(table) => _ = self.tables.insert(table),
            Report::Warning(text) => self.warn(text),
            Report::Failed(reason) => self.warn(format!(
                "the tracer for {language} failed: {reason}; the recording may lack calls, so try another version \
                 of {language}, or report this"
            )),
        }
    }

    fn warn(&mut self, text: String) {
        if self.warnings.len() < WARNINGS_MAX && !self.warnings.contains(&text) {
            say(&text);
            self.warnings.insert(text);
        }
    }

    /// Returns the web frameworks and HTTP clients that the program has used.
    pub(super) fn libraries(&self, language: Language) -> impl Iterator<Item = &String> {
        self.libraries
            .iter()
            .filter(move |(own, _)| *own == language)
            .map(|(_, library)| library)
    }

    /// Returns the summary of a recording with so many requests.
    pub(super) fn summary(&self, kept: u64, deleted: u64) -> RecordingSummary {
        let unseen = self.unseen.first().map(|UnseenFile { file, reason }| {
            let files = BTreeSet::from_iter(self.unseen.iter().map(|unseen| &unseen.file)).len() as u64;
            let files = plural(files, "file", "files");
            format!("Calls are missing, because {files} could not be instrumented ({file}: {reason}).")
        });
        let late = (!self.late_modules.is_empty()).then(|| {
            format!(
                "Work that outlived its request is missing in {}.",
                list(&self.late_modules)
            )
        });
        RecordingSummary {
            seen: kept + deleted + self.without_route + self.without_module,
            kept,
            without_route: self.without_route,
            without_module: self.without_module,
            deleted,
            not_instrumented: self.unseen.iter().cloned().collect(),
            tables: self.tables.iter().cloned().collect(),
            warnings: self.warnings.iter().cloned().chain(unseen).chain(late).collect(),
        }
    }
}
