//! Benchmarks of one call: a hop through the router with numbers, an order or a large list; recording a span; and many
//! handlers.
//!
//! A hop is one import call of a guest: out of its memory, through the router, into another instance and back. All hops
//! run inside one long call, so the cost around them does not count.

pub mod guests;
mod instances;
pub mod policies;
mod sizes;
mod val;

use std::hint::black_box;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cleave_call::dispatch::{Call, Dispatch, Dispatcher};
use cleave_call::telemetry::{OpenSpan, Propagated, Recorder, new_span_id, new_trace_id};
use cleave_common::clock::Clock;
use cleave_protocol::control::{HandlerRoute, InterfaceRoute, Limits, NodeRoute, Routes};
use cleave_protocol::span::Value;
use cleave_protocol::value::put_leb;
use cleave_protocol::{
    FunctionPath, HandlerName, InterfaceName, NodeName, SpanKind, TraceContext, Transport,
};
use cleave_router::edges::Edges;
use cleave_router::{RouteTable, Router, Target};
use cleave_runtime::Runtime;

use crate::table::{Bound, Row, format_rounded, measure_paired, quantile};

/// Number of measurements of each pair.
const ROUNDS: usize = 15;
/// Hops per measurement.
const HOPS: u32 = 20_000;
/// Hops per measurement with 64 KiB in each direction.
const BLOB_HOPS: u32 = 4_000;
/// Interval in which the spans of slow calls are removed.
const DRAINED_EVERY: Duration = Duration::from_millis(10);
/// Deadline of a measurement. It takes far less.
const DEADLINE: Duration = Duration::from_secs(120);

/// Runs the benchmarks with names that start with `only`; an empty string selects all of them.
pub fn rows(executor: &tokio::runtime::Runtime, only: &str) -> Vec<Row> {
    type Measure = fn(&tokio::runtime::Runtime) -> Row;
    let all: [(&str, Measure); 9] = [
        ("hop_add_vs_floor", hop_add),
        ("hop_order_vs_val", hop_order),
        ("hop_64k_vs_memcpy4", hop_64k),
        ("span_ns", span),
        ("handlers_1000_vs_10", many_handlers),
        ("call_fresh_vs_pooled", instances::fresh),
        ("call_shared_vs_pooled", instances::shared),
        ("call_1k_vs_1b", sizes::small),
        ("call_8m_vs_64k", sizes::large),
    ];
    let chosen = all.iter().filter(|(name, _)| name.starts_with(only));
    chosen.map(|(_, measure)| measure(executor)).collect()
}

/// A router with a runtime, as in a node.
pub struct Harness {
    pub router: Arc<Router>,
    runtime: Arc<Runtime>,
    routes: Routes,
    _code: tempfile::TempDir,
}

impl Harness {
    pub fn new(executor: &tokio::runtime::Runtime) -> Self {
        let code = tempfile::tempdir().expect("a directory for compiled code");
        let clock = Clock::system();
        let (recorder, mut spans) = Recorder::channel(NodeName::home(), clock.clone());
        // Polls like the trace store, so that no span has to wake a thread.
        executor.spawn(async move {
            while !spans.is_closed() {
                tokio::time::sleep(DRAINED_EVERY).await;
                while spans.try_recv().is_ok() {}
            }
        });
        let router = Arc::new(Router::new(Arc::clone(&recorder), Arc::new(Edges::new(clock))));
        let dispatcher = Arc::clone(&router) as Dispatcher;
        let runtime = cleave_host_bindings::runtime(&code.path().join("code"), dispatcher, recorder)
            .expect("an engine");
        let runtime = Arc::new(runtime.with_shedding(Arc::clone(router.shedding())));
        let routes = Routes {
            generation: 1,
            placement: "together".into(),
            nodes: vec![NodeRoute {
                name: NodeName::home(),
                address: SocketAddr::from((Ipv4Addr::LOCALHOST, 1)),
                incarnation: 1,
            }],
            ..Routes::default()
        };
        Self {
            router,
            runtime,
            routes,
            _code: code,
        }
    }

    pub fn deploy(&mut self, name: &str, wasm: &[u8], interface: &str) {
        self.deploy_within(name, wasm, interface, Limits::default());
    }

