//! The promises of Raft, which hold in every state. A model checker and random runs verify them.

use std::collections::BTreeMap;

use lab::{Checked, Id};

use crate::machine::{LogEntry, RaftMachine, Role};

const ONE_LEADER: &str = "each term has at most one leader";
const COMPLETE_LEADER: &str = "a leader has every entry that was committed before its term";
const COMMITTED_ENTRIES: &str = "a committed entry never changes";
const MATCHING_LOGS: &str = "two logs with the same entry agree in everything before it";

/// Facts about the past.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct History {
    leaders: BTreeMap<u32, Id>,
    /// Committed entries, each with the term of the leader that committed it.
    pub committed: Vec<(LogEntry, u32)>,
    broken: Option<&'static str>,
}

impl History {
    fn record_leader(&mut self, id: Id, leader: &RaftMachine) {
        if *self.leaders.entry(leader.term).or_insert(id) != id {
            self.broken = Some(ONE_LEADER);
        }
        let earlier = self.committed.iter().enumerate();
        let mut earlier = earlier.filter(|(_, (_, term))| *term < leader.term);
        if earlier.any(|(index, (entry, _))| leader.log.get(index) != Some(entry)) {
            self.broken.get_or_insert(COMPLETE_LEADER);
        }
    }

    fn record_committed(&mut self, participant: &RaftMachine) {
        let entries = participant.log.iter().take(participant.committed as usize);
        for (index, entry) in entries.enumerate() {
            match self.committed.get(index) {
                Some((known, _)) if known != entry => {
                    self.broken.get_or_insert(COMMITTED_ENTRIES);
                }
                Some(_) => {}
                None => self.committed.push((entry.clone(), participant.term)),
            }
        }
    }
}

impl Checked for RaftMachine {
    type History = History;

    fn record(participants: &[Self], history: &mut History) {
        for (id, participant) in participants.iter().enumerate() {
            if participant.role == Role::Leader {
                history.record_leader(id, participant);
            }
            history.record_committed(participant);
        }
    }

    fn violation(participants: &[Self], history: &History) -> Option<&'static str> {
        let mut pairs = participants
            .iter()
            .enumerate()
            .flat_map(|(id, one)| participants[..id].iter().map(move |other| (one, other)));
        let is_matching = pairs.all(|(one, other)| logs_match(&one.log, &other.log));
        history.broken.or_else(|| (!is_matching).then_some(MATCHING_LOGS))
    }
}

/// Returns true if the logs are equal up to the last index at which both have an entry of the same term.
fn logs_match(one: &[LogEntry], other: &[LogEntry]) -> bool {
    let common = one.iter().zip(other).rposition(|(a, b)| a.term == b.term);
    common.is_none_or(|index| one[..=index] == other[..=index])
}
