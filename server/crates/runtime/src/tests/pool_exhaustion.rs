//! Tests of exhausted pools: recursive calls, and more instances than the engine allows.

use std::sync::OnceLock;

use futures_util::stream::{FuturesUnordered, StreamExt as _};

use super::*;

/// Creates a harness whose router sends calls back to its runtime, up to a maximum hop count.
fn recursive_harness(deepest: u8) -> (Harness, Arc<OnceLock<Arc<Runtime>>>) {
    let runtime: Arc<OnceLock<Arc<Runtime>>> = Arc::default();
    let own = Arc::clone(&runtime);
    let harness = Harness::new(move |mut call| {
        let runtime = Arc::clone(own.get().unwrap());
        Box::pin(async move {
            if call.hop >= deepest {
                return Ok(Reply::new(encode_u64(7)));
            }
            let handler = match call.function.interface.as_str() {
                FRONT => "front",
                _ => "math",
            };
            call.handler = Some(name(handler));
            runtime.dispatch(call).await
        })
    });
    runtime.set(Arc::clone(&harness.runtime)).ok().unwrap();
    (harness, runtime)
}

fn limits_with_instances(instances: u32) -> Limits {
    Limits {
        instances_max: instances,
        ..Limits::default()
    }
}

#[tokio::test]
async fn exhausted_cycle_ends_at_deadline() {
    let (harness, _runtime) = recursive_harness(30);
    harness.serve_with_limits("front", &guests::front(), limits_with_instances(1));
    harness.serve_with_limits("math", &guests::back(), limits_with_instances(1));
    let deep = with_timeout(ask(1), Duration::from_millis(200));
    let error = harness.call(deep).await.unwrap_err();
    assert_eq!(error.code, ErrorCode::Deadline, "{error}");
    // All calls of the cycle have the same deadline, so either of two errors can come first.
    let names_the_wait =
        error.message.contains("no instance of `front`") && error.message.contains("raise `instances`");
    assert!(
        names_the_wait || error.message.contains("did not finish `test:front/front.ask`"),
        "{error}"
    );
    // With fewer hops, one instance of each handler is enough.
    let (shallow, _runtime) = recursive_harness(4);
    shallow.serve_with_limits("front", &guests::front(), limits_with_instances(1));
    shallow.serve_with_limits("math", &guests::back(), limits_with_instances(1));
    assert_eq!(shallow.value(ask(1)).await, encode_u64(7));
    for (_, stats) in harness.runtime.instance_stats() {
        assert_eq!((stats.busy, stats.ended.deadline), (0, 1));
    }
}

#[tokio::test]
async fn recursion_uses_one_instance_per_hop() {
    let (harness, _runtime) = recursive_harness(31);
    harness.serve_with_limits("front", &guests::front(), limits_with_instances(14));
    harness.serve_with_limits("math", &guests::back(), limits_with_instances(14));
    assert_eq!(harness.value(ask(1)).await, encode_u64(7));
    let made: Vec<u64> = harness
        .runtime
        .instance_stats()
        .iter()
        .map(|(_, stats)| stats.created)
        .collect();
    assert_eq!(made, [14, 14]);
    for (_, stats) in harness.runtime.instance_stats() {
        assert_eq!((stats.busy, stats.idle, stats.cold_starts), (0, 14, 14));
        assert!(stats.start_p50_us > 0);
    }
}

#[tokio::test]
async fn rejects_calls_beyond_engine_instances() {
    let permits = Arc::new(Semaphore::new(0));
    let waiting = Arc::clone(&permits);
    let harness = Harness::new(move |_| {
        let permits = Arc::clone(&waiting);
        Box::pin(async move {
            permits.acquire().await.unwrap().forget();
            Ok(Reply::new(encode_u64(7)))
        })
    });
    let most = engine::INSTANCES_MAX as usize;
    let half = most / 2 + 1;
    for handler in ["front", "other"] {
        harness.serve_with_limits(
            handler,
            &guests::front_with_libraries(15),
            limits_with_instances(engine::INSTANCES_MAX),
        );
    }
    let calls = (0..2 * half).map(|at| {
        let handler = if at % 2 == 0 { "front" } else { "other" };
        harness.call(call(handler, FRONT, "ask", 1))
    });
    let mut answers = FuturesUnordered::from_iter(calls);

    // No instance becomes free before the calls beyond the limit have failed.
    for _ in most..2 * half {
        let error = answers.next().await.unwrap().unwrap_err();
        assert_eq!(error.code, ErrorCode::Overloaded, "{error}");
        assert!(
            error.message.contains("no capacity for another instance of `"),
            "{error}"
        );
    }

    permits.add_permits(most);
    let values: Vec<_> = answers.map(|answer| answer.unwrap().value).collect().await;
    assert_eq!(values, vec![encode_u64(7); most]);
}

#[tokio::test]
async fn idle_instances_give_way_to_calls() {
    const CALLS: usize = 32;
    // Each call keeps its instance until all calls of its handler have one.
    let all_have_started = Arc::new(tokio::sync::Barrier::new(CALLS));
    let harness = Harness::new(move |_| {
        let all_have_started = Arc::clone(&all_have_started);
        Box::pin(async move {
            all_have_started.wait().await;
            Ok(Reply::new(encode_u64(7)))
        })
    });

    let front = guests::front();
    for number in 0..engine::INSTANCES_MAX as usize / CALLS + 4 {
        let handler = format!("front-{number}");
        harness.serve_with_limits(&handler, &front, Limits::default());
        let calls = (0..CALLS).map(|_| harness.value(call(&handler, FRONT, "ask", 1)));
        assert_eq!(
            futures_util::future::join_all(calls).await,
            vec![encode_u64(7); CALLS]
        );
    }
}

#[tokio::test]
async fn prewarms_instances() {
    let harness = Harness::without_router();
    let limits = Limits {
        warm: 2,
        ..Limits::default()
    };
    let tasks = Tasks::new();
    harness.runtime.start_maintenance(&tasks);
    harness.serve_with_limits("math", &guests::math(), limits);
    let ready = || harness.instance_stats().idle == 2;
    tokio::time::timeout(WATCHDOG, async {
        while !ready() {
            tokio::task::yield_now().await;
        }
    })
    .await
    .expect("the instances are created");
    assert_eq!(harness.value(math("double", 4)).await, encode_u64(8));
    let stats = harness.instance_stats();
    assert_eq!((stats.created, stats.cold_starts), (2, 0));
    // A trapped instance is replaced, and the minimum number of idle instances is kept.
    assert!(harness.call(math("trap", 4)).await.is_err());
    tokio::time::timeout(WATCHDOG, async {
        while !ready() {
            tokio::task::yield_now().await;
        }
    })
    .await
    .expect("the instance is replaced");
    harness.runtime.drop_idle(Instant::now());
    harness.runtime.drop_idle(Instant::now() + pool::IDLE_FOR_MAX);
    let stats = harness.instance_stats();
    assert_eq!((stats.created, stats.cold_starts, stats.idle), (3, 0, 2));
    tasks.drain(WATCHDOG).await.unwrap();
}
