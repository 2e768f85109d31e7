//! Cost of the whole shop. In one process, it is compared with the same handlers linked natively (`handlers/native`). With
//! one process per handler, it is compared with bare round trips, with plain quinn, and with [`services`] of tonic.
//!
//! All get the same open-loop load from `cleave load`, in alternating measurements. The native shops store carts in a map,
//! write no traces and send their confirmation immediately. The ratios therefore include all of Cleave: instances, copies,
//! routing, durable state and queue, and traces at their usual rate.

mod message;
mod quic_floor;
pub mod services;

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use cleave_load::node::floor::Floor;
use cleave_load::reports::report::{PlacementResult, Report};
use cleave_load_model::scenario::Scenario;

use self::quic_floor::QuicFloor;
use crate::process::{Process, program};
use crate::table::{Bound, PairedResult, Row, format_rounded, measure_alternating, measure_paired, quantile};

/// Number of measurements of each server.
const ROUNDS: usize = 7;
/// About 10 % of what one core can answer.
const LOW: Load = Load {
    requests_per_s: 150,
    seconds: 4,
};
/// More requests than Cleave can answer within a second on two cores, so it always has work. The native shop keeps up.
const FULL: Load = Load {
    requests_per_s: 8_000,
    seconds: 1,
};
/// Requests in flight. Without a limit, the generator would add thousands of connections at [`FULL`], and only for the
/// slower server. That would measure how it refuses an overload.
const USERS: &str = "64";
/// Timeout of a start. It takes far less.
const WATCHDOG: Duration = Duration::from_secs(60);
/// The home node is idle if it has used no CPU time for this period.
const IDLE_PERIOD: Duration = Duration::from_secs(3);

/// Requests of one measurement.
#[derive(Clone, Copy)]
struct Load {
    requests_per_s: u64,
    seconds: u64,
}

impl Load {
    /// Returns the time from one request to the next.
    fn period(self) -> Duration {
        Duration::from_secs(1) / self.requests_per_s as u32
    }
}

/// What one request costs.
#[derive(Clone, Copy, Default)]
struct Cost {
    cpu_us: f64,
    p50_us: f64,
    wake_ups: f64,
}

/// Name of the listener under load.
const LISTENER: &str = "ingress";
const CPU_PER_REQUEST: &str = "µs of CPU time per request";

/// Runs all benchmarks of `shop`.
pub fn rows() -> Vec<Row> {
    let directory = tempfile::tempdir().expect("a directory for home");
    let together = [start_shop(directory.path())];
    let idle_mb = idle_mb(&together[0]);
    let native = [Process::native(
        &mut Command::new(program("shop-native")),
        LISTENER,
    )];
    let compare = |name, load, limit, target| {
        let measured = measure_paired(
            ROUNDS,
            || cost(&together, load).cpu_us,
            || cost(&native, load).cpu_us,
        );
        measured.row(
            name,
            Bound::AtMost(limit),
            target,
            ("Cleave", "native", CPU_PER_REQUEST),
        )
    };
    let mut rows = vec![
        compare("shop_cpu_vs_native", LOW, 4.0, 3.0),
        compare("shop_full_cpu_vs_native", FULL, 2.5, 1.6),
    ];
    rows.extend(apart_rows(&together));
    let detail = format!(
        "{} MB resident after the start, with ten handlers in one process",
        format_rounded(idle_mb)
    );
    rows.push(Row::at_most("idle_mb", idle_mb, (45.0, 30.0), &detail));
    rows
}

/// Starts a shop whose requests wait, as those of the native shops do. A shed request would make the average cheaper.
/// Shedding stays on, so that its checks are part of the cost.
fn start_shop(directory: &Path) -> Process {
    let shop = Process::shop(directory);
    shop.command(&["policy", "on", "shedding", "--max-wait", "1h"]);
    shop
}

