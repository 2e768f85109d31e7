//! Tests of concurrent calls in one instance, with a complete runtime.

mod guests;

use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use cleave_call::dispatch::{Call, Reply, ReplyFuture};
use cleave_protocol::control::{InstancePolicy, Limits};
use tokio::sync::Semaphore;

use super::*;
use crate::tests::{Harness, WATCHDOG, call, encode_u64, guests as plain, name, sampled, with_timeout};

const GATE: &str = "test:gate/gate@0.1.0";

fn gate(function: &str, x: u64) -> Call {
    call("gate", GATE, function, x)
}

/// Limits with one instance, so that all calls share it.
fn single_instance() -> Limits {
    Limits {
        instances_max: 1,
        ..Limits::default()
    }
}

fn deploy_gate(harness: &Harness, limits: Limits) {
    harness.serve_with_limits("gate", &guests::gate(), limits);
}

/// Returns a router that waits for a permit and replies with the doubled argument.
fn doubling_router(
    permits: &Arc<Semaphore>,
) -> impl Fn(Call) -> ReplyFuture<'static> + Send + Sync + 'static {
    let permits = Arc::clone(permits);
    move |call| {
        let permits = Arc::clone(&permits);
        Box::pin(async move {
            permits.acquire().await.unwrap().forget();
            Ok(Reply::new(encode_u64(2 * u64::from(call.args[0]))))
        })
    }
}

