//! Describes a comparison of runs for people: its values and tables. `summary` has the sentences.

use cleave_common::statistics::Verdict;
use cleave_report::document::{Cell, Document, Section, Table, Tone};
use cleave_report::format;

use super::{CallsDiff, Change, EdgeTimeDiff, Metric, MetricDiff, PlacementDiff, RunDiff};
use crate::reports::report::Report;

const METRIC_COLUMNS: [(&str, &str); 6] = [
    ("metric", "What is compared."),
    ("#baseline", "The mean of the runs in the baseline."),
    ("#this run", "The value in this run."),
    ("#change", "How this run differs from the baseline."),
    ("#95 % CI", "The 95 % confidence interval of the change."),
    (
        "result",
        "Whether the change can be told from noise, and its direction.",
    ),
];

impl Metric {
    /// Returns the name in tables.
    pub fn label(self) -> &'static str {
        match self {
            Self::P50 => "p50",
            Self::P99 => "p99",
            Self::CpuPerRequest => "CPU per request",
            Self::Errors => "errors",
            Self::FailedWhileKilled => "failures while killed",
            Self::FailedWhileSlow => "failures while slow",
            Self::FailedWhileOverloaded => "failures while overloaded",
            Self::Throughput => "requests/s",
            Self::Memory => "memory",
        }
    }

    fn is_time(self) -> bool {
        matches!(self, Self::P50 | Self::P99 | Self::CpuPerRequest)
    }

    /// Formats a value or a difference.
    fn show(self, value: f64) -> String {
        match self {
            Self::P50 | Self::P99 => format::duration_f64(value),
            Self::CpuPerRequest => format::duration_f64(value * 1e9),
            Self::Errors | Self::FailedWhileKilled | Self::FailedWhileSlow | Self::FailedWhileOverloaded => {
                format::percent(value)
            }
            Self::Throughput => format::significant(value),
            Self::Memory => format::size_f64(value),
        }
    }

    fn show_change(self, difference: f64) -> String {
        let sign = if difference < 0.0 { "−" } else { "+" };
        format!("{sign}{}", self.show(difference.abs()))
    }
}

impl MetricDiff {
    /// Describes the change: `2.00 ms instead of 1.00 ms`.
    pub fn sentence(&self) -> String {
        let [run, baseline] = [self.run, self.baseline].map(|value| self.metric.show(value));
        format!("{run} instead of {baseline}")
    }

    /// Returns true if a regression above the tolerance is neither found nor excluded.
    pub fn is_open(&self, tolerance: Option<f64>) -> bool {
        let is_possible = |share: f64| self.interval.is_none_or(|(_, high)| high > share * self.baseline);
        self.change == Change::None
            && matches!(self.verdict, Verdict::Undecided | Verdict::Longer)
            && self.metric.is_time()
            && tolerance.is_some_and(is_possible)
    }

    /// Describes the result: `regression`, `the same within 4 %`.
    pub fn answer(&self) -> String {
        match (self.change, self.metric) {
            (Change::Regression, _) => "regression".to_owned(),
            (Change::Improvement, _) => "improvement".to_owned(),
            (Change::None, Metric::Throughput | Metric::Memory) => "not judged".to_owned(),
            (Change::None, metric) if !metric.is_time() => "no clear change".to_owned(),
            (Change::None, _) if self.verdict.has_winner() => {
                format!(
                    "{}, though not clearly beyond the tolerance",
                    self.verdict.describe(None)
                )
            }
            (Change::None, _) => self.verdict.describe(self.resolution),
        }
    }

    fn cells(&self, label: &str) -> [Cell; 6] {
        let interval = self.interval.map(|(low, high)| {
            format!(
                "{} … {}",
                self.metric.show_change(low),
                self.metric.show_change(high)
            )
        });
        let tone = match self.change {
            Change::Regression => Tone::Bad,
            Change::Improvement => Tone::Good,
            Change::None => Tone::Soft,
        };
        [
            label.into(),
            self.metric.show(self.baseline).into(),
            self.metric.show(self.run).into(),
            self.metric.show_change(self.run - self.baseline).into(),
            interval.unwrap_or_default().into(),
            Cell::new(self.answer(), tone),
        ]
    }
}

impl EdgeTimeDiff {
    /// Describes the change: `frontend → catalog: 9.00 ms instead of 3.00 ms`.
    pub(super) fn sentence(&self) -> String {
        let [run, baseline] = [self.run_ns, self.baseline_ns].map(format::duration_f64);
        format!("{} → {}: {run} instead of {baseline}", self.caller, self.callee)
    }
}

impl CallsDiff {
    /// Describes the change: `frontend → catalog: 9 calls instead of 3`.
    pub fn sentence(&self) -> String {
        format!(
            "{} → {}: {} instead of {}",
            self.caller,
            self.callee,
            calls(self.run),
            self.baseline
        )
    }

