//! Performs an operation as one virtual user: its steps in order, each checked and timed.

mod grpc;
mod inspect;
mod setup;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use bytes::Bytes;
use cleave_load_model::scenario::{Scenario, Step, Template, Value};
use cleave_load_model::schedule::{Arrival, splitmix64};
use cleave_protocol::api::experiments::SIDE_HEADER;
use cleave_protocol::api::load_requests::CALL_TOKEN_HEADER;
use cleave_protocol::{SpanId, TraceContext, TraceId};
use http::{HeaderValue, Request, Uri};

use crate::client::{Connection, Failure, Response, START_BYTES_MAX, Target};
use crate::recorder::Sample;
use crate::session::Session;
use crate::transcript::SentStep;
use crate::variables::{Draw, VariableValues};

pub use setup::CONCURRENT_USERS;

/// The scenario and its target, shared by all threads of a run.
#[derive(Debug, Clone)]
pub struct Workload {
    pub target: Target,
    pub scenario: Arc<Scenario>,
    /// Possible values of the scenario's variables.
    pub values: Arc<VariableValues>,
}

/// The requests of a run do not suit its target. Another scenario would help.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct UnfitScenario(pub String);

/// Returns a `traceparent` without the sampled flag, unless the request with this number is among the traced share.
fn untraced_parent(number: u64, traced_share: f64) -> Option<HeaderValue> {
    if traced_share >= 1.0 || (splitmix64(0, number) as f64) < traced_share * u64::MAX as f64 {
        return None;
    }

    let context = TraceContext {
        trace_id: cleave_call::telemetry::new_trace_id(),
        span_id: SpanId(1),
        sampled: false,
    };
    Some(HeaderValue::try_from(context.to_header()).expect("it has only digits and hyphens"))
}

impl Workload {
    /// Performs the operation of an arrival and appends a sample for each request. The first failure ends the
    /// operation.
    pub async fn perform(
        &self,
        session: &mut Session,
        arrival: &Arrival,
        intended: Instant,
        samples: &mut Vec<Sample>,
    ) {
        let mut intended = intended;
        for (index, step) in self.scenario.operations[arrival.operation]
            .steps
            .iter()
            .enumerate()
        {
            if let Some((shortest, longest)) = step.pause {
                let share = splitmix64(!arrival.draw, index as u64) as f64 / u64::MAX as f64;
                tokio::time::sleep(shortest + longest.saturating_sub(shortest).mul_f64(share)).await;
                intended = Instant::now();
            }
            let sent = Instant::now();
            let mut retries = 0;
            let mut outcome = loop {
                let draw = if retries == 0 { Draw::Arrival(arrival.draw) } else { Draw::Repeat };
                match self.request(session, step, draw).await {
                    Err(failure) if retries < self.scenario.retries && failure.is_transient() => retries += 1,
                    outcome => break outcome,
                }
            };
            let has_logged_in = self.needs_login(session, arrival, &outcome);
            if has_logged_in {
                // Boxed, because it is rare and large.
                outcome = Box::pin(self.log_in_and_repeat(session, arrival, step)).await;
            }
            let end = Instant::now();
            let first = index == 0;
            let has_failed = outcome.is_err();
            samples.push(Sample {
                operation: arrival.operation,
                first,
                intended,
                sent,
                end,
                retries,
                has_logged_in,
                status: match outcome {
                    Err(Failure::Status(status)) => Some(status),
                    _ => session.response.as_ref().map(Response::code),
                },
                trace_id: session
                    .response
                    .as_ref()
                    .filter(|response| !has_failed || response.is_trace_recorded())
                    .and_then(Response::trace_id),
                outcome,
            });
            if has_failed {
                return;
            }
            intended = end;
        }
    }

    /// Sends the request of a step once, and returns its trace if it succeeds. As in a run, the size of the body has no
    /// limit unless the step reads it. The steps of an operation must come in order.
    pub async fn trace(&self, session: &mut Session, step: &Step, draw: u64) -> Option<TraceId> {
        self.request(session, step, Draw::Arrival(draw)).await.ok()?;
        session.response.as_ref()?.trace_id()
    }

