//! The verdicts and figures of rankings, against the truth of their applications. `cargo xtask soak rankings` runs them.

use std::path::Path;

use cleave_os::process_cpu_seconds;
use cleave_protocol::api::endpoints;
use serde_json::{Value, json};

use super::application::{Application, Effort, SCENARIO_FILE, Step};
use super::known_cuts::{COHESIVE, DECOY, KnownCut, PAIR, RARE_AND_HEAVY, SHARED_TABLE};
use super::{cut, items, number, run};
use crate::support::Home;

/// The rate of the sizes, and of the real run. The heaviest application then needs about one core.
const RATE_PER_S: f64 = 100.0;
/// Largest relative errors of the CPU time of a service, and of its cores.
const CPU_TIME_ERROR_MAX: f64 = 0.15;
const CORES_ERROR_MAX: f64 = 0.25;
/// Largest error of a share of the requests.
const SHARE_ERROR_MAX: f64 = 0.05;
/// The time that users never notice, as the manual names it.
const UNNOTICED_NS: f64 = 10e6;

#[track_caller]
fn assert_within(what: &str, measured: f64, truth: f64, error_max: f64) {
    let line = format!("{what}: {measured:.4} for {truth:.4}");
    eprintln!("{line}");
    assert!((measured - truth).abs() <= error_max, "{line}");
}

fn rank(home: &Home, folder: &Path) -> Value {
    let line = format!("compare --rank --scenario {SCENARIO_FILE} --size-for {RATE_PER_S} --json");
    run(home, folder, &line).json()
}

/// Ranks the cuts of an application several times.
fn check_rankings(known: &KnownCut) {
    let rankings = std::env::var("CLEAVE_RANKINGS").map_or(1, |count| count.parse().expect("a number"));
    let without_work = sizes_without_work(known);
    let (home, folder) = known.application.start();
    for _ in 0..rankings {
        let report = rank(&home, folder.path());
        check_verdict(known, &report);
        check_cpu_times(&known.application, &report, &without_work);
    }
}

fn check_verdict(known: &KnownCut, report: &Value) {
    let ranking = &report["ranking"];
    let decision = &ranking["verdict"]["decision"];
    let Some(best) = &known.best else {
        assert_eq!(decision, "split-nothing", "{ranking:#}");
        return;
    };

    assert_eq!(decision, "split", "{ranking:#}");
    assert_eq!(ranking["cuts"][0]["cut"], best.cut, "{ranking:#}");
    let surviving = number(&cut(report, best.cut)["surviving_share"]);
    assert_within("surviving", surviving, best.surviving_share, SHARE_ERROR_MAX);
}

/// Sizes the best placement of the same application without its work. What remains is the work of Cleave.
fn sizes_without_work(known: &KnownCut) -> Value {
    let (home, folder) = known.application.start_with(Effort::None);
    let sides = match &known.best {
        Some(best) => format!("--split {}", best.cut),
        None => "--compare apart,together".to_owned(),
    };
    let options = format!("--rate 20 --duration 1s --size-for {RATE_PER_S} --no-save --json -");
    let line = format!("load --scenario {SCENARIO_FILE} {sides} {options}");
    run(&home, folder.path(), &line).json()["sizes"].take()
}

/// A service needs a core for its handlers, and for Cleave's work on their calls. Only the former is planted.
fn check_cpu_times(application: &Application, report: &Value, without_work: &Value) {
    let [services, empty] = [&report["sizes"], without_work].map(|sizes| items(&sizes["services"]));
    assert_eq!(services.len(), empty.len(), "{without_work:#}");

    // The first one is the home node, which has no handlers.
    for (service, empty) in services.iter().zip(empty).skip(1) {
        assert_eq!(service["handlers"], empty["handlers"]);
        let handlers = items(&service["handlers"]).iter().filter_map(Value::as_str);
        let planted_ms = handlers.map(|handler| application.work_ns(handler)).sum::<f64>() / 1e6;
        let [all_ms, of_cleave_ms] = [service, empty].map(|of| number(&of["cpu_seconds_per_request"]) * 1e3);

        let what = format!("ms of {}, without {of_cleave_ms:.4} of Cleave", service["name"]);
        assert_within(
            &what,
            all_ms - of_cleave_ms,
            planted_ms,
            CPU_TIME_ERROR_MAX * planted_ms,
        );
    }
}

