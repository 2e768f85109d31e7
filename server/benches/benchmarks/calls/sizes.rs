//! Growth of the cost of a call with the size of its arguments, from one byte to 8 MiB.

use std::time::Instant;

use bytes::Bytes;
use cleave_call::dispatch::Dispatch as _;
use cleave_protocol::value::put_bytes;

use super::{Bound, Harness, ROUNDS, Row, call, guests, measure_paired};
use crate::table::PairedResult;

/// Number of bytes in each measurement. Smaller calls are repeated more often.
const MEASURED_BYTES: usize = 64 << 20;
const CALLS_MAX: usize = 20_000;

/// Measures the time per byte of a list of 8 MiB, compared with a list of 64 KiB.
pub(super) fn large(executor: &tokio::runtime::Runtime) -> Row {
    let measured = compare(executor, 8 << 20, 64 << 10);
    // Copies of 8 MiB leave the processor's caches, which alone costs a factor of two to four.
    measured.row(
        "call_8m_vs_64k",
        Bound::AtMost(4.0),
        2.0,
        ("per KiB of 8 MiB", "per KiB of 64 KiB", "ns"),
    )
}

/// Measures a list of 1 KiB, compared with one of a single byte.
pub(super) fn small(executor: &tokio::runtime::Runtime) -> Row {
    let measured = compare(executor, 1 << 10, 1);
    measured.row(
        "call_1k_vs_1b",
        Bound::AtMost(1.5),
        1.2,
        ("with 1 KiB", "with one byte", "ns"),
    )
}

/// Compares the time of two sizes. From 1 KiB on, it is the time per KiB.
fn compare(executor: &tokio::runtime::Runtime, large: usize, small: usize) -> PairedResult {
    let mut harness = Harness::new(executor);
    harness.deploy("callee", &guests::blob(), guests::BLOB);
    harness.publish();
    measure_paired(
        ROUNDS,
        || echo_ns(executor, &harness, large),
        || echo_ns(executor, &harness, small),
    )
}

/// Returns the time in ns of a call that returns a list with this number of bytes, divided by its KiB if it has more than
/// one.
fn echo_ns(executor: &tokio::runtime::Runtime, harness: &Harness, bytes: usize) -> f64 {
    let mut args = Vec::with_capacity(bytes + 8);
    put_bytes(&mut args, &vec![7; bytes]);
    let args = Bytes::from(args);
    let calls = (MEASURED_BYTES / bytes).min(CALLS_MAX);
    let began = Instant::now();
    executor.block_on(async {
        for _ in 0..calls {
            let mut call = call(Some("callee"), guests::BLOB, "echo", Vec::new());
            call.args = args.clone();
            harness.router.dispatch(call).await.expect("it returns the list");
        }
    });
    let kib = (bytes >> 10).max(1);
    began.elapsed().as_nanos() as f64 / calls as f64 / kib as f64
}
