//! Programs for WASI 0.1 and 0.3: run by `cleave run`, and by a queue.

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
        std::fs::write(home.folder().join("reader.wasm"), &module).expect("the folder takes a file");
        home.wait_serving("reader");
        let letter = home.data().join("letter.txt");
        std::fs::write(&letter, "dear\n").expect("the file can be written");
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
    std::fs::write(home.folder().join("reader.wasm"), component.unwrap()).unwrap();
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
