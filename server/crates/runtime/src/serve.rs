//! Serves a call: finds the handler, checks out an instance, runs the call and returns the reply.
//!
//! The future of a guest call has about two kilobytes and is copied when it is created. An unsampled call that finds a
//! warm instance is therefore prepared synchronously, and its future contains only the guest call. Rare cases are
//! boxed. HTTP requests are handled in `exchange`. A [`BoundFunction`] caches the function's position and name for
//! repeated calls.

mod exchange;

use std::sync::{Arc, Weak};
use std::time::Instant;

use bytes::Bytes;
use cleave_call::dispatch::{Call, Dispatch, Dispatcher, Reply, ReplyFuture, boxed_in_place};
use cleave_call::telemetry::{OpenSpan, fields, http_status};
use cleave_protocol::span::{Stages, Value};
use cleave_protocol::{CallError, ErrorCode, FunctionPath, HandlerName, SpanKind, SpanStatus, TypeHash};

use super::Runtime;
use super::deployed::{Deployed, FunctionIndex};
use super::failure;
use super::instance::{FinishedCall, Instance};
use super::instance_stats::TerminationReason;
use super::invocation::Invocation;
use super::line_recorder::SpanLogs;
use super::long_wait::{FOR_CORE, FOR_INSTANCE, LongWait};
use super::parts::Member;
use super::pool::{Checkout, InstancePool};
use super::returned_error;
use super::shared;
use super::span_details::SpanDetails;
use super::store_state::{CallContext, CallName};
use super::wait_queue::Place;
use exchange::HttpExchange;

impl Dispatch for Runtime {
    fn dispatch(&self, call: Call) -> ReplyFuture<'_> {
        if call.part.is_some() {
            return boxed_in_place(|| self.serve_part(call));
        }
        match self.resolve(&call) {
            Ok(deployed) => match deployed.role.canary() {
                None => self.serve(deployed, None, call),
                Some(canary) => self.serve_either(deployed, &canary, call),
            },
            Err(error) => ready_error(error),
        }
    }

    fn bind(
        self: Arc<Self>,
        _: &HandlerName,
        callee: Option<&HandlerName>,
        function: &Arc<FunctionPath>,
    ) -> Option<Dispatcher> {
        let deployed = self.deployed.load().get(callee?).cloned()?;
        let index = deployed.function_index(function)?;
        let exported = deployed
            .function(index)
            .filter(|function| function.call_obstacle.is_none())?;
        Some(Arc::new(BoundFunction {
            hash: exported.hash,
            span_name: deployed.span_name_for(function),
            deployed: Arc::downgrade(&deployed),
            index,
            runtime: self,
        }))
    }
}

/// A dispatcher for one function of the version that was deployed when it was bound.
pub(super) struct BoundFunction {
    runtime: Arc<Runtime>,
    deployed: Weak<Deployed>,
    index: FunctionIndex,
    hash: TypeHash,
    span_name: Arc<str>,
}

impl BoundFunction {
    /// Returns the bound version if it is still deployed, has no canary, and the call's type matches.
    fn deployed(&self, call: &Call) -> Option<Arc<Deployed>> {
        let matches = call.type_hash.is_none_or(|hash| hash == self.hash);
        let deployed = self.deployed.upgrade()?;
        (matches && !deployed.is_replaced() && !deployed.role.has_canary()).then_some(deployed)
    }
}

impl Dispatch for BoundFunction {
    fn dispatch(&self, call: Call) -> ReplyFuture<'_> {
        match self.deployed(&call) {
            Some(deployed) => self.runtime.serve(deployed, Some(self), call),
            None => self.runtime.dispatch(call),
        }
    }

    fn try_dispatch_now(&self, call: Call) -> Result<ReplyFuture<'static>, Call> {
        if call.trace.sampled {
            return Err(call);
        }
        match self.deployed(&call) {
            Some(deployed) => {
                let (checkout, args) = try_warm_instance(&deployed, call)?;
                Ok(boxed_in_place(|| run_warm(checkout, self.index, args)))
            }
            None => Err(call),
        }
    }
}

/// Resolves a call, unless that was done when its function was bound.
fn find_invocation(
    deployed: &Deployed,
    bound: Option<&BoundFunction>,
    call: &Call,
    span: Option<&mut OpenSpan>,
) -> Result<Invocation, CallError> {
    match bound {
        Some(bound) => Ok(Invocation::Function(bound.index)),
        None => Invocation::resolve(deployed, call, span),
    }
}

