//! Tests of the router with fake callees: spans, stages, counters, retries and rejected calls.

mod policies;

use std::future::Future;
use std::time::Duration;

use bytes::Bytes;
use cleave_call::dispatch::Dispatcher;
use cleave_call::telemetry::{Propagated, fields};
use cleave_common::clock::Clock;
use cleave_protocol::api::faults::{Fault, HandlerFault};
use cleave_protocol::control::{EdgeTimeout, HandlerRoute, InterfaceRoute, Limits, Routes};
use cleave_protocol::span::{Stages, Value};
use cleave_protocol::{
    CalleeStages, FunctionPath, InterfaceName, NodeName, Span, SpanKind, TraceContext, TraceId, Transport,
};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::*;

const WATCHDOG: Duration = Duration::from_secs(60);
const EMAIL: &str = "shop:email/email@0.1.0";

/// A callee that records its calls and answers with a closure.
struct FakeDispatch<F> {
    seen: Mutex<Vec<Call>>,
    respond: F,
}

impl<F, R> Dispatch for FakeDispatch<F>
where
    F: Fn(Call) -> R + Send + Sync + 'static,
    R: Future<Output = Result<Reply, CallError>> + Send + 'static,
{
    fn dispatch(&self, call: Call) -> ReplyFuture<'_> {
        self.seen.lock().push(call.clone());
        Box::pin((self.respond)(call))
    }
}

fn fake_dispatch<F, R>(respond: F) -> Arc<FakeDispatch<F>>
where
    F: Fn(Call) -> R + Send + Sync + 'static,
    R: Future<Output = Result<Reply, CallError>> + Send + 'static,
{
    Arc::new(FakeDispatch {
        seen: Mutex::default(),
        respond,
    })
}

struct Harness {
    router: Arc<Router>,
    edges: Arc<Edges>,
    spans: mpsc::Receiver<Box<Span>>,
}

fn harness() -> Harness {
    let clock = Clock::system();
    let (recorder, spans) = Recorder::channel(NodeName::home(), clock.clone());
    let edges = Arc::new(Edges::new(clock));
    let router = Arc::new(Router::new(recorder, Arc::clone(&edges)));
    Harness { router, edges, spans }
}

impl Harness {
    /// Returns the numbers of calls, failed calls and returned errors of the only edge.
    fn counts(&self) -> Option<(u64, u64, u64)> {
        let counters = self.edges.export_counters();
        assert!(counters.len() <= 1);
        counters
            .first()
            .map(|edge| (edge.calls, edge.errors.total(), edge.returned_errors))
    }

    async fn call(&self, call: Call) -> Result<Reply, CallError> {
        let reply = self.router.dispatch(call);
        tokio::time::timeout(WATCHDOG, reply)
            .await
            .expect("the router waits for nothing but its target")
    }
}

fn name(text: &str) -> HandlerName {
    HandlerName::parse(text).unwrap()
}

fn interface() -> InterfaceName {
    InterfaceName::parse(EMAIL).unwrap()
}

fn table(generation: u64, target: Dispatcher, timeout_ms: Option<u64>) -> RouteTable {
    table_with_timeout(generation, target, timeout_ms, Limits::default())
}

fn table_with_timeout(
    generation: u64,
    target: Dispatcher,
    timeout_ms: Option<u64>,
    limits: Limits,
) -> RouteTable {
    let timeout = |timeout_ms| EdgeTimeout {
        caller: name("checkout"),
        interface: interface(),
        timeout_ms,
    };
    let routes = Routes {
        generation,
        placement: "together".into(),
        handlers: vec![HandlerRoute {
            name: name("email"),
            node: NodeName::home(),
            artifact: String::new(),
            http: false,
            limits,
            grants: Default::default(),
        }],
        interfaces: vec![InterfaceRoute {
            interface: interface(),
            providers: vec![name("email")],
        }],
        edge_timeouts: timeout_ms.map(timeout).into_iter().collect(),
        ..Routes::default()
    };
    let target = Target {
        dispatcher: target,
        transport: Transport::Direct,
    };
    RouteTable::build(&routes, |_, _| Some(target.clone()))
}

