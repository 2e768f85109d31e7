//! Predictions from trace files: their errors for the shop without Cleave's attributes, and their time and memory.
//!
//! The cost of a call for the split comes from a run of its own, and not from the one that the split is compared with.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use cleave_common::splitmix64::mix;
use cleave_os::procfs;
use serde_json::{Value, json};

use super::{DURATION, RATE};
use crate::process::{Process, program};
use crate::table::{Bound, Row};

/// The handlers that requests wait for, and the services of home.
const HANDLERS: &str = "frontend,ad,cart,catalog,checkout,currency,payment,recommendation,shipping";
const HOME: &str = "ingress,queue,state";
/// Limit and target for the error of the median.
const ERRORS: (f64, f64) = (0.2, 0.1);
const TRACES: u64 = 100_000;
/// Caller and callee of the calls of a generated trace, as indexes in [`SERVICES`].
const CALLS: [(u64, u64); 5] = [(0, 1), (1, 2), (1, 3), (0, 4), (0, 5)];
const SERVICES: [&str; 6] = ["frontend", "search", "geo", "rate", "reservation", "profile"];

/// Predicts each placement of the shop from the traces of the other one.
pub fn error_rows() -> Vec<Row> {
    let directory = tempfile::tempdir().expect("a directory for home");
    let home = Process::shop(directory.path());
    let [earlier, together, apart] = [("apart", "a"), ("together", "b"), ("apart", "c")]
        .map(|(placement, file)| record(&home, placement, directory.path().join(file)));
    let cost = format!("{}ns", predict(&earlier, &[]).0["call_cost"]["cost_ns"]["p50"]);
    let (merged, _) = predict(&apart, &["--merge", &format!("{HOME},{HANDLERS}")]);
    let (split, _) = predict(&together, &["--split", HANDLERS, "--call-cost", &cost]);
    let row = |name, from: &Value, other: &Value| {
        let ms = |report: &Value, key: &str| report["total"][key]["p50"].as_f64().expect("a latency") / 1e6;
        let predicted = ms(from, "predicted_ns");
        let measured = ms(other, "current_ns");
        Row {
            name,
            value: (predicted / measured - 1.0).abs(),
            limit: Bound::AtMost(ERRORS.0),
            target: ERRORS.1,
            detail: format!(
                "predicted {predicted:.2} ms, measured {measured:.2} ms, before the change {:.2} ms",
                ms(from, "current_ns")
            ),
        }
    };
    vec![
        row("external_merge_p50", &merged, &split),
        row("external_split_p50", &split, &merged),
    ]
}

/// Sends requests to a placement, and writes their traces to a file as another system would.
fn record(home: &Process, placement: &str, file: PathBuf) -> PathBuf {
    let run = |arguments: &[&str]| {
        let mut command = Command::new(program("cleave"));
        command
            .args(arguments)
            .args(["--server", home.url("Cleave")])
            .stdout(Stdio::null());
        assert!(
            command.status().is_ok_and(|status| status.success()),
            "{arguments:?} succeeds"
        );
    };
    home.place(placement);
    run(&[
        "load",
        "--target",
        home.url("ingress"),
        "--rate",
        RATE,
        "--duration",
        DURATION,
        "--seed",
        "7",
    ]);
    // Children send their spans in batches.
    std::thread::sleep(Duration::from_secs(2));
    let path = file.to_str().expect("a path in UTF-8");
    run(&[
        "trace",
        "--handler",
        "ingress",
        "--since",
        DURATION,
        "--limit",
        "20000",
        "--export",
        path,
    ]);
    let strip = |line: &str| {
        let mut trace: Value = serde_json::from_str(line).expect("a trace");
        remove_own_attributes(&mut trace);
        format!("{trace}\n")
    };
    let exported = std::fs::read_to_string(&file).expect("the export");
    std::fs::write(&file, exported.lines().map(strip).collect::<String>()).expect("the traces");
    file
}

/// Removes the attributes `cleave.*`, and the scope by which an import recognizes Cleave's spans.
fn remove_own_attributes(json: &mut Value) {
    match json {
        Value::Array(items) => {
            items.retain(|item| !item["key"].as_str().is_some_and(|key| key.starts_with("cleave.")));
            items.iter_mut().for_each(remove_own_attributes);
        }
        Value::Object(fields) => {
            fields.remove("scope");
            fields.values_mut().for_each(remove_own_attributes);
        }
        _ => {}
    }
}

