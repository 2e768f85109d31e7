//! Cost of a call between two nodes, compared with plain quinn and with gRPC over TLS.
//!
//! Both ends of all three are in this process and on one runtime, so its CPU time includes both sides. Each transports
//! 200 bytes in both directions over one TLS 1.3 connection with certificates on both sides, and uses one task per call
//! at the callee. Cleave and gRPC also send a deadline that both sides enforce, names and lengths. Plain quinn sends
//! only the bytes with default settings and has no deadline. gRPC uses TCP, the other two use UDP.

pub mod cleave;
pub mod grpc;
pub mod raw_quic;
pub mod tls;

use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cleave_common::shutdown::Tasks;
use futures_util::future::join_all;

use crate::table::{Bound, Row, measure_paired, quantile};

/// Number of measurements of each pair.
const ROUNDS: usize = 9;
/// Size of the arguments and of the result.
pub const BODY_BYTES: usize = 200;
/// Number of concurrent calls.
const IN_FLIGHT: usize = 64;
/// Calls of a measurement with [`IN_FLIGHT`] concurrent calls.
const CALLS: usize = 64_000;
/// Calls of a measurement with one call at a time.
const CALLS_ALONE: usize = 8_000;
/// Timeout of a call. It takes far less.
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// A transport that sends bytes to another node, which returns them.
pub trait EchoTransport: Send + Sync + 'static {
    fn echo(&self, body: Bytes) -> impl Future<Output = Bytes> + Send;
}

/// Runs all benchmarks of `wire`.
pub fn rows(executor: &tokio::runtime::Runtime) -> Vec<Row> {
    let ours = Arc::new(executor.block_on(cleave::CleaveNodes::start()));
    let tasks = Tasks::new();
    let bare = Arc::new(executor.block_on(raw_quic::RawQuic::start(executor.handle())));
    let grpc = Arc::new(executor.block_on(grpc::Grpc::start(&tasks)));
    let against_grpc = measure_paired(
        ROUNDS,
        || calls_per_cpu_second(executor, &ours),
        || calls_per_cpu_second(executor, &grpc),
    );
    let against_bare = measure_paired(
        ROUNDS,
        || calls_per_cpu_second(executor, &ours),
        || calls_per_cpu_second(executor, &bare),
    );
    let alone = measure_paired(
        ROUNDS,
        || round_trip_us(executor, &ours, BODY_BYTES, CALLS_ALONE),
        || round_trip_us(executor, &grpc, BODY_BYTES, CALLS_ALONE),
    );
    vec![
        against_grpc.row(
            "wire_cpu_vs_tonic",
            Bound::AtLeast(2.5),
            3.5,
            ("Cleave", "tonic", "calls/CPU-s"),
        ),
        against_bare.row(
            "wire_cpu_vs_quinn",
            Bound::AtLeast(0.9),
            1.0,
            ("Cleave", "quinn", "calls/CPU-s"),
        ),
        alone.row(
            "wire_p50_vs_tonic",
            Bound::AtMost(0.8),
            0.6,
            ("Cleave", "tonic", "µs"),
        ),
    ]
}

/// Cost of a call, in µs.
pub struct CallCost {
    /// Elapsed time, divided by the number of calls.
    pub elapsed_us: f64,
    /// CPU time of both sides.
    pub cpu_us: f64,
}

/// Returns calls per second of CPU time, for both sides together, with [`IN_FLIGHT`] concurrent calls.
pub fn calls_per_cpu_second<W: EchoTransport>(executor: &tokio::runtime::Runtime, wire: &Arc<W>) -> f64 {
    1e6 / concurrent_call_cost(executor, wire, BODY_BYTES, CALLS).cpu_us
}

/// Returns the cost of a call with [`IN_FLIGHT`] concurrent calls.
pub fn concurrent_call_cost<W: EchoTransport>(
    executor: &tokio::runtime::Runtime,
    wire: &Arc<W>,
    body_bytes: usize,
    calls: usize,
) -> CallCost {
    let body = Bytes::from(vec![7; body_bytes]);
    let began = Instant::now();
    let cpu_before = cpu_seconds();
    let callers = (0..IN_FLIGHT).map(|_| {
        let wire = Arc::clone(wire);
        let body = body.clone();
        executor.spawn(async move {
            for _ in 0..calls / IN_FLIGHT {
                assert_eq!(
                    wire.echo(body.clone()).await.len(),
                    body.len(),
                    "an echo has its length"
                );
            }
        })
    });
    let ended = executor.block_on(join_all(callers));
    assert!(ended.iter().all(Result::is_ok), "every call is answered");
    let per_call = 1e6 / (calls / IN_FLIGHT * IN_FLIGHT) as f64;
    CallCost {
        elapsed_us: began.elapsed().as_secs_f64() * per_call,
        cpu_us: (cpu_seconds() - cpu_before) * per_call,
    }
}

/// Returns the median round trip of sequential calls, in µs.
pub fn round_trip_us<W: EchoTransport>(
    executor: &tokio::runtime::Runtime,
    wire: &Arc<W>,
    body_bytes: usize,
    calls: usize,
) -> f64 {
    let body = Bytes::from(vec![7; body_bytes]);
    let wire = Arc::clone(wire);
    let caller = executor.spawn(async move {
        let mut taken = Vec::with_capacity(calls);
        for _ in 0..calls {
            let began = Instant::now();
            wire.echo(body.clone()).await;
            taken.push(began.elapsed().as_nanos() as f64 / 1e3);
        }
        quantile(&taken, 0.5)
    });
    executor.block_on(caller).expect("every call is answered")
}

/// Returns the CPU time of all threads of this process so far.
pub fn cpu_seconds() -> f64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}
