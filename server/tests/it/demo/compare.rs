//! `cleave compare` with the files of a user, in a folder that has nothing else.

use std::process::Command;

use serde_json::Value;

use super::{DemoProcess, Workspace};
use crate::examples::split;
use crate::support::{
    UserModules, children_of, componentize, finish, is_alive, plug, remembering_pair, wait_for,
};

/// Returns a command whose home folder is that of the temporary files, so that these show all that it leaves.
fn compare(workspace: &Workspace, arguments: &str) -> Command {
    let mut command = workspace.command(&["compare"]);
    command.args(split(arguments)).env("HOME", workspace.temporary());
    command.env_remove("XDG_STATE_HOME").env_remove("XDG_CACHE_HOME");
    command
}

#[track_caller]
fn assert_nothing_is_left(workspace: &Workspace) {
    assert!(
        workspace.temporary_files().is_empty(),
        "{:?}",
        workspace.temporary_files()
    );
    assert_eq!(workspace.work().read_dir().expect("it is there").count(), 2);
}

#[test]
fn two_files_get_an_answer_and_leave_nothing() {
    let workspace = Workspace::new();
    UserModules::Web.write(&workspace.work(), 3);

    // The exit code depends on the speed of the machine.
    let report = finish(&mut compare(
        &workspace,
        "kiosk.wasm pricing.wasm --rate 20 --duration 1s --json",
    ))
    .json();
    assert_nothing_is_left(&workspace);
    assert_eq!(report["changed_answers"], Value::Null);

    for (side, is_remote) in [("together", false), ("apart", true)] {
        let placement = &report["placements"][side];
        let nodes = &placement["calls"]["nodes"];
        assert_eq!(nodes["kiosk"] != nodes["pricing"], is_remote, "{nodes}");

        let request = &placement["operations"][0]["typical_request"];
        let calls = request["calls"].as_array().expect("a waterfall");
        let shapes = Vec::from_iter(
            calls
                .iter()
                .map(|call| format!("{} {}", call["depth"], call["name"])),
        );
        assert_eq!(
            shapes,
            [
                "0 \"kiosk\"",
                "1 \"pricing times-ten\"",
                "1 \"pricing times-ten\"",
                "1 \"pricing times-ten\""
            ]
        );
        assert!(calls.iter().all(|call| call["remote"] == is_remote), "{request}");

        let ns = |of: &Value| of["duration_ns"].as_u64().expect("a time");
        let inner: u64 = calls[1..].iter().map(ns).sum();
        assert!(
            0 < inner && inner < ns(&calls[0]) && ns(&calls[0]) <= ns(request),
            "{request}"
        );
    }
}

#[test]
fn printed_command_measures_a_function_and_a_baseline_shows_what_a_change_brings() {
    let workspace = Workspace::new();
    UserModules::Functions.write(&workspace.work(), 20);
    let files = "tax.wasm billing.wasm --duration 1s";
    let refused = finish(&mut compare(
        &workspace,
        &format!("{files} --rate 20 --split tax --delay 1ms --name before"),
    ))
    .failed(1)
    .stderr;
    let ready = refused
        .lines()
        .find_map(|line| line.strip_prefix("  cleave compare "))
        .expect(&refused);
    assert!(
        ready.ends_with(r#"--call billing total '{"amount":1}'"#),
        "{refused}"
    );
    assert_nothing_is_left(&workspace);
    finish(&mut compare(&workspace, ready));

    UserModules::Functions.write(&workspace.work(), 2);
    let again = finish(&mut compare(
        &workspace,
        &format!("{files} --baseline before --html r.html"),
    ));
    // Noise can make a time worse than the baseline, and a failed check comes first.
    let (failure, _) = again.stdout.split_once("The split ").expect(&again.stdout);
    assert!(
        failure.is_empty() || failure.starts_with("Worse than "),
        "{again:?}"
    );
    let page = std::fs::read_to_string(workspace.work().join("r.html")).unwrap();
    for text in [
        ": 2 calls instead of 20",
        "Changed: billing ",
        "at a network delay of 1ms",
        "Measured on 20",
        "Versions: billing <code>",
        "2 × per request",
        "Processes: ingress with billing; tax",
    ] {
        assert!(page.contains(text), "no `{text}`: {again:?}");
    }
    assert_eq!(
        page.matches(">tax times-ten<").count(),
        4,
        "two calls on each side"
    );
}

#[test]
fn composed_file_with_a_callee_that_remembers_gives_the_same_answers_as_parts() {
    let workspace = Workspace::new();
    let [caller, callee] = remembering_pair();
    std::fs::write(workspace.work().join("app.wasm"), plug(&caller, &callee)).unwrap();

    let ran = finish(&mut compare(
        &workspace,
        "app.wasm --rate 20 --duration 1s --call app f 7",
    ));
    assert!(ran.stderr.contains("app: its 2 parts run as handlers"), "{ran:?}");
    assert!(ran.stderr.contains("same answers"), "{ran:?}");
    assert!(!ran.stdout.contains("The split changes the answers"), "{ran:?}");
}

/// Composes two components that each want 40 MiB. The answer is the number of pages that the callee has got.
fn greedy_file() -> Vec<u8> {
    let build = |world: &str, import: &str, export: &str, answer: &str| {
        let wit = format!(
            "package test:numbers; interface app {{ f: func() -> u32; }} interface pages {{ f: func() -> u32; }}
            world module {{ {world} export {export}; }}"
        );
        let module = format!(
            r#"(module {import} (memory 1) (func (export "test:numbers/{export}#f") (result i32)
                (drop (memory.grow (i32.sub (i32.const 640) (memory.size)))) {answer}))"#
        );
        componentize(&module, wit_parser::Resolve::default(), &wit)
    };

    let import = r#"(import "test:numbers/pages" "f" (func $pages (result i32)))"#;
    let caller = build("import pages;", import, "app", "(call $pages)");
    plug(&caller, &build("", "", "pages", "(memory.size)"))
}

