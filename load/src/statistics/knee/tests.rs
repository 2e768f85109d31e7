//! Searches on a simulated server with a known knee.

use cleave_load_analysis::latency::timeline::BlockTimeline;
use cleave_load_generator::timeline::Timeline;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use super::*;
use crate::reports::report::levels;
use crate::statistics::totals::BlockTotals;

fn exponential(rng: &mut ChaCha8Rng, rate_per_s: f64) -> f64 {
    let unit = ((rng.next_u64() >> 11) as f64 + 1.0) / (1u64 << 53) as f64;
    -unit.ln() / rate_per_s
}

/// A server that answers one request after the other, on average in 5 ms.
#[derive(Debug, Clone, Copy)]
struct Server {
    /// True if each request takes exactly 5 ms, false for exponential times.
    is_constant: bool,
}

impl Server {
    const CAPACITY_PER_S: f64 = 200.0;

    /// Measures several rounds of this length, each from an empty queue and after a warm-up.
    fn measure(
        self,
        rng: &mut ChaCha8Rng,
        rate_per_s: f64,
        (rounds, seconds): (usize, f64),
    ) -> PlacementTotals {
        const WARMUP: f64 = 0.3;
        let mut totals = PlacementTotals::new("server", 0);
        for round in 0..rounds {
            let recorded = WARMUP..WARMUP + seconds;
            let mut now = 0.0;
            let mut free = 0.0f64;
            let mut latencies = Vec::new();
            while now < recorded.end {
                now += exponential(rng, rate_per_s);
                free = free.max(now)
                    + if self.is_constant {
                        1.0 / Self::CAPACITY_PER_S
                    } else {
                        exponential(rng, Self::CAPACITY_PER_S)
                    };
                if recorded.contains(&now) {
                    latencies.push(((free - now) * 1e9) as u64);
                }
                totals.recorder.window.operations += u64::from(recorded.contains(&free));
            }
            let requests = latencies.len() as u64;
            for ns in &latencies {
                totals.recorder.response.record(*ns).unwrap();
            }
            totals.recorder.requests += requests;
            totals.due.operations += requests;
            totals.in_flight += latencies.iter().sum::<u64>() as f64 / 1e9 / seconds;
            totals.blocks.push(BlockTotals {
                round,
                requests,
                served: requests,
                errors: 0,
                latencies: Distribution::from_values(latencies),
                operations: Vec::new(),
                schedule_errors: Distribution::from_values(Vec::new()),
                cpu_seconds: None,
            });
        }
        totals
    }

    /// Searches the knee like a comparison: short steps, then longer measurements below the best of them.
    fn find_knee(self, slo: &Slo, rng: &mut ChaCha8Rng) -> Knee {
        let mut bracket = Bracket::new(Self::CAPACITY_PER_S);
        while let Some(rate_per_s) = bracket.next() {
            // The second measurement includes the first, so the first matters only if that fails.
            let mut start = rng.clone();
            let both = self.measure(rng, rate_per_s, (2, 2.0));
            bracket.record(slo.is_met(&both) || slo.is_met(&self.measure(&mut start, rate_per_s, (1, 2.0))));
        }
        let loads = levels::for_knees(&[bracket.held().unwrap()]);
        let totals: Vec<(f64, PlacementTotals)> = loads
            .iter()
            .map(|load| (load.rate_per_s, self.measure(rng, load.rate_per_s, (6, 3.0))))
            .collect();
        let loads: Vec<(f64, &PlacementTotals)> =
            totals.iter().map(|(rate, totals)| (*rate, totals)).collect();
        let knee = Knee::solve(slo, &loads, bracket.ceiling()).unwrap();
        assert!(knee.rate_per_s <= bracket.ceiling(), "{knee:?} {bracket:?}");
        knee
    }
}

#[test]
fn search_finds_the_knee_of_a_known_server() {
    const SEARCHES: usize = 150;
    let slo: Slo = "p90<50ms".parse().unwrap();
    // With exponential times, p90 is ln 10 / (200 − rate). With constant ones, less work arrives at once.
    let random = Server::CAPACITY_PER_S - 10f64.ln() / 0.05;
    for (is_constant, truth) in [(false, random), (true, 176.0)] {
        let mut rng = ChaCha8Rng::seed_from_u64(3);
        let server = Server { is_constant };
        let knees: Vec<Knee> = (0..SEARCHES).map(|_| server.find_knee(&slo, &mut rng)).collect();
        let mean = knees.iter().map(|knee| knee.rate_per_s).sum::<f64>() / SEARCHES as f64;
        assert!((mean / truth - 1.0).abs() < 0.05, "{mean} instead of {truth}");
        let covers = |knee: &&Knee| {
            let (low, high) = knee.interval.unwrap_or((knee.rate_per_s, f64::INFINITY));
            low <= truth && truth <= high
        };
        let covered = knees.iter().filter(covers).count();
        assert!(
            covered >= 140,
            "{covered} of {SEARCHES} intervals contain {truth}"
        );
    }
}

#[test]
fn flat_latency_gives_a_lower_limit() {
    assert_eq!(meet(&[(10.0, 1e6), (20.0, 1e6), (30.0, 0.9e6)], 5e6), None);
    let rate = meet(&[(100.0, 1e9 / 400.0), (200.0, 1e9 / 300.0)], 1e9 / 100.0).unwrap();
    assert!((rate - 400.0).abs() < 1e-6, "{rate}");
}

