//! `PeakReport`: latency and queues before, during and after a load peak.

use std::time::Duration;

use cleave_load_analysis::latency::timeline::{BlockTimeline, TimeSlice};
use serde::{Deserialize, Serialize};

use crate::reports::plan::PeakPlan;

/// What a measurement with a peak found, in addition to the usual results.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PeakReport {
    /// Rate during the peak, as a multiple of the usual one.
    pub factor: f64,
    /// Start of the peak in the recorded time, in seconds.
    pub start_seconds: f64,
    pub end_seconds: f64,
    /// Results in the order of the report's placements.
    pub sides: Vec<PeakSide>,
}

/// Results of one operation, or of the whole mix.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PeakSide {
    /// Name, as in the placements of the report.
    pub name: String,
    /// True if the policies were on. Absent unless they were compared.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policies: Option<bool>,
    /// Failed calls that went to a fallback, including those of the warm-up. Absent if that is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fallbacks: Option<u64>,
    /// Requests that were due before the peak.
    pub before: TimeSlice,
    /// Requests that were due during the peak.
    pub during: TimeSlice,
    /// Requests that were due after the peak.
    pub after: TimeSlice,
    /// Messages in the server's queues over time. Empty if they are unknown.
    pub queue: Vec<QueueDepth>,
}

/// Messages in all queues at one time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct QueueDepth {
    /// Time since the start of the recorded part, in seconds.
    pub seconds: f64,
    /// Number of messages that wait or are being processed.
    pub messages: u64,
    /// Time for which the oldest of them has waited.
    pub oldest_ms: u64,
}

impl PeakReport {
    /// Returns the time from the end of the peak until the queues were empty, in seconds. `None` if they never were.
    pub(crate) fn empty_after_seconds(&self, side: &PeakSide) -> Option<f64> {
        let empty = side.queue.iter().rev().take_while(|depth| depth.messages == 0);
        let first_empty = empty.last()?;
        Some((first_empty.seconds - self.end_seconds).max(0.0))
    }
}

impl PeakSide {
    pub(crate) fn new(
        name: &str,
        plan: &PeakPlan,
        timeline: Option<&BlockTimeline>,
        queue: Vec<QueueDepth>,
    ) -> Self {
        let (start, end) = plan.shares();
        let part = |from, to| timeline.map_or_else(TimeSlice::default, |timeline| timeline.part(from, to));
        Self {
            name: name.to_owned(),
            before: part(0.0, start),
            during: part(start, end),
            after: part(end, 1.0),
            queue,
            ..Self::default()
        }
    }

    /// Returns the largest number of messages in the queues.
    pub(crate) fn messages_max(&self) -> u64 {
        self.queue.iter().map(|depth| depth.messages).max().unwrap_or(0)
    }

    /// Returns the longest time that a message has waited.
    pub(crate) fn wait_max(&self) -> Duration {
        let waits = self.queue.iter().map(|depth| depth.oldest_ms);
        Duration::from_millis(waits.max().unwrap_or(0))
    }
}
