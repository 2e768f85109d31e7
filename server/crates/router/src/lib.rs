//! `Router`: a `Dispatch` that sends each call to its callee: in this process, on another node, or through a queue.
//!
//! It resolves a call in its [`RouteTable`], validates depth, deadline and lengths, opens the caller's span, and counts
//! the call on its edge ([`edges`]). Most calls take the fast path in `bound_route.rs`; this file handles the others.
//!
//! Invariants:
//! - It knows no other implementation of `Dispatch`. The node provides the targets.
//! - The table is only replaced as a whole. A call of an import takes no lock to find its route, except for the first
//!   one in a new table.
//! - A call is sent again only if no part of it ran, and if there are newer routes or another replica. Only the policy
//!   of its edge (`edge_policy.rs`) repeats other calls, if they are idempotent.
//! - An unsampled call to a handler with one replica reads the clock twice, at its start and at its end.
//! - Counting a call takes no lock. Counters only grow, also when a child restarts or ends.
//!
//! To see how:
//! - a call is counted: `open_call.rs`, then `edges/counters.rs`.
//! - an unsampled call keeps its span: `keeps_span` in `edges/counters.rs`.

mod attempt;
mod bound_route;
mod decisions;
mod edge_policy;
pub mod edges;
mod external;
mod fault_injection;
mod held_span;
mod open_call;
mod replica;
mod spans;
pub mod table;
mod unbound_routes;

use std::sync::Arc;
use std::time::Instant;

use arc_swap::ArcSwap;
use cleave_call::dispatch::{
    BodyStream, Call, Dispatch, Dispatcher, ExternalCall, HOPS_MAX, Reply, ReplyFuture, boxed_in_place,
};
use cleave_call::faults::Faults;
use cleave_call::policy::{Shedding, did_not_run};
use cleave_call::telemetry::{ProblemBudget, Recorder, http_status};
use cleave_common::shutdown::Tasks;
use cleave_protocol::api::placement::REPLICAS_MAX;
use cleave_protocol::http_call::IngressRoute;
use cleave_protocol::{CallError, ErrorCode, FunctionPath, HandlerName, SpanStatus, http_call};
use http_body_util::BodyExt as _;
use parking_lot::Mutex;

use crate::edges::{EdgeCounters, EdgeKey, Edges};

use attempt::{Attempt, AttemptResult, History};
use bound_route::BoundRoute;
use decisions::NodeDecisions;
use edge_policy::PolicyStage;
use open_call::OpenCall;
pub use replica::Target;
use spans::{SpanFields, add_decision, close_span, is_unsent_delivery, mark_answered, mark_refusal};
use table::Route;
pub use table::RouteTable;

/// Maximum number of attempts for a call that did not run: one per replica.
const ATTEMPTS_MAX: u32 = REPLICAS_MAX;

/// The decision in the span of a call that is not sent again.
const NO_BUDGET: &str = "no retry, budget used up";

/// Maximum size of arguments that are recorded in a span.
pub const RECORDED_ARGS_BYTES_MAX: usize = 4_096;

/// Sends each call to its callee.
pub struct Router {
    table: ArcSwap<RouteTable>,
    recorder: Arc<Recorder>,
    edges: Arc<Edges>,
    records_args: bool,
    faults: Arc<Faults>,
    shedding: Arc<Shedding>,
    /// The decisions of other nodes. Only home has them.
    node_decisions: Mutex<NodeDecisions>,
    /// Copies of calls that a fault duplicates. They end by the deadlines of the calls.
    copies: Tasks,
    /// For the calls that fail before they have an edge.
    unrouted_spans: ProblemBudget,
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
            shedding: Arc::default(),
            node_decisions: Mutex::default(),
            copies: Tasks::new(),
            unrouted_spans: ProblemBudget::default(),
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
        self.shedding.apply(table.default_policies());
        self.reset_removed_breakers(&table);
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

    /// Returns the setting for shedding on this node. It follows the table.
    pub fn shedding(&self) -> &Arc<Shedding> {
        &self.shedding
    }

    /// Applies the current faults to all further calls.
    pub fn apply_faults(&self) {
        self.table.load().invalidate_routes();
    }

