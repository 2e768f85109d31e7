//! Records requests in histograms of fixed size, so memory does not grow with the length of a run.
//!
//! *response* = end − intended (what a user experiences), *service* = end − sent, *lag* = sent − intended. Latencies
//! include successful requests and timeouts. A timeout counts with the time until it was aborted; without timeouts, a
//! server that hangs would look fast. A request that was never sent is a timeout without service time. Other failures
//! are only counted, because a fast error page is not a fast response.

use std::collections::{BTreeMap, VecDeque};
use std::ops::{Deref, DerefMut, Range};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use cleave_protocol::TraceId;
use hdrhistogram::{Counter, Histogram};

use crate::client::Failure;
use crate::duration_sample::DurationSample;
use crate::timeline::Timeline;

/// Longest recorded duration: one hour. Longer ones are recorded as this.
const NANOS_MAX: u64 = 3_600_000_000_000;
const DIGITS: u8 = 3;
/// Largest number of requests whose trace ids are kept, the newest ones.
const TRACE_IDS_MAX: usize = 20_000;
/// Largest share of shed requests with which the times of the others are compared.
pub const SHED_SHARE_MAX: f64 = 0.01;

// A copy is one `memcpy`. Without optimization, a new histogram clears its 34,000 counters one by one.
static EMPTY: LazyLock<Histogram<u64>> = LazyLock::new(|| {
    Histogram::new_with_bounds(1, NANOS_MAX, DIGITS).expect("the bounds are constants that HDR accepts")
});

/// Returns an empty histogram of nanoseconds: 1 ns to 1 h, 3 significant digits, 270 KB.
pub fn histogram() -> Histogram<u64> {
    EMPTY.clone()
}

/// Returns the upper end and the count of each bucket that has values, in their order.
///
/// It visits only the buckets between the extremes. The histogram's own methods visit up to all of them, which is most
/// of the work for a block with few requests.
pub fn recorded<C: Counter>(histogram: &Histogram<C>) -> impl Iterator<Item = (u64, u64)> {
    let first = (!histogram.is_empty()).then(|| histogram.min());
    let last = histogram.max();
    let next = move |value: &u64| Some(histogram.next_non_equivalent(*value)).filter(|next| *next <= last);

    std::iter::successors(first, next).filter_map(move |value| {
        let count = histogram.count_at(value).as_u64();
        (count > 0).then(|| (histogram.highest_equivalent(value), count))
    })
}

/// A [`histogram`] of times. All of them have the same bounds, so they can be merged. It has no memory until it changes.
#[derive(Debug, Clone, Default)]
pub struct Times(Option<Histogram<u64>>);

impl Times {
    /// Gets its memory now, so that the first value delays no request.
    pub fn reserve(&mut self) {
        self.0.get_or_insert_with(histogram);
    }

    pub fn merge(&mut self, other: &Self) {
        for (ns, count) in recorded(&**other) {
            self.saturating_record_n(ns, count);
        }
    }
}

impl PartialEq for Times {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Deref for Times {
    type Target = Histogram<u64>;

    fn deref(&self) -> &Self::Target {
        self.0.as_ref().unwrap_or(&*EMPTY)
    }
}

impl DerefMut for Times {
    fn deref_mut(&mut self) -> &mut Self::Target {
        self.0.get_or_insert_with(histogram)
    }
}

/// A completed request.
#[derive(Debug, Clone)]
pub struct Sample {
    /// Index of its operation.
    pub operation: usize,
    /// True for the first request of an operation. Later requests are intended for the end of the previous one or of
    /// their pause, so they are never late.
    pub first: bool,
    /// Intended send time.
    pub intended: Instant,
    /// Actual send time.
    pub sent: Instant,
    /// Time at which the response was complete.
    pub end: Instant,
    /// Number of attempts after the first one.
    pub retries: u32,
    /// True if its time includes a new login.
    pub has_logged_in: bool,
    /// Status of the last attempt, if that has a response.
    pub status: Option<u16>,
    /// Success, or the reason of the failure, of the last attempt.
    pub outcome: Result<(), Failure>,
    /// Trace of a request to a Cleave. That of a failed request was recorded; that of another may not have been.
    pub trace_id: Option<TraceId>,
}

impl Sample {
    /// Returns the time from the intended send to the end.
    pub fn response_time(&self) -> Duration {
        self.end.saturating_duration_since(self.intended)
    }

