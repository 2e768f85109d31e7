//! What the picture of the lab shows of a participant.

use lab::{Fact, Pictured, fact};

use crate::machine::{Message, RaftMachine, Role};

/// Number of entries at the end of the log that are drawn.
const ENTRIES_MAX: usize = 8;
/// Length from which a value is shortened, in bytes.
const VALUE_BYTES_MAX: usize = 24;

impl Pictured for RaftMachine {
    const LAB: &str = "raft";

    fn label(message: &Message) -> String {
        match message {
            Message::RequestVote { term, .. } => format!("RequestVote(term {term})"),
            Message::Vote { term } => format!("Vote(yes, term {term})"),
            Message::AppendEntries { term, entries, .. } => match entries.as_slice() {
                [] => format!("AppendEntries(heartbeat, term {term})"),
                [entry] => format!("AppendEntries({}, term {term})", short(&entry.value)),
                _ => format!("AppendEntries({} entries, term {term})", entries.len()),
            },
            Message::Appended { index, .. } => format!("Success(index {index})"),
            Message::Mismatch { index, .. } => format!("Mismatch(after index {index})"),
            Message::Outdated { term } => format!("Outdated(now term {term})"),
        }
    }

    fn refusal(request: &Message) -> Option<String> {
        matches!(request, Message::RequestVote { .. }).then(|| "Vote(no)".to_owned())
    }

    fn sketch(&self, names: &[String]) -> Vec<Fact> {
        let mut facts = vec![fact("term", self.term), fact("committed entries", self.committed)];
        facts.extend(self.vote.map(|id| fact("vote", &names[id])));
        if self.role == Role::Candidate {
            facts.push(fact("votes", format!("{} of {}", self.votes.len(), names.len())));
        }
        let entries = self.log.iter().zip(1..);
        let latest = entries.skip(self.log.len().saturating_sub(ENTRIES_MAX));
        facts.extend(latest.map(|(entry, index): (_, u32)| {
            let value = format!("{} ({})", short(&entry.value), entry.term);
            fact(&format!("entry {index}"), value)
        }));
        facts
    }
}

fn short(value: &str) -> String {
    let fitting = value.char_indices().find(|(at, _)| *at >= VALUE_BYTES_MAX);
    fitting.map_or_else(|| value.to_owned(), |(end, _)| format!("{}…", &value[..end]))
}
