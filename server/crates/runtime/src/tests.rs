//! Tests of calls through a complete runtime, with guests from WebAssembly text and a fake router.

mod bound_functions;
mod bursts;
mod gc_heap;
pub(crate) mod guests;
mod http_exchanges;
mod limits;
mod messages;
mod outgoing_http;
mod output;
mod pool_exhaustion;
mod preemption;
mod released_memory;
mod renewal;
mod settings;
mod streamed_bodies;

use std::future::pending;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cleave_call::dispatch::{Call, Dispatch, Reply, ReplyFuture};
use cleave_call::telemetry::{Propagated, fields};
use cleave_protocol::control::{InstanceEnds, InstancePolicy, Limits};
use cleave_protocol::span::Value;
use cleave_protocol::value::put_leb;
use cleave_protocol::{
    CallError, ErrorCode, FunctionPath, InterfaceName, NodeName, Span, SpanKind, SpanStatus, TraceContext,
    TraceId, http_call,
};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc};

use super::*;

/// A time limit far above the duration of any of these tests.
pub(crate) const WATCHDOG: Duration = Duration::from_secs(60);
const MATH: &str = "test:math/math@0.1.0";
const FRONT: &str = "test:front/front@0.1.0";

pub(crate) type Respond = Box<dyn Fn(Call) -> ReplyFuture<'static> + Send + Sync>;

/// A router that records its calls and replies as the test defines.
pub(crate) struct FakeRouter {
    pub(crate) received_calls: Mutex<Vec<Call>>,
    respond: Respond,
}

impl Dispatch for FakeRouter {
    fn dispatch(&self, call: Call) -> ReplyFuture<'_> {
        self.received_calls.lock().push(call.clone());
        (self.respond)(call)
    }
}

/// Stands for `link_rarely_used`, whose optimization would take minutes. `cleave-host-bindings` tests its interfaces.
pub(crate) fn link_nothing(_: &mut Linker<StoreState>, _: EngineKind) -> wasmtime::Result<()> {
    Ok(())
}

pub(crate) struct Harness {
    pub(crate) runtime: Arc<Runtime>,
    pub(crate) router: Arc<FakeRouter>,
    spans: mpsc::Receiver<Box<Span>>,
    _directory: tempfile::TempDir,
}

impl Harness {
    pub(crate) fn new(respond: impl Fn(Call) -> ReplyFuture<'static> + Send + Sync + 'static) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let router = Arc::new(FakeRouter {
            received_calls: Mutex::default(),
            respond: Box::new(respond),
        });
        let (recorder, spans) = Recorder::channel(NodeName::home(), Clock::system());
        let cache = directory.path().join("code");
        let dispatcher = Arc::clone(&router) as Dispatcher;
        let runtime = Arc::new(Runtime::new(&cache, dispatcher, recorder, link_nothing).unwrap());
        Self {
            runtime,
            router,
            spans,
            _directory: directory,
        }
    }

    /// Creates a harness whose router must not be called.
    pub(crate) fn without_router() -> Self {
        Self::new(|call| panic!("unexpected call of `{}`", call.function))
    }

    pub(crate) fn serve(&self, handler: &str, wasm: &[u8]) {
        self.serve_with_limits(handler, wasm, Limits::default());
    }

    pub(crate) fn serve_with_limits(&self, handler: &str, wasm: &[u8], limits: Limits) {
        let (artifact, _) = self.runtime.compile(wasm).unwrap();
        self.runtime.deploy(&name(handler), &artifact, limits).unwrap();
    }

    pub(crate) async fn call(&self, call: Call) -> Result<Reply, CallError> {
        let answer = self.runtime.dispatch(call);
        tokio::time::timeout(WATCHDOG, answer)
            .await
            .expect("a call ends by its deadline")
    }

    pub(crate) async fn value(&self, call: Call) -> Bytes {
        self.call(call).await.unwrap().value
    }

    pub(crate) fn instance_stats(&self) -> InstanceMetrics {
        self.runtime.instance_stats()[0].1
    }
}

/// Returns the expected counts after one instance was created.
fn instances(idle: u64, ended: InstanceEnds) -> InstanceCounts {
    (idle, 0, 1, ended)
}

