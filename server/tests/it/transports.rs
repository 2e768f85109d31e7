//! Changes of the transport while calls run. No call fails, and spans contain the transport that was used.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use cleave_protocol::Transport;
use cleave_protocol::api::edges::Edge;
use cleave_protocol::api::traces::{TraceDetail, TraceSummary};
use http::Method;
use serde_json::{Value, json};

use crate::support::{Home, Req, cleave, wait_for};

const HANDLERS: [&str; 4] = ["cart", "catalog", "currency", "recommendation"];
const RULES: &str = "[traces]\nsampling = \"all\"\n";
const CALLERS: usize = 3;
const PAUSE: Duration = Duration::from_millis(4);

/// Returns placements with transport settings, and the expected transport of the call from `recommendation` to
/// `catalog`.
fn transport_placements() -> Vec<(Value, Transport)> {
    let edge = "recommendation -> shop:catalog/catalog";
    vec![
        (json!({"mode": "together"}), Transport::Direct),
        (
            json!({"mode": "together", "transport": "codec"}),
            Transport::Codec,
        ),
        (json!({"mode": "apart", "transport": "uds"}), Transport::Uds),
        (json!({"mode": "apart", "transport": "tcp"}), Transport::Tcp),
        (json!({"mode": "apart", "transport": "fastest"}), Transport::Uds),
        (json!({"mode": "apart"}), Transport::Quic),
        (
            json!({"mode": "apart", "transport": "uds", "delay": "1ms"}),
            Transport::Uds,
        ),
        (
            json!({"mode": "apart", "transport": "tcp", "delay": "1ms", "jitter": "500us", "loss": "1%"}),
            Transport::Tcp,
        ),
        (
            json!({"mode": "apart", "delay": "1ms", "loss": "1%", "bandwidth": "100Mbit/s"}),
            Transport::Quic,
        ),
        (
            json!({"mode": "apart", "edges": {edge: {"transport": "uds"}}}),
            Transport::Uds,
        ),
        (
            json!({"mode": "apart", "edges": {edge: {"transport": "tcp", "delay": "1ms"}}}),
            Transport::Tcp,
        ),
        (json!({"mode": "apart", "edges": {}}), Transport::Quic),
        (
            json!({"mode": "together", "edges": {edge: {"transport": "codec"}}}),
            Transport::Codec,
        ),
        (json!({"mode": "together", "edges": {}}), Transport::Direct),
    ]
}

#[derive(Default)]
struct Tally {
    calls: AtomicU64,
    failed: Mutex<Vec<String>>,
    is_over: AtomicBool,
}

fn call(home: &Home, interface: &str, function: &str, args: Value) -> Result<(), String> {
    let path = format!("/api/v1/call/{interface}/{function}");
    let request = Req::new(Method::POST, &path).json(&json!({"args": args, "timeout_ms": 10_000}));
    let response = home.api.try_send(request).map_err(|error| error.to_string())?;
    if !response.status.is_success() {
        return Err(format!("{interface}.{function}: {}", response.text()));
    }
    let value: Value = response.expect();
    match value["result"].get("ok") {
        Some(_) => Ok(()),
        None => Err(value.to_string()),
    }
}

/// Calls until the test is over: a call that makes another one, and one that changes state.
fn run_caller(home: &Home, tally: &Tally, caller: usize) {
    let user = format!("climber-{caller}");
    while !tally.is_over.load(Ordering::Relaxed) {
        let ids = json!([["storm-kettle"]]);
        let item = json!({"product-id": "storm-kettle", "quantity": 1});
        let outcomes = [
            call(
                home,
                "shop:recommendation/recommendation",
                "list-recommendations",
                ids,
            ),
            call(home, "shop:cart/cart", "add-item", json!([user, item])),
            call(home, "shop:cart/cart", "empty-cart", json!([user])),
        ];
        for outcome in outcomes {
            tally.calls.fetch_add(1, Ordering::Relaxed);
            if let Err(failure) = outcome {
                tally.failed.lock().push(failure);
            }
        }
        std::thread::sleep(PAUSE);
    }
}

fn edge(home: &Home) -> Option<Edge> {
    let mut edges = home.api.list::<Edge>("/api/v1/edges").into_iter();
    edges.find(|edge| edge.caller.as_str() == "recommendation" && edge.callee.as_str() == "catalog")
}

