//! Cost of Cleave's multiplexer, compared with yamux and with HTTP/2.
//!
//! All three carry the same call frames, one stream per call, over the same kinds of connections: a Unix socket, and
//! TCP with TLS. Both ends are in this process, so its CPU time includes both. Each ratio is the cost of the library
//! divided by the cost of Cleave's multiplexer. Routes, permissions and deadlines are not part of the measurement.

mod call_stream;
mod cleave;
mod http2;
mod sockets;
mod yamux;

use std::sync::Arc;

use cleave_common::shutdown::Tasks;

use self::call_stream::{Multiplexer, StreamCalls};
use self::sockets::SocketKind;
use crate::table::{Bound, PairedResult, Row};
use crate::wire::{concurrent_call_cost, round_trip_us};

/// Number of measurements of each multiplexer.
const ROUNDS: usize = 9;
/// Limit of open streams, as between nodes.
const STREAMS_MAX: usize = 1_024;
/// Flow-control windows, as between nodes.
const STREAM_WINDOW_BYTES: u32 = 4 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 64 << 20;

/// Size of the arguments and of the result, with the number of calls of a measurement.
struct BodySize {
    label: &'static str,
    bytes: usize,
    calls_alone: usize,
    calls: usize,
}

const BODY_SIZES: [BodySize; 2] = [
    BodySize {
        label: "64b",
        bytes: 64,
        calls_alone: 4_000,
        calls: 64_000,
    },
    BodySize {
        label: "64k",
        bytes: 64 << 10,
        calls_alone: 1_000,
        calls: 6_400,
    },
];

/// Measurements of one multiplexer, one entry per round.
#[derive(Default)]
struct Samples {
    round_trip_us: Vec<f64>,
    calls_per_second: Vec<f64>,
    cpu_us: Vec<f64>,
}

/// Measures one multiplexer once and adds the result to its samples.
type Measurement<'a> = Box<dyn Fn(&mut Samples) + 'a>;

/// Runs the comparison.
pub fn rows(executor: &tokio::runtime::Runtime) -> Vec<Row> {
    let tasks = Tasks::new();
    let mut rows = Vec::new();
    for kind in [SocketKind::Unix, SocketKind::Tls] {
        for size in &BODY_SIZES {
            let measurements = [
                measurement::<cleave::CleaveMux>(executor, &tasks, kind, size),
                measurement::<yamux::Yamux>(executor, &tasks, kind, size),
                measurement::<http2::Http2>(executor, &tasks, kind, size),
            ];
            let [ours, yamux, http2] = measure_in_turns(&measurements);
            rows.extend(compare(kind, size, &ours, ("yamux", &yamux)));
            rows.extend(compare(kind, size, &ours, ("h2", &http2)));
        }
    }
    rows
}

/// Connects a multiplexer and returns its measurement.
fn measurement<'a, M: Multiplexer>(
    executor: &'a tokio::runtime::Runtime,
    tasks: &Tasks,
    kind: SocketKind,
    size: &'a BodySize,
) -> Measurement<'a> {
    let connected = async { M::connect(sockets::pair(kind).await, tasks).await };
    let calls = Arc::new(StreamCalls(executor.block_on(connected)));
    Box::new(move |samples| {
        let round_trip_us = round_trip_us(executor, &calls, size.bytes, size.calls_alone);
        let cost = concurrent_call_cost(executor, &calls, size.bytes, size.calls);
        samples.round_trip_us.push(round_trip_us);
        samples.calls_per_second.push(1e6 / cost.elapsed_us);
        samples.cpu_us.push(cost.cpu_us);
    })
}

/// Takes turns between the measurements, after one warm-up of each.
fn measure_in_turns<const N: usize>(measurements: &[Measurement<'_>; N]) -> [Samples; N] {
    for measure in measurements {
        measure(&mut Samples::default());
    }
    let mut samples = std::array::from_fn(|_| Samples::default());
    for round in 0..ROUNDS {
        // The order rotates, so that none always follows the same other.
        for turn in 0..N {
            let index = (round + turn) % N;
            measurements[index](&mut samples[index]);
        }
    }
    samples
}

/// Returns the rows of a library. A ratio above 1 means that the library is slower.
fn compare(
    kind: SocketKind,
    size: &BodySize,
    ours: &Samples,
    (library, theirs): (&str, &Samples),
) -> [Row; 3] {
    let row = |metric, result: PairedResult, words| {
        let name = format!("mux_{}_{}_{metric}_{library}", kind.label(), size.label);
        // A row has a static name. The program ends after these rows.
        result.row(name.leak(), Bound::Informational, f64::NAN, words)
    };
    let round_trips = PairedResult::new(&theirs.round_trip_us, &ours.round_trip_us);
    let rates = PairedResult::new(&ours.calls_per_second, &theirs.calls_per_second);
    let cpu = PairedResult::new(&theirs.cpu_us, &ours.cpu_us);
    [
        row("p50", round_trips, (library, "Cleave", "µs, one in flight")),
        row("rate", rates, ("Cleave", library, "calls/s, 64 in flight")),
        row("cpu", cpu, (library, "Cleave", "µs of CPU time, 64 in flight")),
    ]
}