    async fn route(
        &self,
        call: Call,
        bound_route: Option<&BoundRoute>,
        stage: PolicyStage,
    ) -> Result<Reply, CallError> {
        let entered = Instant::now();
        validate(&call, entered).map_err(|error| self.unrouted(&call, entered, error))?;
        let resolved = self
            .cached_or_resolve(&call, bound_route)
            .map_err(|error| self.unrouted(&call, entered, error));
        let (route, history) = match (resolved, stage) {
            (Ok(route), PolicyStage::Pending) if route.policy.is_some() => {
                return self.dispatch_with_policy(call, route, bound_route).await;
            }
            (Err(error), PolicyStage::Pending) => return self.fall_back_without_callee(call, error).await,
            (route, PolicyStage::Pending) => (route?, History::default()),
            (route, PolicyStage::Applied(history)) => (route?, history),
        };
        // Kept for the span, and for a retry.
        let retained = call.clone();
        let mut attempt = self.attempt(&route, &retained, bound_route, entered, history)?;
        if !route.faults.is_empty() {
            return Box::pin(self.send_with_faults(call, attempt, bound_route, entered)).await;
        }
        let send = attempt.elapsed_if_traced(entered);
        let outcome = attempt.send(attempt.prepare_call(call, entered), entered).await;
        let result = AttemptResult::new(outcome, &retained, send, entered);
        if self.can_retry(&mut attempt, &retained, &result) {
            let history = attempt.discard();
            return Box::pin(self.retry_route(&retained, bound_route, entered, history)).await;
        }
        self.record_outcome(attempt, &retained, entered, result)
    }

    /// Resolves and sends a call again that did not run.
    async fn retry_route(
        &self,
        call: &Call,
        bound_route: Option<&BoundRoute>,
        entered: Instant,
        mut history: History,
    ) -> Result<Reply, CallError> {
        let mut attempts = 1;
        loop {
            let resolved = self.cached_or_resolve(call, bound_route);
            let route = resolved.map_err(|error| self.unrouted(call, entered, error))?;
            let mut attempt = self.attempt(&route, call, bound_route, entered, history)?;
            let send = attempt.elapsed_if_traced(entered);
            let prepared = attempt.prepare_call(call.clone(), entered);
            // The previous attempts may have used up the time.
            let outcome = if prepared.remaining().is_zero() {
                Err(prepared.deadline_error())
            } else {
                attempt.send(prepared, entered).await
            };
            let result = AttemptResult::new(outcome, call, send, entered);
            if attempts == ATTEMPTS_MAX || !self.can_retry(&mut attempt, call, &result) {
                return self.record_outcome(attempt, call, entered, result);
            }
            history = attempt.discard();
            attempts += 1;
        }
    }

    /// Returns true if a call did not run and can be sent again: there are newer routes, or another replica. The failed
    /// attempt is then recorded neither on the edge nor in the trace. Marks a replica that could not be reached as down. A
    /// streamed body can be sent only once.
    fn can_retry(&self, attempt: &mut Attempt<'_>, call: &Call, result: &AttemptResult) -> bool {
        let Err(error) = &result.outcome else {
            return false;
        };
        let is_repeatable = call.body.as_ref().is_none_or(|body| !body.is_taken());
        if result.not_served(&attempt.route.callee) {
            let has_healthy_replica = attempt.mark_down(result);
            return is_repeatable
                && (self.table.load().version() != attempt.route.version || has_healthy_replica);
        }
        // The call has reached a replica, so another attempt adds load and needs the budget.
        let Attempt { route, history, .. } = attempt;
        let is_refused = error.code == ErrorCode::Overloaded && did_not_run(error, &route.callee);
        let Some(replica) = attempt.replica.filter(|_| is_refused && is_repeatable) else {
            return false;
        };
        history.refused_by.0 |= replica.bit();
        if !route.replicas.may_retry(call, history.refused_by.0) {
            return false;
        }
        let successes = route.counters.successes();
        let is_allowed = route.counters.policy_state().try_retry(successes);
        history.decision = Some(if is_allowed {
            format!("retry, refused by {}", replica.node()).into()
        } else {
            NO_BUDGET.into()
        });
        is_allowed
    }

