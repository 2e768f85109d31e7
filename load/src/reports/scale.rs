//! `ScaleReport`: the part of a report that says what replicas bring.

pub(super) mod description;

use serde::{Deserialize, Serialize};

/// What replicas of one handler bring, against replicas of the whole application.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ScaleReport {
    /// Handler that got replicas.
    pub handler: String,
    /// Its number of replicas.
    pub replicas: u32,
    /// Number of users of the closed loop, and so of requests in flight.
    pub users: usize,
    /// One process for everything, one of each handler, and replicas: of one handler, of every handler, of the monolith.
    pub variants: [VariantResult; VARIANTS.len()],
    /// Replicas of one handler, compared with each other variant.
    pub comparisons: Vec<ScaleComparison>,
    /// Share of each handler and of home in the CPU time, with one process per handler. The largest is first.
    /// Empty after too few rounds, or if requests failed. Nothing is calculated from them then.
    pub cpu_shares: Vec<CpuShare>,
    /// True if the replicas of one handler used all cores. Then the measured throughput cannot show their gain.
    pub too_few_cores: bool,
}

impl ScaleReport {
    fn variant(&self, variant: Variant) -> &VariantResult {
        &self.variants[variant as usize]
    }
}

/// What a variant replicates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Variant {
    /// Everything in one process.
    Unsplit,
    /// One process per handler.
    OneOfEach,
    /// Replicas of one handler, and one process for every other.
    OneHandler,
    /// Replicas of every handler.
    Everything,
    /// Replicas of one process with all handlers.
    Monolith,
}

/// The variants, in the order of their numbers and of the report.
pub(crate) const VARIANTS: [Variant; 5] = [
    Variant::Unsplit,
    Variant::OneOfEach,
    Variant::OneHandler,
    Variant::Everything,
    Variant::Monolith,
];

/// Measurements of one variant.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct VariantResult {
    /// Name in reports.
    pub name: String,
    pub placement: String,
    /// Number of processes: the home node and its children.
    pub processes: usize,
    /// Successful requests.
    pub requests: u64,
    /// Failed requests.
    pub errors: u64,
    /// Successful requests per second.
    pub throughput_per_s: f64,
    /// CPU cores that the server used.
    pub cores: f64,
    /// CPU cores that the load generator used at the same time.
    pub generator_cores: f64,
    /// Successful requests per second of the server's CPU time.
    pub throughput_per_core: f64,
    /// Memory of the children, on average over the rounds. Shared pages are counted once.
    pub memory_bytes: Option<u64>,
    /// Calculated throughput if each process had a core of its own.
    pub dedicated: Option<DedicatedCores>,
}

/// Replicas of one handler, compared with another variant.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ScaleComparison {
    /// Name of the other variant.
    pub with: String,
    /// Calculated throughput per core if each process had a core of its own.
    pub dedicated: ThroughputRatio,
    /// Measured throughput per core that was used.
    pub used: ThroughputRatio,
}

/// Throughput per core with replicas of one handler, divided by that of another variant.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ThroughputRatio {
    /// `None` if a variant used no measurable CPU time.
    pub ratio: Option<f64>,
    /// Ends of its 95 % interval. `None` if there are too few rounds.
    pub interval: Option<(f64, f64)>,
    pub answer: RatioAnswer,
}

/// Verdict on a [`ThroughputRatio`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RatioAnswer {
    Higher,
    Lower,
    Equivalent,
    Inconclusive,
}

/// Share in the CPU time.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct CpuShare {
    /// Name of the handler, or `home`.
    pub process: String,
    /// Share, from 0 to 1.
    pub share: f64,
}

/// Throughput with one core for each process of a handler.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DedicatedCores {
    /// Number of cores: one for each process of a handler, and those that the home node uses at this throughput.
    pub cores: f64,
    /// Highest number of requests per second.
    pub throughput_per_s: f64,
    /// Requests per second and core.
    pub throughput_per_core: f64,
    /// Handler whose processes are busy first. `None` if everything is in one process.
    pub bottleneck: Option<String>,
}
