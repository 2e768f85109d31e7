//! `Proposer`: brings a value through both phases, and tries again with a higher number until one is chosen.

use std::collections::BTreeSet;

use lab::{Delay, Describe, Fact, Id, Machine, Outbox, Pictured, fact};
use serde::{Deserialize, Serialize};

use crate::{Message, Proposal, RETRY, Rule};

/// Pause between the phases of a slow proposal.
const PAUSE: Delay = Delay {
    min_ms: 10_000,
    max_ms: 10_000,
};

/// Request to propose a value. A proposer that already has one keeps it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Propose {
    pub value: String,
    /// True if there is a pause between the phases of the first attempt.
    pub slowly: bool,
}

/// State of the current attempt.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Phase {
    Idle,
    /// Collects promises.
    Preparing {
        promises: BTreeSet<Id>,
        /// The accepted proposal with the highest number in these promises.
        accepted: Option<Proposal>,
    },
    /// Has the promises of a majority, and waits before it proposes the value.
    Pausing {
        value: String,
    },
    /// Collects acceptances.
    Proposing {
        value: String,
        accepted_by: BTreeSet<Id>,
    },
    /// A majority has accepted the value. This never changes again.
    Done {
        value: String,
    },
}

/// A proposer.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Proposer {
    id: Id,
    /// Number of proposers.
    count: u32,
    acceptors: Vec<Id>,
    without: Option<Rule>,

    // On disk in a real system.
    /// Highest number that the proposer has used or heard of.
    pub number: u32,
    /// Value that the user wants.
    pub wish: Option<String>,

    // In memory in a real system.
    pub phase: Phase,
    is_slow: bool,
}

impl Proposer {
    /// Creates one of `count` proposers, whose ids begin with 0. Without a rule, it has the bug that the rule prevents.
    pub fn new(id: Id, count: usize, acceptors: Vec<Id>, without: Option<Rule>) -> Self {
        Self {
            id,
            count: count as u32,
            acceptors,
            without,
            number: 0,
            wish: None,
            phase: Phase::Idle,
            is_slow: false,
        }
    }

    /// Returns the chosen value, if the proposer knows it.
    pub fn chosen(&self) -> Option<&str> {
        match &self.phase {
            Phase::Done { value } => Some(value),
            _ => None,
        }
    }

    fn majority(&self) -> usize {
        match self.without {
            Some(Rule::Majority) => self.acceptors.len().div_ceil(2),
            _ => self.acceptors.len() / 2 + 1,
        }
    }

    /// Returns a higher number. Two proposers never have the same one: of two, the first uses 1, 3, 5 and so on, and
    /// the second 2, 4, 6.
    fn next_number(&self) -> u32 {
        let next = self.number / self.count * self.count + self.id as u32 + 1;
        if next > self.number { next } else { next + self.count }
    }

    /// Begins an attempt.
    fn prepare(&mut self, outbox: &mut Outbox<Message>) {
        self.number = self.next_number();
        self.phase = Phase::Preparing {
            promises: BTreeSet::new(),
            accepted: None,
        };
        outbox.set_timer(RETRY);
        for acceptor in &self.acceptors {
            let number = self.number;
            outbox.send(*acceptor, Message::Prepare { number });
        }
    }

    /// Counts a promise. With those of a majority, it is certain which value can be proposed.
    fn count_promise(&mut self, from: Id, reported: Option<&Proposal>, outbox: &mut Outbox<Message>) {
        let majority = self.majority();
        let Phase::Preparing { promises, accepted } = &mut self.phase else {
            return;
        };
        promises.insert(from);
        let is_newer = match self.without {
            Some(Rule::NewestValue) => accepted.is_none(),
            _ => reported > accepted.as_ref(),
        };
        if is_newer {
            *accepted = reported.cloned();
        }
        if promises.len() < majority {
            return;
        }
        let adopted = accepted
            .take()
            .filter(|_| self.without != Some(Rule::AdoptedValue));
        let value = match adopted {
            Some(proposal) => proposal.value,
            None => self.wish.clone().expect("an attempt begins with a wish"),
        };
        if std::mem::take(&mut self.is_slow) {
            self.phase = Phase::Pausing { value };
            outbox.set_timer(PAUSE);
        } else {
            self.propose(value, outbox);
        }
    }

