//! Writer for the text formats of OpenMetrics and of Prometheus. The samples are the same in both.

use std::fmt::Write as _;

use cleave_traces::Exemplar;
use http::HeaderMap;
use http::header::ACCEPT;

/// Type of a metric family.
#[derive(Debug, Clone, Copy)]
pub(super) enum MetricKind {
    Counter,
    Gauge,
    Histogram,
    Info,
}

/// Format of a document.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Format {
    #[default]
    OpenMetrics,
    /// The older text format, without units, exemplars and the type `info`.
    Prometheus,
}

impl Format {
    /// Returns the format that a client prefers, which is OpenMetrics unless `text/plain` has a higher weight.
    pub(super) fn negotiate(headers: &HeaderMap) -> Self {
        let values = headers
            .get_all(ACCEPT)
            .iter()
            .filter_map(|value| value.to_str().ok());
        let mut plain = 0.0_f32;
        let mut open = 0.0_f32;
        for range in values.flat_map(|value| value.split(',')) {
            let range = range.to_ascii_lowercase();
            let mut parts = range.split(';').map(str::trim);
            let media_type = parts.next();
            let weight = parts.find_map(|part| part.strip_prefix("q=")?.parse().ok());
            match media_type {
                Some("text/plain" | "text/*") => plain = plain.max(weight.unwrap_or(1.0)),
                Some("application/openmetrics-text") => open = open.max(weight.unwrap_or(1.0)),
                _ => {}
            }
        }
        if plain > open { Self::Prometheus } else { Self::OpenMetrics }
    }

    pub(super) fn media_type(self) -> &'static str {
        match self {
            Self::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
            Self::Prometheus => "text/plain; version=0.0.4; charset=utf-8",
        }
    }
}

/// Builds a document, one family after the other.
#[derive(Debug, Default)]
pub(super) struct MetricsWriter {
    format: Format,
    text: String,
    family: &'static str,
}

impl MetricsWriter {
    pub(super) fn new(format: Format) -> Self {
        Self {
            format,
            ..Self::default()
        }
    }

    /// Starts a family. `help` has no quotation marks, which the formats escape differently.
    pub(super) fn family(&mut self, name: &'static str, kind: MetricKind, unit: &str, help: &str) {
        let (suffix, kind) = match (kind, self.format) {
            (MetricKind::Counter, Format::OpenMetrics) => ("", "counter"),
            (MetricKind::Counter, Format::Prometheus) => ("_total", "counter"),
            (MetricKind::Gauge, _) => ("", "gauge"),
            (MetricKind::Histogram, _) => ("", "histogram"),
            (MetricKind::Info, Format::OpenMetrics) => ("", "info"),
            (MetricKind::Info, Format::Prometheus) => ("_info", "gauge"),
        };
        self.family = name;
        self.push(&format!("# TYPE {name}{suffix} {kind}\n"));
        if !unit.is_empty() && self.format == Format::OpenMetrics {
            self.push(&format!("# UNIT {name} {unit}\n"));
        }
        self.push(&format!("# HELP {name}{suffix} {}\n", escape_label(help)));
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
        if let Some(exemplar) = exemplar.filter(|_| self.format == Format::OpenMetrics) {
            self.text.pop();
            let latency = exemplar.latency_ns as f64 / 1e9;
            let at = exemplar.unix_ns as f64 / 1e9;
            let id = exemplar.trace_id;
            // Writing to a `String` cannot fail.
            let _ = writeln!(self.text, " # {{trace_id=\"{id}\"}} {latency} {at:.3}");
        }
    }

    /// Returns the complete document.
    pub(super) fn finish(mut self) -> String {
        if self.format == Format::OpenMetrics {
            self.push("# EOF\n");
        }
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
