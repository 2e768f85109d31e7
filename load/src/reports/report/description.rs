//! Describes a report for people, the most important part first.

use protocol::api::load_tests::LoadSummary;

use super::warnings::headline;
use super::{
    Comparison, PlacementResult, Report, answers, cores, distribution, edges, loads, operations, over_time,
    peak, placements, quality, queries, shed, summary, terms,
};
use crate::format;
use crate::reports::diff::RunDiff;
use crate::reports::document::{Document, Figure};

impl Report {
    /// Returns the result in a few sentences, with which every format begins.
    pub fn summary(&self) -> LoadSummary {
        let mut sentences = summary::sentences(self).into_iter();
        let warnings = self.warnings();
        LoadSummary {
            title: headline(sentences.next().unwrap_or_default(), &warnings),
            warnings,
            answers: answers::all(self),
            sentences: sentences
                .chain(shed::sentences(self))
                .chain(queries::sentences(self))
                .chain(self.baseline.iter().map(RunDiff::summary))
                .collect(),
        }
    }

    /// Describes the report independently of its format.
    pub fn to_document(&self) -> Document {
        let summary = self.summary();
        let each = operations::of_each(self);
        let (mut sections, details) = match (&self.peak, self.comparisons.is_empty()) {
            (Some(peak), _) => (peak::sections(self, peak), each),
            (None, true) => (each, Vec::new()),
            (None, false) => (operations::compared(self), each),
        };
        sections.extend(edges::sections(self));
        sections.extend(queries::sections(self));
        sections.extend(cores::section(self));
        sections.extend(loads::sections(self));
        sections.extend(placements::sections(self));
        // With a peak, this is the first section.
        if self.peak.is_none() {
            sections.extend(over_time::section(self, Vec::new()));
        }
        sections.extend(distribution::sections(self));
        sections.extend(details);
        sections.push(quality::section(self));
        if let Some(baseline) = &self.baseline {
            sections.splice(0..0, baseline.sections());
        }
        sections.push(terms::section(self));
        Document {
            title: summary.title,
            warnings: summary.warnings.into_iter().map(|warning| warning.text).collect(),
            answers: summary.answers.into_iter().map(|answer| answer.text).collect(),
            summary: summary.sentences,
            details: self.details(),
            figures: self.figures(),
            sections,
        }
    }

    /// Returns the rate to which the results belong, as the end of a heading.
    pub(super) fn at_rate(&self) -> String {
        format!(" at {} requests/s", format::significant(self.rate_per_s))
    }

    /// Returns the base and the other placement of a comparison.
    pub(super) fn compared(&self, comparison: &Comparison) -> Option<(&PlacementResult, &PlacementResult)> {
        let find = |name: &str| self.placements.iter().find(|placement| placement.name == name);
        Some((find(&comparison.base)?, find(&comparison.other)?))
    }

    /// Returns the most important numbers of the first comparison, if they are reliable.
    fn figures(&self) -> Vec<Figure> {
        let Some(comparison) = self.comparisons.first().filter(|_| !self.is_spoiled()) else {
            return Vec::new();
        };
        let Some((base, other)) = self.compared(comparison) else {
            return Vec::new();
        };
        let times = |ratio: f64| format!("{} ×", format::ratio(ratio));
        let mut figures = Vec::new();
        if let Some(operation) = summary::slowest(self, comparison) {
            let metric = &operation.metric;
            let [before, after] = [metric.base, metric.other].map(format::duration_f64);
            figures.push(Figure {
                label: format!("{}, median", operation.name),
                value: times(metric.other / metric.base),
                note: format!("{before} → {after}"),
            });
        }
        if let Some(cpu) = comparison.metric("cpu_per_request").filter(|cpu| cpu.base > 0.0) {
            let [before, after] = [cpu.base, cpu.other].map(placements::cpu_text);
            figures.push(Figure {
                label: "CPU per request".to_owned(),
                value: times(cpu.other / cpu.base),
                note: format!("{before} → {after}"),
            });
        }
        if let Some((before, after)) = base.capacity_per_s.zip(other.capacity_per_s) {
            let [from, to] = [before, after].map(format::significant);
            figures.push(Figure {
                label: "Capacity, closed loop".to_owned(),
                value: times(after / before),
                note: format!("{from} → {to} requests/s"),
            });
        }
        if let Some(added) = edges::added(base, other).first() {
            figures.push(Figure {
                label: "Most expensive calls".to_owned(),
                value: format!("{:.0} %", added.share * 100.0),
                note: format!("{} → {}", added.edge.caller, added.edge.callee),
            });
        }
        figures
    }

    /// Describes in one line how the report was measured.
    fn details(&self) -> String {
        let rate = format::significant(self.rate_per_s);
        let focus = self.focus().map_or_else(String::new, |focus| {
            format!(
                ", weighted toward the operations that use {}",
                focus.handlers_text()
            )
        });
        let mut parts = vec![
            format!("{} mix on {}{focus}", self.scenario, self.target),
            match &self.peak {
                Some(peak) => {
                    let highest = format::significant(self.rate_per_s * peak.factor);
                    format!(
                        "{rate} requests/s with a peak of {highest}, open loop, {} arrivals",
                        self.arrivals
                    )
                }
                None => format!("{rate} requests/s, open loop, {} arrivals", self.arrivals),
            },
        ];
        parts.push(if self.comparisons.is_empty() {
            format!("{:.1} s", self.block_seconds)
        } else {
            format!(
                "{} of {:.1} s blocks, ABBA; ranges are 95 % intervals of medians",
                format::plural(self.rounds as u64, "round", "rounds"),
                self.block_seconds
            )
        });
        parts.push(format!("seed {}", self.seed));
        if self.interrupted {
            parts.push("ended early".to_owned());
        }
        parts.join(" · ")
    }
}
