//! The map of external services and its predictions, for generated traces with a known truth.
//!
//! Each request to `web` takes 20 ms. Its module `tax` is called twice. Then it calls the stock, which runs a statement,
//! and `cart`. Both calls have an overhead of 3 ms.

use std::io::Write;
use std::path::Path;

use cleave_chromium::{Chromium, Page};
use cleave_protocol::api::endpoints;
use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::{Value, json};

use super::gallery::Gallery;
use super::own_application::wait_rows;
use super::{cleave, run_scenario, screenshots_dir};
use crate::support::{Home, Req};

const STOCK: &str = "华东区域库存服务";
pub(super) const SERVICES: [&str; 3] = ["web", STOCK, "cart"];
const REQUESTS: u64 = 100;
/// Start of the first request, in ms since the Unix epoch. Files are often much older than the node.
const START_MS: u64 = 1_700_000_000_000;

/// Service, name, kind, parent, start and end in ms, and attribute. Spans are numbered from 1.
type Row = (&'static str, &'static str, u8, u64, [u64; 2], [&'static str; 2]);
const SPANS: [Row; 8] = [
    ("web", "GET /cart", 2, 0, [0, 20], ["code.namespace", "pages"]),
    ("web", "rate", 1, 1, [1, 2], ["code.namespace", "tax"]),
    ("web", "rate", 1, 1, [2, 3], ["code.namespace", "tax"]),
    ("web", "GET", 3, 1, [4, 12], ["http.request.method", "GET"]),
    (STOCK, "GET /stock", 2, 4, [5, 10], ["http.request.method", "GET"]),
    (STOCK, "SELECT", 3, 5, [6, 8], ["db.system.name", "postgresql"]),
    ("web", "GET", 3, 1, [13, 18], ["http.request.method", "GET"]),
    (
        "cart",
        "GET /items",
        2,
        7,
        [14, 16],
        ["http.request.method", "GET"],
    ),
];

/// Scenario: a user without handlers drops trace files on the map, merges two services and splits off a module.
#[test]
#[ignore = "needs browser"]
fn dropped_traces_show_their_map_and_predictions() {
    let home = Home::with(&[]).start();
    let folder = tempfile::tempdir().unwrap();
    run_scenario(async {
        let mut chromium = Chromium::start(screenshots_dir()).await;
        let mut page = chromium.open().await;
        page.goto(&home.url()).await;
        import(&mut page, folder.path()).await;
        merge(&mut page).await;
        split(&mut page).await;
        Gallery::new().take(&mut page, "map-external").await;
        read_edges(&mut page).await;
        let mut complaints = page.take_console_errors().await;
        // The browser reports the refusal of the damaged file.
        complaints.retain(|complaint| !complaint.contains("/api/v1/traces/import"));
        assert!(complaints.is_empty(), "{}", complaints.join("\n"));
    });
    let unknown = Req::to(&endpoints::PREDICTIONS).json(&json!({ "merge": [["web", "nobody"]] }));
    assert!(home.api.send(unknown).problem(400).detail.contains("nobody"));
    let lines = json!([{ "caller": "a", "callee": "b", "calls": 1 }]);
    let graph = json!({ "width": 800, "box_width": 200, "boxes": [{ "name": "a" }], "lines": lines });
    home.api
        .send(Req::to(&endpoints::LAY_OUT_GRAPH).json(&graph))
        .problem(400);
}

/// Returns the spans of one service as OTLP JSON.
pub(super) fn file_of(service: &str) -> String {
    let attribute = |[key, value]: [&str; 2]| json!([{ "key": key, "value": { "stringValue": value } }]);
    let mut spans = Vec::new();
    for request in 1..=REQUESTS {
        for (id, (_, name, kind, parent, times, pair)) in
            (1_u64..).zip(SPANS).filter(|(_, row)| row.0 == service)
        {
            // Durations in whole milliseconds would look like those of a coarse clock.
            let [start, end] = times.map(|ms| (START_MS + request * 100 + ms) * 1_000_000);
            spans.push(json!({
                "traceId": format!("{request:032x}"), "spanId": format!("{id:016x}"), "name": name, "kind": kind,
                "parentSpanId": if parent == 0 { String::new() } else { format!("{parent:016x}") },
                "startTimeUnixNano": start.to_string(), "endTimeUnixNano": (end + 1).to_string(),
                "attributes": attribute(pair),
            }));
        }
    }
    let resource = json!({ "attributes": attribute(["service.name", service]) });
    json!({ "resourceSpans": [{ "resource": resource, "scopeSpans": [{ "spans": spans }] }] }).to_string()
}

/// Chooses a compressed file, then drops the others. Each file has a part of every trace.
async fn import(page: &mut Page, folder: &Path) {
    let mut compressed = GzEncoder::new(Vec::new(), Compression::fast());
    compressed.write_all(file_of("cart").as_bytes()).unwrap();
    let file = folder.join("cart.json.gz");
    std::fs::write(&file, compressed.finish().unwrap()).unwrap();
    page.choose_file(".first-handler [data-action='import']", &file)
        .await;
    page.wait_for("[data-part='cart']").await;

    let files = json!([
        ["web.json", file_of("web")],
        ["<b>cut.json", "{\"resourceSpans\": [{"],
        ["stock.json", file_of(STOCK)]
    ]);
    page.evaluate(&format!(
        "(dataTransfer => {{
            for (const [name, text] of {files}) dataTransfer.items.add(new File([text], name));
            document.querySelector('.map').dispatchEvent(new DragEvent('drop', {{ dataTransfer, bubbles: true, cancelable: true }}));
        }})(new DataTransfer())"
    ))
    .await;
    page.wait_for("[data-part='tax']").await;
    assert_eq!(
        page.text("[data-imported]").await,
        "Imported 700 spans in 100 traces from 2 files."
    );
    assert!(
        page.text(".import-status li")
            .await
            .starts_with("<b>cut.json was skipped: ")
    );
    assert_eq!(page.text("h1").await, "3 external services and 1 database");
    assert!(
        page.text(".top-words p")
            .await
            .starts_with("From 100 stored traces")
    );
    let address = page.evaluate("location.search").await;
    assert!(
        address
            .as_str()
            .unwrap()
            .starts_with(&format!("?from={}&to=", START_MS + 100)),
        "{address}"
    );
    page.wait_until_idle().await;
    assert_eq!(
        page.texts("[data-part='postgresql'] span").await,
        ["external database"]
    );
    let mut labels = page.texts(".map-label").await;
    labels.sort();
    assert_eq!(labels, ["+3.00 ms", "+3.00 ms", "100 calls", "200 calls"]);
    let has_room = format!(
        "(name => name.scrollWidth <= name.clientWidth)(document.querySelector(\"[data-part='{STOCK}'] b\"))"
    );
    assert_eq!(page.evaluate(&has_room).await, true);
}