fn call(sampled: bool) -> Call {
    Call {
        caller: name("checkout"),
        handler: None,
        function: Arc::new(FunctionPath::new(interface(), "send")),
        type_hash: None,
        args: Bytes::from_static(b"abc"),
        deadline: Instant::now() + WATCHDOG,
        trace: TraceContext {
            trace_id: TraceId(7),
            span_id: cleave_call::telemetry::new_span_id(),
            sampled,
        },
        propagated: Propagated::default(),
        hop: 0,
        lift_ns: 1_000,
        part: None,
        body: None,
    }
}

fn call_error(code: ErrorCode) -> CallError {
    CallError::new(code, "as the test says")
}

#[tokio::test]
async fn stages_of_sampled_call_add_up() {
    const WORK: Duration = Duration::from_micros(300);
    let mut harness = harness();
    let callee = fake_dispatch(async |_| {
        let began = Instant::now();
        while began.elapsed() < WORK {
            std::hint::spin_loop();
        }
        let total = began.elapsed().as_nanos() as u64;
        let stages = CalleeStages {
            total,
            run: total,
            ..CalleeStages::default()
        };
        Ok(Reply {
            stages: Some(stages),
            is_err: true,
            ..Reply::new(Bytes::from_static(b"\x01"))
        })
    });
    harness
        .router
        .swap(table(1, Arc::clone(&callee) as Dispatcher, None));
    let given = call(true);
    let reply = harness.call(given.clone()).await.unwrap();
    assert!(
        harness.spans.try_recv().is_err(),
        "the span is open until the reply is lowered"
    );
    drop(reply);
    let span = harness.spans.recv().await.unwrap();
    let seen = callee.seen.lock().remove(0);
    assert_eq!(
        (seen.trace.span_id, seen.handler),
        (span.span_id, Some(name("email")))
    );
    assert_eq!(
        (span.parent_id, span.kind),
        (Some(given.trace.span_id), SpanKind::Client)
    );
    assert_eq!(
        (span.peer, span.transport),
        (Some(name("email")), Some(Transport::Direct))
    );
    assert_eq!(span.status, SpanStatus::Err);
    let has = |key: &'static str, value: Value| span.attributes.contains(&(key.into(), value));
    assert!(has(
        fields::EDGE,
        Value::Text("checkout -> shop:email/email".into())
    ));
    assert!(has(fields::PLACEMENT, Value::Text("together".into())));
    assert!(has(fields::ARGS_BYTES, Value::Int(3)) && has(fields::VALUE_BYTES, Value::Int(1)));
    let Some(Stages::Caller(stages)) = span.stages else {
        panic!("{:?}", span.stages)
    };
    assert_eq!(stages.lift, 1_000);
    assert!(stages.callee.total >= WORK.as_nanos() as u64);
    let sum = stages.lift + stages.send + stages.travel + stages.callee.total + stages.lower;
    assert!(sum <= span.duration_ns, "{stages:?} of {}", span.duration_ns);
    assert_eq!(harness.counts(), Some((1, 0, 1)));
}

