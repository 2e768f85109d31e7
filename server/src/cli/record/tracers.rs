//! The tracers for Python and Node.js: how a program gets them, and what they report in the file `.log` of a recording.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::{env, fmt};

use cleave_load_predict::boundaries::list;
use serde::Deserialize;
use serde_json::json;

use super::folder::LOG;
use super::modules::{Project, SKIPPED};
use super::say;
use crate::cli::error::{Error, failed};
use crate::cli::output::write_with_folders;

/// Maximum number of different failures that are printed.
const FAILURES_MAX: usize = 10;

/// A language that has a tracer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Language {
    Python,
    Node,
}

impl fmt::Display for Language {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::Python { "Python" } else { "Node.js" })
    }
}

/// Writes the tracers and their settings into `folder`. Returns the environment variables that load them.
pub(super) fn install(
    folder: &Path,
    project: &Project,
    output: &Path,
) -> Result<[(&'static str, OsString); 3], Error> {
    for (name, files) in [
        ("python", cleave_embedded::python_tracer()),
        ("node", cleave_embedded::node_tracer()),
    ] {
        for file in files {
            write_with_folders(&folder.join(name).join(file.path), file.stored())?;
        }
    }
    let text = |path: &Path| {
        path.to_str()
            .map(str::to_owned)
            .ok_or_else(|| failed!("`{}` is not UTF-8; rename it", path.display()))
    };
    let settings = json!({
        "folder": text(output)?,
        "root": text(&project.root)?,
        "service": project.root.file_name().and_then(|name| name.to_str()).unwrap_or("program"),
        "python": project.modules[&Language::Python],
        "node": project.modules[&Language::Node],
        "skip": SKIPPED,
    });
    let path = folder.join("settings.json");
    write_with_folders(&path, settings.to_string())?;
    let before_own = |name, first: String, separator| {
        let own = env::var_os(name).filter(|own| !own.is_empty());
        (
            name,
            Vec::from_iter([OsString::from(first)].into_iter().chain(own)).join(OsStr::new(separator)),
        )
    };
    // Node.js reads quotes and backslashes in its options as JSON writes them.
    let require = format!("--require {}", json!(text(&folder.join("node/tracer.cjs"))?));
    Ok([
        ("CLEAVE_RECORD", path.into()),
        before_own("PYTHONPATH", text(&folder.join("python"))?, ":"),
        before_own("NODE_OPTIONS", require, " "),
    ])
}

/// What the tracers have reported so far.
pub(super) struct Log {
    file: File,
    /// The beginning of a line that is not complete yet.
    unread: Vec<u8>,
    /// For each language, the last interpreter that has loaded a module.
    pub interpreters: BTreeMap<Language, PathBuf>,
    libraries: BTreeSet<(Language, String)>,
    failures: BTreeSet<String>,
}

#[derive(Deserialize)]
struct Line {
    language: Language,
    program: Option<PathBuf>,
    library: Option<String>,
    failed: Option<String>,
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
            failures: BTreeSet::new(),
        })
    }

    /// Reads the new lines. Prints the modules of each new language, and new failures.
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
            .flat_map(serde_json::from_slice::<Line>)
        {
            let language = line.language;
            if let Some(program) = line.program
                && self.interpreters.insert(language, program).is_none()
            {
                let names = project.names(language);
                let names = if names.is_empty() { "-".to_owned() } else { list(names) };
                say(&format!(
                    "{language} modules in `{}`: {names}{}",
                    project.root.display(),
                    project.remark
                ));
            }
            self.libraries
                .extend(line.library.map(|library| (language, library)));
            if let Some(reason) = line.failed
                && self.failures.len() < FAILURES_MAX
                && self.failures.insert(reason.clone())
            {
                say(&format!(
                    "the tracer for {language} failed: {reason}; the recording may lack calls, so try another version \
                     of {language}, or report this"
                ));
            }
        }
    }

    /// Returns the web frameworks and HTTP clients that the program has used.
    pub(super) fn libraries(&self, language: Language) -> impl Iterator<Item = &String> {
        self.libraries
            .iter()
            .filter(move |(own, _)| *own == language)
            .map(|(_, library)| library)
    }
}
