//! Canary releases: shares, sticky keys, counts, promotion, rollback and refusals, together and apart.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use cleave_protocol::api::canaries::{Canary, CanaryState, VersionStats};
use cleave_protocol::api::endpoints;
use cleave_protocol::api::event_log::EventKind;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::{
    CommandOutput, Home, HomeBuilder, JoinedMachine, Req, cleave, cluster_address, componentize,
    read_component, wait_for,
};

/// Users for which version 2 returns an error, and for which it traps.
const REFUSED_USER: u32 = 1_000;
const FATAL_USER: u32 = 2_000;

/// Builds a component of the package `test:canary` from the functions of its module and the items of its world.
fn build(functions: &str, world: &str, answer: &str) -> Vec<u8> {
    let wit = format!(
        "package test:canary@0.1.0;
        interface price {{ version: func(user: u32) -> result<{answer}, u32>; }}
        interface front {{ ask: func(user: u32) -> u32; }}
        interface rates {{ two: func() -> u32; }}
        world handler {{ {world} }}"
    );
    let module = format!(r#"(module {functions} (memory (export "memory") 1))"#);
    componentize(&module, wit_parser::Resolve::new(), &wit)
}

/// The files of an application: `front` calls `price`, whose answer is its version. Only version 2 calls `rates`.
pub(crate) struct Files(TempDir);

impl Files {
    pub(crate) fn new() -> Self {
        let price = |body: &str| {
            format!(
                r#"(func (export "test:canary/price@0.1.0#version") (param $user i32) (result i32) {body} (i32.const 0))"#
            )
        };
        let constant = |number: u32| price(&format!("(i32.store (i32.const 4) (i32.const {number}))"));
        let second = price(&format!(
            "(if (i32.eq (local.get $user) (i32.const {FATAL_USER})) (then unreachable))
            (i32.store (i32.const 0) (i32.eq (local.get $user) (i32.const {REFUSED_USER})))
            (i32.store (i32.const 4) (call $two))"
        ));
        let second = format!(r#"(import "test:canary/rates@0.1.0" "two" (func $two (result i32))) {second}"#);
        let front = r#"(import "test:canary/price@0.1.0" "version" (func $version (param i32 i32)))
            (func (export "test:canary/front@0.1.0#ask") (param i32) (result i32)
                (call $version (local.get 0) (i32.const 0)) (i32.load (i32.const 4)))"#;
        let rates = r#"(func (export "test:canary/rates@0.1.0#two") (result i32) (i32.const 2))"#;
        let files = Self(tempfile::tempdir().expect("the folder takes files"));
        std::fs::create_dir(files.0.path().join("first")).expect("the folder takes files");
        for (name, component) in [
            ("first/price", build(&constant(1), "export price;", "u32")),
            ("first/front", build(front, "import price; export front;", "u32")),
            ("first/rates", build(rates, "export rates;", "u32")),
            ("two", build(&second, "import rates; export price;", "u32")),
            ("three", build(&constant(3), "export price;", "u32")),
            ("signed", build(&constant(4), "export price;", "s32")),
        ] {
            std::fs::write(files.path(name), component).expect("the folder takes files");
        }
        files
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.0.path().join(format!("{name}.wasm")).display().to_string()
    }

    pub(crate) fn home(&self) -> HomeBuilder {
        Home::with(&[]).components_in(&self.0.path().join("first"))
    }
}

pub(crate) fn canary(home: &Home, arguments: &[&str]) -> CommandOutput {
    cleave(&[&["canary"], arguments, &["--server", &home.url()]].concat())
}

/// Returns the version of `price` that answers a call from `front`.
pub(crate) fn ask(home: &Home, user: u32) -> u64 {
    let reply: Value = home.call("test:canary/front", "ask", &json!([user])).expect();
    reply["result"].as_u64().expect("a version")
}

fn wait_canary(home: &Home, wanted: impl Fn(&Canary) -> bool) -> Canary {
    wait_for("the numbers of the canary", || {
        let canary = home.api.fetch(&endpoints::CANARY.at("price"));
        if wanted(&canary) { Ok(canary) } else { Err(format!("{canary:?}")) }
    })
}

fn counts(stats: &VersionStats) -> [u64; 3] {
    [stats.calls, stats.failed, stats.returned_errors]
}

fn last_event(home: &Home, kind: EventKind) -> String {
    let events = home.api.fetch(&endpoints::EVENT_LOG).items;
    events
        .into_iter()
        .find(|event| event.kind == kind)
        .expect("an event")
        .text
}

/// Sets a flag when it is dropped, also after a panic.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn no_call_fails_during_start_rollback_and_promotion() {
    let files = Files::new();
    for placement in ["together", "apart"] {
        let mut home = files.home().placement(placement).start();
        let is_done = AtomicBool::new(false);
        let answers = [0; 3].map(AtomicU64::new);
        std::thread::scope(|scope| {
            let _stop = Stop(&is_done);
            for _ in 0..2 {
                scope.spawn(|| {
                    while !is_done.load(Ordering::Relaxed) {
                        answers[ask(&home, 1) as usize].fetch_add(1, Ordering::Relaxed);
                    }
                });
            }
            let step = |arguments: &[&str], version: u64| {
                canary(&home, arguments).ok();
                assert_eq!([0; 5].map(|user| ask(&home, user)), [version; 5], "{arguments:?}");
            };
            let start = ["start", "price", &files.path("two"), "--share", "100%"];
            step(&start, 2);
            let policy = ["policy", "set", "front -> test:canary/price", "--breaker"];
            cleave(&[&policy[..], &["--server", &home.url()]].concat()).ok();
            step(&["share", "price", "0%"], 1);
            step(&["share", "price", "100%"], 2);
            step(&["rollback", "price"], 1);
            step(&start, 2);
            canary(&home, &["share", "price", "50%"]).ok();
            step(&["promote", "price"], 2);
        });
        assert!(answers[1..].iter().all(|count| count.load(Ordering::Relaxed) > 0));
        let edges = home.api.fetch(&endpoints::EDGES).items;
        assert!(edges.iter().all(|edge| edge.errors == 0), "{edges:?}");
        assert_eq!(
            canary(&home, &["ls", "--json"]).ok().json()[0]["state"],
            "promoted"
        );
        assert!(last_event(&home, EventKind::CanaryPromoted).contains("had errors in 0 of"));
        if placement == "together" {
            home.interrupt();
            home.restart();
            assert_eq!(ask(&home, 1), 2);
        }
    }
}

#[test]
fn keys_keep_their_version_on_all_replicas_and_every_call_is_counted() {
    let files = Files::new();
    let home = files
        .home()
        .rules("[handler.price]\nreplicas = 2\n")
        .placement("apart")
        .start();
    let two = files.path("two");
    canary(
        &home,
        &[
            "start",
            "price",
            &two,
            "--share",
            "20%",
            "--sticky",
            "parameter:user",
        ],
    )
    .ok();
    let moved = || BTreeSet::from_iter((0..100).filter(|user| ask(&home, *user) == 2));
    let few = moved();
    assert!((8..=35).contains(&few.len()) && few == moved(), "{few:?}");
    canary(&home, &["share", "price", "60%"]).ok();
    let many = moved();
    assert!(
        (45..=75).contains(&many.len()) && many.is_superset(&few),
        "{many:?}"
    );
    canary(&home, &["share", "price", "100%"]).ok();
    for user in [REFUSED_USER, REFUSED_USER, FATAL_USER] {
        home.call("test:canary/price", "version", &json!([user]));
    }
    let taken = (2 * few.len() + many.len()) as u64;
    let shown = wait_canary(&home, |shown| shown.stable.calls + shown.canary.calls == 303);
    assert_eq!(
        [&shown.stable, &shown.canary].map(counts),
        [[300 - taken, 0, 0], [taken + 3, 1, 2]]
    );
    let labels = format!(
        r#"handler="price",role="canary",version="{}""#,
        shown.canary.version
    );
    let sample = format!(r#"cleave_canary_calls_total{{{labels},outcome="err"}} 2"#);
    assert!(home.api.send(Req::get("/metrics")).text().contains(&sample));

    // The counts outlast the nodes.
    home.place(&json!({"mode": "together"}));
    let reply: Value = home.call("test:canary/price", "version", &json!([1])).expect();
    let shown = wait_canary(&home, |shown| shown.canary.calls == taken + 4);
    assert_eq!(shown.notes, [""; 0]);
    wait_for("the version in the span", || {
        let trace = home
            .api
            .send(Req::to(&endpoints::TRACE.at(reply["trace_id"].as_str().unwrap())))
            .text();
        if trace.contains("cleave.canary") && trace.contains(&shown.canary.version) {
            Ok(())
        } else {
            Err(trace)
        }
    });
}

#[test]
fn rule_and_new_file_end_a_canary_and_unfit_ones_are_refused() {
    let files = Files::new();
    let home = files
        .home()
        .rules("[handler.rates]\ndata_folder = \"1MiB\"\n")
        .start();
    let two = files.path("two");
    let rule = ["--rollback-if", "errors=+10%", "--min-calls", "20"];
    canary(
        &home,
        &[&["start", "price", &two, "--share", "25%"], &rule[..]].concat(),
    )
    .ok();
    let taken = (0..200).filter(|user| ask(&home, *user) == 2).count();
    assert!((48..=52).contains(&taken), "{taken}");
    let refusal = |arguments: &[&str]| canary(&home, arguments).failed(1).stderr;
    assert!(refusal(&["start", "price", &files.path("three")]).contains("has a canary already"));
    let ended = wait_canary(&home, |shown| {
        ask(&home, REFUSED_USER);
        shown.state == CanaryState::RolledBack
    });
    let numbers = format!(
        "errors in {} of {} calls",
        ended.canary.returned_errors, ended.canary.calls
    );
    assert!(last_event(&home, EventKind::CanaryRolledBack).contains(&numbers));
    assert!(refusal(&["promote", "price"]).contains(&numbers));

    let old = files.path("first/price");
    let signed = files.path("signed");
    let changed = "is func(user: u32) -> result<s32, u32> instead of func(user: u32) -> result<u32, u32>";
    for (arguments, reason) in [
        (&["start", "price", &signed][..], changed),
        (&["start", "price", &old], "serves already"),
        (
            &["start", "price", &two, "--sticky", "parameter:id"],
            "has the parameter `id`",
        ),
        (
            &["start", "price", &two, "--sticky", "cookie:id"],
            "does not serve HTTP",
        ),
        (&["start", "rates", &two], "has a data folder"),
        (&["start", "nobody", &two], "there is no handler"),
        (&["rollback", "front"], "has no canary"),
    ] {
        assert!(refusal(arguments).contains(reason), "{arguments:?}");
    }
    assert!(
        cleave(&["check", &signed, "--against", &old])
            .failed(1)
            .stdout
            .contains(changed)
    );
    let report = cleave(&[
        "check",
        &two,
        "--against",
        "price",
        "--server",
        &home.url(),
        "--json",
    ]);
    assert_eq!(
        report.ok().json()["new_imports"][0]["interface"],
        "test:canary/rates@0.1.0"
    );

    canary(&home, &["start", "price", &two]).ok();
    std::fs::copy(files.path("three"), home.folder().join("price.wasm")).unwrap();
    let ended = wait_canary(&home, |shown| shown.state == CanaryState::RolledBack);
    assert!(ended.reason.unwrap().contains("was deployed meanwhile"));
}

#[test]
#[ignore = "needs components"]
fn cookies_and_headers_select_the_version_of_requests() {
    let home = Home::with(&[]).copies("guests/http-echo", &["echo"]).start();
    // A custom section gives the same code another version.
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(
        &file,
        [&read_component("guests/http-echo")[..], b"\0\x02\x01v"].concat(),
    )
    .unwrap();
    let file = file.path().to_str().unwrap();
    for (sticky, header) in [("cookie:id", "cookie"), ("header:X-User", "x-user")] {
        canary(
            &home,
            &["start", "echo", file, "--share", "50%", "--sticky", sticky],
        )
        .ok();
        let mut taken = 0;
        for user in 0..20 {
            for other in 0..4 {
                let value = if header == "cookie" {
                    format!("uid={other}; id={user}")
                } else {
                    user.to_string()
                };
                let request = Req::get(if other == 0 { "/~echo/status/503" } else { "/~echo/status/404" });
                home.ingress.send(request.header(header, &value));
            }
            let now = home.api.fetch(&endpoints::CANARY.at("echo")).canary.calls;
            assert!(
                [0, 4].contains(&(now - std::mem::replace(&mut taken, now))),
                "{sticky}"
            );
        }
        let shown = home.api.fetch(&endpoints::ROLL_BACK_CANARY.at("echo"));
        assert!(0 < taken && taken < 80, "{shown:?}");
        assert_eq!(
            [&shown.stable, &shown.canary].map(counts),
            [80 - taken, taken].map(|calls| [calls, 0, calls / 4])
        );
    }
}

#[test]
fn other_machines_run_a_canary() {
    let files = Files::new();
    let rules = "[handler.price]\nmachines = [\"b\"]\n";
    let home = files
        .home()
        .rules(rules)
        .before_its_machines()
        .cluster(cluster_address(1, 11_343))
        .start();
    let _machine = JoinedMachine::join(&home, "b", cluster_address(2, 11_343));
    home.wait_serving("price");
    home.wait_serving("rates");
    canary(&home, &["start", "price", &files.path("two"), "--share", "100%"]).ok();
    assert_eq!(ask(&home, 1), 2);
}

#[test]
fn first_calls_have_no_latency_and_calls_that_hang_are_shown() {
    let files = Files::new();
    let home = files.home().more_rules("[handler.price]\ntimeout = '1m'").start();
    canary(
        &home,
        &["start", "price", &files.path("three"), "--share", "100%"],
    )
    .ok();
    assert_eq!(ask(&home, 1), 3);
    assert_eq!(
        wait_canary(&home, |found| found.canary.calls == 1).canary.p99_ns,
        None
    );
    wait_canary(&home, |found| ask(&home, 1) == 3 && found.canary.p99_ns.is_some());

    cleave(&[
        "fault",
        "set",
        "price",
        "--freeze",
        "--for",
        "1h",
        "--server",
        &home.url(),
    ])
    .ok();
    std::thread::scope(|scope| {
        scope.spawn(|| home.call_within("test:canary/price", "version", &json!([1]), Some(60_000)));
        wait_canary(&home, |found| {
            found.notes.iter().any(|note| note.contains("1 running call"))
        });
        home.api.send(Req::to(&endpoints::CLEAR_FAULTS));
    });
    wait_canary(&home, |found| found.notes.is_empty());
}
