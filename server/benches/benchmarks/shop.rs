//! Cost of the whole shop: CPU time per request in one Cleave process, compared with the same handlers linked natively
//! (`handlers/native`). Also compares one process per handler with one process, and measures an idle home node.
//!
//! Both are separate processes under the same open-loop load from `cleave load`, in alternating measurements. The
//! native shop stores carts in a map, writes no traces and sends its confirmation immediately. The ratio therefore
//! includes all of Cleave: instances, copies, routing, durable state and queue, and traces at their usual rate.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::process::{Process, program};
use crate::table::{Bound, Row, format_rounded, measure_paired};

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

/// Runs all benchmarks of `shop`.
pub fn rows() -> Vec<Row> {
    let directory = tempfile::tempdir().expect("a directory for home");
    let cleave = Process::shop(directory.path());
    let idle_mb = idle_mb(&cleave);
    let native = native();
    let compare = |name, load, limit, target| {
        let measured = measure_paired(
            ROUNDS,
            || cpu_us_per_request(&cleave, directory.path(), load),
            || cpu_us_per_request(&native, directory.path(), load),
        );
        let compared = ("Cleave", "native", "µs of CPU time per request");
        measured.row(name, Bound::AtMost(limit), target, compared)
    };
    vec![
        compare("shop_cpu_vs_native", LOW, 3.0, 2.0),
        compare("shop_full_cpu_vs_native", FULL, 2.5, 1.6),
        apart(&cleave, directory.path()),
        Row {
            name: "idle_mb",
            value: idle_mb,
            limit: Bound::AtMost(45.0),
            target: 30.0,
            detail: format!(
                "{} MB resident after the start, with ten handlers in one process",
                format_rounded(idle_mb)
            ),
        },
    ]
}

/// Compares a second shop with one process per handler with the one in a single process.
fn apart(together: &Process, reports: &Path) -> Row {
    let directory = tempfile::tempdir().expect("a directory for home");
    let apart = Process::shop(directory.path());
    apart.place("apart");
    let measured = measure_paired(
        ROUNDS,
        || cpu_us_per_request(&apart, reports, LOW),
        || cpu_us_per_request(together, reports, LOW),
    );
    let compared = ("apart", "together", "µs of CPU time per request");
    measured.row("shop_apart_cpu_vs_together", Bound::AtMost(2.0), 1.5, compared)
}

/// Name of the listener under load.
const LISTENER: &str = "ingress";

fn native() -> Process {
    Process::native(&mut Command::new(program("shop-native")), LISTENER)
}

/// Returns the CPU time per request under load, in µs.
fn cpu_us_per_request(server: &Process, directory: &Path, load: Load) -> f64 {
    let report = directory.join("load.json");
    let before = server.cpu_ns();
    // Output and exit code of the load generator do not matter here.
    Command::new(program("cleave"))
        .args([
            "load",
            "--target",
            server.url(LISTENER),
            "--server",
            "http://127.0.0.1:1",
            "--warmup",
            "0s",
        ])
        .args([
            "--rate",
            &load.requests_per_s.to_string(),
            "--duration",
            &format!("{}s", load.seconds),
            "--seed",
            "7",
            "--no-save",
            "--json",
        ])
        .arg(&report)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .expect("the load runs");
    let used = server.cpu_ns() - before;
    let report = std::fs::read_to_string(report).expect("the load's report");
    let report: serde_json::Value = serde_json::from_str(&report).expect("JSON");
    let side = report["placements"]
        .as_object()
        .and_then(|sides| sides.values().next());
    let side = side.expect("one side");
    assert_eq!(
        side["errors"], 0,
        "every request is answered: {}",
        side["errors_by_kind"]
    );
    let requests = side["requests"].as_f64().expect("a number of requests");
    used / requests / 1e3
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
