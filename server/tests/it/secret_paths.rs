//! Paths that have secrets: the link of a password reset, and the URL of a webhook.

use cleave_protocol::Span;
use cleave_protocol::api::traces::TraceDetail;
use serde_json::Value;

use crate::support::{ClosedPort, Home, Req, UserModules, cleave, cleave_in, wait_for};

const TOKEN: &str = "Hn4vTq8Lw2Xc7Rb5Kd9Mz3Pf";

/// Sends a request, and returns its spans as soon as there are `count`.
fn spans_of(home: &Home, path: &str, count: usize) -> Vec<Span> {
    let response = home.ingress.send(Req::get(path));
    let trace = format!("/api/v1/traces/{}", response.header("x-trace-id"));
    wait_for("the spans", || {
        let response = home.api.send(Req::get(&trace));
        let detail = serde_json::from_slice::<TraceDetail>(&response.body).ok();
        let detail = detail.filter(|detail| detail.spans.len() >= count);
        let rows = detail.ok_or_else(|| response.text())?.spans;
        Ok(rows.into_iter().map(|row| row.span).collect())
    })
}

#[test]
fn token_of_a_request_is_in_no_span_and_no_report() {
    let home = Home::shop().start();
    let path = format!("/reset/{TOKEN}");

    let spans = spans_of(&home, &path, 3);
    let requests = spans
        .iter()
        .filter(|span| span.text_attribute("url.path").is_some());
    let names: Vec<&str> = requests.map(|span| &*span.name).collect();
    assert_eq!(names, ["GET /reset/{token}"; 2]);
    assert!(!format!("{spans:?}").contains(TOKEN), "{spans:?}");
    let listed = cleave(&["trace", "ls", "--json", "--server", &home.url()]).ok();
    assert!(!listed.stdout.contains(TOKEN), "{listed:?}");

    let line = format!(
        "load --target {path} --rate 5 --duration 1s --warmup 0s --json - --no-save --server {}",
        home.url()
    );
    let report = cleave_in(&home.data(), &line.split(' ').collect::<Vec<_>>()).json();
    assert!(!report.to_string().contains(TOKEN), "{report}");
}

#[test]
fn short_secrets_of_a_target_are_in_no_report() {
    let home = Home::shop()
        .with_variable("WORD", "sesame")
        .more_rules("[handler.door]\nsecrets = { word = 'env:WORD' }\n")
        .start();

    // The second page does not exist, so its report quotes the request.
    for target in ["/cart?say=sesame&code=open1", "/sesame"] {
        let line = format!(
            "load --target {target} --rate 5 --duration 1s --warmup 0s --json - --no-save --server {}",
            home.url()
        );
        let run = cleave_in(&home.data(), &line.split(' ').collect::<Vec<_>>());
        let printed = format!("{}{}", run.stdout, run.stderr);
        assert!(printed.contains("[redacted]"), "{printed}");
        assert!(
            !printed.contains("sesame") && !printed.contains("open1"),
            "{printed}"
        );
    }
}

#[test]
fn values_under_any_name_are_only_in_the_file_of_the_stored_run() {
    let home = Home::with(&[]).start();
    UserModules::Web.write(&home.folder(), 1);
    let run = |arguments: &[&str]| {
        let runs = format!("--runs-dir={}", home.load_runs().display());
        let server = format!("--server={}", home.url());
        cleave_in(
            &home.folder(),
            &[&["load"], arguments, &[&runs, &server]].concat(),
        )
    };
    let deploy = ["deploy", "pricing.wasm", "kiosk.wasm", "--server", &home.url()];
    cleave_in(&home.folder(), &deploy).ok();

    let target = r#"--target=POST /a?appid=hunter2 {"passwort":"hunter2"}"#;
    let report = run(&[target, "--rate=5", "--duration=1s", "--warmup=0s", "--json=-"]).json();
    let served = home.api.send(Req::get("/api/v1/load-runs/1")).expect::<Value>();
    let listed = home.api.send(Req::get("/api/v1/load-runs")).text();
    let shown = format!("{report} {served} {listed}");
    assert!(!shown.contains("hunter2"), "{shown}");

    std::fs::write(home.folder().join("main.json"), report.to_string()).unwrap();
    let repeated = run(&["repeat", "main.json", "--json=-"]).json();
    assert_eq!(repeated["plan"], report["plan"]);
}

#[test]
fn secret_in_a_parameter_is_in_no_span_and_no_report() {
    let home = Home::shop().start();

    let spans = spans_of(&home, "/cart;password=hunter2?db=redis://hunter2@db", 3);
    assert!(!format!("{spans:?}").contains("hunter2"), "{spans:?}");

    for target in [
        "/cb;password=hunter2",
        "/cb?db=postgres://u:hunter2@db/x&next=%2Fa%3Ftoken%3Dhunter2",
    ] {
        let line = format!(
            "load --target {target} --rate 5 --duration 1s --warmup 0s --json - --no-save --server {}",
            home.url()
        );
        let run = cleave_in(&home.data(), &line.split(' ').collect::<Vec<_>>());
        let printed = format!("{}{}", run.stdout, run.stderr);
        assert!(
            printed.contains("[redacted]") && !printed.contains("hunter2"),
            "{printed}"
        );
    }
}

#[test]
fn rejected_target_is_not_repeated_with_its_secrets() {
    let port = ClosedPort::reserve();
    let with_user = port.url.replace("//", "//ada:hunter2@");

    for (target, reason) in [
        ("POST /login user=ada&word=hunter2".to_owned(), "not JSON"),
        (format!("{with_user}/a?pw=hunter2"), "has a user name"),
        (format!("{}?pw=hunter2", port.url), "needs a path"),
        ("cb?appid=hunter2".to_owned(), "begin it with `/`"),
        (format!("reset/{TOKEN}"), "begin it with `/`"),
        ("cb?next=%2Fa%3Fsid%3Dhunter2".to_owned(), "begin it with `/`"),
    ] {
        let printed = cleave(&["load", "--server", &port.url, "--target", &target])
            .failed(2)
            .stderr;
        assert!(printed.contains(reason), "{printed}");
        assert!(
            !printed.contains("hunter2") && !printed.contains(TOKEN),
            "{printed}"
        );
    }
}

#[test]
#[ignore = "needs components"]
fn secret_url_is_in_no_part_of_a_span() {
    let port = ClosedPort::reserve();
    let host = port.url.trim_start_matches("http://");
    let rules = format!(
        "[traces]\nsampling = \"all\"\n[handler.api]\nhosts = [\"{host}\"]\nsecrets = {{ hook = \"env:HOOK\" }}\n"
    );
    let home = Home::with(&[])
        .copies("guests/call-graph", &["api"])
        .with_variable("HOOK", &format!("http://{host}/sesame/{TOKEN}?wait=true"))
        .rules(&rules)
        .start();

    for is_apart in [false, true] {
        if is_apart {
            home.place_apart();
        }
        let spans = spans_of(&home, &format!("/~api/get.{host}(sesame/{TOKEN})"), 4);
        let outgoing = spans
            .iter()
            .find(|span| span.text_attribute("url.full").is_some())
            .unwrap();
        assert_eq!(*outgoing.name, format!("GET {host}"));
        assert!(!format!("{outgoing:?}").contains("sesame"), "{outgoing:?}");
    }
}