/// Ranks the boundaries in many traces, and in a tenth of them. Each trace is a file, as Jaeger's API returns it.
pub fn size_rows() -> Vec<Row> {
    let directory = tempfile::tempdir().expect("a directory for traces");
    let tenth = directory.path().join("tenth");
    std::fs::create_dir(&tenth).expect("a folder");
    let mut bytes = 0;
    for id in 1..=TRACES {
        let folder = if id % 10 == 0 { &tenth } else { directory.path() };
        let text = trace(id).to_string();
        bytes += text.len();
        std::fs::write(folder.join(format!("{id}.json")), text).expect("a file");
    }
    let [(small_s, _), (large_s, peak)] =
        [(tenth.as_path(), TRACES / 10), (directory.path(), TRACES)].map(|(path, traces)| {
            let start = Instant::now();
            let (report, peak) = predict(path, &[]);
            assert_eq!(report["total"]["count"], traces, "all traces are used");
            (start.elapsed().as_secs_f64(), peak)
        });
    let row = |name, value, limit, target, detail| Row {
        name,
        value,
        limit: Bound::AtMost(limit),
        target,
        detail,
    };
    vec![
        row(
            "size_seconds",
            large_s,
            60.0,
            60.0,
            format!("{TRACES} traces of 11 spans, {} MB", bytes / 1_000_000),
        ),
        row(
            "size_peak_mib",
            peak as f64 / f64::from(1 << 20),
            1_024.0,
            1_024.0,
            "resident memory".to_owned(),
        ),
        row(
            "size_tenth_share",
            small_s / large_s,
            0.15,
            0.1,
            format!("{small_s:.1} s of {large_s:.1} s"),
        ),
    ]
}

/// Returns a trace in Jaeger's format.
fn trace(id: u64) -> Value {
    let hex = |number: u64| format!("{:016x}", mix(id << 8 | number));
    let tag = |key: &str, value: &str| json!({"key": key, "type": "string", "value": value});
    let span = |number: u64, parent: Option<u64>, (kind, service): (&str, u64), duration: u64| {
        let parent =
            parent.map(|parent| json!({"refType": "CHILD_OF", "traceID": hex(0), "spanID": hex(parent)}));
        json!({
            "traceID": hex(0), "spanID": hex(number), "operationName": format!("/hotel.Service/Call{}", number.div_ceil(2)),
            "references": Vec::from_iter(parent), "startTime": 1_700_000_000_000_000 + id * 50_000 + number * 1_500,
            "duration": duration + mix(id ^ number) % 200, "logs": [], "processID": format!("p{service}"),
            "tags": [tag("span.kind", kind), tag("component", "gRPC"), tag("internal.span.format", "proto")],
        })
    };
    let mut spans = vec![span(0, None, ("server", 0), 20_000)];
    for (caller, callee) in CALLS {
        let work = if callee == 1 { 7_500 } else { 1_000 };
        spans.push(span(
            callee * 2 - 1,
            Some(caller * 2),
            ("client", caller),
            work + 1_200,
        ));
        spans.push(span(callee * 2, Some(callee * 2 - 1), ("server", callee), work));
    }
    let process = |(index, name): (usize, &&str)| {
        let tags = [
            tag("hostname", &format!("{name}-1")),
            tag("ip", "10.0.0.1"),
            tag("jaeger.version", "Go-2.30.0"),
        ];
        (format!("p{index}"), json!({"serviceName": name, "tags": tags}))
    };
    let processes: serde_json::Map<_, _> = SERVICES.iter().enumerate().map(process).collect();
    json!({"data": [{"traceID": hex(0), "spans": spans, "processes": processes}]})
}

/// Returns the report, and the most memory that the command had, in bytes.
fn predict(traces: &Path, arguments: &[&str]) -> (Value, u64) {
    let report = tempfile::NamedTempFile::new().expect("a file for the report");
    let mut child = Command::new(program("cleave"))
        .args(["predict", "--json", "--traces"])
        .arg(traces)
        .args(arguments)
        .stdout(report.reopen().expect("the file for the report"))
        .spawn()
        .expect("the prediction starts");
    let mut peak = 0;
    while child.try_wait().expect("its status").is_none() {
        peak = procfs::field_bytes(&format!("/proc/{}/status", child.id()), "VmHWM").unwrap_or(peak);
        std::thread::sleep(Duration::from_millis(10));
    }
    assert!(
        child.wait().is_ok_and(|status| status.success()),
        "the prediction succeeds"
    );
    (serde_json::from_reader(report).expect("JSON"), peak)
}
