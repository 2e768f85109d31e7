//! Runs the commands of the first pages in their order, and does what their text asks of the reader in between.
//!
//! Other tests run at the same time, so these check that a measurement has an answer, and not its numbers.

use std::fs;
use std::path::Path;
use std::time::Instant;

use cleave_common::polling::wait_for;
use cleave_common::test_port::reserve_address;
use cleave_common::test_seed::seed;
use cleave_protocol::api::Build;
use serde_json::{Value, json};

use crate::page::{Step, steps};
use crate::reader::Reader;

const README: &str = "../README.md";
const FIRST_HANDLER: &str = "../docs/first-handler.md";
/// The first section of the README that needs more than the binary.
const AFTER_MAIN_USES: &str = "## Start from existing code";
/// The only command that does not run, because it runs these tests.
const NOT_RUN: &str = "cargo test";
/// The binary under test takes the place of this command, which would compile another one.
const CARGO_RUN: &str = "cargo run --";
/// Stands for the reader's own application.
const DJANGO_PROJECT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/manual/django_project");
/// The exit code of a complete load test whose generator got too little CPU time.
const GENERATOR_WAS_LATE: u8 = 4;

#[test]
fn readme_drops_in_a_module_shows_a_trace_and_measures_a_split() {
    let page = read(README);
    let (main_uses, _) = page
        .split_once(AFTER_MAIN_USES)
        .expect("the README has this section");
    let printed = follow(README, main_uses);

    for expected in [
        "\"EUR\"",
        "list-products",
        "Slowest call by self time: ",
        "Cost of each cut",
        "composed: its 2 parts run as handlers",
        "got the same answers after the split",
        "composed and composed-catalog in processes of their own",
        Build::CURRENT.label(),
    ] {
        assert!(printed.contains(expected), "no `{expected}` in:\n{printed}");
    }
    assert!(!printed.contains("warning: "), "{printed}");
}

#[test]
#[ignore = "needs pypi, curl"]
fn further_commands_of_the_readme_work_in_their_order() {
    let page = read(README);
    let (_, rest) = page
        .split_once(AFTER_MAIN_USES)
        .expect("the README has this section");
    follow(README, rest);
}

#[test]
#[ignore = "needs curl"]
fn commands_of_the_demo_work_in_their_order() {
    let path = "../docs/demo.md";
    let page = read(path);
    let printed = follow(path, &page);

    for number in 1..=3 {
        let (_, step) = page
            .split_once(&format!("\n{number}. **"))
            .expect("the page has three steps");
        let (button, _) = step.split_once("**").expect("a step begins with its button");
        assert!(
            printed.contains(&format!("{number}. {button} ")),
            "the demo does not name `{button}`"
        );
    }
}

#[test]
#[ignore = "needs pypi, curl"]
fn commands_of_the_first_handler_work_in_their_order() {
    let printed = follow(FIRST_HANDLER, &read(FIRST_HANDLER));

    assert!(printed.contains("cleave call greeter greet"), "{printed}");
    assert!(
        !printed.contains("cleave:handler/exports"),
        "the build hook of Python is shown"
    );
}

fn read(page: &str) -> String {
    fs::read_to_string(page).expect("the page exists")
}

