//! Tests of programs (`wasi:cli/run`), with a module for WASI 0.1.

use protocol::builtin::program::{ProgramInput, decode_exit_code, run};

use super::*;

fn start(arguments: &[&str]) -> Call {
    let input = ProgramInput {
        arguments: arguments.iter().map(ToString::to_string).collect(),
        stdin: Bytes::from_static(b"dear\n"),
    };
    Call {
        function: Arc::new(run()),
        args: input.encode(),
        ..call("reader", MATH, "f", 0)
    }
}

#[tokio::test]
async fn each_run_has_its_own_input_and_exit_code() {
    let mut harness = Harness::without_router();
    let module = wat::parse_str(include_str!("program.wat")).unwrap();
    let wasm = componentize::componentize(&module, None).unwrap();
    harness.serve("reader", &wasm);
    for (arguments, code) in [(vec![], 0), (vec!["one"], 1), (vec![], 0)] {
        let value = harness.value(sampled(start(&arguments))).await;
        assert_eq!(decode_exit_code(&value), Ok(code), "{arguments:?}");
        let span = harness.spans.recv().await.unwrap();
        let lines: Vec<&str> = span.logs.iter().map(|line| line.message.as_str()).collect();
        assert_eq!(lines, ["dear"]);
    }
    let stats = harness.instance_stats();
    assert_eq!((stats.busy, stats.ended.trap), (0, 0), "{stats:?}");
}
