//! Totals of one placement, and the stats of its blocks for the paired comparison.

use std::ops::Add;

use cleave_load_analysis::latency::distribution::Distribution;
use cleave_load_analysis::latency::timeline::BlockTimeline;
use cleave_load_analysis::statements::TracedStatements;
use cleave_load_analysis::traced_calls::TracedCalls;
use cleave_load_generator::capacity::CapacityOutcome;
use cleave_load_generator::client::Failure;
use cleave_load_generator::journal::Attempt;
use cleave_load_generator::open_loop::{Due, OpenLoopOutcome, PARTS};
use cleave_load_generator::recorder::{Recorder, nanos};
use cleave_load_generator::worker_thread::BUSY_SHARE;
use cleave_os::MachineTime;
use serde::{Deserialize, Serialize};

use crate::node::edges::TracedPeriod;
use crate::node::query_counter::QueryCounts;
use crate::node::server_stats::{ServerStats, Traffic};
use crate::statistics::services::{Period, ServiceTotals};

/// Totals of one placement.
#[derive(Debug, Clone, Default)]
pub struct PlacementTotals {
    pub name: String,
    /// All recorded requests.
    pub recorder: Recorder,
    /// Result of the closed loop, if it ran.
    pub capacity: Option<Capacity>,
    /// Recorded seconds.
    pub seconds: f64,
    /// Seconds between the readings of each block. CPU time is measured over this time.
    pub elapsed_seconds: f64,
    /// What was due in the recorded time.
    pub due: Due,
    /// Average number of operations that waited for a response, added up over the blocks.
    pub in_flight: f64,
    /// CPU time of the server. `None` if it is unknown for any block.
    pub cpu_seconds: Option<f64>,
    /// CPU time of the server on the machine of the home node. `None` if it is unknown for any block.
    pub local_cpu_seconds: Option<f64>,
    /// Bytes sent between nodes, including their spans. `None` if they are unknown for any block.
    pub bytes: Option<u64>,
    /// Number of instances that a request had to wait for. `None` if it is unknown for any block.
    pub cold_starts: Option<u64>,
    /// Largest median time to create an instance, in µs.
    pub start_p50_us: Option<u64>,
    /// CPU time of the load generator.
    pub generator_cpu_seconds: Option<f64>,
    /// CPU time of other processes in each block in which it is known.
    pub other_processes: Vec<MachineTime>,
    /// Requests of the run and of other clients, in the blocks in which they are known.
    pub traffic: Traffic,
    /// Largest memory at the end of a block, or the memory after the last turn.
    pub memory_bytes: Option<u64>,
    /// Largest number of processes at these times.
    pub processes: Option<usize>,
    /// CPU time and memory of each service, if these are the totals of a side.
    pub services: ServiceTotals,
    /// Largest number of other machines on which nodes ran.
    pub other_machines: usize,
    /// Blocks in the order in which they ran.
    pub blocks: Vec<BlockTotals>,
    /// The operations that the sides have served in turns, in the order of their arrival. An index names the same one on
    /// every side.
    pub turns: Vec<Turn>,
    /// Latency over time of all blocks, also of one that was stopped early.
    pub timelines: Vec<BlockTimeline>,
    /// Variation within the last block.
    pub parts: Parts,
    /// Recorded time of each block, with its requests.
    pub periods: Vec<TracedPeriod>,
    /// Calls between handlers in these periods, if their traces were read.
    pub calls: Option<TracedCalls>,
    /// Statements in the traces of these periods.
    pub statements: TracedStatements,
    /// Numbers of statements and requests, at all loads and in warm-ups.
    pub queries: QueryCounts,
}

/// One operation on one side.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Turn {
    /// Index of the operation in the scenario.
    pub operation: usize,
    /// Time from its intended start to its last response. Failed operations have none, except after timeouts.
    pub duration_ns: Option<u64>,
}

/// Metrics of consecutive parts of a run. Parts without a value are missing.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Parts {
    pub p50_ns: Vec<u64>,
    pub p99_ns: Vec<u64>,
    pub cpu_seconds_per_request: Vec<f64>,
}

