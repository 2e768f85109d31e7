//! Commands that use a running home node.

use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::support::{ClosedPort, Home, SHOP, card_form, cleave, component, finish, wait_for};

/// Runs a command against a home node.
pub(crate) fn run_against(home: &Home, arguments: &[&str]) -> crate::support::CommandOutput {
    cleave(&[arguments, &["--server", &home.url()]].concat())
}

#[test]
fn check_describes_files_without_a_server() {
    let shop: Vec<_> = SHOP
        .iter()
        .map(|name| component(name).display().to_string())
        .collect();
    let files: Vec<_> = std::iter::once("check")
        .chain(shop.iter().map(String::as_str))
        .collect();
    let ran = cleave(&files).ok();
    for name in SHOP {
        assert!(ran.stdout.contains(name), "`{name}` is not told:\n{}", ran.stdout);
    }
    assert!(
        ran.stdout.contains("shop:catalog/catalog@0.1.0"),
        "{}",
        ran.stdout
    );

    let directory = tempfile::tempdir().unwrap();
    let text = directory.path().join("letter.wasm");
    std::fs::write(&text, "a letter\n").unwrap();
    let catalog = component("catalog").display().to_string();
    let ran = cleave(&["check", &text.display().to_string(), &catalog]).failed(1);
    let output = format!("{}{}", ran.stdout, ran.stderr);
    assert!(output.contains("text, not a WebAssembly component"), "{output}");
    assert!(
        output.contains("shop:catalog/catalog"),
        "the valid one is reported too: {output}"
    );
    cleave(&["check"]).failed(2);
    cleave(&["no-such-command"]).failed(2);
}

#[test]
fn commands_inspect_call_and_place() {
    let home = Home::shop().start();
    let listed = run_against(&home, &["ls", "handlers", "--json"]).ok().json();
    let items = listed
        .as_array()
        .or_else(|| listed["items"].as_array())
        .expect("a list");
    let names: Vec<_> = items
        .iter()
        .filter_map(|handler| handler["name"].as_str())
        .collect();
    assert_eq!(names, SHOP);
    for what in ["handlers", "nodes", "edges", "queues"] {
        run_against(&home, &["ls", what]).ok();
    }
    let ran = run_against(&home, &["ls"]).ok();
    assert!(
        SHOP.iter().all(|name| ran.stdout.contains(name)),
        "{}",
        ran.stdout
    );

    let ran = run_against(&home, &["call", "shop:catalog/catalog", "list-products"]).ok();
    assert!(ran.json().to_string().contains("storm-kettle"), "{}", ran.stdout);
    let ran = run_against(&home, &["call", "shop:catalog/catalog", "get-product", "[7]"]).failed(1);
    assert!(ran.stderr.contains("/args/0"), "{}", ran.stderr);
    let ran = run_against(&home, &["call", "shop:catalogue/catalog", "list-products"]).failed(1);
    assert!(ran.stderr.contains("shop:catalog/catalog"), "{}", ran.stderr);

    // The command waits, so its result is already applied.
    let ran = run_against(&home, &["place", "apart"]).ok();
    assert!(ran.stdout.contains("apart"), "{}", ran.stdout);
    let status = home.placement();
    assert!(status.settled, "{status:?}");
    assert_eq!(home.nodes().len(), 11);
    run_against(&home, &["place", "together"]).ok();
    assert_eq!(home.nodes().len(), 1);
    run_against(&home, &["place", "appart"]).failed(2);

    let mut visitor = home.visitor();
    visitor.add("storm-kettle", 1);
    let bought = visitor.post("/cart/checkout", &card_form("robin@harbour.example"));
    let id = bought.header("x-trace-id").to_owned();
    crate::traces::wait_trace(&home, &id);
    let ran = run_against(&home, &["trace", &id]).ok();
    for name in ["frontend", "checkout", "payment"] {
        assert!(ran.stdout.contains(name), "{}", ran.stdout);
    }
    wait_for("a log line of the checkout", || {
        let shown = run_against(&home, &["trace", &id]).ok().stdout;
        shown.contains("order lines:").then_some(()).ok_or(shown)
    });
    assert!(
        run_against(&home, &["trace"])
            .ok()
            .stdout
            .contains("POST /cart/checkout")
    );
    run_against(&home, &["trace", &"0".repeat(33)]).failed(2);
    run_against(&home, &["trace", &"f".repeat(32)]).failed(1);
    check_queue_commands(&home);
    check_unknown_names(&home);
}

