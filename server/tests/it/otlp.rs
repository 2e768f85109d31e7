//! OTLP in the whole product: receivers, exporter, and traces as files.

use std::io::{BufReader, Write as _};
use std::net::TcpListener;
use std::sync::mpsc;

use cleave_common::clock::Clock;
use http::Method;
use serde_json::{Value, json};

use crate::support::{Client, Home, Req, cleave, wait_for};

/// Starts a collector that accepts everything. Returns its URL and the body of each request.
fn collector() -> (String, mpsc::Receiver<Vec<u8>>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("it is bound");
    let (bodies, taken) = mpsc::channel();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = BufReader::new(stream.expect("a connection"));
            // Until the client closes the connection or the test ends.
            while let Some(body) = request(&mut stream) {
                // The test reads the bodies as soon as the node has the response.
                if bodies.send(body).is_err() {
                    return;
                }
                let _ = stream
                    .get_mut()
                    .write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n");
            }
        }
    });
    (format!("http://{address}"), taken)
}

/// Reads one request and returns its body.
fn request(stream: &mut impl std::io::BufRead) -> Option<Vec<u8>> {
    let mut length = 0;
    loop {
        let mut line = String::new();
        if stream.read_line(&mut line).ok()? == 0 {
            return None;
        }
        if let Some(value) = line.to_ascii_lowercase().strip_prefix("content-length:") {
            length = value.trim().parse().ok()?;
        }
        if line.trim().is_empty() {
            let mut body = vec![0; length];
            stream.read_exact(&mut body).ok()?;
            return Some(body);
        }
    }
}

#[test]
fn exports_and_imports_spans_and_traces() {
    let (to, taken) = collector();
    let rules = format!(
        "[traces]\nsampling = \"all\"\n[otlp]\nlisten = \"127.0.0.1:0\"\ngrpc = \"127.0.0.1:0\"\nexport = \"{to}\"\n"
    );
    let home = Home::with(&["currency"]).rules(&rules).start();
    let status = || home.api.get::<Value>("/api/v1/status")["otlp"].clone();
    let amount = json!({"currency": "EUR", "units": 1, "nanos": 0});
    let response: Value = home
        .call("shop:currency/currency", "convert", &json!([amount, "USD"]))
        .expect();
    let id = response["trace_id"].as_str().expect("a manual call is traced");
    let sent = wait_for("the spans to go on", || {
        let export = status()["export"].clone();
        match export["sent"].as_u64() {
            Some(3) if export["waiting"] == 0 => Ok(export),
            _ => Err(export.to_string()),
        }
    });
    assert_eq!(sent["dropped"], 0);
    let screen = cleave(&["status", "--server", &home.url()]).ok().stdout;
    assert!(screen.contains("3 spans sent, 0 waiting, 0 dropped"), "{screen}");
    let bodies: Vec<Vec<u8>> = taken.try_iter().collect();
    let name = b"shop:currency/currency.convert";
    assert!(
        bodies
            .iter()
            .any(|body| body.windows(name.len()).any(|window| window == name))
    );

    // Another program continues the trace.
    let address = status()["listen"]
        .as_str()
        .expect("the listener is open")
        .to_owned();
    let detail: Value = home.api.get(&format!("/api/v1/traces/{id}"));
    let root = &detail["spans"][0]["span"];
    let start = root["start_unix_ns"].as_u64().expect("a span has a start");
    let span = json!({
        "traceId": id, "spanId": "00000000000000a1", "parentSpanId": root["span_id"], "name": "render", "kind": 1,
        "startTimeUnixNano": (start + 1).to_string(), "endTimeUnixNano": (start + 2).to_string(),
    });
    let body = json!({"resourceSpans": [{"scopeSpans": [{"spans": [span]}]}]});
    let response = Client::new(&address).send(Req::new(Method::POST, "/v1/traces").json(&body));
    assert_eq!((response.status.as_u16(), response.text().as_str()), (200, "{}"));
    wait_for("the external span", || {
        let detail: Value = home.api.get(&format!("/api/v1/traces/{id}"));
        let spans = detail["spans"].as_array().map(Vec::len);
        (spans == Some(4)).then_some(()).ok_or_else(|| detail.to_string())
    });
    assert_eq!(status()["received"], 1);

    copy(&home, id);
    choose_by_time(&home);
    import_console_exports(&home);
}

/// Exports a trace to a file and imports it again without changes. An invalid file is rejected with the line of the
/// error.
fn copy(home: &Home, id: &str) {
    let file = home.data().join("trace.jsonl").display().to_string();
    let export = |id: &str, to: &str| cleave(&["trace", id, "--export", to, "--server", &home.url()]);
    export(id, &file).ok();
    // A failed export keeps the file.
    export(&"f".repeat(32), &file).failed(1);
    assert!(export(id, "/dev/stdout").ok().stdout.contains(id));
    let ran = cleave(&["trace", "--import", &file, "--server", &home.url(), "--json"]).ok();
    assert_eq!(
        (&ran.json()["spans"], &ran.json()["traces"]),
        (&json!(4), &json!([id]))
    );
    cleave(&["trace", "--export", &file, "--server", &home.url()]).ok();
    let ran = cleave(&["trace", "--import", &file, "--server", &home.url()]).ok();
    assert_eq!(ran.stdout.trim(), id);
    let import = |text: &str| {
        std::fs::write(&file, text).expect("the file is ours");
        cleave(&["trace", "--import", &file, "--server", &home.url()])
    };
    let ran = import("{\"resourceSpans\": 7}").failed(1);
    assert!(ran.stderr.contains("line 1"), "{}", ran.stderr);
    // The error for a file without traces names its format.
    let ran = import("{\n}\n{ \"traceEvents\": [] }").failed(1);
    assert!(
        ran.stderr.contains("line 3") && ran.stderr.contains("`traceEvents`"),
        "{}",
        ran.stderr
    );
    let ran = import("Activity.TraceId:  4bf92f3577b34da6a3ce929d0e0e4736\n").failed(1);
    assert!(ran.stderr.contains(".NET"), "{}", ran.stderr);
    import("{ \"resourceSpans\": [] }").failed(1);

    // An empty export imports nothing.
    let url = home.url();
    cleave(&[
        "trace",
        "--query",
        "handler = nobody",
        "--export",
        &file,
        "--server",
        &url,
    ])
    .ok();
    cleave(&["trace", "--import", &file, "--server", &url]).ok();
}

