//! Describes faults and their effects for people: the answer in sentences, then one row per handler.

use std::collections::BTreeSet;

use cleave_protocol::HandlerName;
use cleave_protocol::api::placement::Mode;

use super::impact::{Impact, list};
use super::report::FaultReport;
use super::{FaultKind, MODES};
use crate::format;
use crate::node::policies::side_name;
use crate::reports::document::{Cell, Document, Section, Table, Tone};
use crate::reports::report::warnings::{headline, texts};

/// A placement, and the setting of the policies if they were compared.
type Side = (Mode, Option<bool>);

fn sides(report: &FaultReport) -> Vec<Side> {
    let is_compared = report.impacts.iter().any(|impact| impact.policies.is_some());
    let settings: &[Option<bool>] = if is_compared { &[Some(false), Some(true)] } else { &[None] };
    let of_mode = |mode| settings.iter().map(move |policies| (mode, *policies));
    MODES.into_iter().flat_map(of_mode).collect()
}

fn name((mode, policies): Side) -> String {
    side_name(mode.as_str(), policies)
}

pub(super) fn describe(report: &FaultReport) -> Document {
    let kinds: Vec<FaultKind> = FaultKind::ALL
        .into_iter()
        .filter(|kind| report.impacts.iter().any(|impact| impact.fault == *kind))
        .collect();
    let sections: Vec<Section> = kinds.iter().map(|kind| section(report, *kind)).collect();
    let sentences = kinds.iter().flat_map(|kind| {
        let sides = sides(report).into_iter();
        sides.map(move |side| sentence(*kind, side, &impacts(report, *kind, side)))
    });
    Document {
        title: headline(title(report, &kinds), &report.warnings),
        warnings: texts(&report.warnings),
        details: details(report),
        build: report.build,
        summary: format::sentences(&report.notes)
            .into_iter()
            .chain(sentences.flatten())
            .collect(),
        sections,
        ..Document::default()
    }
}

/// Returns the effects of a kind of fault on one side.
fn impacts(report: &FaultReport, kind: FaultKind, side: Side) -> Vec<&Impact> {
    let is_own = |impact: &&Impact| impact.fault == kind && (impact.placement, impact.policies) == side;
    report.impacts.iter().filter(is_own).collect()
}

/// Returns the average share of the operations that a fault breaks, as a percentage. `None` without a fault.
fn broken_percent(impacts: &[&Impact]) -> Option<String> {
    let failed: usize = impacts
        .iter()
        .map(|impact| impact.failed_operations().len())
        .sum();
    let all: usize = impacts.iter().map(|impact| impact.operations.len()).sum();
    // Decimals would be meaningless for a few operations.
    (all > 0).then(|| format!("{:.0} %", 100.0 * failed as f64 / all as f64))
}

fn subject(kind: FaultKind) -> &'static str {
    match kind {
        FaultKind::Killed => "a crash",
        FaultKind::Slow => "a slow handler",
        FaultKind::Overloaded => "an overloaded handler",
    }
}

fn title(report: &FaultReport, kinds: &[FaultKind]) -> String {
    let Some(kind) = kinds.first() else {
        return "No fault was injected".to_owned();
    };
    let result = |policies: Option<bool>| {
        let share = |mode: Mode| {
            let percent = broken_percent(&impacts(report, *kind, (mode, policies)))?;
            Some(format!("{percent} of the operations {}", mode.as_str()))
        };
        let shares: Vec<String> = MODES.into_iter().filter_map(share).collect();
        let subject = side_name(subject(*kind), policies);
        (!shares.is_empty()).then(|| format!("{subject} breaks {}", shares.join(" and ")))
    };
    let results: Vec<String> = [None, Some(true), Some(false)]
        .into_iter()
        .filter_map(result)
        .collect();
    format::capitalized(&results.join("; "))
}

fn details(report: &FaultReport) -> String {
    let seconds = |seconds: f64| format::duration_f64(seconds * 1e9);
    format!(
        "{} · {} requests/s · slow and overloaded for {} · visitors give up after {} · {}",
        format::scenario(&report.scenario),
        format::significant(report.rate_per_s),
        seconds(report.fault_seconds),
        seconds(report.patience_seconds),
        report.machine.run_details(report.seed, report.interrupted)
    )
}

