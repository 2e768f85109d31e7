//! `Router`: a `Dispatch` that sends each call to its callee: in this process, on another node, or through a queue.
//!
//! It resolves a call in its [`RouteTable`], validates depth, deadline and lengths, opens the caller's span, and counts
//! the call on its edge ([`edges`]). Most calls take the fast path in `bound_route.rs`; this file handles the others.
//!
//! Invariants:
//! - It knows no other implementation of `Dispatch`. The node provides the targets.
//! - The table is only replaced as a whole. A call of an import takes no lock to find its route, except for the first
//!   one in a new table.
//! - A call is sent again only if no part of it ran, and if there are newer routes or another replica.
//! - An unsampled call reads the clock twice, at its start and at its end.
//! - Counting a call takes no lock. Counters only grow, also when a child restarts.
//! - A stored call belongs to one edge, and is a measurement only for the placement in which it was made.

mod bound_route;
pub mod edges;
mod external;
mod fault_injection;
mod replica;
mod spans;
pub mod table;
mod unbound_routes;

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use cleave_core::dispatch::{
    BodyStream, Call, Dispatch, Dispatcher, ExternalCall, HOPS_MAX, Reply, ReplyFuture, boxed_in_place,
    check_result,
};
use cleave_core::faults::Faults;
use cleave_core::shutdown::Tasks;
use cleave_core::telemetry::{OpenSpan, Recorder};
use http_body_util::BodyExt as _;
use protocol::api::placement::REPLICAS_MAX;
use protocol::{CallError, ErrorCode, FunctionPath, HandlerName, SpanStatus, Transport};

use crate::edges::{CallStatus, CompletedCall, EdgeCounters, EdgeKey, Edges};

use bound_route::BoundRoute;
use replica::ChosenReplica;
pub use replica::Target;
use spans::{SpanFields, close_span, failed_status};
use table::Route;
pub use table::RouteTable;

/// Maximum number of attempts for a call that did not run: one per replica.
const ATTEMPTS_MAX: u32 = REPLICAS_MAX;

/// Maximum size of arguments that are recorded in a span.
pub const RECORDED_ARGS_BYTES_MAX: usize = 4_096;

/// Sends each call to its callee.
pub struct Router {
    table: ArcSwap<RouteTable>,
    recorder: Arc<Recorder>,
    edges: Arc<Edges>,
    records_args: bool,
    faults: Arc<Faults>,
    /// Copies of calls that a fault duplicates. They end by the deadlines of the calls.
    copies: Tasks,
}

impl Router {
    /// Creates a router with an empty table.
    pub fn new(recorder: Arc<Recorder>, edges: Arc<Edges>) -> Self {
        Self {
            table: ArcSwap::default(),
            recorder,
            edges,
            records_args: false,
            faults: Arc::default(),
            copies: Tasks::new(),
        }
    }

    /// Sets whether sampled calls record their arguments, up to [`RECORDED_ARGS_BYTES_MAX`].
    pub fn with_recorded_args(mut self, enabled: bool) -> Self {
        self.records_args = enabled;
        self
    }

    /// Replaces the table. Calls in flight keep the old one.
    pub fn swap(&self, table: RouteTable) {
        let table = table.inherit_counters(&self.table.load());
        self.table.store(Arc::new(table));
    }

    /// Returns the counters of this node's calls.
    pub fn edges(&self) -> &Edges {
        &self.edges
    }

    /// Returns the injected faults of this node. Call [`apply_faults`](Self::apply_faults) after a change.
    pub fn faults(&self) -> &Arc<Faults> {
        &self.faults
    }

    /// Applies the current faults to all further calls.
    pub fn apply_faults(&self) {
        self.table.load().invalidate_routes();
    }