/// Imports the output of the console exporters of Python and Go, and a file saved by Grafana.
fn import_console_exports(home: &Home) {
    let file = home.data().join("other.json").display().to_string();
    let now = Clock::system().unix_ns() - 1_000_000_000;
    let at = |ns: u64| {
        humantime::format_rfc3339_nanos(std::time::UNIX_EPOCH + std::time::Duration::from_nanos(now + ns))
    };
    let python = |id: u8| {
        let span = json!({
            "name": "prepare", "kind": "SpanKind.SERVER", "parent_id": null,
            "context": {"trace_id": format!("0x{:032x}", 0xc0ffee01u32), "span_id": format!("0x{id:016x}"), "trace_state": "[]"},
            "start_time": at(0).to_string(), "end_time": at(5).to_string(),
            "status": {"status_code": "ERROR", "description": "no"}, "attributes": {"n": 1, "list": ["a"]},
            "events": [{"name": "exception", "timestamp": at(1).to_string(), "attributes": {"exception.type": "E"}}],
            "links": [], "resource": {"attributes": {"service.name": "py"}, "schema_url": ""},
        });
        format!("{span:#}\n")
    };
    let go = json!({
        "Name": "work", "SpanKind": 3,
        "SpanContext": {"TraceID": format!("{:032x}", 0xc0ffee02u32), "SpanID": format!("{:016x}", 1), "TraceState": ""},
        "Parent": {"TraceID": "0".repeat(32), "SpanID": "0".repeat(16)},
        "StartTime": at(0).to_string().replace('Z', "+00:00"), "EndTime": at(7).to_string(),
        "Attributes": [{"Key": "k", "Value": {"Type": "INT64", "Value": 7}}], "Events": null, "Links": null,
        "Status": {"Code": "Unset", "Description": ""}, "Resource": [{"Key": "service.name", "Value": {"Type": "STRING", "Value": "go"}}],
        "InstrumentationScope": {"Name": "main", "Version": ""},
    });
    let span = json!({
        "traceId": format!("{:032x}", 0xc0ffee03u32), "spanId": format!("{:016x}", 2), "name": "saved",
        "kind": "SPAN_KIND_CONSUMER", "startTimeUnixNano": now.to_string(), "endTimeUnixNano": (now + 9).to_string(),
    });
    let grafana = json!({"batches": [{"resource": {"attributes": []}, "scopeSpans": [{"scope": {}, "spans": [span]}]}]});
    // As saved by Windows: UTF-16 with a byte order mark.
    let utf16 = |text: &str| -> Vec<u8> {
        std::iter::once(0xfeff)
            .chain(text.encode_utf16())
            .flat_map(u16::to_le_bytes)
            .collect()
    };
    for (text, handler, name, duration_ns) in [
        ((python(1) + &python(2)).into_bytes(), "py", "prepare", 5),
        (go.to_string().into_bytes(), "go", "work", 7),
        (utf16(&format!("{grafana:#}\r\n")), "unknown-service", "saved", 9),
    ] {
        std::fs::write(&file, text).expect("the file is ours");
        let ran = cleave(&["trace", "--import", &file, "--server", &home.url()]).ok();
        let detail: Value = home.api.get(&format!("/api/v1/traces/{}", ran.stdout.trim()));
        let span = &detail["spans"][0]["span"];
        assert_eq!(
            (&span["handler"], &span["name"]),
            (&json!(handler), &json!(name)),
            "{detail}"
        );
        assert_eq!(span["duration_ns"], duration_ns);
    }
}

/// Lists the traces of the last hour, also when there are more than one page can contain.
fn choose_by_time(home: &Home) {
    let listed = |when: [&str; 2], most: &str| {
        let arguments = ["trace", when[0], when[1], "--limit", most];
        let to = ["--server", &home.url(), "--json"];
        let listed = cleave(&[&arguments[..], &to[..]].concat()).ok().json();
        listed["items"].as_array().map(Vec::len)
    };
    assert_eq!(listed(["--since", "1h"], "900"), Some(1));
    assert_eq!(listed(["--until", "1h"], "900"), Some(0));
    cleave(&["trace", "--since", "soon", "--server", &home.url()]).failed(2);

    let start = Clock::system().unix_ns() - 1_000_000_000;
    let spans: Vec<Value> = (1..=600)
        .map(|at| {
            json!({
                "traceId": format!("{at:032x}"), "spanId": format!("{at:016x}"), "name": "one", "kind": 1,
                "startTimeUnixNano": (start + at).to_string(), "endTimeUnixNano": (start + at + 1).to_string(),
            })
        })
        .collect();
    let body = json!({"resourceSpans": [{"scopeSpans": [{"spans": spans}]}]});
    let response = home
        .api
        .send(Req::new(Method::POST, "/api/v1/traces/import").json(&body));
    assert_eq!(response.status.as_u16(), 200, "{}", response.text());
    assert_eq!(listed(["--since", "1h"], "900"), Some(601));
    assert_eq!(listed(["--since", "1h"], "550"), Some(550));
}
