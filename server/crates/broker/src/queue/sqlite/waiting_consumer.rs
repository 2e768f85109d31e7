//! `WaitingConsumer`: a consumer for which the writer leases messages in the transaction that makes them ready. This saves
//! the consumer a commit of its own.

use std::time::Duration;

use cleave_queue_engines::{Lease, Settlement};
use cleave_sqlite::group_commit::Request;
use tokio::sync::{mpsc, oneshot};

use super::writer::Op;

/// A consumer that waits for messages of a queue.
#[derive(Debug)]
pub(super) struct WaitingConsumer {
    /// Maximum number of messages that it can process now.
    pub count: u32,
    /// Length of their leases.
    pub length: Duration,
    writer: mpsc::WeakSender<Op>,
    offer_to: oneshot::Sender<Offer>,
}

impl WaitingConsumer {
    /// Returns a consumer and the receiver of its messages. The receiver fails if the consumer must look for messages
    /// itself.
    pub(super) fn new(
        count: u32,
        length: Duration,
        writer: &mpsc::Sender<Op>,
    ) -> (Self, oneshot::Receiver<Offer>) {
        let (offer_to, offer) = oneshot::channel();
        let consumer = Self {
            count,
            length,
            writer: writer.downgrade(),
            offer_to,
        };
        (consumer, offer)
    }

    /// Returns false if the consumer has given up.
    pub(super) fn is_waiting(&self) -> bool {
        !self.offer_to.is_closed()
    }

    /// Passes leased messages to the consumer.
    pub(super) fn offer(self, leases: Vec<Lease>) {
        let offer = Offer {
            leases,
            writer: self.writer,
        };
        // Fails if the consumer has given up. The messages are then released.
        let _ = self.offer_to.send(offer);
    }
}

/// Messages that were leased for a consumer. They are released if it does not accept them.
#[derive(Debug)]
pub(super) struct Offer {
    leases: Vec<Lease>,
    writer: mpsc::WeakSender<Op>,
}

impl Offer {
    pub(super) fn accept(mut self) -> Vec<Lease> {
        std::mem::take(&mut self.leases)
    }
}

impl Drop for Offer {
    fn drop(&mut self) {
        if self.leases.is_empty() {
            return;
        }
        let Some(writer) = self.writer.upgrade() else {
            return;
        };
        for lease in &self.leases {
            let (request, _) = Request::new((lease.fence(), Settlement::Released(Duration::ZERO)));
            // If the writer is too busy, the message waits for the end of its lease.
            let _ = writer.try_send(Op::Settle(request));
        }
    }
}