/// Follows the text of a page, and returns all that its commands have printed.
fn follow(page: &str, text: &str) -> String {
    let mut reader = Reader::new();
    reader
        .terminal
        .run(r#"curl() { command curl --fail --silent --show-error "$@"; }"#);

    for step in steps(text) {
        let Step::Run(block, None) = &step else {
            reader.follow(&step);
            continue;
        };
        let commands = commands(block);
        if page != FIRST_HANDLER && repeats_first_handler(&commands) {
            println!("the test of {FIRST_HANDLER} runs {commands:?}");
            continue;
        }

        for command in commands {
            let began = Instant::now();
            run(&mut reader, &command);
            println!("`{command}` took {:.0?}", began.elapsed());
        }
    }

    reader.stop_node();
    assert!(!reader.output.is_empty(), "{page} has no commands");
    reader.output.concat()
}

/// Returns the commands of a block that must run, without their comments.
fn commands(block: &str) -> Vec<String> {
    let block = block.replace("\\\n", "");
    block
        .lines()
        .map(|line| line.split_once("  #").map_or(line, |(command, _)| command).trim())
        .filter(|command| !command.is_empty() && *command != NOT_RUN)
        .map(|command| command.replace(CARGO_RUN, "cleave"))
        .collect()
}

/// Returns true for exactly the commands of the first handler, without its requests. A second build would cost minutes.
fn repeats_first_handler(block: &[String]) -> bool {
    let mut original = Vec::new();
    for step in steps(&read(FIRST_HANDLER)) {
        match step {
            Step::Run(block, _) => original.extend(commands(&block)),
            Step::Write { .. } => return false,
            Step::Excerpt { .. } => {}
        }
    }

    original.retain(|command| !command.starts_with("curl "));
    original == block
}

/// Runs a command with what it presupposes.
fn run(reader: &mut Reader, command: &str) {
    match Vec::from_iter(command.split_whitespace()).as_slice() {
        ["cleave", "record", .., "runserver"] => record_django(reader, command),
        ["cleave", "up", "app.wasm"] => serve_file(reader, command),
        ["cleave", "load", "--split" | "--compare", ..] | ["cleave", "compare", "--split", ..] => {
            measure(reader, command)
        }
        // One operation and the fewest rounds do, because no verdict is checked.
        ["cleave", "compare", "--rank", ..] => {
            measure(reader, &format!("{command} --target / --duration 1s"))
        }
        ["cleave", "compare", ..] => reader.run(&format!("{command} || [ $? = {GENERATOR_WAS_LATE} ]"), None),
        ["cleave", "predict", "--traces", "traces/", ..] => {
            write_traces(&reader.directory().join("traces"));
            reader.run(command, None);
        }
        ["cleave", "trace", "show", "ID"] => {
            let id = visit_home_page(reader);
            reader.run(&command.replace("ID", &id), None);
        }
        _ => reader.follow(&Step::Run(command.to_owned(), None)),
    }
}

/// Runs a comparison, which must measure each placement and restore the one that it found.
fn measure(reader: &mut Reader, command: &str) {
    let before = ask(reader, "cleave place");
    reader.run(&format!("{command} || [ $? = {GENERATOR_WAS_LATE} ]"), None);
    assert_eq!(ask(reader, "cleave place")["desired"], before["desired"]);

    let report = ask(reader, "cleave load show last");
    let placements = report["placements"].as_object().expect("the run is stored");
    assert!(placements.len() >= 2, "{placements:?}");
    assert_eq!(report["seed"], seed());
    assert_eq!(report["build"], json!(Build::CURRENT));
    for (name, placement) in placements {
        // A busy machine can shed some requests. No request may fail for another reason.
        let requests = placement["requests"].as_u64().expect("a count");
        let errors = placement["errors"].as_u64().expect("a count");
        let shed = placement["shed"].as_u64().unwrap_or(0);
        assert_eq!(errors, shed, "{name}: {}", placement["errors_by_kind"]);
        assert!(2 * shed < requests, "{name}: {shed} of {requests} were shed");
    }
}

/// Returns the JSON of a command that is not on the page.
fn ask(reader: &mut Reader, command: &str) -> Value {
    reader
        .terminal
        .run(&format!("{command} --json >\"$HERE/answer.json\""));
    let answer = fs::read(reader.folder.path().join("answer.json")).expect("the command has run");
    serde_json::from_slice(&answer).expect("it prints JSON")
}

/// Sends a request, and returns the id of its trace as soon as that has the calls of the web handler.
fn visit_home_page(reader: &mut Reader) -> String {
    reader.open_home_page();
    wait_for("a trace", || {
        let traces = ask(reader, "cleave trace ls");
        let is_request = |trace: &&Value| {
            trace["name"]
                .as_str()
                .is_some_and(|name| name.starts_with("GET "))
        };
        let newest = traces["items"].as_array().into_iter().flatten().find(is_request);
        let id = newest.and_then(|trace| trace["trace_id"].as_str());
        let id = id.ok_or_else(|| traces.to_string())?;

        // The span of the web handler ends after those of its calls, so it arrives last.
        let trace = ask(reader, &format!("cleave trace show {id}"));
        let mut rows = trace["spans"].as_array().into_iter().flatten();
        let is_complete = rows.any(|row| row["span"]["peer"] == "ingress");
        is_complete
            .then(|| id.to_owned())
            .ok_or_else(|| trace.to_string())
    })
}

/// Runs the command with a component of the shop, runs the call that it prints, and presses Ctrl-C.
fn serve_file(reader: &mut Reader, command: &str) {
    let mut terminal = reader.open_terminal();
    terminal.run(
        r#"cleave demo --export "$HERE/exported"; cp "$HERE/exported/data/handlers/currency.wasm" app.wasm"#,
    );

    terminal.start(&format!("{command} --ui 127.0.0.1:0 --ingress 127.0.0.1:0"));
    let printed = terminal.read_until(|line| line.contains("cleave call app "));
    reader.run(printed.lines().last().expect("it has printed the call"), None);
    terminal.interrupt();
}

/// Runs the command in a Django project, uses the application, and presses Ctrl-C.
fn record_django(reader: &mut Reader, command: &str) {
    let address = reserve_address();
    let mut terminal = reader.open_terminal();
    terminal.run(&format!(
        "cp -R '{DJANGO_PROJECT}' .; cd django_project
        python3 -m venv .venv; . .venv/bin/activate
        pip install --quiet --no-compile -r requirements.txt
        export PYTHONUNBUFFERED=1"
    ));

    terminal.start(&format!("{command} {address}"));
    terminal.read_until(|line| line.starts_with("Quit the server"));
    reader.run(&format!("curl 'http://{address}/?visit=[1-40]'"), None);

    let report = terminal.interrupt();
    assert!(
        report.contains("Closest: ") && report.contains("prices"),
        "{report}"
    );
}

/// Writes traces in Zipkin's format, in which `search` calls `geo`.
fn write_traces(folder: &Path) {
    let mut spans = Vec::new();
    for trace in 1..=40_u64 {
        // Each span is within the one before it.
        for (depth, (service, kind)) in
            (1..).zip([("search", "SERVER"), ("search", "CLIENT"), ("geo", "SERVER")])
        {
            spans.push(json!({
                "traceId": format!("{trace:032x}"),
                "id": format!("{depth:016x}"),
                "parentId": (depth > 1).then(|| format!("{:016x}", depth - 1)),
                "name": "nearby",
                "kind": kind,
                "localEndpoint": { "serviceName": service },
                "timestamp": (1_700_000_000 + trace) * 1_000_000 + depth * 500,
                "duration": 8_000 - depth * 1_000,
            }));
        }
    }

    fs::create_dir_all(folder).expect("a directory");
    fs::write(folder.join("zipkin.json"), json!(spans).to_string()).expect("a file");
}
