//! The checks of a run as JUnit XML, which CI systems show as test results.
//!
//! Each threshold, each metric of a baseline and each operation's calls is one test case. So the file names what failed.
//! Other warnings come first, as skipped test cases: they do not change the exit code, so they must not fail a build.

use std::fmt::Write;

use protocol::api::load_tests::LoadWarningKind;

use crate::format;
use crate::reports::diff::{Change, RunDiff};
use crate::reports::report::Report;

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
    for case in &cases {
        let (class, name) = (escape(&case.class), escape(&case.name));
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
            outcome: CaseOutcome::Skipped(warning.text),
        })
        .collect();
    cases.extend(report.placements.iter().map(|placement| {
        let is_dead = placement.requests == placement.errors;
        let reason = || format!("all {} requests failed", format::count(placement.requests));
        TestCase::new(&placement.name, "requests succeed", is_dead.then(reason))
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
    cases.sort_by_key(|case| case.outcome == CaseOutcome::Passed);
    cases
}

fn baseline_cases(diff: &RunDiff) -> Vec<TestCase> {
    let mut cases = Vec::new();
    for placement in &diff.placements {
        cases.extend(placement.metrics.iter().map(|metric| {
            let name = format!("{} is not worse than {}", metric.metric.label(), diff.baseline);
            let is_worse = metric.change == Change::Regression;
            TestCase::new(&placement.name, &name, is_worse.then(|| metric.sentence()))
        }));
    }
    if diff.compared_operations > 0 {
        let more = diff.calls.iter().filter(|edge| edge.is_regression());
        let more: Vec<String> = more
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
    let mut out = String::with_capacity(text.len());
    for char in text.chars() {
        match char {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            char if common::characters::is_unsafe(char) || matches!(char, '\u{fffe}' | '\u{ffff}') => {
                out.push('\u{fffd}')
            }
            char => out.push(char),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::experiments::runs::diff::Baseline;
    use crate::reports::report::tests::comparison;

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
        };
        report.baseline = Some(RunDiff::new(&baseline, &report).unwrap());
        let xml = render(&report);
        // Two placements, the generator, a threshold, and four metrics of each placement.
        assert!(
            xml.contains("<testsuites tests=\"12\" failures=\"1\" errors=\"1\">"),
            "{xml}"
        );
        assert!(xml.contains("p99&lt;&quot;50ms&quot;\u{fffd}"), "{xml}");
        assert!(xml.contains("<failure message=\"measured: 2.00 ms\"/>"), "{xml}");
    }
}
