//! `RaftMachine`: one participant of Raft, without input and output.
//!
//! It elects leaders and replicates a log. Snapshots and changes of the membership are not here. An index is the number
//! of entries up to and including an entry, so 0 means "before the first one".

use std::collections::BTreeSet;

use lab::{Delay, Id, Machine, Outbox};
use serde::{Deserialize, Serialize};

/// Pause between the messages of a leader. It is long enough to watch them.
pub const HEARTBEAT: Delay = Delay {
    min_ms: 1_000,
    max_ms: 1_000,
};
/// Time without a message of a leader after which a participant wants to be elected. It is random, so that two rarely do
/// so at the same time, and several times as long as a heartbeat.
pub const ELECTION: Delay = Delay {
    min_ms: 4_000,
    max_ms: 8_000,
};

/// An entry of the log.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LogEntry {
    /// Term of the leader that created it.
    pub term: u32,
    pub value: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Role {
    Follower,
    Candidate,
    Leader,
}

/// Rules that an exercise can remove.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Rule {
    /// A participant votes once in a term.
    OneVote,
    /// The vote is on disk, so it survives a crash.
    StoredVote,
    /// A majority is more than half of all participants.
    Majority,
    /// Only a candidate with an up-to-date log gets a vote.
    UpToDateLog,
    /// A leader counts copies only for entries of its own term.
    OwnTerm,
    /// A participant appends entries only if it has the same entry before them as the leader.
    PreviousEntry,
}

impl Rule {
    pub const ALL: [Self; 6] = [
        Self::OneVote,
        Self::StoredVote,
        Self::Majority,
        Self::UpToDateLog,
        Self::OwnTerm,
        Self::PreviousEntry,
    ];

    /// Returns the name for users.
    pub fn name(self) -> &'static str {
        match self {
            Self::OneVote => "one-vote",
            Self::StoredVote => "stored-vote",
            Self::Majority => "majority",
            Self::UpToDateLog => "up-to-date-log",
            Self::OwnTerm => "own-term",
            Self::PreviousEntry => "previous-entry",
        }
    }
}

/// Messages between participants. `term` is always that of the sender.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Message {
    RequestVote {
        term: u32,
        last_index: u32,
        last_term: u32,
    },
    Vote {
        term: u32,
    },
    AppendEntries {
        term: u32,
        previous_index: u32,
        previous_term: u32,
        entries: Vec<LogEntry>,
        committed: u32,
    },
    /// The log agrees with that of the leader up to `index`.
    Appended {
        term: u32,
        index: u32,
    },
    /// The previous entry is missing. The logs agree at most up to `index`.
    Mismatch {
        term: u32,
        index: u32,
    },
    /// The entries came from the leader of an earlier term.
    Outdated {
        term: u32,
    },
}

/// A participant.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RaftMachine {
    id: Id,
    /// Number of participants.
    size: usize,
    without: Option<Rule>,

    // On disk in a real system.
    pub term: u32,
    /// Candidate that got the vote in this term.
    pub vote: Option<Id>,
    pub log: Vec<LogEntry>,

    // In memory in a real system.
    pub role: Role,
    pub leader: Option<Id>,
    /// Index up to which entries are committed.
    pub committed: u32,
    /// Participants that voted for this candidate.
    pub(crate) votes: BTreeSet<Id>,
    /// For a leader: index after which each participant gets entries.
    sent: Vec<u32>,
    /// For a leader: index up to which the log of each participant is known to agree.
    matched: Vec<u32>,
}

impl RaftMachine {
    /// Creates a participant. Without a rule, it has the bug that the rule prevents.
    pub fn new(id: Id, size: usize, without: Option<Rule>) -> Self {
        Self {
            id,
            size,
            without,
            term: 0,
            vote: None,
            log: Vec::new(),
            role: Role::Follower,
            leader: None,
            committed: 0,
            votes: BTreeSet::new(),
            sent: Vec::new(),
            matched: Vec::new(),
        }
    }

    /// Returns true for a leader without an entry of its own term. Until it has one, it cannot commit older entries.
    pub fn needs_no_op(&self) -> bool {
        self.role == Role::Leader && self.term_at(self.last_index()) != self.term
    }

    fn is_without(&self, rule: Rule) -> bool {
        self.without == Some(rule)
    }

    fn majority(&self) -> usize {
        if self.is_without(Rule::Majority) {
            self.size.div_ceil(2)
        } else {
            self.size / 2 + 1
        }
    }

    fn last_index(&self) -> u32 {
        self.log.len() as u32
    }

    /// Returns the term of an entry, and 0 before the first one.
    fn term_at(&self, index: u32) -> u32 {
        match index {
            0 => 0,
            _ => self.log[index as usize - 1].term,
        }
    }

    fn peers(&self) -> impl Iterator<Item = Id> {
        let own = self.id;
        (0..self.size).filter(move |id| *id != own)
    }

    /// Enters a later term as a follower.
    fn enter_term(&mut self, term: u32, outbox: &mut Outbox<Message>) {
        if term <= self.term {
            return;
        }
        if self.role == Role::Leader {
            outbox.set_timer(ELECTION);
        }
        self.term = term;
        self.vote = None;
        self.follow(None);
    }

    fn follow(&mut self, leader: Option<Id>) {
        self.role = Role::Follower;
        self.leader = leader;
        self.votes.clear();
        self.sent.clear();
        self.matched.clear();
    }

    fn start_election(&mut self, outbox: &mut Outbox<Message>) {
        self.term += 1;
        self.follow(None);
        self.role = Role::Candidate;
        self.vote = Some(self.id);
        self.votes.insert(self.id);
        outbox.set_timer(ELECTION);
        for peer in self.peers() {
            let request = Message::RequestVote {
                term: self.term,
                last_index: self.last_index(),
                last_term: self.term_at(self.last_index()),
            };
            outbox.send(peer, request);
        }
        self.count_votes(outbox);
    }

