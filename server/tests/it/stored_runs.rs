//! Stored load tests: they are listed, shown, repeated, and used as a baseline.

use std::process::Stdio;

use cleave_common::test_seed::seeded_command;
use cleave_protocol::api::endpoints;
use serde_json::{Value, json};

use crate::support::{CommandOutput, Home, cleave_in, finish, wait_for};

/// A shop and a folder for runs.
struct Bench {
    home: Home,
    directory: tempfile::TempDir,
}

impl Bench {
    fn start() -> Self {
        Self {
            home: Home::shop().start(),
            directory: tempfile::tempdir().expect("a temporary directory can be created"),
        }
    }

    /// Runs `cleave load` with the folder of this test.
    fn load(&self, arguments: &[&str]) -> CommandOutput {
        let folder = ["--runs-dir", "runs"];
        cleave_in(
            self.directory.path(),
            &[&["load"], arguments, &folder[..]].concat(),
        )
    }

    /// Sends a short load to the shop and returns its report.
    fn measure(&self, arguments: &[&str], code: i32) -> Value {
        let target = format!("http://{}", self.home.ingress.address());
        let server = self.home.url();
        let fixed = ["--target", &target, "--server", &server, "--json", "-"];
        let ran = self.load(&[arguments, &fixed[..]].concat());
        let report = ran.json();
        // On a busy machine, the load generator may be the bottleneck.
        let is_limited = report["generator"]["limited"] == json!(true);
        ran.failed(if is_limited { 4 } else { code });
        report
    }

    /// Sends a short load whose standard output has no reader, as after `| head`.
    fn measure_unread(&self) {
        let target = format!("http://{}", self.home.ingress.address());
        let mut running = seeded_command(env!("CARGO_BIN_EXE_cleave"))
            .args(["load", "--runs-dir", "runs", "--target", &target])
            .args(["--server", &self.home.url()])
            .args(SHORT)
            .current_dir(self.directory.path())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("the command starts");
        drop(running.stdout.take());
        let status = wait_for("the load test to end", || match running.try_wait() {
            Ok(Some(status)) => Ok(status),
            other => Err(format!("{other:?}")),
        });
        assert!(matches!(status.code(), Some(0 | 4)), "{status}");
    }
}

const SHORT: [&str; 3] = ["--rate=40", "--duration=2s", "--warmup=200ms"];

#[test]
fn run_is_stored_shown_repeated_and_deleted() {
    let bench = Bench::start();
    bench.measure(&[&SHORT[..], &["--no-save"]].concat(), 0);
    assert!(!bench.directory.path().join("runs").exists());

    let report = bench.measure(&[&SHORT[..], &["--name", "main"]].concat(), 0);
    assert_eq!(report["run"]["id"], json!(1));
    let listed = bench.load(&["ls", "--json"]).ok().json();
    assert_eq!(
        (&listed[0]["id"], &listed[0]["name"]),
        (&json!(1), &json!("main"))
    );
    let stored = bench.load(&["show", "main", "--json"]).ok().json();
    assert_eq!(
        (&stored["run"], &stored["plan"]),
        (&report["run"], &report["plan"])
    );
    let shown = bench.load(&["show", "1"]).ok().stdout;
    assert!(shown.starts_with("run 1 `main`"), "{shown}");

    let repeated = bench
        .load(&["repeat", "main", "--json", "-", "--server", &bench.home.url()])
        .json();
    assert_eq!(repeated["plan"], report["plan"]);
    // The schedule is the same. How much of it is sent depends on the machine: a failed step ends its operation.
    let offered = |report: &Value| {
        report["placements"]["together"]["offered_per_s"]
            .as_f64()
            .expect("a rate")
    };
    assert_eq!(offered(&repeated), offered(&report));

    // Nothing is deleted if one of the runs does not exist.
    bench.load(&["rm", "1", "7"]).failed(1);
    bench.load(&["rm", "1"]).ok();
    let ran = bench.load(&["show", "main"]).failed(1);
    assert!(ran.stderr.contains("cleave load ls"), "{}", ran.stderr);
    bench.load(&["rm", "--all"]).ok();
    assert_eq!(bench.load(&["ls", "--json"]).ok().json(), json!([]));

    bench.measure_unread();
    let listed = bench.load(&["ls", "--json"]).ok().json();
    assert_eq!(listed.as_array().map(Vec::len), Some(1), "{listed}");
}

