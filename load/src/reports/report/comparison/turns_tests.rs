//! Simulated turns with a known truth, which end by the rule of a real comparison.

use cleave_load_analysis::latency::distribution::Distribution;

use super::tests::Noise;
use super::*;
use crate::statistics::totals::Turn;

const RUNS: usize = 400;
/// Median time of an operation on a quiet machine.
const BASE_NS: f64 = 3e6;
const ARRIVALS_PER_ROUND: usize = 16;
/// The first round after which a run may end, and the last one.
const ROUNDS: (usize, usize) = (10, 24);

/// A machine, and a side that adds a cost to each operation.
#[derive(Debug, Clone, Copy)]
struct World {
    cost_ns: f64,
    operations: usize,
    /// Standard deviation of the logarithm of the machine's speed, which changes over several rounds.
    drift: f64,
    /// Probability with which a busy loop starts or ends at an arrival.
    bursts: f64,
    /// Like `drift`, for each side alone and within a round. So neighbouring differences resemble each other.
    moods: f64,
}

const QUIET: World = World {
    cost_ns: 0.0,
    operations: 1,
    drift: 0.0,
    bursts: 0.0,
    moods: 0.0,
};
const DISTURBED: World = World {
    drift: 0.3,
    bursts: 0.02,
    moods: 0.1,
    ..QUIET
};

/// The state of a world during a run.
struct Machine {
    world: World,
    speed: f64,
    moods: [f64; 2],
    is_busy: bool,
}

impl Machine {
    fn new(world: World, noise: &mut Noise) -> Self {
        Self {
            world,
            speed: noise.normal(),
            moods: [noise.normal(), noise.normal()],
            is_busy: false,
        }
    }

    /// Returns the times of one arrival on both sides. The second turn finds warm caches.
    fn serve(&mut self, noise: &mut Noise) -> [u64; 2] {
        self.speed = wander(self.speed, 0.99, noise);
        self.is_busy ^= noise.uniform() < self.world.bursts;
        let work_ns = BASE_NS * (self.world.drift * self.speed + 0.2 * noise.normal()).exp();
        let second = usize::from(noise.uniform() < 0.5);

        [0, 1].map(|side| {
            self.moods[side] = wander(self.moods[side], 0.8, noise);
            let luck = (self.world.moods * self.moods[side] + 0.1 * noise.normal()).exp();
            let caches = if side == second { 0.9 } else { 1.0 };
            let waits = noise.uniform() < if self.is_busy { 0.4 } else { 0.02 };
            let waited_ns = if waits { 2e7 * noise.uniform() } else { 0.0 };
            (work_ns * luck * caches + waited_ns + self.world.cost_ns * side as f64) as u64
        })
    }
}

/// Returns the next of a series of standard normal numbers with this correlation.
fn wander(last: f64, correlation: f64, noise: &mut Noise) -> f64 {
    correlation * last + (1.0 - correlation * correlation).sqrt() * noise.normal()
}

/// Two sides and their operations.
struct Run {
    totals: [PlacementTotals; 2],
    names: Vec<String>,
}

impl Run {
    fn new(operations: usize) -> Self {
        Self {
            totals: ["base", "other"].map(|name| PlacementTotals::new(name, 0)),
            names: (0..operations).map(|index| index.to_string()).collect(),
        }
    }

    fn add_round(&mut self, arrivals: usize, machine: &mut Machine, noise: &mut Noise) {
        for _ in 0..arrivals {
            let operation = (noise.uniform() * self.names.len() as f64) as usize;
            for (totals, ns) in self.totals.iter_mut().zip(machine.serve(noise)) {
                let duration_ns = Some(ns);
                totals.turns.push(Turn {
                    operation,
                    duration_ns,
                });
            }
        }

        for totals in &mut self.totals {
            totals.blocks.push(BlockTotals {
                round: totals.blocks.len(),
                requests: arrivals as u64,
                served: arrivals as u64,
                errors: 0,
                latencies: Distribution::from_values(Vec::new()),
                operations: Vec::new(),
                schedule_errors: Distribution::from_values(Vec::new()),
                cpu_seconds: None,
            });
        }
    }

    fn compare(&self) -> Comparison {
        let [base, other] = &self.totals;
        let mut comparison = Comparison::between(base, other);
        comparison.compare_operations(base, other, &self.names, Test::new(self.names.len()));
        comparison
    }

