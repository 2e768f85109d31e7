//! `Invocation`: a resolved call, checked before it takes an instance.
//!
//! A call of a missing function, of another type or with values that cannot be serialized therefore uses no instance.

use cleave_call::dispatch::Call;
use cleave_call::telemetry::{OpenSpan, Secrets, fields, http_method};
use cleave_protocol::builtin::messaging::INCOMING_HANDLER;
use cleave_protocol::builtin::program::{ProgramInput, is_run};
use cleave_protocol::span::Value;
use cleave_protocol::url::without_tokens;
use cleave_protocol::value::ValueError;
use cleave_protocol::{CallError, ErrorCode, http_call};

use super::deployed::{Deployed, FunctionIndex};
use super::host::Message;
use super::program::ProgramCall;

/// A resolved call.
pub(super) enum Invocation {
    Function(FunctionIndex),
    Http(http_call::Request),
    /// A message for the function of `wasi:messaging/incoming-handler`.
    Message(FunctionIndex, Message),
    Program(ProgramCall),
}

impl Invocation {
    pub(super) fn resolve(
        deployed: &Deployed,
        call: &Call,
        span: Option<&mut OpenSpan>,
    ) -> Result<Self, CallError> {
        if call.function.interface.as_str() == http_call::INTERFACE {
            if !deployed.artifact.http {
                return Err(http_call::not_served(&deployed.name));
            }
            let request = http_call::Request::decode(&call.args)
                .map_err(|error| invalid_arguments_error("HTTP request", error))?;
            if let Some(span) = span {
                name_request_span(span, &request, deployed.settings.secrets());
            }
            return Ok(Self::Http(request));
        }
        let index = deployed.function_index(&call.function);
        let found = index.and_then(|index| Some((index, deployed.function(index)?)));
        let (index, function) = found.ok_or_else(|| function_missing_error(deployed, call))?;
        if call.type_hash.is_some_and(|hash| hash != function.hash) {
            return Err(type_mismatch_error(deployed, call));
        }
        match function.call_obstacle {
            None => Ok(Self::Function(index)),
            Some(_) if function.path.interface.as_str() == INCOMING_HANDLER => {
                let message =
                    Message::decode(&call.args).map_err(|error| invalid_arguments_error("message", error))?;
                Ok(Self::Message(index, message))
            }
            Some(_) if is_run(&function.path.interface) => {
                let input = ProgramInput::decode(&call.args)
                    .map_err(|error| invalid_arguments_error("input of a program", error))?;
                Ok(Self::Program(ProgramCall::new(index, input)))
            }
            Some(obstacle) => Err(not_remotable_error(deployed, call, obstacle)),
        }
    }

    /// Returns the function to call. HTTP requests have none.
    pub(super) fn function_index(&self) -> Option<FunctionIndex> {
        match self {
            Self::Function(index) | Self::Message(index, _) => Some(*index),
            Self::Program(program) => Some(program.function),
            Self::Http(_) => None,
        }
    }
}

/// Sets the span's name and attributes from the request, because users search for these.
fn name_request_span(span: &mut OpenSpan, request: &http_call::Request, own_secrets: &Secrets) {
    let text = |text: &str| Value::Text(text.into());
    // A secret can span several segments, and would not be found with a placeholder in it.
    let path = span.secrets().or(own_secrets).redact(request.route());
    let path = without_tokens(&path);

    let record = span.span_mut();
    record.name = format!("{} {path}", request.method).into();
    http_method::add(&mut record.attributes, &request.method);
    record.attributes.extend([
        (fields::URL_SCHEME.into(), text(&request.scheme)),
        (fields::URL_PATH.into(), text(&path)),
    ]);
}

fn invalid_arguments_error(expected: &str, error: ValueError) -> CallError {
    CallError::new(
        ErrorCode::Invalid,
        format!("the arguments are not a valid {expected}: {error}"),
    )
}

fn function_missing_error(deployed: &Deployed, call: &Call) -> CallError {
    CallError::new(
        ErrorCode::NotFound,
        format!(
            "`{}` does not export `{}`; see `cleave check` for what it exports",
            deployed.name, call.function
        ),
    )
}

fn type_mismatch_error(deployed: &Deployed, call: &Call) -> CallError {
    CallError::new(
        ErrorCode::NotFound,
        format!(
            "`{}` was built against another type of `{}` than `{}` exports; build both against the same WIT",
            call.caller, call.function, deployed.name
        ),
    )
}

fn not_remotable_error(deployed: &Deployed, call: &Call, obstacle: &str) -> CallError {
    CallError::new(
        ErrorCode::Invalid,
        format!(
            "`{}` of `{}` has {obstacle} in its type, which cannot be passed between handlers; use plain values",
            call.function, deployed.name
        ),
    )
}