async fn wait_prediction(page: &mut Page, change: &str) {
    let cell = format!("{change}of 20.0 ms");
    let row = json!([["100", "20.0 ms", cell, "20.0 ms", cell]]);
    wait_rows(page, "[data-operation='GET /cart']", &[1, 2, 3, 4, 5], row).await;
}

async fn merge(page: &mut Page) {
    // Each call has 3 ms of transport. The callees have 2 and 3 ms of their own, and the caller 3 and 2 ms around them.
    let [cart, stock, tax] = [
        ("1.00", "−3.0 to −8.0 ms"),
        ("1.00", "−3.0 to −8.0 ms"),
        ("2.00", "+6.0 to +16 ms"),
    ]
    .map(|(calls, change)| json!([calls, change, "GET /cart"]));
    wait_rows(
        page,
        "[data-boundary*='+'], [data-boundary='tax']",
        &[1, 2, 3],
        json!([cart, stock, tax]),
    )
    .await;
    let onto_web = "(box => [box.left + 20, box.top + 20])(document.querySelector(\"[data-part='web']\").getBoundingClientRect())";
    page.drag(
        "[data-part='cart']",
        onto_web,
        "!!document.querySelector('.map-node.target')",
    )
    .await;
    wait_prediction(page, "−3.0 to −8.0 ms").await;
    assert!(
        page.text("[data-prediction] p")
            .await
            .contains("A range goes from")
    );

    page.press_by_keyboard(&format!("[data-part='{STOCK}']")).await;
    page.press_by_keyboard("[data-move='Merge with web']:focus").await;
    wait_prediction(page, "−6.0 to −16 ms").await;
    page.click("[data-action='reset-plan']").await;
    page.wait_until("no prediction", "!document.querySelector('[data-prediction]')")
        .await;
}

async fn split(page: &mut Page) {
    page.wait_until_idle().await;
    page.evaluate("scrollTo(0, 0)").await;
    let outside =
        "(box => [box.left - 8, box.top + 8])(document.querySelector('.map').getBoundingClientRect())";
    page.drag(
        "[data-part='tax']",
        outside,
        "!!document.querySelector('.map.splitting')",
    )
    .await;
    wait_prediction(page, "+6.0 to +16 ms").await;
    page.type_into("[data-action='call-cost']", "500").await;
    page.send_key("Enter").await;
    wait_prediction(page, "+1.00 ms").await;
    let unknowns = page.text("[data-notes='What is not known'] li").await;
    assert_eq!(unknowns, "100 % of 800 spans in 100 traces are usable.");
}

async fn read_edges(page: &mut Page) {
    cleave::visit(page, "edges").await;
    let rows: Value = json!([
        [format!("web → {STOCK}"), "100", "8.00 ms", "3.00 ms", "15 %"],
        ["web → cart", "100", "5.00 ms", "3.00 ms", "15 %"],
        [
            format!("{STOCK} → postgresql (external database)"),
            "100",
            "2.00 ms",
            "–",
            "–"
        ],
    ]);
    wait_rows(page, "[data-external-edge]", &[0, 1, 2, 4, 5], rows).await;
    // Without a period, the map has the same services in place of its instructions.
    cleave::visit(page, "map").await;
    page.wait_for("[data-part='web']").await;
}
