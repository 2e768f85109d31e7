//! The journal: one log line for each step of a participant, from which the web UI draws the run.
//!
//! A log line has a time and a span, and outlasts its participant. Its fields are separated by ` | `:
//!
//! `raft step | from: raft-1 | message: RequestVote(term 2) | state: follower | term: 2 | timer: 5300 | to raft-1: Vote`
//!
//! Cleave cuts a line after 1 KiB, so the fields that the picture can do without are the last ones.

use std::fmt::{Display, Write as _};

use crate::Fact;
use crate::machine::Describe;

/// What the picture of a lab shows of a machine.
pub trait Pictured: Describe {
    /// Name of the lab in the addresses of the web UI.
    const LAB: &str;

    /// Returns the name of a message with its values: `RequestVote(term 2)`.
    fn label(message: &Self::Message) -> String;

    /// Returns the label of a negative answer to a request, if the machine has no message for it.
    fn refusal(_request: &Self::Message) -> Option<String> {
        None
    }

    /// Returns the properties to draw. Together they must have less than 600 bytes.
    fn sketch(&self, names: &[String]) -> Vec<Fact> {
        self.facts(names)
    }
}

/// A line of the journal.
pub(crate) struct Line(pub(crate) String);

impl Line {
    pub(crate) fn new<M: Pictured>() -> Self {
        Self(format!("{} step", M::LAB))
    }

    /// Adds a field. The values of users cannot add further ones.
    pub(crate) fn with(mut self, name: &str, value: impl Display) -> Self {
        let _ = write!(self.0, " | {name}: {}", value.to_string().replace('|', "¦"));
        self
    }

    /// Adds a message that has arrived.
    pub(crate) fn with_message(self, from: &str, label: &str) -> Self {
        self.with("from", from).with("message", label)
    }

    pub(crate) fn with_state(self, machine: &impl Pictured, names: &[String]) -> Self {
        let facts = machine.sketch(names).into_iter();
        let line = self.with("state", machine.state());
        facts.fold(line, |line, fact| line.with(&fact.name, fact.value))
    }

    /// Adds the name of a message that the step sends.
    pub(crate) fn with_sent(self, to: &str, label: &str) -> Self {
        self.with(&format!("to {to}"), label.split('(').next().unwrap_or_default())
    }
}
