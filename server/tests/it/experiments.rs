//! Experiments on a real node: their lease, what ends them, and their figures against a known truth.

mod busy;
mod figures;
mod real_client;
mod routes;
mod side_figures;
mod sides;
mod sizes;

use std::process::Stdio;

use cleave_common::test_seed::seeded_command;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::event_log::EventKind;
use cleave_protocol::api::experiments::{Experiment, Side};
use cleave_protocol::api::load_tests::{LoadTestRequest, LoadTestState};
use serde_json::{Value, json};

use crate::demo::DemoProcess;
use crate::support::{Home, Req, Response, Visitor, children_of, cleave, is_alive, read_component, wait_for};

/// A comparison that does not end by itself during a test.
const LONG_COMPARISON: &str = "--target /cart --split cart --rate 10 --duration 1h";

/// A lease that the test holds as a load generator would.
pub(crate) struct TestLease<'h> {
    home: &'h Home,
    id: String,
}

impl<'h> TestLease<'h> {
    pub(crate) fn begin(home: &'h Home) -> Self {
        let request =
            Req::to(&endpoints::BEGIN_EXPERIMENT).json(&json!({"kind": "comparison", "title": "trial"}));
        let id = home.api.send(request).expect::<Experiment>().id;
        Self { home, id }
    }

    fn try_overlay(&self, overlay: &Value) -> Response {
        self.renew();
        let request = Req::to(&endpoints::SET_OVERLAY.at(&self.id)).json(overlay);
        self.home.api.send(request)
    }

    /// Starts or changes a side, and waits until all its handlers serve.
    pub(crate) fn set_overlay(&self, overlay: &Value) -> Side {
        let id = self.try_overlay(overlay).expect::<Side>().id;
        wait_for("the processes of the side", || {
            self.renew();
            let sides = self.home.api.fetch(&endpoints::SIDES.at(&self.id)).items;
            let side = sides
                .into_iter()
                .find(|side| side.id == id)
                .expect("it is listed");
            if side.placement.settled { Ok(side) } else { Err(format!("{side:?}")) }
        })
    }

    fn renew(&self) -> Experiment {
        let request = Req::to(&endpoints::RENEW_EXPERIMENT.at(&self.id)).json(&json!({"progress": ""}));
        self.home.api.send(request).expect()
    }

    /// Waits, and keeps the lease meanwhile.
    fn wait_until(&self, what: &str, is_true: impl Fn() -> bool) {
        wait_for(what, || {
            let experiment = self.renew();
            is_true().then_some(()).ok_or_else(|| format!("{experiment:?}"))
        });
    }

    pub(crate) fn end(self) -> Experiment {
        self.home.api.fetch(&endpoints::END_EXPERIMENT.at(&self.id))
    }
}

/// Starts `cleave load` in the folder of the node. It writes `report.json` there.
fn start_load(home: &Home, arguments: &str) -> DemoProcess {
    let mut load = seeded_command(env!("CARGO_BIN_EXE_cleave"));
    load.args([
        "load",
        "--server",
        &home.url(),
        "--json=report.json",
        "--runs-dir=runs",
    ])
    .args(arguments.split(' '))
    .current_dir(home.folder())
    .env_remove("RUST_LOG")
    .stdin(Stdio::null());
    DemoProcess::start(load)
}

fn read_report(home: &Home, output: &str) -> Value {
    let json = std::fs::read(home.folder().join("report.json"));
    serde_json::from_slice(&json.unwrap_or_else(|_| panic!("no report: {output}"))).expect("a report is JSON")
}

fn wait_for_progress(home: &Home, text: &str) {
    wait_for(text, || {
        let experiment = home.api.fetch(&endpoints::STATUS).experiment;
        let progress = experiment
            .map(|experiment| experiment.progress)
            .unwrap_or_default();
        progress.contains(text).then_some(()).ok_or(progress)
    });
}

fn run(home: &Home, line: &str) -> crate::support::CommandOutput {
    let url = home.url();
    cleave(&Vec::from_iter(line.split(' ').chain(["--server", &url])))
}

/// Returns a component with a custom section, which gives the same code another version.
fn new_version(name: &str, mark: u8) -> Vec<u8> {
    [&read_component(name)[..], b"\0\x02\x01", &[mark]].concat()
}