type InstanceCounts = (u64, u64, u64, InstanceEnds);

fn instance_counts(stats: InstanceMetrics) -> InstanceCounts {
    (stats.idle, stats.busy, stats.created, stats.ended)
}

pub(crate) fn name(text: &str) -> HandlerName {
    HandlerName::parse(text).unwrap()
}

pub(crate) fn encode_u64(value: u64) -> Bytes {
    let mut out = Vec::new();
    put_leb(&mut out, value);
    out.into()
}

pub(crate) fn call(handler: &str, interface: &str, function: &str, x: u64) -> Call {
    let interface = InterfaceName::parse(interface).unwrap();
    Call {
        caller: HandlerName::cli(),
        handler: Some(name(handler)),
        function: Arc::new(FunctionPath::new(interface, function)),
        type_hash: None,
        args: encode_u64(x),
        deadline: Instant::now() + WATCHDOG,
        trace: TraceContext {
            trace_id: TraceId(7),
            span_id: cleave_call::telemetry::new_span_id(),
            sampled: false,
        },
        propagated: Propagated::default(),
        hop: 3,
        lift_ns: 0,
        part: None,
        body: None,
    }
}

fn math(function: &str, x: u64) -> Call {
    call("math", MATH, function, x)
}

fn ask(x: u64) -> Call {
    call("front", FRONT, "ask", x)
}

pub(crate) fn sampled(call: Call) -> Call {
    let trace = TraceContext {
        sampled: true,
        ..call.trace
    };
    Call { trace, ..call }
}

pub(crate) fn with_timeout(call: Call, timeout: Duration) -> Call {
    Call {
        deadline: Instant::now() + timeout,
        ..call
    }
}

pub(crate) fn failing_router(
    code: ErrorCode,
) -> impl Fn(Call) -> ReplyFuture<'static> + Send + Sync + 'static {
    move |_| Box::pin(async move { Err(CallError::new(code, "simulated failure")) })
}

#[tokio::test]
async fn shares_artifacts_in_use() {
    let harness = Harness::new(|_| Box::pin(pending()));
    let wasm = wat::parse_str("(component)").unwrap();
    let (first, compiled) = harness.runtime.compile(&wasm).unwrap();
    let (second, again) = harness.runtime.compile(&wasm).unwrap();
    assert!(compiled && !again && Arc::ptr_eq(&first, &second));
    let weak = Arc::downgrade(&first);
    drop((first, second));
    assert!(weak.upgrade().is_none(), "an unused artifact is dropped");
    assert!(
        harness
            .runtime
            .cached_artifact(&blake3::hash(&wasm).to_hex())
            .is_some()
    );
}

#[tokio::test]
async fn reuses_instances_across_compatible_versions() {
    let harness = Harness::without_router();
    let limits = Limits {
        warm: 0,
        ..Limits::default()
    };
    harness.serve_with_limits("math", &guests::math(), limits);
    for x in 0..5 {
        assert_eq!(harness.value(math("double", x)).await, encode_u64(2 * x));
    }
    assert_eq!(
        instance_counts(harness.instance_stats()),
        instances(1, InstanceEnds::default())
    );
    let newer = call("math", "test:math/math@0.1.7", "double", 4);
    assert_eq!(harness.value(newer).await, encode_u64(8));
    let other_track = call("math", "test:math/math@0.2.0", "double", 4);
    assert_eq!(
        harness.call(other_track).await.unwrap_err().code,
        ErrorCode::NotFound
    );
    let other_type = Call {
        type_hash: Some(TypeHash([9; 16])),
        ..math("double", 1)
    };
    assert_eq!(
        harness.call(other_type).await.unwrap_err().code,
        ErrorCode::NotFound
    );
    harness.runtime.drop_idle(Instant::now());
    assert_eq!(harness.instance_stats().idle, 1);
    harness.runtime.drop_idle(Instant::now() + pool::IDLE_FOR_MAX);
    assert_eq!(
        instance_counts(harness.instance_stats()),
        instances(
            0,
            InstanceEnds {
                idle: 1,
                ..InstanceEnds::default()
            }
        )
    );
}