/// Checks out a warm instance and starts the call in it. Returns the instance and the arguments. Returns the call if no
/// instance is free, for handlers with long calls, which first need a CPU permit, and for those with an injected fault.
fn try_warm_instance(deployed: &Arc<Deployed>, call: Call) -> Result<(Checkout, Bytes), Call> {
    if deployed.load_score.is_long() || deployed.faults.in_handler(&deployed.name).is_some() {
        return Err(call);
    }
    let Some(mut checkout) = InstancePool::try_check_out(deployed) else {
        return Err(call);
    };
    let (_, Some(instance)) = checkout.parts() else {
        return Err(call);
    };
    let name = CallName::Function(call.function);
    let mut context = CallContext::new(name, call.deadline, call.trace, call.hop);
    context.propagated = call.propagated;
    instance.begin_call(context);
    Ok((checkout, call.args))
}

/// Runs a call that was started in a warm instance.
async fn run_warm(mut checkout: Checkout, index: FunctionIndex, args: Bytes) -> Result<Reply, CallError> {
    let (deployed, instance) = checkout.parts();
    let (Some(function), Some(instance)) = (deployed.function(index), instance) else {
        return Err(handler_unloaded());
    };
    let outcome = instance
        .call(&deployed.executor, deployed, function, args, None)
        .await;
    match outcome {
        Ok(finished) => {
            let is_err = function.ty.returns_result() && finished.value.first() == Some(&1);
            checkout.check_in();
            Ok(Reply {
                is_err,
                ..Reply::new(finished.value)
            })
        }
        Err(error) => {
            let end = record_failure(deployed, instance, &error, None);
            checkout.end(end);
            Err(error)
        }
    }
}

impl Runtime {
    fn resolve(&self, call: &Call) -> Result<Arc<Deployed>, CallError> {
        let name = call.handler.as_ref().ok_or_else(|| {
            CallError::new(
                ErrorCode::Internal,
                format!("`{}` reached a runtime without a handler", call.function),
            )
        })?;
        self.deployed.load().get(name).cloned().ok_or_else(|| {
            CallError::new(
                ErrorCode::NotFound,
                format!("`{name}` is not served by this node"),
            )
        })
    }

