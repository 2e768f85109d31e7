//! The error of a library that does the work of a command. Its kind decides the exit code.

use std::fmt::Display;
use std::path::Path;

/// Reason for a failed command: object, reason and remedy.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The arguments are invalid.
    #[error("{0}")]
    Usage(String),
    /// Any other failure.
    #[error("{0}")]
    Failed(String),
    /// A failure with an exit code of its own.
    #[error("{reason}")]
    WithCode { code: u8, reason: String },
}

/// Returns an [`Error::Failed`]. The arguments are those of `format!`.
#[macro_export]
macro_rules! failed {
    ($($message:tt)+) => { $crate::command_error::Error::Failed(format!($($message)+)) };
}

/// Returns an [`Error::Usage`]. The arguments are those of `format!`.
#[macro_export]
macro_rules! usage {
    ($($message:tt)+) => { $crate::command_error::Error::Usage(format!($($message)+)) };
}

pub use {failed, usage};

impl Error {
    /// Returns the failure for a reason that needs no further words.
    pub fn failed(reason: impl Display) -> Self {
        Self::Failed(reason.to_string())
    }

    /// Returns the function for `map_err` after a write to a file.
    pub fn writing(file: &Path) -> impl Fn(std::io::Error) -> Self + Copy {
        move |error| Self::Failed(format!("cannot write `{}`: {error}", file.display()))
    }
}
