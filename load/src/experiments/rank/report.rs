//! Evaluates the rounds of a ranking: the figures of each cut so far, and the report.

use std::collections::BTreeMap;

use cleave_common::statistics::{Difference, LOOKS_MAX, Test, Verdict};
use cleave_load_analysis::ranking::{
    Obstacle, ObstacleKind, OperationChange, RankedCut, Ranking, SharedState,
};
use cleave_load_analysis::shares::narrow_intervals;
use cleave_load_analysis::statements::TracedStatements;
use cleave_load_generator::progress::Event;
use cleave_protocol::api::load_tests::LoadEstimate;
use cleave_protocol::api::placement::{Mode, Placement};
use cleave_protocol::{Cut, HandlerName};
use cleave_report::format::{list, plural};

use super::cpu_time::CpuTime;
use super::samples::Samples;
use super::{Run, stopping};
use crate::experiments::verify::contracts::calls_without_error_type;
use crate::node::edges;
use crate::reports::plan::{Measurement, RankingPlan, RunPlan};
use crate::reports::report::{ComparedOperation, Comparison, PlacementResult, Report};

/// Number of the last rounds whose traces are read.
const TRACED_ROUNDS: usize = 2;
/// Most functions that an obstacle names.
const FUNCTIONS_NAMED_MAX: usize = 2;

