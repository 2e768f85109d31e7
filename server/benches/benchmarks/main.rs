//! Benchmarks that compare alternatives side by side in one run and print ratios.
//!
//! Run by `cargo xtask bench NAME`. A missed limit is only reported and does not fail the run. The last lines name the
//! machine, because absolute values depend on it.

#![expect(clippy::print_stdout, reason = "a table is what this program is for")]

mod calibration;
mod calls;
mod cluster;
mod compare;
mod http;
mod interfaces;
mod isolation;
mod placement;
mod pods;
mod predict;
mod process;
mod public;
mod queue;
mod record;
mod request;
mod resilience;
mod shop;
mod sql;
mod table;
mod traces;
mod transports;
mod ui;
mod wire;

use std::path::PathBuf;
use std::process::{Command, ExitCode};

/// Async threads. Both runtimes of a node have at least two, and a hop uses one of them.
const WORKERS: usize = 2;

fn main() -> ExitCode {
    // tonic uses the default of the process, and rustls has two to choose from. An error means that it is already set.
    let _ = cleave_common::connector::crypto_provider().install_default();
    // `cargo bench` adds `--bench`.
    let words: Vec<String> = std::env::args()
        .skip(1)
        .filter(|word| !word.starts_with("--"))
        .collect();
    let executor = match tokio::runtime::Builder::new_multi_thread()
        .worker_threads(WORKERS)
        .enable_all()
        .build()
    {
        Ok(executor) => executor,
        Err(error) => {
            println!("benchmarks: cannot start the async runtime: {error}");
            return ExitCode::FAILURE;
        }
    };
    let name = words.first().map_or("", String::as_str);
    let mut runs = serde_json::Value::Null;
    let rows = match name {
        "calibration" => {
            let (rows, comparisons) = calibration::rows(&executor, words.get(1..).unwrap_or_default());
            runs = comparisons;
            rows
        }
        "calls" => calls::rows(&executor, words.get(1).map_or("", String::as_str)),
        "cluster" => cluster::rows(&executor),
        "compare" => compare::rows(&executor, words.get(1).map_or("", String::as_str)),
        "http" => http::rows(words.get(1).map_or("", String::as_str)),
        "interfaces" => interfaces::rows(&executor, words.get(1).map_or("", String::as_str)),
        interfaces::native::SERVER => {
            interfaces::native::run(&words[1..]);
            return ExitCode::SUCCESS;
        }
        "isolation" => isolation::rows(),
        "ladder" => transports::rows(&executor),
        "moves" => placement::rows(),
        "pods" => pods::rows(&executor),
        "predict" => predict::rows(words.get(1).map_or("", String::as_str)),
        "public" => public::rows(&executor),
        public::native::AXUM | public::native::TONIC => {
            public::native::run(name);
            return ExitCode::SUCCESS;
        }
        "queue" => queue::rows(&executor, words.get(1..).unwrap_or_default()),
        "record" => record::rows(),
        "resilience" => resilience::rows(&executor, words.get(1).map_or("", String::as_str)),
        "shop" => shop::rows(),
        shop::services::SERVICE => {
            shop::services::run();
            return ExitCode::SUCCESS;
        }
        "sql" => sql::rows(&executor),
        "traces" => traces::rows(&executor),
        "ui" => ui::rows(&executor, words.get(1).map_or("", String::as_str)),
        "wire" => wire::rows(&executor),
        other => {
            println!(
                "benchmarks: unknown benchmark `{other}`; use one of calibration, calls, cluster, compare, http, interfaces, isolation, ladder, moves, pods, predict, public, queue, record, resilience, shop, sql, traces, ui, wire"
            );
            return ExitCode::from(2);
        }
    };
    let machine = machine();
    let commit = commit();
    println!("{}\n{machine}, commit {commit}", table::text(&rows));
    let directory = directory();
    match table::write(&directory, name, &rows, &runs, (&machine, &commit)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            println!("benchmarks: cannot write `{}`: {error}", directory.display());
            ExitCode::FAILURE
        }
    }
}

/// Returns the folder for the results.
fn directory() -> PathBuf {
    std::env::var_os("CLEAVE_BENCH_DIR").map_or_else(|| PathBuf::from("target/bench"), PathBuf::from)
}

/// Returns processor, cores and kernel, as far as they are known.
fn machine() -> String {
    let model = cleave_os::procfs::field("/proc/cpuinfo", "model name");
    let model = model.as_deref().unwrap_or("unknown processor");
    let cores = std::thread::available_parallelism().map_or(0, std::num::NonZeroUsize::get);
    let kernel = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    format!("{model}, {cores} cores, Linux {}", kernel.trim())
}

fn commit() -> String {
    Command::new("git")
        .args(["rev-parse", "--short", "HEAD"])
        .output()
        .ok()
        .filter(|output| output.status.success())
        .map_or_else(
            || "unknown".into(),
            |output| String::from_utf8_lossy(&output.stdout).trim().to_owned(),
        )
}
