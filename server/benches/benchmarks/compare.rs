//! The time until `cleave compare` has its answer, and the precision of that answer.

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use serde_json::Value;

use crate::process::{Process, copy_components, program};
use crate::table::{Row, quantile};

const RUNS: usize = 5;
const TWO_MODULES: &str = "recommendation.wasm catalog.wasm --call recommendation list-recommendations [[]]";

/// Medians of several runs.
struct Answer {
    seconds: f64,
    /// Half of the confidence interval, in percent of the added time.
    error_percent: f64,
}

/// Runs the benchmark.
pub fn rows() -> Vec<Row> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    copy_components(directory.path());
    let files = measure(&directory.path().join("data/handlers"), TWO_MODULES);

    let shop = Process::shop(directory.path());
    let split = measure(
        directory.path(),
        &format!("--split checkout --server {}", shop.url("Cleave")),
    );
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
    ]
}

fn measure(directory: &Path, arguments: &str) -> Answer {
    let run = |_| {
        let began = Instant::now();
        let mut command = Command::new(program("cleave"));
        command.args(["compare", "--json"]).args(arguments.split(' '));
        let output = command
            .current_dir(directory)
            .env("XDG_STATE_HOME", directory)
            .output();
        let report: Value =
            serde_json::from_slice(&output.expect("the command starts").stdout).expect("a report");

        let interval = &report["summary"]["answers"][0]["added_ns"];
        let (low, high): (f64, f64) = serde_json::from_value(interval.clone()).expect("the machine is idle");
        (
            began.elapsed().as_secs_f64(),
            100.0 * (high - low) / (high + low).abs(),
        )
    };
    let (seconds, errors): (Vec<f64>, Vec<f64>) = (0..RUNS).map(run).unzip();
    Answer {
        seconds: quantile(&seconds, 0.5),
        error_percent: quantile(&errors, 0.5),
    }
}
