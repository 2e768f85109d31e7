//! What the policies achieve in the shop under overload, with failing replicas, after an outage and during a canary.
//!
//! Each row measures the same open loop twice in the same processes: with the policies off, and then on. Its value is that
//! with policies. Visitors give up after one second, and do not retry.

mod shop;

use std::thread;
use std::time::{Duration, Instant};

use cleave_load::reports::report::PlacementResult;
use tokio::runtime::Runtime;

use self::shop::{Load, PATIENCE, Shop};
use crate::table::{Bound, Row, format_rounded};

/// Requests per second of the rows without an overload.
const RATE: f64 = 200.0;

/// Runs the benchmarks with names that start with `only`; an empty string selects all of them.
pub fn rows(executor: &Runtime, only: &str) -> Vec<Row> {
    type Measure = fn(&Runtime, &'static str) -> Row;
    let all: [(&str, Measure); 9] = [
        ("overload_page_percent", overloaded_page),
        ("overload_mix_percent", overloaded_mix),
        ("overload_cpu_percent", overloaded_process),
        ("replica_slow_p99", slow_replica),
        ("replica_errors_percent", refusing_replica),
        ("replica_hangs_percent", hanging_replica),
        ("dead_callee_calls", dead_callee),
        ("recovery_s", recovery),
        ("canary_failed", canary),
    ];
    let chosen = all.iter().filter(|(name, _)| name.starts_with(only));
    let mut rows: Vec<Row> = chosen.map(|(name, measure)| measure(executor, name)).collect();
    if "call_".starts_with(only) || only.starts_with("call_") {
        let calls = crate::calls::policies::rows(executor).into_iter();
        rows.extend(calls.filter(|row| row.name.starts_with(only)));
    }
    rows
}

/// The home page, with a catalog that needs 10 ms of CPU time for a call.
fn overloaded_page(executor: &Runtime, name: &'static str) -> Row {
    let shop = Shop::together(executor, "");
    shop.run("fault set catalog --cpu 10ms --for 1h");
    overload(&shop, name, &Load::home_page(0.0, 0, 10))
}

/// The same with all operations. Cheap ones get through more often, and pages can lack their recommendations.
fn overloaded_mix(executor: &Runtime, name: &'static str) -> Row {
    let shop = Shop::together(executor, "");
    shop.run("fault set catalog --cpu 10ms --for 1h");
    let load = Load {
        scenario: crate::shop::scenario(),
        ..Load::home_page(0.0, 0, 10)
    };
    overload(&shop, name, &load)
}

/// Product pages without a fault. The load generator needs a part of the same cores.
fn overloaded_process(executor: &Runtime, name: &'static str) -> Row {
    let load = Load {
        scenario: crate::shop::scenario()
            .with_operation("browse product")
            .expect("an operation"),
        // Just below the limit of connections.
        users: 4_000,
        ..Load::home_page(0.0, 0, 10)
    };
    overload(&Shop::together(executor, ""), name, &load)
}

/// Measures the capacity, and then the answers in time at three times that rate.
fn overload(shop: &Shop<'_>, name: &'static str, load: &Load) -> Row {
    // These few users are never idle, so they are a closed loop.
    let closed_loop = Load {
        rate_per_s: 50_000.0,
        users: 8,
        warmup_s: 1,
        duration_s: 3,
        ..load.clone()
    };
    let capacity = shop.send(&closed_loop).0.answered_per_s;
    let load = Load {
        rate_per_s: 3.0 * capacity,
        ..load.clone()
    };
    let instances = || -> u64 {
        let handlers = shop.handlers().into_iter();
        handlers.map(|handler| handler.stats.instances_created).sum()
    };
    let ((percent, on), (_, off)) = shop.on_and_off(|| {
        // Without shedding, the node still works for visitors who have left.
        thread::sleep(3 * PATIENCE);
        let before = instances();
        let result = shop.send(&load).0;
        // A timeout ends after the visitor's patience, so it is not in these bars.
        let bars = result.histogram.iter();
        let in_time = bars.filter(|(ns, _)| Duration::from_nanos(*ns) <= PATIENCE);
        let in_time: u64 = in_time.map(|(_, count)| count).sum();
        let percent = 100.0 * in_time as f64 / load.duration_s as f64 / capacity;
        let requests = result.requests;
let shed = result.shed;
let created = instances() - before;
        let late = result.lag_ns.map_or(0, |lag| lag.p50 / 1_000_000);
        let text = format!(
            "{percent:.1} % ({in_time} of {requests} in time, {shed} shed, {created} instances, sent {late} ms late at p50)"
        );
        (percent, text)
    });
    Row {
        name,
        value: percent,
        limit: Bound::AtLeast(80.0),
        target: 95.0,
        detail: format!("capacity {capacity:.0}/s; {on}; policies off {off}"),
    }
}

/// Calls take 5 ms, but 50 ms in one of three replicas.
fn slow_replica(executor: &Runtime, name: &'static str) -> Row {
    let shop = Shop::with_replicas(executor, "");
    let p99_ms = || {
        let result = shop.send(&Load::home_page(RATE, 2, 6)).0;
        // With more than 1 % of errors, there is no time within which 99 % are answered.
        let latency = result
            .latency_ns
            .filter(|_| result.errors * 100 <= result.requests);
        latency.map_or(f64::NAN, |latency| latency.p99 as f64 / 1e6)
    };
    shop.run("fault set catalog --delay 5ms --for 1h");
    let (on, off) = shop.on_and_off(|| {
        let healthy = p99_ms();
        shop.run("fault set catalog --replica 2 --delay 50ms");
        let slow = p99_ms();
        shop.run("fault clear catalog --replica 2");
        (slow / healthy, format!("{slow:.1} ms against {healthy:.1} ms"))
    });
    let detail = format!("{}; policies off {:.2} ({})", on.1, off.0, off.1);
    Row::at_most(name, on.0, (2.0, 1.3), &detail)
}

/// One of three replicas refuses half of its calls, which have not run.
fn refusing_replica(executor: &Runtime, name: &'static str) -> Row {
    failing_replica(&Shop::with_replicas(executor, ""), name, "--errors 50%")
}

/// One of three replicas answers no call before the timeout. Such calls may have run, so they are not sent again.
fn hanging_replica(executor: &Runtime, name: &'static str) -> Row {
    let shop = Shop::with_replicas(executor, "timeout = \"200ms\"");
    failing_replica(&shop, name, "--delay 10s")
}

fn failing_replica(shop: &Shop<'_>, name: &'static str, effect: &str) -> Row {
    let (on, off) = shop.on_and_off(|| {
        shop.run(&format!("fault set catalog --replica 2 {effect}"));
        let result = shop.send(&Load::home_page(RATE, 2, 6)).0;
        shop.run("fault clear");
        result
    });
    let percent = |result: &PlacementResult| 100.0 * result.errors as f64 / result.requests as f64;
    let detail = format!(
        "{} of {} requests failed after 2 s; policies off {} %",
        on.errors,
        on.requests,
        format_rounded(percent(&off))
    );
    Row::at_most(name, percent(&on), (1.0, 0.1), &detail)
}

/// All three replicas fail every call. The edge allows retries and has no breaker, so only the budget limits them.
fn dead_callee(executor: &Runtime, name: &'static str) -> Row {
    let shop = Shop::with_replicas(executor, "idempotent = true\nretries = 3");
    shop.run("fault set catalog --errors 100% --for 1h");
    // The calls of a handler do not include the attempts on another replica, but the retries do.
    let (on, off) = shop.on_and_off(|| {
        let before = shop.retries();
        let requests = shop.send(&Load::home_page(RATE, 0, 5)).0.requests;
        (requests + shop.retries() - before, requests)
    });
    let detail = format!(
        "{} calls for {} requests; policies off {} for {}",
        on.0, on.1, off.0, off.1
    );
    Row::at_most(name, on.0 as f64 / on.1 as f64, (1.3, 1.1), &detail)
}

/// All replicas are down for 10 s, behind a breaker.
fn recovery(executor: &Runtime, name: &'static str) -> Row {
    const OUTAGE: Duration = Duration::from_secs(10);
    const DURATION_S: u64 = 18;
    let shop = Shop::with_replicas(executor, "breaker = true\nidempotent = true");
    let (on, off) = shop.on_and_off(|| {
        thread::scope(|scope| {
            let sending = scope.spawn(|| shop.send(&Load::home_page(RATE, 0, DURATION_S)));
            thread::sleep(Duration::from_secs(2));
            // The outage ends a little later than this, so the result is an upper bound.
            let end = Instant::now() + OUTAGE;
            shop.run(&format!("fault kill catalog --for {}s", OUTAGE.as_secs()));
            let (result, start) = sending.join().expect("the load ends");
            let slices = &result.timeline;
            let last_bad = slices
                .iter()
                .rposition(|slice| slice.errors * 20 > slice.requests);
            let first_good = slices.get(last_bad.expect("the outage fails requests") + 1);
            first_good.map_or(f64::INFINITY, |slice| {
                (slice.start_seconds - (end - start).as_secs_f64()).max(0.0)
            })
        })
    });
    let detail = format!("until 95 % are answered, in slices of 0.6 s; policies off {off:.2} s");
    Row::at_most(name, on, (5.0, 2.0), &detail)
}

/// A canary of the catalog is started and promoted, and another one is started and rolled back.
fn canary(executor: &Runtime, name: &'static str) -> Row {
    const DURATION_S: u64 = 10;
    let shop = Shop::with_replicas(executor, "");
    let mut component = std::fs::read(shop.path("data/handlers/catalog.wasm")).expect("the catalog");
    let (on, off) = shop.on_and_off(|| {
        thread::scope(|scope| {
            let sending = scope.spawn(|| shop.send(&Load::home_page(RATE, 0, DURATION_S)));
            for end in ["promote", "rollback"] {
                // An empty custom section makes it another version.
                component.extend([0, 2, 1, b'v']);
                std::fs::write(shop.path("next.wasm"), &component).expect("the next version");
                thread::sleep(Duration::from_secs(1));
                shop.run("canary start catalog next.wasm --share 50%");
                thread::sleep(Duration::from_secs(1));
                shop.run(&format!("canary {end} catalog"));
            }
            let end = Instant::now();
            let (result, start) = sending.join().expect("the load ends");
            (result, (end - start).as_secs() < DURATION_S)
        })
    });
    if !(on.1 && off.1) {
        return Row::not_compared(name, "the releases took longer than the load");
    }
    let detail = format!(
        "of {} requests during a promotion and a rollback; policies off {}",
        on.0.requests, off.0.errors
    );
    Row::at_most(name, on.0.errors as f64, (0.0, 0.0), &detail)
}
