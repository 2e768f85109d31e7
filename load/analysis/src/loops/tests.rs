//! Tests with known loops of calls.

use cleave_protocol::SpanId;

use super::*;
use crate::test_traces::{calls, loops_of, sequential_loop};

#[test]
fn batch_saves_from_the_overhead_to_the_time_of_all_calls_but_one() {
    let expected = Loop {
        handler: "pricing".parse().unwrap(),
        repeated: Repeated::Call {
            callee: "stock".parse().unwrap(),
            function: Some("get-item".to_owned()),
        },
        repeats_per_call: 21.0,
        call_ns: 21_000_000,
        saving_ns: Some((2_000_000, 20_000_000)),
        traces: 1,
        trace_id: TraceId(1),
    };
    assert_eq!(sequential_loop(), [expected]);
}

#[test]
fn copying_the_values_is_no_sure_saving() {
    let mut rows = calls(21, 2_000_000);
    for row in &mut rows {
        if let Some(Stages::Caller(stages)) = &mut row.span.stages {
            stages.lower = 500_000;
        }
    }
    assert_eq!(loops_of(vec![rows])[0].saving_ns, Some((2_000_000, 20_000_000)));
}

#[test]
fn slowest_call_stands_for_the_batch() {
    let mut rows = calls(6, 5_000_000);
    rows[0].span.duration_ns = 4_000_000;

    let found = &loops_of(vec![rows])[0];
    assert_eq!(
        (found.call_ns, found.saving_ns),
        (9_000_000, Some((500_000, 5_000_000)))
    );
}

#[test]
fn concurrent_calls_save_only_the_time_that_they_add() {
    let saving_ns = |gap_ns| loops_of(vec![calls(11, gap_ns)])[0].saving_ns;

    assert_eq!(saving_ns(0), Some((0, 0)));
    assert_eq!(saving_ns(300_000), Some((1_000_000, 3_000_000)));
}

#[test]
fn few_calls_other_functions_and_messages_are_no_loop() {
    let changed = |change: fn(&mut Span, u64)| {
        let mut rows = calls(8, 1_000_000);
        for (row, index) in rows.iter_mut().zip(0..) {
            change(&mut row.span, index);
        }
        rows
    };

    let traces = vec![
        calls(4, 1_000_000),
        changed(|span, index| span.parent_id = Some(SpanId(index % 2))),
        changed(|span, index| span.name = format!("api.get-{}", index % 2).into()),
        changed(|span, _| span.transport = Some(Transport::Queue)),
        changed(|span, _| span.kind = SpanKind::Server),
    ];
    assert_eq!(loops_of(traces), []);
}

#[test]
fn frequent_loop_comes_before_a_longer_rare_one() {
    let mut rare = calls(12, 1_000_000);
    for row in &mut rare {
        row.span.handler = "reports".parse().unwrap();
    }

    let loops = loops_of(vec![rare, calls(6, 1_000_000), calls(8, 1_000_000)]);

    let found: Vec<_> = loops
        .iter()
        .map(|found| (found.handler.as_str(), found.repeats_per_call, found.saving_ns))
        .collect();
    let expected = [
        ("pricing", 7.0, Some((600_000, 6_000_000))),
        ("reports", 12.0, Some((1_100_000, 11_000_000))),
    ];
    assert_eq!(found, expected);
}
