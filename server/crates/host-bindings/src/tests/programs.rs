//! Tests of programs (`wasi:cli/run`) for each version of WASI, and of core modules without WIT.

use cleave_componentize::componentize;
use cleave_protocol::builtin::program::{ProgramInput, async_run, decode_exit_code, run};
use cleave_protocol::{ErrorCode, FolderGrant, Grants};
use cleave_runtime::artifact;

use super::*;

const HANDLER: &str = "program";

fn start(arguments: &[&str], stdin: impl Into<Bytes>) -> Call {
    let input = ProgramInput {
        arguments: arguments.iter().map(ToString::to_string).collect(),
        stdin: stdin.into(),
    };
    Call {
        function: Arc::new(run()),
        args: input.encode(),
        // Nobody reads the output of such a run.
        caller: HandlerName::queue(),
        ..call(HANDLER, artifact::PLAIN_FUNCTIONS, "f", 0)
    }
}

fn start_async(argument_count: usize) -> Call {
    Call {
        function: Arc::new(async_run()),
        ..start(&vec!["x"; argument_count], "")
    }
}

fn sampled(mut call: Call) -> Call {
    call.trace.sampled = true;
    call
}

fn component(module: &str) -> Vec<u8> {
    componentize(&wat::parse_str(module).unwrap(), None).unwrap()
}

impl Harness {
    async fn exit_code(&self, call: Call) -> u32 {
        decode_exit_code(&self.value(call).await).unwrap()
    }

    async fn printed_lines(&mut self) -> Vec<String> {
        let span = self.spans.recv().await.unwrap();
        span.logs.iter().map(|line| line.message.clone()).collect()
    }
}

#[tokio::test]
async fn each_run_has_its_own_input_and_exit_code() {
    let mut harness = Harness::without_router();
    harness.serve(HANDLER, &component(include_str!("programs/echo.wat")));
    for (arguments, code) in [(vec![], 0), (vec!["one"], 1), (vec![], 0)] {
        let run = sampled(start(&arguments, "dear\n"));
        assert_eq!(harness.exit_code(run).await, code, "{arguments:?}");
        assert_eq!(harness.printed_lines().await, ["dear"]);
    }
    let stats = harness.runtime.instance_stats()[0].1;
    assert_eq!((stats.busy, stats.ended.trap), (0, 0), "{stats:?}");
}

#[tokio::test]
async fn program_owns_its_memory_and_its_exit_code() {
    let mut harness = Harness::without_router();
    harness.serve(HANDLER, &component(include_str!("programs/greedy.wat")));

    // The long argument needs more than the first area for copies. No failure may become the code 0.
    let long = "x".repeat(40_000);
    for (kib, code) in [(33, 33), (128, 128), (200, 200), (256, 255)] {
        let input = format!("{}.", "x".repeat((kib << 10) - 1));
        let run = sampled(start(&["grüße", &long, &long, &long], input));
        assert_eq!(harness.exit_code(run).await, code);
        assert_eq!(harness.printed_lines().await, ["grüße"]);
    }
}

#[tokio::test]
async fn program_for_wasi_unstable_gets_its_own_layouts() {
    let harness = Harness::new(|_| {
        let settings = cleave_protocol::builtin::settings::HandlerSettings::default();
        Box::pin(async move { Ok(Reply::new(settings.encode())) })
    });
    let wasm = component(include_str!("programs/unstable.wat"));
    let (artifact, _) = harness.runtime.compile(&wasm).unwrap();
    let temp_folder = Some(FolderGrant {
        path: "/tmp".to_owned(),
        bytes_max: 1 << 20,
    });
    let policy = HandlerPolicy {
        grants: Grants {
            temp_folder,
            ..Grants::default()
        },
        ..HandlerPolicy::default()
    };
    harness.runtime.deploy(&name(HANDLER), &artifact, policy).unwrap();

    assert_eq!(harness.exit_code(start(&[], "")).await, 0);
}

#[tokio::test]
async fn initialization_is_a_program_and_precedes_the_functions_once() {
    let harness = Harness::without_router();
    let exiting = r#"(module
        (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
        (func (export "_initialize") (call $exit (i32.const 7)))
        (func (export "dummy")))"#;
    harness.serve(HANDLER, &component(exiting));
    assert_eq!(harness.exit_code(start(&[], "")).await, 7);

    let library = r#"(module
        (func (export "_start") unreachable)
        (global $offset (mut i32) (i32.const 0))
        (func (export "_initialize") (global.set $offset (i32.add (global.get $offset) (i32.const 40))))
        (func (export "addOffset") (param i32) (result i32) (i32.add (local.get 0) (global.get $offset))))"#;
    harness.serve("library", &component(library));
    let add = || Call {
        args: encode_u64(2),
        ..call("library", artifact::PLAIN_FUNCTIONS, "add-offset", 0)
    };
    for _ in 0..2 {
        assert_eq!(harness.value(add()).await, encode_u64(42));
    }
}

#[tokio::test]
async fn async_program_gets_an_instance_of_its_own_also_beside_functions() {
    for more_exports in ["", r#"(export "use" (func $use))"#] {
        let harness = Harness::without_router();
        let text = include_str!("programs/async.wat").replace(";; more exports", more_exports);
        harness.serve(HANDLER, &wat::parse_str(text).unwrap());
        let count_uses = || Call {
            args: Bytes::new(),
            ..call(HANDLER, artifact::PLAIN_FUNCTIONS, "use", 0)
        };
        let has_function = !more_exports.is_empty();
        if has_function {
            assert_eq!(harness.value(count_uses()).await, encode_u64(1));
        }

        let runs = [0, 1, 33, 0].map(|count| harness.exit_code(start_async(count)));
        assert_eq!(futures_util::future::join_all(runs).await, [0, 1, 33, 0]);
        let trap = harness.runtime.dispatch(start_async(2)).await.unwrap_err();
        assert!(
            trap.message.starts_with("`program` trapped in `wasi:cli/run"),
            "{trap}"
        );
        let old = harness.runtime.dispatch(start(&[], "")).await.unwrap_err();
        assert_eq!(old.code, ErrorCode::NotFound, "{old}");

        if has_function {
            assert_eq!(harness.value(count_uses()).await, encode_u64(2));
        }
    }
}