#[tokio::test]
async fn plain_functions_belong_to_an_interface() {
    let text = r#"(component
        (core module $m (func (export "double") (param i32) (result i32) (i32.mul (local.get 0) (i32.const 2))))
        (core instance $c (instantiate $m))
        (func $double (param "x" u32) (result u32) (canon lift (core func $c "double")))
        (export "double" (func $double)))"#;
    let wasm = wat::parse_str(text).unwrap();
    let described = cleave_inspect::inspect(&wasm).unwrap().interfaces;
    assert_eq!(described[0].name, artifact::PLAIN_FUNCTIONS);
    assert_eq!(described[0].functions[0].name, "double");
    let harness = Harness::without_router();
    harness.serve("plain", &wasm);
    let double = call("plain", artifact::PLAIN_FUNCTIONS, "double", 4);
    assert_eq!(harness.value(double).await, encode_u64(8));
}

#[tokio::test]
async fn trap_fails_only_its_call() {
    let harness = Harness::without_router();
    harness.serve("math", &guests::math());
    let (trapped, neighbour) = tokio::join!(harness.call(math("trap", 1)), harness.call(math("double", 4)));
    let error = trapped.unwrap_err();
    assert_eq!(error.code, ErrorCode::Trapped);
    assert!(
        error.message.contains("`math` trapped in `test:math/math.trap`"),
        "{error}"
    );
    let detail = error.detail.unwrap();
    assert!(detail.starts_with("at ") && !detail.contains(".rs"), "{detail}");
    assert_eq!(neighbour.unwrap().value, encode_u64(8));
    assert_eq!(harness.value(math("double", 5)).await, encode_u64(10));
    let stats = harness.instance_stats();
    assert_eq!((stats.busy, stats.ended.trap), (0, 1));
}

#[tokio::test]
async fn endless_loop_ends_at_deadline() {
    let harness = Harness::without_router();
    harness.serve("math", &guests::math());
    let order = Mutex::new(Vec::new());
    let spin = with_timeout(math("spin", 0), Duration::from_millis(300));
    let deadline = spin.deadline;
    let spin = async {
        let error = harness.call(spin).await.unwrap_err();
        assert_eq!(error.code, ErrorCode::Deadline, "{error}");
        assert!(Instant::now() >= deadline);
        order.lock().push("spin");
    };
    let neighbour = async {
        assert_eq!(harness.value(math("double", 1)).await, encode_u64(2));
        order.lock().push("double");
    };
    tokio::join!(spin, neighbour);
    assert_eq!(*order.lock(), ["double", "spin"]);
    assert_eq!(harness.instance_stats().busy, 0);
}

#[tokio::test]
async fn memory_limit_fails_only_its_call() {
    let harness = Harness::without_router();
    let limits = Limits {
        memory_bytes_max: 1 << 20,
        ..Limits::default()
    };
    harness.serve_with_limits("math", &guests::math(), limits);
    assert_eq!(harness.value(math("grow", 1)).await, encode_u64(2));
    let error = harness.call(math("grow", 100)).await.unwrap_err();
    assert_eq!(error.code, ErrorCode::Trapped);
    assert!(
        error.message.contains("1048576") && error.message.contains("raise `memory`"),
        "{error}"
    );
    // The guest continues without the memory, so the denied growth must not explain a later trap.
    assert_eq!(
        harness.value(math("try-grow", 100)).await,
        encode_u64(u64::from(u32::MAX))
    );
    let error = harness.call(math("trap", 0)).await.unwrap_err();
    assert!(!error.message.contains("memory"), "{error}");
}

#[tokio::test]
async fn blocked_host_call_ends_at_deadline() {
    let harness = Harness::new(|_| Box::pin(pending()));
    harness.serve("front", &guests::front());
    let waiting = with_timeout(ask(1), Duration::from_millis(50));
    let deadline = waiting.deadline;
    let error = harness.call(waiting).await.unwrap_err();
    assert_eq!(error.code, ErrorCode::Deadline, "{error}");
    assert!(Instant::now() >= deadline);
    assert_eq!(
        instance_counts(harness.instance_stats()),
        instances(
            0,
            InstanceEnds {
                deadline: 1,
                ..InstanceEnds::default()
            }
        )
    );
}