    async fn route(&self, call: Call, bound_route: Option<&BoundRoute>) -> Result<Reply, CallError> {
        let entered = Instant::now();
        if let Err(error) = validate(&call, entered) {
            self.record_standalone_span(SpanFields::from_call(&call), None, entered, failed_status(&error));
            return Err(error);
        }
        let route = self.resolve(&call, bound_route, entered)?;
        if !route.faults.is_empty() {
            return Box::pin(self.route_with_faults(call, &route, bound_route, entered)).await;
        }
        let attempt = self.attempt(&route, &call, bound_route, entered)?;
        // Kept for the span, and for a retry.
        let retained = call.clone();
        let send = attempt.elapsed_if_traced(entered);
        let outcome = match attempt.send(attempt.prepare_call(call, entered)) {
            Ok(reply) => reply.await,
            Err(error) => Err(error),
        };
        let result = AttemptResult::new(outcome, &retained, send, entered);
        if result.not_served() && self.can_retry(&attempt, &retained, &result) {
            attempt.discard();
            return Box::pin(self.retry_route(retained, bound_route, entered)).await;
        }
        self.record_outcome(attempt, &retained, entered, result)
    }

    /// Resolves and sends a call again that did not run.
    async fn retry_route(
        &self,
        call: Call,
        bound_route: Option<&BoundRoute>,
        entered: Instant,
    ) -> Result<Reply, CallError> {
        let mut attempts = 1;
        loop {
            let route = self.resolve(&call, bound_route, entered)?;
            let attempt = self.attempt(&route, &call, bound_route, entered)?;
            let send = attempt.elapsed_if_traced(entered);
            let prepared = attempt.prepare_call(call.clone(), entered);
            // The previous attempts may have used up the time.
            let outcome = if prepared.remaining().is_zero() {
                Err(prepared.deadline_error())
            } else {
                match attempt.send(prepared) {
                    Ok(reply) => reply.await,
                    Err(error) => Err(error),
                }
            };
            let result = AttemptResult::new(outcome, &call, send, entered);
            if !result.not_served() || attempts == ATTEMPTS_MAX || !self.can_retry(&attempt, &call, &result) {
                return self.record_outcome(attempt, &call, entered, result);
            }
            attempt.discard();
            attempts += 1;
        }
    }

    /// Returns true if a call that did not run can be retried: there are newer routes, or another healthy replica. The
    /// failed attempt is then recorded neither on the edge nor in the trace. Marks a replica that could not be reached
    /// as down. A streamed body can be sent only once.
    fn can_retry(&self, attempt: &Attempt<'_>, call: &Call, result: &AttemptResult) -> bool {
        let has_healthy_replica = attempt.mark_down(result);
        let is_repeatable = call.body.as_ref().is_none_or(|body| !body.is_taken());
        is_repeatable && (self.table.load().version() != attempt.route.version || has_healthy_replica)
    }