/// The whole file has one limit of memory, and as parts each has its own.
#[test]
fn changed_answers_are_reported_before_the_cost() {
    let workspace = Workspace::new();
    std::fs::write(workspace.work().join("app.wasm"), greedy_file()).unwrap();

    let arguments = "app.wasm --rate 20 --duration 1s --call app f '[]'";
    let ran = finish(&mut compare(&workspace, arguments)).failed(6);
    let text = Vec::from_iter(ran.stdout.split_whitespace()).join(" ");
    assert!(
        text.starts_with("The split changes the answers. With app and app-pages in"),
        "{ran:?}"
    );
    assert!(
        text.contains("than in the whole file: `640` instead of `1`"),
        "{ran:?}"
    );
}

#[test]
fn start_page_that_calls_nobody_is_not_measured() {
    let workspace = Workspace::new();
    UserModules::Web.write(&workspace.work(), 0);
    std::fs::copy(
        workspace.work().join("kiosk.wasm"),
        workspace.work().join("stall.wasm"),
    )
    .unwrap();
    let of_two = finish(&mut compare(&workspace, "kiosk.wasm stall.wasm pricing.wasm")).failed(1);
    assert!(of_two.stderr.contains("reaches pricing"), "{of_two:?}");
    assert!(!of_two.stderr.contains("same answers"), "{of_two:?}");

    let refused = finish(&mut compare(&workspace, "kiosk.wasm pricing.wasm"))
        .failed(1)
        .stderr;
    assert!(
        refused.contains("reaches pricing") && refused.contains("pricing.wasm --target /PATH"),
        "{refused}"
    );
}

#[test]
fn requests_of_a_baseline_are_not_blamed_for_a_broken_module() {
    let workspace = Workspace::new();
    UserModules::Web.write(&workspace.work(), 1);
    finish(&mut compare(
        &workspace,
        "kiosk.wasm pricing.wasm --rate 20 --duration 1s --name before",
    ));

    let mut repeat = workspace.command(&["load", "repeat", "before"]);
    repeat
        .env("HOME", workspace.temporary())
        .env_remove("XDG_STATE_HOME");
    let refused = finish(&mut repeat).failed(1).stderr;
    assert!(
        refused.contains("cleave compare FILE… --baseline before"),
        "{refused}"
    );

    let broken = finish(&mut compare(&workspace, "kiosk.wasm --baseline before")).failed(1);
    assert!(
        broken.stderr.contains("look for a change in the modules"),
        "{broken:?}"
    );
    assert!(!broken.stderr.contains("--target"), "{broken:?}");
}

#[test]
fn missing_file_is_named_before_other_requests() {
    let workspace = Workspace::new();
    UserModules::Functions.write(&workspace.work(), 1);
    let [caller, _] = remembering_pair();
    std::fs::write(workspace.work().join("app.wasm"), caller).unwrap();

    let refused = finish(&mut compare(&workspace, "app.wasm tax.wasm --call app f 7"))
        .failed(1)
        .stderr;
    let cause = refused
        .find("also name the file that exports it")
        .expect(&refused);
    let others = refused
        .find("not in a module, check the function and the arguments")
        .expect(&refused);
    assert!(cause < others, "{refused}");
}

#[test]
fn wrong_path_gets_no_advice_about_the_modules() {
    let workspace = Workspace::new();
    UserModules::Web.write(&workspace.work(), 1);
    let [caller, _] = remembering_pair();
    std::fs::write(workspace.work().join("app.wasm"), caller).unwrap();

    let arguments = "kiosk.wasm pricing.wasm app.wasm --target /~ingress/nothing";
    let refused = finish(&mut compare(&workspace, arguments)).failed(1).stderr;
    assert!(
        refused.contains("404") && refused.contains("--target"),
        "{refused}"
    );
    assert!(!refused.contains("also name the file"), "{refused}");
}

