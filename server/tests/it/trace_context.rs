//! Cleave as a link in a chain of traced services: what arrives in the W3C headers reaches the next one.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::sync::mpsc;

use cleave_protocol::url::encode;
use serde_json::{Value, json};

use crate::support::{Home, Req, WATCHDOG, cleave, wait_for};

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const STATE: &str = "congo=t61rcWkgMzE,rojo=00f067aa0ba902b7";

type Headers = BTreeMap<String, String>;

/// Starts a server that answers one request on each connection. Returns its address and the headers of each request.
fn next_service() -> (SocketAddr, mpsc::Receiver<Headers>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("it is bound");
    let (sender, received) = mpsc::channel();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map_while(Result::ok) {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head = lines.take_while(|line| !line.is_empty());
            let header = |line: String| {
                line.split_once(": ")
                    .map(|(name, value)| (name.to_owned(), value.to_owned()))
            };
            if sender.send(head.filter_map(header).collect()).is_err() {
                return;
            }
            let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
        }
    });
    (address, received)
}

fn start(sampling: &str, next: SocketAddr) -> Home {
    let rules = format!(
        "[traces]\nsampling = \"{sampling}\"\n[interface.\"test:graph/jobs\"]\nhandler = \"worker\"\n\
         [edge.\"users -> test:graph/jobs\"]\nvia = \"queue\"\n[handler.worker]\nhosts = [\"{next}\"]\n"
    );
    Home::with(&[])
        .copies("guests/call-graph", &["api", "users", "worker"])
        .rules(&rules)
        .start()
}

fn send(home: &Home, plan: &str, flags: &str, baggage: &str) {
    let request = Req::get(&format!("/~api/{plan}"))
        .header("traceparent", &format!("00-{TRACE}-00f067aa0ba902b7-{flags}"))
        .header("tracestate", STATE)
        .header("baggage", baggage);
    assert_eq!(home.ingress.send(request).text(), "ok");
}

#[test]
#[ignore = "needs components"]
fn state_follows_its_trace_and_baggage_also_passes_queues() {
    let (next, received) = next_service();
    let home = start("all", next);
    let baggage = format!("user=ada,note={}", "x".repeat(8_000));

    let apart = ["quic", "tcp", "uds"].map(|transport| json!({ "mode": "apart", "transport": transport }));
    let together = [
        json!({ "mode": "together" }),
        json!({ "mode": "together", "transport": "codec" }),
    ];
    for placement in together.into_iter().chain(apart) {
        home.place(&placement);
        for plan in [
            format!("http.users(call.worker(get.{next}()))"),
            format!("call.users(job.(get.{next}()))"),
        ] {
            send(&home, &plan, "01", &baggage);
            let headers = received.recv_timeout(WATCHDOG).unwrap();
            assert_eq!(
                (headers.get("tracestate").map(String::as_str), &headers["baggage"]),
                ((!plan.contains("job")).then_some(STATE), &baggage),
                "{placement} {plan}"
            );
            assert_eq!(
                headers["traceparent"].contains(TRACE),
                !plan.contains("job"),
                "{placement} {plan}"
            );
        }
    }

    let stored = wait_for("the spans", || {
        let shown = cleave(&["trace", "show", TRACE, "--json", "--server", &home.url()]).stdout;
        if shown.contains("worker") { Ok(shown) } else { Err(shown) }
    });
    assert!(!stored.contains("user=ada"));
}

#[test]
#[ignore = "needs components"]
fn next_service_gets_the_decision_of_the_caller_if_cleave_records_nothing() {
    let (next, received) = next_service();
    let home = start("off", next);
    home.place_apart();
    for flags in ["01", "00"] {
        send(&home, &format!("call.worker(get.{next}())"), flags, "user=ada");
        let headers = received.recv_timeout(WATCHDOG).unwrap();
        let fields = Vec::from_iter(headers["traceparent"].split('-'));
        assert_eq!([fields[1], fields[3]], [TRACE, flags]);
        // Only a span that is recorded can be a parent.
        assert_eq!(fields[2] == "00f067aa0ba902b7", flags == "01");
    }
}