impl Run<'_> {
    /// The run ends when its result is clear, so its intervals are those of several looks.
    fn test(&self) -> Test {
        Test {
            looks: LOOKS_MAX,
            ..Test::new(self.cuts.len())
        }
    }

    /// Returns the figures of the rounds so far, with the cuts in the order of their sides.
    pub(super) fn ranking(&self) -> Ranking {
        let mut cuts = Vec::from_iter((1..).zip(&self.cuts).map(|(side, cut)| self.ranked(side, cut)));
        narrow_intervals(&mut cuts, |ranked| {
            (
                ranked.cut.handlers(),
                ranked.cpu_share,
                &mut ranked.cpu_share_interval,
            )
        });

        Ranking {
            base: self.sides[0].name.clone(),
            cuts,
            ..Ranking::default()
        }
    }

    fn ranked(&self, side: usize, cut: &Cut) -> RankedCut {
        let (base, own) = (&self.rounds.samples[0], self.cut_samples(side));
        let placement = Placement {
            mode: Mode::Groups,
            groups: vec![cut.handlers().to_vec()],
            transport: self.sides[side].placement.transport,
            ..Placement::default()
        };

        // The trials may have missed a call that only some values cause.
        let is_affected = |(operation, time): &(usize, Difference)| {
            self.survey.may_use(*operation, cut.handlers()) || time.verdict == Verdict::Longer
        };
        let change = |(operation, time): (usize, Difference)| OperationChange {
            name: self.operations[operation].clone(),
            time: time.into(),
        };
        let mut operations: Vec<_> = self
            .operation_times(&own)
            .filter(is_affected)
            .map(change)
            .collect();
        operations.sort_by(|a, b| b.time.added_ns.total_cmp(&a.time.added_ns));

        let share = self.moved_share(cut, &own).unwrap_or_default();
        RankedCut {
            is_typed: self.rank.typed.contains(cut),
            time: own.request_time(base, &self.mix, self.test()).map(Into::into),
            operations,
            cpu_time: own.added_cpu_time(base, &self.mix, self.test()).map(Into::into),
            cpu_share: share.estimate,
            cpu_share_interval: share.interval,
            cpu_share_max: share.max,
            request_share: self.survey.request_share(cut.handlers()),
            crossing_calls: self.survey.crossing_calls(cut.handlers()),
            crossing_loop: self.survey.crossing_loop(cut.handlers()),
            shared: shared_tables(&self.rounds.totals[0].statements, cut),
            obstacles: self.added_failures(side).collect(),
            ..RankedCut::new(cut.clone(), self.sides[side].name.clone(), placement)
        }
    }

    /// Returns the samples of the monolith and those of a side.
    fn samples(&self, side: usize) -> (&Samples, &Samples) {
        (&self.rounds.samples[0], &self.rounds.samples[side])
    }

    /// Returns the samples from which the figures of an average request of a side follow.
    fn cut_samples(&self, side: usize) -> Samples {
        let (base, own) = self.samples(side);
        let handlers = side.checked_sub(1).map(|cut| self.cuts[cut].handlers());
        own.without_bystanders(base, |operation| {
            handlers.is_none_or(|handlers| self.survey.may_use(operation, handlers))
        })
    }

    fn moved_share(&self, cut: &Cut, own: &Samples) -> Option<MovedShare> {
        let base = &self.rounds.samples[0];
        Some(MovedShare::new(
            own.cpu_share(base, &self.mix)?.value,
            own.cpu_share_interval(base, &self.mix, self.test().risk())?,
            self.traced_share_max(cut),
        ))
    }

    /// Returns the largest share of the CPU time that the traces allow for a cut.
    fn traced_share_max(&self, cut: &Cut) -> Option<f64> {
        let all_ns = self.rounds.samples[0].least_cpu_time_ns(&self.mix, self.test().risk())?;
        Some(self.survey.cpu_time_max_ns(cut.handlers(), self.test().risk())? / all_ns)
    }

    fn operation_times(&self, own: &Samples) -> impl Iterator<Item = (usize, Difference)> {
        let base = &self.rounds.samples[0];
        let time = move |operation| Some((operation, own.operation_time(base, operation, self.test())?));
        (0..self.operations.len()).filter_map(time)
    }

    fn added_failures(&self, side: usize) -> impl Iterator<Item = Obstacle> {
        let (base, own) = self.samples(side);
        self.operations
            .iter()
            .enumerate()
            .filter_map(move |(operation, name)| {
                let (failed, performed) = own.added_failures(base, operation, self.test())?;
                Some(Obstacle {
                    kind: ObstacleKind::Failures,
                    text: format!("\"{name}\" failed {failed} of {performed} times with this cut"),
                })
            })
    }

    /// Reports what each cut adds to its slowest operation, and returns true if the verdict can no longer change.
    pub(super) fn look(&self) -> bool {
        let ranking = self.ranking();
        for (side, ranked) in (1..).zip(&ranking.cuts) {
            if let Some(estimate) = self.estimate(side, ranked) {
                (self.driver.sink)(&Event::Estimate(estimate));
            }
        }

        // More rounds lessen only this error, and not the rest of a share's interval.
        let share_error = |side: usize| {
            let share = self
                .cut_samples(side)
                .cpu_share(&self.rounds.samples[0], &self.mix);
            share.map_or(0.0, |share| share.half_width(self.test().risk()))
        };
        let share_errors: Vec<f64> = (1..self.sides.len()).map(share_error).collect();
        stopping::is_settled(&ranking, &share_errors)
    }

    fn estimate(&self, side: usize, ranked: &RankedCut) -> Option<LoadEstimate> {
        let OperationChange { name, time } = ranked.slowest()?;
        let operation = self.operations.iter().position(|other| other == name)?;
        let (low, high) = time.interval_ns?;
        let parts = self.rounds.samples[side].0.iter().map(|parts| parts[operation]);
        Some(LoadEstimate {
            operation: name.clone(),
            placement: ranked.side.clone(),
            base_ns: time.base_ns as u64,
            added_ns: time.added_ns as i64,
            interval_ns: (low as i64, high as i64),
            pairs: parts.map(|part| part.performed - part.failed).sum(),
        })
    }

    /// Reads the calls and the statements of a side from the traces of its last rounds.
    pub(super) async fn read_calls(&mut self, side: usize) {
        let api = self.rounds.sides.api(side);
        let scenario = &self.rank.options.scenario;
        let totals = &mut self.rounds.totals[side];
        let first = totals
            .periods
            .len()
            .saturating_sub(TRACED_ROUNDS * self.operations.len());

        let periods = &totals.periods[first..];
        match edges::read(&api, scenario, periods, edges::READ_MAX, &mut totals.statements).await {
            Ok(calls) => totals.calls = Some(calls),
            Err(error) => {
                let note = format!("the calls between handlers could not be read: {error:#}");
                self.driver.notes.push(note);
            }
        }
    }

    /// Names the functions across the cut of a side that cannot report a failed call, if there are any.
    pub(super) async fn missing_error_types(&self, side: usize) -> anyhow::Result<Option<Obstacle>> {
        let handlers = self.rounds.sides.api(side).handlers().await?;
        let mut calls: Vec<String> = calls_without_error_type(&handlers)
            .iter()
            .map(|call| format!("\"{call}\""))
            .collect();
        if calls.len() > FUNCTIONS_NAMED_MAX {
            let others = calls.split_off(FUNCTIONS_NAMED_MAX).len() as u64;
            calls.push(plural(others, "other function", "other functions"));
        }

        Ok((!calls.is_empty()).then(|| Obstacle {
            kind: ObstacleKind::NoErrorType,
            text: format!(
                "A failed call of {} traps its caller, for lack of an error type",
                list(&calls)
            ),
        }))
    }

    /// Returns the report without its ranking.
    pub(super) fn report(&self) -> Report {
        let totals = &self.rounds.totals;
        let plan = RankingPlan {
            sides: self.sides.clone(),
        };
        let plan = RunPlan::new(&self.rank.options, Measurement::Ranking(plan));

        let mut report = Report {
            rate_per_s: totals[0].per_second(totals[0].due.requests),
            rounds: self.rounds.count(),
            block_seconds: totals[0].seconds / totals[0].periods.len() as f64,
            placements: (0..totals.len()).map(|side| self.result(side)).collect(),
            comparisons: (1..totals.len()).map(|side| self.comparison(side)).collect(),
            ..self.driver.report(plan, totals)
        };
        report.unify_percentiles();
        report
    }

    /// Returns the results of a side, with the CPU times of the scenario's mix.
    fn result(&self, side: usize) -> PlacementResult {
        let totals = &self.rounds.totals[side];
        let mut result = PlacementResult::new(totals, &self.operations);
        // Each part has another operation, so their sequence says nothing about time.
        result.timeline.clear();
        result.blocks.clear();
        // The sides take turns, so each has only the cores of its own processes.
        result.cores.server = totals.cores(totals.cpu_seconds);

        let samples = self.cut_samples(side);
        let cpu_time = samples.cpu_time(&self.mix);
        result.cpu_seconds_per_request = cpu_time.map(|time| time.all_ns / 1e9);
        for service in &mut result.services {
            let is_moved = |handler: &HandlerName| !self.sides[side].process_of(handler).is_empty();
            let is_cut = service.handlers.iter().any(is_moved);
            let own = |time: CpuTime| (if is_cut { time.cut_ns } else { time.all_ns - time.cut_ns }) / 1e9;
            let estimate = samples.estimate_cpu_time(&self.mix, own);
            let error = estimate.map(|estimate| estimate.half_width(self.test().risk()));

            service.cpu_seconds_per_request = cpu_time.map(own);
            let measured = service.cpu_seconds_per_request.zip(error);
            service.cpu_seconds_interval =
                measured.map(|(seconds, error)| ((seconds - error).max(0.0), seconds + error));
        }
        result
    }

    fn comparison(&self, side: usize) -> Comparison {
        let mut comparison = Comparison::between(&self.rounds.totals[0], &self.rounds.totals[side]);
        let compared = self
            .operation_times(&self.rounds.samples[side])
            .map(|(operation, time)| ComparedOperation {
                name: self.operations[operation].clone(),
                metric: comparison.metric_of("p50", time, self.rounds.count()),
                earlier_differences: Vec::new(),
            });
        comparison.operations = compared.collect();
        comparison
    }
}