/// The other operations never need `reports`, and the split leaves them more than they use. So it does not harm them. It
/// need not help either, because the monolith keeps a thread free of long calls. Only a machine that has no cores for the
/// load generator and the home node may leave a question open.
fn check_busy(application: &Application, busy: &Value) {
    eprintln!("busy: {busy}");
    assert_eq!(busy["handlers"], json!(["reports"]), "{busy:#}");

    let needs_reports = |step: &Step| matches!(step, Step::Call("reports", _));
    for operation in application.operations {
        let is_heavy = operation.steps.iter().any(needs_reports);
        let list = if is_heavy { "busy_operations" } else { "other_operations" };
        assert!(items(&busy[list]).contains(&json!(operation.name)), "{busy:#}");
    }

    let has_spare_cores = number(&busy["cores"]) - number(&busy["own_cores"]) > 1.0;
    let p95_ns = |side: usize| number(&busy["sides"][side]["p95_ns"]);
    let is_right = match busy["outcome"].as_str() {
        Some("protected") => p95_ns(1) < p95_ns(0) && number(&busy["difference_ns"][1]) < 0.0,
        Some("same") => (p95_ns(1) - p95_ns(0)).abs() <= UNNOTICED_NS.max(p95_ns(0).max(p95_ns(1)) / 2.0),
        Some("too-few-cores") => !has_spare_cores,
        _ => false,
    };
    assert!(is_right, "{busy:#}");
}

#[test]
#[ignore = "soak: each ranking needs the machine for up to a minute"]
fn cohesive_application_is_not_split() {
    check_rankings(&COHESIVE);
}

#[test]
#[ignore = "soak: each ranking needs the machine for up to a minute"]
fn rare_and_heavy_handler_is_split_off() {
    check_rankings(&RARE_AND_HEAVY);
}

#[test]
#[ignore = "soak: each ranking needs the machine for up to a minute"]
fn chatty_pair_moves_together() {
    check_rankings(&PAIR);
}

#[test]
#[ignore = "soak: each ranking needs the machine for up to a minute"]
fn most_called_handler_stays_if_it_does_little() {
    check_rankings(&DECOY);
}

#[test]
#[ignore = "soak: each ranking needs the machine for up to a minute"]
fn heavy_handler_with_its_own_table_beats_one_that_shares() {
    check_rankings(&SHARED_TABLE);
}

#[test]
#[ignore = "soak: each ranking needs the machine for up to a minute"]
fn busy_handler_has_an_answer_and_needs_its_calculated_cores_in_a_real_run() {
    let application = &RARE_AND_HEAVY.application;
    let (home, folder) = application.start();
    let report = rank(&home, folder.path());

    check_busy(application, &report["resilience"]["busy"][0]);

    let calculated = |names: &[&str]| -> f64 {
        let services = items(&report["sizes"]["services"]).iter();
        let named = services.filter(|service| names.iter().any(|name| service["name"] == *name));
        named.map(|service| number(&service["busy_cores"])).sum()
    };
    home.place(&cut(&report, "reports")["placement"]);
    let [of_home, of_reports] = busy_cores(&home, folder.path(), application, ["home", "reports"]);

    // The real home node also runs the handlers that stay.
    for (names, real) in [(&["home", "rest"][..], of_home), (&["reports"], of_reports)] {
        let what = format!("cores of {names:?}");
        assert_within(&what, calculated(names), real, CORES_ERROR_MAX * real);
    }
}

/// Sends the exact mix at [`RATE_PER_S`] to the node's own handlers. Returns the cores that these nodes keep busy, as the
/// operating system counts them.
fn busy_cores<const N: usize>(
    home: &Home,
    folder: &Path,
    application: &Application,
    nodes: [&str; N],
) -> [f64; N] {
    std::fs::write(folder.join("exact.toml"), application.exact_scenario()).expect("the folder is writable");
    let pids = nodes.map(|name| home.node(name).pid);
    let read = || {
        let seconds = pids.map(|pid| process_cpu_seconds(pid).expect("the node runs"));
        let requests = home.api.fetch(&endpoints::STATUS).requests;
        (seconds, requests.expect("the node counts them"))
    };

    let (seconds_before, requests_before) = read();
    let options = format!("--rate {RATE_PER_S} --arrivals constant --duration 10s --no-save");
    run(home, folder, &format!("load --scenario exact.toml {options}")).ok();
    let (seconds, requests) = read();

    let seconds_of_load = (requests - requests_before) as f64 / RATE_PER_S;
    std::array::from_fn(|node| (seconds[node] - seconds_before[node]) / seconds_of_load)
}