fn check_unknown_names(home: &Home) {
    for (arguments, meant) in [
        (&["logs", "chekout"][..], "checkout"),
        (&["logs", "--node", "hom"], "home"),
        (&["trace", "ls", "--handler", "chekout"], "checkout"),
        (&["handler", "stop", "chekout"], "checkout"),
        (&["fault", "kill", "chekout"], "checkout"),
        (&["call", "chekout", "place-order"], "checkout"),
        (&["node", "show", "hom"], "home"),
        (&["fault", "rm", "crat"], "cart"),
        (&["fault", "rm", "cart", "--from", "chekout"], "checkout"),
        (&["queue", "show", "checkout.emial"], "checkout.email"),
        (&["queue", "pause", "checkout.emial"], "checkout.email"),
        (&["edge", "show", "checkout -> crat"], "checkout -> cart"),
        (
            &["trace", "ls", "--edge", "chekout -> shop:cart/cart"],
            "checkout -> shop:cart/cart",
        ),
        (
            &["policy", "show", "chekout -> shop:cart/cart"],
            "checkout -> shop:cart/cart",
        ),
        (
            &["policy", "set", "checkout -> crat", "--breaker"],
            "checkout -> cart",
        ),
    ] {
        let error = run_against(home, arguments).failed(1).stderr;
        assert!(
            error.contains(&format!("did you mean `{meant}`?")),
            "{arguments:?}: {error}"
        );
    }
    let error = run_against(home, &["policy", "show", "/nope"]).failed(1).stderr;
    assert!(error.contains("no route `/nope`"), "{error}");
    run_against(home, &["policy", "show", "/"]).ok();
    // A consumer can start before the first message creates its queue.
    let warning = run_against(home, &["queue", "work", "checkout.emial", "--stop-when-empty"]).stderr;
    assert!(warning.contains("did you mean `checkout.email`?"), "{warning}");
    // These exist, although nothing matches.
    run_against(home, &["logs", "ad", "--level", "critical"]).ok();
    run_against(home, &["trace", "ls", "--handler", "ad", "--status", "error"]).ok();
}

#[test]
#[ignore = "needs script"]
fn lists_fit_the_width_of_a_terminal() {
    let home = &Home::shop().start();
    crate::traces::checkout_trace(home);
    for noun in ["edge", "trace"] {
        wait_for("the checkout in the list", || {
            let list = run_against(home, &[noun, "ls"]).ok().stdout;
            list.contains("checkout").then_some(()).ok_or(list)
        });
    }
    let in_terminal = |arguments: &str| {
        let program = env!("CARGO_BIN_EXE_cleave");
        let line = format!("stty cols 80 && '{program}' {arguments} --server {}", home.url());
        let mut script = Command::new("script");
        finish(script.args(["-qec", &line, "/dev/null"]).stdin(Stdio::null()))
            .ok()
            .stdout
    };
    let headings = |list: &str| {
        Vec::from_iter(
            list.lines()
                .next()
                .expect("a heading")
                .split_whitespace()
                .map(str::to_owned),
        )
    };
    for noun in ["handler", "node", "edge", "trace", "policy"] {
        let narrow = in_terminal(&format!("{noun} ls"));
        assert!(narrow.lines().all(|line| line.chars().count() <= 80), "{narrow}");
        let piped = run_against(home, &[noun, "ls"]).ok().stdout;
        assert_eq!(
            headings(&in_terminal(&format!("{noun} ls --wide"))),
            headings(&piped)
        );
        assert_eq!(
            headings(&narrow) == headings(&piped),
            noun == "policy",
            "{narrow}"
        );
    }
}

/// Runs the queue commands after one order.
fn check_queue_commands(home: &Home) {
    wait_for("the e-mail to be delivered", || {
        let ran = run_against(home, &["queue", "ls", "--json"]).ok();
        let listed = ran.json();
        let is_done = |queue: &Value| queue["done"] == json!(1);
        let items = listed
            .as_array()
            .or_else(|| listed["items"].as_array())
            .cloned()
            .unwrap_or_default();
        if items.iter().any(is_done) { Ok(()) } else { Err(ran.stdout) }
    });
    assert!(
        run_against(home, &["queue", "ls"])
            .ok()
            .stdout
            .contains("checkout.email")
    );
    run_against(home, &["queue", "show", "checkout.email"]).ok();
    run_against(home, &["queue", "retry", "checkout.email"]).ok();
}

#[test]
fn reports_an_unreachable_server() {
    let closed = ClosedPort::reserve();
    let ran = cleave(&["ls", "--server", &closed.url]).failed(1);
    assert!(
        ran.stderr.contains(closed.url.trim_start_matches("http://")) && ran.stderr.contains("cleave up"),
        "{}",
        ran.stderr
    );
}

#[test]
fn load_reports_a_run_and_a_missed_threshold() {
    let home = Home::shop().start();
    let target = format!("http://{}", home.ingress.address());
    let common = [
        "load",
        "--target",
        &target,
        "--rate=20",
        "--seed=1",
        "--duration",
        "2s",
        "--warmup",
        "500ms",
        "--json",
        "-",
    ];
    // On a busy machine, the load generator may be the bottleneck. This result takes precedence over a threshold.
    let expected = |report: &Value, code: i32| {
        if report["generator"]["limited"] == json!(true) { 4 } else { code }
    };
    let ran = run_against(&home, &common);
    let report = ran.json();
    let ran = ran.failed(expected(&report, 0));
    assert!(!ran.stdout.is_empty());
    assert_eq!(report["schema"], json!(1));
    let placements = report["placements"].as_object().expect("a placement or more");
    let (name, run) = placements.iter().next().expect("one placement");
    assert_eq!(name, "together");
    assert_eq!(run["errors"], json!(0), "{report}");
    assert!(
        run["requests"].as_u64().is_some_and(|count| count > 0),
        "{report}"
    );
    assert!(
        run["latency_ns"]["p99"].as_u64() >= run["latency_ns"]["p50"].as_u64(),
        "{report}"
    );

    let missed = [&common[..], &["--threshold", "p50<1ns"]].concat();
    let ran = run_against(&home, &missed);
    let code = expected(&ran.json(), 3);
    ran.failed(code);

    let unmeasured = [&common[..], &["--threshold", "capacity>1"]].concat();
    let ran = run_against(&home, &unmeasured).failed(2);
    assert!(ran.stderr.contains("--compare"), "{}", ran.stderr);
}
