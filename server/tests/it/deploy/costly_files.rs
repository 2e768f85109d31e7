//! Small files that need gigabytes to be read or compiled, and compilations that nobody waits for.

use std::process::{Command, Stdio};

use cleave_protocol::api::endpoints;
use cleave_protocol::api::event_log::EventKind;
use http::Method;

use super::wait_rejected;
use crate::support::{Home, Req, children_of, cleave, is_alive, large_component, send_signal, wait_for};

/// Builds a component with a function and with further items.
fn component_with(items: &str) -> Vec<u8> {
    let text = format!(
        r#"(component {items}
            (core module $m (func (export "f"))) (core instance $i (instantiate $m))
            (func $f (canon lift (core func $i "f"))) (export "f" (func $f)))"#
    );
    wat::parse_str(text).expect("the text is well formed")
}

/// Each of its levels has eight instances of the next one, which the compiler writes out.
fn multiplying_instances() -> Vec<u8> {
    let instances = "(instance (instantiate 0))".repeat(8);
    component_with(&(0..14).fold(String::new(), |inner, _| {
        format!("(component {inner}) {instances}")
    }))
}

/// Each of its instances has a copy of many names in the validator, long before the compiler runs.
fn multiplying_names() -> Vec<u8> {
    let name = "a".repeat(1_000);
    let exports = (0..200).map(|number| format!(r#"(export "{name}{number}" (type $t))"#));
    let instances = "(instance (instantiate 0))".repeat(4_000);
    component_with(&format!(
        "(component (type $t u8) {}) {instances}",
        exports.collect::<String>()
    ))
}

fn upload(home: &Home, file: Vec<u8>) -> String {
    let request = Req::new(Method::PUT, "/api/v1/handlers/costly");
    let response = home.api.send(request.body("application/wasm", file));
    assert!(response.status.is_client_error(), "{}", response.text());
    response.text()
}

fn cancelled_deployments(home: &Home) -> Vec<String> {
    let events = home.api.fetch(&endpoints::EVENT_LOG).items.into_iter();
    events
        .filter(|event| event.kind == EventKind::DeploymentCancelled)
        .filter_map(|event| Some(event.handler?.to_string()))
        .collect()
}

#[test]
fn file_that_exhausts_the_compiler_is_rejected() {
    let home = Home::with(&[]).start();
    let problem = upload(&home, multiplying_instances());
    assert!(
        problem.contains("cannot compile the component: it needs more than"),
        "{problem}"
    );
    assert!(home.handlers().is_empty());
    assert!(cancelled_deployments(&home).is_empty());
}

#[test]
fn file_that_exhausts_the_parser_is_rejected_on_every_way_into_a_node() {
    let home = Home::with(&[]).start();
    let file = home.folder().join("costly.wasm");
    let path = file.to_str().unwrap();

    let uploaded = upload(&home, multiplying_names());
    std::fs::write(&file, multiplying_names()).unwrap();
    let copied = wait_rejected(&home, "costly");
    let checked = cleave(&["check", path]).failed(1).stdout;
    let given = cleave(&["up", path, "--ui", "127.0.0.1:0", "--ingress", "127.0.0.1:0"])
        .failed(1)
        .stderr;

    for text in [uploaded, copied, checked, given] {
        assert!(
            text.contains("cannot read the component: it needs more than"),
            "{text}"
        );
    }
}

#[test]
fn file_whose_instances_fit_into_no_node_is_rejected() {
    let home = Home::with(&[]).start();
    let instances = "(core instance (instantiate 0))".repeat(100);
    let problem = upload(
        &home,
        component_with(&format!("(core module (memory 1)) {instances}")),
    );
    assert!(
        problem.contains("no instance of the component can be created"),
        "{problem}"
    );
}

/// Waits until a node compiles, and returns the id of the compiler's process.
fn wait_for_compiler(home: &Home) -> u32 {
    let is_compiler = |pid: &u32| {
        let arguments = std::fs::read_to_string(format!("/proc/{pid}/cmdline"));
        arguments.is_ok_and(|arguments| arguments.contains("compile"))
    };
    wait_for("the compiler", || {
        let children = children_of(home.pid());
        children
            .iter()
            .copied()
            .find(is_compiler)
            .ok_or_else(|| format!("{children:?}"))
    })
}

#[test]
fn compilation_ends_with_its_request() {
    let home = Home::with(&[]).start();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("large.wasm");
    std::fs::write(&file, large_component()).unwrap();
    let mut deploy = Command::new(env!("CARGO_BIN_EXE_cleave"));
    deploy.arg("deploy").arg(&file).args(["--server", &home.url()]);
    let mut deploy = deploy.stderr(Stdio::null()).spawn().unwrap();

    // Now it cannot end by itself.
    let compiler = wait_for_compiler(&home);
    send_signal(compiler, libc::SIGSTOP);
    deploy.kill().unwrap();
    deploy.wait().unwrap();

    wait_for("the end of the compiler", || {
        if is_alive(compiler) { Err("it runs".to_owned()) } else { Ok(()) }
    });
    assert!(home.handlers().is_empty());

    let cancelled = wait_for("the event of the cancellation", || {
        let handlers = cancelled_deployments(&home);
        if handlers.is_empty() { Err("there is none".to_owned()) } else { Ok(handlers) }
    });
    assert_eq!(cancelled, ["large"]);
}

#[test]
fn compilation_ends_with_its_node() {
    let mut home = Home::with(&[]).start();
    std::fs::write(home.folder().join("large.wasm"), large_component()).unwrap();
    let compiler = wait_for_compiler(&home);
    send_signal(compiler, libc::SIGSTOP);

    assert!(home.interrupt().0.success());
    assert!(!is_alive(compiler));
}