#[tokio::test]
async fn records_short_arguments_if_enabled() {
    let long = Bytes::from(vec![7; RECORDED_ARGS_BYTES_MAX + 1]);
    let short = Bytes::from_static(b"abc");
    for (keeps, sampled, args, expected) in [
        (false, true, &short, None),
        (true, false, &short, None),
        (true, true, &long, None),
        (true, true, &short, Some("YWJj")),
    ] {
        let clock = Clock::system();
        let (recorder, mut spans) = Recorder::channel(NodeName::home(), clock.clone());
        let router = Router::new(recorder, Arc::new(Edges::new(clock))).with_recorded_args(keeps);
        router.swap(table(
            1,
            fake_dispatch(async |_| Err(call_error(ErrorCode::Trapped))),
            None,
        ));
        let call = Call {
            args: args.clone(),
            ..call(sampled)
        };
        router.dispatch(call).await.unwrap_err();
        // Arguments are also recorded for failed calls, which users want to repeat.
        let span = spans.recv().await.unwrap();
        let recorded = span
            .attributes
            .iter()
            .find(|(key, _)| key.as_ref() == fields::ARGS);
        let expected = expected.map(|text| Value::Text(text.into()));
        assert_eq!(
            recorded.map(|(_, value)| value.clone()),
            expected,
            "{keeps} {sampled} {}",
            args.len()
        );
    }
}

#[tokio::test]
async fn unsampled_call_records_span_only_on_failure() {
    let mut harness = harness();
    let callee = fake_dispatch(async |call: Call| {
        if call.args.is_empty() {
            Err(call_error(ErrorCode::Trapped))
        } else {
            Ok(Reply::new(call.args))
        }
    });
    harness.router.swap(table(1, callee, None));
    harness.call(call(false)).await.unwrap();
    assert!(harness.spans.try_recv().is_err());
    let failing = Call {
        args: Bytes::new(),
        ..call(false)
    };
    let parent = failing.trace.span_id;
    harness.call(failing).await.unwrap_err();
    let span = harness.spans.try_recv().unwrap();
    assert_eq!((span.parent_id, span.stages), (Some(parent), None));
    assert!(span.is_unsampled());
    assert!(matches!(
        span.status,
        SpanStatus::Failed {
            code: ErrorCode::Trapped,
            ..
        }
    ));
    assert_eq!(span.peer, Some(name("email")));
    assert!(harness.spans.try_recv().is_err(), "one span, not two");
    assert_eq!(harness.counts(), Some((2, 1, 0)));
}

#[tokio::test]
async fn rejects_invalid_calls_before_dispatch() {
    let mut harness = harness();
    let callee = fake_dispatch(async |call: Call| Ok(Reply::new(call.args)));
    harness
        .router
        .swap(table(1, Arc::clone(&callee) as Dispatcher, None));
    harness
        .call(Call {
            hop: HOPS_MAX,
            ..call(false)
        })
        .await
        .unwrap();
    let deep = harness
        .call(Call {
            hop: HOPS_MAX + 1,
            ..call(false)
        })
        .await
        .unwrap_err();
    assert_eq!(deep.code, ErrorCode::Rejected);
    let late = harness
        .call(Call {
            deadline: Instant::now(),
            ..call(false)
        })
        .await
        .unwrap_err();
    assert_eq!(late.code, ErrorCode::Deadline);
    let nobody = InterfaceName::parse("a:b/c").unwrap();
    let function = Arc::new(FunctionPath::new(nobody, "f"));
    let lost = harness
        .call(Call {
            function,
            ..call(false)
        })
        .await
        .unwrap_err();
    assert_eq!(lost.code, ErrorCode::NotFound);
    assert_eq!(callee.seen.lock().len(), 1);
    for code in [ErrorCode::Rejected, ErrorCode::Deadline, ErrorCode::NotFound] {
        let span = harness.spans.try_recv().unwrap();
        assert!(matches!(span.status, SpanStatus::Failed { code: told, .. } if told == code));
    }
}

#[tokio::test]
async fn retries_withdrawn_callee_without_trace() {
    let mut harness = harness();
    let newer = fake_dispatch(async |call: Call| Ok(Reply::new(call.args)));
    let swapping = {
        let router = Arc::downgrade(&harness.router);
        let newer = Arc::clone(&newer);
        fake_dispatch(move |_| {
            let router = router.upgrade().unwrap();
            let newer = Arc::clone(&newer);
            async move {
                router.swap(table(2, newer, None));
                Err(call_error(ErrorCode::NotFound))
            }
        })
    };
    harness
        .router
        .swap(table(1, Arc::clone(&swapping) as Dispatcher, None));
    harness.call(call(true)).await.unwrap();
    assert_eq!((swapping.seen.lock().len(), newer.seen.lock().len()), (1, 1));
    assert_eq!(harness.counts(), Some((1, 0, 0)));
    assert_eq!(harness.spans.try_recv().unwrap().status, SpanStatus::Ok);
    assert!(harness.spans.try_recv().is_err());
}

