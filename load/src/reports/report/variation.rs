//! Withdraws a small difference that two processes with the same code could have too.
//!
//! Each side has its own processes for a whole run, with their own cores, pages of memory and instances. What these do to
//! the speed of a handler is the same in every round, so no interval shows it. A difference that a placement causes is in
//! its calls, and the traces show that part.

use cleave_common::statistics::{PROCESS_VARIATION, Verdict, may_be_process_variation};
use cleave_load_analysis::traced_calls::AwaitedCalls;
use cleave_report::format::whole_percent;

use super::comparison::UNDECIDED;
use super::{ComparedMetric, ComparedOperation, Comparison, Report, answers, edges};

/// Share of a small difference that the calls must explain.
const EXPLAINED_MIN: f64 = 0.5;

impl Report {
    /// Leaves only the verdicts that are too large for the variation between processes, or that the calls explain.
    pub(crate) fn withdraw_process_variation(&mut self) {
        for index in 0..self.comparisons.len() {
            let comparison = &self.comparisons[index];
            let operations = comparison.operations.iter();
            let explained: Vec<(String, Verdict)> = operations
                .filter(|operation| is_explained(self, comparison, operation))
                .map(|operation| (operation.name.clone(), operation.metric.verdict))
                .collect();

            let levels = self
                .levels
                .iter_mut()
                .filter_map(|level| level.comparisons.get_mut(index));
            for comparison in levels.chain([&mut self.comparisons[index]]) {
                comparison.withdraw_unexplained(&explained);
            }
        }
    }
}

/// Says why the headline is not decided, if that is the variation between processes.
pub(super) fn sentence(report: &Report, comparison: &Comparison) -> Option<String> {
    let ranked = answers::ranked(report, comparison);
    ranked.first()?.metric.may_be_process_variation.then(|| {
        format!(
            "No call explains this difference, and the same code can differ by {} between processes.",
            whole_percent(PROCESS_VARIATION)
        )
    })
}

fn is_explained(report: &Report, comparison: &Comparison, operation: &ComparedOperation) -> bool {
    let overhead_ns = |path: &[AwaitedCalls]| path.iter().map(|calls| calls.overhead_ns).sum::<f64>();
    let metric = &operation.metric;
    edges::critical_paths(report, comparison, &operation.name).is_some_and(|(base, other)| {
        (overhead_ns(other) - overhead_ns(base)) / (metric.other - metric.base) >= EXPLAINED_MIN
    })
}

impl Comparison {
    /// A metric of all requests is explained if an operation with the same verdict is.
    fn withdraw_unexplained(&mut self, explained: &[(String, Verdict)]) {
        for metric in &mut self.differences {
            if explained.iter().all(|(_, verdict)| *verdict != metric.verdict) {
                metric.withdraw_if_small();
            }
        }
        for operation in &mut self.operations {
            if explained.iter().all(|(name, _)| *name != operation.name) {
                operation.metric.withdraw_if_small();
            }
        }
    }
}

impl ComparedMetric {
    /// Extends the interval to 0, so that it agrees with the verdict.
    fn withdraw_if_small(&mut self) {
        let is_small = |interval: &(f64, f64)| may_be_process_variation(self.base, *interval);
        let Some((low, high)) = self
            .interval
            .filter(is_small)
            .filter(|_| self.verdict.has_winner())
        else {
            return;
        };

        self.interval = Some((low.min(0.0), high.max(0.0)));
        self.ratio = self
            .ratio
            .map(|(ratio, low, high)| (ratio, low.min(1.0), high.max(1.0)));
        self.verdict = Verdict::Undecided;
        UNDECIDED.clone_into(&mut self.answer);
        self.resolution = Some(PROCESS_VARIATION + (high - low) / self.base);
        self.may_be_process_variation = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reports::report::tests::comparison;

    /// Judges an operation of 100 ms, to which a split adds so many ms ± 1, and its calls so many.
    fn judged(added_ms: f64, of_calls_ms: f64) -> Report {
        let mut report = comparison();
        for (side, overhead_ms) in report.placements.iter_mut().zip([0.0, of_calls_ms]) {
            let operation = side
                .operations
                .iter_mut()
                .find(|operation| operation.name == "index");
            operation.unwrap().critical_path = Some(vec![AwaitedCalls {
                overhead_ns: overhead_ms * 1e6,
                ..AwaitedCalls::default()
            }]);
        }

        let metric = ComparedMetric {
            quantity: "p50".to_owned(),
            base: 100e6,
            other: (100.0 + added_ms) * 1e6,
            difference: Some(added_ms * 1e6),
            interval: Some(((added_ms - 1.0) * 1e6, (added_ms + 1.0) * 1e6)),
            verdict: if added_ms > 0.0 { Verdict::Longer } else { Verdict::Shorter },
            ..ComparedMetric::default()
        };
        report.comparisons[0].operations[0].metric = metric.clone();
        report.comparisons[0].differences = vec![metric];
        report.withdraw_process_variation();
        report
    }

    #[test]
    fn small_difference_needs_calls_that_explain_it() {
        for (added_ms, of_calls_ms, verdict) in [
            (-7.0, 0.3, Verdict::Undecided),
            (7.0, 0.3, Verdict::Undecided),
            (7.0, 5.0, Verdict::Longer),
            (-7.0, -5.0, Verdict::Shorter),
            (-12.0, 0.3, Verdict::Shorter),
        ] {
            let report = judged(added_ms, of_calls_ms);
            let found = &report.comparisons[0];
            assert_eq!(
                found.operations[0].metric.verdict, verdict,
                "{added_ms} {of_calls_ms}"
            );
            assert_eq!(found.differences[0].verdict, verdict, "{added_ms} {of_calls_ms}");
        }
    }

    #[test]
    fn report_gives_the_reason_and_advises_no_longer_run() {
        let stored = judged(-7.0, 0.3).to_json();
        let report = Report::from_json(stored.as_bytes()).unwrap();
        assert_eq!(
            report.comparisons[0].operations[0].metric.interval,
            Some((-8e6, 0.0))
        );

        let text = report.to_document().to_text().replace('\n', " ");
        assert!(text.contains("No call explains this difference"), "{text}");
        assert!(
            !text.contains("takes less time") && !text.contains("a longer --duration"),
            "{text}"
        );
    }
}
