//! Calls to databases and other servers. The runtime makes them, and they are counted here like all other calls.

use std::sync::Arc;

use cleave_call::dispatch::ExternalCall;
use cleave_call::telemetry::fields;
use cleave_protocol::span::Value;
use cleave_protocol::{Outcome, Transport};

use super::Router;
use crate::edges::{CompletedCall, EdgeKey};

impl Router {
    pub(super) fn count_external(&self, call: ExternalCall<'_>) {
        let key = EdgeKey::new(call.caller, call.callee, call.interface);
        self.edges.counters(&key).record(CompletedCall {
            transport: Transport::External,
            outcome: Outcome::of_status(call.status, true),
            latency_ns: call.latency.as_nanos() as u64,
            bytes_in: call.bytes_sent,
            bytes_out: call.bytes_received,
        });
        let Some(span) = call.span else { return };
        let placement = Arc::clone(self.table.load().placement());
        span.attributes.extend([
            (fields::EDGE.into(), Value::Text(key.name().into())),
            (fields::PLACEMENT.into(), Value::Text(placement)),
            (fields::ARGS_BYTES.into(), Value::Int(call.bytes_sent as i64)),
            (fields::VALUE_BYTES.into(), Value::Int(call.bytes_received as i64)),
        ]);
        span.peer = Some(key.callee);
        span.transport = Some(Transport::External);
    }
}
