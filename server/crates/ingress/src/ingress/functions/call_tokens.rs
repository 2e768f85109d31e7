//! `CallTokens`: lets a load generator call functions that are not public, so that they are measured as any request is.
//!
//! A token opens one function, and only for programs on this machine. Only the node's owner gets one, who can call the
//! function through the API too.

use std::collections::HashMap;
use std::sync::Arc;

use cleave_call::json;
use cleave_call::telemetry::redact_json;
use cleave_protocol::api::load_requests::{CALL_PREFIX, CALL_TOKEN_HEADER};
use cleave_protocol::{SpanStatus, TypeHash};
use http::{Method, Request, StatusCode};
use parking_lot::Mutex;
use serde_json::value::RawValue;

use super::json::{JSON, response};
use super::{Answer, Exchange, REQUEST_BYTES_MAX, convert};
use crate::error::Failure;
use crate::ingress::guard::Refused;
use crate::ingress::is_local;
use crate::ingress::request::ClientBody;
use crate::{CallableFunction, body};

/// The functions that load generators may call, by their tokens. Each function has at most one.
#[derive(Default)]
pub struct CallTokens(Mutex<HashMap<String, Arc<OpenedFunction>>>);

pub(super) struct OpenedFunction {
    function: CallableFunction,
    hash: TypeHash,
}

impl CallTokens {
    /// Returns the token of a function. `random` becomes that token if it has none yet.
    pub fn issue(&self, function: CallableFunction, random: u128) -> String {
        let mut tokens = self.0.lock();
        let is_same =
            |known: &CallableFunction| known.handler == function.handler && known.path == function.path;
        let known = tokens.iter().find(|(_, known)| is_same(&known.function));
        let token = known.map_or_else(|| format!("{random:032x}"), |(token, _)| token.clone());

        // A new version can have other types.
        let hash = function.ty.hash();
        tokens.insert(token.clone(), Arc::new(OpenedFunction { function, hash }));
        token
    }

    /// Returns the function that a request may call.
    pub(super) fn find(&self, request: &Request<()>) -> Option<Arc<OpenedFunction>> {
        let token = request.headers().get(CALL_TOKEN_HEADER)?.to_str().ok()?;
        let is_call = request.method() == Method::POST && request.uri().path().starts_with(CALL_PREFIX);
        self.0
            .lock()
            .get(token)
            .filter(|_| is_call && is_local(request))
            .cloned()
    }
}

impl OpenedFunction {
    /// Calls the function with JSON in and out, as `cleave call` does. An `err` is a failed request.
    pub(super) async fn call(
        self: Arc<Self>,
        exchange: &Exchange<'_>,
        body: ClientBody,
    ) -> Result<Answer, Refused> {
        let deadline = exchange.began + exchange.context.ingress_timeout;
        let body = body::read(body, REQUEST_BYTES_MAX, deadline.into()).await?;
        let own = Arc::clone(&self);
        let encode = |function: &CallableFunction, body: &[u8]| {
            let parsed: &RawValue = serde_json::from_slice(body)
                .map_err(|error| Failure::invalid(format!("the arguments are not JSON: {error}")))?;
            json::encode_arguments(&function.ty, &parsed)
                .map_err(|error| Failure::from_json_error(&error, ""))
        };
        let args = convert(body.len(), move || encode(&own.function, &body)).await??;

        let CallableFunction { handler, path, .. } = &self.function;
        let called = exchange
            .call(Some(handler.clone()), path, self.hash, args, deadline)
            .await;
        let reply = called.map_err(|error| Refused(Failure::from_call_error(&error), Some(error)))?;

        let own = Arc::clone(&self);
        let value = reply.value;
        let mut result = convert(value.len(), move || json::decode_result(&own.function.ty, &value))
            .await?
            .map_err(|error| Failure::bad_gateway(format!("`{path}` returned an invalid value: {error}")))?;
        if reply.is_err {
            redact_json(exchange.context.recorder.secrets(), &mut result);
            let status = Failure::bad_gateway("the function returned an error").status();
            return Ok((response(status, JSON, result.to_string()), SpanStatus::Err.into()));
        }
        Ok((
            response(StatusCode::OK, JSON, result.to_string()),
            SpanStatus::Ok.into(),
        ))
    }
}
