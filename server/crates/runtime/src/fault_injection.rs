//! Applies the injected fault of a handler to its calls.
//!
//! A call that is delayed or frozen, or uses CPU time, already has its place in an instance, like a call of a handler
//! that waits or computes. So a slow handler also runs out of instances, and further calls wait or fail. CPU time is
//! used under the same permits as that of long-running guests, so home stays reachable. The router applies the faults
//! of calls on their way.

use std::time::{Duration, Instant};

use cleave_call::dispatch::Call;
use cleave_call::faults::{ActiveFault, Place};
use cleave_call::telemetry::{OpenSpan, fields};
use cleave_protocol::outcome::INJECTED_FAULT;
use cleave_protocol::span::Value;
use cleave_protocol::{CallError, ErrorCode};
use rustix::time::{ClockId, clock_gettime};

use super::deployed::Deployed;
use super::engine::TICK;
use super::long_wait::LongWait;
use super::scheduling::{CpuPermit, TURN_SLICES};

impl Deployed {
    /// Applies the handler's fault, if there is one, and marks the span of an affected call. An error means that the
    /// call must not run.
    pub(super) async fn inject_fault(
        &self,
        call: &Call,
        span: Option<&mut OpenSpan>,
    ) -> Result<(), CallError> {
        let Some(active) = self.faults.in_handler(&self.name) else {
            return Ok(());
        };
        let fault = &active.in_handler;
        let fails = active
            .decide(Place::Handler, &call.caller)
            .happens(fault.error_share);
        if !fails && !fault.freeze && fault.delay_ms == 0 && fault.cpu_ms == 0 {
            return Ok(());
        }

        let text = Value::Text(fault.to_string().into());
        // Boxed, because this future is a part of every call's future.
        Box::pin(async {
            let Some(span) = span else {
                let wait = LongWait::for_fault(self, call, text);
                return wait.end(self.apply_fault(&active, fails, call, None).await);
            };
            span.span_mut().attributes.push((fields::FAULT.into(), text));
            self.apply_fault(&active, fails, call, Some(span)).await
        })
        .await
    }

    async fn apply_fault(
        &self,
        active: &ActiveFault,
        fails: bool,
        call: &Call,
        span: Option<&mut OpenSpan>,
    ) -> Result<(), CallError> {
        let fault = &active.in_handler;
        if fails {
            let message = format!(
                "{INJECTED_FAULT} ({fault}) in `{}`; end it with `{}`",
                self.name,
                active.injected.clear_command()
            );
            return Err(CallError::new(ErrorCode::Overloaded, message));
        }

        let began = Instant::now();
        let is_in_time = tokio::select! {
            is_in_time = self.slow_down(active, call) => is_in_time,
            // A call of a killed handler fails afterwards.
            () = self.kill_switch.stopped() => Ok(true),
        };
        if let Some(span) = span {
            span.record_fault_delay(began);
        }
        if is_in_time? {
            return Ok(());
        }

        let message = format!(
            "`{}` did not respond by its deadline, because `{}` has an injected fault ({fault})",
            call.function, self.name
        );
        Err(CallError::new(ErrorCode::Deadline, message))
    }

    /// Waits and uses CPU time. Returns false if the deadline passes first.
    async fn slow_down(&self, active: &ActiveFault, call: &Call) -> Result<bool, CallError> {
        let fault = &active.in_handler;
        let deadline = call.deadline;
        if fault.freeze && !active.wait_for_end(deadline).await {
            return Ok(false);
        }
        if fault.delay_ms > 0 {
            let end = Instant::now() + Duration::from_millis(fault.delay_ms);
            tokio::time::sleep_until(end.min(deadline).into()).await;
        }
        let cpu_permit = CpuPermit::default();
        let mut left = Duration::from_millis(fault.cpu_ms);
        let mut turn = match fault.cpu_ms {
            0 => None,
            _ => match self.turns.take(call).await {
                Err(error) if error.code == ErrorCode::Deadline => return Ok(false),
                turn => turn?,
            },
        };
        let left_after_turn = left.saturating_sub(TICK * TURN_SLICES);
        while !left.is_zero() && Instant::now() < deadline {
            if !self.executor.acquire_permit(&cpu_permit, deadline).await {
                return Ok(false);
            }
            let slice = left.min(TICK);
            use_cpu(slice);
            left -= slice;
            cpu_permit.release();
            turn.take_if(|_| left <= left_after_turn);
            tokio::task::yield_now().await;
        }
        Ok(Instant::now() < deadline)
    }
}

/// Number of pauses between two readings of the CPU clock, together a few µs.
const PAUSES: u32 = 100;

/// Uses CPU time on this thread. Time in which the thread does not run does not count.
fn use_cpu(duration: Duration) {
    let now = || {
        let time = clock_gettime(ClockId::ThreadCPUTime);
        Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
    };
    let end = now() + duration;
    while now() < end {
        for _ in 0..PAUSES {
            std::hint::spin_loop();
        }
    }
}
