//! Errors of commands, with the exit code of each.

use std::fmt::Display;
use std::path::Path;

pub(super) use cleave_client::Error as ApiError;
use cleave_common::{command_error, shutdown_signals};
use cleave_load::experiments::focus::NotReached;
use cleave_load_generator::workload::UnfitScenario;
use cleave_protocol::InvalidInput;

/// Ends the process at once, because a second signal has arrived.
pub(super) fn exit_at_signal() -> ! {
    std::process::exit(shutdown_signals::exit_code().unwrap_or(1).into())
}

/// Reason for a failed command: object, reason and remedy.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    /// A request to a node failed.
    #[error(transparent)]
    Api(#[from] ApiError),
    /// `cleave.toml` cannot be used.
    #[error(transparent)]
    Config(#[from] cleave_config::Error),
    /// A stored run cannot be read or written.
    #[error(transparent)]
    Runs(#[from] cleave_load::experiments::runs::Error),
    /// The arguments are invalid.
    #[error("{0}")]
    Usage(String),
    /// The requests of a load test do not suit its target.
    #[error("{0}")]
    Scenario(String),
    /// They do not reach the handlers whose split is measured.
    #[error(transparent)]
    NotReached(NotReached),
    /// Any other failure.
    #[error("{0}")]
    Failed(String),
    /// A failure with an exit code of its own.
    #[error("{reason}")]
    WithCode { code: u8, reason: String },
    /// The command failed, and the reason is already printed.
    #[error("")]
    AlreadyReported,
    /// A signal has cut the command short, and gives it its exit code.
    #[error("")]
    Interrupted,
    /// A program that the command ran has ended with this exit code.
    #[error("")]
    Exited(u8),
}

/// Returns an [`Error::Failed`]. The arguments are those of `format!`.
macro_rules! failed {
    ($($message:tt)+) => { $crate::cli::error::Error::Failed(format!($($message)+)) };
}

/// Returns an [`Error::Usage`]. The arguments are those of `format!`.
macro_rules! usage {
    ($($message:tt)+) => { $crate::cli::error::Error::Usage(format!($($message)+)) };
}

pub(super) use {failed, usage};

impl Error {
    /// Returns the failure for a reason that needs no further words.
    pub(super) fn failed(reason: impl Display) -> Self {
        Self::Failed(reason.to_string())
    }

    /// Returns the error about an argument for a reason that needs no further words.
    pub(super) fn usage(reason: impl Display) -> Self {
        Self::Usage(reason.to_string())
    }

    /// Returns the function for `map_err` after a write to a file.
    pub(super) fn writing(file: &Path) -> impl Fn(std::io::Error) -> Self + Copy {
        move |error| failed!("cannot write `{}`: {error}", file.display())
    }

    /// Returns true if other requests would help a load test.
    pub(super) fn needs_scenario(&self) -> bool {
        matches!(self, Self::Scenario(_) | Self::NotReached(_))
    }

    /// Returns the code of a program, 2 for invalid arguments, otherwise 1.
    pub(super) fn exit_code(&self) -> u8 {
        match self {
            Self::Usage(_) | Self::Api(ApiError::Invalid(_)) => 2,
            Self::Exited(code) | Self::WithCode { code, .. } => *code,
            _ => 1,
        }
    }
}

impl From<command_error::Error> for Error {
    fn from(error: command_error::Error) -> Self {
        match error {
            command_error::Error::Usage(reason) => Self::Usage(reason),
            command_error::Error::Failed(reason) => Self::Failed(reason),
            command_error::Error::WithCode { code, reason } => Self::WithCode { code, reason },
        }
    }
}

impl From<InvalidInput> for Error {
    fn from(error: InvalidInput) -> Self {
        Self::Usage(error.reason)
    }
}

impl From<anyhow::Error> for Error {
    fn from(error: anyhow::Error) -> Self {
        let text = format!("{error:#}");
        if let Some(missed) = error.downcast_ref::<NotReached>() {
            Self::NotReached(missed.clone())
        } else if error.is::<UnfitScenario>() {
            Self::Scenario(text)
        } else {
            Self::Failed(text)
        }
    }
}
