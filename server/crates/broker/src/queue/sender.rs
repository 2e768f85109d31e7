//! The sender of the message that the current task delivers.
//!
//! The caller of an attempt is `queue`. But a gRPC service needs the handler whose WIT gives the arguments their numbers.

use cleave_protocol::HandlerName;

tokio::task_local! {
    pub(super) static SENDER: HandlerName;
}

/// Returns `None` outside of an attempt.
pub fn current_sender() -> Option<HandlerName> {
    SENDER.try_with(HandlerName::clone).ok()
}
