//! Requests that the user has not named are sent only if they are known to have no effect.

use cleave_protocol::api::endpoints;
use cleave_protocol::api::load_requests::{Effects, ProposalSource, RequestLine, scenario_for};
use cleave_protocol::api::load_tests::LoadTestState;
use serde_json::json;

use crate::support::{Home, Req, UserModules, cleave_in, componentize, contracts, wait_for};

/// Adds the argument to a number in the state, and returns the sum.
const COUNTING: &str = r#"(module
    (import "cleave:state/store@0.1.0" "increment" (func $add (param i32 i32 i32 i32 i64 i32)))
    (memory (export "memory") 1)
    (data (i32.const 8) "calls")
    (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32) (i32.const 512))
    (func (export "user:kiosk/pricing#times-ten") (param $step i32) (result i32)
        (call $add (i32.const 8) (i32.const 5) (i32.const 8) (i32.const 5)
            (i64.extend_i32_u (local.get $step)) (i32.const 128))
        (i32.load (i32.const 136))))"#;
const COUNTING_WORLD: &str = "package user:kiosk; interface pricing { times-ten: func(n: u32) -> u32; }
    world counting { import cleave:state/store@0.1.0; export pricing; }";

fn run(home: &Home, line: &str) -> crate::support::CommandOutput {
    let line = format!("{line} --server {}", home.url());
    cleave_in(&home.folder(), &Vec::from_iter(line.split(' ')))
}

fn start() -> Home {
    let home = Home::with(&[]).start();
    UserModules::Web.write(&home.folder(), 1);
    run(&home, "deploy pricing.wasm kiosk.wasm").ok();
    home
}

/// Lets each request of `kiosk` write to the state.
fn deploy_counter(home: &Home) {
    let file = home.rules_file().with_file_name("pricing.wasm");
    std::fs::write(&file, componentize(COUNTING, contracts(), COUNTING_WORLD))
        .expect("the folder is writable");
    run(home, &format!("deploy {}", file.display())).ok();
}

fn count(home: &Home) -> String {
    run(home, "call pricing times-ten [0]")
        .ok()
        .stdout
        .trim()
        .to_owned()
}

fn served(home: &Home) -> Vec<(String, Effects)> {
    let proposals = home.api.fetch(&endpoints::PROPOSALS).items.into_iter();
    let served = proposals.filter(|one| one.source == ProposalSource::Served);
    served.map(|one| (one.request, one.effects)).collect()
}

#[test]
fn page_that_writes_in_another_process_is_not_repeated_and_one_with_a_token_is_not_kept() {
    let home = start();
    home.place_apart();
    for path in [
        "/",
        "/reset/Qm7xK2pLw9ZtR4vB8nYc3HdF",
        "/reset?t=Qm7xK2pLw9ZtR4vB8nYc3HdF",
    ] {
        home.ingress.send(Req::get(path));
    }
    assert_eq!(served(&home), [("GET /".to_owned(), Effects::None)]);

    // The trace of `/` says nothing about the new version.
    deploy_counter(&home);
    home.place_apart();
    assert_sends_nothing(&home, "no trace of their present versions", "0");

    home.ingress.send(Req::get("/refund"));
    assert_sends_nothing(&home, "it may write data", "1");

    run(&home, "load --target /refund --once").ok();
    assert_eq!(count(&home), "2");
}

fn assert_sends_nothing(home: &Home, reason: &str, expected_count: &str) {
    for command in ["load", "load --once", "compare --split pricing"] {
        let refused = run(home, command).failed(1);
        assert!(refused.stderr.contains(reason), "{refused:?}");
        assert_eq!(count(home), expected_count);
    }
}

#[test]
fn start_page_without_a_trace_is_sent_only_if_its_handlers_cannot_write() {
    let home = start();
    run(&home, "load --once").ok();
    drop(home);

    let home = start();
    deploy_counter(&home);
    assert_sends_nothing(&home, "its handlers can change data", "0");
}

#[test]
fn page_is_sent_if_its_handlers_can_write_but_its_trace_shows_that_they_do_not() {
    let home = Home::with(&[]).start();
    UserModules::Web.write(&home.folder(), 0);
    run(&home, "deploy pricing.wasm kiosk.wasm").ok();
    deploy_counter(&home);
    run(&home, "load --once").failed(1);

    home.ingress.send(Req::get("/"));
    run(&home, "load --once").ok();
}

#[test]
fn start_page_that_the_web_ui_has_chosen_is_not_sent_if_it_can_write() {
    let home = start();
    deploy_counter(&home);

    let request = json!({ "scenario": scenario_for(&[RequestLine::get("/")]), "unconfirmed": ["/"] });
    let started = home.api.send(Req::to(&endpoints::START_LOAD_TEST).json(&request));
    assert!(started.status.is_success(), "{}", started.text());
    let test = wait_for("the end of the test", || {
        let test = home.api.fetch(&endpoints::LOAD_TEST).test;
        test.filter(|test| test.state != LoadTestState::Running)
            .ok_or_else(|| "it runs".to_owned())
    });

    assert!(test.needs_scenario, "{test:?}");
    assert_eq!(count(&home), "0");
}
