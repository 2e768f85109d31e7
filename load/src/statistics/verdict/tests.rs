//! Verdicts on given differences, and on simulated comparisons.

use common::splitmix64::{INCREMENT, mix, to_unit_f64};

use super::*;

fn verdict_for(value: f64, standard_error: f64) -> Verdict {
    Evidence {
        value,
        uncertainty: Uncertainty::StandardError(standard_error),
        base: 100.0,
        rounds: 6,
        questions: 4,
    }
    .verdict()
}

#[test]
fn classifies_differences() {
    assert_eq!(verdict_for(10.0, 1.0), Verdict::Base);
    assert_eq!(verdict_for(-10.0, 1.0), Verdict::Other);
    assert_eq!(verdict_for(0.0, 1.0), Verdict::Equivalent);
    // Clearly not 0, but too small to matter.
    assert!(matches!(verdict_for(4.9, 0.1), Verdict::Inconclusive { .. }));
}

#[test]
fn inconclusive_verdict_estimates_rounds() {
    let Verdict::Inconclusive { rounds: Some(rounds) } = verdict_for(10.0, 4.0) else {
        panic!("must be inconclusive")
    };
    assert!((7..=100).contains(&rounds), "{rounds}");
    let few = Difference::judge(1, 4, |_| (1.0, 2.0));
    assert_eq!(few.verdict, Verdict::Inconclusive { rounds: None });
    assert_eq!(few.ratio(), None);
}

#[test]
fn ratio_is_quotient_of_values() {
    let difference = Difference::judge(6, 4, |omitted| {
        (10.0, 20.0 + omitted.map_or(0.0, |j| j as f64 / 50.0))
    });
    assert_eq!(difference.verdict, Verdict::Base);
    let (ratio, low, high) = difference.ratio().unwrap();
    assert!(
        (ratio - 2.0).abs() < 1e-9 && low > 1.5 && high < 2.5,
        "{low} {high}"
    );
    assert_eq!(Difference::judge(6, 4, |_| (0.0, 5.0)).ratio(), None);
}

/// Seeded random numbers.
struct Noise(u64);

impl Noise {
    /// Returns a number from 0 to 1.
    fn uniform(&mut self) -> f64 {
        self.0 = self.0.wrapping_add(INCREMENT);
        to_unit_f64(mix(self.0))
    }

    /// Returns a number with mean 0 and variance 1.
    fn normal(&mut self) -> f64 {
        let (u, v) = (1.0 - self.uniform(), self.uniform());
        (-2.0 * u.ln()).sqrt() * (std::f64::consts::TAU * v).cos()
    }
}

/// Number of requests in a simulated block: 0.65 s with 150 requests/s.
const BLOCK_REQUESTS: u32 = 98;

/// Requests of a simulated placement. They take 1 ms times `factor`, and some of them 30 ms more.
#[derive(Clone, Copy)]
struct Requests {
    factor: f64,
    /// Share of the slow requests.
    slow: f64,
    /// Number of requests that are slow one after the other.
    group: u32,
    /// Share of the blocks that begin with a backlog. Their first request waits 200 ms, later ones less and less.
    late: f64,
}

const USUAL: Requests = Requests {
    factor: 1.0,
    slow: 0.0,
    group: 1,
    late: 0.0,
};

impl Requests {
    /// Simulates a block. Neighbouring requests resemble each other.
    fn block(self, speed: f64, noise: &mut Noise) -> Distribution {
        let (mut level, mut slow) = (noise.normal(), 0u32);
        let backlog_ns = if noise.uniform() < self.late { 2e8 } else { 0.0 };
        let request = |index: u32| {
            level = 0.5 * level + 0.866 * noise.normal();
            let ns = 1e6 * self.factor * speed * (0.5 * level).exp();
            if slow == 0 && noise.uniform() < self.slow / f64::from(self.group) {
                slow = self.group;
            }
            let pause_ns = if slow > 0 { 3e7 } else { 0.0 };
            slow = slow.saturating_sub(1);
            let left = 1.0 - f64::from(index) / f64::from(BLOCK_REQUESTS);
            (ns + pause_ns + backlog_ns * left) as u64
        };
        Distribution::from_values((0..BLOCK_REQUESTS).map(request).collect())
    }
}

