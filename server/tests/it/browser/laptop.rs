//! The map and the waterfall in the window of a laptop: the picture gets the room.

use cleave_chromium::{Chromium, Page};
use cleave_common::clock::Clock;
use http::Method;
use serde_json::{Value, json};

use super::gallery::Gallery;
use super::{run_scenario, screenshots_dir};
use crate::support::{Home, Req, SHOP};

const TRACE: &str = "0dd00000000000000000000000000070";
const SEARCH: &str = ".wf-find input";
const AXIS_HAS_HALF: &str =
    "document.querySelector('.wf-marks').getBoundingClientRect().width >= innerWidth / 2";
/// The box of each handler of the shop.
const BOXES: &str = "Array.from(document.querySelectorAll('.map-handler:not([data-handler=added])'), box => box.style.transform)";
/// True if one horizontal line runs through all controls above the map. Links belong to the hint below them.
const IS_ONE_ROW: &str = "(() => {
    const top = document.querySelector('.map').getBoundingClientRect().top;
    const boxes = Array.from(document.querySelectorAll('main :is(button:not(.link), .btn, input)'), control => control.getBoundingClientRect())
        .filter(box => box.height > 1 && box.top < top);
    return boxes.length > 5 && Math.max(...boxes.map(box => box.top)) < Math.min(...boxes.map(box => box.bottom));
})()";

async fn open(chromium: &mut Chromium, url: &str) -> Page {
    let mut page = chromium.open().await;
    page.set_viewport(1440, 900, 1.0).await;
    page.goto(url).await;
    page
}

async fn wait_for_nodes(page: &mut Page, count: usize) {
    let ready = "document.querySelectorAll('.map-node[data-state=ready]:not([data-node=home])').length";
    page.wait_until("all nodes", &format!("{ready} === {count}"))
        .await;
    page.wait_for("[data-settled='true']").await;
    page.wait_until_idle().await;
}

#[test]
#[ignore = "needs browser"]
fn split_shop_fits_below_one_row_of_controls_and_stays_when_a_handler_is_added() {
    let home = Home::shop().start();
    home.visitor().buy_something();
    run_scenario(async {
        let mut chromium = Chromium::start(screenshots_dir()).await;
        let mut page = open(&mut chromium, &home.url()).await;

        page.click("[data-action='split'].go").await;
        wait_for_nodes(&mut page, SHOP.len()).await;

        let fits = "(card => scrollY === 0 && card.getBoundingClientRect().bottom <= innerHeight
            && card.scrollWidth <= card.clientWidth)(document.querySelector('.map-card'))";
        page.wait_until("the whole map in the window", fits).await;
        assert_eq!(page.evaluate(IS_ONE_ROW).await, true);
        assert_eq!(page.texts("main .btn.go").await, ["See the cost"]);

        let before = page.evaluate(BOXES).await;
        home.install_component("added", "examples/hello");
        wait_for_nodes(&mut page, SHOP.len() + 1).await;
        assert_eq!(page.evaluate(BOXES).await, before);
    });
}

/// A request of 100 ms. It calls `stock` from 10 to 80 ms, which works from 40 to 60 ms, and then renders six items.
fn imported_trace() -> Value {
    let zero = Clock::system().unix_ns() - 10_000_000_000;
    let at = |ms: u64| (zero + ms * 1_000_000).to_string();
    let span = |id: u64, parent: u64, kind: u8, name: &str, (start, end): (u64, u64)| {
        json!({
            "traceId": TRACE, "spanId": format!("{id:016x}"), "name": name, "kind": kind,
            "parentSpanId": if parent == 0 { String::new() } else { format!("{parent:016x}") },
            "startTimeUnixNano": at(start), "endTimeUnixNano": at(end),
            "attributes": [{ "key": "item", "value": { "stringValue": format!("/items?sku={id}") } }],
        })
    };
    let event = |name: &str, ms| json!({ "name": name, "timeUnixNano": at(ms) });

    let mut web = vec![span(1, 0, 2, "GET /", (0, 100)), span(2, 1, 3, "GET", (10, 80))];
    web.extend((4..10).map(|id| span(id, 1, 1, "render", (80 + id, 81 + id))));
    web[0]["events"] = json!([event("received", 1), event("sent", 99)]);
    let mut stock = span(3, 2, 2, "GET /stock", (40, 60));
    stock["events"] = json!([event("cache miss", 50)]);
    json!({ "resourceSpans": [resource_spans("web", &web), resource_spans("stock", &[stock])] })
}

fn resource_spans(service: &str, spans: &[Value]) -> Value {
    json!({
        "resource": { "attributes": [{ "key": "service.name", "value": { "stringValue": service } }] },
        "scopeSpans": [{ "spans": spans }],
    })
}

/// Starts a node without handlers, and imports these traces.
fn home_with(traces: &Value) -> Home {
    let home = Home::with(&[]).start();
    let response = home
        .api
        .send(Req::new(Method::POST, "/api/v1/traces/import").json(traces));
    assert!(response.status.is_success(), "{}", response.text());
    home
}

async fn wait_for_spans(page: &mut Page, ids: &str) {
    let shown = "Array.from(document.querySelectorAll('[data-span]'), row => Number(row.dataset.span)).filter(Boolean).sort().join()";
    page.wait_until(
        &format!("the rows of the spans {ids}"),
        &format!("{shown} === '{ids}'"),
    )
    .await;
}

