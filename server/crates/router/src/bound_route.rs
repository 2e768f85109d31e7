//! `BoundRoute`: a `Dispatch` for the calls of one caller to one function, with a cached route.
//!
//! The cached route is valid for one route table, which owns it. With a new table, or other injected faults, it is
//! resolved again.

use std::sync::{Arc, Weak};
use std::time::Instant;

use arc_swap::ArcSwapOption;
use cleave_call::dispatch::{Call, Dispatch, ReplyFuture, boxed_in_place};
use cleave_protocol::{FunctionPath, HandlerName, SpanStatus};

use super::held_span::HeldSpan;
use super::open_call::OpenCall;
use super::spans::SpanFields;
use super::table::{Route, RouteTable};
use super::{PolicyStage, Router, validate};

/// Dispatches the calls of one caller to one function.
pub(super) struct BoundRoute {
    router: Arc<Router>,
    caller: HandlerName,
    function: Arc<FunctionPath>,
    /// The function's name in spans.
    name: Arc<str>,
    cached: ArcSwapOption<CachedRoute>,
}

struct CachedRoute {
    version: u64,
    route: Weak<Route>,
}

impl BoundRoute {
    pub(super) fn new(router: Arc<Router>, caller: HandlerName, function: Arc<FunctionPath>) -> Self {
        Self {
            router,
            caller,
            name: function.to_string().into(),
            function,
            cached: ArcSwapOption::empty(),
        }
    }

    pub(super) fn name(&self) -> &Arc<str> {
        &self.name
    }

    /// Returns the cached route if it was resolved in this table.
    pub(super) fn cached(&self, table: &RouteTable) -> Option<Arc<Route>> {
        let cached = self.cached.load();
        let cached = cached
            .as_ref()
            .filter(|cached| cached.version == table.version())?;
        cached.route.upgrade()
    }

    /// Caches a route that was resolved in this table.
    pub(super) fn cache(&self, table: &RouteTable, route: &Arc<Route>) {
        table.retain_route(route);
        self.cached.store(Some(Arc::new(CachedRoute {
            version: route.version,
            route: Arc::downgrade(route),
        })));
    }
}

impl BoundRoute {
    /// Fast path: starts an unsampled call if the callee can accept it at once. Otherwise returns the call unchanged. A
    /// call that was accepted needs no retry, so no copy of it is kept.
    pub(super) fn try_fast_path(
        &self,
        mut call: Call,
        route: Arc<Route>,
        held: Option<HeldSpan>,
    ) -> Result<ReplyFuture<'_>, Call> {
        let Some(bound) = route.bound_dispatcher.as_ref().filter(|_| !call.trace.sampled) else {
            return Err(call);
        };
        let entered = Instant::now();
        if validate(&call, entered).is_err() || call.check_args().is_err() {
            return Err(call);
        }
        let deadline_of_caller = call.deadline;
        if let Some(timeout) = route.timeout {
            call.deadline = call.deadline.min(entered + timeout);
        }
        let Call { trace, deadline, .. } = call;
        let bytes_in = call.bytes_sent();
        let transport = bound.transport;
        let reply = bound.dispatcher.try_dispatch_now(call)?;
        Ok(Box::pin(async move {
            let span_fields = SpanFields {
                caller: &self.caller,
                function: &self.function,
                trace: &trace,
                fault: None,
                decision: None,
                held: held.as_ref(),
            };
            let open = OpenCall {
                router: &self.router,
                fields: span_fields,
                route: &route,
                transport,
                entered,
                deadline,
            };
            let mut outcome = reply.await;
            let latency = entered.elapsed();
            if let Err(error) = &mut outcome {
                route.name_timeout(error, deadline_of_caller - entered);
            }
            open.finish(&outcome, latency, bytes_in, held.as_ref());
            if !route.counters.keeps_span(outcome.is_err(), latency) {
                return outcome;
            }

            let status = outcome.as_ref().map(|_| SpanStatus::Ok);
            let route_and_transport = Some((&*route, transport));
            self.router
                .record_standalone_span(span_fields, route_and_transport, entered, status);
            outcome
        }))
    }
}

impl Dispatch for BoundRoute {
    fn dispatch(&self, call: Call) -> ReplyFuture<'_> {
        debug_assert!(
            call.caller == self.caller && call.function == self.function && call.handler.is_none(),
            "a bound route accepts only calls of its caller to its function"
        );
        let cached = if call.trace.sampled { None } else { self.cached(&self.router.table.load()) };
        let started = match cached {
            Some(route) if route.policy.is_some() => {
                Ok(self.router.dispatch_with_policy(call, route, Some(self)))
            }
            Some(route) => self.try_fast_path(call, route, None),
            None => Err(call),
        };
        match started {
            Ok(reply) => reply,
            Err(call) => boxed_in_place(|| self.router.route(call, Some(self), PolicyStage::Pending)),
        }
    }
}
