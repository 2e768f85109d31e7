//! `StateDispatch`: serves `cleave:state/store` as ordinary calls. Each caller sees only its own state.
//!
//! Calls of a handler that processes a message belong to the transaction of this attempt.

use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use cleave_call::dispatch::{Call, Dispatch, ReplyFuture, ServerSpan, boxed_in_place};
use cleave_call::telemetry::{Recorder, new_span_id};
use cleave_protocol::builtin::state::{Function, Request, StateFault, encode_reply};
use cleave_protocol::{CallError, ErrorCode, HandlerName};
use tokio::time::timeout_at;

use super::{Error, StateStore};
use crate::transactions::{self, Transactions};

#[derive(Debug)]
pub struct StateDispatch {
    store: StateStore,
    transactions: Transactions,
    recorder: Arc<Recorder>,
}

impl StateDispatch {
    pub fn new(store: StateStore, transactions: Transactions, recorder: Arc<Recorder>) -> Self {
        Self {
            store,
            transactions,
            recorder,
        }
    }

    async fn serve(&self, call: &Call) -> Result<(Bytes, bool), CallError> {
        let Some(function) = Function::parse(&call.function.function) else {
            let message = format!("there is no function `{}`", call.function);
            return Err(CallError::new(ErrorCode::NotFound, message));
        };
        let request = Request::decode(function, &call.args).map_err(|error| {
            CallError::new(
                ErrorCode::Invalid,
                format!("arguments of `{}`: {error}", call.function),
            )
        })?;
        let transaction = self.transactions.of_call(call);
        let reply = self
            .store
            .execute(&call.caller, transaction.as_deref(), request)
            .await
            .map_err(|error| fault(&call.caller, error));
        Ok((encode_reply(&reply), reply.is_err()))
    }
}

/// Converts an error for the guest. Internal errors are only logged; the guest gets their id.
fn fault(caller: &HandlerName, error: Error) -> StateFault {
    match error {
        Error::Invalid(reason) => StateFault::Invalid(reason),
        Error::NotANumber { .. } => StateFault::NotANumber(error.to_string()),
        Error::Attempt(transactions::Error::TooLarge | transactions::Error::TooManyChanges) => {
            StateFault::Invalid(error.to_string())
        }
        Error::Attempt(reason) => StateFault::Storage(reason.to_string()),
        Error::Db(_) | Error::Server(_) => {
            let id = new_span_id();
            tracing::error!(handler.name = %caller, error.id = %id, %error, "state of `{caller}` failed");
            StateFault::Storage(format!(
                "the state could not be read or written; see the log for {id}"
            ))
        }
    }
}

impl Dispatch for StateDispatch {
    fn dispatch(&self, call: Call) -> ReplyFuture<'_> {
        boxed_in_place(|| async move {
            let serving = ServerSpan::of_function(&self.recorder, &call, &HandlerName::state());
            let outcome = timeout_at(call.deadline.into(), pin!(self.serve(&call))).await;
            serving.end(outcome.unwrap_or_else(|_| Err(call.deadline_error())))
        })
    }
}
