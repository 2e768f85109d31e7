//! Programs for WASI 0.1 and 0.3: run by `cleave run`, and by a queue.

use std::fs::{self, File};
use std::process::Command;

use cleave_protocol::api::logs::LogLine;
use http::Method;
use serde_json::{Value, json};

use crate::support::{Home, Req, cleave, wait_for};

const RULES: &str = r#"
[traces]
sampling = "all"

[queue.letters]
handler = "reader"
"#;

/// Copies its input to standard output, and its last block also to standard error. Traps at the end if it has arguments.
const COPY: &str = r#"(module
    (import "wasi_snapshot_preview1" "fd_read" (func $read (param i32 i32 i32 i32) (result i32)))
    (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
    (import "wasi_snapshot_preview1" "args_sizes_get" (func $arguments (param i32 i32) (result i32)))
    (memory (export "memory") 1)
    ;; The buffer for reading, and the start of the one for writing.
    (data (i32.const 0) "\40\00\00\00\00\10\00\00\40\00\00\00")
    (func (export "_start")
        (loop $copy
            (drop (call $read (i32.const 0) (i32.const 0) (i32.const 1) (i32.const 16)))
            (if (i32.load (i32.const 16)) (then
                (i32.store (i32.const 12) (i32.load (i32.const 16)))
                (drop (call $write (i32.const 1) (i32.const 8) (i32.const 1) (i32.const 20)))
                (br $copy))))
        (drop (call $write (i32.const 2) (i32.const 8) (i32.const 1) (i32.const 20)))
        (drop (call $arguments (i32.const 24) (i32.const 28)))
        (if (i32.gt_u (i32.load (i32.const 24)) (i32.const 1)) (then unreachable))))"#;

#[test]
fn output_arrives_byte_for_byte_also_before_a_trap() {
    let home = Home::with(&[])
        .rules("[handler.copy]\nsecrets = { key = \"env:KEY\" }\n")
        .with_variable("KEY", "hunter2")
        .start();
    fs::write(home.folder().join("copy.wasm"), wat::parse_str(COPY).unwrap()).unwrap();
    home.wait_serving("copy");

    // More than the buffers on its way hold, and mostly no text.
    let mut input: Vec<u8> = (0..=u8::MAX).cycle().take(2 << 20).collect();
    input.extend(b"\x1b[1m hunter2 \r\n\n\xff");
    let file = home.data().join("input");
    fs::write(&file, &input).unwrap();

    for (is_apart, arguments, code) in [
        (false, &[][..], 0),
        (false, &["trap"], 1),
        (true, &[], 0),
        (true, &["trap"], 1),
    ] {
        if is_apart {
            home.place_apart();
        }
        let output = Command::new(env!("CARGO_BIN_EXE_cleave"))
            .args(["run", "copy", "--server", &home.url(), "--stdin", "-", "--"])
            .args(arguments)
            .stdin(File::open(&file).unwrap())
            .output()
            .unwrap();

        let errors = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{errors}");
        assert!(output.stdout == input, "{} bytes: {errors}", output.stdout.len());
        assert!(errors.contains("\x1b[1m [secret] \r\n\n\u{fffd}"), "{errors}");
    }
}

#[test]
#[ignore = "needs components"]
fn programs_run_by_command_and_by_queue() {
    // It prints its standard input, and fails if it has arguments.
    let module = wat::parse_str(include_str!(
        "../../crates/host-bindings/src/tests/programs/echo.wat"
    ));
    let module = module.expect("the module is well formed");
    for placement in ["together", "apart"] {
        let home = Home::with(&["examples/hello"])
            .rules(RULES)
            .placement(placement)
            .start();
        fs::write(home.folder().join("reader.wasm"), &module).expect("the folder takes a file");
        home.wait_serving("reader");
        let letter = home.data().join("letter.txt");
        fs::write(&letter, "dear\n").expect("the file can be written");
        let url = home.url();
        let letter = letter.display().to_string();
        let run = |more: &[&str]| {
            let arguments = ["run", "reader", "--server", &url, "--stdin", &letter];
            cleave(&[&arguments[..], more].concat())
        };
        assert_eq!(run(&[]).ok().stdout, "dear\n", "{placement}");
        assert_eq!(run(&["--", "one"]).failed(1).stdout, "dear\n", "{placement}");
        let report = run(&["--json"]).ok().json();
        assert_eq!(report["exit_code"], json!(0));
        assert_eq!(report["lines"][0]["message"], json!("dear"));

        let request = Req::new(Method::POST, "/api/v1/queues/letters/messages");
        home.api
            .send(request.json(&json!({"text": "hello"})))
            .expect::<Value>();
        home.wait_queue("letters", |queue| queue.done == 1);
        wait_for("the message on standard output", || {
            let lines: Vec<LogLine> = home.api.list("/api/v1/logs?handler=reader");
            let is_printed = lines.iter().any(|line| line.record.message == "hello");
            is_printed.then_some(()).ok_or_else(|| format!("{lines:?}"))
        });
    }
}

#[test]
#[ignore = "needs components"]
fn async_programs_pass_their_exit_code_to_command_and_queue() {
    // With more than two arguments, their number is its exit code.
    let component = wat::parse_str(include_str!(
        "../../crates/host-bindings/src/tests/programs/async.wat"
    ));
    let home = Home::with(&["examples/hello"]).rules(RULES).start();
    fs::write(home.folder().join("reader.wasm"), component.unwrap()).unwrap();
    home.wait_serving("reader");

    for (done, is_apart) in [(1, false), (2, true)] {
        if is_apart {
            home.place_apart();
        }
        let run = ["run", "reader", "--server", &home.url(), "--"];
        cleave(&run).ok();
        cleave(&[&run[..], &["x"; 33]].concat()).failed(33);

        let request = Req::new(Method::POST, "/api/v1/queues/letters/messages");
        home.api
            .send(request.json(&json!({"text": "hello"})))
            .expect::<Value>();
        home.wait_queue("letters", |queue| queue.done == done);
    }
}
