//! Statuses of gRPC: their names, and the errors of calls that they stand for.

use cleave_protocol::{CallError, ErrorCode};
use tonic::{Code, Status};

/// Names of the statuses in WIT and in `cleave.toml`, by number.
pub const NAMES: [&str; 17] = [
    "ok",
    "cancelled",
    "unknown",
    "invalid-argument",
    "deadline-exceeded",
    "not-found",
    "already-exists",
    "permission-denied",
    "resource-exhausted",
    "failed-precondition",
    "aborted",
    "out-of-range",
    "unimplemented",
    "internal",
    "unavailable",
    "data-loss",
    "unauthenticated",
];

/// Returns the name of a status, such as `not-found`.
pub fn name(code: Code) -> &'static str {
    NAMES[code as usize]
}

/// Returns the status with a name, which may also be written as `NOT_FOUND`.
pub fn from_name(name: &str) -> Option<Code> {
    let name = name.to_ascii_lowercase().replace('_', "-");
    let number = NAMES.iter().position(|known| *known == name)?;
    Some(Code::from_i32(number as i32))
}

/// Returns the status of a failed call to a known method.
pub fn from_call_error(error: &CallError) -> Status {
    let code = match error.code {
        // The method exists, but its handler does not run at the moment.
        ErrorCode::NotFound | ErrorCode::Unreachable => Code::Unavailable,
        ErrorCode::Invalid => Code::InvalidArgument,
        ErrorCode::Rejected => Code::PermissionDenied,
        ErrorCode::Trapped | ErrorCode::Application => Code::Unknown,
        ErrorCode::Deadline => Code::DeadlineExceeded,
        ErrorCode::Cancelled => Code::Cancelled,
        ErrorCode::Overloaded => Code::ResourceExhausted,
        ErrorCode::Internal => Code::Internal,
    };
    Status::new(code, &error.message)
}

/// Returns the error of a call that a service answered with this status.
pub fn to_call_error(status: &Status) -> CallError {
    let code = match status.code() {
        Code::Unimplemented => ErrorCode::NotFound,
        Code::InvalidArgument | Code::OutOfRange => ErrorCode::Invalid,
        Code::PermissionDenied | Code::Unauthenticated => ErrorCode::Rejected,
        Code::DeadlineExceeded => ErrorCode::Deadline,
        Code::Cancelled => ErrorCode::Cancelled,
        Code::ResourceExhausted => ErrorCode::Overloaded,
        Code::Unavailable => ErrorCode::Unreachable,
        _ => ErrorCode::Trapped,
    };
    CallError::new(code, format!("{}: {}", name(status.code()), status.message()))
}