/// Simulates a comparison on a shared machine. Its speed differs between comparisons by 8 %, and drifts by 6 % between
/// blocks.
fn compare(sides: [Requests; 2], rounds: usize, quantile: f64, noise: &mut Noise) -> Difference {
    let day = (0.08 * noise.normal()).exp();
    let mut drift = noise.normal();
    let mut blocks = [Vec::new(), Vec::new()];
    for round in 0..rounds {
        let order = if round % 2 == 0 { [0, 1] } else { [1, 0] };
        for side in order {
            drift = 0.7 * drift + 0.714 * noise.normal();
            blocks[side].push(sides[side].block(day * (0.06 * drift).exp(), noise));
        }
    }
    let rounds: Vec<(&Distribution, &Distribution)> = blocks[0].iter().zip(&blocks[1]).collect();
    Difference::of_quantile(&rounds, quantile, 12)
}

#[test]
fn intervals_cover_the_mean_of_repeated_comparisons() {
    const COMPARISONS: usize = 100;
    let slower = Requests { factor: 3.0, ..USUAL };
    // With 1 % of slow requests, the p99 is among them in one comparison and below them in the next.
    let cold = Requests { slow: 0.01, ..slower };
    // Many comparisons have none of the rare pauses or backlogs, and must still allow for them.
    let paused = Requests { group: 3, ..cold };
    let late = Requests {
        factor: 5.0,
        late: 0.04,
        ..USUAL
    };
    for (seed, quantile, other) in [
        (1, 0.5, slower),
        (2, 0.99, slower),
        (3, 0.99, cold),
        (4, 0.99, paused),
        (5, 0.5, late),
        (6, 0.99, late),
    ] {
        let mut noise = Noise(seed);
        let found: Vec<Difference> = (0..COMPARISONS)
            .map(|_| compare([USUAL, other], 6, quantile, &mut noise))
            .collect();
        let mean = found.iter().map(|found| found.other - found.base).sum::<f64>() / COMPARISONS as f64;
        let intervals = found.iter().filter_map(|found| found.interval);
        let covered = intervals
            .filter(|(low, high)| (*low..=*high).contains(&mean))
            .count();
        assert!(
            covered >= 95,
            "seed {seed}: {covered} of {COMPARISONS} contain {mean}"
        );
        assert!(
            found.iter().all(|found| found.verdict != Verdict::Other),
            "seed {seed}"
        );
    }
}

#[test]
fn equal_sides_have_no_winner() {
    let side = Requests {
        slow: 0.01,
        group: 3,
        late: 0.04,
        ..USUAL
    };
    for (seed, quantile) in [(7, 0.5), (8, 0.99)] {
        let mut noise = Noise(seed);
        let verdicts = (0..100).map(|_| compare([side, side], 6, quantile, &mut noise).verdict);
        let winners = verdicts.filter(|verdict| matches!(verdict, Verdict::Base | Verdict::Other));
        assert_eq!(winners.count(), 0, "{quantile}");
    }
}

#[test]
fn enough_slow_requests_have_a_winner() {
    let slower = Requests { factor: 5.0, ..USUAL };
    let mut noise = Noise(9);
    for _ in 0..5 {
        let found = compare([USUAL, slower], 24, 0.99, &mut noise);
        assert_eq!(found.verdict, Verdict::Base, "{found:?}");
    }
}

#[test]
fn intervals_are_possible_and_agree_with_their_verdicts() {
    let mut noise = Noise(10);
    let mut inconclusive = 0;
    for _ in 0..150 {
        let other = Requests {
            factor: (1.5 * noise.normal()).exp(),
            late: 0.4 * noise.uniform(),
            ..USUAL
        };
        let quantile = if noise.uniform() < 0.5 { 0.5 } else { 0.99 };
        let found = compare([USUAL, other], 6, quantile, &mut noise);
        let (ratio, low, high) = found.ratio().unwrap();
        assert!(0.0 < low && low <= ratio && ratio <= high, "{found:?}");
        match found.verdict {
            Verdict::Base => assert!(low > 1.0, "{found:?}"),
            Verdict::Other => assert!(high < 1.0, "{found:?}"),
            Verdict::Equivalent => {}
            Verdict::Inconclusive { .. } => {
                inconclusive += 1;
                assert!(low <= 1.0 && high >= 1.0, "{found:?}");
            }
        }
    }
    assert!(inconclusive > 20, "{inconclusive}");
}

#[test]
fn intervals_of_ratios_contain_a_known_factor() {
    for (seed, factor) in [(11, 0.2), (12, 0.8), (13, 1.0), (14, 1.3), (15, 6.0)] {
        let mut noise = Noise(seed);
        let ratios = (0..100)
            .filter_map(|_| compare([USUAL, Requests { factor, ..USUAL }], 6, 0.5, &mut noise).ratio());
        let covered = ratios
            .filter(|(_, low, high)| (*low..=*high).contains(&factor))
            .count();
        assert!(covered >= 92, "{covered} of 100 contain {factor}");
    }
}