    /// Returns the time from the actual send to the end.
    pub fn service_time(&self) -> Duration {
        self.end.saturating_duration_since(self.sent)
    }
}

/// The step of an operation that a request belongs to, by their indexes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct StepIndex {
    pub operation: usize,
    pub step: usize,
}

/// Stats of the requests of one operation.
#[derive(Debug, Clone, Default)]
pub struct OperationRecord {
    /// Completed requests, including failed ones.
    pub requests: u64,
    /// Failed requests.
    pub errors: u64,
    /// Response times, in ns.
    pub response: Times,
    /// Times of whole operations in ns, from the intended start to the end of the last response, without pauses.
    pub duration: Times,
    /// Some of these times, in their order.
    pub sample: DurationSample,
}

/// Requests that ended within the recorded time, whenever they were due.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WindowCounts {
    /// Successful requests.
    pub answered: u64,
    /// Operations whose last request ended, successful or not. They count as if they had made no pauses.
    pub operations: u64,
    /// Successful requests of operations of the warm-up, which pauses have moved beyond it.
    pub postponed: u64,
}

impl WindowCounts {
    /// Adds one completed operation.
    pub fn add(&mut self, samples: &[Sample], window: &Range<Instant>) {
        let ended = |sample: &&Sample| window.contains(&sample.end);
        let answered = samples
            .iter()
            .filter(ended)
            .filter(|sample| sample.outcome.is_ok());
        self.answered += answered.count() as u64;
        if let (Some(first), Some(last)) = (samples.first(), samples.last()) {
            let end = first.intended + without_pauses(samples);
            self.operations += u64::from(window.contains(&end));
            if first.intended < window.start && end < last.end {
                let is_postponed = |sample: &&Sample| sample.sent >= window.start && sample.outcome.is_ok();
                self.postponed += samples.iter().filter(is_postponed).count() as u64;
            }
        }
    }
}

/// Returns the time for which the user of an operation has waited.
fn without_pauses(samples: &[Sample]) -> Duration {
    samples.iter().map(Sample::response_time).sum()
}

/// Recorded requests of a run, or of one thread of it.
#[derive(Debug, Clone, Default)]
pub struct Recorder {
    /// Completed requests, including failed ones.
    pub requests: u64,
    /// Failed requests.
    pub errors: u64,
    /// Attempts after the first one of each request.
    pub retries: u64,
    /// Requests for which a user sent the setup again.
    pub logins: u64,
    /// Number of requests by the status of their last attempt.
    pub statuses: BTreeMap<u16, u64>,
    /// Number of failures by reason. Each status has its own entry.
    pub failures: BTreeMap<Failure, u64>,
    /// The first recorded trace for each reason. Later ones can lack spans, because a node limits those of failures.
    pub failure_traces: BTreeMap<Failure, TraceId>,
    /// Requests that ended within the recorded time, including those of the warm-up. Only an open loop counts them.
    pub window: WindowCounts,
    /// Operations that waited for a free user because the limit was reached.
    pub queued: u64,
    /// End − intended, in ns.
    pub response: Times,
    /// End − sent, in ns.
    pub service: Times,
    /// End − sent, in ns, of requests that began while most users were idle, also in the warm-up.
    pub unloaded_service: Times,
    /// Largest number of users of a block. Only an open loop counts them.
    pub users: usize,
    /// Traces of the newest successful requests of a block.
    pub trace_ids: VecDeque<(TraceId, StepIndex)>,
    /// Sent − intended, in ns, of first requests only.
    pub queue_delay: Times,
    /// Lateness caused by the generator itself, in ns, without the wait for a free user.
    pub schedule_error: Times,
    /// Largest share of the recorded time in which a thread of the generator ran or waited for a CPU. `None` if it was
    /// not measured.
    pub busy: Option<f64>,
    /// Stats per operation, by index.
    pub operations: Vec<OperationRecord>,
    /// Latency over time. Only an open loop records it.
    pub timeline: Option<Timeline>,
}