/// Waits until calls of the edge use a transport and a trace shows it.
fn wait_transport(home: &Home, wanted: Transport) {
    wait_for("the edge to go by its transport", || match edge(home) {
        Some(edge) if edge.transport == wanted => Ok(()),
        other => Err(format!("{wanted:?}: {other:?}")),
    });
    wait_for("a span with the transport", || {
        let traces: Vec<TraceSummary> = home.api.list("/api/v1/traces?handler=recommendation&limit=5");
        let mut seen = BTreeSet::new();
        for trace in traces {
            let detail: TraceDetail = home.api.get(&format!("/api/v1/traces/{}", trace.trace_id));
            let spans = detail.spans.iter().map(|row| &row.span);
            let calls = spans.filter(|span| span.handler.as_str() == "recommendation");
            seen.extend(calls.filter_map(|span| span.transport));
        }
        if seen.contains(&wanted) {
            Ok(())
        } else {
            Err(format!("{wanted:?}: {seen:?}"))
        }
    });
}

#[test]
fn changing_transport_under_load_fails_no_call() {
    let home = Home::with(&HANDLERS).rules(RULES).start();
    let tally = Tally::default();
    std::thread::scope(|scope| {
        for caller in 0..CALLERS {
            let home = &home;
            let tally = &tally;
            scope.spawn(move || run_caller(home, tally, caller));
        }
        // The callers must stop even if this code panics.
        let climbed = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            for (placement, transport) in transport_placements() {
                home.place(&placement);
                wait_transport(&home, transport);
            }
        }));
        tally.is_over.store(true, Ordering::Relaxed);
        climbed.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    });
    let failed = tally.failed.into_inner();
    let calls = tally.calls.into_inner();
    assert!(
        failed.is_empty(),
        "of {calls} calls {}: {:?}",
        failed.len(),
        failed.first()
    );
}

#[test]
fn sets_and_shows_the_transport_by_command() {
    let home = Home::with(&["catalog", "currency", "recommendation"])
        .rules(RULES)
        .start();
    let at = |arguments: &[&str]| cleave(&[arguments, &["--server", &home.url()]].concat());
    let placed = at(&["place", "apart", "--transport", "uds", "--delay", "1ms"]).ok();
    assert!(
        placed.stdout.contains("(apart+uds+1ms) is active"),
        "{}",
        placed.stdout
    );
    let ids = json!([["storm-kettle"]]);
    call(
        &home,
        "shop:recommendation/recommendation",
        "list-recommendations",
        ids.clone(),
    )
    .expect("an answer");
    wait_transport(&home, Transport::Uds);
    let edges = at(&["ls", "edges"]).ok();
    assert!(edges.stdout.contains("uds+1ms"), "{}", edges.stdout);
    let placed = at(&["place", "together+tcp"]).ok();
    assert!(
        placed
            .stdout
            .contains("note: `tcp` has no effect: no call between handlers leaves its node"),
        "{}",
        placed.stdout
    );
    call(
        &home,
        "shop:recommendation/recommendation",
        "list-recommendations",
        ids,
    )
    .expect("an answer");
    wait_transport(&home, Transport::Direct);
    let edges = at(&["ls", "edges"]).ok();
    assert!(
        edges.stdout.contains("direct (tcp has no effect here)"),
        "{}",
        edges.stdout
    );
    let placed = at(&["place", "--transport", "codec", "--json"]).ok().json();
    assert_eq!(
        placed["actual"],
        json!({"mode": "together", "transport": "codec"})
    );
    let refused = home
        .api
        .send(Req::new(Method::PUT, "/api/v1/placement").json(&json!({"mode": "apart", "delay": "2 hours"})));
    assert_eq!(refused.status.as_u16(), 400, "{}", refused.text());
    assert!(refused.text().contains("not a delay"), "{}", refused.text());
    let edge = json!({"mode": "apart", "edges": {"catalogue -> shop:ad/ad": {"transport": "tcp"}}});
    let refused = home
        .api
        .send(Req::new(Method::PUT, "/api/v1/placement").json(&edge));
    assert!(
        refused.text().contains("did you mean `catalog`?"),
        "{}",
        refused.text()
    );
}
