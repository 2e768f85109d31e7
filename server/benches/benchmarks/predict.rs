//! Accuracy of `cleave predict` with the demo shop: its errors for several placements that did not run before.
//!
//! Each prediction runs as a user would start it, with `--run`. The first one only has the server's built-in estimate of
//! calls between processes. The later ones know the calls of the earlier placements, but not those of their own.

mod external;

use std::process::{Command, Stdio};

use serde_json::Value;

use crate::process::{Process, program};
use crate::table::{Bound, Row};

/// Requests per second. The shop then needs a small part of one core.
const RATE: &str = "50";
/// Measured time of each placement, before and after the change.
const DURATION: &str = "20s";

/// Largest errors of the median and of the 99th percentile.
const LIMITS: [f64; 2] = [0.15, 0.30];

/// Names of the rows for p50 and p99, and the arguments of the prediction.
const PREDICTIONS: [([&str; 2], [&str; 2]); 5] = [
    (["first_split_p50", "first_split_p99"], ["--split", "ad"]),
    (
        ["split_checkout_p50", "split_checkout_p99"],
        ["--split", "checkout"],
    ),
    (["split_catalog_p50", "split_catalog_p99"], ["--split", "catalog"]),
    (
        ["split_three_p50", "split_three_p99"],
        ["--split", "cart,currency,recommendation"],
    ),
    (["apart_p50", "apart_p99"], ["--placement", "apart"]),
];

/// Runs the benchmarks of `predict`. `only` selects those for trace files by the beginning of their names.
pub fn rows(only: &str) -> Vec<Row> {
    match only {
        "external" => external::error_rows(),
        "size" => external::size_rows(),
        _ => {
            let all = [handler_rows(), external::error_rows(), external::size_rows()]
                .into_iter()
                .flatten();
            all.filter(|row| row.name.starts_with(only)).collect()
        }
    }
}

fn handler_rows() -> Vec<Row> {
    let directory = tempfile::tempdir().expect("a directory for home");
    let home = Process::shop(directory.path());
    let mut rows = Vec::new();
    for (index, (names, arguments)) in PREDICTIONS.into_iter().enumerate() {
        let report = predict(&home, arguments);
        // The first prediction has no calls to learn from.
        let limits = if index == 0 { None } else { Some(LIMITS) };
        for (quantile, name) in names.into_iter().enumerate() {
            rows.push(row(
                &report["total"],
                name,
                quantile,
                limits.map(|limits| limits[quantile]),
            ));
        }
    }
    rows
}

fn predict(home: &Process, arguments: [&str; 2]) -> Value {
    let output = Command::new(program("cleave"))
        .args(["predict", "--run", "--json", "--seed", "7"])
        .args(["--rate", RATE, "--duration", DURATION])
        .args(["--server", home.url("Cleave"), "--target", home.url("ingress")])
        .args(arguments)
        .stderr(Stdio::inherit())
        .output()
        .expect("the prediction runs");
    assert!(output.status.success(), "the prediction succeeds");
    serde_json::from_slice(&output.stdout).expect("JSON")
}

/// Returns the error of one quantile: 0 is p50, 1 is p99.
fn row(total: &Value, name: &'static str, quantile: usize, limit: Option<f64>) -> Row {
    let key = ["p50", "p99"][quantile];
    let ms = |latency: &Value| latency[key].as_f64().expect("a latency") / 1e6;
    let measured = &total["measured"];
    let error = measured[format!("{key}_error")].as_f64().expect("an error");
    Row {
        name,
        value: error.abs(),
        limit: limit.map_or(Bound::Informational, Bound::AtMost),
        target: limit.unwrap_or_default(),
        detail: format!(
            "predicted {:.2} ms, measured {:.2} ms, before the change {:.2} ms",
            ms(&total["predicted_ns"]),
            ms(&measured["latency_ns"]),
            ms(&total["current_ns"])
        ),
    }
}
