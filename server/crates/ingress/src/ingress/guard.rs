//! Asks a guard who has sent a request. Only its `ok` lets the request in, and no text of it reaches the client.

use std::time::Instant;

use bytes::Bytes;
use cleave_grpc::access::Guard;
use cleave_grpc::errors::ErrorCases;
use cleave_protocol::CallError;
use cleave_protocol::http_call::Headers;

use super::functions::Exchange;
use crate::error::Failure;
use crate::websocket::events::put_headers;

/// A request without an answer of its function, with the error of a call if there was one.
pub(super) struct Refused(pub(super) Failure, pub(super) Option<CallError>);

impl From<Failure> for Refused {
    fn from(failure: Failure) -> Self {
        Self(failure, None)
    }
}

/// Refuses a request because its guard cannot decide. Only the trace has the reason.
pub(super) fn unavailable(error: CallError) -> Refused {
    Refused(
        Failure::guard_unavailable("the guard has failed; the trace of this request has the reason"),
        Some(error),
    )
}

/// Returns the encoded identity. The guard gets `target`, whose name begins with a colon, before the headers.
pub(super) async fn identify(
    exchange: &Exchange<'_>,
    guard: &Guard,
    (name, target): (&str, String),
    headers: &Headers,
    deadline: Instant,
) -> Result<Bytes, Refused> {
    let mut args = Vec::new();
    put_headers(
        &mut args,
        &[&[(name.to_owned(), target.into())], &headers[..]].concat(),
    );
    let reply = exchange
        .call(
            Some(guard.handler.clone()),
            &guard.path,
            guard.hash,
            args.into(),
            deadline,
        )
        .await
        .map_err(unavailable)?;
    if let [0, ..] = reply.value[..] {
        return Ok(reply.value.slice(1..));
    }
    let errors = ErrorCases::new(&guard.ty, &Default::default());
    let error = errors
        .describe(&reply.value, exchange.context.recorder.secrets())
        .map_err(|error| Failure::internal(&error))?;
    let detail = format!(
        "the guard has refused the request with `{}`",
        error.case.unwrap_or("err")
    );
    Err(match error.case {
        Some("call-failed" | "unavailable") => unavailable(CallError::new(
            cleave_protocol::ErrorCode::Unreachable,
            error.message,
        )),
        Some("permission-denied") => Failure::guard_forbade(detail).into(),
        _ => Failure::guard_refused(detail).into(),
    })
}