impl Parts {
    fn new(timeline: &BlockTimeline, outcome: &OpenLoopOutcome<ServerStats>) -> Self {
        let share = |part: u32| f64::from(part) / f64::from(PARTS);
        let slices = Vec::from_iter((0..PARTS).map(|part| timeline.part(share(part), share(part + 1))));
        let ends = outcome.during.iter().chain([&outcome.after]);
        let readings = [&outcome.before].into_iter().chain(&outcome.during).zip(ends);
        let cpu = readings.zip(&slices).filter_map(|((start, end), slice)| {
            let served = Some(slice.requests - slice.errors).filter(|served| *served > 0)?;
            Some(end.cpu_seconds_since(start)? / served as f64)
        });
        Self {
            p50_ns: slices.iter().filter_map(|slice| slice.p50_ns).collect(),
            p99_ns: slices.iter().filter_map(|slice| slice.p99_ns).collect(),
            cpu_seconds_per_request: cpu.filter(|_| !outcome.during.is_empty()).collect(),
        }
    }
}

/// Result of the closed loop.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Capacity {
    /// Requests per second.
    pub per_s: f64,
    /// Number of users.
    pub users: usize,
    /// True if the load generator was the bottleneck, so that the target may be faster.
    pub is_lower_bound: bool,
}

/// Stats of one block.
#[derive(Debug, Clone, PartialEq)]
pub struct BlockTotals {
    /// Index of the round.
    pub round: usize,
    /// Completed requests, including failed ones.
    pub requests: u64,
    /// Requests that were sent and not refused.
    pub served: u64,
    /// Failed requests.
    pub errors: u64,
    /// Response times.
    pub latencies: Distribution,
    /// Times of whole operations, by index of the operation.
    pub operations: Vec<Distribution>,
    /// Delays of sends caused by the load generator.
    pub schedule_errors: Distribution,
    /// CPU time of the server.
    pub cpu_seconds: Option<f64>,
}

impl PlacementTotals {
    /// Creates empty totals.
    pub fn new(name: &str, operations: usize) -> Self {
        Self {
            name: name.to_owned(),
            recorder: Recorder::new(operations),
            cpu_seconds: Some(0.0),
            local_cpu_seconds: Some(0.0),
            bytes: Some(0),
            cold_starts: Some(0),
            generator_cpu_seconds: Some(0.0),
            ..Self::default()
        }
    }

    /// Returns the average number of CPU cores behind a CPU time.
    pub fn cores(&self, cpu_seconds: Option<f64>) -> Option<f64> {
        cpu_seconds
            .filter(|_| self.elapsed_seconds > 0.0)
            .map(|cpu| cpu / self.elapsed_seconds)
    }

    /// Returns a count per recorded second.
    pub fn per_second(&self, count: u64) -> f64 {
        if self.seconds > 0.0 { count as f64 / self.seconds } else { 0.0 }
    }

    /// Adds a result of the closed loop. The capacity is the mean of two results.
    pub fn add_capacity(&mut self, outcome: &CapacityOutcome<ServerStats>, seconds: f64, threads: usize) {
        let generator = outcome.after.generator_cpu_seconds_since(&outcome.before);
        let busiest = BUSY_SHARE * seconds * threads as f64;
        let is_lower_bound = generator.is_some_and(|cpu| cpu >= busiest);
        let earlier = self.capacity;
        self.capacity = Some(Capacity {
            per_s: earlier.map_or(outcome.per_s, |earlier| {
                f64::midpoint(earlier.per_s, outcome.per_s)
            }),
            users: outcome.users,
            is_lower_bound: is_lower_bound || earlier.is_some_and(|earlier| earlier.is_lower_bound),
        });
    }

    /// Adds the requests of a closed loop that has recorded so many seconds.
    pub fn add_closed_block(&mut self, outcome: &CapacityOutcome<ServerStats>, seconds: f64) {
        let recorder = &outcome.recorder;
        self.seconds += seconds;
        self.elapsed_seconds += seconds;
        self.due.requests += recorder.requests;
        let served = recorder.served();
        self.add_usage(&outcome.before, &outcome.after, Period { seconds, served });
        self.recorder.merge(recorder);
        self.recorder.window.answered += recorder.requests - recorder.errors;
    }

    fn add_usage(&mut self, before: &ServerStats, after: &ServerStats, period: Period) {
        add(&mut self.cpu_seconds, after.cpu_seconds_since(before));
        add(&mut self.local_cpu_seconds, after.local_cpu_seconds_since(before));
        add(
            &mut self.generator_cpu_seconds,
            after.generator_cpu_seconds_since(before),
        );
        add(&mut self.bytes, after.bytes_since(before));
        add(&mut self.cold_starts, after.cold_starts_since(before));
        self.other_machines = self.other_machines.max(after.other_machines());
        self.start_p50_us = self.start_p50_us.max(after.cold_starts.map(|(_, us)| us));
        self.other_processes.extend(after.other_processes_since(before));
        self.services.add_cpu_time(before, after, period);
        self.add_memory(after);
        if let Some(traffic) = after.traffic {
            self.traffic.own += traffic.own;
            self.traffic.other += traffic.other;
        }
    }

