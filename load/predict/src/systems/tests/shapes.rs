//! Shapes of real systems whose traces mislead a plain replay. Each has a known truth.

use cleave_protocol::api::predictions::{ChangeRange, FindingKind};

use super::*;

const MERGE: &str = r#"{"merge": [["a", "b"]]}"#;

/// Returns 40 traces, each with the lines that a function gives for its number.
fn varied(lines: impl Fn(u64) -> Vec<String>) -> Vec<Span> {
    let trace = |id: u128| {
        traces(
            id..id + 1,
            &Vec::from_iter(lines(id as u64).iter().map(String::as_str)),
        )
    };
    (0..40).flat_map(trace).collect()
}

/// Returns the spans `id` and `id + 1` of a call from `a` below the span 1. Its overhead is 1,000 µs.
fn call(id: u64, callee: &str, start: u64, duration: u64) -> Vec<String> {
    vec![
        format!("{id} 1 client a {start} {duration} server.address={callee} name=GET~/{id}"),
        format!(
            "{} {id} server {callee} 7 {} name=GET~/{id}",
            id + 1,
            duration - 1_000
        ),
    ]
}

fn root(duration: u64) -> Vec<String> {
    vec![format!("1 0 server a 1 {duration}")]
}

/// Returns the change of the median by the transport alone, in µs.
fn gain(spans: &[Span], request: &str) -> i64 {
    let prediction = predict(spans, request).unwrap();
    let then = prediction
        .total
        .predicted_ns
        .unwrap_or_else(|| panic!("{}", prediction.headline));
    (prediction.total.current_ns.unwrap().p50 as i64 - then.p50 as i64) / 1_000
}

#[test]
fn concurrent_chains_do_not_wait_for_each_other() {
    // `c` often ends just before the second call of `b` begins, and sometimes after it.
    let spans = varied(|id| {
        [
            root(10_501),
            call(2, "b", 101, 5_001),
            call(4, "b", 5_201, 5_001),
            call(6, "c", 102, 4_601 + id * 25),
        ]
        .concat()
    });
    assert_eq!(gain(&spans, MERGE), 2_000);
}

#[test]
fn nobody_waits_for_a_call_that_sometimes_outlives_the_request() {
    let spans = varied(|id| {
        [
            root(5_301),
            call(2, "b", 101, 5_001),
            call(4, "c", 102, 4_501 + id * 30),
        ]
        .concat()
    });
    assert_eq!(gain(&spans, MERGE), 1_000);
}

#[test]
fn span_that_covers_a_call_waits_for_it_and_real_work_is_named() {
    let beside = |duration: fn(u64) -> u64| {
        varied(|id| {
            [
                root(5_301),
                call(2, "b", 101, 5_001),
                vec![format!("9 1 internal a 51 {} name=filter", duration(id))],
            ]
            .concat()
        })
    };
    assert_eq!(gain(&beside(|_| 5_001), MERGE), 1_000);
    let work = beside(|_| 4_701);
    assert_eq!(gain(&work, MERGE), 350);
    let finding = &predict(&work, "{}").unwrap().findings[0];
    assert!(
        finding.kind == FindingKind::HiddenGain
            && finding.text.contains("`filter` of a")
            && finding.text.contains("650 µs"),
        "{finding:?}"
    );
    assert!(finding.example.is_some());
}

#[test]
fn waiting_stays_and_gets_its_own_advice() {
    let spans = varied(|id| {
        let wait = if id % 4 == 0 { 0 } else { 20_000 };
        let busy = vec![
            format!("2 1 client a 101 {}", 1_501 + wait),
            "3 2 server busy 7 1001".to_owned(),
        ];
        [root(6_001 + wait), busy, call(4, "b", 2_001 + wait, 3_001)].concat()
    });
    let ranking = predict(&spans, "{}").unwrap();
    assert_eq!(
        Vec::from_iter(ranking.merges.iter().map(|merge| merge.mean_change_ns)),
        [Some(-1_000_000), Some(-500_000)]
    );
    assert!(
        ranking.findings[0]
            .text
            .contains("a and busy: 30 of 40 lose 20.00 ms"),
        "{:?}",
        ranking.findings
    );
}