#[tokio::test]
async fn retries_only_unsent_calls() {
    for (unsent, expected) in [(true, Ok(())), (false, Err(ErrorCode::Unreachable))] {
        let harness = harness();
        let newer = fake_dispatch(async |call: Call| Ok(Reply::new(call.args)));
        let dead = {
            let router = Arc::downgrade(&harness.router);
            let newer = Arc::clone(&newer);
            fake_dispatch(move |_| {
                let router = router.upgrade().unwrap();
                let newer = Arc::clone(&newer);
                async move {
                    router.swap(table(2, newer, None));
                    let error = call_error(ErrorCode::Unreachable);
                    Err(if unsent { error.unsent() } else { error })
                }
            })
        };
        harness.router.swap(table(1, dead, None));
        let outcome = harness.call(call(false)).await;
        assert_eq!(outcome.map(drop).map_err(|error| error.code), expected);
        assert_eq!(newer.seen.lock().len(), usize::from(unsent));
        assert_eq!(harness.counts(), Some((1, u64::from(!unsent), 0)));
    }
}

#[tokio::test]
async fn retry_respects_deadline() {
    let harness = harness();
    let newer = fake_dispatch(async |call: Call| Ok(Reply::new(call.args)));
    let dead = {
        let router = Arc::downgrade(&harness.router);
        let newer = Arc::clone(&newer);
        fake_dispatch(move |call: Call| {
            let router = router.upgrade().unwrap();
            let newer = Arc::clone(&newer);
            async move {
                tokio::time::sleep_until(call.deadline.into()).await;
                router.swap(table(2, newer, None));
                Err(call_error(ErrorCode::Unreachable).unsent())
            }
        })
    };
    harness.router.swap(table(1, dead, None));
    let short = Call {
        deadline: Instant::now() + Duration::from_millis(20),
        ..call(false)
    };
    let error = harness.call(short).await.unwrap_err();
    assert_eq!(error.code, ErrorCode::Deadline);
    assert_eq!(newer.seen.lock().len(), 0);
}

#[tokio::test]
async fn retries_missing_callee_only_with_new_table() {
    let harness = harness();
    let gone = fake_dispatch(async |_| Err(call_error(ErrorCode::NotFound)));
    harness
        .router
        .swap(table(1, Arc::clone(&gone) as Dispatcher, None));
    assert_eq!(
        harness.call(call(false)).await.unwrap_err().code,
        ErrorCode::NotFound
    );
    assert_eq!(gone.seen.lock().len(), 1);
    assert_eq!(harness.counts(), Some((1, 1, 0)));

    let always = {
        let router = Arc::downgrade(&harness.router);
        let gone = Arc::clone(&gone);
        fake_dispatch(move |_| {
            let router = router.upgrade().unwrap();
            let gone = Arc::clone(&gone);
            async move {
                router.swap(table(3, gone, None));
                Err(call_error(ErrorCode::NotFound))
            }
        })
    };
    harness.router.swap(table(2, always, None));
    assert_eq!(
        harness.call(call(false)).await.unwrap_err().code,
        ErrorCode::NotFound
    );
    assert_eq!(gone.seen.lock().len(), 2, "not a third time");
    assert_eq!(harness.counts(), Some((2, 2, 0)));
}

