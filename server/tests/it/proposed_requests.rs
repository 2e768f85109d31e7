//! What a user has just called can be measured: the proposals of a node, and calls of functions that are not public.

use cleave_protocol::api::endpoints;
use cleave_protocol::api::load_requests::{CALL_TOKEN_HEADER, CallToken, ProposalSource};
use http::Method;
use serde_json::json;

use crate::support::{CommandOutput, Home, Req, UserModules, cleave_in, wait_for};

fn deploy(home: &Home, modules: UserModules) {
    modules.write(&home.folder(), 3);
    let [caller, callee] = modules.names();
    run(home, &format!("deploy {callee}.wasm {caller}.wasm")).ok();
}

fn run(home: &Home, line: &str) -> CommandOutput {
    let line = format!("{line} --server {}", home.url());
    cleave_in(&home.folder(), &Vec::from_iter(line.split(' ')))
}

fn wait_for_proposal(home: &Home, handler: &str, source: ProposalSource, request: &str) {
    wait_for(request, || {
        let all = home
            .api
            .fetch(&endpoints::PROPOSALS.with("handlers", handler))
            .items;
        let is_first = all
            .first()
            .is_some_and(|first| first.source == source && first.request == request);
        is_first.then_some(()).ok_or_else(|| format!("{all:?}"))
    });
}

#[test]
fn recent_page_replaces_a_scenario_that_misses_the_handler_and_a_call_is_only_offered() {
    let home = Home::with(&[]).start();
    deploy(&home, UserModules::Web);
    deploy(&home, UserModules::Functions);
    wait_for_proposal(&home, "pricing", ProposalSource::StartPage, "GET /");
    home.ingress.send(Req::get("/quote?items=3"));
    home.ingress
        .send(Req::get("/admin").header("authorization", "Basic YTpi"));
    run(&home, "call billing total [7]").ok();
    wait_for_proposal(
        &home,
        "tax",
        ProposalSource::Called,
        r#"billing total {"amount":7}"#,
    );
    wait_for_proposal(&home, "pricing", ProposalSource::Served, "GET /quote?items=3");

    let refused = run(&home, "compare --split tax").failed(1).stderr;
    assert!(
        refused.contains(r#"--call billing total '{"amount":7}'"#),
        "{refused}"
    );
    let saved = run(&home, "load scenario").ok().stdout;
    assert_eq!(saved.matches("[[operations]]").count(), 2, "{saved}");

    let scenario =
        "[[operations]]\nname = 'bill'\nsteps = [{ call = 'billing total', json = [2], contains = '60' }]";
    std::fs::write(home.rules_file().with_file_name("scenario.toml"), scenario).unwrap();
    run(&home, "load --once").ok();
    let report = run(
        &home,
        "load --split pricing --rate 20 --duration 1s --no-save --json -",
    )
    .json();
    assert!(
        report["plan"]["scenario"]
            .as_str()
            .unwrap()
            .contains("\"/quote?items=[redacted]\""),
        "{}",
        report["plan"]
    );
    let versions = Vec::from_iter(
        home.handlers()
            .iter()
            .map(|one| json!({ "name": one.name, "version": one.version })),
    );
    let modules = report["modules"].as_array().unwrap().iter();
    let measured: Vec<_> = modules
        .map(|one| json!({ "name": one["name"], "version": one["version"] }))
        .collect();
    assert_eq!(measured, versions);
}

#[test]
fn ingress_calls_a_private_function_only_for_a_local_program_with_its_token() {
    let home = Home::with(&[]).start();
    deploy(&home, UserModules::Functions);
    let asked = Req::to(&endpoints::CALL_TOKEN).json(&json!({ "owner": "billing", "function": "total" }));
    let CallToken { token } = home.api.send(asked).expect();
    let call = || Req::new(Method::POST, "/~ingress/call/billing/total").json(&json!([2]));

    assert_eq!(
        home.ingress.send(call().header(CALL_TOKEN_HEADER, &token)).text(),
        "60"
    );
    assert_eq!(home.api.fetch(&endpoints::STATUS).refused_requests_per_s, 0.0);
    for refused in [
        call(),
        call().header(CALL_TOKEN_HEADER, "0"),
        call()
            .header(CALL_TOKEN_HEADER, &token)
            .header("host", "app.example"),
    ] {
        home.ingress.send(refused).problem(404);
    }
    wait_for("the refused requests", || {
        let status = home.api.fetch(&endpoints::STATUS);
        (status.refused_requests_per_s > 0.0 && status.failed_requests_per_s == 0.0)
            .then_some(())
            .ok_or_else(|| format!("{status:?}"))
    });

    for (call, reason) in [
        ("billing totl", "did you mean `total`"),
        ("billing total [\"a\"]", "status 4"),
    ] {
        let refused = run(&home, &format!("compare --call {call}")).failed(1).stderr;
        assert!(refused.contains(reason), "{refused}");
    }
}

#[test]
fn wrong_path_gets_the_prefix_also_after_a_visit_of_the_start_page() {
    let home = Home::with(&[])
        .rules("[ingress]\nroutes = { '/shop' = 'kiosk' }\n")
        .start();
    UserModules::Web.write(&home.folder(), 0);
    run(&home, "deploy pricing.wasm kiosk.wasm").ok();
    home.ingress.send(Req::get("/shop/"));
    wait_for_proposal(&home, "kiosk", ProposalSource::Served, "GET /shop/");

    for split in [" --split pricing", ""] {
        let refused = run(&home, &format!("compare --target /quote{split}"))
            .failed(1)
            .stderr;
        assert!(
            refused.contains("The paths of kiosk begin with /shop/"),
            "{refused}"
        );
    }
}
