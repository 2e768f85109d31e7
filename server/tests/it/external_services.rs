//! Services outside Cleave, from generated files whose edges and overheads are known: import, edges and names.

use std::io::Write as _;
use std::path::Path;

use cleave_protocol::api::endpoints;
use cleave_protocol::api::external_edges::{EdgeEndKind, ExternalEdges};
use cleave_protocol::url::encode;
use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::{Value, json};

use crate::support::{Home, cleave};

/// September 2020.
const START_MS: u64 = 1_600_000_000_000;
const TRACES: u64 = 10;
const STOCK: &str = "库存服务";

/// Returns a request of 10 ms in Zipkin's format; they are one second apart. `Web Shop` calls the stock twice at once,
/// with an overhead of `100 * number` µs each. The stock reads a database, and `Web Shop` sends a message.
fn request(number: u64) -> Value {
    let span = |id: &str, parent: &str, kind: &str, service: &str, (start_us, duration_us): (u64, u64)| {
        json!({
            "traceId": format!("{number:016x}"), "id": id, "parentId": parent, "kind": kind, "name": "get",
            "timestamp": (START_MS + (number - 1) * 1_000) * 1_000 + start_us, "duration": duration_us,
            "localEndpoint": { "serviceName": service }, "shared": kind == "SERVER" && id != "1",
        })
    };
    let mut statement = span("4", "2", "CLIENT", STOCK, (1_200, 700));
    statement["tags"] = json!({ "db.system": "redis", "error": "timeout" });
    let mut sent = span("5", "1", "PRODUCER", "Web Shop", (8_000, 300));
    sent["remoteEndpoint"] = json!({ "serviceName": "kafka" });
    let mut spans = vec![span("1", "", "SERVER", "Web Shop", (0, 10_000)), statement, sent];
    for id in ["2", "3"] {
        spans.push(span(id, "1", "CLIENT", "Web Shop", (1_000, 2_050 + 100 * number)));
        spans.push(span(id, "1", "SERVER", STOCK, (1_100, 2_050)));
    }
    spans.into()
}

/// Writes the requests into files, some of them compressed and in a subfolder, and adds other files.
fn write_files(folder: &Path) {
    std::fs::create_dir_all(folder.join("more")).expect("the folder is ours");
    let write =
        |name: &str, bytes: &[u8]| std::fs::write(folder.join(name), bytes).expect("the folder is ours");
    for number in 1..=TRACES {
        let text = request(number).to_string();
        let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
        packed.write_all(text.as_bytes()).expect("memory takes it");
        match number % 2 {
            0 => write(&format!("{number}.json"), text.as_bytes()),
            _ => write(
                &format!("more/{number}.json.gz"),
                &packed.finish().expect("memory takes it"),
            ),
        }
    }
    write("3-cut.json", b"[{\"traceId\": ");
    write("5-other.json", b"{\"traceEvents\": []}");
    write("README.md", b"Traces");
}

#[test]
fn imported_services_have_edges_costs_and_their_own_names() {
    let mut home = Home::with(&["currency"]).start();
    let folder = home.data().join("downloads");
    write_files(&folder);
    let ran = cleave(&[
        "trace",
        "--import",
        &folder.display().to_string(),
        "--server",
        &home.url(),
    ])
    .failed(1);
    let link = format!("{}/?from={START_MS}&to={}", home.url(), START_MS + 9_009);
    for text in [
        "3-cut.json",
        "5-other.json",
        "2 files were skipped",
        "ignored 1 file",
        "70 spans of 10 traces",
        &link,
    ] {
        assert!(ran.stderr.contains(text), "{text}: {}", ran.stderr);
    }
    let report = home.api.fetch(&endpoints::FOREIGN_EDGES);
    check_edges(&report);
    assert_eq!(home.api.fetch(&endpoints::EDGES).items, []);

    // A start deletes expired traces.
    home.interrupt();
    home.restart();
    assert_eq!(home.api.fetch(&endpoints::EDGE_COSTS).external, Some(report));
    let period = endpoints::FOREIGN_EDGES
        .with("since", START_MS + 1_000)
        .with("until", START_MS + 4_000);
    let some = home.api.fetch(&period);
    assert_eq!(
        (
            some.traces_read,
            some.edges[1].overhead.map(|overhead| overhead.p50_ns)
        ),
        (3, Some(300_000))
    );
    let table = cleave(&["ls", "edges", "--server", &home.url()]).ok().stdout;
    for text in [
        "Web Shop -> 库存服务",
        "-> redis (database)",
        "550 µs",
        "5.5 %",
        "10 stored traces from 2020-09-13",
    ] {
        assert!(table.contains(text), "{text}: {table}");
    }
    check_other_tools(&home);
}

fn check_edges(report: &ExternalEdges) {
    assert_eq!(
        (report.traces_stored, report.traces_read, report.services.len()),
        (TRACES, TRACES, 4)
    );
    let rows: Vec<_> = report
        .edges
        .iter()
        .map(|edge| {
            let overhead = edge.overhead.map(|overhead| (overhead.p50_ns, overhead.p99_ns));
            let ends = (
                edge.caller.name.as_str(),
                edge.callee.name.as_str(),
                edge.callee.kind,
            );
            (ends, edge.calls, edge.errors, edge.p50_ns, overhead)
        })
        .collect();
    let expected = [
        (("Web Shop", "kafka", EdgeEndKind::Broker), 10, 0, 300_000, None),
        (
            ("Web Shop", STOCK, EdgeEndKind::Service),
            20,
            0,
            2_600_000,
            Some((550_000, 1_000_000)),
        ),
        ((STOCK, "redis", EdgeEndKind::Database), 10, 10, 700_000, None),
    ];
    assert_eq!(rows, expected);
    let share = report.edges[1].overhead.expect("both sides have spans").share;
    assert!(
        (share - 0.055).abs() < 1e-9,
        "concurrent calls count once: {share}"
    );
}

fn check_other_tools(home: &Home) {
    let get = |path: &str| home.api.get::<Value>(path);
    assert_eq!(get("/jaeger/api/services")["data"], json!(["Web Shop", STOCK]));
    let edge = json!({ "parent": "Web Shop", "child": STOCK, "callCount": 20, "source": "stored-traces" });
    assert_eq!(get("/jaeger/api/dependencies")["data"][1], edge);
    let earlier = format!("/jaeger/api/dependencies?endTs={START_MS}&lookback=1000");
    assert_eq!(get(&earlier)["data"], json!([]));
    let query = encode(&format!("{{ resource.service.name = \"{STOCK}\" }}"));
    for (path, list) in [
        (format!("/jaeger/api/traces?service={}", encode(STOCK)), "data"),
        ("/jaeger/api/traces?service=web-shop".to_owned(), "data"),
        (format!("/tempo/api/search?q={query}"), "traces"),
        (format!("/api/v1/traces?q={query}"), "items"),
    ] {
        assert_eq!(get(&path)[list].as_array().map(Vec::len), Some(10), "{path}");
    }
    for name in ["Web Shop", "web-shop"] {
        let listed = cleave(&["trace", "--handler", name, "--server", &home.url()])
            .ok()
            .stdout;
        assert_eq!(listed.matches("Web Shop, 库存服务").count(), 10, "{listed}");
    }
}
