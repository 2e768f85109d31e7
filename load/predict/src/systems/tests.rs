//! Tests of predictions from generated traces whose truth is known.

use cleave_protocol::api::predictions::TraceGapKind;
use cleave_protocol::span::Value;
use cleave_protocol::{HandlerName, NodeName, Span, SpanId, SpanStatus, TraceId};

use super::*;
use crate::document::describe;

mod recorded;
mod shapes;
mod sums;
mod verdicts;

/// `web` calls `search`, which calls `geo` and `rate` at once, and then `profile`. The overheads are 1,000, 300, 500 and
/// 700 µs. The clock of `search` is far ahead.
const HOTEL: &[&str] = &[
    "1 0 server web 1 10001",
    "2 1 client web 101 6001",
    "3 2 server search 9000001 5001",
    "4 3 client search 9000101 4001",
    "5 4 server geo 5 3701",
    "6 3 client search 9000102 3901",
    "7 6 server rate 7 3401",
    "8 1 client web 7001 2001",
    "9 8 server profile 9 1301",
];

/// `orders` calls `billing` twice, and `billing` calls it back once. Nobody waits for `mail`.
const MONOLITH: &[&str] = &[
    "1 0 server shop 1 5001",
    "2 1 internal shop 101 4001 module.identifier=orders code.namespace=com.acme.orders.Orders team=a",
    "3 2 client shop 201 101 db.system=postgresql db.statement=UPDATE~invoices~SET~n=1",
    "4 2 internal shop 501 1001 module.identifier=billing code.function.name=com.acme.billing.web.Api.pay team=b",
    "5 4 internal shop 601 501",
    "6 5 client shop 701 101 db.system=postgresql db.statement=SELECT~n~FROM~invoices",
    "7 2 internal shop 2001 1001 module.identifier=billing code.namespace=com.acme.billing.data.Store team=b",
    "8 7 internal shop 2101 101 module.identifier=orders code.namespace=com.acme.orders.Orders team=a",
    "9 2 internal shop 4001 9001 module.identifier=mail",
];

/// Repeats the trace with the spans `ID PARENT KIND SERVICE START DURATION KEY=VALUE…`. Times are in µs, the parent of a
/// root is 0, `~` is a space, and the key `name` has the name.
pub(super) fn traces(ids: std::ops::Range<u128>, lines: &[&str]) -> Vec<Span> {
    let read = |line: &&str| {
        let words = Vec::from_iter(line.split(' '));
        let number = |at: usize| words[at].parse::<u64>().unwrap();
        let pairs = words[6..].iter().map(|pair| pair.split_once('=').unwrap());
        let name = pairs
            .clone()
            .find(|(key, _)| *key == "name")
            .map_or("work", |(_, name)| name);
        let pairs = pairs.chain([("service.name", words[3])]);
        Span {
            trace_id: TraceId(1),
            span_id: SpanId(number(0)),
            parent_id: (number(1) > 0).then(|| SpanId(number(1))),
            kind: serde_json::from_value(words[2].into()).unwrap(),
            handler: HandlerName::ingress(),
            node: NodeName::home(),
            name: name.replace('~', " ").into(),
            start_unix_ns: number(4) * 1_000,
            duration_ns: number(5) * 1_000,
            status: SpanStatus::Ok,
            peer: None,
            transport: None,
            cold: None,
            stages: None,
            link: None,
            attributes: pairs
                .map(|(key, value)| (key.to_owned().into(), Value::Text(value.replace('~', " ").into())))
                .collect(),
            logs: Vec::new(),
        }
    };
    let spans = Vec::from_iter(lines.iter().map(read));
    let trace = |id| {
        spans.iter().map(move |span| Span {
            trace_id: TraceId(id + 1),
            start_unix_ns: span.start_unix_ns + id as u64 * 1_000_000_000,
            ..span.clone()
        })
    };
    ids.flat_map(trace).collect()
}

fn predict(spans: &[Span], request: &str) -> Result<Prediction, InvalidInput> {
    let mut set = SpanSet::new(&serde_json::from_str(request).unwrap())?;
    set.add(spans);
    set.predict()
}

/// Returns the predicted change of the median in µs, from 30 equal traces.
fn change(lines: &[&str], request: &str) -> Option<i64> {
    let total = predict(&traces(0..30, lines), request).unwrap().total;
    Some((total.predicted_ns?.p50 as i64 - total.current_ns?.p50 as i64) / 1_000)
}

