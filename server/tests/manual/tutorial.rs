//! Follows docs/tutorial.md, and checks its verdict.

use std::fs;
use std::path::{Path, PathBuf};

use cleave_protocol::api::load_tests::{LoadSummary, OperationChange};
use walkdir::WalkDir;

use crate::page::steps;
use crate::reader::Reader;

/// Paths from the folder of the package, in which tests run.
const TUTORIAL: &str = "../docs/tutorial.md";
const EXAMPLE: &str = "../examples/notes";
/// The tutorial delays each direction by 50 ms, and writing a note has one call to `render`.
const ROUND_TRIP_NS: u64 = 100_000_000;
/// Keeps the report of `cleave load`, and lets `cleave trace` wait.
const CLEAVE_FUNCTION: &str = r#"cleave() {
    if [ "$1" = load ]; then set -- "$@" --json "$HERE/report.json"; fi
    if [ "$1" = trace ]; then
        # A reader is slower than the spans of the ingress and of `render`.
        for second in $(seq 60); do
            [ "$(command cleave "$@" | grep -cE '(ingress|render) POST')" -ge 2 ] && break
            sleep 1
        done
    fi
    command cleave "$@"
}"#;

fn check_verdict(reader: &Reader) {
    let report = fs::read_to_string(reader.folder.path().join("report.json")).expect("`cleave load` ran");
    let report: serde_json::Value = serde_json::from_str(&report).expect("the report is JSON");
    let summary: LoadSummary = serde_json::from_value(report["summary"].clone()).expect("it has a summary");
    let [answer] = summary.answers.as_slice() else {
        panic!("one operation uses `render`: {summary:#?}");
    };
    assert_eq!(answer.operation, "write a note");
    assert_eq!(answer.change, OperationChange::Longer, "{summary:#?}");
    // The call itself adds a few milliseconds.
    let added_ns = answer.other_ns.expect("it ran") - answer.base_ns.expect("it ran");
    assert!(
        (90..120).contains(&(added_ns * 100 / ROUND_TRIP_NS)),
        "{summary:#?}"
    );
    let placements = report["placements"]
        .as_object()
        .expect("placements were compared");
    for (name, placement) in placements {
        assert_eq!(placement["errors"], 0, "{name}: {}", placement["errors_by_kind"]);
    }
    // It would leave out the delay, which any program pays.
    assert!(report["bare_round_trip_ns"].is_null());
    let printed = format!("\"{}\" waits for 1 remote call", answer.operation);
    assert!(reader.output.iter().any(|output| output.contains(&printed)));
}

/// Checks that the example has the files that the tutorial has created, and runs the example's unit tests on them.
fn check_example(reader: &mut Reader) {
    let example = Path::new(EXAMPLE);
    let project = reader.folder.path().join("notes");
    let is_source = |entry: &walkdir::DirEntry| {
        let name = entry.file_name().to_string_lossy();
        let generated = [
            "node_modules",
            "build",
            "deps",
            "__pycache__",
            "package-lock.json",
            "README.md",
        ];
        !(name.starts_with('.')
            || name.ends_with(".wasm")
            || name.ends_with(".secret")
            || generated.contains(&&*name))
    };
    let sources = |folder: &Path| -> Vec<PathBuf> {
        let entries = WalkDir::new(folder)
            .follow_links(true)
            .sort_by_file_name()
            .into_iter()
            .filter_entry(is_source);
        let files = entries
            .flatten()
            .map(walkdir::DirEntry::into_path)
            .filter(|path| path.is_file());
        files
            .filter_map(|path| Some(path.strip_prefix(folder).ok()?.to_owned()))
            .collect()
    };
    for path in sources(example) {
        let original = example.join(&path);
        let created = project.join(&path);
        if path.to_string_lossy().contains("/test") {
            fs::copy(&original, &created).expect("the folder exists");
        }
        let [original, created] = [original, created].map(|file| fs::read_to_string(file).ok());
        assert_eq!(original, created, "{}", path.display());
    }
    assert_eq!(sources(example), sources(&project));
    let readme = fs::read_to_string(example.join("README.md")).expect("the example has a README");
    reader.follow(
        steps(&readme)
            .last()
            .expect("it ends with the commands of the tests"),
    );
}

#[test]
#[ignore = "needs node, npm, pypi, curl; soak: builds components for minutes, then measures"]
fn tutorial_ends_with_a_correct_verdict_and_its_trace() {
    for _ in 0..std::env::var("CLEAVE_TUTORIALS").map_or(1, |count| count.parse().expect("a number")) {
        follow_tutorial();
    }
}

fn follow_tutorial() {
    let tutorial = fs::read_to_string(TUTORIAL).expect("the manual has the tutorial");
    let mut reader = Reader::new();
    reader.terminal.run(CLEAVE_FUNCTION);
    for step in steps(&tutorial) {
        reader.follow(&step);
    }

    assert_eq!(reader.output.concat().matches(" serves version ").count(), 3);
    check_verdict(&reader);
    let trace = reader.output.last().expect("the last command prints a trace");
    for part in [
        "POST /notes",
        "identify",
        "POST /render",
        "add-words",
        "quic",
        "INSERT",
    ] {
        assert!(trace.contains(part), "no `{part}` in\n{trace}");
    }
    check_example(&mut reader);
}
