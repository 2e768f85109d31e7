//! Which web handlers get a new instance for each request.

use cleave_protocol::control::InstancePolicy;
use http::Method;

use crate::support::{Home, Req, cleave, componentize, contracts};

const MARK: &str = r#"(@custom "cleave:reuse" "")"#;

/// Builds a web handler whose status is 200 plus the number of requests that its instance has had before.
fn counter(mark: &str) -> Vec<u8> {
    let module = format!(
        r#"(module {mark}
        (import "wasi:http/types@0.2.12" "[constructor]fields" (func $headers (result i32)))
        (import "wasi:http/types@0.2.12" "[constructor]outgoing-response" (func $response (param i32) (result i32)))
        (import "wasi:http/types@0.2.12" "[method]outgoing-response.set-status-code"
            (func $set-status (param i32 i32) (result i32)))
        (import "wasi:http/types@0.2.12" "[static]response-outparam.set"
            (func $respond (param i32 i32 i32 i32 i64 i32 i32 i32 i32)))
        (memory (export "memory") 1)
        (func (export "wasi:http/incoming-handler@0.2.12#handle") (param i32) (param $out i32) (local $response i32)
            (local.set $response (call $response (call $headers)))
            (drop (call $set-status (local.get $response) (i32.add (i32.const 200) (i32.load (i32.const 0)))))
            (i32.store (i32.const 0) (i32.add (i32.load (i32.const 0)) (i32.const 1)))
            (call $respond (local.get $out) (i32.const 0) (local.get $response)
                (i32.const 0) (i64.const 0) (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0))))"#
    );
    let world = "package test:reuse; world counter { export wasi:http/incoming-handler@0.2.12; }";
    componentize(&module, contracts(), world)
}

#[test]
fn web_handler_sees_an_earlier_request_only_if_its_file_or_its_settings_allow_that() {
    let rules = "[handler.marked]\ninstances = 1\n[handler.appended]\ninstances = 1\n\
        [handler.plain]\ninstances = 1\n[handler.allowed]\ninstances = 1\npolicy = \"pooled\"\n\
        [handler.forbidden]\ninstances = 1\npolicy = \"fresh\"\n";
    let home = Home::with(&[]).rules(rules).start();
    // The manual has these bytes for `printf`.
    let appended = [&counter("")[..], b"\x00\x0d\x0ccleave:reuse"].concat();
    let handlers = [
        ("plain", counter(""), InstancePolicy::Fresh),
        ("marked", counter(MARK), InstancePolicy::Pooled),
        ("appended", appended, InstancePolicy::Pooled),
        ("allowed", counter(""), InstancePolicy::Pooled),
        ("forbidden", counter(MARK), InstancePolicy::Fresh),
    ];
    for (name, file, policy) in &handlers {
        let upload = Req::new(Method::PUT, &format!("/api/v1/handlers/{name}"));
        let response = home.api.send(upload.body("application/wasm", file.clone()));
        assert_eq!(response.status, 200, "{}", response.text());
        assert_eq!(home.wait_serving(name).policy, Some(*policy), "{name}");
    }

    let check_statuses = || {
        for (name, _, policy) in &handlers {
            let get = || home.ingress.send(Req::get(&format!("/~{name}/"))).status.as_u16();
            let expected = if *policy == InstancePolicy::Fresh { [200, 200, 200] } else { [200, 201, 202] };
            assert_eq!([get(), get(), get()], expected, "{name}");
        }
    };
    check_statuses();
    // A child process has only the compiled code.
    home.place_apart();
    check_statuses();
}

#[test]
fn check_names_a_file_without_the_mark() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("site.wasm");
    for (mark, is_fresh) in [("", true), (MARK, false)] {
        std::fs::write(&file, counter(mark)).unwrap();
        let report = cleave(&["check", file.to_str().unwrap()]).ok().stdout;
        assert_eq!(report.contains("runs      fresh"), is_fresh, "{report}");
    }
}

#[test]
fn files_of_the_sdk_are_marked() {
    let home = Home::with(&["frontend"]).start();
    assert_eq!(home.wait_serving("frontend").policy, Some(InstancePolicy::Pooled));
}
