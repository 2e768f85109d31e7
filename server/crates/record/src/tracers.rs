//! The tracers for Python and Node.js, and how a program gets them.

use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::{env, fmt};

use cleave_common::command_error::{Error, failed};
use cleave_common::output_file::write_with_folders;
use serde::Deserialize;
use serde_json::json;

use crate::modules::{Project, SKIPPED};
use crate::probes::ProbeService;
use crate::tracer_plan::TracerPlan;

/// A language that has a tracer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Language {
    Python,
    Node,
}

impl fmt::Display for Language {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::Python { "Python" } else { "Node.js" })
    }
}

/// Writes the tracers and their settings into `folder`. Returns the environment variables that load them.
pub fn install(
    folder: &Path,
    project: &Project,
    output: &Path,
    probes: &ProbeService,
    rehearsal: Option<&TracerPlan<'_>>,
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

    let modules = |language| {
        Vec::from_iter(
            project.choices[&language]
                .modules
                .iter()
                .map(|module| (&module.path, &module.name)),
        )
    };
    let settings = json!({
        "folder": text(output)?,
        "root": text(&project.root)?,
        "service": project.root.file_name().and_then(|name| name.to_str()).unwrap_or("program"),
        "python": modules(Language::Python),
        "node": modules(Language::Node),
        "probes": text(&probes.folder)?,
        "rehearsal": rehearsal,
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
