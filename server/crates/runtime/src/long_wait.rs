//! `LongWait`: logs that a call has waited long before it could run.
//!
//! Only a sampled call that succeeds has steps. The line tells any other trace that the time was not that of the guest.

use std::time::Instant;

use cleave_call::dispatch::Call;
use cleave_call::telemetry::ALWAYS_SLOW;
use cleave_protocol::format::duration;
use cleave_protocol::log_record::LogRecord;

use super::deployed::Deployed;

/// What a call waits for.
#[derive(Clone, Copy)]
pub(super) enum Awaited {
    Instance,
    Core,
}

/// A wait that lasts until this is dropped, also by a caller that gives up.
pub(super) struct LongWait<'w> {
    deployed: &'w Deployed,
    call: &'w Call,
    awaited: Awaited,
    began: Instant,
}

impl<'w> LongWait<'w> {
    pub(super) fn begin(deployed: &'w Deployed, call: &'w Call, awaited: Awaited) -> Self {
        Self {
            deployed,
            call,
            awaited,
            began: Instant::now(),
        }
    }
}

impl Drop for LongWait<'_> {
    fn drop(&mut self) {
        let Deployed {
            name,
            policy,
            recorder,
            ..
        } = self.deployed;
        let waited = self.began.elapsed();
        if waited <= ALWAYS_SLOW || !recorder.problem_budget().admits_slow() {
            return;
        }

        let waited = duration(waited.as_nanos() as u64);
        let message = match self.awaited {
            Awaited::Instance => format!(
                "the call waited {waited} for a free instance; `instances` in {} is {}",
                policy.section(name),
                policy.limits.instances_max
            ),
            Awaited::Core => format!("the call waited {waited} for a core, while other long calls ran"),
        };
        let trace = self.call.trace;
        recorder.record_log(LogRecord {
            unix_ns: recorder.clock().unix_ns(),
            level: "info".into(),
            message,
            handler: name.clone(),
            node: recorder.node().clone(),
            function: self.call.function.to_string().into(),
            trace_id: trace.trace_id,
            span_id: trace.span_id,
            sampled: trace.sampled,
        });
    }
}
