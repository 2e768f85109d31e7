//! The result of a run's thresholds and baseline, with which its title begins. A failure always comes first.

use cleave_report::format;

use super::{Report, ThresholdResult};
use crate::reports::diff::RunDiff;

impl ThresholdResult {
    /// Describes the threshold as a missed one.
    pub(super) fn miss_text(&self) -> String {
        format!(
            "The threshold {} was missed in {}: {}.",
            self.threshold, self.placement, self.found
        )
    }
}

/// Names the missed thresholds, if there are any. The warnings have the value of each.
pub(super) fn missed(report: &Report) -> Option<String> {
    let missed: Vec<&ThresholdResult> = report.thresholds.iter().filter(|checked| !checked.held).collect();
    if let [only] = missed[..] {
        return Some(only.miss_text());
    }

    // A threshold has a result for each placement.
    let mut names: Vec<&str> = missed.iter().map(|checked| checked.threshold.as_str()).collect();
    names.dedup();
    match names[..] {
        [] => None,
        [name] => Some(format!("The threshold {name} was missed.")),
        _ => Some(format!("The thresholds {} were missed.", format::list(&names))),
    }
}

/// Counts the thresholds that were met.
pub(super) fn held(report: &Report) -> Option<String> {
    let held = report.thresholds.iter().filter(|checked| checked.held).count() as u64;
    (held > 0).then(|| format!("{} held.", format::plural(held, "threshold", "thresholds")))
}

/// Returns the answer of a load test whose checks have passed. Any other experiment has asked a question of its own.
pub(super) fn passed(report: &Report) -> Option<String> {
    let is_load_test = report.comparisons.is_empty()
        && report.ranking.is_none()
        && report.peak.is_none()
        && report.resilience.is_none()
        && report.scale.is_none();
    let has_answers = report.placements.iter().all(|side| side.requests > side.errors);
    let against_baseline = report.baseline.as_ref().and_then(RunDiff::without_regression);

    against_baseline
        .or_else(|| held(report))
        .filter(|_| is_load_test && has_answers)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::experiments::runs::diff::Baseline;
    use crate::experiments::runs::junit;
    use crate::reports::changed_answers::ChangedAnswers;
    use crate::reports::diff::CallsDiff;
    use crate::reports::report::tests::comparison;

    fn load_test() -> Report {
        let mut report = comparison();
        report.comparisons.clear();
        report.placements.truncate(1);
        report
    }

    fn against_itself(mut report: Report) -> Report {
        let baseline = Baseline {
            name: "run 1".to_owned(),
            runs: vec![report.clone()],
            tolerance: 0.1,
        };
        report.baseline = Some(RunDiff::new(&baseline, &report).unwrap());
        report
    }

    fn with_more_calls(report: Report) -> Report {
        let mut report = against_itself(report);
        let diff = report.baseline.as_mut().unwrap();
        diff.compared_operations = 1;
        diff.calls = vec![CallsDiff {
            operation: "index".to_owned(),
            caller: "frontend".to_owned(),
            callee: "catalog".to_owned(),
            baseline: 1,
            run: 21,
        }];
        report
    }

    fn with_missed_threshold(mut report: Report) -> Report {
        report.thresholds[0].threshold = "rate>200".to_owned();
        report.thresholds[0].held = false;
        report
    }

    #[test]
    fn every_format_begins_with_the_failure() {
        let mut changed = with_missed_threshold(comparison());
        changed.changed_answers = vec![ChangedAnswers::default()];
        let missed = "The threshold rate";

        for (mut report, failure) in [
            (with_missed_threshold(load_test()), missed),
            (with_missed_threshold(comparison()), missed),
            (with_missed_threshold(with_more_calls(load_test())), missed),
            (with_more_calls(load_test()), "Worse than run 1"),
            (with_more_calls(comparison()), "Worse than run 1"),
            (changed, "The split changes the answers."),
        ] {
            report.faults = vec!["a warning".to_owned()];
            let document = report.to_document();
            let after = |text: String, mark: &str| text.split_once(mark).unwrap().1.to_owned();
            for text in [
                document.to_screen(),
                document.to_text(),
                after(document.to_markdown(), "## "),
                after(document.to_html(), "<h1>"),
                after(report.to_json(), "\"title\": \""),
            ] {
                assert!(text.starts_with(failure), "{failure}: {text}");
            }

            let cases = after(junit::render(&report), "<testcase ");
            assert!(cases.lines().next().unwrap().contains("<failure "), "{cases}");
        }
    }

    #[test]
    fn each_missed_threshold_has_its_value_once() {
        let mut report = with_missed_threshold(load_test());
        let document = report.to_document();
        assert_eq!(
            document.title,
            "The threshold rate>200 was missed in together: 2.00 ms."
        );
        assert!(document.warnings.is_empty(), "{:?}", document.warnings);

        report.thresholds.push(ThresholdResult {
            threshold: "errors<1".to_owned(),
            ..report.thresholds[0].clone()
        });
        let document = report.to_document();
        assert_eq!(
            document.title,
            "The thresholds rate>200 and errors<1 were missed."
        );
        assert_eq!(document.warnings.len(), 2);
    }

    #[test]
    fn title_of_a_load_test_answers_its_checks() {
        for (report, answer) in [
            (load_test(), "1 threshold held."),
            (against_itself(load_test()), "No regression"),
        ] {
            let summary = report.summary();
            assert!(summary.title.starts_with(answer), "{summary:?}");

            let below = summary.sentences.join(" ");
            assert!(
                below.contains("Together served") && !below.contains(answer),
                "{below}"
            );
        }
    }

    #[test]
    fn changed_answers_fail_in_junit() {
        let mut report = comparison();
        report.changed_answers = vec![ChangedAnswers::default()];
        assert!(junit::render(&report).contains("failures=\"1\""));
    }
}
