//! Warnings in every format, and the headline of a spoiled run.

use super::*;
use crate::experiments::runs::junit;
use crate::reports::report::tests::comparison;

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
    let faulty = with(|report| report.faults = vec!["catalog: delay 100ms".to_owned()]);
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
        (Kind::Fault, "catalog: delay 100ms", faulty),
    ]
}

#[test]
fn target_is_doubted_only_if_every_request_fails_alike() {
    let mut placement = comparison().placements.remove(0);
    for (kind, remedy) in [("connect", "its port"), ("broken", "https://")] {
        for answered in [0, 1] {
            placement.errors = placement.requests - answered;
            placement.errors_by_kind = [(kind.to_owned(), placement.errors)].into();
            let text = errors(&placement).unwrap();
            assert_eq!(text.contains(remedy), answered == 0, "{text}");
        }
    }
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
            (after(document.to_screen(), &document.title), "Warning: "),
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
fn spoiled_run_says_so_and_only_a_terminal_names_options() {
    assert_eq!(comparison().warnings(), []);
    for (kind, _, report) in warned() {
        let is_spoiled = kind != Kind::Fault;
        let document = report.to_document();
        assert_eq!(document.title.ends_with("not reliable."), is_spoiled, "{kind:?}");
        let html = document.to_html();
        assert!(!html.split_once("<body>").unwrap().1.contains(" --"), "{kind:?}");
        let is_too_fast = matches!(kind, Kind::Overloaded | Kind::GeneratorLimited);
        assert_eq!(document.to_screen().contains("--rate"), is_too_fast, "{kind:?}");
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
fn stored_intervals_and_verdicts_are_read_unchanged() {
    let mut report = comparison();
    let p90 = &mut report.comparisons[0].differences[1];
    (p90.interval, p90.ratio) = (Some((2e6, 19e6)), Some((5.16, 2.43, 13.6)));
    let read = Report::from_json(report.to_json().as_bytes()).unwrap();
    assert_eq!(read.comparisons, report.comparisons);
}

#[test]
fn warning_about_several_sides_is_one_sentence() {
    let mut report = comparison();
    for (side, (answered_per_s, errors)) in report.placements.iter_mut().zip([(80.0, 500), (60.0, 100)]) {
        (side.overloaded, side.offered_per_s, side.answered_per_s) = (true, 100.0, answered_per_s);
        (side.requests, side.errors) = (1_000, errors);
        side.error_traces.clear();
    }

    let kinds = report.placements[0].errors_text();
    assert_eq!(
        texts(&report.warnings()),
        [
            "In together and apart, as few as 60 of 100 offered requests/s got a response: the target is overloaded. \
             Use a lower rate."
                .to_owned(),
            format!("In together and apart, up to 50.0 % of the requests failed: {kinds} in together."),
        ]
    );
}

#[test]
fn ranking_has_no_rate_to_lower() {
    let mut report = comparison();
    report.placements[1].cores.server = Some(1.6);
    report.ranking = Some(Box::default());
    assert!(!report.to_document().to_screen().contains("--rate"));

    report.placements = vec![report.placements[1].clone(); 9];
    assert_eq!(
        texts(&report.warnings()),
        ["In all 9 sides, the server and the load generator left hardly a CPU core free."]
    );
}

#[test]
fn ranking_has_no_warm_up_to_lengthen() {
    let mut report = comparison();
    report.placements[1].cold_starts = Some(900);
    let text = |report: &Report| texts(&report.warnings()).concat();
    assert!(text(&report).contains("A longer warm-up helps."));

    report.ranking = Some(Box::default());
    assert!(text(&report).ends_with("requests to apart."), "{}", text(&report));
}

#[test]
fn lost_node_is_not_called_changed() {
    for (text, label) in [
        ("the placement was changed", "node changed"),
        ("the node could no longer be reached", "node unreachable"),
        ("the node was restarted", "node restarted"),
    ] {
        let mut report = Report::default();
        report.changes.push(OutsideChange {
            after_ms: 2_000,
            text: text.to_owned(),
        });

        assert_eq!(report.warnings()[0].kind.label(), label);
    }
}
