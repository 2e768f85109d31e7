//! What the attributes of `cleave record` mean for a prediction. Each new call costs 1 ms.

use super::*;

const ROOT: &str = "1 0 server shop 1 5001 otel.scope.name=cleave.record";
const ORDERS: &str = "2 1 internal shop 101 4001 module=orders";

pub(super) fn recorded(ids: std::ops::Range<u128>, lines: &[&str]) -> Vec<Span> {
    let mut spans = traces(ids, lines);
    for (_, value) in spans.iter_mut().flat_map(|span| &mut span.attributes) {
        if let Value::Text(text) = value
            && let Ok(number) = text.parse()
        {
            *value = Value::Int(number);
        }
    }
    spans
}

pub(super) fn ask(spans: &[Span], mut request: serde_json::Value) -> Prediction {
    request["call_cost_ns"] = 1_000_000.into();
    let mut set = SpanSet::new(&serde_json::from_value(request).unwrap()).unwrap();
    set.add(spans);
    set.predict().unwrap()
}

fn rank(lines: &[&str]) -> Prediction {
    ask(&recorded(1..11, lines), serde_json::json!({}))
}

fn edges(prediction: &Prediction) -> Vec<String> {
    let edges = prediction.edges.iter();
    let texts = edges.map(|edge| format!("{} > {} {}", edge.caller, edge.callee, edge.calls_per_request));
    Vec::from_iter(BTreeSet::from_iter(texts))
}

fn added_ms(lines: &[&str], request: serde_json::Value) -> f64 {
    ask(&recorded(1..11, lines), request)
        .total
        .change_ns
        .unwrap()
        .middle() as f64
        / 1e6
}

#[test]
fn folded_calls_count_and_cost_like_single_ones() {
    // A later call of `prices` is the first to call `tax`.
    let lines = [
        ROOT,
        ORDERS,
        "3 2 internal shop 201 101 module=prices record.calls=20",
        "4 3 internal shop 901 11 module=tax record.calls=19",
    ];
    let ranking = rank(&lines);
    assert_eq!(
        edges(&ranking),
        ["orders > prices 20", "prices > tax 19", "shop > orders 1"]
    );
    let loops = Vec::from_iter(
        ranking
            .loops
            .iter()
            .map(|found| (found.callee.as_str(), found.repeats)),
    );
    assert_eq!(loops, [("prices", 20.0)]);

    assert_eq!(
        added_ms(&lines, serde_json::json!({"split": ["prices", "tax"]})),
        39.0
    );
    // It gets a copy of `tax`, which is a library.
    assert_eq!(added_ms(&lines, serde_json::json!({"split": ["prices"]})), 20.0);
    let batch = serde_json::json!({"split": ["prices", "tax"], "batch": ["orders->prices"]});
    assert_eq!(added_ms(&lines, batch), 20.0);
}

#[test]
fn functions_of_one_name_in_two_files_are_no_loop() {
    let ranking = rank(&[
        ROOT,
        ORDERS,
        "3 2 internal shop 201 101 module=prices record.calls=3 code.file.path=a.js",
        "4 2 internal shop 901 101 module=prices record.calls=3 code.file.path=b.js",
    ]);
    assert_eq!(ranking.loops, []);
}

#[test]
fn neither_middleware_nor_the_holder_of_a_closure_is_a_caller() {
    let ranking = rank(&[
        ROOT,
        "2 1 internal shop 11 4901 module=auth record.role=middleware",
        "3 2 internal shop 21 4801 module=log record.role=middleware",
        "4 3 internal shop 31 4701 record.role=framework",
        "5 4 internal shop 41 4601 module=orders record.role=view",
        "6 5 internal shop 51 4501 module=db",
        "7 6 internal shop 61 4401 module=orders record.role=closure",
        "8 7 internal shop 71 4301 module=tax",
    ]);
    assert_eq!(edges(&ranking), ["orders > db 1", "orders > tax 1",]);
}

#[test]
fn background_work_counts_but_adds_no_time() {
    let lines = [
        ROOT,
        ORDERS,
        "3 2 internal shop 201 101 module=tax",
        "4 2 internal shop 901 9001 module=mail record.background=true",
        "5 4 internal shop 1001 101 module=tax",
    ];
    let splits = rank(&lines).splits;
    let tax = splits.iter().find(|split| split.names == ["tax"]).unwrap();
    assert_eq!(tax.calls_per_request, 2.0);
    assert_eq!(added_ms(&lines, serde_json::json!({"split": ["tax"]})), 1.0);
}

#[test]
fn cold_requests_are_set_apart_unless_they_are_needed() {
    let cold_root = "1 0 server shop 1 900001 otel.scope.name=cleave.record record.cold=true";
    for (cold, warm, timed) in [(1, 8, 8), (1, 7, 8), (9, 0, 9), (9, 8, 8)] {
        let spans = [
            recorded(1..1 + cold, &[cold_root, ORDERS]),
            recorded(50..50 + warm, &[ROOT, ORDERS]),
        ];
        let ranking = ask(&spans.concat(), serde_json::json!({}));

        assert_eq!(ranking.total.count, timed);
        assert_eq!(u128::from(ranking.edges[0].calls), cold + warm);
    }
}

#[test]
fn slow_cold_request_that_stays_gets_a_warning() {
    let warnings = |duration_us: u64| {
        let login = format!(
            "1 0 server shop 1 {duration_us} name=login otel.scope.name=cleave.record record.cold=true"
        );
        let spans = [
            recorded(1..10, &[ROOT, ORDERS]),
            recorded(50..51, &[&login, ORDERS]),
        ];
        ask(&spans.concat(), serde_json::json!({})).warnings
    };

    // The nine other requests take 45 ms together.
    assert_eq!(
        warnings(15_001),
        ["1 cold request took 25 % of the time. Repeat rare requests."]
    );
    assert!(warnings(5_001).is_empty());
}

#[test]
fn operation_with_only_cold_requests_keeps_its_calls() {
    let job = [
        "1 0 consumer shop 1 901 name=job record.cold=true",
        "2 1 internal shop 101 101 module=tasks",
    ];
    let spans = [recorded(1..10, &[ROOT, ORDERS]), recorded(50..53, &job)].concat();

    let splits = ask(&spans, serde_json::json!({})).splits;
    let tasks = splits.iter().find(|split| split.names == ["tasks"]).unwrap();
    assert_eq!(tasks.calls_per_request, 0.25);
}

#[test]
fn module_with_an_unknown_connection_is_named_and_not_shared() {
    let mut lines = vec![
        ROOT,
        "2 1 internal shop 101 901 module=a",
        "3 2 internal shop 201 101 module=db",
        "4 1 internal shop 1101 901 module=b",
        "5 4 internal shop 1201 101 module=db",
        "6 1 internal shop 2101 901 module=c",
        "7 6 internal shop 2201 101 module=db",
    ];
    assert_eq!(rank(&lines).request.shared, ["db"]);

    lines
        .push("8 7 client shop 2211 1 server.address=store server.port=6379 record.unknown_protocol=ioredis");
    let ranking = rank(&lines);
    assert!(ranking.request.shared.is_empty());
    assert_eq!(ranking.usable_spans, ranking.spans);
    assert!(describe(&ranking).warnings[0].starts_with("db talks to store:6379 through ioredis,"));
}

#[test]
fn unknown_module_of_a_recording_lists_the_modules() {
    let error = predict(&recorded(1..11, &[ROOT, ORDERS]), r#"{"split": ["warehouse"]}"#).unwrap_err();
    assert!(error.reason.ends_with("its modules are orders"), "{error}");
}
