//! `ErrorCases`: the status of each case of a function's own error.
//!
//! A case has the configured status, or the status with its name. `call-failed` is INTERNAL, because the handler ran
//! and UNAVAILABLE invites retries. `invalid…` is INVALID_ARGUMENT, and all others are FAILED_PRECONDITION. gRPC
//! libraries never produce these two themselves.

use cleave_call::json::{self, Style};
use cleave_call::telemetry::{Secrets, redact_json};
use cleave_call::wit_type::{FunctionType, WitType};
use cleave_protocol::value::{Reader, ValueError, put_leb, put_str};
use cleave_protocol::{CallError, ErrorCode};
use serde_json::Value;
use tonic::{Code, Status};

use crate::rules::Rules;
use crate::status;

/// What clients get in place of the text of an exception, which can have anything in it.
pub const HIDDEN_EXCEPTION: &str = "the handler crashed; the trace of this request has the reason";

/// The errors of one function.
#[derive(Debug)]
pub struct ErrorCases {
    ty: Option<WitType>,
    /// Empty unless the type is a variant or an enum.
    cases: Vec<Case>,
}

#[derive(Debug)]
struct Case {
    name: String,
    payload: Option<WitType>,
    /// The status by configuration or by name. Only these are also the case of a status.
    declared: Option<Code>,
}

/// An error that a handler has returned.
#[derive(Debug)]
pub struct HandlerError<'r> {
    pub code: Code,
    /// True if the case has the name of its status, or is listed in `errors`.
    pub is_declared: bool,
    /// The name of the case, if the type has cases.
    pub case: Option<&'r str>,
    /// A short text for people.
    pub message: String,
    pub json: Value,
    /// The value in the value encoding. `None` if it contains a secret.
    pub(crate) encoded: Option<&'r [u8]>,
}

impl Case {
    fn code(&self) -> Code {
        self.declared.unwrap_or_else(|| match self.name.as_str() {
            "call-failed" => Code::Internal,
            name if name.starts_with("invalid") => Code::InvalidArgument,
            _ => Code::FailedPrecondition,
        })
    }
}

impl ErrorCases {
    /// Returns the errors of a function.
    pub fn new(function: &FunctionType, rules: &Rules) -> Self {
        let ty = function.outcomes().1.cloned();
        let cases = match &ty {
            Some(WitType::Variant(cases)) => cases.clone(),
            Some(WitType::Enum(names)) => names.iter().map(|name| (name.clone(), None)).collect(),
            _ => Vec::new(),
        };
        let cases = cases
            .into_iter()
            .map(|(name, payload)| Case {
                declared: status::from_name(rules.errors.get(&name).unwrap_or(&name))
                    .filter(|code| *code != Code::Ok),
                name,
                payload,
            })
            .collect();
        Self { ty, cases }
    }

    /// Returns the name and the status of each case, and if that is declared.
    pub fn cases(&self) -> impl Iterator<Item = (&str, Code, bool)> {
        self.cases
            .iter()
            .map(|case| (case.name.as_str(), case.code(), case.declared.is_some()))
    }

    /// Describes a result that is an `err`, without the secrets in it, and without the exception of a callee.
    pub fn describe<'r>(
        &'r self,
        result: &'r [u8],
        secrets: &Secrets,
    ) -> Result<HandlerError<'r>, ValueError> {
        self.describe_with(result, |json| redact_json(secrets, json))
    }

    /// Like [`Self::describe`], with a function that removes the secrets.
    pub fn describe_with<'r>(
        &'r self,
        result: &'r [u8],
        redact: impl FnOnce(&mut Value),
    ) -> Result<HandlerError<'r>, ValueError> {
        let encoded = result.get(1..).unwrap_or_default();
        let decode = |ty| json::decode(ty, encoded, Style::Strict);
        let original = self.ty.as_ref().map_or(Ok(Value::Null), decode)?;
        let mut json = original.clone();
        redact(&mut json);
        let has_trapped = json["call-failed"]["code"] == ErrorCode::Trapped as u16;
        if let Some(Value::String(text)) = json.pointer_mut("/call-failed/message") {
            // Further lines are the details of a service's status, which can have a stack.
            *text = if has_trapped {
                HIDDEN_EXCEPTION
            } else {
                text.lines().next().unwrap_or_default()
            }
            .to_owned();
        }
        let index = Reader::new(encoded).discriminant(self.cases.len());
        let case = index.ok().map(|index| &self.cases[index]);
        let message = match case.and_then(|case| Some((&case.name, json.get(&case.name)?))) {
            Some((name, payload)) => format!("{name}: {}", text(payload)),
            None => text(&json),
        };
        Ok(HandlerError {
            code: case.map_or(Code::FailedPrecondition, Case::code),
            is_declared: case.is_some_and(|case| case.declared.is_some()),
            case: case.map(|case| case.name.as_str()),
            // As short as the messages of other errors.
            message: CallError::new(ErrorCode::Internal, message).message,
            encoded: (json == original).then_some(encoded),
            json,
        })
    }

    /// Returns the result whose `err` is the case of this status. Its payload, if any, is the status's text.
    pub(crate) fn result_for(&self, status: &Status) -> Option<Vec<u8>> {
        let mut cases = self.cases.iter().enumerate();
        let (index, case) = cases.find(|(_, case)| {
            case.declared == Some(status.code()) && matches!(case.payload, None | Some(WitType::String))
        })?;
        let mut result = vec![1];
        put_leb(&mut result, index as u64);
        if case.payload.is_some() {
            put_str(&mut result, status.message());
        }
        Some(result)
    }
}

fn text(value: &Value) -> String {
    match value.get("message").unwrap_or(value) {
        Value::Null => "the function returned an error".to_owned(),
        Value::String(text) => text.clone(),
        _ => value.to_string(),
    }
}
