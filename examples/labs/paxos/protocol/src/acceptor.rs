//! `Acceptor`: keeps its promises, and accepts everything else. It never sends a message unasked.

use lab::{Describe, Fact, Id, Machine, Outbox, Pictured, fact};
use serde::{Deserialize, Serialize};

use crate::{Message, Proposal, Rule, label};

/// An acceptor. All of its state is on disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Acceptor {
    without: Option<Rule>,
    /// The acceptor ignores proposals with lower numbers. 0 before the first promise.
    pub promised: u32,
    /// The proposal that it has accepted last.
    pub accepted: Option<Proposal>,
}

impl Acceptor {
    /// Creates an acceptor. Without a rule, it has the bug that the rule prevents.
    pub fn new(without: Option<Rule>) -> Self {
        Self {
            without,
            promised: 0,
            accepted: None,
        }
    }
}

impl Machine for Acceptor {
    type Message = Message;
    type Command = ();

    fn receive(&mut self, from: Id, message: &Message, outbox: &mut Outbox<Message>) {
        match message {
            // Proposers use a number only once, so an equal one is a repeated message.
            Message::Prepare { number } if *number > self.promised => {
                self.promised = *number;
                let promise = Message::Promise {
                    number: *number,
                    accepted: self.accepted.clone(),
                };
                outbox.send(from, promise);
            }
            Message::Accept(proposal)
                if proposal.number >= self.promised || self.without == Some(Rule::KeptPromise) =>
            {
                let number = proposal.number;
                self.promised = self.promised.max(number);
                self.accepted = Some(proposal.clone());
                outbox.send(from, Message::Accepted { number });
            }
            _ => {}
        }
    }

    fn time_out(&mut self, _outbox: &mut Outbox<Message>) {}

    fn command(&mut self, _command: &(), _outbox: &mut Outbox<Message>) {}

    fn restart(&mut self, _outbox: &mut Outbox<Message>) {
        if self.without == Some(Rule::StoredPromise) {
            *self = Self::new(self.without);
        }
    }
}

impl Describe for Acceptor {
    fn state(&self) -> &'static str {
        match (self.promised, &self.accepted) {
            (0, _) => "ready",
            (_, None) => "promised",
            (_, Some(_)) => "accepted",
        }
    }

    fn facts(&self, _names: &[String]) -> Vec<Fact> {
        vec![
            fact("promised", self.promised),
            fact("accepted", label(self.accepted.as_ref())),
        ]
    }

    fn changes(&self, before: &Self, _names: &[String]) -> Vec<String> {
        let mut changes = Vec::new();
        if self.promised < before.promised {
            changes.push("forgets what it has promised and accepted".to_owned());
        } else if self.accepted != before.accepted {
            changes.push(format!("accepts {}", label(self.accepted.as_ref())));
        } else if self.promised > before.promised {
            changes.push(format!("promises to ignore numbers below {}", self.promised));
        }
        changes
    }

    fn describe(message: &Message) -> String {
        crate::describe(message)
    }
}

impl Pictured for Acceptor {
    const LAB: &str = "paxos";

    fn label(message: &Message) -> String {
        crate::message_label(message)
    }
}