    /// Chooses a replica and opens the call's span.
    fn attempt<'r>(
        &self,
        route: &'r Route,
        call: &Call,
        bound_route: Option<&BoundRoute>,
        entered: Instant,
    ) -> Result<Attempt<'r>, CallError> {
        let Some((target, replica)) = route.replicas.choose(call) else {
            let error = table::node_down_error(&route.callee);
            self.record_standalone_span(SpanFields::from_call(call), None, entered, failed_status(&error));
            return Err(error);
        };
        let mut attempt = Attempt {
            route,
            target,
            replica,
            span: None,
            fault: None,
        };
        attempt.span = self.open_span(&attempt, call, bound_route, entered);
        Ok(attempt)
    }

    fn resolve(
        &self,
        call: &Call,
        bound_route: Option<&BoundRoute>,
        entered: Instant,
    ) -> Result<Arc<Route>, CallError> {
        self.cached_or_resolve(call, bound_route).inspect_err(|error| {
            self.record_standalone_span(SpanFields::from_call(call), None, entered, failed_status(error));
        })
    }

    fn cached_or_resolve(
        &self,
        call: &Call,
        bound_route: Option<&BoundRoute>,
    ) -> Result<Arc<Route>, CallError> {
        let table = self.table.load();
        let cached = match bound_route {
            Some(bound_route) => bound_route.cached(&table),
            None => table.unbound_routes.find(call, table.version()),
        };
        if let Some(route) = cached {
            return Ok(route);
        }
        // Read before the faults: if they change meanwhile, the cached route is not valid.
        let version = table.version();
        let resolved = table.resolve(call)?;
        let is_queued = resolved.handler != resolved.callee;
        let faults = self.faults.on_way(&call.caller, resolved.callee, is_queued);
        let key = EdgeKey {
            caller: call.caller.clone(),
            callee: resolved.callee.clone(),
            interface: call.function.interface.clone(),
        };
        // A callee binds a single function, and other routes are shared by all functions of an interface.
        let bound_dispatcher = bound_route.filter(|_| faults.is_empty()).and_then(|_| {
            let only = resolved.replicas.single()?;
            let dispatcher = Arc::clone(&only.dispatcher);
            Some(Target {
                dispatcher: dispatcher.bind(&call.caller, Some(resolved.handler), &call.function)?,
                transport: only.transport,
            })
        });
        let route = Arc::new(Route {
            counters: self.edges.counters(&key),
            bound_dispatcher,
            callee: key.callee,
            handler: resolved.handler.clone(),
            replicas: Arc::clone(resolved.replicas),
            timeout: resolved.timeout,
            faults,
            placement: Arc::clone(table.placement()),
            version,
            edge: OnceLock::new(),
        });
        match bound_route {
            Some(bound_route) => bound_route.cache(&table, &route),
            None => table.unbound_routes.insert(call, &route),
        }
        Ok(route)
    }

    /// Counts a completed call and closes its span. Records a span for an unsampled call that failed or was slow.
    fn record_outcome(
        &self,
        mut attempt: Attempt<'_>,
        call: &Call,
        entered: Instant,
        result: AttemptResult,
    ) -> Result<Reply, CallError> {
        let mut span = attempt.span.take();
        if let Some(span) = &mut span {
            (attempt.target.dispatcher).annotate(call, &result.outcome, span.span_mut());
        }
        let span_fields = SpanFields {
            fault: attempt.fault.as_ref(),
            ..SpanFields::from_call(call)
        };
        let counters = &attempt.route.counters;
        let latency = result.latency;
        let transport = attempt.target.transport;
        counters.record(edge_record(
            &result.outcome,
            transport,
            latency,
            call.bytes_sent(),
        ));
        match result.outcome {
            Ok(mut reply) => {
                if let Some(span) = &mut span {
                    close_span(span, call, &reply, result.send, latency, entered);
                } else if counters.is_slow(latency.as_nanos() as u64) {
                    self.record_standalone_span(
                        span_fields,
                        Some(attempt.route_and_transport()),
                        entered,
                        SpanStatus::Ok,
                    );
                }
                reply.span = span;
                reply.body = reply.body.map(|body| count_body(body, Arc::clone(counters)));
                Ok(reply)
            }
            Err(error) => {
                match &mut span {
                    Some(span) => span.span_mut().status = failed_status(&error),
                    None => self.record_standalone_span(
                        span_fields,
                        Some(attempt.route_and_transport()),
                        entered,
                        failed_status(&error),
                    ),
                }
                Err(error)
            }
        }
    }
}

/// One attempt to serve a call.
struct Attempt<'r> {
    route: &'r Route,
    target: &'r Target,
    /// The chosen replica. `None` if the route has only one.
    replica: Option<ChosenReplica<'r>>,
    span: Option<OpenSpan>,
    /// Effect of injected faults on the call.
    fault: Option<Arc<str>>,
}

/// Outcome and timing of an attempt.
struct AttemptResult {
    outcome: Result<Reply, CallError>,
    /// Time until the call was passed to its target. Zero if the call has no span.
    send: Duration,
    /// Time until the reply arrived.
    latency: Duration,
}