/// Summarizes the effects of a kind of fault on one side.
fn sentence(kind: FaultKind, side: Side, impacts: &[&Impact]) -> Option<String> {
    let percent = broken_percent(impacts)?;
    let placement = format::capitalized(&name(side));
    let subject = subject(kind);
    if impacts.iter().all(|impact| impact.failed == 0) {
        return Some(format!("{placement}, {subject} breaks nothing."));
    }
    let outages = impacts.iter().map(|impact| impact.outage_seconds);
    let time = match outages.reduce(|a, b| Some(a?.max(b?))).flatten() {
        Some(seconds) => format!("for at most {}", format::duration_f64(seconds * 1e9)),
        None => "for longer than it was observed".to_owned(),
    };
    let average = if impacts.len() > 1 { "on average " } else { "" };
    let harmless: Vec<&str> = impacts
        .iter()
        .filter(|impact| impact.failed == 0)
        .flat_map(|impact| impact.handlers.iter().map(HandlerName::as_str))
        .collect();
    let harmless = match harmless.as_slice() {
        [] => String::new(),
        names => format!(" No operation fails because of {}.", list(names)),
    };
    let shed = match impacts.iter().map(|impact| impact.shed).sum() {
        0 => String::new(),
        shed => {
            let [shed, failed] = [shed, impacts.iter().map(|impact| impact.failed).sum()].map(format::count);
            format!(" {shed} of {failed} failures were refusals with status 429 or 503.")
        }
    };
    Some(format!(
        "{placement}, {subject} breaks {average}{percent} of the operations, {time}.{shed}{harmless}"
    ))
}

