//! Plans and verdicts of comparisons whose blocks are simulated, so that they take no time and have a known truth.

use std::sync::Arc;

use cleave_common::splitmix64::{mix, to_unit_f64};
use cleave_load_generator::capacity::CapacityOutcome;
use cleave_load_generator::client::Failure;
use cleave_load_generator::open_loop;
use cleave_load_generator::recorder::{Recorder, Sample};
use cleave_load_generator::stop::{self, StopHandle};
use cleave_load_generator::test_server::ClosedPort;
use cleave_load_model::scenario::Scenario;
use cleave_load_model::schedule::Arrivals;
use cleave_protocol::api::load_tests::LoadWarningKind;
use cleave_protocol::api::placement::Placement;

use super::*;
use crate::experiments::run::USERS;
use crate::experiments::runs::Store;
use crate::experiments::runs::diff::Baseline;
use crate::experiments::trial::Speed;
use crate::node::server_stats::{ServerStats, Traffic};
use crate::reports::diff::RunDiff;
use crate::reports::plan::{Measurement, schedule_hash};

const SWITCH: Duration = Duration::from_millis(300);
/// Number of requests that the node serves at once.
const CONCURRENCY: f64 = 8.0;

/// The truth about a node.
#[derive(Clone, Default)]
struct World {
    /// Time of a request on each side.
    request_ms: Vec<f64>,
    /// Largest share by which a block is faster or slower.
    noise: f64,
    /// Number of the first block that a new version makes ten times slower.
    deployment: Option<u64>,
    /// Requests of other clients in each block.
    other_requests: u64,
}

struct SimulatedBlocks {
    world: World,
    now: Instant,
    side: usize,
    blocks: u64,
    stop: StopHandle,
}

impl SimulatedBlocks {
    fn is_deployed(&self) -> bool {
        self.world.deployment.is_some_and(|block| self.blocks >= block)
    }

    fn request_seconds(&self) -> f64 {
        self.world.request_ms[self.side] / if self.is_deployed() { 1e2 } else { 1e3 }
    }
}

impl Blocks for SimulatedBlocks {
    fn now(&self) -> Instant {
        self.now
    }

    async fn prepare(
        &mut self,
        _: &mut Driver<'_>,
        side: usize,
        _: Option<f64>,
        _: &[usize],
    ) -> anyhow::Result<bool> {
        self.side = side;
        self.now += SWITCH;
        Ok(true)
    }

    fn preparation_time(&self, _: f64) -> Duration {
        SWITCH * self.world.request_ms.len() as u32
    }

    async fn try_side(&mut self, driver: &Driver<'_>, _: usize, _: f64) -> Result<Speed, Option<Failure>> {
        let request_seconds = self.request_seconds();
        let steps = driver
            .work
            .scenario
            .operations
            .iter()
            .map(|operation| operation.steps.len() as f64);
        Ok(Speed {
            operations: steps
                .map(|steps| Some(Duration::from_secs_f64(steps * request_seconds)))
                .collect(),
            request_seconds,
            per_s: CONCURRENCY / request_seconds,
            is_saturated: true,
        })
    }

    async fn open_loop(&mut self, _: &mut Driver<'_>, plan: &OpenLoopPlan) -> anyhow::Result<Outcome> {
        self.blocks += 1;
        let luck = 1.0 + self.world.noise * (2.0 * to_unit_f64(mix(plan.seed ^ self.blocks)) - 1.0);
        let time = Duration::from_secs_f64(self.request_seconds() * luck);
        let period = self.now + plan.warmup..self.now + plan.warmup + plan.duration;
        self.now = period.end;

        let operations = &plan.work.scenario.operations;
        let mut recorder = Recorder::new(operations.len());
        for arrival in plan.schedule(plan.seed, None, plan.duration) {
            let sent = period.start + Duration::from_nanos(arrival.at_ns);
            let sample = |step| Sample {
                operation: arrival.operation,
                first: step == 0,
                intended: sent,
                sent,
                end: sent + time,
                retries: 0,
                has_logged_in: false,
                status: Some(200),
                outcome: Ok(()),
                trace_id: None,
            };
            let samples = Vec::from_iter((0..operations[arrival.operation].steps.len()).map(sample));
            recorder.window.add(&samples, &period);
            recorder.record_operation(&samples);
        }

        // Every request needs 1 ms of CPU time.
        let usage = |own: u64, other: u64| ServerStats {
            cpu_seconds: Some((own + other) as f64 / 1e3),
            traffic: Some(Traffic { own, other }),
            ..ServerStats::default()
        };
        Ok(Outcome {
            before: usage(0, 0),
            during: Vec::new(),
            after: usage(recorder.requests, self.world.other_requests),
            recorder,
            period,
            seconds: plan.duration.as_secs_f64(),
            elapsed_seconds: plan.duration.as_secs_f64(),
            due: open_loop::due(plan, plan.duration),
            interrupted: false,
        })
    }

