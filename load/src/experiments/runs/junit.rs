//! The checks of a run as JUnit XML, which CI systems show as test results.
//!
//! Each threshold, each metric of a baseline or of one of its operations, and the calls are one test case. So the file
//! names what failed, and begins with it.
//!
//! More than a few errors fail, unless a threshold allows them. A run that was cut short is an error, and passes nothing.
//! Other warnings, and metrics that are not decided, are skipped test cases.

use std::fmt::Write;

use cleave_protocol::api::load_tests::LoadWarningKind;

use crate::reports::diff::{Change, RunDiff};
use crate::reports::report::{Report, warnings};
use crate::reports::threshold::Threshold;

/// A check and its result.
#[derive(Debug, Clone, PartialEq, Eq)]
struct TestCase {
    /// What the check is about, such as `together`.
    class: String,
    /// The expectation.
    name: String,
    outcome: CaseOutcome,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum CaseOutcome {
    Passed,
    /// The expectation was not met.
    Failed(String),
    /// The measurement is not valid.
    Error(String),
    /// A warning.
    Skipped(String),
}

/// Describes the checks of a run as JUnit XML.
pub fn render(report: &Report) -> String {
    let cases = cases(report);
    let count = |kind: fn(&CaseOutcome) -> bool| cases.iter().filter(|case| kind(&case.outcome)).count();
    let failures = count(|outcome| matches!(outcome, CaseOutcome::Failed(_)));
    let errors = count(|outcome| matches!(outcome, CaseOutcome::Error(_)));
    let skipped = count(|outcome| matches!(outcome, CaseOutcome::Skipped(_)));
    let counts = format!(
        "tests=\"{}\" failures=\"{failures}\" errors=\"{errors}\"",
        cases.len()
    );
    let suite = escape(&format!("cleave load: {}", report.scenario));
    let mut out = format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites {counts}>\n  <testsuite name=\"{suite}\" {counts} \
         skipped=\"{skipped}\">\n"
    );
    if let Some(build) = report.build {
        let property = format!("<property name=\"build\" value=\"{}\"/>", build.label());
        let _ = writeln!(out, "    <properties>{property}</properties>");
    }

    for case in &cases {
        let class = escape(&case.class);
        let name = escape(&case.name);
        let _ = write!(out, "    <testcase classname=\"{class}\" name=\"{name}\"");
        match &case.outcome {
            CaseOutcome::Passed => out.push_str("/>\n"),
            CaseOutcome::Failed(reason) => element("failure", reason, &mut out),
            CaseOutcome::Error(reason) => element("error", reason, &mut out),
            CaseOutcome::Skipped(reason) => element("skipped", reason, &mut out),
        }
    }
    out.push_str("  </testsuite>\n</testsuites>\n");
    out
}

fn element(kind: &str, reason: &str, out: &mut String) {
    let _ = writeln!(out, "><{kind} message=\"{}\"/></testcase>", escape(reason));
}

fn cases(report: &Report) -> Vec<TestCase> {
    let has_own_case = |kind| {
        matches!(
            kind,
            LoadWarningKind::GeneratorLimited | LoadWarningKind::ThresholdMissed
        )
    };
    let warnings = report
        .warnings()
        .into_iter()
        .filter(|warning| !has_own_case(warning.kind));
    let mut cases: Vec<TestCase> = warnings
        .map(|warning| TestCase {
            class: "warning".to_owned(),
            name: warning.kind.label().to_owned(),
            outcome: match warning.kind {
                LoadWarningKind::ChangedAnswers => CaseOutcome::Failed(warning.text),
                _ => CaseOutcome::Skipped(warning.text),
            },
        })
        .collect();
    cases.extend(report.placements.iter().map(|placement| {
        let is_dead = placement.requests == placement.errors;
        let is_allowed = report.thresholds.iter().any(|checked| {
            let threshold = checked.threshold.parse::<Threshold>();
            checked.placement == placement.name
                && checked.held
                && threshold.is_ok_and(|of| of.is_of_errors_in(&placement.name))
        });
        let reason = warnings::errors(placement)
            .filter(|_| is_dead || !is_allowed)
            .or_else(|| is_dead.then(|| "no request was completed".to_owned()));
        TestCase::new(&placement.name, "requests succeed", reason)
    }));
    if let Some(reason) = report
        .generator
        .reason
        .as_ref()
        .filter(|_| report.generator.limited)
    {
        cases.push(TestCase {
            class: "load generator".to_owned(),
            name: "is not the bottleneck".to_owned(),
            outcome: CaseOutcome::Error(reason.clone()),
        });
    }
    cases.extend(report.thresholds.iter().map(|threshold| {
        let reason = || format!("measured: {}", threshold.found);
        TestCase::new(
            &threshold.placement,
            &threshold.threshold,
            (!threshold.held).then(reason),
        )
    }));
    cases.extend(report.baseline.iter().flat_map(baseline_cases));
    for case in cases
        .iter_mut()
        .filter(|case| report.interrupted && case.outcome == CaseOutcome::Passed)
    {
        case.outcome = CaseOutcome::Error("the run was cut short".to_owned());
    }
    cases.sort_by_key(|case| match case.outcome {
        CaseOutcome::Failed(_) => 0,
        CaseOutcome::Error(_) | CaseOutcome::Skipped(_) => 1,
        CaseOutcome::Passed => 2,
    });
    cases
}

