//! Serves an HTTP request.
//!
//! There are two differences to other calls:
//! - The response is sent while the guest runs, and its body can be streamed. The guest may continue to run after it.
//! - The deadline moves while a body makes progress.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cleave_call::dispatch::{Call, Progress, Reply, boxed_in_place, check_result};
use cleave_call::telemetry::OpenSpan;
use cleave_protocol::CallError;
use cleave_protocol::http_call::Request;
use tokio::sync::{mpsc, oneshot};

use super::{Completed, Runtime, add_logs, admit, begin_call, handler_unloaded, wait_for_cpu};
use crate::deployed::Deployed;
use crate::incoming_http::IncomingRequest;
use crate::instance::FinishedCall;
use crate::instance_stats::TerminationReason;
use crate::shared::{EndedCall, HttpAnswer, HttpJob, JobWork, SharedPool, run_job};
use crate::span_details::SpanDetails;
use crate::spin_headers;
use crate::store_state::{CallContext, CallName};

/// Sends a response before its guest has returned, or the guest's own error.
type EarlyResponse = oneshot::Sender<Result<Reply, CallError>>;

/// An active HTTP request.
pub(super) struct HttpExchange {
    pub(super) deployed: Arc<Deployed>,
    pub(super) call: Call,
    /// The arrival time, if the call is sampled.
    pub(super) arrived: Option<Instant>,
    pub(super) span: Option<OpenSpan>,
    pub(super) details: SpanDetails,
}

impl Runtime {
    /// Handles a request and returns the response as soon as there is one.
    pub(super) async fn serve_http(
        &self,
        exchange: HttpExchange,
        request: Request,
    ) -> Result<Reply, CallError> {
        let (early, mut answered) = oneshot::channel();
        let request_body = exchange.call.body.clone();
        let mut serving = boxed_in_place(|| exchange.serve(request, early));
        tokio::select! {
            biased;
            outcome = &mut serving => match answered.try_recv() {
                // The response was sent before the guest failed.
                Ok(answer) => answer,
                Err(_) => outcome,
            },
            Ok(answer) = &mut answered => {
                // A complete response ends a request that the guest has not begun to read, so that its client need not
                // send it.
                let is_streamed = answer.as_ref().is_ok_and(|reply| reply.body.is_some());
                if let Some(body) = request_body.filter(|_| !is_streamed) {
                    drop(body.take());
                }
                self.tasks().spawn_with_handoff("after-a-response", async move {
                    if let Err(error) = serving.await {
                        tracing::debug!(%error, "a guest failed after its response");
                    }
                });
                answer
            }
        }
    }
}

impl HttpExchange {
    async fn serve(mut self, request: Request, early: EarlyResponse) -> Result<Reply, CallError> {
        let deployed = Arc::clone(&self.deployed);
        let outcome = match &deployed.shared {
            Some(pool) => Box::pin(self.run_shared(pool, request, early)).await,
            None => self.run(request, early).await,
        };
        if let (Err(error), Some(span)) = (&outcome, &mut self.span) {
            span.span_mut().fail(error);
        }
        outcome
    }

    /// Handles the request in an instance of its own. That returns to the pool unless its guest fails.
    async fn run(&mut self, request: Request, early: EarlyResponse) -> Result<Reply, CallError> {
        let parsed = self.arrived.map(|arrived| arrived.elapsed());
        let progress = self.progress();
        let (mut checkout, turn) = admit(&self.deployed, None, &self.call, self.span.as_mut()).await?;
        let cold = begin_call(&mut checkout, self.call_context(&request, &progress)).await?;
        wait_for_cpu(&mut checkout, turn, &self.call).await?;
        let (deployed, Some(instance)) = checkout.parts() else {
            return Err(handler_unloaded());
        };

        let since = self.arrived.map(|_| Instant::now());
        let completed = |finished| self.complete(finished, parsed, since, cold);
        let answer = |outcome: Result<FinishedCall, CallError>| {
            send_early(early, outcome.and_then(&completed));
        };
        let request = self.incoming_request(request, &progress);

        match instance.handle_http(deployed, request, since, answer).await {
            Ok(answer) => {
                let answer = answer.and_then(&completed);
                checkout.check_in();
                Ok(self.record(answer?))
            }
            Err(error) => {
                let context = instance.take_call();
                let end = context
                    .termination_reason
                    .unwrap_or_else(|| TerminationReason::from_error(&error));
                if let Some(span) = &mut self.span {
                    add_logs(span, context.logs);
                }
                // A client that disconnects is no fault of the handler.
                if end != TerminationReason::Cancelled {
                    deployed.load_score.record_failure();
                }
                checkout.end(end);
                Err(error)
            }
        }
    }