    async fn closed_loop(
        &mut self,
        _: &mut Driver<'_>,
        _: String,
    ) -> anyhow::Result<CapacityOutcome<ServerStats>> {
        self.now += ComparisonTiming::default().capacity;
        Ok(CapacityOutcome {
            per_s: CONCURRENCY / self.request_seconds(),
            recorder: Recorder::default(),
            before: ServerStats::default(),
            after: ServerStats::default(),
            users: USERS,
        })
    }

    async fn is_undisturbed(&self) -> bool {
        if self.is_deployed() {
            self.stop.stop();
        }
        !self.is_deployed()
    }
}

fn world(request_ms: &[f64], noise: f64) -> World {
    World {
        request_ms: request_ms.to_vec(),
        noise,
        ..World::default()
    }
}

/// Returns a scenario whose operations have these names and numbers of steps.
fn scenario(operations: &[(&str, usize)]) -> Scenario {
    let operation = |(name, steps): &(&str, usize)| {
        format!(
            "[[operations]]\nname = '{name}'\nsteps = [{}]\n",
            "{ path = '/' },".repeat(*steps)
        )
    };
    Scenario::parse(&String::from_iter(operations.iter().map(operation))).unwrap()
}

/// Compares the sides of a world at 40 requests/s within 60 s, unless `change` says otherwise. Also returns how long
/// that took.
async fn simulate(world: World, change: impl FnOnce(&mut Compare)) -> (Report, Duration) {
    let nobody = ClosedPort::reserve();
    let names = ["a", "b", "c"].into_iter().take(world.request_ms.len());
    let mut compare = Compare {
        options: Options {
            target: nobody.url.clone(),
            server: nobody.url.as_str().into(),
            scenario: scenario(&[("page", 1)]),
            arrivals: Arrivals::Poisson,
            users: USERS,
            adds_users: false,
            seed: 7,
            thresholds: Vec::new(),
        },
        sides: names.map(|name| Side::new(name, Placement::default())).collect(),
        rates_per_s: vec![40.0],
        slo: None,
        budget: Duration::from_secs(60),
        timing: ComparisonTiming::default(),
        focus: None,
        baseline_focus: None,
        repeated: None,
    };
    change(&mut compare);

    let (handle, stop) = stop::channel();
    let sink: Sink = Arc::new(|_| {});
    let (driver, _) = Driver::of_any_target(&compare.options, &stop, &sink)
        .await
        .unwrap();
    let began = Instant::now();
    let blocks = SimulatedBlocks {
        world,
        now: began,
        side: 0,
        blocks: 0,
        stop: handle,
    };
    let mut run = Run::new(&compare, driver, blocks);
    run.measure(began).await.unwrap();
    (run.report(), run.blocks.now - began)
}

fn added_ms(report: &Report, operation: &str) -> f64 {
    report.comparisons[0]
        .operation(operation)
        .unwrap()
        .metric
        .difference
        .unwrap()
        / 1e6
}

#[tokio::test]
async fn precise_answer_ends_the_comparison_at_its_first_look() {
    let (report, _) = simulate(world(&[15.0, 60.0], 0.01), |_| {}).await;
    assert!((added_ms(&report, "page") - 45.0).abs() < 1.0);
    assert_eq!((report.rounds, report.rate_per_s), (6, 40.0));
    assert!(report.placements.iter().all(|side| side.capacity_per_s.is_none()));

    let Measurement::Comparison(plan) = report.plan.unwrap().measurement else {
        panic!("not a comparison");
    };
    assert_eq!(plan.rounds, 6, "a repetition sends the same requests");
}

#[tokio::test]
async fn equal_sides_have_no_winner_and_use_the_time_limit() {
    for seed in 1..=3 {
        let (report, took) = simulate(world(&[20.0, 20.0], 0.3), |compare| compare.options.seed = seed).await;
        let p50 = report.comparisons[0].metric("p50").unwrap();
        assert_eq!(
            (p50.answer.as_str(), report.rounds),
            ("inconclusive", 18),
            "seed {seed}"
        );
        assert!((50..60).contains(&took.as_secs()), "{took:?}");
    }
}

#[tokio::test]
async fn rates_follow_from_the_slowest_side() {
    let (report, _) = simulate(world(&[10.0, 50.0], 0.0), |compare| compare.rates_per_s.clear()).await;
    let rates = Vec::from_iter(report.levels.iter().map(|level| level.rate_per_s));
    assert_eq!(rates, [30.0, 40.0, 80.0, 120.0], "of a capacity of 160");
}