impl Recorder {
    /// Returns the number of requests that were sent and not refused. Costs per request are relative to these. Every
    /// unexpected status counts as a refusal, because an application can report a shed call with any.
    pub fn served(&self) -> u64 {
        let failures = self.failures.iter();
        let unserved = failures.filter(|(failure, _)| {
            matches!(failure, Failure::Unsent | Failure::OpenFiles | Failure::Status(_))
        });
        self.requests + self.window.postponed - unserved.map(|(_, count)| count).sum::<u64>()
    }

    /// Returns the number of requests that the target has refused.
    pub fn shed(&self) -> u64 {
        let shed = self.failures.iter().filter(|(failure, _)| failure.is_shed());
        shed.map(|(_, count)| count).sum()
    }

    pub fn shed_share(&self) -> f64 {
        self.shed() as f64 / self.requests.max(1) as f64
    }

    /// Describes why requests failed, for an error message.
    pub fn failure_text(&self) -> String {
        let failures: Vec<String> = self.failures.keys().map(ToString::to_string).collect();
        if failures.is_empty() {
            "none got a response in time".to_owned()
        } else {
            failures.join(", ")
        }
    }

    /// Creates an empty recorder for the given number of operations.
    pub fn new(operations: usize) -> Self {
        Self {
            operations: vec![OperationRecord::default(); operations],
            ..Self::default()
        }
    }

    /// Gets the memory for a block that sends these operations, or all of them.
    pub fn reserve(&mut self, sent: Option<&[usize]>) {
        self.response.reserve();
        self.service.reserve();
        self.unloaded_service.reserve();
        self.queue_delay.reserve();
        self.schedule_error.reserve();

        for (index, operation) in self.operations.iter_mut().enumerate() {
            if sent.is_none_or(|sent| sent.contains(&index)) {
                operation.response.reserve();
                operation.duration.reserve();
            }
        }
    }

    /// Also records latency over time, for requests that are due in `window`.
    #[must_use]
    pub fn with_timeline(mut self, window: &Range<Instant>) -> Self {
        self.timeline = Some(Timeline::new(window));
        self
    }

    /// Records the requests of one operation.
    pub fn record_operation(&mut self, samples: &[Sample]) {
        for (step, sample) in samples.iter().enumerate() {
            self.record(sample);
            let operation = sample.operation;
            let trace_id = sample.trace_id.filter(|_| sample.outcome.is_ok());
            self.trace_ids
                .extend(trace_id.map(|id| (id, StepIndex { operation, step })));
            if self.trace_ids.len() > TRACE_IDS_MAX {
                self.trace_ids.pop_front();
            }
        }
        if let (Some(first), Some(last)) = (samples.first(), samples.last())
            && is_timed(&last.outcome)
        {
            let duration = nanos(without_pauses(samples));
            let operation = &mut self.operations[first.operation];
            operation.duration.saturating_record(duration);
            operation.sample.record(first.intended, duration);
        }
    }

    /// Records one request.
    pub fn record(&mut self, sample: &Sample) {
        let response = nanos(sample.response_time());
        let operation = &mut self.operations[sample.operation];
        self.requests += 1;
        self.retries += u64::from(sample.retries);
        self.logins += u64::from(sample.has_logged_in);
        if let Some(status) = sample.status {
            *self.statuses.entry(status).or_default() += 1;
        }
        operation.requests += 1;
        if sample.first {
            self.queue_delay
                .saturating_record(nanos(sample.sent.saturating_duration_since(sample.intended)));
        }
        if let Err(failure) = &sample.outcome {
            self.errors += 1;
            operation.errors += 1;
            *self.failures.entry(failure.clone()).or_default() += 1;
            if let Some(id) = sample.trace_id {
                self.failure_traces.entry(failure.clone()).or_insert(id);
            }
        }
        if is_timed(&sample.outcome) {
            self.response.saturating_record(response);
            operation.response.saturating_record(response);
        }
        if let Some(timeline) = &mut self.timeline {
            let timed = is_timed(&sample.outcome).then_some(response);
            timeline.record(sample.intended, sample.outcome.is_err(), timed);
        }
        if is_timed(&sample.outcome) && sample.outcome != Err(Failure::Unsent) {
            self.service.saturating_record(nanos(sample.service_time()));
        }
    }

