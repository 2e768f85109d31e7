//! `cleave load ls`, `show`, `diff` and `rm`: lists, shows, compares and deletes stored runs.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use cleave_common::clock::Clock;
use cleave_load::reports::diff::RunDiff;
use cleave_protocol::api::Build;
use cleave_protocol::api::load_runs::{LoadRun, LoadRunPlacement};
use cleave_protocol::format::{age, count, duration, significant};

use super::checks::{ToleranceArgs, find_baseline};
use super::document_text;
use super::saving::FolderArgs;
use crate::cli::error::{Error, failed};
use crate::cli::output::{Table, eprint_line, list, or_dash, print, print_json, print_json_text, write_file};
use crate::cli::report_path;

/// Commands for stored runs.
#[derive(Debug, Subcommand)]
pub(super) enum RunsCommand {
    /// List your stored runs on all nodes, newest first
    #[command(after_help = "EXAMPLES:\n  cleave load ls\n  cleave load ls --json")]
    Ls(ListArgs),
    /// Show the report of a stored run
    #[command(after_help = "\
EXAMPLES:
  cleave load show last
  cleave load show main --html report.html
  cleave load show last --markdown > report.md
  cleave load show 12 --json > run.json")]
    Show(ShowArgs),
    /// Compare a run with an earlier one
    #[command(after_help = "\
EXAMPLES:
  cleave load diff main last
  cleave load diff 12 13 --markdown >> \"$GITHUB_STEP_SUMMARY\"

`cleave load --baseline RUN` compares a new run, and fails if it is worse.")]
    Diff(DiffArgs),
    /// Delete stored runs
    #[command(after_help = "EXAMPLES:\n  cleave load rm 12 13\n  cleave load rm --all")]
    Rm(RemoveArgs),
}

#[derive(Debug, Args)]
pub(super) struct ListArgs {
    /// Print JSON, for scripts
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    folder: FolderArgs,
}

#[derive(Debug, Args)]
pub(super) struct ShowArgs {
    /// Number or name of the run, `last`, or a report that `--json` wrote
    run: String,

    /// Print the whole report, instead of one screen
    #[arg(long)]
    details: bool,

    /// Print the report as JSON
    #[arg(long, conflicts_with = "html")]
    json: bool,

    /// Print the report as Markdown, for a wiki or a pull request
    #[arg(long, conflicts_with_all = ["json", "html"])]
    markdown: bool,

    /// Write the report as one HTML file
    #[arg(long, value_name = "FILE", value_parser = report_path::parser())]
    html: Option<PathBuf>,

    #[command(flatten)]
    folder: FolderArgs,
}

#[derive(Debug, Args)]
pub(super) struct DiffArgs {
    /// The earlier run: number, name, `last`, or a report that `--json` wrote. A name selects the last 10 runs that have
    /// it
    baseline: String,

    /// The run to compare with it
    run: String,

    #[command(flatten)]
    tolerance: ToleranceArgs,

    /// Print the whole comparison, instead of one screen
    #[arg(long)]
    details: bool,

    /// Print JSON, for scripts
    #[arg(long)]
    json: bool,

    /// Print Markdown, for pull requests and job summaries
    #[arg(long, conflicts_with = "json")]
    markdown: bool,

    /// Write the comparison as one HTML file
    #[arg(long, value_name = "FILE", value_parser = report_path::parser(), conflicts_with_all = ["json", "markdown"])]
    html: Option<PathBuf>,

    #[command(flatten)]
    folder: FolderArgs,
}

#[derive(Debug, Args)]
pub(super) struct RemoveArgs {
    /// Numbers or names of the runs. A name selects only the newest run that has it
    #[arg(value_name = "RUN", required_unless_present = "all", conflicts_with = "all")]
    runs: Vec<String>,

    /// Delete all stored runs
    #[arg(long)]
    all: bool,

    /// Print JSON, for scripts
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    folder: FolderArgs,
}

