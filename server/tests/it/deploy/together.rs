//! A deployment of several files takes all of them or none.

use std::fs;
use std::io::Write as _;
use std::net::TcpStream;

use cleave_protocol::api::deployment::WasmForm;
use http::Method;
use serde_json::{Value, json};

use super::next_steps::failing_start;
use crate::support::{CommandOutput, Home, Req, adding, cleave_in, plug};

/// Runs `cleave deploy` with one file for each handler.
pub(crate) fn deploy(home: &Home, files: &[(&str, Vec<u8>)], options: &[&str]) -> CommandOutput {
    let folder = tempfile::tempdir().expect("a directory");
    let url = home.url();
    let mut words = [&["deploy", "--server", &url], options].concat();
    for (name, component) in files {
        fs::write(folder.path().join(name), component).expect("a file is written");
        words.push(name);
    }
    cleave_in(folder.path(), &words)
}

pub(crate) fn total(home: &Home) -> Value {
    home.call("till", "f", &json!([0])).expect::<Value>()["result"].clone()
}

/// Returns a provider and its caller, whose total is 11 times the number.
pub(super) fn release(number: u32, interface: &str) -> [(&'static str, Vec<u8>); 2] {
    [
        ("stock", adding(10 * number, &[], interface)),
        ("till", adding(number, &[interface], "app")),
    ]
}

pub(super) fn file_names(home: &Home) -> Vec<String> {
    let entries = fs::read_dir(home.folder()).expect("the folder exists");
    let mut names: Vec<String> = entries
        .map(|entry| entry.expect("it is readable").file_name().display().to_string())
        .collect();
    names.sort();
    names
}

fn form(files: &[(&str, Vec<u8>)]) -> (String, Vec<u8>) {
    let form = WasmForm::new(7);
    let named = |(name, component): &(&str, Vec<u8>)| (name.parse().expect("a name"), component.clone());
    let components: Vec<_> = files.iter().map(named).collect();
    (form.content_type(), form.encode(&components))
}

#[test]
fn one_rejected_file_leaves_all_handlers_and_files_as_they_were() {
    let mut home = Home::with(&[]).start();
    deploy(&home, &release(1, "prices"), &[]).ok();
    // Unlike missing permissions, this also stops root.
    fs::create_dir(home.folder().join("stuck.wasm")).unwrap();

    for (name, component, reason) in [
        ("till", failing_start(), "because of `till`"),
        ("till", b"a letter".to_vec(), "the file is text"),
        ("till", adding(2, &["absent"], "app"), "which no handler serves"),
        ("stuck", adding(2, &[], "other"), "cannot be written"),
    ] {
        let files = [
            ("added", adding(0, &[], "added")),
            ("stock", adding(20, &[], "prices")),
            (name, component),
        ];
        let said = deploy(&home, &files, &[]).failed(1).stderr;
        assert!(said.contains(reason), "{said}");
        assert_eq!(total(&home), 11, "{reason}");
        assert_eq!(file_names(&home), ["stock.wasm", "stuck.wasm", "till.wasm"]);
    }

    home.kill();
    home.restart();
    assert_eq!(total(&home), 11);
}

#[test]
fn files_that_change_their_interface_are_deployed_together_and_not_alone() {
    let mut home = Home::with(&[]).start();
    deploy(&home, &release(1, "prices"), &[]).ok();
    for file in release(2, "costs") {
        deploy(&home, &[file], &[]).failed(1);
    }

    deploy(&home, &release(2, "costs"), &[]).ok();
    assert_eq!(total(&home), 22);
    home.place_apart();
    deploy(&home, &release(3, "prices"), &[]).ok();
    assert_eq!(total(&home), 33);

    home.kill();
    home.restart();
    assert_eq!(total(&home), 33);
}

#[test]
fn inner_parts_are_checked_in_their_new_version() {
    let files = |number: u32, exported: &str, imported: &str| {
        let composed = plug(
            &adding(number, &["inner"], "app"),
            &adding(0, &[imported], "inner"),
        );
        [("stock", adding(10 * number, &[], exported)), ("till", composed)]
    };
    let home = Home::with(&[]).start();
    deploy(&home, &files(1, "prices", "prices"), &["--parts"]).ok();

    deploy(&home, &files(2, "costs", "costs"), &["--parts"]).ok();
    assert_eq!(total(&home), 22);
    deploy(&home, &files(3, "costs", "prices"), &["--parts"]).failed(1);
    assert_eq!(total(&home), 22);
}

#[test]
fn request_that_ends_behind_its_first_file_deploys_nothing() {
    let home = Home::with(&[]).start();
    let (content_type, body) = form(&release(1, "prices"));
    let address = home.api.address().to_string();
    let head = format!(
        "PATCH /api/v1/handlers HTTP/1.1\r\nHost: {address}\r\nContent-Type: {content_type}\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    let cut = body[..body.len() - 100].to_vec();
    let mut connection = TcpStream::connect(&address).unwrap();
    connection.write_all(&[head.as_bytes(), &cut].concat()).unwrap();
    drop(connection);

    let request = Req::new(Method::PATCH, "/api/v1/handlers").body(&content_type, cut);
    home.api.send(request).problem(400);
    assert_eq!(file_names(&home), [""; 0]);
}

#[test]
fn invalid_form_is_refused_and_a_rejection_names_its_field() {
    let home = Home::with(&[]).start();
    let send = |query: &str, files: &[(&str, Vec<u8>)]| {
        let (content_type, body) = form(files);
        let request = Req::new(Method::PATCH, &format!("/api/v1/handlers{query}"));
        home.api.send(request.body(&content_type, body))
    };
    let [stock, till] = release(1, "prices");

    send("", &[]).problem(400);
    send("", &[stock.clone(), stock.clone()]).problem(400);
    send("?parts=shop", &[stock.clone(), till.clone()]).problem(400);
    let reserved = send("", &[stock, ("queue", till.1)]).problem(422);
    assert_eq!(reserved.pointer.as_deref(), Some("/queue"));
    assert_eq!(home.handlers(), []);
}

#[test]
fn deployment_that_needs_a_child_beyond_the_limit_is_rejected() {
    let home = Home::with(&[]).placement("apart").start();
    let names: Vec<String> = (0..65).map(|number| format!("copy-{number}")).collect();
    let component = adding(1, &[], "prices");
    let files: Vec<_> = names
        .iter()
        .map(|name| (name.as_str(), component.clone()))
        .collect();

    let said = deploy(&home, &files, &[]).failed(1).stderr;
    assert!(said.contains("65 child nodes exceed the maximum of 64"), "{said}");
    assert_eq!(home.handlers(), []);
}