#[tokio::test]
async fn edge_timeout_only_shortens_deadline() {
    let harness = harness();
    let callee = fake_dispatch(async |call: Call| Ok(Reply::new(call.args)));
    harness
        .router
        .swap(table(1, Arc::clone(&callee) as Dispatcher, Some(600_000)));
    let long = Call {
        deadline: Instant::now() + Duration::from_secs(3_600),
        ..call(false)
    };
    let short = call(false);
    harness.call(long).await.unwrap();
    harness.call(short.clone()).await.unwrap();
    let seen = callee.seen.lock();
    assert!(seen[0].deadline > short.deadline);
    assert!(seen[0].deadline <= Instant::now() + Duration::from_secs(600));
    assert!(seen[1].deadline <= short.deadline);
}

#[tokio::test]
async fn handler_timeout_applies_to_all_callers() {
    let harness = harness();
    let callee = fake_dispatch(async |call: Call| Ok(Reply::new(call.args)));
    let limits = Limits {
        timeout_ms: Some(60_000),
        ..Limits::default()
    };
    for edge_timeout in [None, Some(90_000), Some(30_000)] {
        let target = Arc::clone(&callee) as Dispatcher;
        harness
            .router
            .swap(table_with_timeout(1, target, edge_timeout, limits));
        let long = Call {
            deadline: Instant::now() + Duration::from_secs(3_600),
            ..call(false)
        };
        for handler in [None, Some(name("email"))] {
            let before = Instant::now();
            let given = Call {
                handler,
                ..long.clone()
            };
            harness.call(given).await.unwrap();
            let seen = callee.seen.lock().pop().unwrap();
            let wanted = Duration::from_millis(edge_timeout.unwrap_or(u64::MAX).min(60_000));
            assert!(before + wanted <= seen.deadline, "not less than it may take");
            assert!(seen.deadline <= Instant::now() + wanted, "and not more");
        }
    }
    let short = Call {
        deadline: Instant::now() + Duration::from_secs(20),
        ..call(false)
    };
    harness.call(short.clone()).await.unwrap();
    let seen = callee.seen.lock().pop().unwrap();
    assert_eq!(
        seen.deadline, short.deadline,
        "the caller's own deadline is nearer"
    );
}

#[tokio::test]
async fn rejects_oversized_args_and_results() {
    let mut harness = harness();
    let callee = fake_dispatch(async |call: Call| {
        let len = if call.args.is_empty() { (16 << 20) + 1 } else { 16 << 20 };
        Ok(Reply::new(Bytes::from(vec![0; len])))
    });
    harness
        .router
        .swap(table(1, Arc::clone(&callee) as Dispatcher, None));
    let with_args = |len: usize| Call {
        args: Bytes::from(vec![0; len]),
        ..call(false)
    };
    let reply = harness.call(with_args(16 << 20)).await.unwrap();
    assert_eq!(reply.value.len(), 16 << 20, "the limit itself is allowed");
    let args = harness.call(with_args((16 << 20) + 1)).await.unwrap_err();
    assert_eq!(args.code, ErrorCode::Invalid);
    assert_eq!(callee.seen.lock().len(), 1, "the callee was not asked");
    let value = harness.call(with_args(0)).await.unwrap_err();
    assert_eq!(value.code, ErrorCode::Trapped);
    for error in [args, value] {
        for part in ["shop:email/email.send", "16777217", "16777216"] {
            assert!(error.message.contains(part), "`{part}` is missing in: {error}");
        }
        let span = harness.spans.try_recv().unwrap();
        assert!(matches!(span.status, SpanStatus::Failed { code, .. } if code == error.code));
    }
    assert_eq!(harness.counts(), Some((3, 2, 0)));
}

