//! Measures whether a split protects the other operations from handlers that use all the CPU time that they get.
//!
//! Both sides have all cores of the node, and the split gives half of them to the handlers. One side works at a time.
//!
//! Leaving cores to the load generator and the home node would be unfair: a process keeps one of its threads free of long
//! calls, which helps the monolith only while it has a core for each thread. So their waits are measured instead.

mod block;
mod judgement;
mod planning;

use std::time::Duration;

use anyhow::{Context, ensure};
use cleave_common::statistics::{OBSERVATIONS_MIN, median};
use cleave_load_generator::progress::Event;
use cleave_protocol::api::experiments::{CoreDivision, Overlay};
use cleave_report::format;

use self::block::Loads;
use self::judgement::Block;
use self::planning::{Operations, Split};
use super::Run;
use crate::node::api::Freshness;
use crate::reports::faults::{Busy, BusyOutcome};
use crate::reports::focus::Focus;

/// Length of a block that only shows whether the handlers become busy.
const TRIAL: Duration = Duration::from_millis(500);
/// Number of such blocks. The first can be spent on starting instances.
const TRIALS: usize = 2;

impl Run<'_> {
    /// Makes each process of a split busy in turn. `known` is the focus of a comparison of these sides. Returns early if
    /// the run is stopped.
    pub(super) async fn make_all_busy(&self, known: Option<&Focus>) -> anyhow::Result<()> {
        let handlers = Vec::from_iter(self.calls_per_s.keys().cloned());
        let splits = planning::splits(&self.plan.sides, &handlers);
        ensure!(
            !splits.is_empty(),
            "no side splits off {}, so none can be made busy; name a handler with --split",
            format::list(&handlers)
        );

        for split in splits {
            let measuring = Box::pin(self.make_busy(&split, known));
            let Some(measured) = self.driver.stop.or_stopped(measuring).await else {
                break;
            };
            if !self.lease.is_undisturbed().await || self.driver.stop.is_stopped() {
                break;
            }

            let busy = measured?;
            self.driver.phase(format!("  {}", busy.sentence()));
            self.busy.lock().push(busy);
        }
        Ok(())
    }

    async fn make_busy(&self, split: &Split, known: Option<&Focus>) -> anyhow::Result<Busy> {
        let mut busy = Busy {
            handlers: split.handlers.clone(),
            side: self.plan.sides[split.sides[1]].name.clone(),
            ..Busy::default()
        };
        busy.outcome = match self.prepare(split, known, &mut busy).await? {
            Err(obstacle) => obstacle,
            Ok(loads) => {
                self.divide_cores(split, Some(busy.own_cores)).await?;
                let outcome = self.compare(split, &loads, &mut busy).await;
                self.divide_cores(split, None).await?;
                outcome?
            }
        };
        Ok(busy)
    }

    /// Chooses the cores and the loads, and writes them into the result. Returns the obstacle if there is one.
    async fn prepare(
        &self,
        split: &Split,
        known: Option<&Focus>,
        busy: &mut Busy,
    ) -> anyhow::Result<Result<Loads, BusyOutcome>> {
        let mut figures = Vec::new();
        for side in split.sides {
            let own = self.sides.api(side).side_figures(Freshness::Counters).await?;
            figures.push(own.context("read the figures of a side")?);
        }
        let cores = match planning::cores(&figures) {
            Ok(cores) => cores,
            Err(obstacle) => return Ok(Err(obstacle)),
        };

        let focus = match known.filter(|focus| focus.handlers == split.handlers) {
            Some(focus) => focus.clone(),
            None => {
                let sides = split.sides.map(|side| self.plan.sides[side].clone());
                let base = self.sides.token(split.sides[0]);
                Focus::find(self.driver.options, &sides, &split.handlers, &base).await?
            }
        };
        let scenario = &self.driver.work.scenario;
        let without_fault = split.sides.map(|side| &self.side_runs[side].without_fault[..]);
        let operations = match Operations::choose(scenario, self.plan, &focus, &without_fault.concat()) {
            Ok(operations) => operations,
            Err(obstacle) => return Ok(Err(obstacle)),
        };

        busy.cores = cores;
        busy.own_cores = cores / 2;
        busy.users = planning::users(busy.own_cores);
        busy.busy_operations = operations.busy.operation_names();
        busy.other_operations = operations.others.operation_names();
        busy.other_rate_per_s = operations.other_rate_per_s;

        let mut edges = figures.iter().flat_map(|side| &side.edges);
        Ok(Ok(Loads {
            has_messages: edges
                .any(|edge| planning::carries_messages([&edge.caller, &edge.callee], edge.transport)),
            handlers: split.handlers.clone(),
            users: busy.users,
            operations,
        }))
    }

    /// Confines both sides to the same cores, of which the split gives some to its handlers. `None` frees them.
    async fn divide_cores(&self, split: &Split, own_cores: Option<u32>) -> anyhow::Result<()> {
        let divisions = [
            own_cores.map(|_| CoreDivision::default()),
            own_cores.map(|count| CoreDivision {
                handlers: split.handlers.clone(),
                count,
            }),
        ];
        for (side, cores) in split.sides.into_iter().zip(divisions) {
            let overlay = Overlay {
                cores,
                ..self.sides.overlay(side)
            };
            self.sides.set(side, &overlay).await?;
        }
        Ok(())
    }

    /// Runs the rounds if the handlers become busy, and writes their figures into the result.
    async fn compare(&self, split: &Split, loads: &Loads, busy: &mut Busy) -> anyhow::Result<BusyOutcome> {
        (self.driver.sink)(&Event::Notice(format!(
            "Sending the operations that need {} as fast as they are served, also those that write.",
            format::list(&split.handlers)
        )));

        let [base, other] = split.sides;
        let mut obstacle = None;
        for trial in 0..TRIALS {
            let block = self.busy_block(other, loads, "trial", trial, TRIAL).await?;
            obstacle = judgement::check_saturation(busy, &[block]);
            if obstacle.is_none() {
                break;
            }
        }
        if let Some(obstacle) = obstacle {
            return Ok(obstacle);
        }

        let length = loads.operations.block_length();
        let look_s = (length * 2 * OBSERVATIONS_MIN as u32).as_secs();
        (self.driver.sink)(&Event::Notice(format!(
            "Keeping {} busy on one side after the other: at least {look_s} s, and {} times as long if that leaves it open.",
            format::list(&split.handlers),
            judgement::LOOKS
        )));
        // The base starts its instances too.
        self.busy_block(base, loads, "trial", 0, TRIAL).await?;

        let mut calm = loads.clone();
        calm.users = 0;
        let mut block = self.busy_block(base, &calm, "only the others", 1, length).await?;
        busy.calm_median_ns = Some(median(&mut block.others_ns));

        let names = split.sides.map(|side| self.plan.sides[side].name.as_str());
        let mut blocks: [Vec<Block>; 2] = Default::default();
        let mut outcome = BusyOutcome::Undecided;
        for rounds in (1..=judgement::LOOKS).map(|look| look * OBSERVATIONS_MIN) {
            for round in blocks[0].len()..rounds {
                let label = format!("round {} of {rounds}", round + 1);
                // Each side is the first in every other round, so a drift favours neither.
                for index in [round % 2, 1 - round % 2] {
                    let block = self.busy_block(split.sides[index], loads, &label, TRIALS + round, length);
                    blocks[index].push(block.await?);
                }
            }

            if let Some(obstacle) = judgement::check_saturation(busy, &blocks[1]) {
                busy.sides.clear();
                return Ok(obstacle);
            }
            outcome = judgement::judge(busy, names, &blocks);
            if matches!(
                outcome,
                BusyOutcome::Protected | BusyOutcome::Harmed | BusyOutcome::Same
            ) {
                break;
            }
        }
        Ok(outcome)
    }
}