    /// Sends the request of a step, and checks its response, which stays in the session.
    async fn request(&self, session: &mut Session, step: &Step, draw: Draw) -> Result<(), Failure> {
        let needs_body = step.reads_body() || (step.grpc.is_some() && self.target.transcript.is_some());
        let (outcome, response) = match self.send(session, step, draw, needs_body).await {
            Ok(response) => (self.check(step, &response, session), Some(response)),
            Err(failure) => (Err(failure), None),
        };
        if let Some(transcript) = &self.target.transcript {
            transcript.lock().push(SentStep {
                step: step.clone(),
                request: session.request.take(),
                response: response.clone(),
                has_ignored_cookie: std::mem::take(&mut session.has_ignored_cookie),
                body: session.body.iter().copied().take(START_BYTES_MAX).collect(),
                values: session.state.values.clone(),
                failure: outcome.clone().err(),
            });
        }
        session.response = response;
        outcome
    }

    fn check(&self, step: &Step, response: &Response, session: &mut Session) -> Result<(), Failure> {
        if !step.expect.allows(response.code()) {
            return Err(Failure::Status(response.code()));
        }
        match &step.expect.contains {
            Some(text) if !contains(&session.body, text.as_bytes()) => Err(Failure::Body),
            _ => self.inspect(step, response, session),
        }
    }

    /// Sends the request of a step and returns its response, whatever its status and text. Its body is in the session.
    /// A failed check of a field or a failed capture is an error. The steps of an operation must come in order.
    pub async fn exchange(&self, session: &mut Session, step: &Step, draw: u64) -> Result<Response, Failure> {
        let response = self.send(session, step, Draw::Arrival(draw), true).await?;
        if step.expect.allows(response.code()) {
            self.inspect(step, &response, session)?;
        }
        Ok(response)
    }

    async fn send(
        &self,
        session: &mut Session,
        step: &Step,
        draw: Draw,
        needs_body: bool,
    ) -> Result<Response, Failure> {
        let variables = &self.scenario.variables;
        if !std::mem::replace(&mut session.has_begun, true) {
            if draw != Draw::Setup {
                session.resume(&self.scenario.users);
            }
            session.state.values.resize(variables.len(), Value::default());
        }
        for &index in &step.draws {
            let values = &mut session.state.values;
            self.values
                .draw(index, &variables[index], session.id, draw, values);
        }
        let mut request = self.build(step, &session.state.values)?;
        if step.grpc.is_none() {
            session.state.cookies.add_to(&mut request);
        }
        if self.target.transcript.is_some() {
            session.request = Some(request.clone());
        }
        // After the transcript, which people read.
        if let Some(token) = &self.target.side {
            request.headers_mut().insert(SIDE_HEADER, token.clone());
        }
        let number = self.target.sent.fetch_add(1, Ordering::Relaxed);
        if let Some(untraced) = untraced_parent(number, self.target.traced_share) {
            request.headers_mut().entry("traceparent").or_insert(untraced);
        }
        if let Some(call) = &step.grpc {
            // Boxed, so that it does not enlarge the future of HTTP requests.
            return Box::pin(self.send_grpc(session, (step, call), request, needs_body)).await;
        }
        let sending = Connection::send(
            &mut session.connection,
            &self.target,
            &request,
            &mut session.body,
            needs_body,
        );
        // Dropping a request closes its connection.
        let response = session
            .timeout
            .apply(self.scenario.timeout, sending)
            .await
            .ok_or(Failure::Timeout)??;
        session.has_ignored_cookie =
            self.target
                .store_cookies(&request, &response, &mut session.state.cookies);
        Ok(response)
    }

    fn build(&self, step: &Step, values: &[Value]) -> Result<Request<Bytes>, Failure> {
        let mut request = Request::new(self.render(step, &step.body, values)?);
        *request.method_mut() = step.method.clone();
        // The path is already encoded, so only its length can be invalid.
        let path = self.render(step, &step.path, values)?;
        *request.uri_mut() = Uri::from_maybe_shared(path).map_err(|_| Failure::Address)?;
        for (name, value) in &step.headers {
            let value = HeaderValue::from_maybe_shared(self.render(step, value, values)?);
            request.headers_mut().insert(
                name,
                value.expect("a template of a header has no control characters"),
            );
        }
        if let Some(token) = step.call.as_ref().and_then(|call| call.token.get()) {
            request.headers_mut().insert(CALL_TOKEN_HEADER, token.clone());
        }
        Ok(request)
    }

    fn render(&self, step: &Step, template: &Template, values: &[Value]) -> Result<Bytes, Failure> {
        template.render(values).map_err(|unusable| {
            let name = &self.scenario.variables[unusable.variable].name;
            Failure::Step(format!("`{name}` in {} {}", step.label, unusable.reason).into())
        })
    }
}

fn contains(body: &[u8], text: &[u8]) -> bool {
    text.is_empty() || body.windows(text.len()).any(|window| window == text)
}

#[cfg(test)]
mod tests;
