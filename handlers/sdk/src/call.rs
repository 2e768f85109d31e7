//! Errors of remote calls, and one-line error handling for business code.
//!
//! ```text
//! let cart = world.get_cart(id).required("cart")?;              // fail, with the reason
//! let ads = world.get_ads(words).optional(&world, "ad");        // log the error and continue
//! ```
//! The error codes are those of `cleave:call/types`. The platform retries calls, not the handler.

use std::fmt::Debug;

pub use crate::bindings::cleave::call::types::CallError;
use crate::log::Log;

impl CallError {
    /// No handler provides the function.
    pub const NOT_FOUND: u16 = 1;
    /// The arguments do not match the type of the function.
    pub const INVALID: u16 = 2;
    /// The caller has no permission, or the callee has returned an error that its caller does not handle.
    pub const REJECTED: u16 = 3;
    /// The callee has trapped.
    pub const TRAPPED: u16 = 4;
    /// The deadline has passed.
    pub const DEADLINE: u16 = 5;
    /// The caller has cancelled the call.
    pub const CANCELLED: u16 = 6;
    /// The callee has reached one of its limits.
    pub const OVERLOADED: u16 = 7;
    /// The callee's node cannot be reached, or has died during the call.
    pub const UNREACHABLE: u16 = 8;
    /// An error of Cleave itself.
    pub const INTERNAL: u16 = 9;

    /// Creates the error for a callee that returned an unexpected error.
    pub fn rejected(callee: &str, fault: &impl Debug) -> Self {
        Self {
            code: Self::REJECTED,
            message: format!("{callee} answered with {fault:?}"),
            retryable: false,
        }
    }
}

/// Error type of a contract with the case `call-failed`. Implemented by the macros.
pub trait Fault: Debug + Sized + From<CallError> {
    /// Returns the call error, or the value itself if the callee responded.
    fn into_call_error(self) -> Result<CallError, Self>;
}

/// Error handling for the result of a call.
pub trait Outcome<T> {
    /// Returns the value, or a `CallError`. The `?` operator converts it to the error type of any contract.
    fn required(self, callee: &str) -> Result<T, CallError>;

    /// Returns the value, or logs the error and returns `None`.
    fn optional(self, log: &impl Log, callee: &str) -> Option<T>;
}

impl<T, F: Fault> Outcome<T> for Result<T, F> {
    fn required(self, callee: &str) -> Result<T, CallError> {
        self.map_err(|fault| match fault.into_call_error() {
            Ok(error) => CallError {
                message: format!("{callee}: {}", error.message),
                ..error
            },
            Err(fault) => CallError::rejected(callee, &fault),
        })
    }

    fn optional(self, log: &impl Log, callee: &str) -> Option<T> {
        match self.required(callee) {
            Ok(value) => Some(value),
            Err(error) => {
                log.warn(&format!("continuing without {}", error.message));
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake;

    #[derive(Debug, PartialEq)]
    enum SomeFault {
        SoldOut,
        CallFailed(CallError),
    }

    impl From<CallError> for SomeFault {
        fn from(error: CallError) -> Self {
            Self::CallFailed(error)
        }
    }

    impl Fault for SomeFault {
        fn into_call_error(self) -> Result<CallError, Self> {
            match self {
                Self::CallFailed(error) => Ok(error),
                other => Err(other),
            }
        }
    }

    fn buy(stock: Result<u32, SomeFault>) -> Result<u32, SomeFault> {
        Ok(stock.required("catalog")? + 1)
    }

    #[test]
    fn failed_call_passes_through_and_names_the_callee() {
        let error = CallError {
            code: CallError::UNREACHABLE,
            message: "no node serves it".into(),
            retryable: true,
        };
        let Err(SomeFault::CallFailed(passed)) = buy(Err(SomeFault::CallFailed(error))) else {
            panic!("the call failed")
        };
        assert_eq!((passed.code, passed.retryable), (8, true));
        assert_eq!(passed.message, "catalog: no node serves it");
    }

    #[test]
    fn converts_unexpected_faults_to_rejected_calls() {
        let Err(SomeFault::CallFailed(error)) = buy(Err(SomeFault::SoldOut)) else {
            panic!("it was sold out")
        };
        assert_eq!(error, CallError::rejected("catalog", &SomeFault::SoldOut));
        assert_eq!(buy(Ok(1)), Ok(2));
    }

    #[test]
    fn optional_answer_is_logged_when_missing() {
        let log = fake::Lines::default();
        let missing: Result<u32, SomeFault> = Err(SomeFault::SoldOut);
        assert_eq!(missing.optional(&log, "ad"), None);
        assert_eq!(log.all(), ["warn continuing without ad answered with SoldOut"]);
    }
}