#[test]
fn merge_saves_the_overheads_on_the_critical_path() {
    for (groups, expected) in [
        (r#"[["web", "search"]]"#, -1_000),
        // The call of `rate` ends 99 µs earlier than that of `geo`, and then is the longer one.
        (r#"[["search", "geo"]]"#, -99),
        (r#"[["search", "rate"]]"#, 0),
        (r#"[["search", "geo"], ["web", "profile"]]"#, -799),
        (r#"[["search", "geo"], ["rate", "search"]]"#, -300),
        (r#"[["web", "search", "geo", "rate", "profile"]]"#, -2_000),
        (r#"[["geo", "profile"]]"#, 0),
    ] {
        assert_eq!(
            change(HOTEL, &format!(r#"{{"merge": {groups}}}"#)),
            Some(expected),
            "{groups}"
        );
    }
    let error = predict(&traces(0..1, HOTEL), r#"{"merge": [["web", "serch"]]}"#).unwrap_err();
    assert!(error.reason.contains("did you mean `search`?"), "{error}");
}

#[test]
fn split_adds_a_call_for_each_awaited_crossing() {
    for (names, by, expected) in [
        (r#""billing""#, "null", 300),
        (r#""orders""#, r#""module""#, 400),
        (r#""orders", "billing""#, "null", 400),
        (r#""mail""#, "null", 0),
        (r#""billing""#, r#""namespace""#, 300),
        (r#""com.acme.billing.web.Api""#, "null", 100),
        (r#""b""#, r#""team""#, 300),
    ] {
        let request = format!(r#"{{"split": [{names}], "by": {by}, "call_cost_ns": 100000}}"#);
        assert_eq!(change(MONOLITH, &request), Some(expected), "{request}");
    }
    let unknown = predict(&traces(0..30, MONOLITH), r#"{"split": ["billing"]}"#).unwrap();
    assert!(unknown.total.predicted_ns.is_none() && unknown.no_number.unwrap().contains("--call-cost"));
    let error = predict(&traces(0..1, MONOLITH), r#"{"split": ["b"]}"#).unwrap_err();
    assert!(error.reason.contains("`--by team` in shop (a, b)"), "{error}");
}

#[test]
fn new_calls_cost_what_remote_calls_cost() {
    let remote = ["10 1 client shop 4201 751", "11 10 server bank 1 501"];
    assert_eq!(
        change(&[MONOLITH, &remote].concat(), r#"{"split": ["billing"]}"#),
        Some(750)
    );
    // The call within the process already costs 10 µs. The other one is remote, and stays.
    let services = [
        "1 0 server web 1 5001 resource.service.instance.id=1",
        "2 1 client web 101 511 resource.service.instance.id=1",
        "3 2 server cart 106 501 resource.service.instance.id=1",
        "4 3 client cart 201 301 resource.service.instance.id=1",
        "5 4 server ad 1 101 resource.service.instance.id=2",
    ];
    assert_eq!(change(&services, r#"{"split": ["cart"]}"#), Some(190));
}

#[test]
fn serial_calls_stay_serial_if_starts_are_rounded_or_wrappers_end_early() {
    let servers = ["4 2 server b 1 101", "5 3 server b 1 101"];
    let rounded = [
        "1 0 server a 5000 3001",
        "2 1 client a 5000 1401",
        "3 1 client a 6000 1501",
    ];
    let wrapped = [
        "1 0 server a 1 3001",
        "2 1 client a 2 1401",
        "6 1 internal a 1450 11",
        "3 6 client a 1455 1501",
    ];
    for lines in [&rounded[..], &wrapped] {
        assert_eq!(
            change(&[lines, &servers].concat(), r#"{"merge": [["a", "b"]]}"#),
            Some(-2_700)
        );
    }
}

#[test]
fn ranking_names_the_best_boundaries_and_what_ties_them() {
    let ranked = |rows: &[cleave_protocol::api::predictions::RankedBoundary]| {
        Vec::from_iter(
            rows.iter()
                .map(|row| format!("{} {}", row.names.join("+"), row.mean_change_ns.unwrap() / 1_000)),
        )
    };
    let hotel = predict(&traces(0..30, HOTEL), "{}").unwrap();
    assert_eq!(
        ranked(&hotel.merges),
        [
            "search+web -1000",
            "profile+web -700",
            "geo+search -99",
            "rate+search 0"
        ]
    );
    assert!(
        hotel
            .headline
            .contains("search and web, and profile and web: the first saves 1.0 to")
            && hotel.total.predicted_ns.is_none(),
        "{hotel:?}"
    );

    let statements = (0..5)
        .map(|at| format!("2{at} 2 client shop 3{at}51 11 db.system=postgresql db.statement=SELECT~{at}"));
    let statements = Vec::from_iter(statements);
    let lines = Vec::from_iter(
        statements
            .iter()
            .map(String::as_str)
            .chain(MONOLITH.iter().copied()),
    );
    let shop = predict(&traces(0..30, &lines), r#"{"call_cost_ns": 100000}"#).unwrap();
    // First the candidate with most of the time, then the one with a table, then the group, and last the reader of that table.
    assert_eq!(
        ranked(&shop.splits),
        ["mail 0", "orders 400", "billing+orders 100", "billing 300"]
    );
    assert_eq!(shop.cycles, [["billing", "orders"]]);
    let found = &shop.loops[0];
    let table = &shop.shared_tables[0];
    assert_eq!(
        (
            found.caller.as_str(),
            found.operation.as_str(),
            found.repeats,
            found.count
        ),
        ("orders", "SELECT ?", 5.0, 30)
    );
    assert_eq!(
        [&table.table, &table.writers[0], &table.readers[0]],
        ["invoices", "orders", "billing"]
    );
    let packages = predict(
        &traces(0..30, MONOLITH),
        r#"{"by": "namespace", "call_cost_ns": 100000}"#,
    )
    .unwrap();
    assert!(
        ranked(&packages.splits).contains(&"com.acme.billing 300".to_owned()),
        "{packages:?}"
    );
}

#[test]
fn only_namespace_of_a_service_is_no_module_to_split_off() {
    let lines = [
        "1 0 server shop 1 5001",
        "2 1 internal shop 101 101 code.namespace=prices",
        "3 1 internal shop 301 2001 code.namespace=orders",
        "4 3 client shop 401 1001",
        "5 4 server bank 1 501",
        "6 5 internal bank 101 101 code.namespace=payment",
    ];
    let splits = predict(&traces(0..30, &lines), "{}").unwrap().splits;
    let mut names = Vec::from_iter(splits.into_iter().flat_map(|split| split.names));
    names.sort();
    assert_eq!(names, ["orders", "prices"]);
}

#[test]
fn medians_are_exact_and_a_p99_needs_enough_requests() {
    let slower = ["1 0 client a 1 2405", "2 1 server b 1 101"];
    let spans = |half| {
        [
            traces(0..half, &["1 0 client a 1 2404", "2 1 server b 1 101"]),
            traces(half..half * 2, &slower),
        ]
        .concat()
    };
    let request = r#"{"merge": [["a", "b"]]}"#;
    let [few, some, many] = [14, 49, 50].map(|half| predict(&spans(half), request).unwrap());
    assert!(
        few.total.predicted_ns.is_none() && few.headline.contains("28 usable requests"),
        "{few:?}"
    );
    let p99 = [&some, &many].map(|prediction| prediction.total.predicted_ns.unwrap().p99);
    assert_eq!(p99, [None, Some(101_000)]);
    let text = describe(&many).to_text();
    assert!(
        text.contains("2,303.5 µs") && text.contains("saves at least 2.3 ms"),
        "{text}"
    );
}

#[test]
fn report_names_what_is_lacking_and_gives_no_number() {
    for (lines, kind) in [
        (
            ["1 0 internal a 1 901", "2 1 internal b 1 501"],
            TraceGapKind::NoSpanKinds,
        ),
        (
            ["1 0 server a 1 901", "2 1 server b 1 501"],
            TraceGapKind::NoClientSpans,
        ),
        (
            ["1 0 server a 1 901", "2 1 client a 1 501 peer.service=b"],
            TraceGapKind::NoServerSpans,
        ),
        (
            ["1 0 client a 1 2000", "2 1 server b 1 2000"],
            TraceGapKind::CoarseClocks,
        ),
    ] {
        let prediction = predict(&traces(0..30, &lines), r#"{"merge": [["a", "b"]]}"#).unwrap();
        assert_eq!(
            (prediction.gaps[0].kind, prediction.usable_spans, prediction.spans),
            (kind, 30, 60)
        );
        assert!(
            prediction.total.predicted_ns.is_none() && prediction.no_number.is_some(),
            "{prediction:?}"
        );
        assert_eq!(
            (
                prediction.edges[0].calls_per_request,
                prediction.edges[0].overhead_ns
            ),
            (1.0, None)
        );
    }
}

#[test]
fn order_repetitions_and_broken_traces_do_not_change_the_answer() {
    let request = r#"{"merge": [["web", "search"]]}"#;
    let mut spans = traces(0..30, HOTEL);
    let clean = predict(&spans, request).unwrap();
    spans.sort_by_key(|span| std::cmp::Reverse(span.span_id));
    assert_eq!(predict(&spans, request).unwrap(), clean);

    spans.extend(traces(0..1, HOTEL));
    spans.extend(traces(30..32, &[&HOTEL[..1], &HOTEL[2..]].concat()));
    spans.extend(traces(
        32..33,
        &[
            "1 0 server web 1 9",
            "2 3 client web 1 18446744073709551",
            "3 2 server b 1 7",
        ],
    ));
    let broken = predict(&spans, request).unwrap();
    assert_eq!(broken.total, clean.total);
    let gaps = Vec::from_iter(broken.gaps.iter().map(|gap| (gap.kind, gap.spans)));
    assert_eq!(
        gaps,
        [
            (TraceGapKind::MissingParents, 19),
            (TraceGapKind::RepeatedSpans, 9)
        ]
    );
}

#[test]
fn full_set_keeps_whole_traces() {
    let mut spans = traces(0..200, HOTEL);
    spans.sort_by_key(|span| span.span_id);
    let mut set = SpanSet::new(&PredictionRequest::default()).unwrap();
    set.spans_max = 700;
    set.add(&spans);
    let prediction = set.predict().unwrap();
    assert!(
        (1..=700).contains(&prediction.spans) && prediction.gaps.is_empty(),
        "{prediction:?}"
    );
    assert_eq!(prediction.spans, prediction.traces * 9);
}
