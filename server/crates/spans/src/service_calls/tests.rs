//! Tests of the calls in traces whose truth is known.

use cleave_protocol::span::Value;
use cleave_protocol::{Span, SpanId};
use proptest::prelude::*;

use super::*;
use crate::test_spans::{any_trace, span};

/// Reads spans from lines `ID PARENT KIND SERVICE MICROSECONDS KEY=VALUE…`. The parent of a root is 0.
fn spans(lines: &[&str]) -> Vec<Span> {
    let read = |line: &&str| {
        let words = Vec::from_iter(line.split(' '));
        let number = |at: usize| words[at].parse::<u64>().unwrap();
        let pairs = words[5..].iter().map(|pair| pair.split_once('=').unwrap());
        let pairs = pairs.chain([("service.name", words[3])]);
        Span {
            kind: serde_json::from_value(words[2].into()).unwrap(),
            duration_ns: number(4) * 1_000,
            attributes: pairs
                .map(|(key, value)| (key.to_owned().into(), Value::Text(value.into())))
                .collect(),
            peer: None,
            stages: None,
            ..span(1, number(0), Some(number(1)).filter(|parent| *parent > 0))
        }
    };
    lines.iter().map(read).collect()
}

/// Describes the calls as `CALLER>CALLEE OVERHEAD LACK`, sorted.
fn calls(spans: &[Span]) -> Vec<String> {
    let mut names = Names::default();
    let facts = Vec::from_iter(spans.iter().map(|span| SpanFacts::new(span, &mut names)));
    let describe = |call: &ServiceCall| {
        let overhead = call
            .overhead_ns
            .map(|ns| format!(" {}", ns / 1_000))
            .unwrap_or_default();
        let lack = call.lack.map(|lack| format!(" {lack:?}")).unwrap_or_default();
        format!(
            "{}>{}{overhead}{lack}",
            names.text(call.caller.name),
            names.text(call.callee.name)
        )
    };
    let mut calls = Vec::from_iter(TraceCalls::find(&facts).calls.iter().map(describe));
    calls.sort();
    calls
}

#[test]
fn overhead_is_known_only_with_one_client_and_one_server_span() {
    let cases: [(&[&str], &[&str]); 9] = [
        (&["1 0 client a 900", "2 1 server 库存 700"], &["a>库存 200"]),
        (
            &[
                "1 0 client a 900",
                "2 1 client a 800",
                "3 2 server b 700",
                "3 2 server b 700",
            ],
            &["a>b 200"],
        ),
        (
            &[
                "1 0 client a 900",
                "2 1 client a 300",
                "3 1 client a 400",
                "4 3 server b 350",
            ],
            &["a>b 50", "a>unknown NoServerSpan"],
        ),
        (&["1 0 client a 900", "2 1 server b 950"], &["a>b 0 ServerLonger"]),
        (
            &["1 0 client a 9000", "2 1 server b 7000"],
            &["a>b 2000 CoarseClock"],
        ),
        (
            &["1 0 client a 900", "2 1 server b 100", "3 1 server b 100"],
            &["a>b SeveralServerSpans"; 2],
        ),
        (&["1 0 server a 900", "2 1 server b 700"], &["a>b NoClientSpan"]),
        (&["1 0 internal a 900", "2 1 internal b 700"], &["a>b NoKinds"]),
        (
            &["1 0 client a 900 url.full=https://user:secret@pay.test/x"],
            &["a>pay.test NoServerSpan"],
        ),
    ];
    for (lines, expected) in cases {
        assert_eq!(calls(&spans(lines)), expected, "{lines:?}");
    }
}

#[test]
fn databases_and_brokers_count_once_for_each_use() {
    let trace = spans(&[
        "1 0 server a 900",
        "2 1 client a 300 db.system=elasticsearch db.name=shop",
        "3 2 client a 200 server.address=search.test",
        "4 1 producer a 50 messaging.system=kafka messaging.destination.name=orders",
        "5 4 consumer b 5000 messaging.system=kafka",
        "6 5 consumer b 4000 messaging.system=kafka",
    ]);
    assert_eq!(
        calls(&trace),
        ["a>elasticsearch/shop", "a>kafka/orders", "kafka/orders>b"]
    );
}

#[test]
fn sides_with_one_id_are_a_call_whichever_got_the_second_id() {
    let lines = [
        "1 0 server a 999",
        "2 1 client a 900",
        "2 1 server b 700",
        "3 2 client b 300",
        "4 3 server c 200",
    ];
    for renamed in [None, Some(1), Some(2)] {
        let mut trace = spans(&lines);
        if let Some(index) = renamed {
            trace[index].span_id = SpanId(2 ^ SECOND_ID_MASK);
        }
        assert_eq!(calls(&trace), ["a>b 200", "b>c 100"], "{renamed:?}");
    }
}

#[test]
fn cycle_of_any_length_becomes_a_tree() {
    const SPANS: u64 = 20_000;
    let mut names = Names::default();
    let facts =
        Vec::from_iter((1..=SPANS).map(|id| SpanFacts::new(&span(1, id, Some(id % SPANS + 1)), &mut names)));
    let trace = TraceCalls::find(&facts);
    assert_eq!(trace.order.len() as u64, SPANS);
    assert_eq!(trace.parents.iter().filter(|parent| parent.is_none()).count(), 1);
}

proptest! {
    #[test]
    fn parents_come_before_their_children(spans in any_trace(1)) {
        let mut names = Names::default();
        let trace = TraceCalls::find(&Vec::from_iter(spans.iter().map(|span| SpanFacts::new(span, &mut names))));
        for (position, index) in trace.order.iter().enumerate() {
            prop_assert!(trace.parents[*index].is_none_or(|parent| trace.order[..position].contains(&parent)));
        }
    }
}