#[test]
fn knee_is_no_rate_that_was_not_measured() {
    let mut rng = ChaCha8Rng::seed_from_u64(4);
    let totals = [10.0, 20.0].map(|rate| {
        (
            rate,
            Server { is_constant: true }.measure(&mut rng, rate, (6, 3.0)),
        )
    });
    let loads = Vec::from_iter(totals.iter().map(|(rate, totals)| (*rate, totals)));
    for (ceiling, expected) in [(22.0, 20.0), (16.0, 16.0)] {
        let knee = Knee::solve(&"p90<1s".parse().unwrap(), &loads, ceiling).unwrap();
        assert_eq!(
            (knee.rate_per_s, knee.at_least, knee.interval),
            (expected, true, None)
        );
    }
    let none = Knee::solve(&"p90<1us".parse().unwrap(), &loads, 22.0).unwrap();
    assert_eq!((none.rate_per_s, none.interval), (0.0, None));
}

#[test]
fn few_rounds_give_no_knee() {
    let slo: Slo = "p90<1s".parse().unwrap();
    let mut rng = ChaCha8Rng::seed_from_u64(4);
    for rounds in 0..=OBSERVATIONS_MIN {
        let totals = Server { is_constant: true }.measure(&mut rng, 20.0, (rounds, 3.0));
        let knee = Knee::solve(&slo, &[(20.0, &totals)], 22.0);
        assert_eq!(knee.is_some(), rounds == OBSERVATIONS_MIN, "{rounds} rounds");
    }
}

/// Short rounds at close rates, so that a single round can decide whether the latency grows with the rate.
#[test]
fn knee_has_an_interval_or_is_a_lower_limit() {
    let slo: Slo = "p90<25ms".parse().unwrap();
    let server = Server { is_constant: false };
    for seed in 0..200 {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let totals = [100.0, 110.0].map(|rate| (rate, server.measure(&mut rng, rate, (6, 0.5))));
        let loads = Vec::from_iter(totals.iter().map(|(rate, totals)| (*rate, totals)));
        let knee = Knee::solve(&slo, &loads, Server::CAPACITY_PER_S).unwrap();
        assert!(knee.interval.is_some() != knee.at_least, "seed {seed}: {knee:?}");
        assert!(!knee.at_least || [0.0, 100.0, 110.0].contains(&knee.rate_per_s));
    }
}

/// The response time grows by a tenth of the time that passes, and stays far below the limit.
#[test]
fn rate_with_a_growing_backlog_does_not_hold() {
    let holds = |growth: f64| {
        let start = std::time::Instant::now();
        let at = |seconds: f64| start + std::time::Duration::from_secs_f64(seconds);
        let mut totals = PlacementTotals::new("server", 1);
        let mut timeline = Timeline::new(&(start..at(2.0)));
        for seconds in (0..40).map(|request| f64::from(request) / 20.0) {
            let ns = ((0.05 + growth * seconds) * 1e9) as u64;
            totals.recorder.response.record(ns).unwrap();
            timeline.record(at(seconds), false, Some(ns));
        }
        (totals.seconds, totals.timelines) = (2.0, vec![BlockTimeline::new(&timeline)]);
        "p90<1500ms".parse::<Slo>().unwrap().is_met(&totals)
    };
    assert!(holds(0.0) && !holds(0.1));
}

#[test]
fn bracket_ends_at_the_highest_rate_that_holds() {
    for knee in [3.0, 40.0, 100.0, 950.0] {
        let mut bracket = Bracket::new(1_000.0);
        while let Some(rate) = bracket.next() {
            bracket.record(rate <= knee);
        }
        let held = bracket.held().unwrap();
        assert!(held <= knee && knee / held <= PRECISION, "{held} for {knee}");
    }
    let mut always = Bracket::new(16.0);
    while always.next().is_some() {
        always.record(true);
    }
    assert_eq!((always.held(), always.ceiling()), (Some(16.0), 16.0));
    let mut never = Bracket::new(100.0);
    while never.next().is_some() {
        never.record(false);
    }
    assert_eq!(never.held(), None);
}

#[test]
fn crossing_is_found_between_rates() {
    let difference = |value: f64, error: f64| Difference {
        interval: Some((value - error, value + error)),
        ..Difference::undecided((10.0, 10.0 + value))
    };
    let crossed = [(100.0, difference(2.0, 1.0)), (400.0, difference(-2.0, 1.0))];
    assert!((crossing(&crossed).unwrap() - 200.0).abs() < 1e-6);
    let unclear = [(100.0, difference(2.0, 1.0)), (400.0, difference(-2.0, 3.0))];
    assert_eq!(crossing(&unclear), None);
    assert_eq!(crossing(&crossed[..1]), None);
}

#[test]
fn slo_is_an_upper_limit_of_a_percentile() {
    let slo: Slo = "p99.9 < 50ms".parse().unwrap();
    assert_eq!((slo.quantile, slo.limit_ns), (0.999, 5e7));
    for text in [
        "p99>50ms",
        "p99<=50ms",
        "max<50ms",
        "apart.p99<50ms",
        "errors<1%",
        "p99<0s",
        "p99",
    ] {
        let error = text.parse::<Slo>().unwrap_err().reason;
        assert!(error.contains("p99"), "{error}");
    }
}