    /// Becomes leader if a majority has voted for this candidate.
    fn count_votes(&mut self, outbox: &mut Outbox<Message>) {
        if self.votes.len() < self.majority() {
            return;
        }
        self.role = Role::Leader;
        self.leader = Some(self.id);
        self.sent = vec![self.last_index(); self.size];
        self.matched = vec![0; self.size];
        self.matched[self.id] = self.last_index();
        self.send_all_entries(outbox);
    }

    /// Votes for a candidate whose term was already entered.
    fn consider_vote(&mut self, candidate: Id, last: (u32, u32), outbox: &mut Outbox<Message>) {
        let own_last = (self.term_at(self.last_index()), self.last_index());
        let is_free = self.vote.is_none_or(|vote| vote == candidate) || self.is_without(Rule::OneVote);
        let is_up_to_date = last >= own_last || self.is_without(Rule::UpToDateLog);
        if is_free && is_up_to_date {
            self.vote = Some(candidate);
            outbox.set_timer(ELECTION);
            outbox.send(candidate, Message::Vote { term: self.term });
        }
    }

    fn send_all_entries(&self, outbox: &mut Outbox<Message>) {
        outbox.set_timer(HEARTBEAT);
        for peer in self.peers() {
            self.send_entries(peer, outbox);
        }
    }

    fn send_entries(&self, peer: Id, outbox: &mut Outbox<Message>) {
        let previous_index = self.sent[peer];
        let request = Message::AppendEntries {
            term: self.term,
            previous_index,
            previous_term: self.term_at(previous_index),
            entries: self.log[previous_index as usize..].to_vec(),
            committed: self.committed,
        };
        outbox.send(peer, request);
    }

    /// Stores entries of the leader. Replaces own ones that differ.
    fn append(&mut self, previous: (u32, u32), entries: &[LogEntry], committed: u32) -> Message {
        let (previous_index, previous_term) = previous;
        let term = self.term;
        let has_previous = previous_index <= self.last_index()
            && (self.term_at(previous_index) == previous_term || self.is_without(Rule::PreviousEntry));
        if !has_previous {
            let index = self.last_index().min(previous_index.saturating_sub(1));
            return Message::Mismatch { term, index };
        }
        let mut index = previous_index;
        for entry in entries {
            index += 1;
            if index <= self.last_index() && self.term_at(index) == entry.term {
                continue;
            }
            self.log.truncate(index as usize - 1);
            self.log.push(entry.clone());
        }
        self.committed = self.committed.max(committed.min(index));
        Message::Appended { term, index }
    }

    /// Commits the entries that a majority has stored.
    fn commit(&mut self) {
        for index in (self.committed + 1..=self.last_index()).rev() {
            let copies = self.matched.iter().filter(|matched| **matched >= index);
            let is_own = self.term_at(index) == self.term || self.is_without(Rule::OwnTerm);
            if is_own && copies.count() >= self.majority() {
                self.committed = index;
                return;
            }
        }
    }
}

impl Machine for RaftMachine {
    type Message = Message;
    /// A value for the log.
    type Command = String;

    fn receive(&mut self, from: Id, message: &Message, outbox: &mut Outbox<Message>) {
        let (Message::RequestVote { term, .. }
        | Message::Vote { term }
        | Message::AppendEntries { term, .. }
        | Message::Appended { term, .. }
        | Message::Mismatch { term, .. }
        | Message::Outdated { term }) = message;
        self.enter_term(*term, outbox);
        let is_current = *term == self.term;
        match message {
            Message::AppendEntries { .. } if !is_current => {
                outbox.send(from, Message::Outdated { term: self.term });
            }
            Message::RequestVote {
                last_index,
                last_term,
                ..
            } if is_current => self.consider_vote(from, (*last_term, *last_index), outbox),
            Message::AppendEntries {
                previous_index,
                previous_term,
                entries,
                committed,
                ..
            } => {
                self.follow(Some(from));
                outbox.set_timer(ELECTION);
                let answer = self.append((*previous_index, *previous_term), entries, *committed);
                outbox.send(from, answer);
            }
            Message::Vote { .. } if is_current && self.role == Role::Candidate => {
                self.votes.insert(from);
                self.count_votes(outbox);
            }
            Message::Appended { index, .. } if is_current && self.role == Role::Leader => {
                self.sent[from] = self.sent[from].max(*index);
                self.matched[from] = self.matched[from].max(*index);
                self.commit();
            }
            // An old answer must not undo later progress.
            Message::Mismatch { index, .. }
                if is_current
                    && self.role == Role::Leader
                    && (self.matched[from]..self.sent[from]).contains(index) =>
            {
                self.sent[from] = *index;
                self.send_entries(from, outbox);
            }
            // Candidates of an earlier term, and answers that came too late.
            _ => {}
        }
    }

    fn time_out(&mut self, outbox: &mut Outbox<Message>) {
        match self.role {
            Role::Leader => self.send_all_entries(outbox),
            Role::Follower | Role::Candidate => self.start_election(outbox),
        }
    }

    fn command(&mut self, value: &String, outbox: &mut Outbox<Message>) {
        if self.role != Role::Leader {
            return;
        }
        self.log.push(LogEntry {
            term: self.term,
            value: value.clone(),
        });
        self.matched[self.id] = self.last_index();
        self.commit();
        self.send_all_entries(outbox);
    }

    fn restart(&mut self, outbox: &mut Outbox<Message>) {
        self.follow(None);
        self.committed = 0;
        if self.is_without(Rule::StoredVote) {
            self.vote = None;
        }
        outbox.set_timer(ELECTION);
    }
}