    pub(super) fn serve<'a>(
        &'a self,
        deployed: Arc<Deployed>,
        bound: Option<&'a BoundFunction>,
        mut call: Call,
    ) -> ReplyFuture<'a> {
        if deployed.awaits_routes() {
            return Box::pin(self.serve_when_routed(deployed, call));
        }
        if call.trace.sampled {
            return boxed_in_place(|| self.serve_traced(deployed, bound, None, call));
        }
        match find_invocation(&deployed, bound, &call, None) {
            Ok(Invocation::Http(request)) => {
                let exchange = HttpExchange {
                    deployed,
                    call,
                    arrived: None,
                    span: None,
                    details: SpanDetails::default(),
                };
                boxed_in_place(|| self.serve_http(exchange, request))
            }
            Ok(invocation) => {
                if let Invocation::Function(index) = invocation {
                    match try_warm_instance(&deployed, call) {
                        Ok((checkout, args)) => return boxed_in_place(|| run_warm(checkout, index, args)),
                        Err(returned) => call = returned,
                    }
                }
                Box::pin(self.serve_untraced(deployed, invocation, call))
            }
            Err(error) => ready_error(error),
        }
    }

    /// Runs a call in the instance that a part has in its file instance.
    pub(super) async fn serve_member(&self, member: &Member, call: Call) -> Result<Reply, CallError> {
        let deployed = &member.deployed;
        if call.trace.sampled {
            return Box::pin(self.serve_traced(Arc::clone(deployed), None, Some(member), call)).await;
        }

        let invocation = Invocation::resolve(deployed, &call, None)?;
        let completed = self
            .run(deployed, Some(member), invocation, call, None, None)
            .await?;
        Ok(completed.into_reply().0)
    }

    async fn serve_untraced(
        &self,
        deployed: Arc<Deployed>,
        invocation: Invocation,
        call: Call,
    ) -> Result<Reply, CallError> {
        let completed = self.run(&deployed, None, invocation, call, None, None).await?;
        Ok(completed.into_reply().0)
    }

    async fn serve_traced(
        &self,
        deployed: Arc<Deployed>,
        bound: Option<&BoundFunction>,
        member: Option<&Member>,
        mut call: Call,
    ) -> Result<Reply, CallError> {
        let (arrived, deadline) = (Instant::now(), call.deadline);
        let mut span = self.open_span(&deployed, bound, &call);
        if let Some(span) = &span {
            call.trace = span.context();
        }
        let stats = Arc::clone(deployed.stats());
        let invocation = find_invocation(&deployed, bound, &call, span.as_mut());
        let function = invocation.as_ref().ok().and_then(Invocation::function_index);
        let outcome = match invocation {
            Ok(Invocation::Http(request)) => {
                let exchange = HttpExchange {
                    deployed,
                    call,
                    arrived: Some(arrived),
                    details: SpanDetails::of(span.as_mut(), deadline),
                    span,
                };
                return boxed_in_place(|| self.serve_http(exchange, request)).await;
            }
            Ok(invocation) => {
                self.run(&deployed, member, invocation, call, Some(arrived), span.as_mut())
                    .await
            }
            Err(error) => Err(error),
        };
        match outcome {
            Ok(completed) => {
                if let Some(stages) = &completed.finished.stages {
                    stats.add_run_time(stages.run);
                }
                if let Some(span) = &mut span {
                    completed.record_in_span(span);
                    if let Some(function) = function.filter(|_| completed.is_err()) {
                        returned_error::describe(span, &deployed, function, &completed.finished.value);
                    }
                }
                let (reply, logs) = completed.into_reply();
                if let Some((span, logs)) = span.as_mut().zip(logs) {
                    add_logs(span, logs);
                }
                Ok(reply)
            }
            Err(error) => {
                if let Some(span) = &mut span {
                    span.span_mut().fail(&error);
                }
                Err(error)
            }
        }
    }

    fn open_span(&self, deployed: &Deployed, bound: Option<&BoundFunction>, call: &Call) -> Option<OpenSpan> {
        let name = match bound {
            Some(bound) => &bound.span_name,
            None => &deployed.span_name_for(&call.function),
        };
        let mut span = OpenSpan::begin(
            &self.recorder,
            &call.trace,
            SpanKind::Server,
            &deployed.name,
            name,
        )?;
        span.span_mut().peer = Some(call.caller.clone());
        deployed.name_version(span.span_mut());
        Some(span)
    }

    /// Checks out an instance and runs the call in it. Only a successful call returns the instance to the pool.
    async fn run(
        &self,
        deployed: &Arc<Deployed>,
        member: Option<&Member>,
        invocation: Invocation,
        call: Call,
        arrived: Option<Instant>,
        mut span: Option<&mut OpenSpan>,
    ) -> Result<Completed, CallError> {
        if let Invocation::Program(program) = invocation {
            return Box::pin(self.run_program(deployed, program, call, arrived, span)).await;
        }
        if let Some(pool) = member.map_or(&deployed.shared, |member| &member.shared) {
            return Box::pin(shared::call(pool, deployed, invocation, call, arrived, span)).await;
        }
        let parsed = arrived.map(|arrived| arrived.elapsed());
        let context = CallContext::from_call(&call, SpanDetails::of(span.as_deref_mut(), call.deadline));
        let (mut checkout, turn) = admit(deployed, member, &call, span.as_deref_mut()).await?;
        let cold = begin_call(&mut checkout, context).await?;
        wait_for_cpu(&mut checkout, turn, &call).await?;
        let (_, Some(instance)) = checkout.parts() else {
            return Err(handler_unloaded());
        };
        let since = arrived.map(|_| Instant::now());
        let index = invocation.function_index().ok_or_else(handler_unloaded)?;
        let function = deployed.function(index).ok_or_else(handler_unloaded)?;
        let returns_result = function.ty.returns_result();
        let outcome = if let Invocation::Message(_, message) = invocation {
            Box::pin(instance.call(&self.executor, deployed, function, message, since)).await
        } else {
            instance
                .call(&self.executor, deployed, function, call.args, since)
                .await
        };
        match outcome {
            Ok(mut finished) => {
                finished.measure(arrived, parsed, since);
                checkout.check_in();
                Ok(Completed {
                    finished,
                    returns_result,
                    cold,
                })
            }
            Err(error) => {
                let end = record_failure(deployed, instance, &error, span);
                checkout.end(end);
                Err(error)
            }
        }
    }
}

/// Waits until a call may run: for an instance, for an injected fault, and for its turn if the handler's calls are long.
pub(super) async fn admit(
    deployed: &Arc<Deployed>,
    member: Option<&Member>,
    call: &Call,
    span: Option<&mut OpenSpan>,
) -> Result<(Checkout, Option<Place>), CallError> {
    let wait = LongWait::begin(deployed, call, FOR_INSTANCE);
    let checkout = wait.end(match member {
        None => InstancePool::check_out(deployed, call.deadline).await,
        Some(member) => Box::pin(InstancePool::check_out_member(member, call)).await,
    })?;

    let turn = match deployed.inject_fault(call, span).await {
        Ok(()) if deployed.load_score.is_long() => {
            let wait = LongWait::begin(deployed, call, FOR_CORE);
            wait.end(Box::pin(deployed.turns.take(call)).await)
        }
        injected => injected.map(|()| None),
    };
    match turn {
        Ok(turn) => Ok((checkout, turn)),
        Err(error) => {
            checkout.check_in();
            Err(error)
        }
    }
}

