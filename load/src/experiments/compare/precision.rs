//! Judges the turns of a comparison after each round: what is known so far, and whether that is precise enough.
//!
//! The end depends on the width of the intervals, and not on a verdict. So it does not favour a difference, nor its absence.

use cleave_common::statistics::Test;
use cleave_load_generator::progress::Event;
use cleave_protocol::api::load_tests::LoadEstimate;

use super::Run;
use super::blocks::Blocks;
use crate::reports::report::Comparison;
use crate::statistics::totals::paired_times;

impl<B: Blocks> Run<'_, B> {
    /// Returns the operations that the answer is about.
    pub(super) fn asked_operations(&self) -> &[String] {
        self.focus
            .as_ref()
            .map_or(&self.operations, |focus| &focus.operations)
    }

    /// Returns the test of the operations, any of which can become the headline.
    pub(super) fn test_of_operations(&self) -> Test {
        Test::new(self.asked_operations().len() * (self.compare.sides.len() - 1))
    }

    /// Returns true if the main operation has run often enough for an interval.
    pub(super) fn has_enough_samples(&self) -> bool {
        let Some(main) = self.main_operation else {
            return true;
        };
        let rounds_min = self.compare.timing.rounds_min;
        self.totals[0].iter().all(|totals| {
            let counts = || totals.blocks.iter().map(|block| block.operations[main].count());
            let rounds = counts().filter(|count| *count > 0 || !totals.turns.is_empty());
            counts().sum::<u64>() >= Comparison::OPERATIONS_MIN && rounds.count() >= rounds_min
        })
    }

    /// Compares the operations of each other side with those of the base, at the first load.
    pub(super) fn compare_turns(&self) -> Vec<Comparison> {
        let (base, others) = self.totals[0].split_first().expect("a comparison has a base");
        let compared = others.iter().map(|other| {
            let mut comparison = Comparison::between(base, other);
            comparison.compare_operations(base, other, &self.operations, self.test_of_operations());
            comparison
        });
        compared.collect()
    }

    /// Reports the headline of each comparison that has one.
    pub(super) fn show_estimates(&self, comparisons: &[Comparison]) {
        let sides = &self.totals[0];
        for (comparison, other) in comparisons.iter().zip(&sides[1..]) {
            let ranked = comparison.ranked(|name| self.asked_operations().contains(name));
            let estimate = ranked.first().and_then(|headline| {
                let operation = self.operations.iter().position(|name| *name == headline.name)?;
                let (low, high) = headline.metric.interval?;
                Some(LoadEstimate {
                    operation: headline.name.clone(),
                    placement: comparison.other.clone(),
                    base_ns: headline.metric.base as u64,
                    added_ns: headline.metric.difference? as i64,
                    interval_ns: (low as i64, high as i64),
                    pairs: paired_times(&sides[0], other, operation).len() as u64,
                })
            });
            if let Some(estimate) = estimate {
                (self.driver.sink)(&Event::Estimate(estimate));
            }
        }
    }

    /// Returns true if further rounds would not improve the headline of any comparison much.
    pub(super) fn is_precise(&self, comparisons: &[Comparison]) -> bool {
        let is_asked = |name: &String| self.asked_operations().contains(name);
        comparisons
            .iter()
            .all(|comparison| comparison.is_precise(is_asked))
    }
}