    fn deploy_within(&mut self, name: &str, wasm: &[u8], interface: &str, limits: Limits) {
        let name = HandlerName::parse(name).expect("a handler's name");
        let (artifact, _) = self.runtime.compile(wasm).expect("it compiles");
        self.runtime.deploy(&name, &artifact, limits).expect("it links");
        self.routes.handlers.push(HandlerRoute {
            name: name.clone(),
            node: NodeName::home(),
            artifact: artifact.hash.clone(),
            http: false,
            limits,
            grants: Default::default(),
        });
        let interface = InterfaceName::parse(interface).expect("an interface's name");
        match self
            .routes
            .interfaces
            .iter_mut()
            .find(|route| route.interface == interface)
        {
            Some(route) => route.providers.push(name),
            None => self.routes.interfaces.push(InterfaceRoute {
                interface,
                providers: vec![name],
            }),
        }
    }

    /// Publishes the deployed handlers to the router.
    pub fn publish(&self) {
        let target = Target {
            dispatcher: Arc::clone(&self.runtime) as Dispatcher,
            transport: Transport::Direct,
        };
        self.router
            .swap(RouteTable::build(&self.routes, |_, _| Some(target.clone())));
    }

    /// Creates a harness with a caller and its callee.
    fn pair(executor: &tokio::runtime::Runtime, callee: &[u8], interface: &str, caller: &[u8]) -> Self {
        let mut harness = Self::new(executor);
        harness.deploy("callee", callee, interface);
        harness.deploy("caller", caller, guests::RUN);
        harness.publish();
        harness
    }

    /// Returns the nanoseconds per hop, measured over `hops` of them in one call.
    fn hop_ns(&self, executor: &tokio::runtime::Runtime, hops: u32) -> f64 {
        let began = Instant::now();
        let mut args = Vec::new();
        put_leb(&mut args, u64::from(hops));
        let call = call(Some("caller"), guests::RUN, "run", args);
        executor
            .block_on(self.router.dispatch(call))
            .expect("the caller answers");
        began.elapsed().as_nanos() as f64 / f64::from(hops)
    }
}

/// Creates a call from outside.
pub fn call(handler: Option<&str>, interface: &str, function: &str, args: Vec<u8>) -> Call {
    let interface = InterfaceName::parse(interface).expect("an interface's name");
    let handler = handler.map(|name| HandlerName::parse(name).expect("a handler's name"));
    let function = Arc::new(FunctionPath::new(interface, function));
    unsampled_call(HandlerName::ingress(), handler, function, args.into())
}

