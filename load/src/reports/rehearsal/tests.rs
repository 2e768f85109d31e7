//! Rehearsals of generated requests, to which a split adds a known time.

use cleave_load_model::schedule::splitmix64;

use super::*;

const ADDED_NS: u64 = 2_000_000;

/// Both halves have the same busy spells, which are larger than the difference.
fn request(seed: u64, number: u64) -> RehearsedRequest {
    let is_split = (splitmix64(seed, number / 2) ^ number) % 2 == 1;
    let noise =
        splitmix64(seed + 1_000, number / 40) % 5_000_000 + splitmix64(seed + 2_000, number) % 500_000;
    RehearsedRequest {
        operation: "GET /cart".to_owned(),
        start_unix_ns: number,
        duration_ns: 5_000_000 + noise + if is_split { ADDED_NS } else { 0 },
        is_split,
        counts: CallCounts {
            calls: 3,
            partial_calls: 1,
            ..CallCounts::default()
        },
        ..RehearsedRequest::default()
    }
}

fn report(rehearsal: &Rehearsal) -> Option<RehearsalReport> {
    rehearsal.report(RehearsalPlan::default(), Vec::new(), Vec::new(), 0)
}

#[test]
fn interval_has_the_truth_if_the_user_stops_when_told() {
    let has_truth = |seed: &u64| {
        let mut rehearsal = Rehearsal::default();
        let last = (0..1_000).find(|number| {
            rehearsal.add(request(*seed, *number));
            rehearsal.progress().concat().ends_with("you can stop")
        });
        assert!(matches!(last, Some(99 | 199 | 299)), "{last:?}");

        let (low, high) = report(&rehearsal).unwrap().operations[0]
            .compared
            .metric
            .interval
            .unwrap();
        assert!(high - low < 0.25 * ADDED_NS as f64);
        (low..high).contains(&(ADDED_NS as f64))
    };
    let hits = (0..200).filter(has_truth).count();
    assert!((186..200).contains(&hits), "{hits}");
}

#[test]
fn few_requests_give_counts_and_no_answer() {
    let mut rehearsal = Rehearsal::default();
    assert_eq!(report(&rehearsal), None);

    for number in 0..14 {
        rehearsal.add(RehearsedRequest {
            is_cold: number < 3,
            has_failed: number == 3,
            ..request(1, number)
        });
    }
    let screen = report(&rehearsal).unwrap().to_document().to_screen();
    for part in [
        "too few requests",
        "10 requests timed, 3 cold, 1 failed",
        "5 of 15 calls had a value",
    ] {
        assert!(screen.contains(part), "{screen}");
    }
}

#[test]
fn faster_split_is_explained() {
    for is_swapped in [false, true] {
        let mut rehearsal = Rehearsal::default();
        for request in (0..300).map(|number| request(1, number)) {
            rehearsal.add(RehearsedRequest {
                is_split: request.is_split != is_swapped,
                ..request
            });
        }

        let screen = report(&rehearsal).unwrap().to_document().to_screen();
        assert_eq!(screen.contains("only adds work"), is_swapped, "{screen}");
    }
}

#[test]
fn requests_without_a_call_are_named_only_if_there_is_no_result() {
    for (requests, is_named) in [(3, true), (300, false)] {
        let mut rehearsal = Rehearsal::default();
        (0..requests).for_each(|number| rehearsal.add(request(1, number)));

        let report = rehearsal
            .report(RehearsalPlan::default(), Vec::new(), Vec::new(), 299)
            .unwrap();

        let warnings = report.warnings.concat();
        assert_eq!(
            warnings.contains("299 requests made no call"),
            is_named,
            "{warnings}"
        );
    }
}