#[test]
fn sampling_error_does_not_let_a_merge_save_more_than_a_request_takes() {
    // A request is only transport, besides 101 µs of work in the database of `b`.
    let spans = varied(|number| {
        let duration = 1_001 + number * 70;
        vec![
            format!("1 0 server a 1 {duration}"),
            format!("2 1 client a 1 {duration}"),
            "3 2 server b 501 101".to_owned(),
            "4 3 client b 501 101 db.system=sqlite".to_owned(),
        ]
    });
    let total = predict(&spans, MERGE).unwrap().total;
    let left = total.current_ns.unwrap().p50 as i64 + total.change_ns.unwrap().low;
    assert!((0..=101_000).contains(&left), "{left}");
}

/// Returns the most that a merge saves a cart and an order, in µs. The call of a cart has 1,000 µs of transport, and
/// 1,300 µs in the framework of `b`.
fn most_saved(order: &[&str]) -> [i64; 2] {
    let cart = [
        "1 0 server a 1 2301 name=GET~/cart",
        "2 1 client a 1 2301 name=GET~/price",
        "3 2 server b 501 1301 name=GET~/price",
    ];
    // An order first works, so that its own duration does not limit the range.
    let order = [order, &["9 1 internal a 1 5000 name=validate"]].concat();
    let check = ["1 0 server b 1 1001 name=GET~/healthz"];
    let spans = [
        traces(0..80, &cart),
        traces(80..120, &order),
        traces(120..130, &check),
    ]
    .concat();
    let operations = predict(&spans, MERGE).unwrap().operations;
    ["GET /cart", "POST /order"].map(|name| {
        let operation = operations.iter().find(|operation| operation.name == name);
        -operation.unwrap().change_ns.unwrap().low / 1_000
    })
}

#[test]
fn range_holds_a_call_that_is_slower_in_all_its_parts() {
    // The call is 1.3 times as slow.
    let [cart, order] = most_saved(&[
        "1 0 server a 1 7991 name=POST~/order",
        "2 1 client a 5001 2991 name=GET~/price",
        "3 2 server b 5651 1691 name=GET~/price",
    ]);
    assert!((2_300..2_400).contains(&cart), "{cart}");
    assert!((2_990..3_130).contains(&order), "{order}");
}

#[test]
fn slow_network_adds_little_to_the_frameworks() {
    // Only the transport is three times as slow, so a merge saves 4,300 µs.
    let [_, order] = most_saved(&[
        "1 0 server a 1 9301 name=POST~/order",
        "2 1 client a 5001 4301 name=GET~/price",
        "3 2 server b 6501 1301 name=GET~/price",
    ]);
    assert!((4_300..5_100).contains(&order), "{order}");
}

#[test]
fn range_holds_the_encoding_and_decoding_of_a_large_answer() {
    // `b` encodes for 700 µs and `a` decodes for 800 µs, so a merge saves 3,800 µs.
    let [_, order] = most_saved(&[
        "1 0 server a 1 8801 name=POST~/order",
        "2 1 client a 5001 3001 name=GET~/price",
        "3 2 server b 5501 2001 name=GET~/price",
    ]);
    assert!((3_800..3_900).contains(&order), "{order}");
}

#[test]
fn injected_delay_is_not_work() {
    let mut spans = varied(|_| {
        root(9_001)
            .into_iter()
            .chain(call(2, "b", 1_001, 3_001))
            .collect()
    });
    let healthy = predict(&spans, MERGE).unwrap();

    spans.extend(traces(100..110, &["1 0 server b 1 2000001 cleave.fault=delay"]));
    let found = predict(&spans, MERGE).unwrap();
    assert_eq!(found.total, healthy.total);
    let note = "Left out: 10 traces with an injected fault.".to_owned();
    assert!(found.notes.contains(&note), "{:?}", found.notes);
}

