//! `QuicFloor`: the bare round trips of a request, but with plain quinn. That is what QUIC and its encryption cost before
//! any handler, deadline or trace.
//!
//! The caller and each callee have one thread, as for bare round trips.

use std::time::Duration;

use bytes::Bytes;
use cleave_load::node::floor::CALLEES;
use tokio::runtime::{Builder, Runtime};

use crate::wire::raw_quic::RawQuic;
use crate::wire::{BODY_BYTES, EchoTransport as _, cpu_seconds};

pub struct QuicFloor {
    callees: Vec<(RawQuic, Runtime)>,
    caller: Runtime,
}

impl QuicFloor {
    pub fn start() -> Self {
        let runtime = |builder: &mut Builder| builder.enable_all().build().expect("a runtime");
        let caller = runtime(&mut Builder::new_current_thread());
        let connect = |_| {
            let callee = runtime(Builder::new_multi_thread().worker_threads(1));
            (caller.block_on(RawQuic::start(callee.handle())), callee)
        };
        Self {
            callees: (0..CALLEES).map(connect).collect(),
            caller,
        }
    }

    /// Starts a request of so many calls in each period. Returns the CPU time of this process per call, in µs.
    pub fn cpu_us(&self, calls: usize, period: Duration, requests: usize) -> f64 {
        let before = cpu_seconds();
        self.caller.block_on(async {
            let mut starts = tokio::time::interval(period);
            let mut callees = self.callees.iter().cycle();
            for _ in 0..requests {
                starts.tick().await;
                for (callee, _) in callees.by_ref().take(calls) {
                    callee.echo(Bytes::from_static(&[0; BODY_BYTES])).await;
                }
            }
        });
        (cpu_seconds() - before) * 1e6 / (calls * requests) as f64
    }
}
