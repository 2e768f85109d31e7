//! A trace says why a call has crashed and why it was slow, also if its request was not sampled.

mod guest_spans;
mod imported;
mod profiles;
mod source_lines;
mod waits;

use std::collections::BTreeSet;
use std::fs;

use cleave_protocol::api::traces::TraceDetail;
use cleave_protocol::profile::Profile;
use cleave_protocol::{Span, SpanKind, SpanStatus, TraceId};
use serde_json::{Value, json};

use crate::support::{CommandOutput, Home, Req, UserModules, cleave, componentize, wait_for};

/// Sends requests that the node does not sample, without a race for its limit.
const UNSAMPLED: &str = "[traces]\nsampling = \"off\"\n";

/// The functions of `pricing`, whose export calls one of them. The first two have names as Rust writes them.
const FUNCTIONS: &str = r#"
    (memory 1)
    (func $_ZN7pricing13price_of_item17h0123456789abcdefE unreachable)
    (func $_RNvCs1234_7pricing4spin (loop (br 0)))
    (func $hoard (loop (br_if 0 (i32.ne (memory.grow (i32.const 256)) (i32.const -1)))) unreachable)
    (func $count (param i32) (loop (br_if 0 (local.tee 0 (i32.sub (local.get 0) (i32.const 1))))))
    (func $sign (call $count (i32.const 14000000)))
    (func $verify (call $count (i32.const 6000000)))
    (func $work (param i32) (loop (call $sign) (call $verify) (br_if 0 (local.tee 0 (i32.sub (local.get 0) (i32.const 1))))))"#;
pub(crate) const CRASH: &str = "(call $_ZN7pricing13price_of_item17h0123456789abcdefE)";
const WORK: &str = "(call $work (local.get 0))";

/// Starts the web handler `kiosk`, and a `pricing` that runs this code for each request.
pub(crate) fn start(rules: &str, code: &str) -> Home {
    let home = Home::with(&[]).rules(rules).start();
    let folder = tempfile::tempdir().expect("a folder");
    let [kiosk, _] = UserModules::Web.write(folder.path(), 1);
    deploy_pricing(&home, code);
    run(&home, &["deploy", &kiosk.display().to_string()]).ok();
    home
}

pub(crate) fn deploy_pricing(home: &Home, code: &str) {
    let export = format!(
        r#"(func $times_ten (export "user:kiosk/pricing#times-ten") (param i32) (result i32) {code} (i32.const 0))"#
    );
    let world = "package user:kiosk; interface pricing { times-ten: func(n: u32) -> u32; } world module { export pricing; }";
    let component = componentize(
        &format!("(module {FUNCTIONS} {export})"),
        wit_parser::Resolve::default(),
        world,
    );
    deploy(home, "pricing", &component);
}

fn deploy(home: &Home, name: &str, component: &[u8]) -> CommandOutput {
    let file = home.rules_file().with_file_name(format!("{name}.wasm"));
    fs::write(&file, component).expect("the folder takes a file");
    run(home, &["deploy", &file.display().to_string()]).ok()
}

fn run(home: &Home, arguments: &[&str]) -> CommandOutput {
    cleave(&[arguments, &["--server", &home.url()]].concat())
}

/// Waits until `cleave trace show` prints a text, and returns all that it prints.
#[track_caller]
fn wait_shown(home: &Home, id: &str, text: &str) -> String {
    wait_for(text, || {
        let shown = run(home, &["trace", "show", id]).stdout;
        if shown.contains(text) { Ok(shown) } else { Err(shown) }
    })
}

fn spans(home: &Home, id: &str) -> Vec<Span> {
    let detail: TraceDetail = home.api.get(&format!("/api/v1/traces/{id}"));
    detail.spans.into_iter().map(|row| row.span).collect()
}

fn trace_of(reply: &str) -> String {
    let reply: Value = serde_json::from_str(reply).expect("a result or a problem");
    reply["trace_id"]
        .as_str()
        .expect("every call has a trace")
        .to_owned()
}