/// Starts a call in the checked-out instance, or in a new one. Returns true if that is a cold start.
pub(super) async fn begin_call(checkout: &mut Checkout, context: CallContext) -> Result<bool, CallError> {
    let (deployed, instance) = checkout.parts();
    // The handler can be killed while the call waits.
    if deployed.kill_switch.is_killed() {
        return Err(failure::interrupted(deployed.context(), "its start"));
    }
    if let Some(instance) = instance {
        instance.begin_call(context);
        return Ok(deployed.starts_late && instance.uses() == 0);
    }
    checkout.mark_starting();
    let began = Instant::now();
    let (deployed, _) = checkout.parts();
    match Box::pin(Instance::create(deployed, context)).await {
        Ok(instance) => {
            deployed.stats().record_start_time(began.elapsed());
            checkout.set_instance(instance);
            Ok(true)
        }
        Err(failed) => {
            checkout.parts().0.load_score.record_failure();
            checkout.end(TerminationReason::StartFailed);
            Err(failed.error)
        }
    }
}

/// Waits for a CPU permit if a started call is likely to be long. Ends its instance if the deadline passes first.
pub(super) async fn wait_for_cpu(
    checkout: &mut Checkout,
    turn: Option<Place>,
    call: &Call,
) -> Result<(), CallError> {
    let (deployed, Some(instance)) = checkout.parts() else {
        return Err(handler_unloaded());
    };
    if turn.is_none() && !deployed.load_score.is_long() {
        return Ok(());
    }

    let wait = LongWait::begin(deployed, call, FOR_CORE);
    let has_core = Box::pin(instance.acquire_cpu_permit(&deployed.executor, turn)).await;
    let outcome = wait.end(has_core.then_some(()).ok_or_else(|| call.deadline_error()));
    outcome.inspect_err(|_| checkout.end(TerminationReason::Deadline))
}

/// A successful call.
pub(super) struct Completed {
    pub(super) finished: FinishedCall,
    pub(super) returns_result: bool,
    pub(super) cold: bool,
}

impl Completed {
    /// Returns true if the result is the guest's own `err`.
    fn is_err(&self) -> bool {
        self.returns_result && self.finished.value.first() == Some(&1)
    }

    /// Returns the reply, and the log lines for the span.
    fn into_reply(self) -> (Reply, Option<SpanLogs>) {
        let reply = Reply {
            is_err: self.is_err(),
            stages: self.finished.stages,
            body: self.finished.body,
            ..Reply::new(self.finished.value)
        };
        (reply, self.finished.logs)
    }

    fn record_in_span(&self, span: &mut OpenSpan) {
        let record = span.span_mut();
        record.stages = self.finished.stages.map(Stages::Callee);
        record.cold = Some(self.cold);
        if self.is_err() {
            record.status = SpanStatus::Err;
        }
        if let Some(status) = self.finished.http_status {
            record.status = http_status::of_handler(status);
            let status = Value::Int(status.into());
            record
                .attributes
                .push((fields::HTTP_RESPONSE_STATUS_CODE.into(), status));
        }
    }
}

/// Counts a failed call, and gives its log lines to its span. Returns the reason for which its instance ends.
pub(super) fn record_failure(
    deployed: &Deployed,
    instance: &mut Instance,
    error: &CallError,
    span: Option<&mut OpenSpan>,
) -> TerminationReason {
    let context = instance.take_call();
    if let Some(span) = span {
        add_logs(span, context.logs);
    }
    deployed.load_score.record_failure();

    context
        .termination_reason
        .unwrap_or_else(|| TerminationReason::from_error(error))
}

pub(super) fn add_logs(span: &mut OpenSpan, logs: SpanLogs) {
    let record = span.span_mut();
    record.logs = logs.lines;
    if logs.dropped > 0 {
        let dropped = Value::Int(logs.dropped as i64);
        record.attributes.push((fields::LOGS_DROPPED.into(), dropped));
    }
}

fn ready_error<'a>(error: CallError) -> ReplyFuture<'a> {
    Box::pin(std::future::ready(Err(error)))
}

pub(super) fn handler_unloaded() -> CallError {
    CallError::new(ErrorCode::Internal, "the instance no longer exists")
}
