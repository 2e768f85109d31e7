//! Inboxes: queues in which participants get messages instead of calls.
//!
//! A queue processes an inbox in transactions. The new state, the messages that follow from it and the end of the
//! processed message are stored together. So none of them is lost, no timer has to repeat one, and a receiver can be
//! down.

use sdk::{Message, MessageOptions, Outcome as _};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Host, Participant};
use crate::Fault;
use crate::journal::Pictured;
use crate::machine::Machine;

/// Largest difference between the clocks of participants and queues, in ms.
const CLOCK_ERROR_MS: u64 = 1_000;

/// Content of a message in an inbox.
pub enum Mail<M: Machine> {
    /// From another participant.
    Message(M::Message),
    /// From a user, who has got an answer before.
    Command(M::Command),
}

impl<W: Host, M: Pictured + Serialize + DeserializeOwned> Participant<'_, W, M> {
    /// Handles a message of the own inbox. `format` returns the text of a message for the inboxes of others. After an
    /// error nothing is stored, and the message is delivered again.
    pub fn receive(
        &self,
        message: &Message,
        mail: &Mail<M>,
        format: impl Fn(&M::Message) -> String,
    ) -> Result<(), String> {
        let received = match mail {
            Mail::Message(content) => Some((message.sender.as_str(), content)),
            Mail::Command(_) => None,
        };
        let step = self.step(received, |stored, outbox| {
            if message.sent_ms + CLOCK_ERROR_MS < stored.started_ms {
                // It concerns a state that was forgotten.
                return Ok(());
            }
            match mail {
                Mail::Message(content) => {
                    let from = stored.id(&message.sender)?;
                    stored.machine.receive(from, content, outbox);
                }
                Mail::Command(command) => stored.machine.command(command, outbox),
            }
            Ok(())
        });
        let posted = step.and_then(|(stored, messages)| {
            let mut messages = messages.iter();
            messages.try_for_each(|(to, message)| self.post(&stored.names[*to], &format(message)))
        });
        match posted {
            Ok(()) | Err(Fault::Stopped) => Ok(()),
            Err(fault) => Err(format!("{fault:?}")),
        }
    }

    /// Sends a text to the inbox of a participant. It is on disk when this returns, or at the end of the transaction.
    pub fn post(&self, to: &str, text: &str) -> Result<(), Fault> {
        let inbox = format!("{to}-inbox");
        let sent = self
            .host
            .enqueue(&inbox, text.as_bytes(), &MessageOptions::default());
        sent.required("the inbox")?;
        Ok(())
    }
}