/// Returns one row per handler, with its effect on each side.
fn section(report: &FaultReport, kind: FaultKind) -> Section {
    let sides = sides(report);
    let impacts: Vec<_> = sides.iter().map(|side| impacts(report, kind, *side)).collect();
    let handlers: BTreeSet<&HandlerName> = impacts
        .iter()
        .flatten()
        .flat_map(|impact| &impact.handlers)
        .collect();
    let mut columns = vec![(
        "handler".to_owned(),
        "The handler into which the fault was injected.",
    )];
    let failures = "The operations that failed in this placement because of the injected fault.";
    columns.extend(
        sides
            .iter()
            .map(|side| (format!("fails {}", name(*side)), failures)),
    );
    let mut table = Table::new(&columns);
    for handler in handlers {
        let cells = impacts.iter().map(|impacts| {
            let impact = impacts.iter().find(|impact| impact.handlers.contains(handler));
            match impact {
                None => Cell::new("—", Tone::Soft),
                Some(impact) => {
                    let tone = if impact.failed == 0 { Tone::Good } else { Tone::Bad };
                    Cell::new(format!("{}{}", impact.effect(), impact.fallback_text()), tone)
                }
            }
        });
        table.row([Cell::from(handler.as_str())].into_iter().chain(cells));
    }
    let (heading, explanation) = match kind {
        FaultKind::Killed => (
            "Killed",
            "The process of the handler ends. Together, this is the process of all handlers.",
        ),
        FaultKind::Slow => (
            "Slow",
            "Each call of the handler takes longer than visitors wait.",
        ),
        FaultKind::Overloaded => (
            "Overloaded",
            "The calls of the handler need two cores. A process gives such calls all its threads but one.",
        ),
    };
    Section::with_table(heading, table).introduced_by([explanation])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::experiments::faults::OperationImpact;
    use crate::node::machine::Machine;

    fn impact(fault: FaultKind, placement: Mode, handlers: &[&str], failed: [u64; 2]) -> Impact {
        let outage = |failed: u64| Some(if failed > 0 { 0.5 } else { 0.0 });
        let operation = |(name, failed): (&str, u64)| OperationImpact {
            name: name.to_owned(),
            performed: 10,
            failed,
            outage_seconds: outage(failed),
        };
        Impact {
            fault,
            placement,
            policies: None,
            shed: 0,
            fallbacks: None,
            handlers: handlers
                .iter()
                .map(|name| HandlerName::parse(name).unwrap())
                .collect(),
            failed: failed.iter().sum(),
            outage_seconds: outage(failed.iter().sum()),
            operations: ["index", "check out"]
                .into_iter()
                .zip(failed)
                .map(operation)
                .collect(),
        }
    }

    fn report(impacts: Vec<Impact>) -> FaultReport {
        FaultReport {
            warnings: Vec::new(),
            schema: crate::reports::report::SCHEMA,
            scenario: "shop".to_owned(),
            target: "http://127.0.0.1:8080".to_owned(),
            rate_per_s: 100.0,
            fault_seconds: 2.0,
            patience_seconds: 1.0,
            seed: 7,
            impacts,
            machine: Machine::detect(true),
            build: None,
            interrupted: false,
            notes: Vec::new(),
        }
    }

    #[test]
    fn one_crash_counts_for_every_handler_of_the_process() {
        let report = report(vec![
            impact(FaultKind::Killed, Mode::Together, &["cart", "email"], [3, 3]),
            impact(FaultKind::Killed, Mode::Apart, &["cart"], [0, 3]),
            impact(FaultKind::Killed, Mode::Apart, &["email"], [0, 0]),
        ]);
        let document = report.to_document();
        let text = document.to_text();
        for line in [
            "A crash breaks 100 % of the operations together and 25 % of the operations apart",
            "Together, a crash breaks 100 % of the operations, for at most 500 ms.",
            "cart     everything, 500 ms  check out, 500 ms",
            "email    everything, 500 ms  nothing",
        ] {
            assert!(text.lines().any(|found| found == line), "{line}\n{text}");
        }
        let apart = "Apart, a crash breaks on average 25 % of the operations, for at most 500 ms. \
                     No operation fails because of email.";
        assert_eq!(document.summary[1], apart);
    }

    #[test]
    fn policies_have_columns_of_their_own() {
        let off = Impact {
            policies: Some(false),
            shed: 2,
            ..impact(FaultKind::Slow, Mode::Apart, &["ad"], [3, 0])
        };
        let on = Impact {
            policies: Some(true),
            fallbacks: Some(12),
            ..impact(FaultKind::Slow, Mode::Apart, &["ad"], [0, 0])
        };
        let document = report(vec![off, on]).to_document();
        assert_eq!(
            document.title,
            "A slow handler with policies breaks 0 % of the operations apart; a slow handler without policies breaks \
             50 % of the operations apart"
        );
        assert!(document.summary[0].contains("2 of 3 failures were refusals"));
        let html = document.to_html();
        for part in ["fails apart without policies", "nothing (12 fallbacks)"] {
            assert!(html.contains(part), "{part}");
        }
    }

    #[test]
    fn interrupted_run_has_the_faults_so_far() {
        let report = report(vec![impact(FaultKind::Slow, Mode::Together, &["cart"], [0, 0])]);
        let text = report.to_document().to_text();
        assert!(
            text.contains("Together, a slow handler breaks nothing."),
            "{text}"
        );
        let is_row = |line: &str| line.split_whitespace().eq(["cart", "nothing", "—"]);
        assert!(text.lines().any(is_row), "{text}");
        assert!(report.to_json().contains("\"fault\": \"slow\""));
    }

    #[test]
    fn busy_machine_stands_below_the_headline() {
        let mut report = report(Vec::new());
        let machine = Machine {
            cores: 2,
            load_average_before: Some(18.9),
            same_host: true,
            ..Default::default()
        };
        report
            .warnings
            .extend(crate::reports::report::warnings::busy_machine(&machine, None));
        let document = describe(&report);
        assert!(
            document.title.ends_with("This run is not reliable."),
            "{}",
            document.title
        );
        assert!(
            document.warnings[0].contains("18.9 on 2 cores"),
            "{:?}",
            document.warnings
        );
    }
}
