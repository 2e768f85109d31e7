//! The sums behind estimates, and traces in which a replay could lose a part of its sum.

use cleave_protocol::api::predictions::ChangeRange;

use super::recorded::recorded;
use super::*;

const MERGE: &str = r#"{"merge": [["a", "b"]]}"#;
/// `a` waits for a call with an overhead of 4 ms.
const CALL: [&str; 2] = ["2 1 client a 101 6001", "3 2 server b 1 2001"];

fn with_abandoned(abandoned: u128) -> Prediction {
    let trace = |ids, root| traces(ids, &[&[root][..], &CALL].concat());
    let spans = [
        trace(abandoned..40, "1 0 server a 1 6201"),
        trace(0..abandoned, "1 0 server a 1 901"),
    ];
    predict(&spans.concat(), MERGE).unwrap()
}

#[test]
fn few_abandoned_requests_keep_the_gain_and_many_give_no_number() {
    assert_eq!(with_abandoned(2).total.change_ns.unwrap().high, -4_000_000);
    assert!(
        with_abandoned(10)
            .no_number
            .unwrap()
            .contains("often end after their caller")
    );

    let text = describe(&with_abandoned(40)).to_text();
    assert!(
        text.contains("does not change") && text.contains("1 call that no response waits for"),
        "{text}"
    );
}

#[test]
fn call_before_parallel_ones_counts_with_rounded_starts() {
    let lines = [
        "1 0 server a 5000 7501",
        "2 1 client a 5000 2401",
        "3 2 server b 1 401",
        "4 1 client a 7000 5001 db.system=redis",
        "5 1 client a 7000 5002 db.system=sqlite",
    ];
    assert_eq!(change(&lines, MERGE), Some(-2_000));
}

#[test]
fn call_before_a_late_child_counts() {
    let lines = [
        "1 0 server shop 1 4021",
        "2 1 internal shop 11 1001 module=web name=web",
        "3 2 internal shop 51 751 module=orders name=orders",
        "4 3 internal shop 101 101 module=tax name=tax",
        "5 2 internal shop 901 3101 module=mail name=mail",
    ];
    assert_eq!(
        change(&lines, r#"{"split": ["tax"], "call_cost_ns": 1000000}"#),
        Some(1_000)
    );
}

#[test]
fn request_begins_behind_load_generators_and_proxies() {
    let entrance = [
        "10 0 internal locust 1 9001",
        "11 10 client locust 2 8001",
        "12 11 server edge 1 7001 component=proxy",
        "13 12 client edge 2 6901 component=proxy",
        "1 13 server a 1 6201 name=GET~/cart",
    ];
    let checks =
        ["GET~health", "GET~/_healthz"].map(|name| format!("1 0 server b 1 301 http.route=x name={name}"));
    let spans = [
        traces(0..30, &[&entrance[..], &CALL].concat()),
        traces(30..31, &[&checks[0]]),
        traces(31..32, &[&checks[1]]),
    ];

    let ranking = predict(&spans.concat(), "{}").unwrap();
    assert_eq!(
        Vec::from_iter(ranking.merges.iter().map(|row| row.names.concat())),
        ["ab"]
    );
    assert_eq!(
        Vec::from_iter(ranking.operations.iter().map(|row| &row.name)),
        ["GET /cart"]
    );
}

#[test]
fn close_merges_are_a_tie() {
    for (server, is_tie) in [("5 4 server c 1 2101", true), ("5 4 server c 1 5001", false)] {
        let lines = [
            &["1 0 server a 1 12301", "4 1 client a 6201 6001", server][..],
            &CALL,
        ]
        .concat();
        let headline = predict(&traces(0..30, &lines), "{}").unwrap().headline;
        assert_eq!(headline.contains("a tie"), is_tie, "{headline}");
    }
}

#[test]
fn range_allows_for_busy_spells() {
    let has_truth = |seed: &u64| {
        let trace = |id: u64| {
            let duration = 1_001 + cleave_load_model::schedule::splitmix64(*seed, id / 20) % 2_000;
            let client = format!("1 0 client a {} {duration}", id * 10_000 + 1);
            traces(id.into()..(id + 1).into(), &[&client, "2 1 server b 1 1"])
        };
        let change = predict(&Vec::from_iter((0..400).flat_map(trace)), MERGE)
            .unwrap()
            .total
            .change_ns
            .unwrap();
        // No saving is larger than the request, which is all transport here.
        change.high >= -2_000_000
    };
    let hits = (0..40).filter(has_truth).count();
    assert!(hits >= 35, "{hits}");
}

/// Splits off `stock` with these calls. A small one takes 1 to 2 ms, and half of that in parallel. 1,000 bytes of rows
/// take 1 ms more, and as many of text 0.1 ms.
fn split(calls: &[&str]) -> Prediction {
    let root = "1 0 server shop 1 9001 resource.record.call_costs=0:1000000:2000000,1000:2000000:3000000 \
                resource.record.text_costs=0:1000000:2000000,1000:1100000:2100000 \
                resource.record.parallel_costs=0:500000:1000000";
    let calls = Vec::from_iter(
        calls
            .iter()
            .zip(2..)
            .map(|(call, id)| format!("{id} 1 internal shop {call} module=stock")),
    );
    let lines = Vec::from_iter([root].into_iter().chain(calls.iter().map(String::as_str)));
    predict(&recorded(0..8, &lines), r#"{"split": ["stock"]}"#).unwrap()
}

#[test]
fn recording_prices_loops_parallel_calls_rows_and_text() {
    let cases: [(&[&str], i64, i64, &str); 4] = [
        (
            &["101 11 record.calls=11"],
            11_000,
            22_000,
            "11 calls in sequence × 1.0 to 2.0 ms",
        ),
        (
            &["101 5001"; 5],
            3_000,
            6_000,
            "1 call in sequence and 4 in parallel",
        ),
        (
            &["101 11 record.result_bytes=3000"],
            4_000,
            8_000,
            "1 call in sequence × 4.0 to 8.0 ms",
        ),
        (
            &["101 11 record.result_bytes=3000 record.text_bytes=3000"],
            1_300,
            2_600,
            "future API",
        ),
    ];
    for (calls, low_us, high_us, part) in cases {
        let prediction = split(calls);
        assert_eq!(
            prediction.total.change_ns,
            Some(ChangeRange {
                low: low_us * 1_000,
                high: high_us * 1_000
            }),
            "{part}"
        );
        assert!(describe(&prediction).to_text().contains(part), "{part}");
    }
}