    /// Adds the memory of a reading, if it has any.
    pub fn add_memory(&mut self, reading: &ServerStats) {
        if let Some(memory) = reading.memory {
            self.memory_bytes = self.memory_bytes.max(Some(memory.bytes));
            self.processes = self.processes.max(Some(memory.processes));
            self.services.add_memory(reading);
        }
    }

    /// Adds an open-loop block. A block that was stopped early counts in the totals, but not as a round.
    pub fn add_block(&mut self, outcome: &OpenLoopOutcome<ServerStats>, round: usize) {
        let OpenLoopOutcome {
            recorder,
            before,
            after,
            ..
        } = outcome;
        let cpu = after.cpu_seconds_since(before);
        self.seconds += outcome.seconds;
        self.elapsed_seconds += outcome.elapsed_seconds;
        self.due.operations += outcome.due.operations;
        self.due.requests += outcome.due.requests;
        if outcome.seconds > 0.0 {
            // Little's law.
            let requests_per_s = outcome.due.requests as f64 / outcome.seconds;
            let in_flight = requests_per_s * recorder.service.mean() / 1e9;
            self.in_flight += in_flight.min(outcome.due.requests as f64);
        }
        let period = Period {
            seconds: outcome.elapsed_seconds,
            served: recorder.served(),
        };
        self.add_usage(before, after, period);
        self.recorder.merge(recorder);
        self.recorder.busy = match (self.recorder.busy, recorder.busy) {
            // The mean over the recorded time. The busiest of many short blocks would say little about the others.
            (Some(mean), Some(block)) if self.seconds > 0.0 => {
                Some(mean + (block - mean) * outcome.seconds / self.seconds)
            }
            (mean, block) => mean.or(block),
        };
        self.periods.push(TracedPeriod {
            times: outcome.period.clone(),
            steps: recorder.trace_ids.iter().copied().collect(),
            has_other_traffic: after.traffic.is_some_and(|traffic| traffic.other > 0),
        });
        if let Some(timeline) = recorder.timeline.as_ref().map(BlockTimeline::new) {
            self.parts = Parts::new(&timeline, outcome);
            self.timelines.push(timeline);
        }
        if !outcome.interrupted && !recorder.response.is_empty() {
            self.blocks.push(BlockTotals::new(round, recorder, cpu));
        }
    }

    /// Adds the operations of a round that every side has served.
    pub fn add_turns(&mut self, attempts: &[Attempt]) {
        self.turns.extend(attempts.iter().map(|attempt| {
            let is_timed = matches!(attempt.failure, None | Some(Failure::Timeout));
            Turn {
                operation: attempt.operation,
                duration_ns: is_timed.then(|| nanos(attempt.ended.saturating_duration_since(attempt.began))),
            }
        }));
    }
}

impl BlockTotals {
    /// Copies the stats of a block in which the server used so much CPU time.
    pub fn new(round: usize, recorder: &Recorder, cpu_seconds: Option<f64>) -> Self {
        let operations = recorder.operations.iter();
        Self {
            round,
            requests: recorder.requests,
            served: recorder.served(),
            errors: recorder.errors,
            latencies: Distribution::new(&recorder.response),
            operations: operations
                .map(|operation| Distribution::new(&operation.duration))
                .collect(),
            schedule_errors: Distribution::new(&recorder.schedule_error),
            cpu_seconds,
        }
    }
}

/// Adds the value of a block to a sum, which is unknown if any value is.
fn add<T: Add<Output = T> + Copy>(sum: &mut Option<T>, block: Option<T>) {
    *sum = sum.zip(block).map(|(sum, block)| sum + block);
}

/// Returns the blocks of the rounds that both placements completed, as pairs of (base, other).
pub fn pairs<'t>(
    base: &'t PlacementTotals,
    other: &'t PlacementTotals,
) -> Vec<(&'t BlockTotals, &'t BlockTotals)> {
    let of_round = |round| other.blocks.iter().find(|block| block.round == round);
    base.blocks
        .iter()
        .filter_map(|block| Some((block, of_round(block.round)?)))
        .collect()
}

/// Returns the times of (base, other) for each arrival of an operation that has a time on both sides.
pub fn paired_times(base: &PlacementTotals, other: &PlacementTotals, operation: usize) -> Vec<(u64, u64)> {
    let turns = base.turns.iter().zip(&other.turns);
    turns
        .filter(|(base, _)| base.operation == operation)
        .filter_map(|(base, other)| base.duration_ns.zip(other.duration_ns))
        .collect()
}
