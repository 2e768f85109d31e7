//! What the source tree and its history say about each module: its lines, and how often it changes alone.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use cleave_load_predict::systems::FileModules;
use cleave_protocol::api::advice::SourceModule;
use cleave_protocol::api::predictions::RecordingSummary;

use crate::modules::Project;
use crate::tracers::Language;

/// Stands for the files that are in no module.
pub(crate) const REST: &str = "(rest)";
const COMMITS_MAX: usize = 1_000;

/// Gives a summary the modules of a project, in place of any that it has.
pub(crate) fn describe(summary: &mut RecordingSummary, project: &Project, languages: &[Language]) {
    let choices = || languages.iter().map(|language| &project.choices[language]);
    let new = |name: &str, is_layer| SourceModule {
        name: name.to_owned(),
        is_layer,
        ..SourceModule::default()
    };
    let mut modules = BTreeMap::from([(REST, new(REST, true))]);
    for module in choices().flat_map(|choice| &choice.modules) {
        let source = modules
            .entry(&module.name)
            .or_insert_with(|| new(&module.name, module.is_layer));
        source.paths.push(
            relative(&module.path, &project.root)
                .to_string_lossy()
                .into_owned(),
        );
    }
    let files = FileModules::new(&Vec::from_iter(modules.values().cloned()));

    for file in languages.iter().flat_map(|language| &project.files[language]) {
        let name = files.module_of(relative(file, &project.root)).unwrap_or(REST);
        modules
            .entry(name)
            .and_modify(|module| module.lines += lines(file));
    }

    for commit in commits(&project.root) {
        let touched = BTreeSet::from_iter(commit.iter().filter_map(|file| files.module_of(file)));
        for name in &touched {
            modules.entry(name).and_modify(|module| {
                module.commits += 1;
                module.own_commits += u64::from(touched.len() == 1);
            });
        }
    }

    for model in &mut summary.tables {
        model.module = files.module_of(&model.file).map(str::to_owned);
    }
    summary.layers = choices().flat_map(|choice| choice.layers.clone()).collect();
    summary.patterns.clone_from(&project.patterns);
    summary.modules = modules.into_values().collect();
}

/// Returns a path as the tracers write it. `--modules` can name one outside of the project.
fn relative(path: &Path, root: &Path) -> PathBuf {
    let from = |(ups, above): (usize, &Path)| {
        Some(PathBuf::from("../".repeat(ups)).join(path.strip_prefix(above).ok()?))
    };
    root.ancestors()
        .enumerate()
        .find_map(from)
        .unwrap_or_else(|| path.to_owned())
}

fn lines(file: &Path) -> u64 {
    let text = std::fs::read(file).unwrap_or_default();
    text.split(|byte| *byte == b'\n')
        .filter(|line| !line.trim_ascii().is_empty())
        .count() as u64
}

/// Returns the files of the last commits. There are none without git, or outside of a checkout.
fn commits(root: &Path) -> Vec<Vec<String>> {
    let output = Command::new("git")
        .args([
            "-c",
            "core.quotePath=false",
            "log",
            "--no-merges",
            "--no-renames",
            "--no-show-signature",
        ])
        .args([
            "--name-only",
            "--relative",
            "--format=%x00",
            &format!("--max-count={COMMITS_MAX}"),
            "--",
            ".",
        ])
        // A partial clone would download what it lacks.
        .env("GIT_NO_LAZY_FETCH", "1")
        .current_dir(root)
        .stdin(Stdio::null())
        .output();

    let text = output
        .map(|output| String::from_utf8_lossy(&output.stdout).into_owned())
        .unwrap_or_default();
    let files = |commit: &str| {
        commit
            .lines()
            .filter(|line| !line.is_empty())
            .map(str::to_owned)
            .collect()
    };
    text.split('\0').map(files).collect()
}