#[tokio::test]
async fn short_time_is_spent_on_the_operation_that_changes_most() {
    let scenario = scenario(&[("a", 1), ("long", 3), ("b", 1), ("c", 1)]);
    let (report, _) = simulate(world(&[1.0, 151.0], 0.0), |compare| {
        compare.budget = Duration::ZERO;
        compare.options.scenario = scenario.clone();
        compare.focus = Some(Focus {
            operations: scenario.operation_names(),
            weights: vec![1; 4],
            ..Focus::default()
        });
    })
    .await;
    let focus = report.focus().unwrap();
    assert_eq!(focus.weights, [1, 12, 1, 1]);
    assert!((added_ms(&report, "long") - 450.0).abs() < 1.0);

    let plan = report.plan.as_ref().unwrap();
    let repeated = schedule_hash(
        &focus.apply(&scenario),
        plan.arrivals,
        plan.seed,
        &plan.measurement,
    );
    assert_eq!(repeated, plan.schedule_hash);
}

#[tokio::test]
async fn threshold_of_the_capacity_is_checked_at_a_fixed_rate() {
    let thresholds = vec!["capacity>500".parse().unwrap()];
    let (report, _) = simulate(world(&[10.0, 50.0], 0.0), |compare| {
        compare.options.thresholds = thresholds
    })
    .await;
    let found = Vec::from_iter(
        report
            .thresholds
            .iter()
            .map(|checked| (checked.value, checked.held)),
    );
    assert_eq!(found, [(Some(800.0), true), (Some(160.0), false)]);
}

#[tokio::test]
async fn report_has_only_the_rounds_before_a_change() {
    for (block, rounds) in [(1, 0), (7, 3), (8, 3), (9, 4)] {
        let deployment = Some(block);
        let (report, _) = simulate(
            World {
                deployment,
                ..world(&[10.0, 20.0], 0.0)
            },
            |_| {},
        )
        .await;
        assert_eq!((report.rounds, report.interrupted), (rounds, true));
        for side in &report.placements {
            assert_eq!(side.requests, report.placements[0].requests);
            assert!(
                side.latency_ns.unwrap_or_default().max < 21_000_000,
                "{block}: {:?}",
                side.latency_ns
            );
        }
    }
}

#[tokio::test]
async fn other_traffic_takes_the_place_of_the_cpu_time() {
    for (other_requests, expected) in [
        (0, "1.00 ms → 1.00 ms"),
        (40, "not known, because of other traffic"),
    ] {
        let (report, _) = simulate(
            World {
                other_requests,
                ..world(&[10.0, 20.0], 0.0)
            },
            |_| {},
        )
        .await;
        let text = report.to_document().to_text();
        assert!(
            text.contains(&format!("CPU time per request: {expected}")),
            "{text}"
        );

        let warning = report
            .warnings()
            .into_iter()
            .find(|warning| warning.kind == LoadWarningKind::OtherTraffic);
        let is_counted = warning.map(|warning| warning.text.contains(" 480 requests "));
        assert_eq!(is_counted, (other_requests > 0).then_some(true));
    }
}

#[tokio::test]
async fn side_has_one_median_in_all_comparisons_and_in_the_list() {
    let (mut report, _) = simulate(world(&[10.0, 12.0, 40.0], 0.4), |_| {}).await;
    let folder = tempfile::tempdir().unwrap();
    let store = Store::new(folder.path());
    store.save(&mut report, None, 0).unwrap();
    let listed = store.list().unwrap().remove(0).placements;

    for (comparison, other) in report.comparisons.iter().zip(1..) {
        let page = &comparison.operation("page").unwrap().metric;
        for (side, median) in [(0, page.base as u64), (other, page.other as u64)] {
            assert_eq!(listed[side].p50_ns, Some(median));
            assert_eq!(report.levels[0].placements[side].latency_ns.unwrap().p50, median);
            assert_eq!(
                report.placements[side].operations[0].duration_ns.unwrap().p50,
                median
            );
        }
    }
}

#[tokio::test]
async fn only_operation_has_the_verdict_of_all_requests() {
    let (report, _) = simulate(world(&[20.0, 20.0], 0.3), |compare| compare.options.seed = 1).await;
    let comparison = &report.comparisons[0];
    assert_eq!(comparison.metric("p50"), Some(&comparison.operations[0].metric));
}

#[tokio::test]
async fn diff_names_causes_other_than_the_modules() {
    let (earlier, _) = simulate(world(&[10.0, 20.0], 0.01), |_| {}).await;
    let (slower, _) = simulate(world(&[13.0, 26.0], 0.01), |compare| {
        compare.sides[1].placement.delay = Some("2ms".parse().unwrap());
    })
    .await;
    let baseline = Baseline {
        name: "run 1".to_owned(),
        runs: vec![earlier],
        tolerance: 0.1,
    };

    let diff = RunDiff::new(&baseline, &slower).unwrap();
    assert_eq!(
        diff.other_load.as_deref(),
        Some("run 1 had no network delay, and this run a network delay of 2ms")
    );
    assert!(
        diff.summary().contains("varies between runs"),
        "{}",
        diff.summary()
    );

    let same = RunDiff::new(&baseline, baseline.newest()).unwrap();
    assert!(same.other_load.is_none() && !same.summary().contains("varies"));
}
