//! `AfterSignal`: the exit code of a command that has handled Ctrl-C, SIGTERM or SIGHUP.
//!
//! A script must not take a part of the work for the whole. So a command exits as if the signal had ended it, unless it
//! is listed here.

use std::process::ExitCode;

use cleave_common::shutdown_signals;

use super::Command;

/// What a signal means for a command.
#[derive(Debug, Clone, Copy)]
pub(super) enum AfterSignal {
    /// It cuts the command short, whatever that still prints.
    CutShort,
    /// The command succeeds only if its work is complete, or has no other end.
    CutShortUnlessDone,
    /// The command is a server, or has the exit code of another program.
    OwnCode,
}

impl AfterSignal {
    pub(super) fn of(command: &Command) -> Self {
        match command {
            Command::Up(_)
            | Command::Demo(_)
            | Command::Join(_)
            | Command::Node(_)
            | Command::Pod(_)
            | Command::Record(_) => Self::OwnCode,
            Command::Dev(_)
            | Command::Work(_)
            | Command::Queue(_)
            | Command::Backup(_)
            | Command::Restore(_) => Self::CutShortUnlessDone,
            _ => Self::CutShort,
        }
    }

    /// Returns the exit code of the process, for a command that has ended with `own`.
    pub(super) fn exit_code(self, own: ExitCode) -> ExitCode {
        match self {
            Self::OwnCode => own,
            Self::CutShortUnlessDone if own == ExitCode::SUCCESS => own,
            _ => shutdown_signals::exit_code().map_or(own, ExitCode::from),
        }
    }
}
