//! Warnings in every format, and what a spoiled run leaves out.

use super::*;
use crate::experiments::runs::junit;
use crate::reports::report::tests::comparison;

const ADVICE: &str = "keep these two together";

/// Returns a report for each kind of warning, with a part of its text.
fn warned() -> Vec<(Kind, &'static str, Report)> {
    let with = |change: fn(&mut Report)| {
        let mut report = comparison();
        change(&mut report);
        report
    };
    let busy = with(|report| report.placements[0].cores.other_processes_share = Some(0.85));
    let busy_before = with(|report| {
        report.machine.load_average_before = Some(18.9);
        for placement in &mut report.placements {
            placement.cores.other_processes_share = None;
        }
    });
    let overloaded = with(|report| report.placements[1].overloaded = true);
    let saturated = with(|report| report.placements[1].cores.server = Some(1.6));
    let limited =
        with(|report| (report.generator.limited, report.generator.reason) = (true, Some("late".to_owned())));
    let failing = with(|report| report.placements[0].errors = 500);
    let missed = with(|report| report.thresholds[0].held = false);
    vec![
        (Kind::BusyMachine, "Other processes used 85.0 %", busy),
        (Kind::BusyMachine, "load average was 18.9 on 2 cores", busy_before),
        (Kind::Overloaded, "In apart, 100 of 100 offered", overloaded),
        (Kind::Overloaded, "In apart, the server and", saturated),
        (Kind::GeneratorLimited, "late", limited),
        (
            Kind::Errors,
            "In together, 50.0 % of the requests failed",
            failing,
        ),
        (Kind::ThresholdMissed, "2.00 ms", missed),
    ]
}

#[test]
fn warning_follows_the_headline_in_every_format() {
    for (kind, words, report) in warned() {
        let kinds: Vec<Kind> = report.warnings().iter().map(|warning| warning.kind).collect();
        assert_eq!(kinds, [kind]);
        let document = report.to_document();
        let after = |output: String, headline_end: &str| {
            let output = output.split_whitespace().collect::<Vec<_>>().join(" ");
            let (_, rest) = output.split_once(headline_end).expect("there is a headline");
            rest.trim_start().chars().take(150).collect::<String>()
        };
        for (rest, begin) in [
            (after(document.to_text(), &document.title), "Warning: "),
            (after(document.to_markdown(), &document.title), "> **Warning:** "),
            (after(document.to_html(), "</h1>"), "<p class=\"warning\">"),
            (after(report.to_json(), "\", "), "\"warnings\": ["),
            (after(junit::render(&report), "<testcase "), "classname"),
        ] {
            assert!(
                rest.starts_with(begin) && rest.contains(words),
                "{kind:?}: {rest}"
            );
        }
    }
}

#[test]
fn spoiled_run_says_so_and_gives_no_advice() {
    let sound = comparison();
    assert!(sound.warnings().is_empty() && sound.to_document().to_html().contains(ADVICE));
    for (kind, _, report) in warned() {
        let is_spoiled = kind != Kind::ThresholdMissed;
        let document = report.to_document();
        assert_eq!(document.title.ends_with("not reliable."), is_spoiled, "{kind:?}");
        assert_eq!(!document.to_html().contains(ADVICE), is_spoiled, "{kind:?}");
    }
}

#[test]
fn earlier_load_and_other_machines_do_not_spoil_a_run() {
    let mut report = comparison();
    report.machine.load_average_before = Some(18.9);
    assert_eq!(report.warnings(), []);
    report.placements[0].cores.other_processes_share = Some(0.9);
    report.machine.same_host = false;
    assert_eq!(report.warnings(), []);
}

#[test]
fn stored_intervals_are_corrected() {
    let mut report = comparison();
    let [_, p90, p99, _] = report.comparisons[0].differences.as_mut_slice() else {
        panic!("four metrics");
    };
    (p90.interval, p90.ratio) = (Some((2e6, 19e6)), Some((5.16, 2.43, 13.6)));
    (p99.interval, p99.ratio) = (Some((-4e6, 10e6)), Some((2.5, 0.0, 6.0)));
    p99.answer = "inconclusive".to_owned();
    let read = Report::from_json(report.to_json().as_bytes()).unwrap();
    let ratio = |quantity| read.comparisons[0].metric(quantity).unwrap().ratio;
    assert_eq!(ratio("p90"), Some((5.16, 1.0, 13.6)));
    assert_eq!(ratio("p99"), Some((2.5, 1.0 / 3.0, 6.0)));
}