    /// Chooses a replica and opens the call's span.
    fn attempt<'r>(
        &'r self,
        route: &'r Route,
        call: &'r Call,
        bound_route: Option<&BoundRoute>,
        entered: Instant,
        mut history: History,
    ) -> Result<Attempt<'r>, CallError> {
        if history.refused_by.1 != route.version {
            history.refused_by = (0, route.version);
        }
        let chosen = route.choose(call, history.refused_by.0);
        let (target, replica) = chosen.map_err(|error| {
            let error = mark_refusal(call, error);
            let fields = SpanFields {
                held: history.held.as_ref(),
                ..SpanFields::from_call(call)
            };
            self.record_unsent(fields, route, entered, &error);
            error
        })?;
        if let Some(probed) = replica.filter(|replica| replica.is_probe() && history.decision.is_none()) {
            history.decision = Some(format!("probe of {}", probed.node()).into());
        }
        let mut attempt = Attempt {
            route,
            target,
            replica,
            span: None,
            fault: None,
            history,
            open: OpenCall {
                router: self,
                fields: SpanFields::from_call(call),
                route,
                transport: target.transport,
                entered,
                deadline: call.deadline,
            },
        };
        attempt.span = self.open_span(&attempt, call, bound_route, entered);
        Ok(attempt)
    }

    /// Records a call that has failed before it had a target.
    fn unrouted(&self, call: &Call, entered: Instant, error: CallError) -> CallError {
        let error = mark_refusal(call, error);
        let table = self.table.load();
        if let Some(callee) = table.intended_callee(call).filter(|_| error.is_stopped()) {
            self.record_stopped(call, callee, entered, &error);
        } else if call.trace.sampled || self.unrouted_spans.admits_failure() {
            self.record_standalone_span(SpanFields::from_call(call), None, entered, Err(&error));
        }
        error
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
        let key = EdgeKey::new(&call.caller, resolved.callee, &call.function.interface);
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
            edge: key.name().into(),
            is_http: key.interface == *http_call::interface(),
            bound_dispatcher,
            callee: key.callee,
            handler: resolved.handler.clone(),
            replicas: Arc::clone(resolved.replicas),
            timeout: resolved.timeout,
            timeout_section: resolved.timeout_section.cloned(),
            usual_time: table.usual_time(&call.caller, resolved.timeout),
            faults,
            policy: table
                .edge_policy(&call.caller, &call.function.interface)
                .filter(|_| !is_queued)
                .cloned(),
            placement: Arc::clone(table.placement()),
            processes: Arc::clone(&table.processes),
            version,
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
        if result.outcome.as_ref().is_err_and(CallError::is_shed) {
            attempt.route.counters.policy_state().decisions.shed += 1;
            attempt.history.decision = Some("shed".into());
        }
        let mut span = attempt.span.take();
        if let Some(span) = &mut span {
            mark_answered(span);
            add_decision(span, attempt.history.decision.as_ref());
            attempt
                .target
                .dispatcher
                .annotate(call, &result.outcome, span.span_mut());
        }
        let span_fields = SpanFields {
            fault: attempt.fault.as_ref(),
            decision: attempt.history.decision.as_ref(),
            held: attempt.history.held.as_ref(),
            ..SpanFields::from_call(call)
        };
        let counters = &attempt.route.counters;
        let latency = result.latency;
        let route_and_transport = Some((attempt.route, attempt.target.transport));
        attempt
            .open
            .finish(&result.outcome, latency, call.bytes_sent(), span_fields.held);
        match result.outcome {
            Ok(mut reply) => {
                let failure = attempt
                    .route
                    .is_http
                    .then(|| http_call::failure_status(&reply.value));
                let failure = failure.flatten().map(http_status::of_handler);
                if let Some(span) = &mut span {
                    close_span(span, call, &reply, result.send, latency, entered);
                    if let Some(failure) = failure {
                        span.span_mut().status = failure;
                    }
                } else if counters.keeps_span(failure.is_some(), latency) {
                    let status = Ok(failure.unwrap_or(SpanStatus::Ok));
                    self.record_standalone_span(span_fields, route_and_transport, entered, status);
                }
                reply.span = span;
                reply.body = reply.body.map(|body| count_body(body, Arc::clone(counters)));
                Ok(reply)
            }
            Err(mut error) => {
                attempt.route.name_timeout(&mut error, call.deadline - entered);
                if let Some(span) = span.take_if(|_| is_unsent_delivery(&call.caller, &error)) {
                    span.discard();
                }
                match span {
                    Some(mut span) => {
                        // The span of the callee has the stack.
                        span.span_mut().set_error(&error);
                        span_fields.end(span);
                    }
                    None if counters.keeps_span(true, latency) => {
                        self.record_standalone_span(span_fields, route_and_transport, entered, Err(&error));
                    }
                    None => {}
                }
                Err(error)
            }
        }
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
        boxed_in_place(|| self.route(call, None, PolicyStage::Pending))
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

    fn ingress_route(&self, path: &str) -> Option<IngressRoute> {
        self.table.load().ingress_route(path).cloned()
    }
}

#[cfg(test)]
mod tests;
