//! The steps that a deployment and a check name: each of them works as it is printed.

use std::fs;
use std::process::Command;

use cleave_protocol::api::handlers::{Handler, NextStep, NextStepKind};
use http::Method;

use crate::support::{
    CommandOutput, Home, Req, UserModules, cleave, cleave_in, component, componentize, contracts, finish,
    read_component, rejecting_consumer, settings_reader,
};

pub(super) fn upload(home: &Home, name: &str, component: Vec<u8>) -> Vec<NextStep> {
    let request = Req::new(Method::PUT, &format!("/api/v1/handlers/{name}"));
    let response = home.api.send(request.body("application/wasm", component));
    response.expect::<Handler>().next_steps
}

fn codes(steps: &[NextStep], kind: NextStepKind) -> Vec<&str> {
    let steps = steps.iter().filter(|step| step.kind == kind);
    steps.filter_map(|step| step.code.as_deref()).collect()
}

/// Runs a printed command in a shell.
pub(super) fn shell(line: &str) -> CommandOutput {
    let script = format!("cleave() {{ \"$0\" \"$@\"; }}; {line}");
    finish(Command::new("sh").args(["-c", &script, env!("CARGO_BIN_EXE_cleave")]))
}

#[test]
#[ignore = "needs components"]
fn printed_commands_and_urls_reach_the_handlers() {
    let rules = "[ingress]\nroutes = { \"/api\" = \"routed\" }\n";
    let home = Home::with(&[]).rules(rules).start();
    let [cart, recommendation] = ["cart", "recommendation"].map(|name| component(name).display().to_string());
    let deployed = cleave(&["deploy", &cart, &recommendation, "--server", &home.url()]).ok();
    assert!(
        deployed
            .stderr
            .contains("no handler serves `shop:catalog/catalog"),
        "{deployed:?}"
    );

    let calls = Vec::from_iter(
        deployed
            .stdout
            .lines()
            .filter(|line| line.contains("cleave call ")),
    );
    assert_eq!(calls.len(), 2, "{deployed:?}");
    for call in calls {
        shell(call).ok();
    }

    for (name, path) in [("routed", "/api/"), ("other", "/~other/")] {
        let steps = upload(&home, name, read_component("guests/http-echo"));
        let url = format!("http://{}{path}", home.ingress.address());
        assert_eq!(codes(&steps, NextStepKind::Open), [url]);
        assert!(home.ingress.send(Req::get(path)).status.is_success(), "{path}");
    }

    let detail: Handler = home.api.get("/api/v1/handlers/recommendation");
    assert!(
        detail
            .next_steps
            .iter()
            .any(|step| step.kind == NextStepKind::Provide)
    );
    assert!(home.handlers().iter().all(|listed| listed.next_steps.is_empty()));
}

#[test]
#[ignore = "needs components"]
fn second_web_handler_is_told_how_it_gets_the_root() {
    let mut home = Home::with(&[]).start();
    let [first, second] =
        ["first", "second"].map(|name| upload(&home, name, read_component("guests/http-echo")));
    assert_eq!(first[0].text, "send it a request");
    let line = second[0].text.split('`').find(|part| part.starts_with("root"));

    home.interrupt();
    fs::write(home.rules_file(), format!("[ingress]\n{}\n", line.unwrap())).unwrap();
    home.restart();
    home.wait_serving("second");
    let detail: Handler = home.api.get("/api/v1/handlers/second");
    let root = format!("http://{}/", home.ingress.address());
    assert_eq!(codes(&detail.next_steps, NextStepKind::Open), [root]);
}