/// What is known about the share of a cut in the CPU time: an estimate with its interval, an upper bound, or nothing.
#[derive(Debug, Default, PartialEq)]
struct MovedShare {
    estimate: Option<f64>,
    interval: Option<(f64, f64)>,
    max: Option<f64>,
}

impl MovedShare {
    /// The traces lower the upper end, unless the lower end shows that their few requests have missed a costly case.
    fn new(estimate: f64, (low, high): (f64, f64), traced_max: Option<f64>) -> Self {
        let traced_max = traced_max.filter(|traced| *traced >= low);
        let high = high.min(traced_max.unwrap_or(1.0)).min(1.0);
        let low = low.min(high);

        if low > 0.0 {
            Self {
                estimate: Some(estimate.clamp(low, high)),
                interval: Some((low, high)),
                max: None,
            }
        } else {
            Self {
                max: (high < 1.0).then_some(high),
                ..Self::default()
            }
        }
    }
}

/// Returns the tables that handlers on both sides of a cut use.
fn shared_tables(statements: &TracedStatements, cut: &Cut) -> Vec<SharedState> {
    let shared = statements.tables().filter_map(|table| {
        let mut by_side: BTreeMap<bool, Vec<HandlerName>> = BTreeMap::new();
        for user in &table.users {
            let users = by_side.entry(cut.contains(&user.handler)).or_default();
            users.push(user.handler.clone());
        }

        Some(SharedState {
            name: format!("{}.{}", table.database, table.table),
            inside: by_side.remove(&true)?,
            outside: by_side.remove(&false)?,
            is_written: table.users.iter().any(|user| user.writes),
        })
    });
    shared.collect()
}