#[test]
fn answer_that_is_too_large_for_the_check_is_no_failed_request() {
    let workspace = Workspace::new();
    let work = workspace.work();
    UserModules::Web.write(&work, 1);
    std::fs::create_dir(work.join("public")).unwrap();
    std::fs::write(work.join("public/large.bin"), vec![0; 17 << 20]).unwrap();
    std::fs::write(
        work.join("cleave.toml"),
        "[ingress]\nstatic = { '/files' = 'public' }",
    )
    .unwrap();

    // The request reaches no handler, so the command ends after the check.
    let arguments = "kiosk.wasm pricing.wasm --target /files/large.bin";
    let refused = finish(&mut compare(&workspace, arguments)).failed(1).stderr;
    assert!(
        refused.contains("they have more than 16 MiB without the split"),
        "{refused}"
    );
    assert!(!refused.contains("has succeeded"), "{refused}");
}

#[test]
fn only_functions_of_the_whole_file_are_offered() {
    let workspace = Workspace::new();
    let [caller, callee] = remembering_pair();
    std::fs::write(workspace.work().join("app.wasm"), plug(&caller, &callee)).unwrap();

    let refused = finish(&mut compare(&workspace, "app.wasm")).failed(1).stderr;
    assert!(refused.contains("--call app f"), "{refused}");
    assert!(!refused.contains("--call app-memory"), "{refused}");
}

#[test]
fn path_for_files_without_http_is_answered_with_a_call() {
    let workspace = Workspace::new();
    UserModules::Functions.write(&workspace.work(), 1);

    let arguments = "tax.wasm billing.wasm --target /";
    let refused = finish(&mut compare(&workspace, arguments)).failed(1).stderr;
    assert!(refused.contains("no file exports an HTTP handler"), "{refused}");
    assert!(refused.contains("--call billing total"), "{refused}");
    assert!(
        !refused.contains("cleave deploy") && !refused.contains("[ingress]"),
        "{refused}"
    );
}

#[test]
fn ctrl_c_leaves_no_process_and_no_file() {
    let workspace = Workspace::new();
    UserModules::Web.write(&workspace.work(), 1);
    // First while the node starts, and then while it measures.
    for is_measuring in [false, true] {
        let running = DemoProcess::start(compare(&workspace, "kiosk.wasm pricing.wasm --duration 10m"));
        let processes = wait_for("the processes", || {
            let mut processes = children_of(running.id());
            processes.extend(processes.clone().into_iter().flat_map(children_of));
            (processes.len() > usize::from(is_measuring)
                && (!is_measuring || running.output().contains("Measuring at")))
            .then_some(processes)
            .ok_or_else(|| running.output())
        });

        let (status, output) = running.stop_with_signal(libc::SIGINT);
        // A measurement ends by itself, with the rounds that it has.
        assert_eq!(
            output.contains("stopped without a result"),
            !is_measuring,
            "{output}"
        );
        assert_eq!(status.code(), Some(130), "{output}");
        // A node that still reads its files ends at once. The process of its parser then notices that by itself.
        if !is_measuring {
            assert!(!is_alive(processes[0]));
            wait_for("the end of the parser", || {
                let running = processes.iter().find(|pid| is_alive(**pid));
                running.map_or(Ok(()), |pid| Err(format!("{pid} runs")))
            });
        }
        assert!(!processes.into_iter().any(is_alive));
        assert_nothing_is_left(&workspace);
    }
}

#[test]
fn temporary_node_does_not_start_for_a_command_that_has_ended() {
    let workspace = Workspace::new();
    UserModules::Web.write(&workspace.work(), 1);
    let mut command = Command::new("true").spawn().unwrap();
    command.wait().unwrap();

    let parent = format!("--stop-with-parent={}", command.id());
    for start in [["up", "kiosk.wasm"], ["demo", "--no-open"]] {
        let mut node = workspace.command(&start);
        node.args([&parent, "--ui=127.0.0.1:0", "--ingress=127.0.0.1:0"]);
        let refused = finish(&mut node).failed(1).stderr;
        assert!(refused.contains("has ended"), "{refused}");
        assert_nothing_is_left(&workspace);
    }
}

#[test]
fn mistakes_are_named_before_a_node_starts() {
    let workspace = Workspace::new();
    UserModules::Web.write(&workspace.work(), 1);
    for (arguments, reason) in [
        ("--html no/r.html", "cannot write `no/r.html`"),
        ("--html .", "cannot write `.`"),
        ("missing.wasm", "`missing.wasm`"),
        ("--call tax times-ten pricing.wasm", "after any files"),
        ("--target http://127.0.0.1:1/", "only a path"),
    ] {
        let ran = finish(&mut compare(&workspace, &format!("kiosk.wasm {arguments}")));
        assert!(
            ran.stderr.starts_with("cleave compare: ") && ran.stderr.contains(reason),
            "{ran:?}"
        );
    }
}
