//! The caller's span of a call, with its stages.
//!
//! A sampled call has one for each attempt that counts. An unsampled call gets one afterwards if it failed or was slow.

use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cleave_call::dispatch::{Call, Reply};
use cleave_call::policy::did_not_run;
use cleave_call::telemetry::{OpenSpan, fields};
use cleave_protocol::span::{CONNECT_NS, CallerStages, Stages, Value};
use cleave_protocol::{
    CallError, ErrorCode, FunctionPath, HandlerName, Outcome, SpanKind, SpanStatus, TraceContext, Transport,
    edge_name,
};

use super::bound_route::BoundRoute;
use super::held_span::HeldSpan;
use super::table::Route;
use super::{Attempt, RECORDED_ARGS_BYTES_MAX, Router};
use crate::edges::EdgeKey;

impl Router {
    pub(super) fn open_span(
        &self,
        attempt: &Attempt<'_>,
        call: &Call,
        bound_route: Option<&BoundRoute>,
        entered: Instant,
    ) -> Option<OpenSpan> {
        if !call.trace.sampled {
            return None;
        }
        let name = bound_route.map_or_else(
            || call.function.to_string().into(),
            |bound_route| Arc::clone(bound_route.name()),
        );
        let began = entered - Duration::from_nanos(call.lift_ns);
        let mut span = OpenSpan::begin_at(
            &self.recorder,
            &call.trace,
            SpanKind::Client,
            &call.caller,
            &name,
            began,
        );
        let record = span.span_mut();
        record.span_id = attempt.history.span_id.unwrap_or(record.span_id);
        let route = attempt.route;
        record.peer = Some(route.callee.clone());
        record.transport = Some(attempt.target.transport);
        let text = |text: &Arc<str>| Value::Text(Arc::clone(text));
        record.attributes.extend([
            (fields::EDGE.into(), text(&route.edge)),
            (fields::PLACEMENT.into(), text(&route.placement)),
        ]);
        if self.records_args && call.args.len() <= RECORDED_ARGS_BYTES_MAX {
            let text = STANDARD.encode(&call.args);
            record
                .attributes
                .push((fields::ARGS.into(), Value::Text(text.into())));
        }

        // The caller has the same deadline, and can be ended before this call notices it.
        let deadline = call.deadline;
        span.on_end(move |span, _| {
            span.status = given_up(&span.name, Instant::now() >= deadline);
        });
        Some(span)
    }

    /// Records the only span of a call that failed or was slow in an unsampled trace, or that no handler serves. In
    /// an unsampled trace, its parent is the root, which is recorded too if the whole request fails or is slow.
    pub(super) fn record_standalone_span(
        &self,
        span_fields: SpanFields<'_>,
        route_and_transport: Option<(&Route, Transport)>,
        entered: Instant,
        outcome: Result<SpanStatus, &CallError>,
    ) {
        let is_left_out = |error: &&CallError| is_unsent_delivery(span_fields.caller, error);
        if !outcome.as_ref().is_err_and(is_left_out) {
            span_fields.end(self.standalone_span(span_fields, route_and_transport, entered, outcome));
        }
    }

    fn standalone_span(
        &self,
        span_fields: SpanFields<'_>,
        route_and_transport: Option<(&Route, Transport)>,
        entered: Instant,
        outcome: Result<SpanStatus, &CallError>,
    ) -> OpenSpan {
        let SpanFields {
            caller,
            function,
            trace,
            fault,
            decision,
            held: _,
        } = span_fields;

        let name = Arc::from(function.to_string());
        let mut span = OpenSpan::begin_at(&self.recorder, trace, SpanKind::Client, caller, &name, entered);
        let record = span.span_mut();
        record.peer = route_and_transport.map(|(route, _)| route.callee.clone());
        record.transport = Some(route_and_transport.map_or(Transport::Direct, |(_, transport)| transport));
        let edge = match route_and_transport {
            Some((route, _)) => Arc::clone(&route.edge),
            None => edge_name(caller, &function.interface).into(),
        };
        record.attributes.push((fields::EDGE.into(), Value::Text(edge)));
        let placement = Value::Text(Arc::clone(self.table.load().placement()));
        record
            .attributes
            .extend((!trace.sampled).then(|| (fields::PLACEMENT.into(), placement)));
        if let Some(fault) = fault {
            let fault = Value::Text(Arc::clone(fault));
            record.attributes.push((fields::FAULT.into(), fault));
        }
        match outcome {
            Ok(status) => record.status = status,
            Err(error) => record.fail(error),
        }
        add_decision(&mut span, decision);
        span
    }

    /// Counts a call to a stopped handler on its edge, and records its span. Such a call has no route.
    pub(super) fn record_stopped(
        &self,
        call: &Call,
        callee: &HandlerName,
        entered: Instant,
        error: &CallError,
    ) {
        let key = EdgeKey::new(&call.caller, callee, &call.function.interface);
        let counters = self.edges.counters(&key);
        // The edge keeps its transport, as the handler keeps its place. But this call was not queued.
        let transport = match counters.transport() {
            Transport::Queue => Transport::Direct,
            last => last,
        };
        counters.record_empty(transport, Outcome::Stopped, Duration::ZERO);

        if is_unsent_delivery(&call.caller, error) {
            return;
        }
        if call.trace.sampled || counters.keeps_span(true, Duration::ZERO) {
            let mut span = self.standalone_span(SpanFields::from_call(call), None, entered, Err(error));
            span.span_mut().peer = Some(callee.clone());
        }
    }