/// Creates a call whose trace is not recorded.
pub fn unsampled_call(
    caller: HandlerName,
    handler: Option<HandlerName>,
    function: Arc<FunctionPath>,
    args: Bytes,
) -> Call {
    Call {
        caller,
        handler,
        function,
        type_hash: None,
        args,
        deadline: Instant::now() + DEADLINE,
        trace: TraceContext {
            trace_id: new_trace_id(),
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

/// Two numbers. Shows the cost of routing compared with wasmtime's own typed call.
fn hop_add(executor: &tokio::runtime::Runtime) -> Row {
    let harness = Harness::pair(executor, &guests::math(), guests::MATH, &guests::math_caller());
    let mut floor = val::Baseline::new(&guests::math());
    let measured = measure_paired(
        ROUNDS,
        || harness.hop_ns(executor, HOPS),
        || executor.block_on(floor.add_ns(HOPS)),
    );
    measured.row(
        "hop_add_vs_floor",
        Bound::AtMost(2.5),
        1.5,
        ("hop", "typed call_async", "ns"),
    )
}

/// An order of 5 items and 17 strings in both directions, compared with the same hop over wasmtime's dynamic values.
fn hop_order(executor: &tokio::runtime::Runtime) -> Row {
    let harness = Harness::pair(
        executor,
        &guests::orders(),
        guests::ORDERS,
        &guests::orders_caller(),
    );
    let mut dynamic = val::Hop::new(
        &guests::orders(),
        &guests::orders_caller(),
        guests::ORDERS,
        "process",
    );
    let measured = measure_paired(
        ROUNDS,
        || harness.hop_ns(executor, HOPS),
        || executor.block_on(dynamic.hop_ns(HOPS)),
    );
    measured.row(
        "hop_order_vs_val",
        Bound::AtMost(0.65),
        0.45,
        ("hop", "over Val", "ns"),
    )
}

/// 64 KiB in both directions, compared with the four copies that cannot be avoided.
fn hop_64k(executor: &tokio::runtime::Runtime) -> Row {
    let harness = Harness::pair(executor, &guests::blob(), guests::BLOB, &guests::blob_caller());
    let measured = measure_paired(ROUNDS, || harness.hop_ns(executor, BLOB_HOPS), memcpy_baseline_ns);
    measured.row(
        "hop_64k_vs_memcpy4",
        Bound::AtMost(1.4),
        1.2,
        ("hop", "4 copies", "ns"),
    )
}

fn memcpy_baseline_ns() -> f64 {
    const PLACES: usize = 5;
    // Not a multiple of a page. Copies between addresses that differ by little more than whole pages are slow on many
    // processors, which would make the hop look better.
    const STRIDE: usize = guests::BLOB_BYTES + 1_088;
    let mut memory = vec![7_u8; PLACES * STRIDE];
    let began = Instant::now();
    for _ in 0..BLOB_HOPS {
        for index in 1..PLACES {
            let (from, to) = memory.split_at_mut(index * STRIDE);
            let from = &from[(index - 1) * STRIDE..][..guests::BLOB_BYTES];
            to[..guests::BLOB_BYTES].copy_from_slice(black_box(from));
        }
        black_box(&mut memory);
    }
    began.elapsed().as_nanos() as f64 / f64::from(BLOB_HOPS)
}

/// Records a client span with the attributes of a call.
fn span(executor: &tokio::runtime::Runtime) -> Row {
    const SPANS: u32 = 20_000;
    let (recorder, mut spans) = Recorder::channel(NodeName::home(), Clock::system());
    let handler = HandlerName::parse("caller").expect("a handler's name");
    let name: Arc<str> = Arc::from("bench:math/math@0.1.0#add");
    let trace = TraceContext {
        trace_id: new_trace_id(),
        span_id: new_span_id(),
        sampled: true,
    };
    let mut turns = Vec::new();
    for _ in 0..=ROUNDS {
        let began = Instant::now();
        for _ in 0..SPANS {
            let mut span = OpenSpan::begin(&recorder, &trace, SpanKind::Client, &handler, &name)
                .expect("the trace is sampled");
            let record = span.span_mut();
            record.peer = Some(handler.clone());
            record
                .attributes
                .push(("cleave.args.bytes".into(), Value::Int(2)));
        }
        turns.push(began.elapsed().as_nanos() as f64 / f64::from(SPANS));
        // The queue is emptied between the measurements, so no span is dropped and the removal is not measured.
        executor.block_on(async { while spans.try_recv().is_ok() {} });
    }
    let value = quantile(&turns[1..], 0.5);
    Row {
        name: "span_ns",
        value,
        limit: Bound::AtMost(300.0),
        target: 150.0,
        detail: format!(
            "{} ns per span, until it is in the sink's channel",
            format_rounded(value)
        ),
    }
}

/// Calls the same ten handlers in rotation, with and without 990 more loaded handlers.
fn many_handlers(executor: &tokio::runtime::Runtime) -> Row {
    const CALLED: usize = 10;
    const CALLS: usize = 20_000;
    let harness = |handlers: usize| {
        let mut harness = Harness::new(executor);
        for number in 0..handlers {
            harness.deploy(&format!("math-{number}"), &guests::math(), guests::MATH);
        }
        harness.publish();
        harness
    };
    let many = harness(1_000);
    let few = harness(CALLED);
    let names: Vec<String> = (0..CALLED).map(|number| format!("math-{number}")).collect();
    let calls_per_s = |harness: &Harness| {
        let began = Instant::now();
        executor.block_on(async {
            for number in 0..CALLS {
                let call = call(Some(&names[number % CALLED]), guests::MATH, "add", vec![1, 2]);
                harness.router.dispatch(call).await.expect("it adds");
            }
        });
        CALLS as f64 / began.elapsed().as_secs_f64()
    };
    let measured = measure_paired(ROUNDS, || calls_per_s(&many), || calls_per_s(&few));
    measured.row(
        "handlers_1000_vs_10",
        Bound::AtLeast(0.9),
        1.0,
        ("1,000", "10", "calls/s"),
    )
}
