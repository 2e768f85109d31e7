//! `Admission`: decides if a request becomes a call.

use std::sync::Arc;
use std::time::Instant;

use cleave_call::dispatch::Call;
use cleave_call::policy::{OverloadDetector, with_retry_after};
use cleave_call::telemetry::Propagated;
use cleave_protocol::{CallError, HandlerName, TraceContext, format, http_call};
use cleave_router::Router;
use http::Request;
use parking_lot::Mutex;

use super::RequestOutcome;
use super::route_limits::RouteLimits;
use crate::connections::Arrival;
use crate::error::Failure;

/// A request that has waited less than this part of the maximum has found no queue.
const IDLE_DIVISOR: u32 = 10;

/// What the ingress knows about its recent requests.
#[derive(Debug, Default)]
pub struct Admission {
    detector: Mutex<OverloadDetector>,
    route_limits: Arc<RouteLimits>,
}

impl Admission {
    pub fn new(route_limits: Arc<RouteLimits>) -> Self {
        Self {
            detector: Mutex::default(),
            route_limits,
        }
    }

    pub(crate) fn route_limits(&self) -> &Arc<RouteLimits> {
        &self.route_limits
    }

    /// Returns the refusal of a request above the rate limit of its route, and counts it on its edge. It needs no body.
    pub(super) fn limit_rate(
        &self,
        router: &Router,
        (request, authority): (&Request<()>, &str),
        handler: &HandlerName,
        trace: TraceContext,
    ) -> Option<RequestOutcome> {
        let (error, wait) = (self.route_limits.try_take(request.uri(), authority, handler)).err()?;
        let call = Call {
            caller: HandlerName::ingress(),
            handler: Some(handler.clone()),
            function: Arc::clone(http_call::shared_function()),
            type_hash: None,
            args: Default::default(),
            deadline: Instant::now(),
            trace,
            propagated: Propagated::default(),
            hop: 0,
            lift_ns: 0,
            part: None,
            body: None,
        };
        router.record_refused_request(&call, &error);
        Some(RequestOutcome::Failed(
            Failure::from_request_error(&with_retry_after(error.clone(), wait)),
            Some(error),
        ))
    }

    /// Refuses the call of a request and counts it on its edge, or lets it in. `began` is the time at which the request was
    /// read.
    pub(super) fn check(
        &self,
        router: &Router,
        request: &Request<()>,
        call: &Call,
        began: Instant,
    ) -> Result<(), CallError> {
        let admitted = self.shed(router, request, began);
        admitted.inspect_err(|error| router.record_refused_request(call, error))
    }

    fn shed(&self, router: &Router, request: &Request<()>, began: Instant) -> Result<(), CallError> {
        let (Some(wait_max), Some(&Arrival(arrived))) =
            (router.shedding().wait_max(), request.extensions().get())
        else {
            return Ok(());
        };
        let waited = began.saturating_duration_since(arrived);
        if waited < wait_max / IDLE_DIVISOR {
            self.detector.lock().record_idle();
        } else if waited > wait_max && self.detector.lock().record_late(arrived) {
            return Err(CallError::shed(format!(
                "the ingress gets more requests than it can serve, so this one was shed after waiting {}; send less, \
                 place handlers on other machines, or raise `max_wait` in [policies]",
                format::duration(waited.as_nanos() as u64)
            )));
        }
        Ok(())
    }
}