#[test]
#[ignore = "needs components"]
fn suggested_lines_are_a_configuration_that_needs_no_further_ones() {
    let mut home = Home::with(&[]).start();
    let components = [
        ("consumer", rejecting_consumer(), "[queue.consumer]"),
        ("reader", settings_reader(), "settings = "),
        ("tcp", read_component("guests/tcp-client"), "sockets = "),
        ("files", read_component("guests/files"), "temp_folder = "),
        ("sql", read_component("guests/sql-client"), "databases = "),
    ];
    let mut rules = String::new();
    for (name, component, expected) in &components {
        let lines = codes(&upload(&home, name, component.clone()), NextStepKind::Configure).join("\n");
        assert!(lines.contains(expected), "{name}: {lines}");
        rules.push_str(&format!("{lines}\n"));
    }

    home.interrupt();
    fs::write(home.rules_file(), rules).expect("the rules can be written");
    home.restart();
    for (name, ..) in components {
        home.wait_serving(name);
        let detail: Handler = home.api.get(&format!("/api/v1/handlers/{name}"));
        assert_eq!(
            codes(&detail.next_steps, NextStepKind::Configure),
            [""; 0],
            "{name}"
        );
    }

    let consumer: Handler = home.api.get("/api/v1/handlers/consumer");
    let publish = codes(&consumer.next_steps, NextStepKind::Command).concat();
    shell(&format!("{publish} --server {}", home.url())).ok();
}

#[test]
fn lone_web_handler_gets_the_root_path_and_keeps_it() {
    let mut home = Home::with(&[]).start();
    for (name, path) in [("web", "/"), ("admin", "/~admin/")] {
        let steps = upload(&home, name, crashing_service());
        let url = format!("http://{}{path}", home.ingress.address());
        assert_eq!(codes(&steps, NextStepKind::Open), [url]);
    }

    home.interrupt();
    home.restart();
    // The crash shows which handler the request has reached.
    let page = home.ingress.send(Req::get("/"));
    assert!(
        page.status == 502 && !page.text().contains("admin"),
        "{}",
        page.text()
    );
}

/// Builds a component that traps in each HTTP request.
fn crashing_service() -> Vec<u8> {
    let module =
        r#"(module (func (export "wasi:http/incoming-handler@0.2.0#handle") (param i32 i32) unreachable))"#;
    let world = "
        package test:crash;
        world crash { export wasi:http/incoming-handler@0.2.0; }
        package wasi:http@0.2.0 {
            interface types { resource incoming-request; resource response-outparam; }
            interface incoming-handler {
                use types.{incoming-request, response-outparam};
                handle: func(request: incoming-request, response-out: response-outparam);
            }
        }";
    componentize(module, wit_parser::Resolve::default(), world)
}

/// Builds a component that traps at its start.
pub(super) fn failing_start() -> Vec<u8> {
    let text = r#"(component
        (core module $m (func $start unreachable) (start $start) (func (export "f")))
        (core instance $i (instantiate $m))
        (func (export "f") (canon lift (core func $i "f"))))"#;
    wat::parse_str(text).expect("the component is well formed")
}

#[test]
#[ignore = "needs components"]
fn check_says_how_to_reach_a_file_and_what_fails() {
    let folder = tempfile::tempdir().unwrap();
    let write = |file: &str, content: &[u8]| fs::write(folder.path().join(file), content).unwrap();
    let check = |files: &[&str]| cleave_in(folder.path(), &[&["check"], files].concat());
    write("My Hello.wasm", &read_component("examples/hello"));
    write("my_hello.wasm", &read_component("examples/hello"));
    write("crash.wasm", &crashing_service());
    write("broken.wasm", &failing_start());
    write("cleave.toml", b"[handler.broken]\nsettings = { a = \"b\" }\n");

    let text = check(&["My Hello.wasm", "crash.wasm"]).ok().stdout;
    for part in [
        "My Hello.wasm  ok",
        "cleave deploy 'My Hello.wasm'",
        r#"cleave call my-hello greet '{"name": "text"}'"#,
        "crash.wasm  crashes at a request",
        "http://127.0.0.1:8080/~crash/",
        "1 of 2 can be served",
    ] {
        assert!(text.contains(part), "`{part}` is missing in:\n{text}");
    }

    let report = check(&["--json", "My Hello.wasm", "my_hello.wasm", "broken.wasm"])
        .failed(1)
        .json();
    assert_eq!(report[0]["handler"], "my-hello");
    assert_eq!(report[0]["next_steps"][0]["kind"], "command");
    for (index, reason) in [(1, "the same handler name"), (2, "could not start")] {
        assert!(report[index]["reason"].to_string().contains(reason), "{report}");
    }
}

