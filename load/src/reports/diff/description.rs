//! Describes a comparison of runs for people.

use cleave_common::statistics::Verdict;
use cleave_report::document::{Cell, Document, Section, Table, Tone};
use cleave_report::format;

use super::{CallsDiff, Change, Metric, MetricDiff, PlacementDiff, RunDiff};
use crate::reports::report::Report;

/// Most open metrics that the summary names, so that it fits on a screen.
const OPEN_MAX: usize = 3;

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

    fn cells(&self) -> [Cell; 6] {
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
            self.metric.label().into(),
            self.metric.show(self.baseline).into(),
            self.metric.show(self.run).into(),
            self.metric.show_change(self.run - self.baseline).into(),
            interval.unwrap_or_default().into(),
            Cell::new(self.answer(), tone),
        ]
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
    /// Summarizes the comparison, and names what is not decided.
    pub fn summary(&self) -> String {
        // Failed requests distort the other metrics, so they come first.
        let mut metrics = Vec::from_iter(self.worse_metrics());
        metrics.sort_by_key(|(_, diff)| diff.metric != Metric::Errors);
        let metrics = metrics.into_iter().map(|(placement, diff)| {
            let verb = if diff.metric == Metric::Errors { "are" } else { "is" };
            format!(
                "{} of {} {verb} {}",
                diff.metric.label(),
                placement.name,
                diff.sentence()
            )
        });
        let calls = self.calls.iter().filter(|edge| edge.is_regression());
        let calls = calls.map(|edge| format!("`{}` causes more calls, {}", edge.operation, edge.sentence()));
        let worse: Vec<String> = metrics.chain(calls).collect();
        let tolerance = self
            .tolerance
            .map(|share| format!(" (tolerance {} %)", format::round_number(share * 100.0)));
        let baseline = format!("{}{}", self.baseline, tolerance.unwrap_or_default());
        let mut open = Vec::from_iter(self.placements.iter().flat_map(|placement| {
            let of = if self.placements.len() > 1 {
                format!(" of {}", placement.name)
            } else {
                String::new()
            };
            let open = placement
                .metrics
                .iter()
                .filter(|metric| metric.is_open(self.tolerance));
            open.map(move |metric| format!("{}{of} is {}", metric.metric.label(), metric.answer()))
        }));
        if open.len() > OPEN_MAX {
            let more = open.split_off(OPEN_MAX - 1).len();
            open.push(format!("{more} more are open"));
        }

        let mut result = match worse.as_slice() {
            // Short rounds leave most tails open. The headline has the answer, and the tables have these.
            [] if !self.split_costs.is_empty() && !open.is_empty() => {
                format!("No regression was found against {baseline}, but not every metric is decided.")
            }
            [] if open.is_empty() => format!("No regression against {baseline}."),
            [] => format!(
                "No regression was found against {baseline}, but {}.",
                open.join("; ")
            ),
            [first] => format!("Worse than {baseline}: {first}."),
            [first, rest @ ..] => format!("Worse than {baseline}: {first}, and {} more.", rest.len()),
        };
        if self.may_be_drift() {
            result.push_str(" The machine's speed also varies between runs: measure again to confirm.");
        }
        if self.unreliable.is_empty() {
            result
        } else {
            format!("{result} Not reliable: {}.", self.unreliable.join(" and "))
        }
    }

    fn worse_metrics(&self) -> impl Iterator<Item = (&PlacementDiff, &MetricDiff)> {
        let all = self
            .placements
            .iter()
            .flat_map(|placement| placement.metrics.iter().map(move |diff| (placement, diff)));
        all.filter(|(_, diff)| diff.change == Change::Regression)
    }

    /// Returns true if a split with the same calls is only slower, and too few runs show how much times usually vary.
    fn may_be_drift(&self) -> bool {
        let mut worse = self.worse_metrics().map(|(_, diff)| diff);
        !self.split_costs.is_empty()
            && self.calls.is_empty()
            && self.has_regression()
            && worse
                .all(|diff| Metric::LATENCIES_AND_CPU.contains(&diff.metric) && diff.between_runs.is_none())
    }

    /// Says how the cost of a split has changed, if both runs have measured it.
    pub(in crate::reports) fn headline(&self) -> Option<String> {
        let tolerance = self.tolerance.unwrap_or_default();
        let change = self.split_costs.first()?;
        let sentence = change.sentence(tolerance, self.split_costs.len() > 1);
        if self
            .worse_metrics()
            .any(|(_, diff)| diff.metric == Metric::Errors)
        {
            return Some(format!(
                "More requests fail than in {}. {sentence}",
                self.baseline
            ));
        }

        // The check also covers the times of each side, and decides the exit code.
        let is_worse = self.has_regression() && change.is_clear(tolerance) == Some(false);
        Some(if is_worse {
            format!("{sentence} But the run is worse than its baseline.")
        } else {
            sentence
        })
    }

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
        if !self.split_costs.is_empty() {
            run.baseline = Some(self);
            return run.to_document();
        }

        Document {
            title: format!("{name} compared with {}", self.baseline),
            warnings: self.warnings(),
            build: run.build,
            summary: vec![self.summary()],
            details: format::plural(self.runs as u64, "earlier run", "earlier runs"),
            sections: self.sections(),
            ..Document::default()
        }
    }

    /// Describes the comparison as parts of a report.
    pub fn sections(&self) -> Vec<Section> {
        // One screen has room for one table, which should be one with a change.
        let mut placements = Vec::from_iter(&self.placements);
        placements.sort_by_key(|placement| {
            placement
                .metrics
                .iter()
                .all(|metric| metric.change == Change::None)
        });
        let mut sections = Vec::from_iter(placements.into_iter().map(|placement| self.section(placement)));
        sections.push(self.calls_section());
        if !self.notes.is_empty() {
            sections.push(Section::with_paragraphs(
                "Limits of this comparison",
                self.notes.clone(),
            ));
        }
        sections
    }

    fn section(&self, placement: &PlacementDiff) -> Section {
        let mut table = Table::new(&[
            ("metric", "What is compared."),
            ("#baseline", "The mean of the runs in the baseline."),
            ("#this run", "The value in this run."),
            ("#change", "How this run differs from the baseline."),
            ("#95 % CI", "The 95 % confidence interval of the change."),
            (
                "result",
                "Whether the change can be told from noise, and its direction.",
            ),
        ]);
        for metric in &placement.metrics {
            table.row(metric.cells());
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
