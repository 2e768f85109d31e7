//! The sender of the message that the current task delivers.
//!
//! The caller of an attempt is `queue`. But a gRPC service needs the WIT that gives the arguments their field numbers.

use cleave_protocol::HandlerName;
use cleave_queue_engines::Lease;

/// Says how the version that has sent a call to a gRPC service numbers its fields. Only the service reads the value.
pub(super) const NUMBERING_HEADER: &str = "cleave-numbering";

/// The origin of a message.
#[derive(Debug, Clone)]
pub struct Sender {
    pub handler: HandlerName,
    /// What [`EdgeSettings::numberings`](super::EdgeSettings::numberings) had when the message was stored.
    pub numbering: Option<String>,
}

impl Sender {
    pub(super) fn of(lease: &Lease) -> Self {
        let header = lease.headers.iter().find(|(name, _)| name == NUMBERING_HEADER);
        Self {
            handler: lease.caller.clone(),
            numbering: header.map(|(_, numbering)| numbering.clone()),
        }
    }
}

tokio::task_local! {
    pub(super) static SENDER: Sender;
}

/// Returns `None` outside of an attempt.
pub fn current_sender() -> Option<Sender> {
    SENDER.try_with(Sender::clone).ok()
}
