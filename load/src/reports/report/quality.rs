//! The facts that show whether the numbers can be trusted: errors, thresholds, load generator and machine.

use cleave_report::document::{Cell, Section, Table, Tone};
use cleave_report::format;

use super::Report;
use crate::reports::focus::Focus;

pub(super) fn section(report: &Report) -> Section {
    let mut table = Table::without_head(&[false, false]);
    let mut row = |name: &str, text: String, tone| {
        table.row([Cell::new(name, Tone::Soft), Cell::new(text, tone)]);
    };
    for placement in report.placements.iter().filter(|placement| placement.errors > 0) {
        row(
            "errors",
            format!("{}: {}", placement.name, placement.errors_text()),
            Tone::Bad,
        );
        if let Some(text) = placement.error_traces_text() {
            row("their traces", text, Tone::Plain);
        }
    }
    for threshold in &report.thresholds {
        let text = format!(
            "{} in {}: {}",
            threshold.threshold, threshold.placement, threshold.found
        );
        if threshold.held {
            row("threshold held", text, Tone::Good)
        } else {
            row("threshold MISSED", text, Tone::Bad)
        }
    }
    row("load", load(report), Tone::Plain);
    let tone = if report.generator.limited { Tone::Bad } else { Tone::Plain };
    row("load generator", generator(report), tone);
    row("machine", machine(report), Tone::Plain);
    row("traces", format!("sampled: {}", report.sampling), Tone::Plain);
    Section::with_table("Measurement quality", table)
}

fn load(report: &Report) -> String {
    let mut facts = vec![
        report.target.clone(),
        format!("open model, {} arrivals", report.arrivals),
        format!("blocks of {:.1} s", report.block_seconds),
        format!("seed {}", report.seed),
    ];
    let focus = report.focus().map(Focus::handlers_text);
    facts.extend(focus.map(|handlers| format!("weighted toward the operations that use {handlers}")));
    facts.join(" · ")
}

fn generator(report: &Report) -> String {
    let generator = &report.generator;
    let mut facts = vec![match &generator.reason {
        Some(reason) => format!("GENERATOR-LIMITED: {reason}"),
        None => "not the bottleneck".to_owned(),
    }];
    let late = generator.schedule_error_ns;
    facts.extend(late.map(|late| format!("sent late by {} at p99", format::duration(late.p99))));
    facts.extend(generator.cores.map(|cores| format!("used {cores:.2} cores")));
    if generator.queued > 0 {
        facts.push(format!(
            "{} waited for a free user (of {})",
            format::count(generator.queued),
            generator.users
        ));
    }
    facts.join(" · ")
}

fn machine(report: &Report) -> String {
    let machine = &report.machine;
    let location = match (machine.same_host, report.other_machines() as u64) {
        (true, 0) => "all on this host, no real network".to_owned(),
        (true, others) => format!(
            "the target is on this host, and {} {} handlers",
            format::plural(others, "other machine", "other machines"),
            format::noun(others, "runs", "run")
        ),
        (false, _) => "the target is on another host".to_owned(),
    };
    let mut facts = vec![
        format!("{}, {}", machine.cores_text(), machine.model),
        machine.kernel.clone(),
        location,
    ];
    let other_load = machine.load_average_before.filter(|load| *load > 0.5);
    facts.extend(other_load.map(|load| format!("load {load:.1} before")));
    facts.join(" · ")
}