fn baseline_cases(diff: &RunDiff) -> Vec<TestCase> {
    let mut cases = Vec::from_iter(diff.mixed_builds.iter().map(|warning| TestCase {
        class: "warning".to_owned(),
        name: "another kind of build".to_owned(),
        outcome: CaseOutcome::Skipped(warning.clone()),
    }));
    for placement in &diff.placements {
        let of_all = placement
            .metrics
            .iter()
            .map(|metric| (metric.metric.label().to_owned(), metric));
        let of_operations = placement
            .operation_metrics()
            .map(|(operation, metric)| (format!("{} of {}", metric.metric.label(), operation.name), metric));
        cases.extend(of_all.chain(of_operations).map(|(subject, metric)| {
            let name = format!("{subject} is not worse than {}", diff.baseline);
            let is_worse = metric.change == Change::Regression;
            let mut case = TestCase::new(&placement.name, &name, is_worse.then(|| metric.sentence()));
            if metric.is_open(diff.tolerance) {
                case.outcome = CaseOutcome::Skipped(metric.answer());
            }
            case
        }));
    }
    if diff.compared_operations > 0 {
        let more: Vec<String> = diff
            .calls
            .iter()
            .filter(|edge| edge.is_regression())
            .map(|edge| format!("{}: {}", edge.operation, edge.sentence()))
            .collect();
        let name = format!("no more calls per operation than {}", diff.baseline);
        let reason = (!more.is_empty()).then(|| more.join("; "));
        cases.push(TestCase::new("calls between handlers", &name, reason));
    }
    cases
}

impl TestCase {
    fn new(class: &str, name: &str, failure: Option<String>) -> Self {
        Self {
            class: class.to_owned(),
            name: name.to_owned(),
            outcome: failure.map_or(CaseOutcome::Passed, CaseOutcome::Failed),
        }
    }
}

/// Escapes text for an attribute. XML 1.0 cannot express most control characters at all.
fn escape(text: &str) -> String {
    let is_forbidden =
        |char| cleave_common::characters::is_unsafe(char) || matches!(char, '\u{fffe}' | '\u{ffff}');
    html_escape::encode_double_quoted_attribute(text).replace(is_forbidden, "\u{fffd}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::experiments::runs::diff::Baseline;
    use crate::reports::report::tests::comparison;

    #[test]
    fn errors_fail_unless_a_threshold_allows_them() {
        let mut report = comparison();
        report.placements[0].errors = 900;
        assert!(render(&report).contains("failures=\"1\" errors=\"0\">"));
        report.thresholds[0].threshold = "errors<95%".to_owned();
        assert!(render(&report).contains("failures=\"0\" errors=\"0\">"));
    }

    #[test]
    fn run_that_was_cut_short_passes_nothing() {
        let mut report = comparison();
        report.interrupted = true;
        assert!(render(&report).contains("tests=\"3\" failures=\"0\" errors=\"3\">"));
    }

    #[test]
    fn every_check_is_a_test_case() {
        let mut report = comparison();
        let all_held = render(&report);
        assert!(
            all_held.contains("<testsuites tests=\"3\" failures=\"0\" errors=\"0\">"),
            "{all_held}"
        );
        report.thresholds[0].held = false;
        report.thresholds[0].threshold = "p99<\"50ms\"\u{1b}".to_owned();
        report.generator.limited = true;
        report.generator.reason = Some("busy".to_owned());
        let baseline = Baseline {
            name: "run 1".to_owned(),
            runs: vec![comparison()],
            tolerance: 0.1,
        };
        report.baseline = Some(RunDiff::new(&baseline, &report).unwrap());
        let xml = render(&report);
        // Two placements, the generator, a threshold, four metrics of each placement, and two of the one operation
        // whose times are not those of all requests.
        assert!(
            xml.contains("<testsuites tests=\"14\" failures=\"1\" errors=\"1\">"),
            "{xml}"
        );
        assert!(xml.contains("p99&lt;&quot;50ms&quot;\u{fffd}"), "{xml}");
        assert!(xml.contains("<failure message=\"measured: 2.00 ms\"/>"), "{xml}");
    }
}
