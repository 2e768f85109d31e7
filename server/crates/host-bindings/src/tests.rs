//! Tests of the interfaces that this crate compiles, with guests from WebAssembly text and a fake router.

mod blobs;
mod keyvalue;
mod keyvalue_types;
mod programs;

use std::time::{Duration, Instant};

use bytes::Bytes;
use cleave_call::dispatch::{Call, Dispatch, Reply, ReplyFuture};
use cleave_call::telemetry::{Propagated, new_span_id};
use cleave_common::clock::Clock;
use cleave_protocol::value::put_leb;
use cleave_protocol::{FunctionPath, HandlerName, InterfaceName, NodeName, Span, TraceContext, TraceId};
use cleave_runtime::HandlerPolicy;
use cleave_runtime::engine::EngineKind;
use tokio::sync::mpsc;
use wit_component::{ComponentEncoder, StringEncoding, embed_component_metadata};
use wit_parser::Resolve;

use super::*;

/// A time limit far above the duration of any of these calls.
const TIMEOUT: Duration = Duration::from_secs(60);

struct FakeRouter<F>(F);

impl<F: Fn(Call) -> ReplyFuture<'static> + Send + Sync + 'static> Dispatch for FakeRouter<F> {
    fn dispatch(&self, call: Call) -> ReplyFuture<'_> {
        self.0(call)
    }
}

struct Harness {
    runtime: Runtime,
    spans: mpsc::Receiver<Box<Span>>,
    _directory: tempfile::TempDir,
}

impl Harness {
    fn new(respond: impl Fn(Call) -> ReplyFuture<'static> + Send + Sync + 'static) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let (recorder, spans) = Recorder::channel(NodeName::home(), Clock::system());
        Self {
            runtime: runtime(
                &directory.path().join("code"),
                Arc::new(FakeRouter(respond)),
                recorder,
            )
            .unwrap(),
            spans,
            _directory: directory,
        }
    }

    fn without_router() -> Self {
        Self::new(|call| panic!("unexpected call of `{}`", call.function))
    }

    /// Deploys a component. Returns the engine that runs it.
    fn serve(&self, handler: &str, wasm: &[u8]) -> EngineKind {
        let (artifact, _) = self.runtime.compile(wasm).unwrap();
        self.runtime
            .deploy(&name(handler), &artifact, HandlerPolicy::default())
            .unwrap();
        artifact.engine
    }

    async fn value(&self, call: Call) -> Bytes {
        self.runtime.dispatch(call).await.unwrap().value
    }
}

/// Fails unless both engines define every import of a component in the text format.
fn assert_both_engines_define(component: &str) {
    let harness = Harness::without_router();
    let concurrent = component.replacen("(component", "(component (core func (canon waitable-set.new))", 1);
    for (text, engine) in [
        (component, EngineKind::Sync),
        (&concurrent, EngineKind::Concurrent),
    ] {
        assert_eq!(harness.serve("importer", &wat::parse_str(text).unwrap()), engine);
    }
}

/// Encodes a core module as a component of the only world in `wit`, which can use `packages`.
fn encode(module: &str, wit: &str, mut packages: Resolve) -> Vec<u8> {
    let package = packages.push_str("guest.wit", wit).unwrap();
    let world = packages.select_world(&[package], None).unwrap();

    let mut module = wat::parse_str(module).unwrap();
    embed_component_metadata(&mut module, &packages, world, StringEncoding::UTF8, false).unwrap();
    ComponentEncoder::default()
        .module(&module)
        .unwrap()
        .encode()
        .unwrap()
}

fn name(text: &str) -> HandlerName {
    HandlerName::parse(text).unwrap()
}

fn encode_u64(value: u64) -> Bytes {
    let mut out = Vec::new();
    put_leb(&mut out, value);
    out.into()
}

fn call(handler: &str, interface: &str, function: &str, x: u64) -> Call {
    Call {
        caller: HandlerName::cli(),
        handler: Some(name(handler)),
        function: Arc::new(FunctionPath::new(
            InterfaceName::parse(interface).unwrap(),
            function,
        )),
        type_hash: None,
        args: encode_u64(x),
        deadline: Instant::now() + TIMEOUT,
        trace: TraceContext {
            trace_id: TraceId(7),
            span_id: new_span_id(),
            sampled: false,
        },
        propagated: Propagated::default(),
        hop: 0,
        lift_ns: 0,
        part: None,
        body: None,
    }
}