    fn propose(&mut self, value: String, outbox: &mut Outbox<Message>) {
        outbox.set_timer(RETRY);
        for acceptor in &self.acceptors {
            let proposal = Proposal {
                number: self.number,
                value: value.clone(),
            };
            outbox.send(*acceptor, Message::Accept(proposal));
        }
        self.phase = Phase::Proposing {
            value,
            accepted_by: BTreeSet::new(),
        };
    }

    fn count_acceptance(&mut self, from: Id) {
        let majority = self.majority();
        let Phase::Proposing { value, accepted_by } = &mut self.phase else {
            return;
        };
        accepted_by.insert(from);
        if accepted_by.len() >= majority {
            let value = std::mem::take(value);
            self.phase = Phase::Done { value };
        }
    }
}

impl Machine for Proposer {
    type Message = Message;
    type Command = Propose;

    fn receive(&mut self, from: Id, message: &Message, outbox: &mut Outbox<Message>) {
        match message {
            Message::Promise { number, accepted } if *number == self.number => {
                self.count_promise(from, accepted.as_ref(), outbox);
            }
            Message::Accepted { number } if *number == self.number => self.count_acceptance(from),
            Message::Refused { highest } if *highest > self.number && self.chosen().is_none() => {
                // The next attempt begins when the timer ends.
                self.number = *highest;
                self.phase = Phase::Idle;
            }
            // Answers to an earlier attempt.
            _ => {}
        }
    }

    fn time_out(&mut self, outbox: &mut Outbox<Message>) {
        match &self.phase {
            Phase::Done { .. } => {}
            Phase::Pausing { value } => {
                let value = value.clone();
                self.propose(value, outbox);
            }
            _ if self.wish.is_some() => self.prepare(outbox),
            _ => {}
        }
    }

    fn command(&mut self, request: &Propose, outbox: &mut Outbox<Message>) {
        if self.wish.is_none() {
            self.wish = Some(request.value.clone());
            self.is_slow = request.slowly;
            self.prepare(outbox);
        }
    }

    fn restart(&mut self, outbox: &mut Outbox<Message>) {
        if self.chosen().is_none() {
            self.phase = Phase::Idle;
            self.is_slow = false;
            outbox.set_timer(RETRY);
        }
    }
}

impl Describe for Proposer {
    fn state(&self) -> &'static str {
        match self.phase {
            Phase::Idle => "idle",
            Phase::Preparing { .. } => "preparing",
            Phase::Pausing { .. } => "pausing",
            Phase::Proposing { .. } => "proposing",
            Phase::Done { .. } => "done",
        }
    }

    fn facts(&self, _names: &[String]) -> Vec<Fact> {
        vec![
            fact("wants", self.wish.as_deref().unwrap_or("–")),
            fact("number", self.number),
            fact("chosen", self.chosen().unwrap_or("–")),
        ]
    }

    fn changes(&self, before: &Self, _names: &[String]) -> Vec<String> {
        let number = self.number;
        match (&self.phase, &before.phase) {
            (new, old) if new == old && number == before.number => Vec::new(),
            (Phase::Idle, _) if number > before.number => {
                vec![format!(
                    "gives up its number, because {number} is promised already"
                )]
            }
            (Phase::Preparing { .. }, _) if number > before.number => {
                vec![format!("prepares number {number}")]
            }
            (Phase::Pausing { .. }, _) => vec![format!("has the promises of a quorum for number {number}")],
            (Phase::Proposing { .. }, Phase::Proposing { .. }) => Vec::new(),
            (Phase::Proposing { value, .. }, _) => vec![format!("proposes {value} ({number})")],
            (Phase::Done { value }, _) => vec![format!("knows that {value} is chosen")],
            _ => Vec::new(),
        }
    }

    fn describe(message: &Message) -> String {
        crate::describe(message)
    }
}

impl Pictured for Proposer {
    const LAB: &str = "paxos";

    fn label(message: &Message) -> String {
        crate::message_label(message)
    }

    fn sketch(&self, names: &[String]) -> Vec<Fact> {
        let share = |answered: &BTreeSet<Id>| format!("{} of {}", answered.len(), self.acceptors.len());
        let mut facts = self.facts(names);
        match &self.phase {
            Phase::Preparing { promises, .. } => facts.push(fact("promises", share(promises))),
            Phase::Proposing { accepted_by, .. } => facts.push(fact("accepted by", share(accepted_by))),
            _ => {}
        }
        facts
    }
}