#[tokio::test]
async fn unreportable_failure_traps_caller() {
    let harness = Harness::new(failing_router(ErrorCode::Unreachable));
    harness.serve("front", &guests::front());
    let error = harness.call(ask(1)).await.unwrap_err();
    assert_eq!(error.code, ErrorCode::Trapped);
    assert!(error.message.contains("no case `call-failed`"), "{error}");
    assert!(error.message.contains("simulated failure"), "{error}");
}

#[tokio::test]
async fn caller_adds_only_its_name_to_a_trap() {
    let harness = Harness::new(failing_router(ErrorCode::Trapped));
    harness.serve("front", &guests::front());
    let error = harness.call(ask(1)).await.unwrap_err();
    assert!(error.message.ends_with("`, because simulated failure"), "{error}");
}

#[tokio::test]
async fn returns_call_failed_to_caller() {
    let harness = Harness::new(failing_router(ErrorCode::Unreachable));
    harness.serve("front", &guests::front_with_call_failed());
    let expected = encode_u64(1_000 + ErrorCode::Unreachable as u64);
    assert_eq!(harness.value(ask(1)).await, expected);
    assert_eq!(harness.value(ask(1)).await, expected);
    assert_eq!(harness.instance_stats().created, 1);
}

#[tokio::test]
async fn guest_selects_the_callee_of_one_call() {
    for imports in ["", guests::ASYNC_IMPORT] {
        let harness = Harness::new(|call| Box::pin(async move { Ok(Reply::new(call.args)) }));
        harness.serve("front", &guests::caller_by_name(imports));
        assert_eq!(harness.value(ask(6)).await, encode_u64(12));
        let mut calls = std::mem::take(&mut *harness.router.received_calls.lock());
        let callees: Vec<_> = calls.drain(..).map(|call| call.handler).collect();
        assert_eq!(callees, [Some(name("math-2")), None]);
        let error = harness.call(ask(7)).await.unwrap_err();
        assert!(
            error.message.contains("`math-2!` is not a handler name"),
            "{error}"
        );
        assert!(
            harness.router.received_calls.lock().is_empty(),
            "nothing was called"
        );
    }
}

#[tokio::test]
async fn malformed_reply_does_not_blame_caller() {
    let harness = Harness::new(|_| Box::pin(async { Ok(Reply::new(Bytes::from_static(&[0xff; 9]))) }));
    harness.serve("front", &guests::front());
    let error = harness.call(ask(1)).await.unwrap_err();
    assert_eq!(error.code, ErrorCode::Trapped, "{error}");
    assert!(error.message.contains("reply"), "{error}");
}

#[tokio::test]
async fn rejects_malformed_arguments() {
    let harness = Harness::without_router();
    harness.serve("math", &guests::math());
    for bad in [&[][..], &[1, 1], &[0xff; 12]] {
        let args = Bytes::copy_from_slice(bad);
        let error = harness
            .call(Call {
                args,
                ..math("double", 0)
            })
            .await
            .unwrap_err();
        assert_eq!(error.code, ErrorCode::Invalid, "{error}");
    }
    assert_eq!(harness.value(math("double", 3)).await, encode_u64(6));
}

#[tokio::test]
async fn dropping_a_call_cancels_it() {
    let (arrived, mut arrivals) = mpsc::channel(1);
    let harness = Harness::new(move |_| {
        let arrived = arrived.clone();
        Box::pin(async move {
            arrived.send(()).await.unwrap();
            pending().await
        })
    });
    harness.serve("front", &guests::front());
    tokio::select! {
        outcome = harness.call(ask(1)) => panic!("{outcome:?}"),
        arrival = arrivals.recv() => assert!(arrival.is_some()),
    }
    assert_eq!(
        instance_counts(harness.instance_stats()),
        instances(
            0,
            InstanceEnds {
                cancelled: 1,
                ..InstanceEnds::default()
            }
        )
    );
}

