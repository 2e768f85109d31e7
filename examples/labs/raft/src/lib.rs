//! A participant of Raft: it elects leaders and replicates a log.
//!
//! `machine` is the protocol. This file connects it to calls: each message is a call of a function, and its answer is the
//! result. The README explains the lab.

mod describe;
pub mod exercises;
mod machine;
mod picture;
mod promises;

use lab::{
    Appended, Entry, Fault, Host, Id, Participant, ParticipantStatus, Peers, Raft, VALUE_BYTES, Vote,
    check_count, find_rule,
};
use sdk::{CallError, Consumer, Names, Outcome as _};

pub use machine::{ELECTION, LogEntry, Message, RaftMachine, Role, Rule};

sdk::handler! { path: "../wit", world: "raft-participant", contract: lab, handler: RaftHandler(&World, &World) }

const PARTICIPANTS: std::ops::RangeInclusive<usize> = 1..=9;

/// The handler, with its capabilities and the calls to its peers.
pub struct RaftHandler<'w, H, P>(pub &'w H, pub &'w P);

impl<'w, H: Host, P> RaftHandler<'w, H, P> {
    fn participant(&self) -> Participant<'w, H, RaftMachine> {
        Participant::new(self.0)
    }
}

impl<H: Host, P: Raft + Names> Raft for RaftHandler<'_, H, P> {
    fn start(&self, participants: Vec<String>) -> Result<(), Fault> {
        let size = participants.len();
        check_count(size, "participants", PARTICIPANTS)?;
        let create = |id: Id| RaftMachine::new(id, size, None);
        self.participant().start(participants, ELECTION, create)
    }

    fn stop(&self) -> Result<(), Fault> {
        self.participant().stop()
    }

    fn status(&self) -> Result<ParticipantStatus, Fault> {
        self.participant().status()
    }

    fn propose(&self, value: String) -> Result<u32, Fault> {
        check_count(value.len(), "bytes in the value", VALUE_BYTES)?;
        let (accepted, stored) = self.participant().command(&value, self)?;
        if accepted.role != Role::Leader {
            let leader = accepted.leader.map(|leader| stored.names[leader].as_str());
            return Err(Fault::Invalid(match leader {
                Some(leader) => format!("only the leader accepts values: call `{leader}`"),
                None => "only a leader accepts values, and none is known; try again".to_owned(),
            }));
        }
        // A new leader can have replaced the entry meanwhile.
        let index = accepted.log.len();
        let log = &stored.machine.log;
        let is_kept = log.get(index - 1) == accepted.log.last();
        if is_kept && index <= stored.machine.committed as usize {
            Ok(index as u32)
        } else {
            Err(Fault::Invalid(
                "no quorum has stored the value yet, so it is not committed".to_owned(),
            ))
        }
    }

    fn violate(&self, rule: String) -> Result<Vec<String>, Fault> {
        let rule = find_rule(&rule, &Rule::ALL, Rule::name)?;
        let search = exercises::search(Some(rule));
        let ids = 1..=search.start.participants.len();
        let names: Vec<String> = ids.map(|id| format!("raft-{id}")).collect();
        Ok(search.explain_violation(&names))
    }

    fn request_vote(
        &self,
        candidate: String,
        term: u32,
        last_index: u32,
        last_term: u32,
    ) -> Result<Vote, Fault> {
        let request = Message::RequestVote {
            term,
            last_index,
            last_term,
        };
        let (stored, answer) = self.participant().serve(&candidate, &request)?;
        Ok(Vote {
            term: stored.machine.term,
            granted: matches!(answer, Some(Message::Vote { .. })),
        })
    }

    fn append_entries(
        &self,
        leader: String,
        term: u32,
        previous_index: u32,
        previous_term: u32,
        entries: Vec<Entry>,
        committed: u32,
    ) -> Result<Appended, Fault> {
        let entries = entries.into_iter();
        let request = Message::AppendEntries {
            term,
            previous_index,
            previous_term,
            entries: entries
                .map(|Entry { term, value }| LogEntry { term, value })
                .collect(),
            committed,
        };
        let (stored, answer) = self.participant().serve(&leader, &request)?;
        let (success, index) = match answer {
            Some(Message::Appended { index, .. }) => (true, index),
            Some(Message::Mismatch { index, .. }) => (false, index),
            _ => (false, 0),
        };
        Ok(Appended {
            term: stored.machine.term,
            success,
            index,
        })
    }
}

impl<H: Host, P: Raft + Names> Peers<Message> for RaftHandler<'_, H, P> {
    fn send(&self, to: &str, message: &Message) -> Result<Option<Message>, CallError> {
        let own = self.0.own_name();
        let peer = self.1.to(to);
        match message {
            Message::RequestVote {
                term,
                last_index,
                last_term,
            } => {
                let vote = peer.request_vote(own, *term, *last_index, *last_term);
                let granted = vote.required(to)?.granted;
                Ok(granted.then_some(Message::Vote { term: *term }))
            }
            Message::AppendEntries {
                term,
                previous_index,
                previous_term,
                entries,
                committed,
            } => {
                let entries = entries
                    .iter()
                    .cloned()
                    .map(|LogEntry { term, value }| Entry { term, value });
                let appended = peer.append_entries(
                    own,
                    *term,
                    *previous_index,
                    *previous_term,
                    entries.collect(),
                    *committed,
                );
                let Appended {
                    term: current,
                    success,
                    index,
                } = appended.required(to)?;
                Ok(Some(match (current > *term, success) {
                    (true, _) => Message::Outdated { term: current },
                    (false, true) => Message::Appended { term: *term, index },
                    (false, false) => Message::Mismatch { term: *term, index },
                }))
            }
            // Answers are the results of calls.
            _ => Ok(None),
        }
    }
}

impl<H: Host, P: Raft + Names> Consumer for RaftHandler<'_, H, P> {
    fn on_message(&self, message: sdk::Message) -> Result<(), String> {
        let participant = self.participant();
        participant.time_out(&message, self)?;
        // An election begins with a timer, and ends with the answers to it. For the machine, the no-op is a request like
        // any other, so the model checker covers it.
        if participant
            .read()
            .is_ok_and(|stored| stored.machine.needs_no_op())
        {
            // After a failure, the next heartbeat tries it again.
            let _ = participant.command(&"no-op".to_owned(), self);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
