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

/// Names and values of the labels of an object.
pub(super) type Labels = Vec<(&'static str, String)>;

/// Value of a sample. A number that is unknown has no sample, because 0 would end alerts.
pub(super) trait Value {
    fn number(self) -> Option<f64>;
}

impl Value for f64 {
    fn number(self) -> Option<f64> {
        Some(self)
    }
}

impl Value for u64 {
    fn number(self) -> Option<f64> {
        Some(self as f64)
    }
}

impl Value for bool {
    fn number(self) -> Option<f64> {
        Some(self.into())
    }
}

impl<V: Value> Value for Option<V> {
    fn number(self) -> Option<f64> {
        self?.number()
    }
}

/// Builds a document, one family after the other.
#[derive(Debug, Default)]
pub(super) struct MetricsWriter {
    format: Format,
    text: String,
    family: &'static str,
    /// End of the name of the family's samples.
    suffix: &'static str,
}

impl MetricsWriter {
    pub(super) fn new(format: Format) -> Self {
        Self {
            format,
            ..Self::default()
        }
    }

    /// Starts a family. Its name ends with its unit, if it has one. `help` has no quotation marks, which the formats
    /// escape differently.
    pub(super) fn family(&mut self, name: &'static str, kind: MetricKind, help: &str) {
        let is_open = self.format == Format::OpenMetrics;
        let (suffix, kind) = match kind {
            MetricKind::Counter => ("_total", "counter"),
            MetricKind::Gauge => ("", "gauge"),
            MetricKind::Histogram => ("", "histogram"),
            MetricKind::Info => ("_info", if is_open { "info" } else { "gauge" }),
        };
        self.family = name;
        self.suffix = suffix;
        let suffix = if is_open { "" } else { suffix };
        self.text += &format!("# TYPE {name}{suffix} {kind}\n");
        if is_open && let Some((_, unit @ ("bytes" | "seconds"))) = name.rsplit_once('_') {
            self.text += &format!("# UNIT {name} {unit}\n");
        }
        self.text += &format!("# HELP {name}{suffix} {}\n", escape_label(help));
    }

    /// Adds a sample to the current family.
    pub(super) fn sample(&mut self, labels: &[(&str, &str)], value: impl Value) {
        self.write(self.suffix, &[], labels, value.number());
    }

    /// Adds a family with one sample, which has no labels.
    pub(super) fn single(&mut self, name: &'static str, kind: MetricKind, help: &str, value: impl Value) {
        self.family(name, kind, help);
        self.sample(&[], value);
    }

    /// Starts families that have samples for each of these objects.
    pub(super) fn each<T>(
        &mut self,
        objects: impl IntoIterator<Item = T>,
        labels: impl Fn(&T) -> Labels,
    ) -> Table<'_, T> {
        let rows = objects.into_iter().map(|object| (labels(&object), object));
        Table {
            text: self,
            rows: rows.collect(),
        }
    }

    /// Adds a bucket of a histogram, with an optional exemplar.
    pub(super) fn bucket(&mut self, object: &Labels, bound: &str, count: u64, exemplar: Option<&Exemplar>) {
        self.write("_bucket", object, &[("le", bound)], count.number());
        if let Some(exemplar) = exemplar.filter(|_| self.format == Format::OpenMetrics) {
            self.text.pop();
            let latency = exemplar.latency_ns as f64 / 1e9;
            let at = exemplar.unix_ns as f64 / 1e9;
            let id = exemplar.trace_id;
            // Writing to a `String` cannot fail.
            let _ = writeln!(self.text, " # {{trace_id=\"{id}\"}} {latency} {at:.3}");
        }
    }

    /// Ends a histogram.
    pub(super) fn count_and_sum(&mut self, object: &Labels, count: u64, sum: f64) {
        self.write("_count", object, &[], count.number());
        self.write("_sum", object, &[], Some(sum));
    }

    /// Returns the complete document.
    pub(super) fn finish(mut self) -> String {
        if self.format == Format::OpenMetrics {
            self.text += "# EOF\n";
        }
        self.text
    }

    /// Writes a sample with the labels of its object and its own ones.
    fn write(&mut self, suffix: &str, object: &[(&str, String)], own: &[(&str, &str)], value: Option<f64>) {
        let Some(value) = value else { return };
        let object = object.iter().map(|(name, value)| (*name, value.as_str()));
        let labels: Vec<String> = object
            .chain(own.iter().copied())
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
}

/// Writes families about the same objects, such as all nodes.
pub(super) struct Table<'a, T> {
    text: &'a mut MetricsWriter,
    rows: Vec<(Labels, T)>,
}

impl<T> Table<'_, T> {
    /// Adds a family with one sample for each object.
    pub(super) fn metric<V: Value>(
        &mut self,
        name: &'static str,
        kind: MetricKind,
        help: &str,
        value: impl Fn(&T) -> V,
    ) -> &mut Self {
        self.text.family(name, kind, help);
        for (labels, object) in &self.rows {
            self.text
                .write(self.text.suffix, labels, &[], value(object).number());
        }
        self
    }

    /// Adds a family with several samples for each object, which differ in the value of `label`.
    pub(super) fn metric_by<V: Value, S: IntoIterator<Item = (&'static str, V)>>(
        &mut self,
        name: &'static str,
        kind: MetricKind,
        help: &str,
        label: &str,
        samples: impl Fn(&T) -> S,
    ) -> &mut Self {
        self.text.family(name, kind, help);
        for (labels, object) in &self.rows {
            for (case, value) in samples(object) {
                self.text
                    .write(self.text.suffix, labels, &[(label, case)], value.number());
            }
        }
        self
    }
}

fn escape_label(text: &str) -> String {
    text.replace('\\', "\\\\")
        .replace('"', "\\\"")
        .replace('\n', "\\n")
}