#[tokio::test]
async fn calls_wait_for_instance_until_deadline() {
    let gate = Arc::new(Semaphore::new(0));
    let opened = Arc::clone(&gate);
    let harness = Harness::new(move |call| {
        let gate = Arc::clone(&opened);
        Box::pin(async move {
            gate.acquire().await.unwrap().forget();
            Ok(Reply::new(call.args))
        })
    });
    harness.serve_with_limits(
        "front",
        &guests::front(),
        Limits {
            instances_max: 1,
            ..Limits::default()
        },
    );
    let late = async {
        let error = harness
            .call(with_timeout(ask(2), Duration::from_millis(50)))
            .await
            .unwrap_err();
        assert_eq!(error.code, ErrorCode::Deadline);
        assert!(error.message.contains("no instance of `front`"), "{error}");
        gate.add_permits(2);
    };
    let (first, (), second) = tokio::join!(harness.value(ask(1)), late, harness.value(ask(3)));
    assert_eq!((first, second), (encode_u64(1), encode_u64(3)));
    assert_eq!(
        instance_counts(harness.instance_stats()),
        instances(1, InstanceEnds::default())
    );
}

#[tokio::test]
async fn forwards_hop_deadline_and_trace() {
    let mut harness = Harness::new(|call| Box::pin(async { Ok(Reply::new(call.args)) }));
    harness.serve("front", &guests::front());
    let given = sampled(ask(5));
    let reply = harness.call(given.clone()).await.unwrap();
    assert!(reply.stages.is_some());
    let seen = harness.router.received_calls.lock().remove(0);
    let span = harness.spans.recv().await.unwrap();
    assert_eq!(seen.caller, name("front"));
    assert_eq!(
        (seen.handler, seen.hop, seen.deadline),
        (None, given.hop + 1, given.deadline)
    );
    assert_eq!(seen.function.to_string(), "test:math/math.double");
    assert!(seen.type_hash.is_some() && seen.trace.sampled);
    assert_eq!(
        (seen.trace.trace_id, seen.trace.span_id),
        (given.trace.trace_id, span.span_id)
    );
    assert_eq!(span.parent_id, Some(given.trace.span_id));
    assert_eq!((span.kind, span.cold), (SpanKind::Server, Some(true)));
    assert_eq!(span.peer, Some(HandlerName::cli()));
    // The maximum hop count must not overflow.
    let deepest = Call {
        hop: u8::MAX,
        ..ask(5)
    };
    assert_eq!(harness.value(deepest).await, encode_u64(5));
}

#[tokio::test]
async fn records_errors_and_failures_in_spans() {
    let mut harness = Harness::without_router();
    harness.serve("math", &guests::math());
    assert!(!harness.call(sampled(math("check", 0))).await.unwrap().is_err);
    assert_eq!(harness.spans.recv().await.unwrap().status, SpanStatus::Ok);
    assert!(harness.call(sampled(math("check", 1))).await.unwrap().is_err);
    assert_eq!(harness.spans.recv().await.unwrap().status, SpanStatus::Err);
    harness.call(sampled(math("trap", 1))).await.unwrap_err();
    let span = harness.spans.recv().await.unwrap();
    assert!(matches!(
        span.status,
        SpanStatus::Failed {
            code: ErrorCode::Trapped,
            ..
        }
    ));
    assert_eq!(span.stages, None);
    harness.call(math("double", 1)).await.unwrap();
    assert!(
        harness.spans.try_recv().is_err(),
        "an unsampled call leaves no span"
    );
}

#[tokio::test]
async fn callee_stages_sum_to_total() {
    const WORK: Duration = Duration::from_micros(500);
    let harness = Harness::new(|call| {
        Box::pin(async move {
            let began = Instant::now();
            while began.elapsed() < WORK {
                std::hint::spin_loop();
            }
            Ok(Reply::new(call.args))
        })
    });
    harness.serve("front", &guests::front());
    let mut fitting = 0;
    let calls = 40;
    for x in 0..calls {
        let stages = harness.call(sampled(ask(x))).await.unwrap().stages.unwrap();
        let sum = stages.wait + stages.decode + stages.run + stages.outgoing + stages.encode;
        assert!(sum <= stages.total, "{stages:?}");
        assert!(stages.outgoing >= WORK.as_nanos() as u64, "{stages:?}");
        fitting += u64::from(stages.total - sum <= (stages.total * 3 / 100).max(2_000));
    }
    // Tolerate threads that are suspended between two reads of the clock.
    assert!(fitting > calls / 2, "{fitting} of {calls}");
}

