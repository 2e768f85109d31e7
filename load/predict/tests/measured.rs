//! Estimates from the traces of the shops in `xtask/applications/splits`, against what their splits and merges really did.
//!
//! `measure.py --save` of that folder writes the data, on an idle machine.

use std::path::Path;
use std::sync::Arc;

use cleave_load_generator::progress::Sink;
use cleave_load_predict::systems::predict_files;
use serde_json::{Value, json};

#[derive(Clone, Copy)]
struct Limits {
    in_range_min: f64,
    /// Of the larger end to the smaller one, in the median.
    ratio_max: f64,
}

const GOOD: Limits = Limits {
    in_range_min: 0.8,
    ratio_max: 3.0,
};
/// Spans have no sizes, and a third of the operations have large responses or concurrent requests. The manual states how
/// weak these ranges are, and this keeps them from getting worse.
const WEAK: Limits = Limits {
    in_range_min: 0.4,
    ratio_max: 4.0,
};

/// Checks the ranges for the change from one form of the shops to another one.
fn check(traces: &str, request: Value, before: &str, after: &str, limits: Limits) {
    let request = serde_json::from_value(request).expect("a request");
    let sink: Sink = Arc::new(|_| {});
    let mut ratios = Vec::new();
    let mut misses = Vec::new();

    for shop in ["django-shop", "express-shop", "fastapi-shop"] {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("tests/measured")
            .join(shop);
        let medians: Value =
            serde_json::from_slice(&std::fs::read(folder.join("p50_ns.json")).expect("a file"))
                .expect("JSON");
        let prediction = predict_files(&[folder.join(traces).with_extension("json.gz")], &request, &sink)
            .expect("a prediction");

        for (path, ns) in medians[before].as_object().expect("paths") {
            let real = medians[after][path].as_i64().expect("a time") - ns.as_i64().expect("a time");
            let operation = prediction
                .operations
                .iter()
                .find(|row| row.name.ends_with(&path[1..]));
            let range = operation.and_then(|row| row.change_ns).expect("a number");

            let ratio = range.high as f64 / range.low as f64;
            ratios.push(ratio.max(ratio.recip()));
            if !(range.low..=range.high).contains(&real) {
                misses.push(format!("{shop} {path}: {real} ns is not {range}"));
            }
        }
    }

    ratios.sort_by(f64::total_cmp);
    assert!(
        1.0 - misses.len() as f64 / ratios.len() as f64 >= limits.in_range_min,
        "{misses:#?}"
    );
    assert!(ratios[ratios.len() / 2] <= limits.ratio_max, "{ratios:.1?}");
}

#[test]
fn ranges_of_recordings_contain_the_real_splits() {
    check("recorded", json!({"split": ["catalog"]}), "one", "two", GOOD);
}

#[test]
fn ranges_of_traces_contain_some_real_splits() {
    check(
        "traced-one",
        json!({"split": ["catalog"]}),
        "traced-one",
        "traced-two",
        WEAK,
    );
}

#[test]
fn ranges_of_traces_contain_the_real_merges() {
    check(
        "traced-two",
        json!({"merge": [["store", "catalog"]]}),
        "traced-two",
        "traced-one",
        GOOD,
    );
}
