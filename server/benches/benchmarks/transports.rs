//! Cost of the same call over each transport, in alternating measurements of one run.
//!
//! An echo of 200 bytes: in process, through the wire codec, over a Unix socket, over TCP with TLS, over QUIC, and over
//! QUIC with 1 ms of delay. Both ends are in this process, so its CPU time includes both. Each row is a ratio to plain
//! QUIC and has no limit. The rows of [`multiplexers`] follow.

mod multiplexers;

use std::sync::Arc;

use cleave_protocol::{TransportChoice, TransportOptions};

use crate::table::{Bound, Row, format_rounded, quantile};
use crate::wire::cleave::CleaveNodes;
use crate::wire::{BODY_BYTES, calls_per_cpu_second, round_trip_us};

/// Number of measurements of each transport.
const TURNS: usize = 5;
/// Calls of a measurement with one call at a time.
const CALLS_ALONE: usize = 1_000;
/// Index of the transport that is the baseline.
const QUIC: usize = 4;

/// A transport with the names of its rows.
struct TransportCase {
    nodes: Arc<CleaveNodes>,
    label: &'static str,
    p50: &'static str,
    cpu: &'static str,
    p50_us: Vec<f64>,
    cpu_us: Vec<f64>,
}

/// Runs all benchmarks of `ladder`.
pub fn rows(executor: &tokio::runtime::Runtime) -> Vec<Row> {
    let delayed = TransportOptions::default()
        .with_suffix_part("1ms")
        .expect("a delay");
    let nodes = executor.block_on(CleaveNodes::start());
    let step = |transport: TransportChoice, options: TransportOptions, (words, p50, cpu)| {
        let options = TransportOptions {
            transport: Some(transport.into()),
            ..options
        };
        TransportCase {
            nodes: Arc::new(nodes.with_transport(options)),
            label: words,
            p50,
            cpu,
            p50_us: Vec::new(),
            cpu_us: Vec::new(),
        }
    };
    let plain = TransportOptions::default();
    let mut steps = [
        step(
            TransportChoice::Direct,
            plain,
            ("direct", "ladder_direct_p50", "ladder_direct_cpu"),
        ),
        step(
            TransportChoice::Codec,
            plain,
            ("codec", "ladder_codec_p50", "ladder_codec_cpu"),
        ),
        step(
            TransportChoice::Uds,
            plain,
            ("uds", "ladder_uds_p50", "ladder_uds_cpu"),
        ),
        step(
            TransportChoice::Tcp,
            plain,
            ("tcp", "ladder_tcp_p50", "ladder_tcp_cpu"),
        ),
        step(
            TransportChoice::Quic,
            plain,
            ("quic", "ladder_quic_p50", "ladder_quic_cpu"),
        ),
        step(
            TransportChoice::Quic,
            delayed,
            ("quic+1ms", "ladder_quic_1ms_p50", "ladder_quic_1ms_cpu"),
        ),
    ];
    for round in 0..=TURNS {
        for step in &mut steps {
            let p50_us = round_trip_us(executor, &step.nodes, BODY_BYTES, CALLS_ALONE);
            let cpu_us = 1e6 / calls_per_cpu_second(executor, &step.nodes);
            // The first measurement is a warm-up.
            if round > 0 {
                step.p50_us.push(p50_us);
                step.cpu_us.push(cpu_us);
            }
        }
    }
    let mut rows = compare_to_quic(&steps);
    rows.extend(multiplexers::rows(executor));
    rows
}

/// Compares each transport with plain QUIC.
fn compare_to_quic(steps: &[TransportCase]) -> Vec<Row> {
    let base = (
        quantile(&steps[QUIC].p50_us, 0.5),
        quantile(&steps[QUIC].cpu_us, 0.5),
    );
    let rows = steps.iter().flat_map(|step| {
        let row = |name, values: &[f64], base: f64, what: &str| {
            let value = quantile(values, 0.5);
            Row {
                name,
                value: value / base,
                limit: Bound::Informational,
                target: f64::NAN,
                detail: format!(
                    "{}: {} µs {what}; quic {} µs",
                    step.label,
                    format_rounded(value),
                    format_rounded(base)
                ),
            }
        };
        [
            row(step.p50, &step.p50_us, base.0, "round trip, one in flight"),
            row(
                step.cpu,
                &step.cpu_us,
                base.1,
                "of CPU time per call, 64 in flight",
            ),
        ]
    });
    rows.collect()
}