impl Attempt<'_> {
    /// Returns the route and transport, for spans.
    fn route_and_transport(&self) -> (&Route, Transport) {
        (self.route, self.target.transport)
    }

    /// Sets handler, deadline and trace context for the target.
    fn prepare_call(&self, mut call: Call, entered: Instant) -> Call {
        call.handler = Some(self.route.handler.clone());
        if let Some(timeout) = self.route.timeout {
            call.deadline = call.deadline.min(entered + timeout);
            if let Some(body) = &call.body {
                body.progress().limit_pause(timeout);
            }
        }
        if let Some(span) = &self.span {
            call.trace = span.context();
        }
        call
    }

    /// Passes a call to its target. This is no `async fn`, because that would add a future that holds the call and is
    /// copied.
    fn send(&self, prepared: Call) -> Result<ReplyFuture<'_>, CallError> {
        prepared.check_args()?;
        let target = self.route.bound_dispatcher.as_ref().unwrap_or(self.target);
        let reply = target.dispatcher.dispatch(prepared);
        Ok(match self.replica {
            None => reply,
            Some(replica) => {
                let in_flight = replica.begin_call();
                Box::pin(async move {
                    let _in_flight = in_flight;
                    reply.await
                })
            }
        })
    }

    /// Marks the replica as down if it could not be reached. Returns true if a healthy replica is left.
    fn mark_down(&self, result: &AttemptResult) -> bool {
        let replica = self.replica.filter(|_| result.not_sent());
        replica.is_some_and(|replica| replica.mark_down())
    }

    /// Returns the time since `entered` if the call has a span, otherwise zero.
    fn elapsed_if_traced(&self, entered: Instant) -> Duration {
        match &self.span {
            Some(_) => entered.elapsed(),
            None => Duration::ZERO,
        }
    }

    fn discard(self) {
        if let Some(span) = self.span {
            span.discard();
        }
    }
}

impl AttemptResult {
    /// Creates the result of an attempt that has just completed.
    fn new(outcome: Result<Reply, CallError>, retained: &Call, send: Duration, entered: Instant) -> Self {
        let outcome =
            outcome.and_then(|reply| check_result(&retained.function, &reply.value).map(|()| reply));
        Self {
            outcome,
            send,
            latency: entered.elapsed(),
        }
    }

    /// Returns true if the target did not serve the call, so that nothing ran.
    fn not_served(&self) -> bool {
        matches!(&self.outcome, Err(error) if error.code == ErrorCode::NotFound) || self.not_sent()
    }

    /// Returns true if the call was never sent.
    fn not_sent(&self) -> bool {
        matches!(&self.outcome, Err(error) if error.code == ErrorCode::Unreachable && error.unsent)
    }
}

/// Returns the record of a call for its edge's counters.
fn edge_record(
    outcome: &Result<Reply, CallError>,
    transport: Transport,
    latency: Duration,
    bytes_in: u64,
) -> CompletedCall {
    let (bytes_out, outcome) = match outcome {
        Ok(reply) if reply.is_err => (reply.value.len() as u64, CallStatus::Err),
        Ok(reply) => (reply.value.len() as u64, CallStatus::Ok),
        Err(_) => (0, CallStatus::Failed),
    };
    CompletedCall {
        transport,
        outcome,
        latency_ns: latency.as_nanos() as u64,
        bytes_in,
        bytes_out,
    }
}

/// Counts the streamed body of a reply on the edge while it is read. The call itself was counted with its head.
fn count_body(body: BodyStream, counters: Arc<EdgeCounters>) -> BodyStream {
    let progress = Arc::clone(body.progress());
    let Some(frames) = body.take() else { return body };
    let counted = frames.inspect_frame(move |frame| {
        counters.add_bytes_out(frame.data_ref().map_or(0, |data| data.len() as u64));
    });
    BodyStream::for_reply(counted, progress)
}

/// Rejects calls that are too deep or past their deadline.
fn validate(call: &Call, now: Instant) -> Result<(), CallError> {
    if call.hop > HOPS_MAX {
        let message = format!(
            "`{}` is {HOPS_MAX} calls deep; the handlers call each other in a cycle",
            call.function
        );
        return Err(CallError::new(ErrorCode::Rejected, message));
    }
    if now >= call.deadline {
        return Err(call.deadline_error());
    }
    Ok(())
}

impl Dispatch for Router {
    fn dispatch(&self, call: Call) -> ReplyFuture<'_> {
        boxed_in_place(|| self.route(call, None))
    }

    fn bind(
        self: Arc<Self>,
        caller: &HandlerName,
        callee: Option<&HandlerName>,
        function: &Arc<FunctionPath>,
    ) -> Option<Dispatcher> {
        if callee.is_some() {
            return None;
        }
        let bound_route = BoundRoute::new(self, caller.clone(), Arc::clone(function));
        Some(Arc::new(bound_route))
    }

    fn record_external(&self, call: ExternalCall<'_>) {
        self.count_external(call);
    }
}

#[cfg(test)]
mod tests;
