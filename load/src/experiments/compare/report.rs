//! Evaluates the rounds of a comparison: its first answer, and its report.

use cleave_common::statistics::Test;
use cleave_load_generator::progress::Event;
use cleave_load_generator::recorder::nanos;
use cleave_load_model::scenario::Scenario;
use futures_util::future::join_all;

use super::Run;
use super::blocks::Blocks;
use super::caveats::caveats;
use crate::experiments::run::{Options, check_thresholds};
use crate::node::edges;
use crate::reports::plan::{ComparisonPlan, HigherLoadsPlan, Load, Measurement, RunPlan, Stage};
use crate::reports::report::levels::{self, Level};
use crate::reports::report::{ComparedOperation, Comparison, PlacementResult, Report};
use crate::statistics::rounds::PRECISION_OF_FIRST_ANSWER;

impl<B: Blocks> Run<'_, B> {
    /// Gives the first answer early, if each side has a change that is known well enough.
    pub(super) fn announce_answer_if_known(&mut self, comparisons: &[Comparison]) {
        if self.owes_first_answer && comparisons.iter().all(has_known_change) {
            self.announce_answer();
        }
    }

    /// Tells the user the largest change that is known well enough, or else what there is.
    pub(super) fn announce_answer(&mut self) {
        self.owes_first_answer = false;
        let mut report = self.report();
        for comparison in &mut report.comparisons {
            if has_known_change(comparison) {
                comparison.operations.retain(is_known_change);
            }
        }

        let outlook = "This is a first result. Rare operations, capacities and higher loads follow, unless you stop now.";
        for notice in report.latency_answers().into_iter().chain([outlook.to_owned()]) {
            (self.driver.sink)(&Event::Notice(notice));
        }
    }

    fn stage_of(&self, load: usize) -> &Stage {
        let mut stages = self.stages.iter();
        stages
            .find(|stage| stage.loads.contains(&load))
            .expect("each load is added with its stage")
    }

    /// Compares the placements at each load, and their operations at the one that the report describes in detail.
    fn levels(&self) -> Vec<Level> {
        let loads = self.shared_loads();
        let asked = self.asked_operations().len();
        let mut levels = Vec::from_iter(loads.iter().enumerate().map(|(index, load)| {
            // A later stage changes no earlier answer. The operations are the answer, so the other metrics take no
            // evidence from them.
            let so_far = self.stage_of(index).loads.end.min(loads.len());
            let questions = (so_far * Comparison::METRICS + asked) * (self.compare.sides.len() - 1);
            Level::new(*load, &self.totals[index], Test::new(questions))
        }));

        let detailed = self.detailed_load();
        let totals = &self.totals[detailed];
        let level = &mut levels[detailed];
        // The answer of a focus, and a first one, are also given if the run is spoiled, with a warning.
        if !level.limited || self.focus.is_some() || self.compare.has_first_answer() {
            for (comparison, other) in level.comparisons.iter_mut().zip(&totals[1..]) {
                comparison.compare_operations(&totals[0], other, &self.operations, self.test_of_operations());
            }
        }
        levels
    }

    /// Describes the comparison, so that it can be repeated.
    fn plan(&self) -> RunPlan {
        let layout = self.stage_of(0).layout;
        let rate_limit = |held: &f64| held.is_finite().then_some(*held);
        let comparison = ComparisonPlan {
            sides: self.compare.sides.clone(),
            focus: self.focus.clone(),
            loads: self.loads.clone(),
            rate_limits: self.held.iter().map(rate_limit).collect(),
            slo: self.compare.slo.as_ref().map(ToString::to_string),
            rounds: layout.rounds,
            block_ns: nanos(layout.block),
            takes_turns: layout.takes_turns,
            higher_loads: self.stages.get(1).map(|Stage { layout, .. }| HigherLoadsPlan {
                rounds: layout.rounds,
                block_ns: nanos(layout.block),
            }),
            faults: None,
            switch_warmup_ns: nanos(self.compare.timing.warmup),
            block_warmup_ns: nanos(self.compare.timing.block_warmup),
        };
        // The weights can have changed since the start.
        let options = Options {
            scenario: Scenario::clone(&self.driver.work.scenario),
            ..self.driver.options.clone()
        };
        RunPlan::new(&options, Measurement::Comparison(comparison))
    }

    /// Returns the loads at which all sides were measured. They are the lowest ones.
    fn shared_loads(&self) -> &[Load] {
        let slowest = self.held.iter().copied().fold(f64::INFINITY, f64::min);
        let is_shared = |load: &&Load| levels::is_measured(load, slowest);
        &self.loads[..self.loads.iter().take_while(is_shared).count()]
    }

    /// Returns the index of the load that the report describes in detail.
    fn detailed_load(&self) -> usize {
        let shared = &self.totals[..self.shared_loads().len()];
        // A stopped run has loads without a round.
        let measured = shared
            .iter()
            .take_while(|totals| totals.iter().all(|side| !side.blocks.is_empty()));
        levels::detailed(measured.map(Vec::as_slice))
    }

    /// Reads the calls between handlers at the load that the report describes in detail.
    pub(super) async fn read_calls(&mut self) {
        let load = self.detailed_load();
        for (totals, queries) in self.totals[load].iter_mut().zip(&mut self.queries) {
            totals.queries = std::mem::take(queries);
        }

        let count = self.requests_to_read(load);
        let scenario = &self.driver.options.scenario;
        let sides = self.totals[load].iter_mut().zip(self.blocks.apis());
        let reading = sides.map(|(totals, api)| async move {
            let calls = edges::read(&api, scenario, &totals.periods, count, &mut totals.statements);
            totals.calls = Some(calls.await?);
            anyhow::Ok(())
        });
        if let Some(error) = join_all(reading).await.into_iter().find_map(Result::err) {
            let note = format!("the calls between handlers could not be read: {error:#}");
            self.driver.notes.push(note);
        }
    }

    /// Returns the number of requests of each side whose traces are read. A focus needs only those of its operations.
    fn requests_to_read(&self, load: usize) -> usize {
        let Some(focus) = &self.focus else {
            return edges::READ_MAX;
        };
        let is_asked = |operation: &usize| focus.operations.contains(&self.operations[*operation]);
        let asked: Vec<usize> = (0..self.operations.len()).filter(is_asked).collect();
        edges::requests_for(&asked, &self.totals[load][0].periods)
    }

    pub(super) fn report(&self) -> Report {
        let options = self.driver.options;
        let plan = self.plan();
        let levels = self.levels();
        let knee = self.compare.slo.as_ref().map(|slo| self.knees(slo));
        let detailed = self.detailed_load();
        let totals = &self.totals[detailed];
        let complete = totals
            .iter()
            .map(|totals| totals.blocks.len())
            .min()
            .unwrap_or_default();
        let mut report = Report {
            rate_per_s: levels[detailed].rate_per_s,
            rounds: complete,
            block_seconds: self.stage_of(detailed).layout.block.as_secs_f64(),
            placements: totals
                .iter()
                .map(|totals| PlacementResult::new(totals, &self.operations))
                .collect(),
            comparisons: levels[detailed].comparisons.clone(),
            levels,
            knee,
            ..self.driver.report(plan, totals)
        };
        report.unify_percentiles();
        report.withdraw_process_variation();
        if report.interrupted {
            // Whoever stops at a pleasing moment would otherwise choose the verdict.
            let of_levels = report.levels.iter_mut().flat_map(|level| &mut level.comparisons);
            of_levels
                .chain(&mut report.comparisons)
                .for_each(Comparison::withdraw_verdicts);
        }

        let limits = self.generator_limits.iter().flatten();
        report.notes.extend(
            limits.map(|reason| format!("the load generator limited the search for the knee of {reason}")),
        );
        report.notes.extend(caveats(&report));
        check_thresholds(&mut report, &options.thresholds);
        report
    }
}

fn has_known_change(comparison: &Comparison) -> bool {
    comparison.operations.iter().any(is_known_change)
}

fn is_known_change(ComparedOperation { metric, .. }: &ComparedOperation) -> bool {
    metric.verdict.has_winner() && metric.is_precise(PRECISION_OF_FIRST_ANSWER)
}