impl RunsCommand {
    /// Runs the command.
    pub(super) fn run(&self) -> Result<(), Error> {
        match self {
            Self::Ls(args) => ls(args),
            Self::Show(args) => show(args),
            Self::Diff(args) => diff(args),
            Self::Rm(args) => rm(args),
        }
    }
}

fn ls(args: &ListArgs) -> Result<(), Error> {
    let runs = args.folder.store()?.list()?;
    if args.json {
        return print_json(&runs);
    }
    print(&table(&runs, Clock::system().now_ms()))
}

fn table(runs: &[LoadRun], now_unix_ms: u64) -> String {
    // A ranking has too many sides for a line.
    let each = |run: &LoadRun, cell: fn(&LoadRunPlacement) -> String| {
        or_dash(
            (run.verdict.is_none() && !run.placements.is_empty())
                .then(|| list(run.placements.iter().map(cell))),
        )
    };
    Table::new(runs)
        .if_empty("no stored runs; `cleave load` and `cleave compare` store theirs\n")
        .right("RUN", |run| run.id)
        .left("NAME", |run| or_dash(run.name.as_ref()))
        .right("AGE", |run| age(now_unix_ms.saturating_sub(run.ended_unix_ms)))
        .left("SCENARIO", |run| &run.scenario)
        .right("PLANNED RATE", |run| {
            or_dash((run.rate_per_s > 0.0).then(|| format!("{}/s", significant(run.rate_per_s))))
        })
        .left("PLACEMENT", |run| each(run, |placement| placement.name.clone()))
        .right("P50", |run| {
            each(run, |placement| or_dash(placement.p50_ns.map(duration)))
        })
        .right("P99", |run| {
            each(run, |placement| or_dash(placement.p99_ns.map(duration)))
        })
        .right("ERRORS", |run| {
            let errors = run.placements.iter().map(|placement| placement.errors);
            or_dash(errors.reduce(u64::saturating_add).map(count))
        })
        .left("RESULT", result)
        .optional(&["SCENARIO", "P99", "ERRORS", "PLANNED RATE"])
        .cut_short(|run| Some(format!("cannot be read: {}", run.damaged.as_ref()?)))
        .render_list()
}

/// Describes the exit code of a run and its warnings, after the verdict of a ranking.
fn result(run: &LoadRun) -> String {
    if run.running {
        return "running".to_owned();
    }

    let has_changed = run
        .warnings
        .iter()
        .any(|warning| warning.kind.is_outside_change());
    let is_dead = run
        .placements
        .iter()
        .any(|side| side.errors > 0 && side.errors == side.requests);
    let failure = match run.exit_code {
        // Each of these has a warning.
        0 | 3 | 4 | 6 => None,
        1 if has_changed && !is_dead => Some("incomplete"),
        5 => Some("worse than baseline"),
        _ => Some("failed"),
    };
    let mut parts = Vec::from_iter(failure);
    for warning in &run.warnings {
        if !parts.contains(&warning.kind.label()) {
            parts.push(warning.kind.label());
        }
    }
    if parts.is_empty() && run.verdict.is_none() && !run.interrupted {
        parts.push("ok");
    }
    // A verdict begins with it.
    parts.extend((run.interrupted && run.verdict.is_none()).then_some("stopped early"));
    parts.extend(
        run.build
            .filter(|build| *build != Build::Release)
            .map(Build::label),
    );

    match (&run.verdict, parts.join(", ")) {
        (None, remarks) => remarks,
        (Some(verdict), remarks) if remarks.is_empty() => verdict.clone(),
        (Some(verdict), remarks) => format!("{verdict} ({remarks})"),
    }
}