    /// Counts a call on its edge that has failed before it was sent, and records its span.
    pub(super) fn record_unsent(
        &self,
        fields: SpanFields<'_>,
        route: &Route,
        entered: Instant,
        error: &CallError,
    ) {
        let transport = route.count_unsent(error, fields.held);
        if fields.trace.sampled || route.counters.keeps_span(true, Duration::ZERO) {
            self.record_standalone_span(fields, Some((route, transport)), entered, Err(error));
        }
    }
}

/// Returns true if a call delivers a message and has not left the router. It gets no span, because its queue repeats it
/// without a limit, and shows the reason itself.
pub(super) fn is_unsent_delivery(caller: &HandlerName, error: &CallError) -> bool {
    error.unsent && *caller == HandlerName::queue()
}

/// Marks a refusal that the router itself has decided. Then the queue records no span for its delivery either, and a request
/// whose handler has no process yet counts as refused.
pub(super) fn mark_refusal(call: &Call, error: CallError) -> CallError {
    let callee = call.handler.as_ref().unwrap_or(&call.caller);
    let is_delivery = call.caller == HandlerName::queue() && did_not_run(&error, callee);
    let is_request = call.caller == HandlerName::ingress() && error.code == ErrorCode::Unreachable;
    if is_delivery || is_request { error.unsent() } else { error }
}

/// The fields of a call that are copied into its span.
#[derive(Clone, Copy)]
pub(super) struct SpanFields<'a> {
    pub(super) caller: &'a HandlerName,
    pub(super) function: &'a FunctionPath,
    pub(super) trace: &'a TraceContext,
    /// Effect of injected faults on the call.
    pub(super) fault: Option<&'a Arc<str>>,
    /// What a policy has decided about the call.
    pub(super) decision: Option<&'a Arc<str>>,
    /// Takes the span, because a policy may repeat the call.
    pub(super) held: Option<&'a HeldSpan>,
}

impl<'a> SpanFields<'a> {
    pub(super) fn from_call(call: &'a Call) -> Self {
        Self {
            caller: &call.caller,
            function: &call.function,
            trace: &call.trace,
            fault: None,
            decision: None,
            held: None,
        }
    }

    /// Ends the span of the call.
    pub(super) fn end(self, span: OpenSpan) {
        if let Some(held) = self.held {
            held.hold(span);
        }
    }
}

/// Returns the status of a call that was dropped before its outcome.
pub(super) fn given_up(function: &dyn std::fmt::Display, is_late: bool) -> SpanStatus {
    let (code, message) = if is_late {
        (
            ErrorCode::Deadline,
            format!("`{function}` did not respond by its deadline"),
        )
    } else {
        (
            ErrorCode::Cancelled,
            format!("the caller stopped waiting for `{function}`"),
        )
    };
    SpanStatus::Failed { code, message }
}

/// Notes that a call has its outcome, so that the end of its span is no cancellation.
pub(super) fn mark_answered(span: &mut OpenSpan) {
    span.on_end(|_, _| ());
}

pub(super) fn add_decision(span: &mut OpenSpan, decision: Option<&Arc<str>>) {
    let attribute = decision.map(|text| (fields::POLICY.into(), Value::Text(Arc::clone(text))));
    span.span_mut().attributes.extend(attribute);
}

/// Sets the caller's stages. They are consecutive, so that they and the callee's total sum to the call's duration.
pub(super) fn close_span(
    span: &mut OpenSpan,
    call: &Call,
    reply: &Reply,
    send: Duration,
    latency: Duration,
    entered: Instant,
) {
    let ns = |duration: Duration| duration.as_nanos() as u64;
    let callee = reply.stages.unwrap_or_default();
    // The callee may start to read before the sender sees its write complete. The overlap counts as the callee's.
    let on_way_ns = ns(latency)
        .saturating_sub(reply.connect_ns)
        .saturating_sub(callee.total);
    let send_ns = (ns(send) + reply.sent_ns).min(on_way_ns);
    let record = span.span_mut();
    if reply.connect_ns > 0 {
        let waited = Value::Int(reply.connect_ns as i64);
        record.attributes.push((CONNECT_NS.into(), waited));
    }
    let bytes = |count: usize| Value::Int(count as i64);
    record.attributes.extend([
        (fields::ARGS_BYTES.into(), bytes(call.bytes_sent() as usize)),
        (fields::VALUE_BYTES.into(), bytes(reply.value.len())),
    ]);
    if reply.is_err {
        record.status = SpanStatus::Err;
    }
    // A gRPC service does not report its own time, so nothing tells the way from the work.
    if record.is_external_call() {
        return;
    }
    record.stages = Some(Stages::Caller(CallerStages {
        lift: call.lift_ns,
        send: send_ns,
        travel: on_way_ns - send_ns,
        // Time since the reply arrived belongs to step 9, which starts here.
        lower: ns(entered.elapsed().saturating_sub(latency)),
        callee,
    }));
}
