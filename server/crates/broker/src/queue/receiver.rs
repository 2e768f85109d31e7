//! `Receiver`: the function with which a handler receives the plain messages of a queue.

use cleave_protocol::builtin::program::decode_exit_code;
use cleave_protocol::builtin::{messaging, queue};

/// A function that receives messages.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Receiver {
    /// `on-message` of `cleave:queue/consumer`.
    #[default]
    Consumer,
    /// `handle` of `wasi:messaging/incoming-handler`.
    IncomingHandler,
    /// `run` of `wasi:cli/run`. The message is the standard input of the program.
    Program,
    /// The same in WASI 0.3.
    AsyncProgram,
}

impl Receiver {
    /// Returns the error in a result of the function, as text.
    pub(super) fn error_text(self, result: &[u8]) -> Option<String> {
        match self {
            Self::Consumer => queue::decode_outcome(result).ok()?.err(),
            Self::IncomingHandler => messaging::decode_outcome(result).ok()?.err(),
            Self::Program | Self::AsyncProgram => {
                let code = decode_exit_code(result).ok()?;
                Some(format!("the program ended with exit code {code}"))
            }
        }
    }
}
