//! Nodes with many handlers, and the cost of deploying one more. Its floor is the compilation of the same file.
//!
//! The handlers are tiny, so that their compilation does not hide what grows with their number. Each calls the three
//! before it.

use std::cell::Cell;
use std::fmt::Write as _;
use std::hint::black_box;
use std::time::{Duration, Instant};

use http::Method;
use serde_json::json;
use tokio::runtime::Runtime;

use super::server::{Server, wait_until};
use super::{Comparison, Figure, Side, Table, measure_sides};
use crate::process::write_file;
use crate::request::{JSON, Request};
use crate::wire::cpu_seconds;

/// Numbers of handlers. A node has at most 64 children, so there are fewer apart.
pub const TOGETHER: [usize; 2] = [10, 100];
const APART: [usize; 2] = [6, 60];
const CALLEES: usize = 3;
/// Number of measurements of each side.
const DEPLOYMENTS: usize = 8;
/// Time in which a node finishes a change after its answer.
const SETTLING: Duration = Duration::from_millis(250);

pub(super) fn add_rows(table: &mut Table<'_>, executor: &Runtime) {
    let rows = [
        ("deploy_together", ("together", TOGETHER)),
        ("deploy_apart", ("apart", APART)),
    ];
    table.add(
        &rows,
        || (),
        |(), &(placement, sizes)| deploy(executor, placement, sizes),
    );
}

/// Starts a node with the handlers `h0`, `h1` and so on. It records all traces, and has the empty queue `jobs`.
pub fn start(executor: &Runtime, handlers: usize) -> Server<'_> {
    Server::node(executor, |directory| {
        write_file(
            directory,
            "cleave.toml",
            b"[traces]\nsampling = \"all\"\n[queue.jobs]\n",
        );
        for number in 0..handlers {
            write_file(
                directory,
                &format!("data/handlers/h{number}.wasm"),
                &component(number, 0),
            );
        }
    })
}

/// Returns a call of a handler that leads to so many levels of further calls.
pub fn call(number: usize, depth: u32) -> Request {
    Request::json(
        &format!("/api/v1/call/bench:h{number}/work/run"),
        &json!({ "args": { "depth": depth } }),
    )
}

/// Builds a handler. Each version has other code, so that no cache has it.
fn component(number: usize, version: usize) -> Vec<u8> {
    let [mut imports, mut core_imports, mut calls, mut exports] = [const { String::new() }; 4];
    for callee in number.saturating_sub(CALLEES)..number {
        let _ = write!(
            imports,
            r#"(import "bench:h{callee}/work@0.1.0" (instance $h{callee}
                (export "run" (func (param "depth" u32) (result u32)))))
            (core func $h{callee} (canon lower (func $h{callee} "run")))"#
        );
        let _ = write!(
            core_imports,
            r#"(import "" "h{callee}" (func $h{callee} (param i32) (result i32)))"#
        );
        let _ = write!(
            calls,
            "(drop (call $h{callee} (i32.sub (local.get 0) (i32.const 1))))"
        );
        let _ = write!(exports, r#"(export "h{callee}" (func $h{callee}))"#);
    }

    let text = format!(
        r#"(component {imports}
        (core module $m {core_imports}
            (func (export "run") (param i32) (result i32) (if (local.get 0) (then {calls})) (i32.const {version})))
        (core instance $c (instantiate $m (with "" (instance {exports}))))
        (func $run (param "depth" u32) (result u32) (canon lift (core func $c "run")))
        (instance $i (export "run" (func $run)))
        (export "bench:h{number}/work@0.1.0" (instance $i)))"#
    );
    wat::parse_str(text).expect("the component is valid")
}

fn deploy(executor: &Runtime, placement: &str, sizes: [usize; 2]) -> Figure {
    let comparison = Comparison {
        sizes,
        counted: "handlers",
        unit: "deployment",
        baseline: "compiling it",
    };
    let nodes = sizes.map(|handlers| start(executor, handlers));
    for node in &nodes {
        node.process.place(placement);
    }

    let engine = wasmtime::Engine::default();
    let version = Cell::new(0);
    let cpu_us = measure_sides(DEPLOYMENTS, &|side: Side| {
        version.set(version.get() + 1);
        let number = comparison.size(side);
        let file = component(number, version.get());
        if !side.is_baseline {
            return deployment_us(&nodes[side.input], number, file);
        }

        let before = cpu_seconds();
        black_box(engine.precompile_component(&file).expect("it compiles"));
        (cpu_seconds() - before) * 1e6
    });

    // A compiler is a process whose time counts in ticks of 10 ms. Their rounding cancels out in a mean.
    let means = cpu_us
        .iter()
        .map(|side| vec![side.iter().sum::<f64>() / DEPLOYMENTS as f64]);
    comparison.figure(&means.collect::<Vec<_>>())
}

/// Returns the CPU time until a new handler has answered, without what the idle node needs in that time. Deletes the
/// handler afterwards.
fn deployment_us(node: &Server<'_>, number: usize, file: Vec<u8>) -> f64 {
    let path = format!("/api/v1/handlers/h{number}");
    let measure = |work: &dyn Fn()| {
        let began = Instant::now();
        let cpu_us = node.cpu_us(|| {
            work();
            std::thread::sleep(SETTLING);
            1
        });
        (cpu_us, began.elapsed())
    };

    let upload = Request::new(Method::PUT, &path, "application/wasm", file);
    let (idle_us, idle_for) = measure(&|| {});
    let (busy_us, busy_for) = measure(&|| {
        node.send(&upload);
        // Apart, the home node serves a new handler until its child has started.
        wait_until_placed(node);
        node.send(&call(number, 0));
    });

    node.send(&Request::new(Method::DELETE, &path, JSON, ""));
    wait_until_placed(node);
    std::thread::sleep(SETTLING);
    busy_us - idle_us * busy_for.div_duration_f64(idle_for)
}

fn wait_until_placed(node: &Server<'_>) {
    wait_until("each handler is in its place", || {
        node.fetch("/api/v1/placement")["settled"] == true
    });
}