fn show(args: &ShowArgs) -> Result<(), Error> {
    let report = args.folder.find(&args.run)?;
    if args.json {
        return print_json_text(&report.to_json());
    }
    if let Some(path) = &args.html {
        return Ok(write_file(path, report.to_document().to_html())?);
    }
    if args.markdown {
        return print(&report.to_document().to_markdown());
    }
    let mut text = document_text(&report.to_document(), args.details);
    if let Some(run) = &report.run {
        let name = run
            .name
            .as_ref()
            .map_or_else(String::new, |name| format!(" `{name}`"));
        let now = Clock::system().now_ms();
        let age = age(now.saturating_sub(run.ended_unix_ms));
        let state = if report.running { "still running".to_owned() } else { format!("{age} ago") };
        text = format!("run {}{name}, {state}\n{text}", run.id);
    }
    print(&text)
}

fn diff(args: &DiffArgs) -> Result<(), Error> {
    let run = args.folder.find(&args.run)?;
    let mut baseline = find_baseline(&args.baseline, args.tolerance.tolerance, &args.folder)?;
    // A name can also select the run itself.
    if baseline.runs.len() > 1 {
        baseline
            .runs
            .retain(|earlier| earlier.run.is_none() || earlier.run != run.run);
    }
    let diff = RunDiff::new(&baseline, &run)
        .map_err(|reason| failed!("the runs have nothing in common: {reason}"))?;
    if args.json {
        return print_json(&diff);
    }
    let name = match &run.run {
        Some(info) => format!("run {}", info.id),
        None => format!("`{}`", args.run),
    };
    let document = diff.into_document(run, &name);
    if let Some(path) = &args.html {
        return Ok(write_file(path, document.to_html())?);
    }
    print(&if args.markdown {
        document.to_markdown()
    } else {
        document_text(&document, args.details)
    })
}

fn rm(args: &RemoveArgs) -> Result<(), Error> {
    let store = args.folder.store()?;
    let mut ids: Vec<u32> = if args.all {
        let (reports, others): (Vec<_>, Vec<_>) =
            store.list()?.into_iter().partition(|run| run.damaged.is_none());
        for other in others {
            let id = other.id;
            eprint_line(&format!(
                "kept `{id}.json`, which is not a report; `cleave load rm {id}` deletes it"
            ));
        }
        let ended = reports.iter().filter(|run| !run.running);
        ended.map(|run| run.id).collect()
    } else {
        // Nothing is deleted if one of them does not exist.
        args.runs
            .iter()
            .map(|run| store.find(run))
            .collect::<Result<_, _>>()?
    };
    ids.sort_unstable();
    ids.dedup();
    for id in &ids {
        store.remove(*id)?;
    }
    if args.json {
        return print_json(&serde_json::json!({ "deleted": ids }));
    }
    let names: Vec<String> = ids.iter().map(ToString::to_string).collect();
    match names.as_slice() {
        [] => eprint_line("no stored runs that have ended"),
        [id] => eprint_line(&format!("deleted run {id}")),
        names => eprint_line(&format!("deleted {} runs: {}", names.len(), names.join(", "))),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stopped_run_is_not_called_ok() {
        let stopped = LoadRun {
            interrupted: true,
            ..LoadRun::default()
        };
        assert_eq!(result(&stopped), "stopped early");

        let verdict = Some("Stopped early. Split off reports.".to_owned());
        assert_eq!(
            result(&LoadRun { verdict, ..stopped }),
            "Stopped early. Split off reports."
        );
    }

    #[test]
    fn ranking_is_listed_with_its_verdict_in_place_of_its_sides() {
        let ranking = LoadRun {
            verdict: Some("Split off reports.".to_owned()),
            build: Some(Build::Debug),
            placements: vec![LoadRunPlacement {
                name: "pricing-apart".to_owned(),
                ..LoadRunPlacement::default()
            }],
            ..LoadRun::default()
        };

        let listed = table(&[ranking], 0);

        assert!(listed.contains("Split off reports. (debug build)"), "{listed}");
        assert!(!listed.contains("pricing-apart"), "{listed}");
    }
}
