//! Simulated rounds of blocks with a known truth. They end after a fixed number, or at a look as a rehearsal does.

use cleave_common::splitmix64::{INCREMENT, mix, to_unit_f64};
use cleave_load_analysis::latency::distribution::Distribution;

use super::*;
use crate::statistics::rounds::PRECISION_OF_FIRST_ANSWER;

/// Median time of the base on a machine of usual speed.
const BASE_NS: f64 = 3e6;

/// Seeded random numbers.
pub(super) struct Noise(pub(super) u64);

impl Noise {
    /// Returns a number from 0 to 1.
    pub(super) fn uniform(&mut self) -> f64 {
        self.0 = self.0.wrapping_add(INCREMENT);
        to_unit_f64(mix(self.0))
    }

    /// Returns a number with mean 0 and variance 1.
    pub(super) fn normal(&mut self) -> f64 {
        let u = 1.0 - self.uniform();
        let v = self.uniform();
        (-2.0 * u.ln()).sqrt() * (std::f64::consts::TAU * v).cos()
    }
}

/// A machine and two placements. The other one takes `factor` times as long, plus `delay_ns`.
#[derive(Debug, Clone, Copy)]
struct World {
    factor: f64,
    delay_ns: f64,
    /// Standard deviation of the machine's speed between blocks. Neighbouring blocks resemble each other.
    drift: f64,
    /// Share of the blocks with a pause that delays most of their requests.
    pauses: f64,
    /// Rounds from one look at the result to the next.
    look_rounds: usize,
}

impl World {
    fn added_ns(self) -> f64 {
        BASE_NS * (self.factor - 1.0) + self.delay_ns
    }

    /// Simulates a block. Neighbouring requests resemble each other, and one in fifty takes 30 ms more.
    fn block(self, side: usize, speed: f64, requests: usize, noise: &mut Noise) -> Distribution {
        let (factor, delay_ns) = if side == 0 { (1.0, 0.0) } else { (self.factor, self.delay_ns) };
        let backlog_ns = if noise.uniform() < self.pauses { 2e8 } else { 0.0 };
        let mut level = noise.normal();
        let request = |index: usize| {
            level = 0.5 * level + 0.866 * noise.normal();
            let outlier_ns = if noise.uniform() < 0.02 { 3e7 } else { 0.0 };
            let waited_ns = backlog_ns * (1.0 - index as f64 / requests as f64);
            (BASE_NS * factor * speed * (0.2 * level).exp() + delay_ns + outlier_ns + waited_ns) as u64
        };
        Distribution::from_values((0..requests).map(request).collect())
    }

    /// Runs rounds of 5 to 45 requests until the answer is precise. Returns it with the number of rounds.
    fn compare(
        self,
        looks: usize,
        precision: f64,
        totals: &mut [PlacementTotals; 2],
        noise: &mut Noise,
    ) -> (ComparedMetric, usize) {
        let rounds_max = self.look_rounds * looks;
        let test = Test {
            looks,
            ..Test::new(1)
        };
        totals.iter_mut().for_each(|side| side.blocks.clear());
        let mut drift = noise.normal();
        for block in rounds::order(rounds_max, 2, noise.0).chunks(2) {
            let round = block[0].round;
            let requests = 5 + (40.0 * noise.uniform()) as usize;
            for side in [block[0].side, block[1].side] {
                drift = 0.7 * drift + 0.714 * noise.normal();
                let times = self.block(side, (self.drift * drift).exp(), requests, noise);
                totals[side].blocks.push(BlockTotals {
                    round,
                    requests: requests as u64,
                    served: requests as u64,
                    errors: 0,
                    latencies: Distribution::from_values(Vec::new()),
                    operations: vec![times],
                    schedule_errors: Distribution::from_values(Vec::new()),
                    cpu_seconds: None,
                });
            }
            if (round + 1).is_multiple_of(self.look_rounds) {
                let mut comparison = Comparison::default();
                comparison.compare_operations(&totals[0], &totals[1], &["page".to_owned()], test);
                let metric = comparison.operations.remove(0).metric;
                if metric.is_precise(precision) || round + 1 == rounds_max {
                    return (metric, round + 1);
                }
            }
        }
        unreachable!("the last round is a look")
    }
}