    /// Handles the request in a shared instance.
    async fn run_shared(
        &mut self,
        pool: &SharedPool,
        request: Request,
        early: EarlyResponse,
    ) -> Result<Reply, CallError> {
        let parsed = self.arrived.map(|arrived| arrived.elapsed());
        let progress = self.progress();
        self.deployed.inject_fault(&self.call, self.span.as_mut()).await?;
        let mut status = Ok(None);
        let ended = {
            let (answers, mut answered) = mpsc::channel(1);
            let create = || {
                let context = self.call_context(&request, &progress);
                let job = HttpJob {
                    request: self.incoming_request(request.clone(), &progress),
                    outgoing_time: context.outgoing_time.clone(),
                    answers: answers.clone(),
                };
                (context, JobWork::Http(Box::new(job)))
            };
            let mut running = pin!(run_job(pool, create));
            tokio::select! {
                biased;
                Some(answer) = answered.recv() => {
                    status = self.answer(answer, parsed, early).await;
                    running.await
                }
                ended = &mut running => ended,
            }
        };
        let EndedCall {
            outcome,
            context,
            started_at,
            cold,
        } = *ended?;
        if let (Some(span), Some(context)) = (&mut self.span, context) {
            add_logs(span, context.logs);
        }
        // The error of a response explains that of its guest.
        let http_status = status?;
        let finished = FinishedCall {
            http_status,
            ..outcome?
        };
        let completed = self.complete(finished, parsed, started_at, cold)?;
        Ok(self.record(completed))
    }

    /// Sends the response of a shared instance. Returns its status. `None` means that the guest has failed, and its job
    /// has the error.
    async fn answer(
        &self,
        answer: HttpAnswer,
        parsed: Option<Duration>,
        early: EarlyResponse,
    ) -> Result<Option<u16>, CallError> {
        let since = answer.started_at();
        let Some(finished) = answer.read().await else {
            return Ok(None);
        };
        let completed = finished.and_then(|finished| self.complete(finished, parsed, since, false));
        let status = completed
            .as_ref()
            .map(|completed| completed.finished.http_status)
            .map_err(CallError::clone);
        send_early(early, completed);
        status
    }

    /// Returns the moving deadline. It is created before the wait for an instance, which must not shorten the time for
    /// the response.
    fn progress(&self) -> Arc<Progress> {
        match &self.call.body {
            Some(body) => Arc::clone(body.progress()),
            None => Progress::new(self.call.deadline),
        }
    }

    fn call_context(&self, request: &Request, progress: &Arc<Progress>) -> CallContext {
        let call = &self.call;
        let name = CallName::from_request(request, self.deployed.settings.secrets());
        CallContext {
            began: progress.began(),
            progress: Some(Arc::clone(progress)),
            propagated: call.propagated.clone(),
            details: self.details.clone(),
            ..CallContext::new(name, call.deadline, call.trace, call.hop)
        }
    }

    fn incoming_request(&self, mut head: Request, progress: &Arc<Progress>) -> IncomingRequest {
        spin_headers::prepare(&mut head, &self.call.caller, self.deployed.is_for_spin);
        IncomingRequest {
            head,
            rest: self.call.body.clone(),
            progress: Arc::clone(progress),
        }
    }

    /// Checks and measures a response. `parsed` is the duration of resolving the call, `since` the time at which it got
    /// its instance.
    fn complete(
        &self,
        mut finished: FinishedCall,
        parsed: Option<Duration>,
        since: Option<Instant>,
        cold: bool,
    ) -> Result<Completed, CallError> {
        check_result(&self.call.function, &finished.value)?;
        finished.measure(self.arrived, parsed, since);
        Ok(Completed {
            finished,
            returns_result: false,
            cold,
        })
    }

    /// Records the response in the span and returns it.
    fn record(&mut self, completed: Completed) -> Reply {
        let Some(span) = &mut self.span else {
            return completed.into_reply().0;
        };
        if let Some(stages) = &completed.finished.stages {
            self.deployed.stats().add_run_time(stages.run);
        }
        completed.record_in_span(span);
        let (reply, logs) = completed.into_reply();
        if let Some(logs) = logs {
            add_logs(span, logs);
        }
        reply
    }
}

fn send_early(early: EarlyResponse, completed: Result<Completed, CallError>) {
    // The caller may have cancelled the call.
    let _ = early.send(completed.map(|completed| completed.into_reply().0));
}