#[test]
fn health_checks_show_a_part_of_the_frameworks() {
    // A health check of `b` takes 300 µs, and `a` needs 200 µs between two calls.
    let looped = |id: u64, start| {
        call(id, "b", start, 3_001)
            .into_iter()
            .map(move |line| line.replace(&format!("/{id}"), "/price"))
    };
    let mut spans = varied(|_| {
        root(9_001)
            .into_iter()
            .chain(looped(2, 1_001))
            .chain(looped(4, 4_202))
            .collect()
    });
    let alone = predict(&spans, MERGE).unwrap();
    spans.extend(traces(100..110, &["1 0 server b 1 300 name=GET~/healthz"]));
    let checked = predict(&spans, MERGE).unwrap();
    assert_eq!(checked.total.count, 40);
    assert!(
        checked.notes[0].contains("10 traces of health checks"),
        "{:?}",
        checked.notes
    );
    let range = checked.total.change_ns.unwrap();
    // Both calls lose 1,000 µs of transport and about 500 µs of frameworks.
    assert!(range.high == -2_600_000 && range.low <= -3_000_000, "{range:?}");
    assert_eq!(alone.total.change_ns.unwrap().high, -2_000_000);
    // A monitor that collects metrics for 30 ms says nothing about the framework.
    let scraped = [
        &spans[..spans.len() - 10],
        &traces(100..110, &["1 0 server b 1 30001 name=GET~/metrics"]),
    ]
    .concat();
    assert_eq!(
        predict(&scraped, MERGE).unwrap().total.change_ns,
        alone.total.change_ns
    );
    // One call of the two remains.
    assert_eq!(gain(&spans, r#"{"batch": ["a -> b"]}"#) * 2_000, -range.high);
    assert!(
        predict(&spans, r#"{"batch": ["b->a"]}"#)
            .unwrap_err()
            .reason
            .contains("they have a → b")
    );
}

#[test]
fn sampling_error_covers_the_truth_and_shrinks_with_more_requests() {
    let range = |ids: std::ops::Range<u128>| {
        let trace = |id: u128| {
            let duration = 2_001 + cleave_load_model::schedule::splitmix64(1, id as u64) % 1_000;
            traces(
                id..id + 1,
                &[
                    &format!("1 0 client a 1 {duration}"),
                    "2 1 server b 1 1001",
                    "3 2 client b 1 1001 db.system=sqlite",
                ],
            )
        };
        predict(&Vec::from_iter(ids.flat_map(trace)), MERGE)
            .unwrap()
            .total
            .change_ns
            .unwrap()
    };
    let samples = Vec::from_iter((0..100).map(|sample| range(sample * 40..(sample + 1) * 40)));
    let covering = samples
        .iter()
        .filter(|range| (range.low..=range.high).contains(&-1_500_000))
        .count();
    assert!((85..100).contains(&covering), "{covering}");
    let width = |ChangeRange { low, high }| high - low;
    assert!(width(range(0..4_000)) * 500 < samples.into_iter().map(width).sum());
}

#[test]
fn proxies_browsers_and_databases_are_no_candidates() {
    let lines = [
        "9 0 client web 1 90001 resource.telemetry.sdk.language=webjs",
        "1 9 server a 1 9001",
        "2 1 client a 101 5001",
        "3 2 server edge 1 4501",
        "4 3 client edge 101 4001 component=proxy",
        "5 4 server b 1 3001",
        "6 5 client mysql 101 1001",
    ];
    let ranking = predict(&traces(0..30, &lines), r#"{"proxies": ["edge"]}"#).unwrap();
    let [merge] = &ranking.merges[..] else {
        panic!("{:?}", ranking.merges)
    };
    assert_eq!(
        (merge.names.join("+"), merge.mean_change_ns, ranking.mean_ns),
        ("a+b".to_owned(), Some(-2_000_000), Some(9_001_000))
    );
    assert!(
        ["(web)", "services: edge", "databases: mysql"]
            .iter()
            .all(|part| ranking.notes.concat().contains(part)),
        "{:?}",
        ranking.notes
    );
}

#[test]
fn requests_wait_for_replies_over_queues_and_for_streamed_answers() {
    let inner = ["4 3 client b 101 3001", "5 4 server c 1 2001"];
    let queued = [
        "2 1 producer a 101 51",
        "3 2 consumer b 1 4001",
        "6 3 producer b 3501 51",
        "7 6 consumer a 5001 51",
    ];
    let streamed = ["2 1 client a 101 501", "3 2 server b 1 4001"];
    for lines in [&queued[..], &streamed] {
        let lines = [&["1 0 server a 1 6001"], lines, &inner].concat();
        assert_eq!(
            change(&lines, r#"{"merge": [["b", "c"]]}"#),
            Some(-1_000),
            "{lines:?}"
        );
    }
}

#[test]
fn calls_count_if_their_callee_keeps_few_spans() {
    let lines = [
        root(9_001),
        call(2, "b", 101, 5_001),
        vec![
            "4 3 client b 101 2001".to_owned(),
            "5 4 server c 1 1001".to_owned(),
        ],
    ]
    .concat();
    let lines = Vec::from_iter(lines.iter().map(String::as_str));
    let spans = [traces(0..30, &lines), traces(30..300, &lines[..2])].concat();
    assert_eq!(gain(&spans, MERGE), 1_000);
    assert_eq!(predict(&spans, MERGE).unwrap().total.p99_change_ns, None);
    let behind = r#"{"merge": [["b", "c"]]}"#;
    assert_eq!(gain(&spans, behind), 1_000);
    let too_few = predict(&spans[26 * lines.len()..], behind).unwrap();
    assert!(
        too_few
            .no_number
            .is_some_and(|reason| reason.contains("lack the spans of b")),
        "{}",
        too_few.headline
    );
}

#[test]
fn modules_can_share_a_service_and_code() {
    let lines = [
        "1 0 server shop 1 9001",
        "2 1 internal shop 101 5001 module=billing",
        "3 2 internal shop 201 1001 module=tax",
        "4 2 internal shop 2001 101 module=text",
        "5 1 internal shop 6001 101 module=text",
    ];
    for (request, calls) in [
        (r#""split": ["billing", "tax"]"#, 3),
        (r#""split": ["billing", "tax"], "merge": [["billing", "tax"]]"#, 2),
        (
            r#""split": ["billing", "tax"], "merge": [["billing", "tax"]], "shared": ["text"]"#,
            1,
        ),
    ] {
        assert_eq!(
            change(&lines, &format!(r#"{{{request}, "call_cost_ns": 100000}}"#)),
            Some(calls * 100),
            "{request}"
        );
    }
    let by_all = [&lines[..], &["6 3 internal shop 301 101 module=text"]].concat();
    assert_eq!(
        predict(&traces(0..30, &by_all), "{}").unwrap().request.shared,
        ["text"]
    );
}

#[test]
fn recording_prices_calls_by_size_and_names_its_obstacles() {
    let write = |id, parent, table| {
        format!(
            "{id} {parent} client shop {id}01 11 db.system=sqlite db.statement=DELETE~FROM~{table} record.transaction=1"
        )
    };
    let lines = [
        "1 0 server shop 1 9001 resource.record.call_costs=100:1000000:2000000,1100:2000000:4000000".to_owned(),
        "2 1 internal shop 101 5001 module=orders name=place code.file.path=orders.py code.line.number=7".to_owned(),
        "3 2 internal shop 201 1001 module=stock name=take code.file.path=stock.py record.result_bytes=600 record.not_data=result~(QuerySet)".to_owned(),
        write(4, 3, "items"),
        write(20, 2, "items"),
    ];
    let mut spans = traces(0..8, &Vec::from_iter(lines.iter().map(String::as_str)));
    for (_, value) in spans.iter_mut().flat_map(|span| &mut span.attributes) {
        *value = value
            .to_string()
            .parse()
            .map_or_else(|_| value.clone(), Value::Int);
    }
    let split = predict(&spans, r#"{"split": ["stock"]}"#).unwrap();
    assert_eq!(
        split.total.change_ns,
        Some(ChangeRange {
            low: 1_500_000,
            high: 4_000_000
        })
    );
    assert_eq!(
        Vec::from_iter(split.findings.iter().map(|finding| finding.text.as_str())),
        [
            "The table `items` of sqlite is written by orders, stock, as in place (orders.py:7) and take (stock.py).",
            "One transaction writes data of orders in place (orders.py:7) and stock in take (stock.py).",
            "orders calls stock in take (stock.py) with what is not serializable: result (QuerySet).",
        ]
    );
}

#[test]
fn routes_namespaces_and_filters_keep_requests_apart() {
    let spans = varied(|id| {
        let route = ["cart", "search", "quote", "profile"][id as usize % 4];
        vec![
            format!(
                "1 0 server api 1 9001 name=GET~/api/{route} http.route=/api/{route} resource.service.namespace=shop tier={}",
                id % 2
            ),
            "2 1 client api 101 2001 resource.service.namespace=shop".to_owned(),
            "3 2 server api 1 1001 resource.service.namespace=bank".to_owned(),
        ]
    });
    let all = predict(&spans, "{}").unwrap();
    assert_eq!(
        (all.operations.len(), all.merges[0].names.join("+")),
        (4, "bank/api+shop/api".to_owned())
    );
    for (filter, count) in [
        (r#""operation=GET /api/*r*""#, 30),
        (r#""tier!=1", "operation!=*cart""#, 10),
        (r#""service.namespace=none""#, 0),
    ] {
        assert_eq!(
            predict(&spans, &format!(r#"{{"filter": [{filter}]}}"#))
                .unwrap()
                .total
                .count,
            count,
            "{filter}"
        );
    }
}

#[test]
fn loops_are_found_below_wrappers_and_tables_on_their_servers() {
    let query = |id: u64, parent, server: &str, text: &str| {
        format!(
            "{id} {parent} client a {id}1 5 db.system=postgresql server.address={server} db.statement={}",
            text.replace(' ', "~")
        )
    };
    let spans = varied(|_| {
        let mut lines = [
            root(9_001),
            vec!["2 1 internal a 3001 2001 module=billing".to_owned()],
        ]
        .concat();
        for id in 10..15 {
            lines.extend([
                format!("{id} 1 internal a {id}00 90"),
                query(id * 10, id, "one", "SELECT * FROM outbox o, users u"),
            ]);
        }
        lines.push(query(310, 2, "two", "DELETE FROM outbox"));
        let columns = "u.column, ".repeat(40);
        lines.push(query(330, 2, "one", &format!("SELECT {columns}1 FROM bills")));
        lines.push(query(800, 1, "one", &format!("SELECT {columns}1 FROM carts")));
        lines.push(query(
            320,
            2,
            "one",
            "WITH outbox AS (SELECT 1) UPDATE users SET n = 1 FROM outbox",
        ));
        lines
    });
    let found = predict(&spans, "{}").unwrap();
    assert_eq!(
        Vec::from_iter(found.loops.iter().map(|found| found.repeats)),
        [5.0]
    );
    let tables = found
        .shared_tables
        .iter()
        .map(|table| format!("{}: {}", table.database, table.table));
    assert_eq!(Vec::from_iter(tables), ["postgresql at one: users"]);
}
