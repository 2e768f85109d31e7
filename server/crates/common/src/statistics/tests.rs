//! Verdicts on given rounds. The package `cleave-load` simulates whole comparisons.

use super::*;
use crate::splitmix64::{INCREMENT, mix, to_unit_f64};

fn of_others(base: f64, others: &[f64], questions: usize) -> Difference {
    let rounds: Vec<(f64, f64)> = others.iter().map(|other| (base, *other)).collect();
    Difference::of_rounds(&rounds, Test::new(questions))
}

#[test]
fn there_are_four_answers() {
    let around = |other: f64, noise: f64| {
        let others = [-2.0, -1.0, -0.5, 0.5, 1.0, 2.0].map(|step| other + step * noise);
        of_others(100.0, &others, 1)
    };
    assert_eq!(around(120.0, 1.0).verdict, Verdict::Longer);
    assert_eq!(around(80.0, 1.0).verdict, Verdict::Shorter);
    // The winsorized squares add up to 4.5, so the interval is ± 3.182 × √(4.5 ÷ 12).
    let same = around(101.0, 1.0);
    assert_eq!(same.verdict, Verdict::Same);
    assert!((same.resolution.unwrap() - 0.0297).abs() < 0.0005, "{same:?}");
    let open = around(101.0, 10.0);
    assert_eq!(open.verdict, Verdict::Undecided);
    assert!((0.27..0.30).contains(&open.resolution.unwrap()), "{open:?}");
    assert_eq!(
        of_others(100.0, &[200.0; 5], 1),
        Difference::undecided((100.0, 200.0))
    );
}

#[test]
fn side_that_is_slower_in_every_round_takes_longer() {
    for (others, questions) in [
        ([105.0, 105.0, 105.0, 505.0, 505.0, 505.0], 20),
        ([50.0, 290.0, 110.0, 75.0, 180.0, 140.0], 20),
        ([6.5, 6.6, 6.4, 6.5, 6.6, 5_000.0], 20),
        ([6.0, 6.0, 6.0, 20.0, 20.0, 20.0], 1),
    ] {
        let found = of_others(5.0, &others, questions);
        assert_eq!(found.verdict, Verdict::Longer, "{others:?}");
        assert!(found.interval.unwrap().0 > 0.0, "{found:?}");
    }
}

#[test]
fn drift_of_both_sides_does_not_widen_the_interval() {
    let rounds = [3.0, 9.0, 4.0, 30.0, 5.0, 12.0].map(|base| (base, base + 200.0));
    let found = Difference::of_rounds(&rounds, Test::new(1));
    let (low, high) = found.interval.unwrap();
    assert!(low > 199.999 && high < 200.001, "{found:?}");
    assert_eq!(found.other - found.base, 200.0);
}

#[test]
fn more_questions_need_more_evidence_to_exclude_0() {
    let others = [104.0, 107.0, 109.0, 111.0, 113.0, 116.0];
    let [one, many] = [1, 100].map(|questions| of_others(100.0, &others, questions));
    assert_eq!((one.verdict, many.verdict), (Verdict::Longer, Verdict::Undecided));
    assert_eq!(many.interval, Some((0.0, one.interval.unwrap().1)));
}

#[test]
fn no_interval_contradicts_its_verdict_or_implies_a_negative_time() {
    let mut state = 1u64;
    let mut uniform = || {
        state = state.wrapping_add(INCREMENT);
        to_unit_f64(mix(state))
    };
    let mut verdicts = Vec::new();
    for case in 0..1_500 {
        let count = 6 + case % 7;
        let test = Test::new([1, 6, 40][case % 3]);
        let [base, other] = [1.0, [1.0, 1.1, 0.02, 2.0, 300.0][case % 5]].map(|size| {
            let spread = 6.0 * uniform().powi(4);
            let parts =
                Vec::from_iter((0..count).map(|_| (1e3 * size * (spread * (uniform() - 0.7)).exp()).floor()));
            Series {
                value: mean(&parts),
                parts,
            }
        });
        let rounds = Vec::from_iter(base.parts.iter().copied().zip(other.parts.iter().copied()));
        let means = |omitted| {
            let kept = (0..count).filter(|round| Some(*round) != omitted);
            let (bases, others): (Vec<f64>, Vec<f64>) = kept.map(|round| rounds[round]).unzip();
            (mean(&bases), mean(&others))
        };

        for found in [
            Difference::of_rounds(&rounds, test),
            Difference::of_sums(count, test, means),
            Difference::of_series(&base, &other, test),
        ] {
            assert_consistent(found);
            verdicts.push(found.verdict);
        }
    }

    for verdict in [
        Verdict::Longer,
        Verdict::Shorter,
        Verdict::Same,
        Verdict::Undecided,
    ] {
        assert!(verdicts.contains(&verdict), "no case is {verdict:?}");
    }
}

fn assert_consistent(found: Difference) {
    let (low, high) = found.interval.unwrap();
    assert!((low..=high).contains(&(found.other - found.base)), "{found:?}");
    assert!(found.base + low >= 0.0 && high.is_finite(), "{found:?}");

    let ratios = found.ratio_interval.map(|(low, high)| (low - 1.0, high - 1.0));
    for (low, high) in [(low / found.base, high / found.base)].into_iter().chain(ratios) {
        let agrees = match found.verdict {
            Verdict::Longer => low > 0.0,
            Verdict::Shorter => high < 0.0,
            Verdict::Same => high.max(-low) <= MARGIN,
            Verdict::Undecided => low <= 0.0 && high >= 0.0,
        };
        assert!(agrees, "{found:?}");
    }
}

#[test]
fn times_of_0_have_no_ratio() {
    let nothing = of_others(0.0, &[0.0; 6], 1);
    assert_eq!((nothing.verdict, nothing.ratio_interval), (Verdict::Same, None));
    let some = of_others(0.0, &[5.0; 6], 1);
    assert_eq!((some.verdict, some.ratio_interval), (Verdict::Longer, None));
}

#[test]
fn series_are_compared_with_their_margin() {
    let series = |value: f64| Series {
        value,
        parts: [0.99, 1.0, 1.01, 1.0, 0.995, 1.005]
            .map(|factor| factor * value)
            .into(),
    };
    let verdict = |other, margin| {
        let test = Test {
            margin,
            ..Test::new(4)
        };
        Difference::of_series(&series(100.0), &series(other), test).verdict
    };
    assert_eq!(
        [verdict(108.0, 0.05), verdict(108.0, 0.1)],
        [Verdict::Longer, Verdict::Same]
    );
}