    /// Starts anew, and returns the headline when it is precise or the time is over.
    fn headline(&mut self, world: World, noise: &mut Noise) -> Headline {
        for totals in &mut self.totals {
            totals.turns.clear();
            totals.blocks.clear();
        }

        let mut machine = Machine::new(world, noise);
        for rounds in 1.. {
            self.add_round(ARRIVALS_PER_ROUND, &mut machine, noise);
            if rounds < ROUNDS.0 {
                continue;
            }

            let comparison = self.compare();
            if comparison.is_precise(|_| true) || rounds == ROUNDS.1 {
                let metric = comparison.ranked(|_| true)[0].metric.clone();
                return Headline { metric, rounds };
            }
        }
        unreachable!("the last round returns")
    }
}

struct Headline {
    metric: ComparedMetric,
    rounds: usize,
}

fn simulate(world: World) -> Vec<Headline> {
    let mut run = Run::new(world.operations);
    let mut noise = Noise(1);
    (0..RUNS).map(|_| run.headline(world, &mut noise)).collect()
}

fn share(found: &[Headline], is_counted: impl Fn(&Headline) -> bool) -> f64 {
    found.iter().filter(|headline| is_counted(headline)).count() as f64 / found.len() as f64
}

/// Checks that about 95 % of the intervals have the cost. The share of 400 runs varies by one point.
fn check_coverage(world: World) -> Vec<Headline> {
    let found = simulate(world);
    let right = share(&found, |headline| {
        let (low, high) = headline.metric.interval.unwrap();
        (low..=high).contains(&world.cost_ns)
    });
    assert!((0.93..=0.995).contains(&right), "{right} in {world:?}");
    found
}

#[test]
fn equal_sides_seldom_have_a_winner() {
    for world in [
        QUIET,
        DISTURBED,
        World {
            operations: 4,
            ..DISTURBED
        },
    ] {
        let winners = share(&simulate(world), |headline| headline.metric.verdict.has_winner());
        assert!(winners <= 0.06, "{winners} in {world:?}");
    }
}

#[test]
fn intervals_have_a_planted_cost_on_a_disturbed_machine() {
    check_coverage(World {
        cost_ns: 2e5,
        ..DISTURBED
    });
    let found = check_coverage(World {
        cost_ns: 5e6,
        ..DISTURBED
    });
    assert!(share(&found, |headline| headline.rounds == ROUNDS.0) > 0.5);
}

/// The end favours runs that seem calm most where it could come after any round.
#[test]
fn intervals_hold_whichever_round_ends_the_run() {
    for world in [
        World {
            cost_ns: 8e5,
            ..QUIET
        },
        World {
            cost_ns: 2e6,
            ..DISTURBED
        },
    ] {
        let found = check_coverage(world);
        let between = share(&found, |headline| {
            ROUNDS.0 < headline.rounds && headline.rounds < ROUNDS.1
        });
        assert!(between > 0.3, "{between} in {world:?}");
    }
}

#[test]
fn interval_of_the_headline_holds_although_it_is_the_largest_of_equal_changes() {
    check_coverage(World {
        cost_ns: 2e6,
        operations: 4,
        ..QUIET
    });
}

#[test]
fn drift_of_the_machine_does_not_hide_a_cost() {
    let found = simulate(World {
        cost_ns: 1e6,
        drift: 0.3,
        ..QUIET
    });
    assert!(
        found
            .iter()
            .all(|headline| headline.metric.verdict == Verdict::Longer)
    );
}

#[test]
fn few_turns_or_rounds_give_no_interval() {
    for (rounds, arrivals, has_interval) in [(5, 100, false), (19, 1, false), (20, 1, true), (6, 4, true)] {
        let mut noise = Noise(2);
        let mut machine = Machine::new(
            World {
                cost_ns: 1e8,
                ..QUIET
            },
            &mut noise,
        );
        let mut run = Run::new(1);
        for _ in 0..rounds {
            run.add_round(arrivals, &mut machine, &mut noise);
        }

        let comparison = run.compare();
        assert_eq!(
            comparison.ranked(|_| true).len(),
            usize::from(has_interval),
            "{rounds} × {arrivals}"
        );
        assert_eq!(comparison.is_precise(|_| true), has_interval);
    }
}
