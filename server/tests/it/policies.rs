//! Policies of edges and routes: their effects on known calls in every placement, their changes, and their refusals.
//!
//! Pauses and periods are an hour long, so that the counts do not depend on the speed of the machine.

use cleave_protocol::api::edges::Edge;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::event_log::EventKind;
use cleave_protocol::policy::{BreakerState, Decisions};
use http::Method;
use serde_json::json;

use crate::support::{CommandOutput, Home, Req, Response, cleave, component, wait_for};

const ADS: &str = "frontend -> shop:ad/ad";
const CONSTANT_AD: &str = "An ad from the fallback";

fn run(home: &Home, arguments: &[&str]) -> CommandOutput {
    cleave(&[arguments, &["--server", &home.url()]].concat())
}

fn get(home: &Home, path: &str) -> Response {
    home.ingress.send(Req::get(path))
}

/// Waits until the policies have made exactly these decisions on an edge.
#[track_caller]
pub(crate) fn wait_decisions(home: &Home, (caller, callee): (&str, &str), expected: Decisions) -> Edge {
    wait_for("the decisions of the edge", || {
        let edges = home.api.fetch(&endpoints::EDGES).items;
        let mut own =
            (edges.iter()).filter(|edge| edge.caller.as_str() == caller && edge.callee.as_str() == callee);
        let found = own.find(|edge| (edge.policy_status.as_ref()).is_some_and(|it| it.decisions == expected));
        let statuses = edges.iter().filter_map(|edge| edge.policy_status.as_ref());
        found
            .cloned()
            .ok_or_else(|| format!("{:?}", Vec::from_iter(statuses)))
    })
}

#[track_caller]
fn wait_event(home: &Home, kind: EventKind) {
    wait_for("the event", || {
        let events = home.api.fetch(&endpoints::EVENT_LOG).items;
        let is_there = events.iter().any(|event| event.kind == kind);
        is_there
            .then_some(())
            .ok_or_else(|| format!("no {kind:?} in {events:?}"))
    });
}

/// Scenario: the ads fail, in the process of the frontend and in their own one, and the pages keep an ad.
#[test]
fn retries_breaker_and_fallback_act_alike_together_and_apart() {
    let rules = format!(
        "[edge.'{ADS}']
         breaker = {{ failures = 3, pause = '1h' }}
         idempotent = ['get-ads']
         fallback = {{ get-ads = {{ ok = [{{ text = '{CONSTANT_AD}', product-id = 'kite' }}] }} }}"
    );
    let handlers = Home::with(&["frontend", "catalog", "currency", "cart", "ad"]);
    let home = handlers.copies("ad", &["spare"]).rules(&rules).start();
    let has_constant = || get(&home, "/").text().contains(CONSTANT_AD);
    assert!(!has_constant());
    run(&home, &["fault", "set", "ad", "--errors", "100%", "--for", "1h"]).ok();
    let apart = json!({ "mode": "groups", "groups": [["frontend"], ["ad"]] });
    for (round, placement) in [(1, json!({ "mode": "together" })), (2, apart)] {
        home.place(&placement);
        // The three attempts of the first page open the breaker of its node.
        assert!(has_constant() && has_constant() && has_constant());
        let expected = Decisions {
            retried: 2 * round,
            breaker_opened: round,
            breaker_refused: 2 * round,
            fallback: 3 * round,
            ..Decisions::default()
        };
        let edge = wait_decisions(&home, ("frontend", "ad"), expected);
        assert_eq!(edge.policy_status.unwrap().breaker, Some(BreakerState::Open));
        assert_eq!(edge.policy.unwrap().retries, 2);
    }
    assert_open_breaker_is_shown(&home);

    let generation = home.placement().generation;
    assert_eq!(
        run(&home, &["policy", "off", "--json"]).ok().json()["enabled"],
        false
    );
    assert!(!has_constant(), "the switch is effective at once");
    run(&home, &["policy", "on"]).ok();
    assert!(has_constant());
    assert_eq!(home.placement().generation, generation);

    run(&home, &["policy", "set", ADS, "--fallback", "spare"]).ok();
    assert!(!has_constant());
    wait_for("the call of the fallback handler", || {
        let edges = home.api.fetch(&endpoints::EDGES).items;
        let spare = edges.iter().find(|edge| edge.callee.as_str() == "spare");
        let counts = spare.map(|edge| (edge.calls, edge.errors));
        (counts == Some((1, 0)))
            .then_some(())
            .ok_or_else(|| format!("{counts:?}"))
    });

    // Without any provider, only the constant is left.
    let constant = json!({ "get-ads": { "ok": [{ "text": CONSTANT_AD, "product-id": "kite" }] } });
    for handler in ["ad", "spare"] {
        run(&home, &["handler", "stop", handler]).ok();
    }
    run(
        &home,
        &["policy", "set", ADS, "--fallback", &constant.to_string()],
    )
    .ok();
    assert!(has_constant());
    run(&home, &["policy", "rm", ADS]).ok();
    assert!(!has_constant());
    assert_eq!(home.api.fetch(&endpoints::POLICIES).edges, []);
    assert_invalid_changes_are_refused(&home);
}