#[test]
#[ignore = "needs browser"]
fn waterfall_has_half_of_the_window_and_says_where_the_time_went() {
    let home = home_with(&imported_trace());
    run_scenario(async {
        let mut chromium = Chromium::start(screenshots_dir()).await;
        let mut page = open(&mut chromium, &format!("{}/traces/{TRACE}", home.url())).await;

        wait_for_spans(&mut page, "1,2").await;
        assert_eq!(
            page.text("header.top + p [data-finding='critical-path']").await,
            "Where the time went: 50 % network and serialization, 30 % in web, 20 % in stock."
        );
        page.wait_until("a wide time axis", AXIS_HAS_HALF).await;
        assert!(page.texts(".trace-details").await.is_empty());

        page.click("[data-action='show-cause']").await;
        page.wait_for("[data-details='0000000000000002']").await;
        page.wait_until("room for the details", &format!("!({AXIS_HAS_HALF})"))
            .await;
        page.send_key("Escape").await;
        page.wait_until("a wide time axis again", AXIS_HAS_HALF).await;

        page.wait_for("[data-logs='trace'] .log").await;
        let events = page.texts("[data-logs='trace'] .log-text").await;
        let is_in_order = events
            .iter()
            .zip(["received", "cache miss", "sent"])
            .all(|(text, name)| text.contains(name));
        assert!(events.len() == 3 && is_in_order, "{events:?}");

        page.type_into(SEARCH, "items?sku=7").await;
        page.click("[data-action='hide-others']").await;
        wait_for_spans(&mut page, "1,7").await;
        page.type_into(SEARCH, "items?sku=5").await;
        wait_for_spans(&mut page, "1,5").await;
        Gallery::new().take(&mut page, "trace-filtered").await;
        page.click("[data-action='hide-others']").await;
        wait_for_spans(&mut page, "1,2").await;
        page.click("[data-action='hide-others']").await;
        wait_for_spans(&mut page, "1,5").await;
        page.click("[data-action='show-cause']").await;
        wait_for_spans(&mut page, "1,2").await;

        let complaints = page.take_console_errors().await;
        assert!(complaints.is_empty(), "{}", complaints.join("\n"));
    });
}

/// Double-clicks a point. `point` is a script that computes it from the `box` of an element.
async fn double_click(page: &mut Page, selector: &str, point: &str) {
    let place = format!(
        "(box => {point})(document.querySelector({}).getBoundingClientRect())",
        json!(selector)
    );
    let [x, y]: [f64; 2] = serde_json::from_value(page.evaluate(&place).await).unwrap();

    for count in [1, 2] {
        for kind in ["mousePressed", "mouseReleased"] {
            let event = json!({ "type": kind, "x": x, "y": y, "button": "left", "clickCount": count });
            page.command("Input.dispatchMouseEvent", event).await;
        }
        // An element that is replaced during a click does not get that click.
        page.wait_for("[data-details]").await;
        page.wait_until_idle().await;
    }
}

#[test]
#[ignore = "needs browser"]
fn double_click_zooms_although_the_details_open_under_the_pointer() {
    let home = home_with(&imported_trace());
    run_scenario(async {
        let mut chromium = Chromium::start(screenshots_dir()).await;
        let mut page = open(&mut chromium, &format!("{}/traces/{TRACE}", home.url())).await;
        wait_for_spans(&mut page, "1,2").await;

        let end_of_row = "[innerWidth * 0.9, box.top + box.height / 2]";
        double_click(&mut page, "[data-span='0000000000000002']", end_of_row).await;

        // The call lasts from 10 to 80 ms, and gets a margin of a twentieth.
        let is_zoomed = "location.search.includes('zoom=6499999-83500001')";
        page.wait_until("the range of the call", is_zoomed).await;

        let mut page = open(
            &mut chromium,
            &format!("{}/traces/{TRACE}?view=flame", home.url()),
        )
        .await;
        // The graph gets the height of its three levels when its bars arrive.
        let has_bars = "document.querySelector('.flame-canvas')?.clientHeight === 104";
        page.wait_until("the flame graph", has_bars).await;
        page.wait_until_idle().await;

        let end_of_bar = "[box.left + box.width * 0.75, box.top + 62]";
        double_click(&mut page, ".flame-canvas", end_of_bar).await;
        let fills_the_width = "location.search.includes('zoom=10000000-80000000')";
        page.wait_until("the call without a margin", fills_the_width)
            .await;
    });
}

#[test]
#[ignore = "needs browser"]
fn ten_services_of_a_trace_have_ten_colours() {
    let zero = Clock::system().unix_ns() - 10_000_000_000;
    let service = |id: u64| {
        let span = json!({
            "traceId": TRACE, "spanId": format!("{id:016x}"), "name": "work", "kind": 2,
            "parentSpanId": if id == 1 { String::new() } else { format!("{:016x}", id - 1) },
            "startTimeUnixNano": (zero + id).to_string(), "endTimeUnixNano": (zero + 100 - id).to_string(),
        });
        resource_spans(&format!("service-{id}"), &[span])
    };
    let home = home_with(&json!({ "resourceSpans": Vec::from_iter((1..=10).map(service)) }));
    run_scenario(async {
        let mut chromium = Chromium::start(screenshots_dir()).await;

        for (path, row) in [("", "tr[data-trace]"), (&*format!("/{TRACE}"), ".wf-row")] {
            let mut page = open(&mut chromium, &format!("{}/traces{path}", home.url())).await;
            let dots = format!("document.querySelectorAll('{row} .dot')");
            let colours =
                format!("new Set(Array.from({dots}, dot => getComputedStyle(dot).backgroundColor))");
            page.wait_until("ten colours", &format!("{colours}.size === 10"))
                .await;
        }
    });
}