#[cfg(test)]
mod tests {
    use cleave_load_analysis::survey::Survey;
    use cleave_load_analysis::test_traces::{names, request, writes};

    use super::*;

    #[test]
    fn share_that_may_be_nothing_has_the_lower_of_two_bounds_whatever_its_estimate() {
        for (estimate, high, traced_max, max) in [
            (0.02, 0.23, Some(0.03), Some(0.03)),
            (0.08, 0.22, Some(0.03), Some(0.03)),
            (0.08, 0.22, Some(2.0), Some(0.22)),
            (-0.5, 0.22, None, Some(0.22)),
            (0.5, 1.2, None, None),
        ] {
            let expected = MovedShare {
                max,
                ..MovedShare::default()
            };
            assert_eq!(MovedShare::new(estimate, (-0.05, high), traced_max), expected);
        }
    }

    #[test]
    fn traces_limit_an_estimate_unless_the_rounds_refute_them() {
        for (traced_max, estimate, high) in [(0.9, 0.3, 0.4), (0.25, 0.25, 0.25), (0.03, 0.3, 0.4)] {
            let share = MovedShare::new(0.3, (0.2, 0.4), Some(traced_max));
            assert_eq!(
                (share.estimate, share.interval),
                (Some(estimate), Some((0.2, high)))
            );
        }
    }

    #[test]
    fn table_is_shared_only_if_the_cut_separates_its_users() {
        let trial = vec![request(&[
            writes("orders", "items"),
            writes("stock", "items"),
            writes("stock", "bins"),
        ])];
        let statements = Survey::new(&[1.0], &[vec![trial]]).statements;
        let shared = |cut: &str| shared_tables(&statements, &cut.parse().unwrap());

        let items = SharedState {
            name: "shop.items".to_owned(),
            inside: names("stock"),
            outside: names("orders"),
            is_written: true,
        };
        assert_eq!(shared("stock"), [items]);
        assert_eq!(shared("orders+stock"), []);
        assert_eq!(shared("web"), []);
    }
}
