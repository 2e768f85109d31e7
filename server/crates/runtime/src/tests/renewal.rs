//! Tests of when an instance stays, when it is replaced, and what counts as a cold start.

use super::http_exchanges::get;
use super::*;
use crate::instance::LEAK_CHECK_USES;
use crate::markers::Marker;

const PAGES_PER_MIB: u64 = 16;

fn math_harness() -> Harness {
    let harness = Harness::without_router();
    harness.serve("math", &guests::math());
    harness
}

#[tokio::test]
async fn instance_whose_memory_has_stopped_growing_stays() {
    let harness = math_harness();
    // The start of an application, and a table that it loads later, fill most of its 64 MiB.
    for mib in [20, 0, 0, 10, 1, 0, 1] {
        harness.value(math("grow", mib * PAGES_PER_MIB)).await;
    }
    for _ in 0..4 * LEAK_CHECK_USES {
        harness.value(math("double", 1)).await;
    }
    let stats = harness.instance_stats();
    assert_eq!((stats.created, stats.cold_starts, stats.idle), (1, 1, 1));
}

#[tokio::test]
async fn leak_fails_no_call_unless_it_takes_half_of_the_memory_at_once() {
    for pages in [
        1,
        5,
        PAGES_PER_MIB,
        7 * PAGES_PER_MIB,
        16 * PAGES_PER_MIB,
        31 * PAGES_PER_MIB,
    ] {
        let harness = math_harness();
        for _ in 0..3 * 64 * PAGES_PER_MIB / pages {
            harness.value(math("grow", pages)).await;
        }
        assert!(harness.instance_stats().ended.memory >= 2, "{pages}");
    }
}

/// Returns the positions of the calls that fail, if each lets the memory grow by a number of MiB.
async fn failed_calls(harness: &Harness, growths: &[u64]) -> Vec<usize> {
    let mut failed = Vec::new();
    for (position, mib) in growths.iter().enumerate() {
        let outcome = harness.call(math("grow", mib * PAGES_PER_MIB)).await;
        failed.extend(outcome.is_err().then_some(position));
    }
    failed
}

#[tokio::test]
async fn leak_of_more_than_half_of_the_memory_fails_one_call() {
    assert_eq!(failed_calls(&math_harness(), &[40; 8]).await, [1]);
    let harness = math_harness();
    assert_eq!(failed_calls(&harness, &[40, 0].repeat(4)).await, [2]);

    // A new version is trusted again.
    harness.serve("math", &guests::math());
    let before = harness.instance_stats().ended.memory;
    assert!(failed_calls(&harness, &[40, 0]).await.is_empty());
    assert_eq!(harness.instance_stats().ended.memory, before);
}

#[tokio::test]
async fn late_start_is_no_leak_even_after_a_call_has_run_out_of_memory() {
    let harness = Harness::without_router();
    let (artifact, _) = harness.runtime.compile(&guests::math()).unwrap();
    harness.runtime.markers.set(&artifact.hash, Marker::LateStart);
    harness
        .runtime
        .deploy(&name("math"), &artifact, Limits::default())
        .unwrap();
    assert_eq!(failed_calls(&harness, &[40, 1, 99, 40, 0, 1, 0]).await, [2]);
    assert_eq!(harness.instance_stats().created, 2);
}

#[tokio::test]
async fn slow_leaks_of_memory_and_handles_end_an_instance() {
    let harness = math_harness();
    for round in 0..=2 * LEAK_CHECK_USES {
        harness.value(math("grow", u64::from(round % 100 == 0))).await;
    }
    let stats = harness.instance_stats();
    assert_eq!((stats.created, stats.ended.uses, stats.idle), (2, 1, 1));

    // This guest never drops its request.
    let harness = Harness::without_router();
    harness.serve("web", &guests::web("(call $answer (local.get $out))"));
    for _ in 0..=2 * LEAK_CHECK_USES {
        harness.call(get("web")).await.unwrap();
    }
    let stats = harness.instance_stats();
    assert_eq!((stats.created, stats.ended.uses), (2, 1));
}

#[tokio::test]
async fn first_call_is_a_cold_start_if_the_application_starts_in_it() {
    for starts_late in [false, true] {
        let harness = Harness::without_router();
        let tasks = Tasks::new();
        harness.runtime.start_maintenance(&tasks);
        let (artifact, _) = harness.runtime.compile(&guests::math()).unwrap();
        if starts_late {
            harness.runtime.markers.set(&artifact.hash, Marker::LateStart);
        }
        let limits = Limits {
            warm: 2,
            ..Limits::default()
        };
        harness.runtime.deploy(&name("math"), &artifact, limits).unwrap();
        let prewarmed = async {
            while harness.instance_stats().idle < 2 {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(WATCHDOG, prewarmed).await.unwrap();
        for _ in 0..5 {
            harness.value(math("double", 1)).await;
        }
        assert_eq!(harness.instance_stats().cold_starts, u64::from(starts_late));
    }
}

#[tokio::test]
async fn stopped_runtime_keeps_no_instance() {
    let harness = math_harness();
    let tasks = Tasks::new();
    harness.runtime.start_maintenance(&tasks);
    harness.value(math("double", 1)).await;
    assert!(harness.instance_stats().idle > 0);
    tasks.token().cancel();
    let dropped = async {
        while harness.instance_stats().idle > 0 {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(WATCHDOG, dropped).await.unwrap();
}
