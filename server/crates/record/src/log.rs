//! `Log`: what the tracers report about themselves, as lines of JSON in the file `.log` of a recording.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Path, PathBuf};

use cleave_common::command_error::{Error, failed};
use cleave_load::reports::rehearsal::{Rehearsal, RehearsedRequest};
use cleave_load_predict::systems::list;
use cleave_protocol::api::predictions::{ModelTable, RecordingSummary, UnseenFile};
use cleave_protocol::format::plural;
use serde::Deserialize;

use crate::Say;
use crate::folder::LOG;
use crate::lines::LongStatement;
use crate::modules::Project;
use crate::peer::Runtime;
use crate::tracers::Language;

/// Maximum number of different warnings.
const WARNINGS_MAX: usize = 10;

/// What the tracers have reported so far.
pub struct Log {
    file: File,
    say: Say,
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
    /// By their ids.
    pub statements: BTreeMap<String, LongStatement>,
    warnings: BTreeSet<String>,
    /// A framework that runs bundles in place of the project's files.
    bundler: Option<String>,
    /// In a rehearsal: the languages that wait for a peer, the requests with a call across the boundary, and the number
    /// of the others.
    pub wanted_peers: BTreeSet<Language>,
    pub rehearsal: Rehearsal,
    pub without_crossing: u64,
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
    Dropped(Lacking),
    Unseen(UnseenFile),
    /// This module has worked for a request that was already written.
    Late(String),
    Model(ModelTable),
    Statement(LongStatement),
    Bundler(String),
    /// This interpreter needs a peer.
    Peer(PathBuf),
    Rehearsed(RehearsedRequest),
    Warning(String),
    Failed(String),
}

#[derive(Deserialize)]
enum Lacking {
    #[serde(rename = "without_route")]
    Route,
    #[serde(rename = "without_module")]
    Module,
    #[serde(rename = "without_crossing")]
    Crossing,
}

impl Log {
    /// Begins an empty log in the folder of a recording.
    pub fn create(folder: &Path, say: Say) -> Result<Self, Error> {
        let path = folder.join(LOG);
        let file = fs::write(&path, "")
            .and_then(|()| File::open(&path))
            .map_err(Error::writing(&path))?;
        Ok(Self {
            file,
            say,
            unread: Vec::new(),
            interpreters: BTreeMap::new(),
            libraries: BTreeSet::new(),
            without_route: 0,
            without_module: 0,
            unseen: BTreeSet::new(),
            late_modules: BTreeSet::new(),
            tables: BTreeSet::new(),
            statements: BTreeMap::new(),
            warnings: BTreeSet::new(),
            bundler: None,
            wanted_peers: BTreeSet::new(),
            rehearsal: Rehearsal::default(),
            without_crossing: 0,
        })
    }

    /// Reads the new lines. Prints each new language, and what may make the user start again.
    pub fn read(&mut self, project: &Project) {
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
                    (self.say)(&format!("tracing {language} in `{}`", project.root.display()));
                }
            }
            Report::Library(library) => _ = self.libraries.insert((language, library)),
            Report::Dropped(Lacking::Route) => self.without_route += 1,
            Report::Dropped(Lacking::Module) => self.without_module += 1,
            Report::Dropped(Lacking::Crossing) => self.without_crossing += 1,
            Report::Peer(interpreter) => {
                self.interpreters.insert(language, interpreter);
                self.wanted_peers.insert(language);
            }
            Report::Rehearsed(request) => self.rehearsal.add(request),
            Report::Unseen(unseen) => {
                if self.unseen.is_empty() {
                    (self.say)(&format!("cannot instrument `{}`: {}", unseen.file, unseen.reason));
                }
                self.unseen.insert(unseen);
            }
            Report::Late(module) => _ = self.late_modules.insert(module),
            Report::Model(table) => _ = self.tables.insert(table),
            Report::Statement(statement) => _ = self.statements.insert(statement.id.clone(), statement),
            Report::Bundler(name) => {
                self.warn(format!("{name} is not supported: it runs bundles, in which Cleave sees no calls."));
                self.bundler = Some(name);
            }
            Report::Warning(text) => self.warn(text),
            Report::Failed(reason) => self.warn(format!(
                "the tracer for {language} failed: {reason}; the recording may lack calls, so try another version \
                 of {language}, or report this"
            )),
        }
    }

    fn warn(&mut self, text: String) {
        if self.warnings.len() < WARNINGS_MAX && !self.warnings.contains(&text) {
            (self.say)(&text);
            self.warnings.insert(text);
        }
    }

    /// `language` must be among the interpreters.
    pub fn runtime(&self, language: Language) -> Runtime {
        let libraries = self.libraries.iter().filter(|(own, _)| *own == language);
        Runtime {
            language,
            interpreter: self.interpreters[&language].clone(),
            libraries: libraries.map(|(_, library)| library.clone()).collect(),
        }
    }

    /// Fails unless a tracer has seen some requests of the program, which has ended with `code`.
    pub fn check_seen(&self, project: &Project, requests: u64, code: u8) -> Result<(), Error> {
        // Above that are the codes of signals.
        let failure = if (1..128).contains(&code) {
            format!(", and the command failed with exit code {code}")
        } else {
            String::new()
        };
        if let Some(name) = self.bundler.as_ref().filter(|_| self.interpreters.is_empty()) {
            return Err(failed!(
                "nothing was recorded, because {name} is not supported; export its OpenTelemetry traces, and read them \
                 with `cleave predict --traces`"
            ));
        }
        if self.interpreters.is_empty() {
            return Err(failed!(
                "no Python or Node.js process loaded a module of `{}`{failure}; run the command in the program's project, \
                 or name its folders with --modules. The program must inherit PYTHONPATH or NODE_OPTIONS, which \
                 containers and `python -I` prevent",
                project.root.display()
            ));
        }
        if requests == 0 {
            return Err(failed!(
                "the program ended before any request, job or test was seen{failure}; send it requests before you stop \
                 it, or record its tests. If you did, the tracer does not know its server, queue or test runner"
            ));
        }
        Ok(())
    }

    /// Returns the summary of a recording with so many requests.
    pub fn summary(&self, kept: u64, deleted: u64) -> RecordingSummary {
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
            ..RecordingSummary::default()
        }
    }
}
