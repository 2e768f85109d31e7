//! A subscriber of a topic: it logs each message that it receives.

use sdk::{Consumer, Log, Message};

sdk::handler! { path: "../wit", world: "subscriber", handler: Subscriber(World) }

/// The handler.
pub struct Subscriber<W>(pub W);

impl<W: Log> Consumer for Subscriber<W> {
    fn on_message(&self, message: Message) -> Result<(), String> {
        self.0.info(&format!("received {}", message.text()?));
        Ok(())
    }
}
