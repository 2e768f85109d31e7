//! Progress events of a run, and the one-second window behind them.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use cleave_protocol::api::load_tests::LoadEstimate;
use cleave_protocol::format;
use parking_lot::Mutex;

use crate::recorder::{Sample, Times, is_timed, nanos};

/// A progress event.
#[derive(Debug, Clone, PartialEq)]
pub enum Event {
    /// Start of a phase, with its description.
    Phase(String),
    /// Sentences that the user should read before the report, also if no progress is shown.
    Notice(String),
    /// Stats of the last second.
    Second(Second),
    /// What a comparison has found so far.
    Estimate(LoadEstimate),
    /// Estimated time until the current part of the run ends.
    Remaining(Duration),
}

/// Stats of the requests of one second.
#[derive(Debug, Clone, PartialEq)]
pub struct Second {
    /// Name of the running part, as in "apart, round 2 of 6".
    pub label: String,
    /// Time since the start of the run or block, including the warm-up.
    pub elapsed: Duration,
    /// True during the warm-up.
    pub is_warmup: bool,
    /// Completed requests.
    pub requests: u64,
    /// Failed requests.
    pub errors: u64,
    /// Median response time, in ns. `None` if no latency was measured.
    pub p50_ns: Option<u64>,
    /// 99th percentile, in ns.
    pub p99_ns: Option<u64>,
}

impl Second {
    /// Converts the counts of a whole block that was shorter than a second.
    #[must_use]
    pub fn per_second(self) -> Self {
        let rate = |count: u64| (count as f64 / self.elapsed.as_secs_f64()).round() as u64;
        Self {
            requests: rate(self.requests),
            errors: rate(self.errors),
            ..self
        }
    }
}

impl fmt::Display for Event {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Phase(text) | Self::Notice(text) => out.write_str(text),
            Self::Estimate(estimate) => write!(out, "  so far, {estimate}"),
            Self::Remaining(time) => write!(out, "  about {} s left", time.as_secs()),
            Self::Second(second) => {
                let warmup = if second.is_warmup { " (warm-up)" } else { "" };
                write!(
                    out,
                    "  {:>4} s  {:>8}/s  p50 {:>9}  p99 {:>9}  errors {:>4}  {}{warmup}",
                    second.elapsed.as_secs(),
                    format::count(second.requests),
                    measured_duration(second.p50_ns),
                    measured_duration(second.p99_ns),
                    format::count(second.errors),
                    second.label,
                )
            }
        }
    }
}

/// Receiver of events. Called from one task at a time; must return quickly.
pub type Sink = Arc<dyn Fn(&Event) + Send + Sync>;

/// Stats that worker threads add to and the reporter resets each second.
#[derive(Debug, Clone, Default)]
pub struct Window(Arc<Mutex<Interval>>);

#[derive(Debug, Default)]
struct Interval {
    requests: u64,
    errors: u64,
    response: Times,
}

impl Window {
    /// Gets its memory before the first request.
    pub fn reserve(&self) {
        self.0.lock().response.reserve();
    }

    /// Adds one request.
    pub fn record(&self, sample: &Sample) {
        let mut interval = self.0.lock();
        interval.requests += 1;
        interval.errors += u64::from(sample.outcome.is_err());
        if is_timed(&sample.outcome) {
            interval.response.saturating_record(nanos(sample.response_time()));
        }
    }

    /// Returns the stats and resets the window.
    pub fn take(&self, label: &str, elapsed: Duration, is_warmup: bool) -> Second {
        let mut interval = self.0.lock();
        let at = |quantile| {
            let response = &interval.response;
            (!response.is_empty()).then(|| response.value_at_quantile(quantile))
        };
        let second = Second {
            label: label.to_owned(),
            elapsed,
            is_warmup,
            requests: interval.requests,
            errors: interval.errors,
            p50_ns: at(0.5),
            p99_ns: at(0.99),
        };
        interval.requests = 0;
        interval.errors = 0;
        interval.response.reset();
        second
    }
}

/// Formats a duration in ns, or a dash if it was not measured.
pub fn measured_duration(ns: Option<u64>) -> String {
    ns.map_or_else(|| "—".to_owned(), format::duration)
}
