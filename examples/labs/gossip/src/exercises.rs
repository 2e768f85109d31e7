//! Exercises: what happens without a rule?

use lab::{Action, Cluster, Search};

use crate::machine::{GossipMachine, Rule, Spread};

/// Number of random runs of an exercise, and of the actions in each of them.
const RUNS: u64 = 20_000;
const STEPS: usize = 60;
/// Number of participants. Each one sends its messages to both others, so chance only decides which of them arrive.
const SIZE: usize = 3;
/// Silent rounds after which a participant counts as failed.
const SILENCE_MAX: u32 = 1;

/// A rumour that reaches everybody at once, if no message gets lost.
pub const RUMOUR: Spread = Spread {
    peers: SIZE as u32 - 1,
    loss: 0,
    started_ms: 0,
};

/// Returns the search for a broken promise without a rule.
pub fn search(rule: Rule) -> Search<GossipMachine> {
    let is_about_rumours = rule == Rule::KeepTelling;
    Search {
        start: if is_about_rumours { rumours(Some(rule)) } else { heartbeats(Some(rule)) },
        commands: Vec::new(),
        runs: RUNS,
        steps: STEPS,
    }
}

/// Returns a system in which the first participant has just started a rumour.
pub fn rumours(without: Option<Rule>) -> Cluster<GossipMachine> {
    let mut cluster = Cluster::new(participants(without).collect());
    cluster.apply(&Action::Command(0, RUMOUR));
    cluster
}

/// Returns a system in which the participants only observe each other.
pub fn heartbeats(without: Option<Rule>) -> Cluster<GossipMachine> {
    let participants = participants(without);
    Cluster::new(
        participants
            .map(|participant| participant.with_heartbeats(SILENCE_MAX))
            .collect(),
    )
}

fn participants(without: Option<Rule>) -> impl Iterator<Item = GossipMachine> {
    (0..SIZE).map(move |id| GossipMachine::new(id, SIZE, 0, without))
}