#[test]
fn repetition_and_baseline_keep_the_options_of_their_run() {
    let bench = Bench::start();
    let load = [
        "--rate=40",
        "--duration=500ms",
        "--warmup=0s",
        "--arrivals=constant",
    ];
    let first = bench.measure(&[&load[..], &["--users=9", "--threshold=p50<1ns"]].concat(), 3);

    let second = bench.measure(&["--baseline", "last"], 3);
    assert_eq!(second["plan"], first["plan"]);

    let third = bench
        .load(&["repeat", "2", "--json", "-", "--server", &bench.home.url()])
        .json();
    assert_eq!(third["thresholds"][0]["threshold"], "p50<1ns");
    assert_eq!(third["experiment"]["checks"]["baseline"], "1");
    assert!(third["baseline"].is_object(), "{third}");
}

#[test]
fn repetition_reaches_the_node_of_the_variable_and_names_its_address() {
    let bench = Bench::start();
    let copy = Home::shop().beside(&bench.home).start();
    let mut report = bench.measure(&["--rate=10", "--duration=500ms", "--warmup=0s"], 0);
    let repeat = |run: &str| {
        let mut command = seeded_command(env!("CARGO_BIN_EXE_cleave"));
        command
            .args(["load", "repeat", run, "--runs-dir=runs"])
            .env("CLEAVE_SERVER", copy.url())
            .current_dir(bench.directory.path())
            .stdin(Stdio::null());
        finish(&mut command).stderr
    };
    let notice = |home: &Home| format!("against http://{}.", home.ingress.address());
    let calls = |home: &Home| -> u64 {
        let handlers = home.api.fetch(&endpoints::HANDLERS).items;
        let frontend = handlers
            .iter()
            .filter(|handler| handler.name.as_str() == "frontend");
        frontend.map(|handler| handler.stats.calls).sum()
    };

    let before = [calls(&bench.home), calls(&copy)];
    let said = repeat("1");
    assert!(said.contains(&notice(&copy)), "{said}");
    assert!(
        calls(&bench.home) == before[0] && calls(&copy) > before[1],
        "{said}"
    );

    // The report of another kind of server knows no sampling.
    let file = bench.directory.path().join("run.json");
    report["sampling"] = json!("unknown");
    std::fs::write(&file, report.to_string()).unwrap();
    let said = repeat("run.json");
    assert!(said.contains(&notice(&bench.home)), "{said}");
}

#[test]
fn deleting_all_runs_keeps_other_files() {
    let folder = tempfile::tempdir().unwrap();
    let other = folder.path().join("1.json");
    std::fs::write(&other, r#"{"name": "a photo"}"#).unwrap();

    let arguments = [
        "load",
        "rm",
        "--all",
        "--runs-dir",
        folder.path().to_str().unwrap(),
    ];
    let said = crate::support::cleave(&arguments).ok().stderr;
    assert!(said.contains("kept `1.json`") && other.exists(), "{said}");
}

/// The baseline is the report of a run, but with one call less. So the shop seems to cause more calls than before.
#[test]
fn one_additional_call_is_a_regression() {
    let bench = Bench::start();
    let mut report = bench.measure(&[&SHORT[..], &["--no-save"]].concat(), 0);
    let operations = report["operation_calls"]
        .as_array_mut()
        .expect("the shop has traces");
    assert_eq!(operations.len(), 6, "{operations:?}");
    let calls = &mut operations[0]["edges"][0]["calls"];
    let before = calls.as_u64().expect("a number of calls");
    *calls = json!(before - 1);
    let folder = bench.directory.path();
    std::fs::write(folder.join("main.json"), report.to_string()).unwrap();

    let files = ["--junit", "load.xml", "--markdown", "load.md"];
    let short = ["--duration", "2s", "--warmup", "200ms"];
    let run = bench.measure(&[&["--baseline", "main.json"], &files[..], &short].concat(), 5);
    assert_eq!(run["plan"]["schedule_hash"], report["plan"]["schedule_hash"]);
    let changed = run["baseline"]["calls"].as_array().expect("a comparison");
    assert_eq!((changed.len(), &changed[0]["run"]), (1, &json!(before)));
    let junit = std::fs::read_to_string(folder.join("load.xml")).unwrap();
    assert!(junit.contains("<failure message="), "{junit}");
    let markdown = std::fs::read_to_string(folder.join("load.md")).unwrap();
    assert!(markdown.contains("regression"), "{markdown}");

    let ran = bench.load(&["--baseline", "main.json", "--rate", "90"]).failed(2);
    assert!(ran.stderr.contains("40.0 requests/s, not 90.0"), "{}", ran.stderr);
}