#[tokio::test]
async fn names_http_span_after_request() {
    let request = http_call::Request {
        method: "GET".into(),
        scheme: "http".into(),
        authority: "127.0.0.1:8080".into(),
        path: "/cart?user=1".into(),
        headers: Vec::new(),
        body: Bytes::new(),
    };
    let mut harness = Harness::without_router();
    harness.serve("front", &guests::http("unreachable"));
    harness.serve("mute", &guests::http(""));
    for (handler, reason) in [("front", "unreachable"), ("mute", "without a response")] {
        let exchange = Call {
            function: Arc::new(http_call::function()),
            args: request.encode(),
            deadline: Instant::now() + 2 * WATCHDOG,
            ..sampled(call(handler, MATH, "f", 0))
        };
        let error = harness.call(exchange).await.unwrap_err();
        assert_eq!(error.code, ErrorCode::Trapped, "{error}");
        assert!(
            error.message.contains(reason) && error.message.contains("GET /cart"),
            "{error}"
        );
        let span = harness.spans.recv().await.unwrap();
        assert_eq!(&*span.name, "GET /cart");
        assert!(
            span.attributes
                .contains(&(fields::URL_PATH.into(), Value::Text("/cart".into())))
        );
    }
    harness.serve("math", &guests::math());
    let function = Arc::new(http_call::function());
    let to_none = Call {
        function: Arc::clone(&function),
        args: request.encode(),
        ..math("double", 0)
    };
    assert_eq!(harness.call(to_none).await.unwrap_err().code, ErrorCode::NotFound);
    let damaged = Call {
        function,
        handler: Some(name("mute")),
        ..math("double", 0)
    };
    assert_eq!(harness.call(damaged).await.unwrap_err().code, ErrorCode::Invalid);
}

#[tokio::test]
async fn deploys_new_version_during_calls() {
    let gate = Arc::new(Semaphore::new(0));
    let opened = Arc::clone(&gate);
    let harness = Harness::new(move |call| {
        let gate = Arc::clone(&opened);
        Box::pin(async move {
            gate.acquire().await.unwrap().forget();
            Ok(Reply::new(call.args))
        })
    });
    harness.serve("front", &guests::front());
    let swap = async {
        while harness.router.received_calls.lock().is_empty() {
            tokio::task::yield_now().await;
        }
        harness.serve("front", &guests::math());
        let error = harness.call(ask(1)).await.unwrap_err();
        assert_eq!(error.code, ErrorCode::NotFound);
        assert_eq!(
            harness.value(call("front", MATH, "double", 1)).await,
            encode_u64(2)
        );
        gate.add_permits(1);
    };
    let (old, ()) = tokio::join!(harness.value(ask(9)), swap);
    assert_eq!(old, encode_u64(9));
    harness.runtime.undeploy(&name("front"));
    assert_eq!(harness.call(ask(1)).await.unwrap_err().code, ErrorCode::NotFound);
}

#[tokio::test]
async fn fresh_policy_creates_instance_per_call() {
    let harness = Harness::without_router();
    let limits = Limits {
        policy: Some(InstancePolicy::Fresh),
        ..Limits::default()
    };
    harness.serve_with_limits("math", &guests::math(), limits);
    // Each instance starts with one page of memory and grows by one.
    for _ in 0..3 {
        assert_eq!(harness.value(math("grow", 1)).await, encode_u64(2));
    }
    let stats = harness.instance_stats();
    assert_eq!((stats.idle, stats.created, stats.ended.fresh), (0, 3, 3));
}

#[tokio::test]
async fn instance_stats_survive_new_versions() {
    let harness = Harness::without_router();
    harness.serve("math", &guests::math());
    harness.value(math("double", 1)).await;
    harness.serve("math", &guests::math());
    harness.value(math("double", 1)).await;
    let stats = harness.instance_stats();
    assert_eq!((stats.created, stats.ended.withdrawn, stats.idle), (2, 1, 1));
}