#[test]
fn repeated_calls_are_folded_unless_details_are_asked_for() {
    let home = start("[traces]\nsampling = \"all\"\n", "");
    let folder = tempfile::tempdir().expect("a folder");
    let [kiosk, _] = UserModules::Web.write(folder.path(), 20);
    run(&home, &["deploy", &kiosk.display().to_string()]).ok();
    let response = home.ingress.send(Req::get("/"));
    let id = response.header("x-trace-id");
    let calls = |text: &str| {
        text.lines()
            .filter(|line| line.contains("  kiosk user:kiosk/pricing.times-ten"))
            .count()
    };

    let folded = wait_shown(&home, id, "times-ten × 20");
    assert_eq!(calls(&folded), 1, "{folded}");
    assert!(
        folded.contains("in total") && folded.contains("--details"),
        "{folded}"
    );

    let unfolded = run(&home, &["trace", "show", id, "--details"]).ok().stdout;
    assert_eq!(calls(&unfolded), 20, "{unfolded}");
}

#[test]
fn trap_deadline_and_memory_limit_name_their_function_together_and_apart() {
    let home = start("[traces]\nsampling = \"all\"\n", CRASH);
    for (code, timeout_ms, function) in [
        (CRASH, None, "at pricing::price_of_item\n  at times_ten"),
        ("(call $hoard)", None, "at hoard\n  at times_ten"),
        (
            "(call $_RNvCs1234_7pricing4spin)",
            Some(1_500),
            "at pricing::spin\n  at times_ten",
        ),
    ] {
        deploy_pricing(&home, code);
        for mode in ["together", "apart"] {
            home.place(&json!({ "mode": mode }));
            let reply = home
                .call_within("pricing", "times-ten", &json!([1]), timeout_ms)
                .text();
            let shown = wait_shown(&home, &trace_of(&reply), function);
            assert!(shown.contains("Stack trace of pricing "), "{shown}");
        }
    }

    let late = run(
        &home,
        &["call", "pricing", "times-ten", "1", "--timeout", "1500ms"],
    )
    .failed(1);
    assert!(late.stderr.contains("at pricing::spin"), "{late:?}");
}

#[test]
fn stack_reaches_the_operator_and_the_export_but_no_client() {
    let home = start("[traces]\nsampling = \"all\"\n", CRASH);
    home.place_apart();
    let failure = run(&home, &["call", "pricing", "times-ten", "1"])
        .failed(1)
        .stderr;
    assert!(failure.contains("\n  at pricing::price_of_item\n"), "{failure}");

    let mut id = String::new();
    for (digit, accept) in [("1", "text/html"), ("2", "application/json")] {
        let parent = format!("00-{}-{}-01", digit.repeat(32), digit.repeat(16));
        let request = Req::get("/~kiosk/a").header("accept", accept);
        let request = request
            .header("traceparent", &parent)
            .header("tracestate", "ot=th:8");
        let response = home.ingress.send(request);
        assert_eq!(response.status, 502);
        assert!(!response.text().contains("price_of_item"), "{}", response.text());
        response.header("x-trace-id").clone_into(&mut id);
    }

    wait_shown(&home, &id, "Stack trace of pricing ");
    wait_shown(&home, &id, "5 spans");
    let exported = run(&home, &["trace", "show", &id, "--export", "/dev/stdout"])
        .ok()
        .stdout;
    for text in [
        r#""name":"exception""#,
        "exception.stacktrace",
        r#""name":"GET /~kiosk/*""#,
        r#""traceState":"ot=th:8""#,
    ] {
        assert!(exported.contains(text), "no {text}: {exported}");
    }

    let other = Home::with(&[]).beside(&home).start();
    let file = other.rules_file().with_file_name("crash.jsonl");
    fs::write(&file, exported).unwrap();
    run(&other, &["trace", "--import", &file.display().to_string()]).ok();
    wait_shown(&other, &id, "at pricing::price_of_item");
}

#[test]
fn two_functions_get_their_shares_of_a_slow_call() {
    let home = start("[traces]\nsampling = \"all\"\n", WORK);
    for mode in ["together", "apart"] {
        home.place(&json!({ "mode": mode }));
        let id = trace_of(
            &home
                .call_within("pricing", "times-ten", &json!([100]), Some(60_000))
                .text(),
        );
        wait_shown(&home, &id, "Costliest functions of pricing");

        let profile = spans(&home, &id).iter().find_map(Profile::of).unwrap();
        let [sign, verify] = ["sign", "verify"].map(|name| {
            let function = profile.functions.iter().find(|function| function.name == name);
            function.unwrap_or_else(|| panic!("no {name}: {profile:?}"))
        });
        // A stall adds its time to one of the two, but only one sample. `profiles` compares the times with a clock.
        for (function, planted) in [(sign, 0.7), (verify, 0.3)] {
            let share = f64::from(function.total) / f64::from(profile.samples);
            assert!((share - planted).abs() < 0.1, "{profile:?}");
        }

        let count = &profile.functions[0];
        assert_eq!(count.name, "count");
        // Each time is rounded to a µs.
        assert!(sign.total_us + verify.total_us + 2 >= count.own_us, "{profile:?}");
    }
}