#[test]
fn check_says_ok_only_if_its_request_has_not_crashed() {
    let folder = tempfile::tempdir().unwrap();
    UserModules::Web.write(folder.path(), 1);
    for (files, verdict) in [
        (&["kiosk.wasm"][..], "kiosk.wasm  crashes at a request"),
        (
            &["kiosk.wasm", "pricing.wasm"],
            "kiosk.wasm  fails in a check, which has no state, callees",
        ),
    ] {
        let text = cleave_in(folder.path(), &[&["check"], files].concat())
            .ok()
            .stdout;
        assert!(text.contains(verdict), "{text}");
    }
}

#[test]
fn normal_return_ends_a_body_that_was_not_finished() {
    let module = r#"(module
        (import "wasi:http/types@0.2.12" "[constructor]fields" (func $headers (result i32)))
        (import "wasi:http/types@0.2.12" "[constructor]outgoing-response" (func $response (param i32) (result i32)))
        (import "wasi:http/types@0.2.12" "[method]outgoing-response.body" (func $body (param i32 i32)))
        (import "wasi:http/types@0.2.12" "[method]outgoing-body.write" (func $stream (param i32 i32)))
        (import "wasi:io/streams@0.2.12" "[method]output-stream.blocking-write-and-flush" (func $write (param i32 i32 i32 i32)))
        (import "wasi:http/types@0.2.12" "[static]response-outparam.set"
            (func $respond (param i32 i32 i32 i32 i64 i32 i32 i32 i32)))
        (memory (export "memory") 1)
        (data (i32.const 64) "hello")
        (func (export "wasi:http/incoming-handler@0.2.12#handle") (param i32) (param $out i32) (local $response i32)
            (call $body (local.tee $response (call $response (call $headers))) (i32.const 0))
            (call $respond (local.get $out) (i32.const 0) (local.get $response)
                (i32.const 0) (i64.const 0) (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0))
            (call $stream (i32.load (i32.const 4)) (i32.const 0))
            (call $write (i32.load (i32.const 4)) (i32.const 64) (i32.const 5) (i32.const 16))))"#;
    let world = "package test:sloppy; world sloppy { export wasi:http/incoming-handler@0.2.12; }";
    let home = Home::with(&[]).start();
    upload(&home, "sloppy", componentize(module, contracts(), world));

    for _ in 0..3 {
        let response = home.ingress.send(Req::get("/~sloppy/"));
        assert_eq!(
            (response.status.as_u16(), response.text().as_str()),
            (200, "hello")
        );
    }
}

#[test]
fn addresses_get_the_command_that_downloads_them() {
    let home = Home::with(&[]).start();
    let server = home.url();
    let url = format!("{server}/app.wasm");
    let curl = format!("`curl -fL {url} -o app.wasm`");
    let pull = "`wkg oci pull localhost:5000/team/app:1.0 -o app.wasm`";

    for (address, expected) in [
        ("oci://localhost:5000/team/app:1.0", pull),
        ("localhost:5000/team/app:1.0", pull),
        (&url, &curl),
    ] {
        for arguments in [
            &["deploy", address, "--server", &server][..],
            &["canary", "start", "app", address, "--server", &server],
            &["check", address],
            &["up", address, "--ui=127.0.0.1:0", "--ingress=127.0.0.1:0"],
        ] {
            let ran = cleave_in(&home.folder(), arguments).failed(1);
            assert!(
                format!("{}{}", ran.stdout, ran.stderr).contains(expected),
                "{ran:?}"
            );
        }
    }
}
