//! `Dev`: the sections `[dev]` and `[dev.NAME]`, with which `cleave dev` builds handlers. Other commands only check them.

use std::path::PathBuf;

use cleave_common::toml_document::Section;
use cleave_common::toml_document::values::{InvalidValue, Reader, path, string, text};
use cleave_protocol::{HandlerName, InvalidInput, invalid};
use cleave_runtime::files::FolderSources;

use super::folders;
use super::sections::handler_name;

/// Folder with the WIT of a project.
const WIT: &str = "wit";

/// Build of one handler. It runs in `directory`, and its other paths are relative to that.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dev {
    /// Header of the section, for messages.
    pub section: String,
    /// Handler that is built. For `[dev]`, the default is the name of the project's directory.
    pub handler: Option<HandlerName>,
    /// Directory of the handler, relative to that of the file.
    pub directory: PathBuf,
    /// Program and arguments of the build. No shell interprets them. Empty if the key is missing.
    pub build: Vec<String>,
    /// Component or module that the build writes. Empty if the key is missing.
    pub component: PathBuf,
    /// Folder with the WIT of the project.
    pub wit: PathBuf,
    /// World for a module that does not contain its WIT.
    pub world: Option<String>,
    /// Files and folders whose changes start a build.
    pub watch: Vec<PathBuf>,
    /// Programs that the build needs.
    pub tools: Vec<Tool>,
    /// Read-only folders that are added to the component.
    pub files: FolderSources,
}

/// A program that a build needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tool {
    /// Name on `PATH`, or a path.
    pub program: String,
    /// Numbers of the minimum version, such as `[20, 19]`. Empty if every version is sufficient.
    pub version_min: Vec<u32>,
}

/// Reads the builds, in the order of the file.
pub(super) fn read(root: &mut Section<'_, '_>) -> Vec<Dev> {
    let Some(mut section) = root.section("dev") else {
        return Vec::new();
    };
    let handler = section.get("handler", text(handler_name));
    let unnamed = build(&mut section, handler, "");
    let mut named = section.other_sections();
    named.sort_by_key(|(_, section)| section.locate(()).line);
    section.report_unknown_keys();
    let mut builds = Vec::new();
    if named.is_empty() || !unnamed.files.is_empty() || Dev::KEYS.iter().any(|key| section.has(key)) {
        builds.push(unnamed);
    }
    for (name, mut section) in named {
        let handler = section.check(handler_name(name));
        builds.push(build(&mut section, handler, name));
        section.report_unknown_keys();
    }
    builds
}

impl Dev {
    /// The keys of `[dev]` besides `files`. No `[dev.NAME]` can have such a name.
    pub const KEYS: [&str; 8] = [
        "handler",
        "directory",
        "build",
        "component",
        "wit",
        "world",
        "watch",
        "tools",
    ];
}

/// Reads the keys that both kinds of sections have. `directory` is the default of that key.
fn build(section: &mut Section<'_, '_>, handler: Option<HandlerName>, directory: &str) -> Dev {
    // `[dev.files]` can also be the build of a handler with that name.
    let files = section.item("files").filter(|item| item.value().is_table());
    let is_handler = files.is_some_and(|item| item.section().is_some_and(|table| table.has("build")));
    Dev {
        section: format!("[{}]", section.locate(()).key),
        handler,
        directory: section.get("directory", path).unwrap_or_else(|| directory.into()),
        build: section
            .get("build", list(r#"["npm", "run", "build"]"#, string))
            .unwrap_or_default(),
        component: section.get("component", path).unwrap_or_default(),
        wit: section.get("wit", path).unwrap_or_else(|| WIT.into()),
        world: section.get("world", string),
        watch: section
            .get("watch", list(r#"["src", "wit"]"#, path))
            .unwrap_or_else(|| vec!["src".into(), WIT.into()]),
        tools: section
            .get("tools", list(r#"["node 20", "npm"]"#, text(tool)))
            .unwrap_or_default(),
        files: if is_handler { FolderSources::new() } else { folders::read_only(section) },
    }
}

/// Returns a reader for arrays of strings that `read` accepts.
fn list<T>(example: &'static str, read: impl Reader<T>) -> impl Reader<Vec<T>> {
    move |value| {
        let invalid = || InvalidValue::from(format!("expected an array of strings, e.g. {example}"));
        let items = value.as_array().ok_or_else(invalid)?;
        items
            .iter()
            .map(|item| if item.get_ref().is_str() { read(item.get_ref()) } else { Err(invalid()) })
            .collect()
    }
}

/// Parses a program with an optional minimum version, such as `node 20.19`.
fn tool(text: &str) -> Result<Tool, InvalidInput> {
    let (program, version) = text.split_once(' ').unwrap_or((text, ""));
    let numbers = version.split('.').filter(|_| !version.is_empty()).map(str::parse);
    let version_min: Result<Vec<u32>, _> = numbers.collect();
    match version_min {
        Ok(version_min) if !program.is_empty() => Ok(Tool {
            program: program.to_owned(),
            version_min,
        }),
        _ => Err(invalid!(
            "write the name of a program and its minimum version, e.g. \"node 20.19\""
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;

    #[test]
    fn reads_the_build_of_a_project() {
        let text = "[dev]\nbuild = [\"make\"]\ncomponent = \"a.wasm\"\ntools = [\"node 20.19\", \"make\"]\n";
        let dev = Config::parse(text).unwrap().dev.remove(0);
        assert_eq!(dev.watch, [PathBuf::from("src"), PathBuf::from("wit")]);
        assert_eq!(dev.tools[0].version_min, [20, 19]);
        assert!(dev.tools[1].version_min.is_empty());
        assert_eq!(Config::parse("").unwrap().dev, []);
    }

    #[test]
    fn reads_several_builds_in_the_order_of_the_file() {
        let builds = |text: &str| {
            let builds = Config::parse(text)
                .unwrap()
                .dev
                .into_iter()
                .map(|dev| format!("{} {}", dev.section, dev.directory.display()));
            builds.collect::<Vec<_>>()
        };
        let named = "[dev.web]\n[dev.api]\ndirectory = \"services/api\"\n";
        assert_eq!(builds(named), ["[dev.web] web", "[dev.api] services/api"]);
        let both = format!("[dev]\nbuild = [\"make\"]\n{named}");
        assert_eq!(
            builds(&both),
            ["[dev] ", "[dev.web] web", "[dev.api] services/api"]
        );
        let problems = Config::parse("[dev.Web]\n[dev.api]\nhandler = \"other\"\n").unwrap_err();
        let lines: Vec<_> = problems.iter().map(|problem| problem.line).collect();
        assert_eq!(lines, [1, 3]);
    }

    #[test]
    fn invalid_values_are_reported_with_an_example() {
        let text = "[dev]\nbuild = \"npm run build\"\ntools = [\"node new\"]\nwatched = []\n";
        let problems: Vec<_> = Config::parse(text)
            .unwrap_err()
            .iter()
            .map(ToString::to_string)
            .collect();
        assert!(
            problems[0].contains("[\"npm\", \"run\", \"build\"]"),
            "{problems:?}"
        );
        assert!(problems[1].contains("node 20.19"), "{problems:?}");
        assert!(problems[2].contains("did you mean"), "{problems:?}");
    }
}