#[test]
#[ignore = "needs components"]
fn other_tools_see_a_request_named_by_its_route_and_never_by_its_path() {
    let home = start("all", next_service().0);
    home.ingress.send(Req::get("/~api/"));
    home.ingress.send(Req::get("/~nobody/42"));

    let root_names = |query: &str| {
        let found: Value = home.api.get(&format!("/tempo/api/search?q={}", encode(query)));
        let traces = found["traces"].as_array().unwrap().iter();
        BTreeSet::from_iter(traces.map(|trace| trace["rootTraceName"].as_str().unwrap().to_owned()))
    };
    let all = wait_for("both traces", || {
        let names = root_names("{}");
        if names.len() == 2 { Ok(names) } else { Err(format!("{names:?}")) }
    });
    assert_eq!(Vec::from_iter(all), ["GET", "GET /~api/*"]);

    for query in [
        r#"{ name = "GET /~api/*" }"#,
        r#"{ span.http.route = "/~api/*" }"#,
    ] {
        assert_eq!(Vec::from_iter(root_names(query)), ["GET /~api/*"], "{query}");
    }
    let offered: Value = home.api.get("/tempo/api/search/tag/rootName/values");
    assert_eq!(offered["tagValues"], json!(["GET", "GET /~api/*"]));
}

#[test]
fn exported_request_has_its_scheme_and_no_invented_method() {
    let home = Home::with(&[]).rules("[traces]\nsampling = \"all\"\n").start();
    let request = Req::new("PURGE".parse().unwrap(), "/cart").header("x-forwarded-proto", "https");
    let id = home.ingress.send(request).header("x-trace-id").to_owned();

    let search = format!(
        "/tempo/api/search?q={}",
        encode(r#"{ name = "HTTP" && rootName = "HTTP" }"#)
    );
    wait_for("the trace", || {
        let found: Value = home.api.get(&search);
        (found["traces"][0]["rootTraceName"] == "HTTP")
            .then_some(())
            .ok_or_else(|| found.to_string())
    });
    let export: Value = home.api.get(&format!("/api/v1/traces/{id}/export"));
    let resources = export["resourceSpans"].as_array().unwrap().iter();
    let mut spans = resources.flat_map(|resource| resource["scopeSpans"][0]["spans"].as_array().unwrap());
    let request = spans.find(|span| span["name"] == "HTTP").unwrap();
    let attributes = request["attributes"].as_array().unwrap();
    for (key, expected) in [
        ("http.request.method", "_OTHER"),
        ("http.request.method_original", "PURGE"),
        ("url.scheme", "https"),
    ] {
        let values = attributes.iter().filter(|pair| pair["key"] == key);
        let values: Vec<_> = values.map(|pair| &pair["value"]["stringValue"]).collect();
        assert_eq!(values, [expected], "{key}");
    }
}

#[test]
fn export_has_the_headers_of_the_environment_and_no_output_has_their_values() {
    let (collector, received) = next_service();
    let rules = format!("[otlp]\nexport = \"http://{collector}\"\n");
    let home = Home::with(&[])
        .rules(&rules)
        .with_variable("OTEL_EXPORTER_OTLP_HEADERS", "authorization=Bearer%20c2VjcmV0")
        .with_variable("OTEL_SERVICE_NAME", "shop");
    let mut home = home.start();

    home.ingress.send(Req::get("/"));
    assert_eq!(
        received.recv_timeout(WATCHDOG).unwrap()["authorization"],
        "Bearer c2VjcmV0"
    );
    assert!(
        !home
            .api
            .send(Req::get("/api/v1/status"))
            .text()
            .contains("c2VjcmV0")
    );
    home.wait_logged("ignores OTEL_SERVICE_NAME");
    assert!(!home.interrupt().1.concat().contains("c2VjcmV0"));
}
