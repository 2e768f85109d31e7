//! The time until `cleave compare` has its answer, the precision of that answer, and how often it is right.

mod gate;
mod planted;

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use serde_json::Value;
use tokio::runtime::Runtime;

use crate::process::{Process, copy_components, program};
use crate::table::{Row, quantile};

const RUNS: usize = 5;
const RANKINGS: usize = 3;
/// Lines of a terminal of the default size.
const SCREEN_LINES: f64 = 24.0;
const TWO_MODULES: &str = "recommendation.wasm catalog.wasm --call recommendation list-recommendations [[]]";

/// Medians of several runs.
struct Answer {
    seconds: f64,
    /// Half of the confidence interval, in percent of the added time.
    error_percent: f64,
}

/// Runs the parts of the benchmark that have rows whose names begin with `only`.
pub fn rows(executor: &Runtime, only: &str) -> Vec<Row> {
    let is_wanted = |part: &str| part.starts_with(only) || only.starts_with(part);
    let directory = tempfile::tempdir().expect("a temporary directory");
    let shop = Process::shop(directory.path());

    let mut rows = Vec::new();
    if is_wanted("compare") {
        rows.extend(times(directory.path(), &shop));
    }
    if is_wanted("rank") {
        rows.extend(ranking(directory.path(), &shop));
    }
    if is_wanted("planted") {
        rows.extend(planted::rows(executor, directory.path(), &shop));
    }
    rows.retain(|row| row.name.starts_with(only));
    rows
}

fn times(directory: &Path, shop: &Process) -> Vec<Row> {
    let of_files = tempfile::tempdir().expect("a temporary directory");
    copy_components(of_files.path());
    let files = measure(&of_files.path().join("data/handlers"), TWO_MODULES);

    let arguments = format!("--split checkout --server {}", shop.url("Cleave"));
    let split = measure(directory, &arguments);
    let benefits = measure(directory, &format!("{arguments} --faults"));
    vec![
        Row::at_most(
            "compare_files_s",
            files.seconds,
            (30.0, 15.0),
            "two small modules, with the start of their node",
        ),
        Row::at_most(
            "compare_split_s",
            split.seconds,
            (15.0, 10.0),
            "checkout in the running shop",
        ),
        Row::at_most(
            "compare_split_error_percent",
            split.error_percent,
            (10.0, 5.0),
            "of the time that this split adds",
        ),
        Row::at_most(
            "compare_faults_s",
            benefits.seconds,
            (45.0, 45.0),
            "the same with its benefits",
        ),
    ]
}

/// Ranks the cuts of the shop as a user does, with the text for a terminal.
fn ranking(directory: &Path, shop: &Process) -> [Row; 2] {
    let arguments = format!("compare --rank --server {}", shop.url("Cleave"));
    let rank = |_| {
        let began = Instant::now();
        let screen = String::from_utf8(output(directory, &arguments)).expect("text");
        assert!(screen.contains("CPU moved"), "no ranking: {screen}");
        (began.elapsed().as_secs_f64(), screen.lines().count() as f64)
    };

    let (seconds, lines): (Vec<f64>, Vec<f64>) = (0..RANKINGS).map(rank).unzip();
    [
        Row::at_most(
            "rank_s",
            quantile(&seconds, 0.5),
            (90.0, 45.0),
            "the cuts of the running shop",
        ),
        Row::at_most(
            "rank_lines",
            quantile(&lines, 1.0),
            (SCREEN_LINES, SCREEN_LINES),
            "of its longest report",
        ),
    ]
}

fn measure(directory: &Path, arguments: &str) -> Answer {
    let compare = |_| {
        let began = Instant::now();
        let output = run(directory, &format!("compare {arguments}"));
        let report: Value = serde_json::from_slice(&output).expect("a report");

        let interval = &report["summary"]["answers"][0]["added_ns"];
        let (low, high): (f64, f64) = serde_json::from_value(interval.clone()).expect("the machine is idle");
        (
            began.elapsed().as_secs_f64(),
            100.0 * (high - low) / (high + low).abs(),
        )
    };
    let (seconds, errors): (Vec<f64>, Vec<f64>) = (0..RUNS).map(compare).unzip();
    Answer {
        seconds: quantile(&seconds, 0.5),
        error_percent: quantile(&errors, 0.5),
    }
}

/// Runs a command of `cleave`, and returns its JSON.
fn run(directory: &Path, arguments: &str) -> Vec<u8> {
    output(directory, &format!("{arguments} --json"))
}

/// Runs a command of `cleave`, and returns what it has printed.
fn output(directory: &Path, arguments: &str) -> Vec<u8> {
    let output = Command::new(program("cleave"))
        .args(arguments.split(' '))
        .current_dir(directory)
        .env("XDG_STATE_HOME", directory)
        .output();
    output.expect("the command starts").stdout
}
