//! Counts the created and terminated instances of a handler, over all of its versions.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use cleave_common::histogram::Histogram;
use cleave_protocol::control::{InstanceEnds, InstanceMetrics};
use cleave_protocol::{CallError, ErrorCode};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::host::open_files::OpenFiles;

static COLD_START: Notify = Notify::const_new();

/// Waits until any handler of this process has had a cold start since the last return. For one task. Cancel-safe.
pub async fn next_cold_start() {
    COLD_START.notified().await;
}

/// The reason why an instance was dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TerminationReason {
    /// The instance did not start.
    StartFailed,
    /// The instance served many calls, and may leak.
    UseLimit,
    /// The handler uses a new instance for each call.
    FreshPolicy,
    /// The instance was idle for too long.
    Idle,
    /// Nobody needs the instance: there were already enough idle ones, or its file instance has ended.
    Surplus,
    /// The memory kept growing, and came near its limit.
    MemoryGrowth,
    /// The call trapped or left the instance in an unknown state.
    Trap,
    /// A call that the guest made failed, and the function's type could not report that.
    CalleeFailed,
    /// The arguments did not match the function's type.
    TypeMismatch,
    /// The result was too long or was not a valid response.
    InvalidResult,
    /// The call did not end by its deadline.
    Deadline,
    /// The caller cancelled the call.
    Cancelled,
    /// The version is no longer deployed.
    Undeployed,
}

impl TerminationReason {
    /// Returns the reason for a failed call without a more specific one.
    pub(super) fn from_error(error: &CallError) -> Self {
        match error.code {
            ErrorCode::Deadline => Self::Deadline,
            // The handler was killed, which replaces the version.
            ErrorCode::Unreachable => Self::Undeployed,
            _ => Self::Trap,
        }
    }
}

/// The number of reasons.
const REASONS: usize = TerminationReason::Undeployed as usize + 1;

/// The counters of a handler's instances.
#[derive(Debug, Default)]
pub(super) struct InstanceStats {
    created: AtomicU64,
    cold_starts: AtomicU64,
    start_times: Mutex<Histogram>,
    ended: [AtomicU64; REASONS],
    /// The linear memory of all current instances.
    memory_bytes: AtomicU64,
    /// The time that sampled calls spent in guest code, and the number of these calls.
    run_ns: AtomicU64,
    run_calls: AtomicU64,
    /// True if an instance of the newest version has run out of memory after it had grown in an earlier call.
    pub(super) has_outgrown: AtomicBool,
    /// The limits for files and sockets without a grant, and with one. Each is created with its first use.
    pub(super) open_files: [OnceLock<OpenFiles>; 2],
}

impl InstanceStats {
    /// Counts an instance that is about to be created. `is_cold` is true if a call waits for it.
    pub(super) fn count_made(&self, is_cold: bool) {
        self.created.fetch_add(1, Ordering::Relaxed);
        if is_cold {
            self.cold_starts.fetch_add(1, Ordering::Relaxed);
            COLD_START.notify_one();
        }
    }

    /// Counts a call that waits for the start of the application in an instance that was created in advance.
    pub(super) fn count_late_start(&self) {
        self.cold_starts.fetch_add(1, Ordering::Relaxed);
        COLD_START.notify_one();
    }

    /// Records the duration of an instance's start.
    pub(super) fn record_start_time(&self, duration: Duration) {
        self.start_times.lock().add(duration.as_nanos() as u64, 1);
    }

    fn start_p50_us(&self) -> u64 {
        self.start_times.lock().to_latency().p50.div_ceil(1_000)
    }

    pub(super) fn count_ended(&self, end: TerminationReason, instances: u64) {
        self.ended[end as usize].fetch_add(instances, Ordering::Relaxed);
    }

    /// Adds memory that an instance allocated.
    pub(super) fn add_memory(&self, bytes: usize) {
        self.memory_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Subtracts the memory of an instance that was dropped, or of a growth that failed.
    pub(super) fn remove_memory(&self, bytes: usize) {
        self.memory_bytes.fetch_sub(bytes as u64, Ordering::Relaxed);
    }

    /// Adds the time that a sampled call spent in guest code.
    pub(super) fn add_run_time(&self, ns: u64) {
        self.run_ns.fetch_add(ns, Ordering::Relaxed);
        self.run_calls.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the counters. The caller adds the current idle and busy instances.
    pub(super) fn snapshot(&self) -> InstanceMetrics {
        InstanceMetrics {
            created: self.created.load(Ordering::Relaxed),
            cold_starts: self.cold_starts.load(Ordering::Relaxed),
            start_p50_us: self.start_p50_us(),
            ended: self.ended(),
            memory_bytes: self.memory_bytes.load(Ordering::Relaxed),
            run_ns: self.run_ns.load(Ordering::Relaxed),
            run_calls: self.run_calls.load(Ordering::Relaxed),
            ..InstanceMetrics::default()
        }
    }

    fn ended(&self) -> InstanceEnds {
        let count = |end: TerminationReason| self.ended[end as usize].load(Ordering::Relaxed);
        InstanceEnds {
            start: count(TerminationReason::StartFailed),
            uses: count(TerminationReason::UseLimit),
            fresh: count(TerminationReason::FreshPolicy),
            idle: count(TerminationReason::Idle),
            surplus: count(TerminationReason::Surplus),
            memory: count(TerminationReason::MemoryGrowth),
            trap: count(TerminationReason::Trap),
            callee: count(TerminationReason::CalleeFailed),
            type_mismatch: count(TerminationReason::TypeMismatch),
            result: count(TerminationReason::InvalidResult),
            deadline: count(TerminationReason::Deadline),
            cancelled: count(TerminationReason::Cancelled),
            withdrawn: count(TerminationReason::Undeployed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn median_is_accurate_to_a_bucket() {
        let stats = InstanceStats::default();
        assert_eq!(stats.start_p50_us(), 0);
        for us in [10, 20, 30, 400, 50_000] {
            stats.record_start_time(Duration::from_micros(us));
        }
        assert_eq!(stats.start_p50_us(), 30);
    }
}
