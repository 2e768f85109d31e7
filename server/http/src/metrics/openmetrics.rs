//! Writer for the text format of OpenMetrics.

use std::fmt::Write as _;

use cleave_traces::Exemplar;

/// Type of a metric family.
#[derive(Debug, Clone, Copy)]
pub(super) enum MetricKind {
    Counter,
    Gauge,
    Histogram,
    Info,
}

/// Builds a document, one family after the other.
#[derive(Debug, Default)]
pub(super) struct MetricsWriter {
    text: String,
    family: &'static str,
}

impl MetricsWriter {
    /// Starts a family.
    pub(super) fn family(&mut self, name: &'static str, kind: MetricKind, unit: &str, help: &str) {
        let kind = match kind {
            MetricKind::Counter => "counter",
            MetricKind::Gauge => "gauge",
            MetricKind::Histogram => "histogram",
            MetricKind::Info => "info",
        };
        self.family = name;
        self.push(&format!("# TYPE {name} {kind}\n"));
        if !unit.is_empty() {
            self.push(&format!("# UNIT {name} {unit}\n"));
        }
        self.push(&format!("# HELP {name} {}\n", escape_label(help)));
    }

    /// Adds a sample to the current family.
    pub(super) fn sample(&mut self, suffix: &str, labels: &[(&str, &str)], value: f64) {
        self.sample_with_labels(suffix, &[], labels, value);
    }

    /// Adds a sample with `shared` labels, which several samples have, and its own labels.
    pub(super) fn sample_with_labels(
        &mut self,
        suffix: &str,
        shared: &[(&str, String)],
        labels: &[(&str, &str)],
        value: f64,
    ) {
        let shared = shared.iter().map(|(name, value)| (*name, value.as_str()));
        let labels: Vec<String> = shared
            .chain(labels.iter().copied())
            .map(|(name, value)| format!("{name}=\"{}\"", escape_label(value)))
            .collect();
        let labels = if labels.is_empty() {
            String::new()
        } else {
            format!("{{{}}}", labels.join(","))
        };
        let family = self.family;
        // Writing to a `String` cannot fail.
        let _ = writeln!(self.text, "{family}{suffix}{labels} {value}");
    }

    /// Adds a bucket of a histogram, with an optional exemplar.
    pub(super) fn bucket(
        &mut self,
        labels: &[(&str, String)],
        bound: &str,
        count: u64,
        exemplar: Option<&Exemplar>,
    ) {
        self.sample_with_labels("_bucket", labels, &[("le", bound)], count as f64);
        if let Some(exemplar) = exemplar {
            self.text.pop();
            let (latency, at) = (exemplar.latency_ns as f64 / 1e9, exemplar.unix_ns as f64 / 1e9);
            let id = exemplar.trace_id;
            // Writing to a `String` cannot fail.
            let _ = writeln!(self.text, " # {{trace_id=\"{id}\"}} {latency} {at:.3}");
        }
    }

    /// Returns the complete document.
    pub(super) fn finish(mut self) -> String {
        self.push("# EOF\n");
        self.text
    }

    fn push(&mut self, line: &str) {
        self.text.push_str(line);
    }
}

fn escape_label(text: &str) -> String {
    text.replace('\\', "\\\\")
        .replace('"', "\\\"")
        .replace('\n', "\\n")
}
