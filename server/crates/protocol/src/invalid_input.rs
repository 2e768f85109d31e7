//! `InvalidInput`: the error of parsers and checks whose callers only show the reason to the user.
//!
//! Failures that callers must tell apart have an enum in their own crate.

use std::fmt;

/// A value, a file or a change from the user that cannot be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InvalidInput {
    /// What is wrong, and the remedy.
    pub reason: String,
}

/// Returns an [`InvalidInput`]. The arguments are those of `format!`.
#[macro_export]
macro_rules! invalid {
    ($($reason:tt)+) => { $crate::InvalidInput { reason: format!($($reason)+) } };
}

impl fmt::Display for InvalidInput {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.reason)
    }
}

impl std::error::Error for InvalidInput {}

impl From<String> for InvalidInput {
    fn from(reason: String) -> Self {
        Self { reason }
    }
}

impl From<&str> for InvalidInput {
    fn from(reason: &str) -> Self {
        reason.to_owned().into()
    }
}

impl From<InvalidInput> for String {
    fn from(error: InvalidInput) -> Self {
        error.reason
    }
}