#[test]
fn second_experiment_tries_no_request_during_a_comparison() {
    let home = crate::trace_causes::start("", "");
    let requests = || home.api.fetch(&endpoints::STATUS).requests;
    let before = requests();
    let lease = TestLease::begin(&home);

    let refused = std::thread::scope(|scope| {
        let second = scope.spawn(|| run(&home, "compare --split pricing"));
        lease.wait_until("the refusal", || second.is_finished());
        second.join().unwrap().failed(1).stderr
    });
    assert!(
        refused.contains("another experiment is running (trial)"),
        "{refused}"
    );
    assert_eq!(requests(), before);
}

#[test]
fn sides_of_a_killed_generator_end_with_its_lease() {
    let home = Home::shop().start();
    let before = home.place(&json!({"mode": "groups", "groups": [["ad"]]})).desired;
    let own_processes = children_of(home.pid());
    let side = "[placement]\nmode = 'groups'\ngroups = [['cart']]\n[policies]\nenabled = false";
    std::fs::write(home.folder().join("side.toml"), side).unwrap();
    let load = start_load(
        &home,
        "--target /cart --compare side.toml,side.toml+3ms --rate 10 --duration 1h",
    );
    wait_for_progress(&home, "round ");

    let status = run(&home, "status").ok().stdout;
    assert!(
        status.contains("Experiment: comparison of side and side+3ms: side"),
        "{status}"
    );
    for second in ["load --split ad", "load --rate 1"] {
        let refused = run(&home, second).failed(1).stderr;
        assert!(
            refused.contains("another experiment is running (comparison of side"),
            "{refused}"
        );
    }
    assert!(home.api.fetch(&endpoints::POLICIES).enabled);
    assert_eq!(home.placement().desired, before);
    assert_eq!(children_of(home.pid()).len(), own_processes.len() + 4);

    load.stop_with_signal(libc::SIGKILL);
    let event = wait_for("the end of the experiment as the newest event", || {
        let newest = home.api.fetch(&endpoints::EVENT_LOG).items.remove(0);
        if newest.text.contains("silent for 10 s") {
            Ok(newest)
        } else {
            Err(newest.text)
        }
    });
    assert_eq!(event.kind, EventKind::Experiment);
    assert_eq!(children_of(home.pid()), own_processes);
}

#[test]
fn killed_node_starts_without_the_experiment() {
    let mut home = Home::shop().start();
    let before = home.placement().desired;
    let mut load = start_load(&home, &format!("{LONG_COMPARISON} --delay 3ms"));
    wait_for_progress(&home, "round ");

    home.kill();
    let (status, output) = load.wait_exit();
    assert_eq!(status.code(), Some(1), "{output}");
    assert_eq!(
        read_report(&home, &output)["changes"][0]["text"],
        "the node could no longer be reached"
    );

    home.restart();
    assert_eq!(
        (
            home.placement().desired,
            home.api.fetch(&endpoints::STATUS).experiment
        ),
        (before, None)
    );
}

#[test]
fn dropped_file_ends_a_comparison_and_is_listed_by_a_load_test() {
    let home = Home::shop().start();
    let drop_file = |mark| {
        let partial = home.data().join("ad.partial");
        std::fs::write(&partial, new_version("ad", mark)).unwrap();
        std::fs::rename(partial, home.data().join("handlers/ad.wasm")).unwrap();
    };
    let warnings = |output: &str| read_report(&home, output)["summary"]["warnings"].to_string();

    let mut comparison = start_load(&home, LONG_COMPARISON);
    wait_for_progress(&home, "round ");
    drop_file(b'a');
    let (status, output) = comparison.wait_exit();
    assert_eq!(status.code(), Some(1), "{output}");
    assert!(
        warnings(&output).contains("because a new version of `ad` was deployed"),
        "{output}"
    );

    let load = start_load(&home, "--target /cart --rate 10 --duration 1h --warmup 0s");
    wait_for_progress(&home, "so far");
    drop_file(b'b');
    run(&home, "place --split ad").ok();
    wait_for("both changes", || {
        let experiment = home.api.fetch(&endpoints::STATUS).experiment.expect("it goes on");
        (experiment.changes.len() == 2)
            .then_some(())
            .ok_or_else(|| format!("{experiment:?}"))
    });
    let listed = warnings(&load.stop_with_signal(libc::SIGINT).1);
    assert!(
        listed.contains("`ad` was deployed") && listed.contains("the placement was changed"),
        "{listed}"
    );
}

#[test]
fn signal_ends_a_load_test_with_its_report_and_the_code_of_the_signal() {
    let home = Home::shop().start();
    for (signal, code) in [(libc::SIGINT, 130), (libc::SIGTERM, 143)] {
        let load = start_load(&home, "--target /cart --rate 10 --duration 1h --warmup 0s");
        wait_for_progress(&home, "so far");
        let (status, output) = load.stop_with_signal(signal);
        assert_eq!(status.code(), Some(code), "{output}");
        assert_eq!(read_report(&home, &output)["interrupted"], true);
    }
}

