//! A side that sheds requests must not look better than one that answers them.

use std::time::{Duration, Instant};

use cleave_common::statistics::Test;
use cleave_load_generator::client::Failure;
use cleave_load_generator::recorder::Sample;

use crate::reports::report::{Comparison, PlacementResult, Report};
use crate::reports::threshold::Threshold;
use crate::statistics::knee::{Knee, Slo};
use crate::statistics::totals::{BlockTotals, PlacementTotals};

const ROUNDS: usize = 8;

/// Returns rounds of 1,000 requests that use 1 s of CPU time. `shed` of them get `status` at once. The others take from 1
/// to 10 times `unit_ms`, each equally often.
fn totals(name: &str, unit_ms: u64, shed: u64, status: u16) -> PlacementTotals {
    let mut totals = PlacementTotals::new(name, 1);
    let start = Instant::now();
    for round in 0..ROUNDS {
        let mut recorder = PlacementTotals::new(name, 1).recorder;
        for request in 0..1_000 {
            let (ms, outcome) = if request < shed {
                (0, Err(Failure::Status(status)))
            } else {
                (unit_ms * (1 + request % 10), Ok(()))
            };
            recorder.record_operation(&[Sample {
                operation: 0,
                first: true,
                intended: start,
                sent: start,
                end: start + Duration::from_millis(ms),
                retries: 0,
                has_logged_in: false,
                status: None,
                outcome,
                trace_id: None,
            }]);
        }
        totals.blocks.push(BlockTotals::new(round, &recorder, Some(1.0)));
        totals.recorder.merge(&recorder);
    }
    totals.cpu_seconds = Some(ROUNDS as f64);
    totals
}

fn result(totals: &PlacementTotals) -> PlacementResult {
    PlacementResult::new(totals, &["page".to_owned()])
}

#[test]
fn shed_requests_make_no_request_cheaper() {
    // 8 and 14 are the statuses of gRPC.
    for status in [503, 429, 8, 14] {
        let half = result(&totals("apart", 1, 500, status));
        assert_eq!((half.errors, half.shed), (4_000, 4_000));
        assert_eq!(half.cpu_seconds_per_request, Some(0.002));
        assert_eq!(half.blocks[0].cpu_seconds_per_request, Some(0.002));
    }
    let failing = result(&totals("apart", 1, 500, 500));
    assert_eq!((failing.shed, failing.cpu_seconds_per_request), (0, Some(0.002)));
}

#[test]
fn side_that_sheds_wins_no_comparison() {
    let verdicts = |shed| {
        let base = totals("together", 10, 0, 503);
        let other = totals("apart", 1, shed, 503);
        let mut comparison = Comparison::compare(&base, &other, Test::new(1));
        comparison.compare_operations(&base, &other, &["page".to_owned()], Test::new(1));
        [&comparison.differences[0], &comparison.operations[0].metric].map(|metric| metric.answer.clone())
    };
    assert_eq!(verdicts(0), ["apart better"; 2]);
    assert_eq!(verdicts(500), ["inconclusive"; 2]);
}

#[test]
fn shed_requests_are_slower_than_every_limit() {
    let check = |text: &str, shed| {
        let threshold: Threshold = text.parse().unwrap();
        let checked = threshold
            .check(&[result(&totals("apart", 1, shed, 503))])
            .remove(0);
        (checked.held, checked.found)
    };
    assert!(check("p99<50ms", 0).0 && check("p99<50ms", 5).0 && check("p50<7ms", 0).0);
    assert_eq!(
        check("p99<50ms", 200),
        (false, "20.0 % of the requests were shed".to_owned())
    );
    assert!(!check("max<50ms", 1).0);
    // Half of all requests are five sixths of the answered ones, which take up to 9 ms.
    assert!(!check("p50<7ms", 400).0 && check("p50<11ms", 400).0);
    let slo: Slo = "p99.9<50ms".parse().unwrap();
    assert!(slo.is_met(&totals("apart", 1, 0, 503)) && !slo.is_met(&totals("apart", 1, 5, 503)));
}

#[test]
fn knee_is_below_a_rate_at_which_requests_are_shed() {
    let low = totals("apart", 1, 0, 503);
    let high = totals("apart", 1, 250, 503);
    let knee = Knee::solve(
        &"p99<50ms".parse().unwrap(),
        &[(100.0, &low), (200.0, &high)],
        500.0,
    )
    .unwrap();
    assert_eq!((knee.rate_per_s, knee.at_least), (100.0, true));
}

#[test]
fn report_says_that_requests_were_shed() {
    let report = Report {
        schema: crate::reports::report::SCHEMA,
        placements: vec![result(&totals("apart", 1, 5, 503))],
        ..Report::default()
    };
    let stored = Report::from_json(report.to_json().as_bytes()).unwrap();
    let sentences = stored.summary().sentences.join(" ");
    assert!(
        sentences.contains("Apart shed 40 of 8,000 requests"),
        "{sentences}"
    );
}
