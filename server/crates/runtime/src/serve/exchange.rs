//! Serves an HTTP request.
//!
//! There are three differences to other calls:
//! - The response is sent while the guest runs, and its body can be streamed. The guest may continue to run after it.
//! - The deadline moves while a body makes progress.
//! - Some toolchains keep the state of one request in an instance, so that a reused instance fails. The request is then
//!   retried in a new instance, unless the guest has already called something. `markers.rs` remembers such
//!   components, and `inspect/toolchain.rs` knows the usual one in advance. A request with a streamed body cannot be
//!   repeated, so it gets a new instance until one has answered twice. Short bodies are received first, so that a handler
//!   can show this even if all its requests are streamed.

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
use crate::pool::Checkout;
use crate::shared::{EndedCall, HttpAnswer, HttpJob, JobWork, SharedPool, run_job};
use crate::span_details::SpanDetails;
use crate::spin_headers;
use crate::store_state::{CallContext, CallName};
use crate::wait_queue::Place;

/// The longest streamed body that is received before its guest starts, and the time to wait for its end.
const SHORT_BYTES_MAX: usize = 64 << 10;
const SHORT_TIMEOUT: Duration = Duration::from_millis(2);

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
    /// True once the request has gone to a second instance.
    pub(super) is_repeated: bool,
}

/// The result of a request in one instance.
enum AttemptResult {
    /// The guest returned a response or an error, and the instance can be reused.
    Answered(Box<Result<Completed, CallError>>),
    Failed {
        error: CallError,
        end: TerminationReason,
        context: Box<CallContext>,
    },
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
                self.tasks().spawn("after-a-response", async move {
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

    async fn run(&mut self, mut request: Request, early: EarlyResponse) -> Result<Reply, CallError> {
        let parsed = self.arrived.map(|arrived| arrived.elapsed());
        let progress = self.progress();
        let deployed = Arc::clone(&self.deployed);
        let (mut checkout, turn) = admit(&deployed, &self.call, self.span.as_mut()).await?;
        let mut early = Some(early);
        if checkout.uses() > 0 && !deployed.is_reused() && !self.make_repeatable(&mut request).await {
            checkout.end(TerminationReason::FreshPolicy);
        }
        let uses = checkout.uses();
        let mut attempt = self
            .attempt(&mut checkout, turn, request, &progress, parsed, &mut early)
            .await?;
        if uses > 0
            && self.call.body.is_none()
            && early.is_some()
            && attempt.should_retry(&mut checkout)
            // Repetitions are rare, so no request is copied for them.
            && let Ok(request) = Request::decode(&self.call.args)
        {
            checkout.end(TerminationReason::InvalidResult);
            self.is_repeated = true;
            attempt = self
                .attempt(&mut checkout, None, request, &progress, parsed, &mut early)
                .await?;
            if uses == 1 && attempt.is_response() {
                deployed.record_single_use();
            }
        } else if uses > 0 && attempt.is_response() {
            deployed.record_reuse();
        } else if uses == 1
            && early.is_some()
            && matches!(&attempt, AttemptResult::Failed { context, .. } if context.is_unanswered)
        {
            // No repetition can prove it. But an ordinary failure would be a trap or a response.
            deployed.record_single_use();
        }
        self.settle(checkout, attempt)
    }

    /// Receives the streamed body of the request if it is short. Returns true if the request can be repeated.
    async fn make_repeatable(&mut self, request: &mut Request) -> bool {
        let Some(body) = &self.call.body else { return true };
        // A streamed body with a declared length is long, or its client sends it only to a guest that reads it.
        let is_declared = request.headers.iter().any(|(name, _)| name == "content-length");
        if is_declared || !request.body.is_empty() {
            return false;
        }
        let Some(whole) = body.collect_if_short(SHORT_BYTES_MAX, SHORT_TIMEOUT).await else {
            return false;
        };
        request.body = whole;
        self.call.args = request.encode();
        self.call.body = None;
        true
    }

    /// Sends the request to the checked-out instance, or to a new one.
    async fn attempt(
        &self,
        checkout: &mut Checkout,
        turn: Option<Place>,
        request: Request,
        progress: &Arc<Progress>,
        parsed: Option<Duration>,
        early: &mut Option<EarlyResponse>,
    ) -> Result<AttemptResult, CallError> {
        let cold = begin_call(checkout, self.call_context(&request, progress)).await?;
        wait_for_cpu(checkout, turn, &self.call).await?;
        let (deployed, Some(instance)) = checkout.parts() else {
            return Err(handler_unloaded());
        };
        if self.is_repeated {
            instance.log_repetition();
        }

        let since = self.arrived.map(|_| Instant::now());
        let completed = |finished| self.complete(finished, parsed, since, cold);
        let answer = |outcome: Result<FinishedCall, CallError>| {
            if let Some(early) = early.take() {
                send_early(early, outcome.and_then(&completed));
            }
        };
        let request = self.incoming_request(request, progress);
        let outcome = instance.handle_http(deployed, request, since, answer).await;
        Ok(match outcome {
            Ok(answer) => AttemptResult::Answered(Box::new(answer.and_then(&completed))),
            Err(error) => {
                let context = instance.take_call();
                AttemptResult::Failed {
                    end: context
                        .termination_reason
                        .unwrap_or_else(|| TerminationReason::from_error(&error)),
                    context: Box::new(context),
                    error,
                }
            }
        })
    }

    /// Returns the instance to the pool or drops it, and records the result in the span.
    fn settle(&mut self, mut checkout: Checkout, attempt: AttemptResult) -> Result<Reply, CallError> {
        match attempt {
            AttemptResult::Answered(answer) => {
                checkout.check_in();
                Ok(self.record((*answer)?))
            }
            AttemptResult::Failed { error, end, context } => {
                if let Some(span) = &mut self.span {
                    add_logs(span, context.logs);
                }
                // A client that disconnects is no fault of the handler.
                if end != TerminationReason::Cancelled {
                    self.deployed.load_score.record_failure();
                }
                checkout.end(end);
                Err(error)
            }
        }
    }

    /// Handles the request in a shared instance. It is never sent to a second one after its guest has started.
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
            began: if self.is_repeated { Instant::now() } else { progress.began() },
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

impl AttemptResult {
    fn is_response(&self) -> bool {
        matches!(self, Self::Answered(answer) if answer.is_ok())
    }

    /// Returns true if another instance may succeed and the first attempt had no side effects.
    fn should_retry(&self, checkout: &mut Checkout) -> bool {
        let has_called = match self {
            Self::Answered(answer) if answer.is_ok() => return false,
            Self::Answered(_) => checkout.parts().1.is_some_and(|instance| instance.has_called()),
            Self::Failed { end, context, .. } => *end == TerminationReason::Deadline || context.has_called,
        };
        !has_called
    }
}