    /// Records the generator's lateness for one operation.
    pub fn record_schedule_error(&mut self, late: Duration) {
        self.schedule_error.saturating_record(nanos(late));
    }

    /// Adds the records of another recorder of the same scenario, without its timeline, its traces and its use of a CPU.
    pub fn merge(&mut self, other: &Self) {
        self.requests += other.requests;
        self.errors += other.errors;
        self.retries += other.retries;
        self.logins += other.logins;
        for (status, count) in &other.statuses {
            *self.statuses.entry(*status).or_default() += count;
        }
        self.queued += other.queued;
        self.window.answered += other.window.answered;
        self.window.operations += other.window.operations;
        self.window.postponed += other.window.postponed;
        for (failure, count) in &other.failures {
            *self.failures.entry(failure.clone()).or_default() += count;
        }
        for (failure, id) in &other.failure_traces {
            self.failure_traces.entry(failure.clone()).or_insert(*id);
        }
        self.response.merge(&other.response);
        self.service.merge(&other.service);
        self.unloaded_service.merge(&other.unloaded_service);
        self.users = self.users.max(other.users);
        self.queue_delay.merge(&other.queue_delay);
        self.schedule_error.merge(&other.schedule_error);
        for (mine, theirs) in self.operations.iter_mut().zip(&other.operations) {
            mine.requests += theirs.requests;
            mine.errors += theirs.errors;
            mine.response.merge(&theirs.response);
            mine.duration.merge(&theirs.duration);
            mine.sample.merge(&theirs.sample);
        }
    }

    /// Adds the records of another thread of the same block.
    pub fn merge_thread(&mut self, other: &Self) {
        let users = self.users + other.users;
        self.merge(other);
        self.users = users;
        self.trace_ids.extend(&other.trace_ids);
        self.busy = self.busy.into_iter().chain(other.busy).reduce(f64::max);
        if let Some(theirs) = &other.timeline {
            match &mut self.timeline {
                Some(mine) => mine.merge(theirs),
                None => self.timeline = Some(theirs.clone()),
            }
        }
    }
}

/// Returns true if the latency of a request counts.
pub fn is_timed(outcome: &Result<(), Failure>) -> bool {
    matches!(outcome, Ok(()) | Err(Failure::Timeout | Failure::Unsent))
}

/// Converts a quantile of all requests to one of those with a latency. Shed requests count as the slowest ones. Returns
/// `None` if the quantile is one of them.
pub fn quantile_of_timed(quantile: f64, shed_share: f64) -> Option<f64> {
    Some(quantile / (1.0 - shed_share)).filter(|quantile| *quantile <= 1.0)
}

