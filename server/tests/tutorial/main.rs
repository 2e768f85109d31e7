//! Follows docs/tutorial.md with a copy of the binary in a temporary directory, and checks its verdict.
//!
//! The test is a program of its own, so that it does not measure while other tests run. It fails if the registries npm
//! and PyPI cannot be reached. Only the addresses differ from the tutorial.

#![expect(clippy::print_stdout, reason = "a failed test shows its terminals")]

mod terminal;

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use protocol::api::load_tests::{LoadSummary, OperationChange};
use walkdir::WalkDir;

use terminal::Terminal;

/// Paths from the folder of the package, in which tests run.
const TUTORIAL: &str = "../docs/tutorial.md";
const EXAMPLE: &str = "../examples/notes";
/// The address in the tutorial's commands.
const INGRESS: &str = "http://127.0.0.1:8080";
/// The tutorial delays each direction by 50 ms, and writing a note has one call to `render`.
const ROUND_TRIP_NS: u64 = 100_000_000;
/// Maximum time until a response has the documented content, which can depend on a queue.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(60);

/// A block of code in the tutorial.
enum Step {
    /// Commands, and the JSON that they print if the tutorial shows it.
    Run(String, Option<String>),
    Write {
        path: String,
        text: String,
        appends: bool,
    },
}

fn steps(markdown: &str) -> Vec<Step> {
    let parts: Vec<&str> = markdown.split("```").collect();
    let mut steps = Vec::new();
    for [before, block] in parts.as_chunks().0 {
        let (language, text) = block.split_once('\n').expect("a block has lines");
        match (language, steps.last_mut()) {
            ("sh", _) => steps.push(Step::Run(text.trim().to_owned(), None)),
            ("json", Some(Step::Run(_, output))) => *output = Some(text.trim().to_owned()),
            ("text", _) => {}
            _ => {
                let sentence = before
                    .trim_end()
                    .strip_suffix("`:")
                    .and_then(|text| text.rsplit_once('`'));
                let (verb, path) = sentence.unwrap_or_else(|| panic!("no file is named before:\n{text}"));
                steps.push(Step::Write {
                    path: path.to_owned(),
                    text: text.to_owned(),
                    appends: verb.trim_end().ends_with("Add to"),
                });
            }
        }
    }
    steps
}

/// A reader of the tutorial.
struct Reader {
    terminal: Terminal,
    /// The terminal of `cleave dev`.
    dev: Terminal,
    ingress: String,
    /// All that the commands have printed.
    output: Vec<String>,
    folder: tempfile::TempDir,
}

impl Reader {
    fn new() -> Self {
        let folder = tempfile::tempdir().expect("a directory");
        fs::create_dir(folder.path().join("bin")).expect("a directory");
        fs::copy(env!("CARGO_BIN_EXE_cleave"), folder.path().join("bin/cleave")).expect("a file");
        let open = || {
            let mut terminal = Terminal::open();
            terminal.run(&format!("cd '{}'", folder.path().display()));
            terminal.run("HERE=$PWD; export PATH=\"$HERE/bin:$PATH\" XDG_STATE_HOME=\"$HERE/state\"");
            terminal
        };
        let mut terminal = open();
        let dev = open();
        // Until `cleave dev` runs, no node answers.
        let unused = TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr());
        terminal.run(&format!(
            r#"export CLEAVE_SERVER=http://{}
            cleave() {{
                if [ "$1" = load ]; then set -- "$@" --json "$HERE/report.json"; fi
                if [ "$1" = trace ]; then
                    # A reader is slower than the spans of the ingress and of `render`.
                    for second in $(seq 60); do
                        [ "$(command cleave "$@" | grep -cE '(ingress|render) POST')" -ge 2 ] && break
                        sleep 1
                    done
                fi
                command cleave "$@"
            }}"#,
            unused.expect("a free port")
        ));
        Self {
            terminal,
            dev,
            ingress: String::new(),
            output: Vec::new(),
            folder,
        }
    }

    fn project(&self) -> PathBuf {
        self.folder.path().join("notes")
    }

    fn follow(&mut self, step: &Step) {
        match step {
            Step::Run(commands, _) if commands == "cleave dev" => self.start_dev(),
            Step::Run(commands, expected) => {
                let commands = commands.replace(INGRESS, &self.ingress);
                let deadline = Instant::now() + QUEUE_TIMEOUT;
                let mut output = self.terminal.run(&commands);
                while expected
                    .as_ref()
                    .is_some_and(|json| without_id(json) != without_id(&output))
                {
                    assert!(Instant::now() < deadline, "{output}\nis not\n{expected:?}");
                    output = self.terminal.run(&format!("sleep 1\n{commands}"));
                }
                self.output.push(output);
            }
            Step::Write { path, text, appends } => {
                let file = self.project().join(path);
                let before = appends.then(|| fs::read_to_string(&file).expect("the file exists") + "\n");
                fs::write(file, before.unwrap_or_default() + text).expect("the folder exists");
            }
        }
    }

    fn start_dev(&mut self) {
        self.dev
            .start("cd notes; exec cleave dev --ui 127.0.0.1:0 --ingress 127.0.0.1:0");
        let output = self
            .dev
            .read_until(|line| line.starts_with("  shell ") || line == "waiting for a change");
        assert_eq!(output.matches(" serves version ").count(), 3, "{output}");
        let address = |label: &str| {
            let (_, rest) = output
                .split_once(label)
                .expect("`cleave dev` prints its addresses");
            format!("http://{}", rest.split(['/', ' ']).next().unwrap_or_default())
        };
        self.ingress = address("  page     http://");
        self.terminal
            .run(&format!("CLEAVE_SERVER={}", address("CLEAVE_SERVER=http://")));
    }
}

/// Parses a response, and removes the random id of a note.
fn without_id(json: &str) -> Option<serde_json::Value> {
    let mut value: serde_json::Value = serde_json::from_str(json).ok()?;
    if let Some(object) = value.as_object_mut() {
        object.remove("id");
    }
    Some(value)
}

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
        let created = reader.project().join(&path);
        if path.to_string_lossy().contains("/test") {
            fs::copy(&original, &created).expect("the folder exists");
        }
        let [original, created] = [original, created].map(|file| fs::read_to_string(file).ok());
        assert_eq!(original, created, "{}", path.display());
    }
    assert_eq!(sources(example), sources(&reader.project()));
    let readme = fs::read_to_string(example.join("README.md")).expect("the example has a README");
    reader.follow(
        steps(&readme)
            .last()
            .expect("it ends with the commands of the tests"),
    );
}

#[test]
#[ignore = "needs node, npm, python3, curl; soak: builds components for minutes, then measures"]
fn tutorial_ends_with_a_correct_verdict_and_its_trace() {
    for _ in 0..std::env::var("CLEAVE_TUTORIALS").map_or(1, |count| count.parse().expect("a number")) {
        follow_tutorial();
    }
}

fn follow_tutorial() {
    let tutorial = fs::read_to_string(TUTORIAL).expect("the manual has the tutorial");
    let mut reader = Reader::new();
    for step in steps(&tutorial) {
        reader.follow(&step);
    }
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