    fn cells(&self) -> [Cell; 5] {
        let (answer, tone) = if self.is_regression() {
            ("regression", Tone::Bad)
        } else {
            ("improvement", Tone::Good)
        };
        [
            self.operation.as_str().into(),
            format!("{} → {}", self.caller, self.callee).into(),
            format::count(self.baseline).into(),
            format::count(self.run).into(),
            Cell::new(answer, tone),
        ]
    }
}

impl RunDiff {
    /// Returns the reasons why the times of the runs cannot be compared.
    pub(in crate::reports) fn warnings(&self) -> Vec<String> {
        self.mixed_builds
            .iter()
            .cloned()
            .chain(format::sentences(&self.other_load))
            .collect()
    }

    /// Describes the comparison with the later `run`, which has this name. For a split, that is its ordinary report.
    pub fn into_document(self, mut run: Report, name: &str) -> Document {
        // A missed threshold matters more than any difference, and only the report of the run has it.
        let has_missed = !self.cut_short && run.thresholds.iter().any(|threshold| !threshold.held);
        if has_missed || !self.split_costs.is_empty() {
            run.baseline = Some(self);
            return run.to_document();
        }

        // A long table displaces sentences from a screen, but never the title.
        let mut sentences = self.sentences().into_iter();
        Document {
            title: sentences.next().unwrap_or_default(),
            warnings: self.warnings(),
            build: run.build,
            summary: sentences.collect(),
            details: format!("{name} compared with {}", self.baseline),
            sections: self.sections(),
            ..Document::default()
        }
    }

    /// Describes the comparison as parts of a report.
    pub fn sections(&self) -> Vec<Section> {
        let is_changed = |diff: &MetricDiff| diff.change != Change::None;
        let of_operations = self.placements.iter().filter_map(|placement| {
            let has_change = placement.operation_metrics().any(|(_, diff)| is_changed(diff));
            Some((has_change, self.operations_section(placement)?))
        });
        let of_all = self
            .placements
            .iter()
            .map(|placement| (placement.metrics.iter().any(is_changed), self.section(placement)));
        let mut sections = Vec::from_iter(of_operations.chain(of_all));
        sections.push((!self.calls.is_empty(), self.calls_section()));

        // One screen has room for one table, which should be one with a change.
        sections.sort_by_key(|(has_change, _)| !has_change);
        let mut sections = Vec::from_iter(sections.into_iter().map(|(_, section)| section));
        if !self.notes.is_empty() {
            sections.push(Section::with_paragraphs(
                "Limits of this comparison",
                self.notes.clone(),
            ));
        }
        sections
    }

    fn operations_section(&self, placement: &PlacementDiff) -> Option<Section> {
        let mut columns = METRIC_COLUMNS;
        columns[0] = (
            "operation",
            "The median duration of an operation, or its failed requests.",
        );
        let mut table = Table::new(&columns);
        for (operation, diff) in placement.operation_metrics() {
            table.row(match diff.metric {
                Metric::Errors => diff.cells(&format!("errors of {}", operation.name)),
                _ => diff.cells(&operation.name),
            });
        }

        let edges = placement.operations.iter().filter_map(|operation| {
            let edge = operation.edge.as_ref()?.sentence();
            Some(format!(
                "Most of the change of `{}` is in {edge}.",
                operation.name
            ))
        });
        let heading = format!("Operations of {} against {}", placement.name, self.baseline);
        (!table.rows.is_empty()).then(|| Section::with_table(&heading, table).introduced_by(edges))
    }

    fn section(&self, placement: &PlacementDiff) -> Section {
        let mut table = Table::new(&METRIC_COLUMNS);
        for metric in &placement.metrics {
            table.row(metric.cells(metric.metric.label()));
        }
        let spreads = placement.metrics.iter().filter_map(|metric| {
            let spread = format::percent(metric.between_runs?);
            Some(format!(
                "Between the earlier runs, {} has a standard deviation of {spread}.",
                metric.metric.label()
            ))
        });
        Section::with_table(&format!("{} against {}", placement.name, self.baseline), table)
            .introduced_by(spreads)
    }

    fn calls_section(&self) -> Section {
        let heading = "Calls between handlers, per operation";
        if self.calls.is_empty() {
            let text = match self.compared_operations {
                0 => "Not compared, because no operation has traces in both runs.".to_owned(),
                1 => "The same number in the only compared operation.".to_owned(),
                many => format!("The same number in all {many} compared operations."),
            };
            return Section::with_paragraphs(heading, vec![text]);
        }
        let mut table = Table::new(&[
            ("operation", "The operation of the scenario."),
            ("edge", "The calling and the called handler."),
            (
                "#baseline",
                "The calls of this edge in one operation of the baseline.",
            ),
            (
                "#this run",
                "The calls of this edge in one operation of this run.",
            ),
            (
                "result",
                "Whether the operation makes more or fewer calls than before.",
            ),
        ]);
        for edge in &self.calls {
            table.row(edge.cells());
        }
        Section::with_table(heading, table)
    }
}

fn calls(count: u64) -> String {
    format::plural(count, "call", "calls")
}