#[test]
fn message_of_an_edge_that_an_experiment_has_queued_is_delivered_after_it() {
    const QUEUE: &str = "checkout.email";
    let home = Home::shop().start();
    let send = |request: Req, body: Value| assert!(home.api.send(request.json(&body)).status.is_success());
    send(
        Req::to(&endpoints::PAUSE_QUEUE.at(QUEUE)),
        json!({"paused": true}),
    );
    send(
        Req::to(&endpoints::SET_DELIVERY),
        json!({"edge": "checkout -> email", "via": "call"}),
    );

    let lease = TestLease::begin(&home);
    let side = lease.set_overlay(&json!({"via": {"checkout -> email": "queue"}}));
    Visitor::new(&home.ingress.of_side(&side)).buy_something();
    home.visitor().buy_something();
    lease.end();
    home.visitor().buy_something();

    send(
        Req::to(&endpoints::PAUSE_QUEUE.at(QUEUE)),
        json!({"paused": false}),
    );
    let queue = home.wait_queue(QUEUE, |queue| queue.done > 0 && queue.ready + queue.leased == 0);
    assert_eq!(queue.done, 1, "real orders call directly");
}

#[test]
fn load_test_of_the_api_ends_with_a_killed_node() {
    let mut home = Home::shop().start();
    let request = LoadTestRequest {
        rate_per_s: Some(20.0),
        duration_s: Some(600),
        ..LoadTestRequest::default()
    };
    let start = Req::to(&endpoints::START_LOAD_TEST).json(&json!(request));
    assert_eq!(home.api.send(start).status, 202);
    wait_for("requests", || {
        let requests = home.api.fetch(&endpoints::STATUS).requests.unwrap();
        (requests > 20).then_some(()).ok_or_else(String::new)
    });
    let generators = children_of(home.pid());
    assert!(!generators.is_empty());

    home.kill();
    home.restart();

    wait_for("the end of the load generator", || {
        let has_ended = !generators.iter().copied().any(is_alive);
        has_ended.then_some(()).ok_or_else(String::new)
    });
}

#[test]
fn traffic_of_the_map_pauses_for_an_experiment() {
    let home = Home::shop().start();
    let wait_for_traffic = || {
        let requests = || home.api.fetch(&endpoints::STATUS).requests.unwrap();
        let before = requests();
        wait_for("traffic", || {
            (requests() > before + 10).then_some(()).ok_or_else(String::new)
        });
    };
    let start = Req::to(&endpoints::START_LOAD_TEST).json(&json!(LoadTestRequest::traffic(None)));
    assert_eq!(home.api.send(start).status, 202);
    wait_for_traffic();

    let (_, output) = start_load(&home, "--target /cart --rate 20 --duration 2s --warmup 0s").wait_exit();
    let others = read_report(&home, &output)["placements"]["together"]["traffic"]["other"].as_u64();
    assert!(
        others.unwrap_or_default() < 10,
        "without a pause, there would be 40: {output}"
    );

    wait_for_traffic();
    assert_eq!(
        home.api.fetch(&endpoints::LOAD_TEST).test.unwrap().state,
        LoadTestState::Running
    );
    assert_eq!(home.api.send(Req::to(&endpoints::STOP_LOAD_TEST)).status, 202);
    wait_for("the end of the traffic", || {
        let test = home.api.fetch(&endpoints::LOAD_TEST).test.unwrap();
        (test.state == LoadTestState::Finished)
            .then_some(())
            .ok_or_else(|| format!("{test:?}"))
    });
}

#[test]
fn options_without_an_effect_are_refused() {
    for (line, expected) in [
        ("--delay 1ms", "--delay needs"),
        ("--compare together,apart+2ms --delay 1ms", "a delay of its own"),
        ("--scale cart=2 --rate 5", "--rate has no effect"),
        ("--faults --threshold p50<1s", "--threshold has no effect"),
    ] {
        let arguments = ["load", "--target=/", "--progress=json"]
            .into_iter()
            .chain(line.split(' '));
        let stderr = cleave(&Vec::from_iter(arguments)).failed(2).stderr;
        let result: Value = serde_json::from_str(stderr.lines().last().unwrap()).unwrap();
        assert!(
            result["failed"]["message"].as_str().unwrap().contains(expected),
            "{stderr}"
        );
    }
}
