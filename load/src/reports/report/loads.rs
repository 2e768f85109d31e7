//! The metrics of all requests, compared at each load.

use cleave_report::document::{Section, Table};
use cleave_report::format;

use super::Report;

/// Returns a table for each other placement.
pub(super) fn sections(report: &Report) -> Vec<Section> {
    let mut sections = Vec::new();
    for (index, compared) in report.comparisons.iter().enumerate() {
        let mut table = Table::new(&[
            (
                "#planned rate",
                "The requests per second that were planned. The measured rate differs by chance.",
            ),
            (
                "metric",
                "What is compared: a percentile of the latency, or the CPU time. A percentile per round is the average of \
                 the rounds' own, without the extreme ones.",
            ),
            ("#from", "The value in the first placement."),
            ("#to", "The value in the other placement."),
            (
                "#ratio, 95 % CI",
                "The second value divided by the first, with the 95 % confidence interval.",
            ),
            (
                "result",
                "Whether the difference can be told from noise, and its direction.",
            ),
        ]);
        for level in &report.levels {
            let is_overloaded = level.placements.iter().any(|placement| placement.overloaded);
            let remark = if is_overloaded { ", overloaded" } else { "" };
            for metric in level
                .comparisons
                .get(index)
                .iter()
                .flat_map(|comparison| &comparison.differences)
            {
                let ratio = metric.ratio.map(|(ratio, low, high)| {
                    let [ratio, low, high] = [ratio, low, high].map(format::ratio);
                    format!("{ratio} × ({low} to {high})")
                });
                let scope = if metric.is_tail() && metric.difference.is_some() { " per round" } else { "" };
                let result = if report.interrupted && metric.interval.is_none() {
                    "no verdict".to_owned()
                } else {
                    metric.verdict.describe(metric.resolution)
                };
                table.row([
                    format::significant(level.rate_per_s),
                    metric.quantity.replace('_', " ").replace("cpu", "CPU") + scope,
                    format::duration_f64(metric.base * metric.unit_ns()),
                    format::duration_f64(metric.other * metric.unit_ns()),
                    ratio.unwrap_or_default(),
                    result + remark,
                ]);
            }
        }
        let heading = format!("All requests, from {} to {}", compared.base, compared.other);
        sections.push(Section::with_table(&heading, table));
    }
    sections
}
