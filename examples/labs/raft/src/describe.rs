//! Texts about a participant for people.

use lab::{Describe, Fact, Id, fact};
use lab_events::Milestone;

use crate::machine::{LogEntry, Message, RaftMachine, Role};

impl Describe for RaftMachine {
    fn state(&self) -> &'static str {
        match self.role {
            Role::Follower => "follower",
            Role::Candidate => "candidate",
            Role::Leader => "leader",
        }
    }

    fn facts(&self, names: &[String]) -> Vec<Fact> {
        let name = |id: Option<Id>| id.map_or("–", |id| names[id].as_str()).to_owned();
        vec![
            fact("term", self.term),
            fact("vote", name(self.vote)),
            fact("leader", name(self.leader)),
            fact("log", list(&self.log)),
            fact("committed entries", self.committed),
        ]
    }

    fn changes(&self, before: &Self, names: &[String]) -> Vec<String> {
        let term = self.term;
        let mut changes = Vec::new();
        if term > before.term && self.role == Role::Candidate {
            changes.push(Milestone::Candidacy.text(term));
        } else if before.role == Role::Leader && self.role != Role::Leader {
            changes.push(format!("is no longer leader, because term {term} has begun"));
        }
        if self.role == Role::Leader && before.role != Role::Leader {
            changes.push(Milestone::Election.text(term));
        }
        let is_new_vote = (self.vote, term) != (before.vote, before.term);
        if let Some(candidate) = self.vote.filter(|_| is_new_vote && self.role == Role::Follower) {
            changes.push(format!("votes for {} in term {term}", names[candidate]));
        }
        if self.log != before.log {
            let common = self.log.iter().zip(&before.log);
            let same = common.take_while(|(new, old)| new == old).count();
            if same < before.log.len() {
                changes.push(format!("drops {}", list(&before.log[same..])));
            }
            changes.push(format!("stores {}", list(&self.log[same..])));
        }
        if self.committed > before.committed {
            let new = &self.log[before.committed as usize..self.committed as usize];
            changes.push(format!("knows that {} is committed", list(new)));
        }
        changes
    }

    fn describe(message: &Message) -> String {
        match message {
            Message::RequestVote { term, .. } => format!("sends RequestVote for term {term}"),
            Message::Vote { term } => format!("votes for it in term {term}"),
            Message::AppendEntries { term, entries, .. } if entries.is_empty() => {
                format!("sends a heartbeat of term {term}")
            }
            Message::AppendEntries { term, entries, .. } => {
                format!("sends AppendEntries of term {term} with {}", list(entries))
            }
            Message::Appended { index, .. } => format!("has the same log up to entry {index}"),
            Message::Mismatch { index, .. } => format!("lacks entries after entry {index}"),
            Message::Outdated { term } => format!("is already in term {term}"),
        }
    }
}

/// Lists entries with their terms: `tea (1), milk (2)`.
fn list(entries: &[LogEntry]) -> String {
    let entries: Vec<_> = entries
        .iter()
        .map(|entry| format!("{} ({})", entry.value, entry.term))
        .collect();
    if entries.is_empty() { "–".to_owned() } else { entries.join(", ") }
}
