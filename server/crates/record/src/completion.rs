//! Adds to a recording what is known only after it: its modules, and the cost of a call.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use cleave_common::command_error::{Error, failed};
use cleave_common::shutdown_signals::ShutdownSignals;
use cleave_load_predict::systems::{FileModules, list, read_summary};
use cleave_os::system;
use cleave_protocol::api::predictions::RecordingSummary;
use cleave_protocol::format::plural;

use crate::folder::{self, Folder};
use crate::log::Log;
use crate::modules::Project;
use crate::{Say, lines, sources};

/// Adds the modules, the costs of calls and the summary. Fails if the recording has no request.
pub async fn complete(
    folder: &Folder,
    mut summary: RecordingSummary,
    log: &Log,
    project: &mut Project,
    tracers: &Path,
    say: Say,
) -> Result<(), Error> {
    if summary.kept == 0 {
        return Err(failed!(
            "{} came, but no call was seen: {} matched no route, and {} ran no function of a module; name the \
             folders of their code with --modules",
            plural(summary.seen, "request", "requests"),
            summary.without_route,
            summary.without_module
        ));
    }
    if is_machine_busy().await {
        let warning = "The machine was busy, so the measured cost of a call is too high.";
        summary.warnings.push(warning.to_owned());
    }

    let languages = Vec::from_iter(log.interpreters.keys().copied());
    let mut costs = BTreeMap::new();
    let mut interrupts = ShutdownSignals::listen().map_err(Error::failed)?;
    for &language in &languages {
        say(&format!("measuring the cost of a call in {language}"));
        let runtime = log.runtime(language);
        let measured = tokio::select! {
            measured = runtime.measure_calls(tracers) => measured,
            () = interrupts.next() => Err("interrupted".to_owned()),
        };
        if let Err(reason) = &measured {
            say(&format!(
                "cannot measure a call in {language}: {reason}; state its cost with `cleave predict --call-cost`"
            ));
        }
        costs.insert(
            language,
            measured
                .iter()
                .flatten()
                .map(|(key, text)| lines::attribute(key, text))
                .collect(),
        );
    }

    folder.add_statements(&log.statements)?;
    if project.patterns.is_empty() {
        project.choose_by_recording(&folder.path, &summary);
    }
    for &language in &languages {
        let names = project.names(language);
        let names = if names.is_empty() { "none".to_owned() } else { list(names) };
        say(&format!("{language} modules: {names}{}", project.remark));
    }

    sources::describe(&mut summary, project, &languages);
    let modules = FileModules::new(&summary.modules);
    folder.rewrite(|line, _| lines::with_modules(line, &modules))?;
    folder.add_attributes(&costs, &summary.warnings)?;
    folder::write_summary(&folder.path, &summary)
}

/// Returns true if fewer than the two cores are free that a call needs for its client and its server.
pub async fn is_machine_busy() -> bool {
    let before = system().machine_time();
    tokio::time::sleep(Duration::from_millis(300)).await;
    before.zip(system().machine_time()).is_some_and(|(before, now)| {
        let share = (now.busy_seconds - before.busy_seconds) / (now.total_seconds - before.total_seconds);
        let cores = std::thread::available_parallelism().map_or(1, usize::from) as f64;
        share > 0.4 && (1.0 - share) * cores < 2.0
    })
}

/// Gives a complete recording the modules of these patterns, for good.
pub fn regroup(recording: &Path, patterns: &[String]) -> Result<(), Error> {
    let project = Project::find(patterns)?;
    let mut summary = read_summary(recording)
        .map_err(Error::failed)?
        .unwrap_or_else(|| {
            let kept = folder::requests(recording);
            RecordingSummary {
                seen: kept,
                kept,
                ..RecordingSummary::default()
            }
        });
    sources::describe(&mut summary, &project, &project.languages());
    folder::write_summary(recording, &summary)
}