/// Converts a duration to whole nanoseconds.
pub fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(base: Instant, sent_ms: u64, end_ms: u64, outcome: Result<(), Failure>) -> Sample {
        let at = |ms| base + Duration::from_millis(ms);
        Sample {
            operation: 0,
            first: true,
            intended: base,
            sent: at(sent_ms),
            end: at(end_ms),
            retries: 0,
            has_logged_in: false,
            status: None,
            outcome,
            trace_id: None,
        }
    }

    fn close(histogram: &Histogram<u64>, quantile: f64, ms: u64) {
        let found = histogram.value_at_quantile(quantile);
        assert!(
            histogram.equivalent(found, ms * 1_000_000),
            "{found} ns is not {ms} ms"
        );
    }

    #[test]
    fn response_time_starts_at_intended_send() {
        let mut recorder = Recorder::new(1);
        recorder.record(&sample(Instant::now(), 30, 40, Ok(())));
        close(&recorder.response, 1.0, 40);
        close(&recorder.service, 1.0, 10);
        close(&recorder.queue_delay, 1.0, 30);
    }

    #[test]
    fn only_timeouts_count_as_latency() {
        let mut recorder = Recorder::new(1);
        let base = Instant::now();
        recorder.record(&sample(base, 0, 1, Err(Failure::Status(500))));
        recorder.record(&sample(base, 0, 1, Err(Failure::Connect)));
        recorder.record(&sample(base, 0, 500, Err(Failure::Timeout)));
        assert_eq!(
            (recorder.requests, recorder.errors, recorder.response.len()),
            (3, 3, 1)
        );
        close(&recorder.response, 0.0, 500);
        assert_eq!(recorder.failures[&Failure::Status(500)], 1);
    }

    #[test]
    fn operation_ends_with_its_last_response() {
        let base = Instant::now();
        let first = sample(base, 1, 10, Ok(()));
        let last = |outcome| Sample {
            first: false,
            intended: first.end,
            ..sample(base, 10, 25, outcome)
        };
        let mut recorder = Recorder::new(1);
        recorder.record_operation(&[first.clone(), last(Ok(()))]);
        // The time of a failed operation says nothing.
        recorder.record_operation(&[first.clone(), last(Err(Failure::Status(500)))]);
        let operation = &recorder.operations[0];
        assert_eq!((operation.requests, operation.duration.len()), (4, 1));
        close(&operation.duration, 1.0, 25);
        close(&operation.response, 1.0, 15);

        let mut total = Recorder::new(1);
        total.merge(&recorder);
        assert_eq!(total.operations[0].sample.part_medians(2), [25_000_000]);
    }

    #[test]
    fn merge_equals_single_recorder() {
        let base = Instant::now();
        let mut all = Recorder::new(1);
        let mut left = Recorder::new(1);
        let mut right = Recorder::new(1);
        for ms in 1..100 {
            let outcome = if ms % 10 == 0 { Err(Failure::Body) } else { Ok(()) };
            let sample = sample(base, ms / 2, ms, outcome);
            all.record(&sample);
            if ms % 2 == 0 { left.record(&sample) } else { right.record(&sample) }
        }
        left.merge(&right);
        assert_eq!(
            (left.requests, left.errors, &left.failures),
            (all.requests, all.errors, &all.failures)
        );
        assert_eq!(left.response, all.response);
        assert_eq!(left.service, all.service);
        assert_eq!(left.queue_delay, all.queue_delay);
    }

    #[test]
    fn operation_that_is_not_sent_has_no_memory() {
        let mut block = Recorder::new(2);
        block.reserve(Some(&[0]));
        block.record_operation(&[sample(Instant::now(), 0, 1, Ok(()))]);
        let mut total = Recorder::new(2);
        total.merge(&block);

        for recorder in [block, total] {
            let has_memory = recorder
                .operations
                .iter()
                .map(|record| record.duration.0.is_some());
            assert_eq!(Vec::from_iter(has_memory), [true, false]);
        }
    }

    #[test]
    fn recorded_buckets_are_those_that_the_histogram_lists() {
        let coarse = Histogram::new_with_bounds(1_000, NANOS_MAX, 2).unwrap();
        for mut histogram in [histogram(), coarse] {
            assert_eq!(recorded(&histogram).count(), 0);
            for ns in [5_000_000, 5_000_001, 70_000, 2_047, 2_048, 3, 0, u64::MAX] {
                histogram.saturating_record(ns);

                let listed = histogram.iter_recorded();
                let listed = listed.map(|bucket| (bucket.value_iterated_to(), bucket.count_at_value()));
                assert_eq!(Vec::from_iter(recorded(&histogram)), Vec::from_iter(listed));
            }
        }
    }

    #[test]
    fn memory_is_constant() {
        let mut histogram = histogram();
        let before = histogram.distinct_values();
        for value in 0..200_000u64 {
            histogram.saturating_record(scramble(value));
        }
        assert_eq!(histogram.distinct_values(), before);
    }

    fn scramble(value: u64) -> u64 {
        cleave_load_model::schedule::splitmix64(value, 1) >> 20
    }
}
