//! Results of each operation of the scenario: the time that a user waits for it.

use super::{ComparedMetric, Comparison, Latency, OperationStats, PlacementResult, Report, placements};
use crate::format;
use crate::reports::document::{Cell, Section, Table, Tone};

/// Smallest number of operations that has a p99.
const P99_MIN: u64 = 100;

/// Returns the operations of each comparison, with ratios.
pub(super) fn compared(report: &Report) -> Vec<Section> {
    let compared = report.comparisons.iter().filter_map(|comparison| {
        let placements = report.compared(comparison)?;
        Some(comparison_section(report, comparison, placements))
    });
    compared.collect()
}

/// Returns the operations of each placement, with more percentiles. In a comparison, few readers need them.
pub(super) fn of_each(report: &Report) -> Vec<Section> {
    let of_one = |placement| Section {
        is_detail: !report.comparisons.is_empty(),
        ..placement_section(report, placement)
    };
    report.placements.iter().map(of_one).collect()
}

fn comparison_section(
    report: &Report,
    comparison: &Comparison,
    (base, other): (&PlacementResult, &PlacementResult),
) -> Section {
    let [first, second] = [base, other].map(|placement| placements::truncated(&placement.name));
    let mut table = Table::new(&[
        "operation",
        &format!("#p50 {first}"),
        &format!("#p50 {second}"),
        "#ratio",
        "#added at p50, 95 % interval",
        &format!("#p99 {first}"),
        &format!("#p99 {second}"),
        "#ratio",
    ]);
    for (before, after) in base.operations.iter().zip(&other.operations) {
        let mut compared = comparison.operations.iter();
        let compared = compared.find(|compared| compared.name == before.name);
        let metric = compared.map(|compared| &compared.metric);
        let median = |stats: &OperationStats| stats.duration_ns.map(|time| time.p50 as f64);
        // A compared metric covers complete rounds. It differs from the total if the run ended within a round.
        let medians = match metric {
            Some(metric) => [Some(metric.base), Some(metric.other)],
            None => [before, after].map(median),
        };
        let tails = [before, after].map(|stats| {
            let time = stats.duration_ns.filter(|_| stats.completed >= P99_MIN);
            time.map(|time| time.p99 as f64)
        });
        let [p50, p50_other, p50_ratio] = with_ratio(medians);
        let [p99, p99_other, p99_ratio] = with_ratio(tails);
        table.row([
            Cell::from(before.name.as_str()),
            p50.into(),
            p50_other.into(),
            p50_ratio.into(),
            metric.map_or_else(|| "".into(), added),
            p99.into(),
            p99_other.into(),
            p99_ratio.into(),
        ]);
    }
    Section::with_table(
        &format!(
            "Operations in {} against {}{}",
            other.name,
            base.name,
            report.at_rate()
        ),
        table,
    )
}

/// Formats two times and the ratio of the second to the first.
fn with_ratio([base, other]: [Option<f64>; 2]) -> [String; 3] {
    let time = |ns: Option<f64>| ns.map_or_else(|| "—".to_owned(), format::duration_f64);
    let ratio = base.zip(other).filter(|(base, _)| *base > 0.0);
    let ratio = ratio.map_or_else(String::new, |(base, other)| {
        format!("{} ×", format::ratio(other / base))
    });
    [time(base), time(other), ratio]
}

fn added(metric: &ComparedMetric) -> Cell {
    let Some((low, high)) = metric.interval else {
        return "".into();
    };
    let text = format::range(&format::duration_f64(low), &format::duration_f64(high));
    let tone = if metric.has_winner() { Tone::Strong } else { Tone::Soft };
    Cell::new(text, tone)
}

/// Describes all operations of one placement.
fn placement_section(report: &Report, placement: &PlacementResult) -> Section {
    let mut table = Table::new(&[
        "",
        "#requests",
        "#errors",
        "#p50",
        "#p90",
        "#p99",
        "#p99.9",
        "#max",
    ]);
    let mut row = |name: &str, requests: u64, errors: u64, latency: Option<Latency>| {
        let counts = [name.to_owned(), format::count(requests), format::count(errors)];
        table.row(counts.into_iter().chain(Latency::cells(latency)));
    };
    for operation in &placement.operations {
        let (requests, errors) = (operation.requests, operation.errors);
        row(&operation.name, requests, errors, operation.duration_ns);
    }
    let (requests, errors) = (placement.requests, placement.errors);
    row("single requests", requests, errors, placement.latency_ns);
    row(
        "the same, from actual send",
        requests,
        errors,
        placement.service_ns,
    );
    Section {
        paragraphs: vec![server(placement)],
        ..Section::with_table(
            &format!("Operations in {}{}", placement.name, report.at_rate()),
            table,
        )
    }
}

/// Describes the resources that the server needed.
fn server(placement: &PlacementResult) -> String {
    let mut facts = vec![format!(
        "{}/s answered of {}/s",
        format::significant(placement.answered_per_s),
        format::significant(placement.offered_per_s)
    )];
    let cpu = placement.cpu_seconds_per_request;
    facts.extend(cpu.map(|cpu| format!("CPU {} per request", placements::cpu_text(cpu))));
    let bytes = placement.bytes_per_request;
    facts.extend(bytes.map(|bytes| format!("{} per request between nodes", format::size_f64(bytes))));
    let memory = placement.memory_bytes;
    facts.extend(memory.map(|bytes| format!("memory {}", format::size(bytes))));
    facts.extend(placement.cold_starts.map(|count| {
        let each = placement.start_p50_ns.filter(|ns| count > 0 && *ns > 0);
        let each = each.map_or_else(String::new, |ns| format!(" of {}", format::duration(ns)));
        format!("{}{each}", format::plural(count, "cold start", "cold starts"))
    }));
    let processes = placement.processes;
    facts.extend(processes.map(|count| format::plural(count as u64, "process", "processes")));
    facts.join(" · ")
}
