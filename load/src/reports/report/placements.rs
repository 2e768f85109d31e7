//! The load that each placement answered and the resources that it needed, side by side.

use cleave_report::document::{Section, Table};
use cleave_report::format;

use super::{PlacementResult, Report, memory};

pub(super) fn section(report: &Report) -> Section {
    let name = |of: &PlacementResult| format!("#{}", of.name);
    let mut columns = vec![("metric".to_owned(), "What was measured.")];
    columns.extend(
        report
            .placements
            .iter()
            .map(|of| (name(of), "The value in this placement.")),
    );
    let mut table = Table::new(&columns);
    let mut row = |label: &str, value: fn(&PlacementResult) -> Option<String>| {
        let values = report.placements.iter().map(value);
        if values.clone().any(|value| value.is_some()) {
            let cells = values.map(|value| value.unwrap_or_else(|| "—".to_owned()));
            table.row([label.to_owned()].into_iter().chain(cells));
        }
    };
    row("offered per second", |of| {
        Some(format::significant(of.offered_per_s))
    });
    row("successful per second", |of| {
        Some(format::significant(of.answered_per_s))
    });
    row("capacity per second", |of| {
        of.capacity_per_s.map(format::significant)
    });
    row("bytes per request", |of| {
        of.bytes_per_request.map(format::size_f64)
    });
    row("memory", memory::text);
    row("processes", |of| Some(of.processes?.to_string()));
    row("cold starts", |of| of.cold_starts.map(format::count));
    row("cores of the server", |of| {
        of.cores.server.map(format::significant)
    });
    row("CPU used by other processes", |of| {
        of.cores.other_processes_share.map(format::percent)
    });
    let has_memory = report.placements.iter().any(|of| of.memory_bytes.is_some());
    Section::with_table(&format!("Resources{}", report.at_rate()), table)
        .introduced_by(has_memory.then_some(memory::REMARK))
}