#[test]
fn profile_of_a_caller_has_none_of_the_time_of_its_callee() {
    let home = start(
        "[traces]\nsampling = \"all\"\n[ingress]\ntimeout = \"60s\"\n",
        "(call $work (i32.const 1))",
    );
    let folder = tempfile::tempdir().unwrap();
    let [kiosk, _] = UserModules::Web.write(folder.path(), 20);
    run(&home, &["deploy", &kiosk.display().to_string()]).ok();

    let response = home.ingress.send(Req::get("/"));
    let id = response.header("x-trace-id");
    wait_shown(&home, id, "43 spans");
    let spans = spans(&home, id);
    let served_by = |handler: &'static str| {
        let spans = spans.iter();
        spans.filter(move |span| span.handler.as_str() == handler && span.kind == SpanKind::Server)
    };
    let caller = served_by("kiosk").next().unwrap();
    let callee_ns: u64 = served_by("pricing").map(|span| span.duration_ns).sum();
    let profiled_ns = Profile::of(caller).map_or(0, |profile| profile.time_us * 1_000);
    assert!(profiled_ns + callee_ns <= caller.duration_ns, "{caller:?}");
}

#[test]
fn every_filter_finds_each_crash_that_was_not_sampled() {
    let home = start("[traces]\nsampling = \"2/s\"\n", CRASH);
    for mode in ["together", "apart"] {
        home.place(&json!({ "mode": mode }));
        let crash = |_| {
            let response = home.ingress.send(Req::get("/quote"));
            assert_eq!(response.header("x-trace-recorded"), "true");
            response.header("x-trace-id").parse::<TraceId>().unwrap()
        };
        // Both placements together stay within the burst that the ingress keeps.
        let crashed = BTreeSet::from_iter((0..if mode == "together" { 60 } else { 30 }).map(crash));

        for filter in [
            ["--status", "error"],
            ["--handler", "pricing"],
            ["--handler", "kiosk"],
            ["--query", &format!("{{ placement = {mode} }}")],
            ["--query", r#"{ handler = "kiosk" } > { handler = "pricing" }"#],
            ["--edge", "kiosk -> pricing"],
            ["--query", r#"{ handler = "pricing" && status = error }"#],
            ["--query", "{ .http.response.status_code >= 500 }"],
            [
                "--query",
                r#"{ name = "GET /quote" } >> { .exception.stacktrace =~ "price_of_item" }"#,
            ],
        ] {
            wait_for(filter[1], || {
                let found = run(
                    &home,
                    &[&["trace", "ls", "-n", "200", "--json"], &filter[..]].concat(),
                )
                .ok()
                .json();
                let items = found["items"].as_array().unwrap().iter();
                let whole =
                    items.filter(|trace| trace["name"] == "GET /quote" && trace["http_status"] == 502);
                let ids = BTreeSet::from_iter(
                    whole.map(|trace| trace["trace_id"].as_str().unwrap().parse().unwrap()),
                );
                let missing = crashed.difference(&ids).count();
                if missing == 0 { Ok(()) } else { Err(format!("{missing} are missing")) }
            });
        }
    }
}

#[test]
fn flood_of_crashes_keeps_only_the_stated_rate() {
    let home = start(UNSAMPLED, CRASH);
    let began = std::time::Instant::now();
    let is_recorded = |_: &u32| {
        home.ingress
            .send(Req::get("/"))
            .headers
            .contains_key("x-trace-recorded")
    };
    let recorded = (0..400).filter(is_recorded).count() as f64;
    assert!(
        (100.0..=101.0 + 20.0 * began.elapsed().as_secs_f64()).contains(&recorded),
        "{recorded}"
    );

    wait_for("the list to say that it lacks some", || {
        let listed = run(&home, &["trace", "ls", "--status", "error"]).ok();
        let text = listed.stdout + &listed.stderr;
        if text.contains("not every failure keeps its trace") {
            Ok(())
        } else {
            Err(text)
        }
    });
}

#[test]
fn first_slow_request_keeps_its_root_and_its_profile_without_being_sampled() {
    let home = start(
        &format!("{UNSAMPLED}[ingress]\ntimeout = \"60s\"\n"),
        "(call $work (i32.const 300))",
    );
    home.place_apart();
    let response = home.ingress.send(Req::get("/report"));
    assert_eq!(response.status, 200);

    let id = response.header("x-trace-id");
    // Each of the three nodes sends its spans by itself.
    wait_shown(&home, id, "Costliest functions of pricing");
    wait_shown(&home, id, "kiosk user:kiosk/pricing.times-ten");
    let shown = wait_shown(&home, id, "ingress GET /report");
    assert!(
        shown.starts_with("GET /report") && shown.contains("was not sampled"),
        "{shown}"
    );
    let spans = spans(&home, id);
    assert!(
        spans[1..]
            .iter()
            .all(|span| span.parent_id == Some(spans[0].span_id)),
        "{shown}"
    );

    // No time counts twice, and most of it is that of the handler that has computed.
    let detail: TraceDetail = home.api.get(&format!("/api/v1/traces/{id}"));
    let self_ns: u64 = detail.spans.iter().map(|row| row.self_ns).sum();
    assert!(self_ns.abs_diff(spans[0].duration_ns) < self_ns / 4, "{shown}");
    let costliest = detail.spans.iter().max_by_key(|row| row.self_ns).unwrap();
    assert_eq!(costliest.span.handler.as_str(), "pricing", "{shown}");
}

#[test]
fn missed_deadline_keeps_its_stack_apart_without_being_sampled() {
    let rules = format!("{UNSAMPLED}[edge.\"kiosk -> user:kiosk/pricing\"]\ntimeout = \"3s\"\n");
    let home = start(&rules, "(call $_RNvCs1234_7pricing4spin)");
    home.place_apart();
    let response = home.ingress.send(Req::get("/quote"));
    let id = response.header("x-trace-id");
    wait_shown(&home, id, "Costliest functions of pricing");
    let shown = wait_shown(&home, id, "kiosk user:kiosk/pricing.times-ten");
    assert_eq!(shown.matches("at pricing::spin").count(), 1, "{shown}");
}

#[test]
fn calls_that_are_given_up_while_they_wait_have_failed_spans() {
    const CALLS: usize = 3;
    let rules = "[traces]\nsampling = \"all\"\n[handler.pricing]\ninstances = 1\n";
    let home = start(rules, "(call $_RNvCs1234_7pricing4spin)");
    home.place_apart();

    // The first call occupies the only instance for longer than the others wait.
    std::thread::scope(|scope| {
        scope.spawn(|| home.call_within("pricing", "times-ten", &json!([1]), Some(6_000)));
        for _ in 0..CALLS {
            let reply = home.call_within("pricing", "times-ten", &json!([1]), Some(1_000));
            let id = trace_of(&reply.text());
            let shown = wait_shown(&home, &id, "pricing user:kiosk/pricing.times-ten");
            let is_failed = |span: &Span| matches!(span.status, SpanStatus::Failed { .. });
            assert!(spans(&home, &id).iter().all(is_failed), "{shown}");
            assert!(!shown.contains("clock skew"), "{shown}");
        }
    });
}

#[test]
fn unsampled_call_says_that_it_has_waited_for_an_instance() {
    let rules = format!(
        "{UNSAMPLED}[ingress]\ntimeout = \"3s\"\n[handler.pricing]\ninstances = 1\nmax_wait = \"1h\"\n"
    );
    let home = start(&rules, "(call $_RNvCs1234_7pricing4spin)");

    // One of the two never gets the instance.
    let request = || {
        home.ingress
            .send(Req::get("/quote"))
            .header("x-trace-id")
            .to_owned()
    };
    let ids = std::thread::scope(|scope| {
        [scope.spawn(request), scope.spawn(request)].map(|sent| sent.join().unwrap())
    });

    wait_for("the wait in a trace", || {
        let shown = ids
            .each_ref()
            .map(|id| run(&home, &["trace", "show", id]).stdout)
            .concat();
        shown
            .contains("pricing wait for a free instance")
            .then_some(())
            .ok_or(shown)
    });
}

#[test]
#[ignore = "needs components"]
fn failure_without_sampling_is_found_by_its_request_to_another_host_and_by_its_log_lines() {
    let closed = std::net::TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap();
    let rules = format!("{UNSAMPLED}[handler.api]\nhosts = [\"{closed}\"]\n");
    let home = Home::with(&[])
        .copies("guests/call-graph", &["api"])
        .rules(&rules)
        .start();

    for (host, query) in [
        (
            closed.to_string(),
            format!(r#"{{ name = "GET {closed}" && status = error }}"#),
        ),
        (
            "denied.invalid".to_owned(),
            r#"{ log =~ "denied.invalid" }"#.to_owned(),
        ),
    ] {
        let response = home.ingress.send(Req::get(&format!("/~api/get.{host}()")));
        assert_eq!(response.status, 599);
        let id = response.header("x-trace-id");
        wait_for(&query, || {
            let found = run(&home, &["trace", "ls", "--json", "--query", &query])
                .ok()
                .stdout;
            if found.contains(id) { Ok(()) } else { Err(found) }
        });
    }
    wait_for("the lines of the last trace", || {
        let lines = run(&home, &["logs", "--trace", "last"]).ok().stdout;
        if lines.contains("denied.invalid") { Ok(()) } else { Err(lines) }
    });
}

#[test]
fn load_report_names_a_trace_for_each_kind_of_error() {
    let home = start(UNSAMPLED, "");
    run(&home, &["fault", "set", "pricing", "--errors", "50%"]).ok();
    let arguments = [
        "load",
        "--target",
        "/",
        "--rate",
        "20",
        "--duration",
        "2s",
        "--json",
        "-",
        "--no-save",
    ];
    let report = run(&home, &arguments).json();

    let traces = report["placements"].as_object().unwrap().values().next().unwrap()["error_traces"].clone();
    let (kind, id) = traces.as_object().unwrap().iter().next().unwrap();
    assert!(kind.contains("502"), "{traces}");
    wait_shown(&home, id.as_str().unwrap(), "injected fault (errors 50%)");
}

#[test]
fn unsampled_call_shows_the_injected_fault_that_has_delayed_or_failed_it() {
    let home = start(UNSAMPLED, "");
    for (fault, shown) in [
        (["--delay", "300ms"], "delay 300ms"),
        (["--errors", "100%"], "errors"),
    ] {
        run(&home, &[&["fault", "set", "pricing"][..], &fault].concat()).ok();
        let response = home.ingress.send(Req::get("/quote"));
        let id = response.header("x-trace-id");
        wait_shown(&home, id, "pricing injected fault");

        let spans = spans(&home, id);
        let mut faults = spans
            .iter()
            .filter_map(|span| span.text_attribute("cleave.fault"));
        assert!(faults.any(|fault| fault.contains(shown)), "{spans:?}");
    }
}

#[test]
fn late_call_names_the_timeout_of_its_handler_only_if_that_has_ended_it() {
    let rules = "[handler.pricing]\ntimeout = \"2s\"\n";
    let home = start(rules, "(call $_RNvCs1234_7pricing4spin)");
    for mode in ["together", "apart"] {
        home.place(&json!({ "mode": mode }));
        for (timeout_ms, is_named) in [(500, false), (60_000, true)] {
            let reply = home
                .call_within("pricing", "times-ten", &json!([1]), Some(timeout_ms))
                .text();
            assert!(reply.contains("by its deadline"), "{reply}");
            assert_eq!(
                reply.matches("`timeout` in [handler.pricing]").count(),
                usize::from(is_named),
                "{reply}"
            );
        }
    }
}

#[test]
fn late_request_names_the_timeout_of_the_edge_or_the_ingress_that_has_ended_it() {
    let settings = [
        (
            "[edge.'kiosk -> user:kiosk/pricing']",
            "`timeout` of the edge `kiosk -> user:kiosk/pricing` is 2",
        ),
        ("[ingress]", "`timeout` in [ingress] is 2"),
    ];
    for (section, named) in settings {
        let home = start(
            &format!("{section}\ntimeout = '2s'\n"),
            "(call $_RNvCs1234_7pricing4spin)",
        );
        for mode in ["together", "apart"] {
            home.place(&json!({ "mode": mode }));
            let response = home.ingress.send(Req::get("/quote"));
            wait_shown(&home, response.header("x-trace-id"), named);
        }
    }
}