/// Simulates comparisons. `world` chooses the conditions of each.
fn simulate(
    count: usize,
    seed: u64,
    world: impl Fn(&mut Noise) -> World,
) -> Vec<(World, ComparedMetric, usize)> {
    let mut totals = ["base", "other"].map(|name| PlacementTotals::new(name, 0));
    let mut noise = Noise(seed);
    let run = |index: usize| {
        let world = world(&mut noise);
        let precision = [PRECISION, PRECISION_OF_FIRST_ANSWER][index % 2];
        let (metric, rounds) = world.compare(1 + index % 3, precision, &mut totals, &mut noise);
        (world, metric, rounds)
    };
    (0..count).map(run).collect()
}

fn shared_machine(noise: &mut Noise) -> World {
    World {
        factor: 1.0,
        delay_ns: 0.0,
        drift: 0.15 * noise.uniform(),
        pauses: 0.05 * noise.uniform(),
        look_rounds: 6,
    }
}

#[test]
fn intervals_of_twice_as_many_rounds_have_the_truth_as_often() {
    const COMPARISONS: usize = 1_000;
    let found = simulate(COMPARISONS, 1, |noise| World {
        factor: 1.3,
        look_rounds: 12,
        ..shared_machine(noise)
    });
    let right = found.iter().filter(|(world, metric, _)| {
        metric
            .interval
            .is_some_and(|(low, high)| (low..=high).contains(&world.added_ns()))
    });
    let share = right.count() as f64 / COMPARISONS as f64;
    assert!((0.93..=0.98).contains(&share), "{share}");
}

#[test]
fn intervals_have_the_truth_in_95_percent_of_the_comparisons() {
    const COMPARISONS: usize = 2_000;
    let found = simulate(COMPARISONS, 1, |noise| World {
        factor: [1.0, 0.7, 1.3, 3.0][(4.0 * noise.uniform()) as usize],
        delay_ns: [0.0, 0.0, 4e6, 2e7][(4.0 * noise.uniform()) as usize],
        ..shared_machine(noise)
    });
    let share = |is_right: &dyn Fn(World, &ComparedMetric) -> bool| {
        let right = found.iter().filter(|(world, metric, _)| is_right(*world, metric));
        right.count() as f64 / COMPARISONS as f64
    };
    let differences = share(&|world, metric| {
        let (low, high) = metric.interval.unwrap();
        (low..=high).contains(&world.added_ns())
    });
    let ratios = share(&|world, metric| {
        let (_, low, high) = metric.ratio.unwrap();
        (low..=high).contains(&(1.0 + world.added_ns() / BASE_NS))
    });
    assert!((0.93..=0.98).contains(&differences), "{differences}");
    assert!((0.93..=0.98).contains(&ratios), "{ratios}");
    let planned = (0..).map(|index| 6 * (1 + index % 3));
    let early = found
        .iter()
        .zip(planned)
        .filter(|((.., rounds), planned)| rounds < planned);
    let early = early.count();
    assert!(early > COMPARISONS / 10, "only {early} ended early");
}

#[test]
fn equal_placements_seldom_have_a_winner() {
    let found = simulate(600, 2, shared_machine);
    let winners = found.iter().filter(|(_, metric, _)| metric.verdict.has_winner());
    let winners = winners.count();
    assert!(winners <= 30, "{winners} of 600");
}

#[test]
fn known_delay_is_precise_at_the_first_look() {
    let delayed = |noise: &mut Noise| World {
        delay_ns: 2e8,
        pauses: 0.0,
        ..shared_machine(noise)
    };
    for (_, metric, rounds) in simulate(60, 3, delayed) {
        let (low, high) = metric.interval.unwrap();
        assert_eq!((metric.verdict, rounds), (Verdict::Longer, 6));
        assert!(low > 1.96e8 && high < 2.04e8, "{metric:?}");
    }
}

#[test]
fn change_that_a_run_could_detect_is_usually_found() {
    let machine = |factor| {
        move |_: &mut Noise| World {
            factor,
            delay_ns: 0.0,
            drift: 0.15,
            look_rounds: 6,
            pauses: 0.0,
        }
    };
    // Every third comparison has 18 rounds.
    let longest = |factor| simulate(450, 4, machine(factor)).into_iter().skip(2).step_by(3);
    let detectable = Vec::from_iter(longest(1.0).filter_map(|(_, metric, _)| metric.resolution));
    let factor = 1.0 + cleave_common::statistics::mean(&detectable);
    let found = longest(factor).filter(|(_, metric, _)| metric.verdict == Verdict::Longer);
    let found = found.count();
    assert!((105..=135).contains(&found), "{found} of 150 runs find {factor}");
}