/// Compares a second shop, which has one process per handler.
fn apart_rows(together: &[Process]) -> Vec<Row> {
    let directory = tempfile::tempdir().expect("a directory for home");
    let apart = [start_shop(directory.path())];
    let services = services::start();
    apart[0].place("apart");
    let traced = send(&apart[0], apart[0].url("Cleave"), LOW).calls;
    let calls = traced.expect("the traces of the run").remote_per_request();
    let mut sides: [&mut dyn FnMut() -> Cost; 5] = [
        &mut || cost(&apart, LOW),
        &mut || cost(together, LOW),
        &mut || cost(&services, LOW),
        &mut || floor(calls),
        &mut || quic_floor(calls),
    ];
    let costs = measure_alternating(ROUNDS, &mut sides);
    let [apart, together, services, floor, quic] = [0, 1, 2, 3, 4].map(|side| &costs[side]);
    let each = |side: &[Cost], value: fn(&Cost) -> f64| side.iter().map(value).collect::<Vec<_>>();
    let added_per_call = |value: fn(&Cost) -> f64| {
        let rounds = apart.iter().zip(together);
        rounds
            .map(|(apart, together)| (value(apart) - value(together)) / calls)
            .collect::<Vec<_>>()
    };
    let compare = |other: &[Cost], value| PairedResult::new(&each(apart, value), &each(other, value));
    let cpu: fn(&Cost) -> f64 = |cost| cost.cpu_us;
    let wake_ups = quantile(&added_per_call(|cost| cost.wake_ups), 0.5);
    let detail = format!("added wake-ups per remote call; a request makes {calls:.1} remote calls");
    vec![
        Row::at_most("shop_call_wake_ups", wake_ups, (3.0, 2.0), &detail),
        PairedResult::new(&added_per_call(cpu), &each(floor, cpu)).row(
            "shop_call_cpu_vs_floor",
            Bound::AtMost(2.0),
            1.3,
            ("remote call", "bare round trip", "µs of CPU time"),
        ),
        PairedResult::new(&each(quic, cpu), &each(floor, cpu)).row(
            "quinn_cpu_vs_floor",
            Bound::Informational,
            f64::NAN,
            ("plain quinn", "bare round trip", "µs of CPU time"),
        ),
        compare(services, cpu).row(
            "shop_apart_cpu_vs_tonic",
            Bound::AtMost(0.9),
            0.7,
            ("apart", "tonic", CPU_PER_REQUEST),
        ),
        compare(services, |cost| cost.p50_us).row(
            "shop_apart_p50_vs_tonic",
            Bound::AtMost(1.25),
            0.8,
            ("apart", "tonic", "µs"),
        ),
        compare(together, cpu).row(
            "shop_apart_cpu_vs_together",
            Bound::Informational,
            f64::NAN,
            ("apart", "together", CPU_PER_REQUEST),
        ),
    ]
}

/// Returns the cost of one bare round trip, in requests with so many of them.
fn floor(calls: f64) -> Cost {
    let period = LOW.period();
    let measure =
        |pause, length| Floor::measure(calls.round() as usize, pause, length).expect("sockets on loopback");
    let busy = Duration::from_nanos(measure(period, 20 * period).round_trip_ns).mul_f64(calls);
    let floor = measure(period.saturating_sub(busy), Duration::from_secs(LOW.seconds));
    Cost {
        cpu_us: floor.cpu_ns as f64 / 1e3,
        ..Cost::default()
    }
}

/// Returns the same for plain quinn. Its connections are new, because nothing serves them between two measurements.
fn quic_floor(calls: f64) -> Cost {
    let period = LOW.period();
    let floor = QuicFloor::start();
    let calls = calls.round() as usize;
    floor.cpu_us(calls, period, 20);
    Cost {
        cpu_us: floor.cpu_us(calls, period, (LOW.requests_per_s * LOW.seconds) as usize),
        ..Cost::default()
    }
}

/// Returns the cost of a request under load, in all these processes. The last one serves the pages.
fn cost(processes: &[Process], load: Load) -> Cost {
    let used = || [Process::cpu_ns, Process::wake_ups].map(|read| processes.iter().map(read).sum::<f64>());
    let before = used();
    // Without the address of the node, the generator asks it for nothing.
    let sent = send(processes.last().expect("a server"), "http://127.0.0.1:1", load);
    let after = used();
    Cost {
        cpu_us: (after[0] - before[0]) / sent.requests as f64 / 1e3,
        p50_us: sent.latency_ns.expect("responses").p50 as f64 / 1e3,
        wake_ups: (after[1] - before[1]) / sent.requests as f64,
    }
}

/// Sends a load, which the server must answer without an error.
fn send(server: &Process, api: &str, load: Load) -> PlacementResult {
    let rate = load.requests_per_s.to_string();
    let duration = format!("{}s", load.seconds);
    let side = run_load(
        server,
        api,
        &["--users", USERS, "--rate", &rate, "--duration", &duration],
    );
    assert_eq!(
        side.errors, 0,
        "every request is answered: {:?}",
        side.errors_by_kind
    );
    side
}

/// Runs `cleave load` with these further arguments against a shop.
pub fn run_load(server: &Process, api: &str, arguments: &[&str]) -> PlacementResult {
    let report = tempfile::NamedTempFile::new().expect("a file for the report");
    // Output and exit code of the load generator do not matter here.
    Command::new(program("cleave"))
        .args(["load", "--target", server.url(LISTENER), "--server", api])
        .args(arguments)
        .args(["--warmup", "0s", "--seed", "7", "--no-save", "--json"])
        .arg(report.path())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .expect("the load runs");
    let report = std::fs::read_to_string(report.path()).expect("the load's report");
    let mut report: Report = serde_json::from_str(&report).expect("a report");
    report.placements.pop().expect("one side")
}

/// Returns the resident memory of the idle server, in MB.
fn idle_mb(server: &Process) -> f64 {
    const QUIET_NS: f64 = 50e6;
    let began = Instant::now();
    loop {
        let before = server.cpu_ns();
        std::thread::sleep(IDLE_PERIOD);
        if server.cpu_ns() - before < QUIET_NS || began.elapsed() > WATCHDOG {
            break;
        }
    }
    server.resident_mb()
}

/// Returns the requests of the shop's visitors.
pub fn scenario() -> Scenario {
    Scenario::parse(include_str!("../../../load/scenarios/shop.toml")).expect("a test reads this file")
}