#[tokio::test]
async fn bound_route_follows_the_table() {
    let harness = harness();
    let old = fake_dispatch(async |_| Ok(Reply::new(Bytes::from_static(b"old"))));
    let new = fake_dispatch(async |_| Ok(Reply::new(Bytes::from_static(b"new"))));
    let given = call(false);
    let bound_route = Arc::clone(&harness.router)
        .bind(&given.caller, None, &given.function)
        .expect("a router gives lines");
    let ask = async || {
        let call = Call {
            function: Arc::clone(&given.function),
            ..call(false)
        };
        bound_route.dispatch(call).await.map(|reply| reply.value)
    };
    assert_eq!(ask().await.unwrap_err().code, ErrorCode::NotFound);
    harness
        .router
        .swap(table(1, Arc::clone(&old) as Dispatcher, None));
    for _ in 0..3 {
        assert_eq!(ask().await.unwrap(), "old");
    }
    let left = Arc::downgrade(&old);
    drop(old);
    harness.router.swap(table(2, new, None));
    assert!(left.upgrade().is_none(), "what a line keeps goes with its table");
    assert_eq!(ask().await.unwrap(), "new");
    assert_eq!(harness.counts(), Some((4, 0, 0)));
}

#[tokio::test]
async fn unbound_routes_follow_table_and_faults() {
    let harness = harness();
    let old = fake_dispatch(async |_| Ok(Reply::new(Bytes::from_static(b"old"))));
    let new = fake_dispatch(async |_| Ok(Reply::new(Bytes::from_static(b"new"))));
    let ask = async |handler: Option<&str>| {
        let call = Call {
            handler: handler.map(name),
            ..call(false)
        };
        let reply = harness.call(call).await;
        reply.map(|reply| reply.value).map_err(|error| error.code)
    };
    harness
        .router
        .swap(table(1, Arc::clone(&old) as Dispatcher, None));
    for _ in 0..2 {
        assert_eq!(ask(None).await.unwrap(), "old");
        assert_eq!(ask(Some("email")).await.unwrap(), "old");
        assert_eq!(ask(Some("nobody")).await, Err(ErrorCode::NotFound));
    }
    let lost = Fault {
        drop_share: 1.0,
        fail_fast: true,
        ..Fault::default()
    };
    inject(&harness, lost);
    assert_eq!(ask(None).await, Err(ErrorCode::Unreachable));
    harness.router.faults().remove(|_, _| true);
    harness.router.apply_faults();
    assert_eq!(ask(None).await.unwrap(), "old");
    let left = Arc::downgrade(&old);
    drop(old);
    harness.router.swap(table(2, new, None));
    assert!(left.upgrade().is_none(), "the routes end with their table");
    assert_eq!(ask(None).await.unwrap(), "new");
}

#[tokio::test]
async fn bound_route_retries_missed_calls() {
    let harness = harness();
    let given = call(false);
    let bound_route = Arc::clone(&harness.router)
        .bind(&given.caller, None, &given.function)
        .expect("a router gives lines");
    let there = fake_dispatch(async |_| Ok(Reply::new(Bytes::from_static(b"there"))));
    let router = Arc::clone(&harness.router);
    // The handler moves while the call is in flight: the new table is applied before the old callee answers.
    let gone = fake_dispatch(move |_| {
        router.swap(table(2, Arc::clone(&there) as Dispatcher, None));
        async { Err(call_error(ErrorCode::NotFound)) }
    });
    harness.router.swap(table(1, gone, None));
    let reply = bound_route.dispatch(given).await.unwrap();
    assert_eq!(reply.value, "there");
    assert_eq!(harness.counts(), Some((1, 0, 0)));
}

/// Returns a table in which these nodes serve `email`.
fn routes_to_nodes(generation: u64, nodes: &[(&str, Dispatcher)]) -> RouteTable {
    let handler = |(node, _): &(&str, Dispatcher)| HandlerRoute {
        name: name("email"),
        node: NodeName::parse(node).unwrap(),
        artifact: String::new(),
        http: false,
        limits: Limits::default(),
        grants: Default::default(),
    };
    let routes = Routes {
        generation,
        handlers: nodes.iter().map(handler).collect(),
        interfaces: vec![InterfaceRoute {
            interface: interface(),
            providers: vec![name("email")],
        }],
        ..Routes::default()
    };
    RouteTable::build(&routes, |wanted, _| {
        let (_, dispatcher) = nodes.iter().find(|(node, _)| *node == wanted.as_str())?;
        Some(Target {
            dispatcher: Arc::clone(dispatcher),
            transport: Transport::Quic,
        })
    })
}