fn assert_open_breaker_is_shown(home: &Home) {
    wait_event(home, EventKind::BreakerOpened);
    let listed = run(home, &["ls", "edges"]).ok().stdout;
    let counts = "breaker refused 4, breaker opened 2, retried 4, fallback 6";
    assert!(
        listed.contains("breaker open") && listed.contains(counts),
        "{listed}"
    );
    let metrics = home.api.send(Req::get("/metrics")).text();
    let labels = r#"caller="frontend",callee="ad",interface="shop:ad/ad@0.1.0""#;
    for line in [
        format!("cleave_breaker_open{{{labels}}} 1"),
        format!("cleave_policy_decisions_total{{{labels},decision=\"fallback\"}} 6"),
    ] {
        assert!(metrics.lines().any(|found| found == line), "{line}: {metrics}");
    }
    let page = get(home, "/");
    wait_for("the decisions in the trace", || {
        let trace = run(home, &["trace", page.header("x-trace-id")]).stdout;
        let decisions = ["policy: breaker open", "policy: fallback after unreachable"];
        if decisions.iter().all(|text| trace.contains(text)) {
            Ok(())
        } else {
            Err(trace)
        }
    });
}

fn assert_invalid_changes_are_refused(home: &Home) {
    for (arguments, reason) in [
        (&[ADS, "--idempotent", "get-ad"][..], "write one of `get-ads`"),
        (&[ADS, "--retries", "1"], "name the functions that allow that"),
        (&[ADS, "--idempotent", "--retries", "6"], "write 0 to 5"),
        (&[ADS, "--failures", "0"], "write 1 to 1000"),
        (&[ADS, "--timeout", "2h"], "write 1 to 3600000"),
        (&["/", "--timeout", "1s"], "only a rate limit"),
        (&[ADS, "--fallback", r#"{"get-ads": {"ok": [7]}}"#], "at `/ok/0`"),
        (&[ADS, "--fallback", "cart"], "`cart` does not export"),
        (&[ADS, "--fallback", "nobody"], "there is no handler `nobody`"),
        (&[ADS, "--fallback", "ad"], "gets these calls anyway"),
        (
            &["frontend -> shop:ad/add", "--breaker"],
            "did you mean `shop:ad/ad`?",
        ),
        (
            &["cart -> wasi:keyvalue/store", "--breaker"],
            "Cleave itself provides",
        ),
        (
            &["ingress -> shop:cart/cart", "--breaker"],
            "only public interfaces",
        ),
        (&["/api", "--rate-limit", "1/s"], "its routes are `/`"),
    ] {
        let refused = run(home, &[&["policy", "set"], arguments].concat());
        assert!(
            refused.stderr.contains(reason),
            "{arguments:?}: {}",
            refused.stderr
        );
    }
    assert_eq!(home.api.fetch(&endpoints::POLICIES).edges, []);
}

/// Scenario: the ads hang in another process. With a timeout, the fallback answers.
#[test]
fn timeout_lets_a_fallback_answer_for_a_callee_that_hangs() {
    let handlers = Home::with(&["frontend", "catalog", "currency", "cart", "ad"]);
    // The second caller is not deployed, so its timeout is not listed.
    let rules =
        format!("[edge.'{ADS}']\ntimeout = '1h'\n[edge.'checkout -> shop:cart/cart']\ntimeout = '1s'");
    let home = handlers.rules(&rules).start();
    home.place(&json!({ "mode": "groups", "groups": [["frontend"]] }));
    let timeouts = |arguments: &[&str]| {
        run(&home, &[&["policy"], arguments].concat()).ok();
        let edges = home.api.fetch(&endpoints::POLICIES).edges;
        Vec::from_iter(edges.iter().map(|setting| setting.policy.timeout_ms))
    };
    let constant = json!({ "get-ads": { "ok": [{ "text": CONSTANT_AD, "product-id": "kite" }] } });
    let constant = constant.to_string();
    assert_eq!(
        timeouts(&["set", ADS, "--fallback", &constant]),
        [Some(3_600_000)]
    );
    run(&home, &["fault", "set", "ad", "--delay", "1m", "--for", "1h"]).ok();
    assert_eq!(timeouts(&["set", ADS, "--timeout", "50ms"]), [Some(50)]);
    assert!(get(&home, "/").text().contains(CONSTANT_AD));
    assert!(
        run(&home, &["policy", "ls"])
            .ok()
            .stdout
            .contains("timeout of 50")
    );
    assert_eq!(timeouts(&["rm", ADS, "timeout"]), [None]);
    assert_eq!(timeouts(&["set", ADS, "--timeout", "1s"]), [Some(1_000)]);
    assert!(timeouts(&["rm", ADS]).is_empty());
}

/// Scenario: an application of web handlers limits its routes and survives the failure of one handler.
#[test]
#[ignore = "needs components"]
fn requests_have_limits_breakers_and_fallbacks() {
    let rules = "
        [ingress]
        root = 'api'
        routes = { '/notes' = { handler = 'notes', rate_limit = { rate = '1/h', burst = 2 } }, '/chat' = 'chat' }
        [edge.'api -> cleave:http/exchange']
        breaker = { failures = 1, pause = '1ms' }
        fallback = { GET = { status = 203, body = 'later', headers = { X-Stale = 'yes' } } }
        [public.'shop:catalog/catalog']
        [edge.'ingress -> shop:catalog/catalog']
        rate_limit = '1/h'
        fallback = { list-products = '{\"ok\": []}' }";
    let handlers = Home::with(&["catalog", "examples/chat"]).copies("guests/call-graph", &["api", "notes"]);
    let home = handlers.rules(rules).start();
    let forwarded = "/forward/http/notes.cleave.internal/bytes/3";
    run(
        &home,
        &["fault", "set", "notes", "--errors", "100%", "--for", "1h"],
    )
    .ok();
    let answer = get(&home, forwarded);
    assert_eq!((answer.status.as_u16(), answer.text().as_str()), (203, "later"));
    let posted = home.ingress.send(Req::new(Method::POST, forwarded));
    assert_eq!(posted.status.as_u16(), 599, "only GET has a fallback");
    run(&home, &["fault", "clear"]).ok();
    assert_eq!(get(&home, forwarded).body.len(), 3, "the probe succeeds");

    // The name of a handler is no way around the limit of its route.
    let statuses = [
        "/notes/bytes/1",
        "/~notes/bytes/1",
        "/notes/bytes/1",
        "/~notes/bytes/1",
        "/bytes/1",
    ];
    assert_eq!(
        statuses.map(|path| get(&home, path).status.as_u16()),
        [200, 200, 429, 429, 200]
    );
    let seconds: u32 = get(&home, "/notes/").header("retry-after").parse().unwrap();
    assert!((3_000..=3_600).contains(&seconds), "{seconds}");
    let limited = |rate_limited| Decisions {
        rate_limited,
        ..Decisions::default()
    };
    let edge = wait_decisions(&home, ("ingress", "notes"), limited(3));
    assert_eq!((edge.calls, edge.errors), (5, 3));
    run(&home, &["policy", "off"]).ok();
    assert_eq!(get(&home, "/notes/bytes/1").status.as_u16(), 200);
    run(&home, &["policy", "on"]).ok();

    run(&home, &["policy", "set", "/chat", "--rate-limit", "1/h"]).ok();
    assert_eq!(get(&home, "/chat/lobby").status.as_u16(), 200);
    let upgrade = Req::get("/chat/lobby")
        .header("connection", "upgrade")
        .header("upgrade", "websocket")
        .header("sec-websocket-version", "13")
        .header("sec-websocket-key", "AAAAAAAAAAAAAAAAAAAAAA==");
    assert_eq!(home.ingress.send(upgrade).status.as_u16(), 429);

    let products = || {
        let request = Req::new(Method::POST, "/~ingress/shop:catalog/catalog/list-products");
        home.ingress
            .send(request.json(&json!({})))
            .expect::<Vec<serde_json::Value>>()
            .len()
    };
    assert!(products() > 0 && products() == 0);
    for kind in [
        EventKind::PolicyChanged,
        EventKind::RateLimitStarted,
        EventKind::BreakerClosed,
    ] {
        wait_event(&home, kind);
    }
}

#[test]
fn policies_that_do_not_fit_are_refused_with_their_line() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("cleave.toml");
    let handlers = folder.path().join("data/handlers");
    let rules = "[ingress]\nroot = 'recommendation'\n\
        [edge.'recommendation -> shop:catalog/catalog']\nfallback = { list-products = { ok = 1 } }\n\
        [edge.'recommendation -> cleave:http/exchange']\nidempotent = ['get']\n";
    std::fs::write(&file, rules).unwrap();
    std::fs::create_dir_all(&handlers).unwrap();
    let handler = handlers.join("recommendation.wasm");
    std::fs::copy(component("recommendation"), &handler).unwrap();
    let file = file.to_str().unwrap();
    let data = folder.path().join("data");
    let ports = ["--ui", "127.0.0.1:0", "--ingress", "127.0.0.1:0"];
    let up = [
        &["up", "--config", file, "--data", data.to_str().unwrap()],
        &ports[..],
    ]
    .concat();
    for arguments in [&up[..], &["check", "--config", file, handler.to_str().unwrap()]] {
        let errors = cleave(arguments).failed(1).stderr;
        for (line, reason) in [
            ("line 3: ", "`fallback` of `list-products`: at `/ok`: expected"),
            ("line 5: ", "`idempotent`: `get` is no method"),
        ] {
            let is_reported = errors
                .lines()
                .any(|text| text.contains(line) && text.contains(reason));
            assert!(is_reported, "{errors}");
        }
    }
}

#[test]
fn every_change_says_that_it_ends_with_a_restart() {
    let mut home = Home::with(&["frontend", "catalog", "currency", "cart", "ad"]).start();
    let initial = home.api.fetch(&endpoints::POLICIES);
    let is_temporary = |arguments: &[&str]| {
        let text = run(&home, &[&["policy"], arguments].concat()).ok().stdout;
        text.contains("temporary: the change ends with a restart")
    };

    for change in [
        &["set", ADS, "--breaker", "--timeout", "1s"][..],
        &["rm", ADS, "timeout"],
        &["on", "--max-wait", "3s"],
        &["off"],
    ] {
        assert!(is_temporary(change), "{change:?}");
    }
    assert!(!is_temporary(&["ls"]) && !is_temporary(&["show", ADS]));

    home.interrupt();
    home.restart();
    let restarted = home.api.fetch(&endpoints::POLICIES);
    assert_eq!(restarted.edges, []);
    assert_eq!(restarted.defaults, initial.defaults);
    assert!(restarted.enabled);
}
