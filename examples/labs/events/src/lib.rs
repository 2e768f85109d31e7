//! `Milestone`: the events of participants by which the web UI checks the steps of a lab.
//!
//! An event is a sentence for people. The participants and the web UI both take its wording from here, so it can change.

use std::fmt::Display;

#[derive(Clone, Copy, Debug)]
pub enum Milestone {
    /// A participant of Raft asks for the votes of a term.
    Candidacy,
    /// It has a quorum of them.
    Election,
    /// A service does not do its part of an order.
    Refusal,
    /// It undoes that part.
    Compensation,
}

impl Milestone {
    /// Returns the event for a term or an order.
    pub fn text(self, subject: impl Display) -> String {
        format!("{}{subject}", self.words())
    }

    /// Returns true if an event is this milestone, for any term or order.
    pub fn matches(self, event: &str) -> bool {
        event.starts_with(self.words())
    }

    fn words(self) -> &'static str {
        match self {
            Self::Candidacy => "wants to be leader in term ",
            Self::Election => "is elected leader of term ",
            Self::Refusal => "refuses ",
            Self::Compensation => "gives back the item of ",
        }
    }
}