#[tokio::test]
async fn unreachable_replica_loses_no_call() {
    let harness = harness();
    let gone = fake_dispatch(async |_| Err(call_error(ErrorCode::Unreachable).unsent()));
    let there = fake_dispatch(async |call: Call| Ok(Reply::new(call.args)));
    let nodes: [(&str, Dispatcher); 3] = [
        ("email", Arc::clone(&gone) as Dispatcher),
        ("email-2", Arc::clone(&there) as Dispatcher),
        ("email-3", Arc::clone(&gone) as Dispatcher),
    ];
    harness.router.swap(routes_to_nodes(1, &nodes));
    for _ in 0..50 {
        harness.call(call(false)).await.unwrap();
    }
    assert_eq!(there.seen.lock().len(), 50);
    assert_eq!(gone.seen.lock().len(), 2, "each of the two, once");
    assert_eq!(harness.counts(), Some((50, 0, 0)));
    harness.router.swap(routes_to_nodes(2, &nodes[..1]));
    let error = harness.call(call(false)).await.unwrap_err();
    assert_eq!(error.code, ErrorCode::Unreachable);
    harness
        .router
        .swap(routes_to_nodes(3, &[nodes[0].clone(), nodes[2].clone()]));
    harness.call(call(false)).await.unwrap_err();
    assert_eq!(gone.seen.lock().len(), 5, "one alone, then both");
}

#[tokio::test]
async fn does_not_retry_executed_calls() {
    let harness = harness();
    let failing = fake_dispatch(async |_| Err(call_error(ErrorCode::Unreachable)));
    let nodes: [(&str, Dispatcher); 2] = [
        ("email", Arc::clone(&failing) as Dispatcher),
        ("email-2", Arc::clone(&failing) as Dispatcher),
    ];
    harness.router.swap(routes_to_nodes(1, &nodes));
    harness.call(call(false)).await.unwrap_err();
    assert_eq!(failing.seen.lock().len(), 1);
    assert_eq!(harness.counts(), Some((1, 1, 0)));
}

/// Injects a fault into the calls from `checkout` to `email`, instead of the earlier one.
fn inject(harness: &Harness, fault: Fault) {
    harness.router.faults().set(vec![HandlerFault {
        handler: name("email"),
        caller: Some(name("checkout")),
        replica: None,
        fault: Fault {
            expires_in_ms: 3_600_000,
            ..fault
        },
    }]);
    harness.router.apply_faults();
}

#[tokio::test]
async fn faults_of_an_edge_affect_its_calls_only() {
    let mut harness = harness();
    let callee = fake_dispatch(async |call: Call| Ok(Reply::new(call.args)));
    harness
        .router
        .swap(table(1, Arc::clone(&callee) as Dispatcher, None));
    let given = call(false);
    let bound_route = Arc::clone(&harness.router)
        .bind(&given.caller, None, &given.function)
        .expect("a router binds every function");
    bound_route.dispatch(given.clone()).await.unwrap();

    inject(
        &harness,
        Fault {
            drop_share: 1.0,
            fail_fast: true,
            ..Fault::default()
        },
    );
    let lost = bound_route.dispatch(given.clone()).await.unwrap_err();
    assert_eq!((lost.code, lost.unsent), (ErrorCode::Unreachable, false));
    let remedy = "cleave fault rm email --from checkout";
    assert!(lost.message.contains(remedy), "{lost}");
    let span = harness.spans.try_recv().unwrap();
    let mark = (fields::FAULT.into(), Value::Text("call lost".into()));
    assert!(span.attributes.contains(&mark), "{:?}", span.attributes);
    assert_eq!(callee.seen.lock().len(), 1, "the call was not sent");
    let other = Call {
        caller: name("audit"),
        ..call(false)
    };
    harness.router.dispatch(other).await.unwrap();

    harness.router.faults().remove(|_, _| true);
    harness.router.apply_faults();
    bound_route.dispatch(given).await.unwrap();
    assert_eq!(callee.seen.lock().len(), 3);
}