async fn wait_until(condition: impl Fn() -> bool) {
    let waiting = async {
        while !condition() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(WATCHDOG, waiting)
        .await
        .expect("the condition becomes true");
}

#[tokio::test]
async fn calls_share_an_instance() {
    let harness = Harness::without_router();
    deploy_gate(&harness, single_instance());
    let (first, second) = tokio::join!(harness.value(gate("wait", 5)), async {
        wait_until(|| harness.instance_stats().busy == 1).await;
        harness.value(gate("open", 30)).await
    });
    assert_eq!((first, second), (encode_u64(35), encode_u64(30)));
    assert_eq!(harness.value(gate("double", 4)).await, encode_u64(8));
    let stats = harness.instance_stats();
    assert_eq!((stats.created, stats.idle, stats.busy), (1, 1, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn outgoing_calls_keep_their_own_context() {
    let permits = Arc::new(Semaphore::new(0));
    let harness = Harness::new(doubling_router(&permits));
    deploy_gate(&harness, single_instance());
    let seen = || harness.router.received_calls.lock().len();
    let asks = (0..20).map(|x| {
        let mut ask = sampled(gate("ask", x));
        ask.hop = x as u8;
        ask.deadline += Duration::from_secs(x);
        let deadline = ask.deadline;
        let harness = &harness;
        async move { (x, deadline, harness.value(ask).await) }
    });
    let release = async {
        wait_until(|| seen() == 20).await;
        permits.add_permits(20);
    };
    let (values, ()) = tokio::join!(futures_util::future::join_all(asks), release);
    let calls = harness.router.received_calls.lock();
    for (x, deadline, value) in values {
        assert_eq!(value, encode_u64(2 * x));
        let own = calls.iter().find(|call| call.args == encode_u64(x)).unwrap();
        assert_eq!((own.hop, own.deadline), (x as u8 + 1, deadline));
        assert!(own.trace.sampled);
        let same_span = calls
            .iter()
            .filter(|call| call.trace.span_id == own.trace.span_id);
        assert_eq!(
            same_span.count(),
            1,
            "each outgoing call belongs to the span of its own caller"
        );
    }
    assert_eq!(harness.instance_stats().created, 1);
}

#[tokio::test]
async fn trap_fails_all_calls_of_its_instance() {
    let harness = Harness::without_router();
    deploy_gate(&harness, single_instance());
    let (waiting, trapped) = tokio::join!(harness.call(gate("wait", 5)), async {
        wait_until(|| harness.instance_stats().busy == 1).await;
        harness.call(gate("trap", 1)).await
    });
    let error = trapped.unwrap_err();
    assert_eq!(error.code, ErrorCode::Trapped);
    assert!(
        error.message.contains("`gate` trapped in `test:gate/gate.trap`"),
        "{error}"
    );
    let error = waiting.unwrap_err();
    assert_eq!(error.code, ErrorCode::Trapped);
    assert!(
        error.message.contains("in the same instance") && error.message.contains("gate.trap"),
        "{error}"
    );
    assert_eq!(harness.value(gate("double", 5)).await, encode_u64(10));
    let stats = harness.instance_stats();
    assert_eq!((stats.created, stats.ended.trap), (2, 1));
}

#[tokio::test]
async fn panic_of_an_instance_frees_its_place() {
    let harness = Harness::new(|_| panic!("a fault of the host"));
    let (artifact, _) = harness.runtime.compile(&guests::gate()).unwrap();
    let mut policy = HandlerPolicy::from(single_instance());
    // The task of the instance asks the router for them.
    policy.grants.settings = true;
    harness.runtime.deploy(&name("gate"), &artifact, policy).unwrap();
    for _ in 0..3 {
        let error = harness.call(gate("double", 1)).await.unwrap_err();
        assert_eq!(error.code, ErrorCode::Internal, "{error}");
    }
    assert_eq!(harness.instance_stats().created, 3);
}

#[tokio::test]
async fn unsupported_async_function_fails_only_its_call() {
    let permits = Arc::new(Semaphore::new(0));
    let harness = Harness::new(doubling_router(&permits));
    deploy_gate(&harness, single_instance());
    let (value, failed) = tokio::join!(harness.value(gate("ask", 5)), async {
        wait_until(|| harness.router.received_calls.lock().len() == 1).await;
        let failed = harness.call(gate("unsupported", 0)).await;
        permits.add_permits(1);
        failed
    });
    let error = failed.unwrap_err();
    assert!(
        error.message.contains("`ping` of `spin:redis/redis@3.0.0`"),
        "{error}"
    );
    assert_eq!(value, encode_u64(10));
}

#[tokio::test]
async fn trap_spares_other_instances() {
    let harness = Harness::without_router();
    let limits = Limits {
        policy: Some(InstancePolicy::Pooled),
        ..Limits::default()
    };
    deploy_gate(&harness, limits);
    let lasting = with_timeout(gate("wait", 5), Duration::from_millis(200));
    let (waiting, trapped) = tokio::join!(harness.call(lasting), harness.call(gate("trap", 1)));
    assert_eq!(trapped.unwrap_err().code, ErrorCode::Trapped);
    assert_eq!(waiting.unwrap_err().code, ErrorCode::Deadline);
}

#[tokio::test]
async fn endless_loop_ends_instance_at_deadline() {
    let harness = Harness::without_router();
    deploy_gate(&harness, single_instance());
    let spin = with_timeout(gate("spin", 1), Duration::from_millis(100));
    let deadline = spin.deadline;
    let (waiting, spun) = tokio::join!(harness.call(gate("wait", 5)), async {
        wait_until(|| harness.instance_stats().busy == 1).await;
        harness.call(spin).await
    });
    let error = spun.unwrap_err();
    assert_eq!(error.code, ErrorCode::Deadline, "{error}");
    assert!(Instant::now() >= deadline);
    let error = waiting.unwrap_err();
    assert_eq!(error.code, ErrorCode::Trapped);
    assert!(
        error.message.contains("gate.spin") && error.message.contains("deadline"),
        "{error}"
    );
    assert_eq!(harness.value(gate("double", 5)).await, encode_u64(10));
    assert_eq!(harness.instance_stats().ended.deadline, 1);
}

#[tokio::test]
async fn running_after_return_ends_instance() {
    let harness = Harness::without_router();
    deploy_gate(&harness, single_instance());
    assert_eq!(harness.value(gate("haunt", 7)).await, encode_u64(7));
    wait_until(|| harness.instance_stats().ended.deadline == 1).await;
    assert_eq!(harness.value(gate("double", 5)).await, encode_u64(10));
}

#[tokio::test]
async fn start_may_compute_until_its_deadline() {
    let harness = Harness::without_router();
    harness.serve_with_limits("gate", &guests::slow_starter(), single_instance());
    assert_eq!(harness.value(gate("double", 4)).await, encode_u64(8));
}

#[tokio::test]
async fn late_waiting_call_retires_instance() {
    let permits = Arc::new(Semaphore::new(0));
    let harness = Harness::new(doubling_router(&permits));
    deploy_gate(&harness, single_instance());
    let short = with_timeout(gate("ask", 1), Duration::from_millis(50));
    let error = harness.call(short).await.unwrap_err();
    assert_eq!(error.code, ErrorCode::Deadline, "{error}");
    wait_until(|| harness.instance_stats().ended.deadline == 1).await;
    permits.add_permits(8);
    assert_eq!(harness.value(gate("ask", 2)).await, encode_u64(4));
    let stats = harness.instance_stats();
    assert_eq!((stats.created, stats.ended.deadline), (2, 1));
}

#[tokio::test]
async fn late_waiting_call_is_named_and_never_has_an_empty_stack() {
    let harness = Harness::new(doubling_router(&Arc::new(Semaphore::new(0))));
    deploy_gate(&harness, single_instance());
    harness.value(gate("double", 1)).await;

    let waiting = with_timeout(gate("ask", 5), Duration::from_secs(1));
    let error = harness.call(waiting).await.unwrap_err();

    assert_eq!(
        error.message,
        "`gate` did not finish `test:gate/gate.ask` by its deadline"
    );
    assert!(error.detail.is_some(), "{error:?}");
}

#[tokio::test]
async fn unreportable_failure_ends_only_its_caller() {
    let harness = Harness::new(crate::tests::failing_router(ErrorCode::Unreachable));
    deploy_gate(&harness, single_instance());
    // The instance is retired after the failure, so no call can open the gate. The other call ends at its own deadline.
    let neighbour = with_timeout(gate("wait", 5), Duration::from_secs(1));
    let (waiting, asked) = tokio::join!(harness.call(neighbour), async {
        wait_until(|| harness.instance_stats().busy == 1).await;
        harness.call(gate("ask", 1)).await
    });
    let error = asked.unwrap_err();
    assert_eq!(error.code, ErrorCode::Trapped, "{error}");
    assert!(error.message.contains("no case `call-failed`"), "{error}");
    assert_eq!(waiting.unwrap_err().code, ErrorCode::Deadline);
}

/// Increments a counter when it is dropped.
struct NotifyOnDrop(Arc<AtomicUsize>);

impl Drop for NotifyOnDrop {
    fn drop(&mut self) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

#[tokio::test]
async fn cancelling_a_call_cancels_its_outgoing_call() {
    let dropped = Arc::new(AtomicUsize::new(0));
    let permits = Arc::new(Semaphore::new(0));
    let counter = Arc::clone(&dropped);
    let respond = doubling_router(&permits);
    let harness = Harness::new(move |call| {
        if call.args != encode_u64(1) {
            return respond(call);
        }
        let counter = NotifyOnDrop(Arc::clone(&counter));
        Box::pin(async move {
            let _guard = counter;
            std::future::pending().await
        })
    });
    deploy_gate(&harness, single_instance());
    let seen = || harness.router.received_calls.lock().len();
    let (neighbour, ()) = tokio::join!(harness.value(gate("ask", 9)), async {
        wait_until(|| seen() == 1).await;
        let asking = harness.call(gate("ask", 1));
        tokio::select! {
            answer = asking => panic!("{answer:?}"),
            () = wait_until(|| seen() == 2) => {}
        }
        wait_until(|| dropped.load(Ordering::SeqCst) == 1).await;
        permits.add_permits(1);
    });
    assert_eq!(neighbour, encode_u64(18));
    wait_until(|| harness.instance_stats().busy == 0).await;
    assert_eq!(harness.instance_stats().ended.cancelled, 1);
}

#[tokio::test]
async fn error_names_exceeded_memory_limit() {
    let harness = Harness::without_router();
    let limits = Limits {
        memory_bytes_max: 1 << 20,
        ..single_instance()
    };
    deploy_gate(&harness, limits);
    let error = harness.call(gate("grow", 100)).await.unwrap_err();
    assert_eq!(error.code, ErrorCode::Trapped);
    assert!(error.message.contains("raise `memory`"), "{error}");
}

#[tokio::test]
async fn invalid_arguments_fail_only_their_call() {
    let harness = Harness::without_router();
    deploy_gate(&harness, single_instance());
    let (first, _) = tokio::join!(harness.value(gate("wait", 5)), async {
        wait_until(|| harness.instance_stats().busy == 1).await;
        for bad in [&[][..], &[1, 1], &[0xff; 12]] {
            let args = Bytes::copy_from_slice(bad);
            let invalid = Call {
                args,
                ..gate("double", 0)
            };
            let error = harness.call(invalid).await.unwrap_err();
            assert_eq!(error.code, ErrorCode::Invalid, "{error}");
        }
        harness.value(gate("open", 30)).await
    });
    assert_eq!(first, encode_u64(35));
}

#[tokio::test]
async fn calls_queue_until_their_deadline() {
    let harness = Harness::without_router();
    let limits = Limits {
        instance_calls_max: 1,
        ..single_instance()
    };
    deploy_gate(&harness, limits);
    let holding = with_timeout(gate("wait", 5), Duration::from_millis(400));
    let (_, waiting) = tokio::join!(harness.call(holding), async {
        wait_until(|| harness.instance_stats().busy == 1).await;
        let short = with_timeout(gate("double", 1), Duration::from_millis(50));
        harness.call(short).await
    });
    let error = waiting.unwrap_err();
    assert_eq!(error.code, ErrorCode::Deadline);
    assert!(error.message.contains("had free capacity"), "{error}");
    assert_eq!(harness.value(gate("double", 5)).await, encode_u64(10));
}

#[tokio::test]
async fn sync_import_blocks_its_instance() {
    let permits = Arc::new(Semaphore::new(64));
    let harness = Harness::new(doubling_router(&permits));
    deploy_gate(&harness, single_instance());
    let (a, b) = tokio::join!(
        harness.value(gate("ask-plain", 3)),
        harness.value(gate("double", 4))
    );
    assert_eq!((a, b), (encode_u64(6), encode_u64(8)));
}

#[tokio::test]
async fn blocked_guest_delays_no_other_call() {
    for guest in [guests::gate(), guests::without_async_exports()] {
        let permits = Arc::new(Semaphore::new(0));
        let harness = Harness::new(doubling_router(&permits));
        harness.serve_with_limits("gate", &guest, Limits::default());

        let release = async {
            wait_until(|| harness.router.received_calls.lock().len() == 2).await;
            permits.add_permits(2);
        };
        let (a, b, ()) = tokio::join!(
            harness.value(gate("ask-plain", 3)),
            harness.value(gate("ask-plain", 4)),
            release
        );
        assert_eq!((a, b), (encode_u64(6), encode_u64(8)));
    }
}

#[tokio::test]
async fn new_version_lets_running_calls_finish() {
    let permits = Arc::new(Semaphore::new(0));
    let harness = Harness::new(doubling_router(&permits));
    deploy_gate(&harness, single_instance());
    let asking = harness.value(gate("ask", 4));
    let swapping = async {
        wait_until(|| harness.router.received_calls.lock().len() == 1).await;
        deploy_gate(&harness, single_instance());
        assert_eq!(harness.value(gate("double", 1)).await, encode_u64(2));
        permits.add_permits(1);
    };
    let (answer, ()) = tokio::join!(asking, swapping);
    assert_eq!(answer, encode_u64(8));
    assert_eq!(harness.instance_stats().ended.withdrawn, 1);
}

#[tokio::test]
async fn policies_limit_calls_per_instance() {
    let harness = Harness::without_router();
    for (policy, made) in [(InstancePolicy::Fresh, 3), (InstancePolicy::Pooled, 1)] {
        let handler = policy.as_str();
        let limits = Limits {
            policy: Some(policy),
            ..Limits::default()
        };
        harness.serve_with_limits(handler, &guests::gate(), limits);
        for x in 0..3 {
            assert_eq!(
                harness.value(call(handler, GATE, "double", x)).await,
                encode_u64(2 * x)
            );
        }
        let stats = harness.runtime.instance_stats();
        let own = stats.iter().find(|(name, _)| name.as_str() == handler);
        assert_eq!(own.unwrap().1.created, made, "{handler}");
    }
    let limits = Limits {
        policy: Some(InstancePolicy::Shared),
        ..Limits::default()
    };
    let (artifact, _) = harness.runtime.compile(&plain::math()).unwrap();
    let error = harness
        .runtime
        .deploy(&name("math"), &artifact, limits)
        .unwrap_err();
    assert!(error.to_string().contains("no async functions"), "{error}");
}

#[tokio::test]
async fn recursive_calls_reuse_the_instance() {
    use std::sync::OnceLock;
    let runtime: Arc<OnceLock<Arc<crate::Runtime>>> = Arc::default();
    let own = Arc::clone(&runtime);
    let harness = Harness::new(move |outgoing| {
        let runtime = Arc::clone(own.get().unwrap());
        Box::pin(async move {
            if outgoing.hop >= 30 {
                return Ok(Reply::new(encode_u64(7)));
            }
            let deeper = Call {
                handler: Some(name("gate")),
                function: gate("ask", 1).function,
                ..outgoing
            };
            cleave_call::dispatch::Dispatch::dispatch(&*runtime, deeper).await
        })
    });
    runtime.set(Arc::clone(&harness.runtime)).ok().unwrap();
    deploy_gate(&harness, single_instance());
    assert_eq!(harness.value(gate("ask", 1)).await, encode_u64(7));
    assert_eq!(harness.instance_stats().created, 1);
}

#[tokio::test]
async fn keeps_one_idle_instance_ready() {
    let harness = Harness::without_router();
    let tasks = Tasks::new();
    harness.runtime.start_maintenance(&tasks);
    harness.serve_with_limits("gate", &guests::async_gate(), Limits::default());
    wait_until(|| harness.instance_stats().idle == 1).await;
    let (waited, ()) = tokio::join!(harness.value(gate("wait", 5)), async {
        wait_until(|| harness.instance_stats().busy == 1 && harness.instance_stats().idle == 1).await;
        // The next call uses the busy instance.
        assert_eq!(harness.value(gate("open", 2)).await, encode_u64(2));
    });
    assert_eq!(waited, encode_u64(7));
    let stats = harness.instance_stats();
    assert_eq!((stats.created, stats.cold_starts), (2, 0));
    tasks.drain(WATCHDOG).await.unwrap();
}