#[tokio::test]
async fn lost_reply_ends_at_the_deadline_after_the_call_ran() {
    let harness = harness();
    let callee = fake_dispatch(async |call: Call| Ok(Reply::new(call.args)));
    harness
        .router
        .swap(table(1, Arc::clone(&callee) as Dispatcher, None));
    inject(
        &harness,
        Fault {
            drop_reply_share: 1.0,
            ..Fault::default()
        },
    );
    let short = Call {
        deadline: Instant::now() + Duration::from_millis(50),
        ..call(false)
    };
    let error = harness.call(short).await.unwrap_err();
    assert_eq!(error.code, ErrorCode::Deadline);
    assert!(error.message.contains("reply lost"), "{error}");
    assert_eq!(callee.seen.lock().len(), 1);
    assert_eq!(harness.counts(), Some((1, 1, 0)));
}

#[tokio::test]
async fn duplicated_call_runs_twice() {
    let mut harness = harness();
    let callee = fake_dispatch(async |call: Call| Ok(Reply::new(call.args)));
    harness
        .router
        .swap(table(1, Arc::clone(&callee) as Dispatcher, None));
    inject(
        &harness,
        Fault {
            duplicate_share: 1.0,
            ..Fault::default()
        },
    );
    drop(harness.call(call(true)).await.unwrap());
    let mut effects = Vec::new();
    for _ in 0..2 {
        let span = tokio::time::timeout(WATCHDOG, harness.spans.recv()).await;
        let span = span.expect("both calls have a span").unwrap();
        let effect = span.attributes.into_iter().find(|(key, _)| key == fields::FAULT);
        effects.push(effect.map(|(_, value)| value));
    }
    for effect in ["call duplicated", "copy of a call"] {
        assert!(effects.contains(&Some(Value::Text(effect.into()))), "{effects:?}");
    }
    assert_eq!(callee.seen.lock().len(), 2);
    assert_eq!(harness.counts(), Some((1, 0, 0)), "the copy does not count");
}

#[tokio::test]
async fn cancelled_call_counts_without_a_failure_but_its_span_has_failed() {
    let mut harness = harness();
    let callee = fake_dispatch(|_| std::future::pending());
    harness.router.swap(table(1, callee as Dispatcher, None));
    tokio::select! {
        biased;
        _ = harness.call(call(false)) => panic!("the callee never answers"),
        () = std::future::ready(()) => {}
    }
    assert_eq!(harness.counts(), Some((1, 0, 0)));
    let status = harness.spans.try_recv().unwrap().status;
    assert!(
        matches!(
            status,
            SpanStatus::Failed {
                code: ErrorCode::Cancelled,
                ..
            }
        ),
        "{status:?}"
    );
}

#[tokio::test]
async fn span_of_a_call_that_is_dropped_after_its_deadline_has_failed() {
    let mut harness = harness();
    let callee = fake_dispatch(|_| std::future::pending());
    harness.router.swap(table(1, callee as Dispatcher, None));
    for is_sampled in [true, false] {
        let deadline = Instant::now() + Duration::from_millis(50);
        let _ = tokio::time::timeout_at(
            deadline.into(),
            harness.call(Call {
                deadline,
                ..call(is_sampled)
            }),
        )
        .await;

        let span = harness.spans.try_recv().unwrap();
        assert!(
            matches!(
                span.status,
                SpanStatus::Failed {
                    code: ErrorCode::Deadline,
                    ..
                }
            ),
            "{span:?}"
        );
    }
}
