//! Texts about a participant for people.

use lab::{Describe, Fact, Id, Pictured, fact};

use crate::heartbeats::Heartbeats;
use crate::machine::{GossipMachine, Heard, Message, ROUND_MS, Rumour};

impl Describe for GossipMachine {
    fn state(&self) -> &'static str {
        if self.rumours.values().any(|heard| heard.rounds_left > 0) {
            "telling"
        } else {
            "quiet"
        }
    }

    /// The page of the lab reads the numbers of the rumours.
    fn facts(&self, _names: &[String]) -> Vec<Fact> {
        let mut facts: Vec<_> = self.rumours.iter().map(rumour_fact).collect();
        if let Some(heartbeats) = &self.heartbeats {
            facts.push(fact("heartbeat", heartbeats.counter(self.id())));
            facts.push(fact("failed others", heartbeats.failed_count()));
        }
        facts
    }

    fn changes(&self, before: &Self, names: &[String]) -> Vec<String> {
        let mut changes = Vec::new();
        for (rumour, heard) in &self.rumours {
            let number = rumour.number;
            match before.rumours.get(rumour) {
                None => changes.push(format!("knows rumour {number}")),
                Some(former) if former.rounds_left > 0 && heard.rounds_left == 0 => {
                    changes.push(format!("stops telling rumour {number}"));
                }
                Some(_) => {}
            }
        }
        if let (Some(now), Some(before)) = (&self.heartbeats, &before.heartbeats) {
            changes.extend(heartbeat_changes(self.id(), now, before, names));
        }
        changes
    }

    fn describe(message: &Message) -> String {
        match message {
            Message::Tell { rumour, .. } => format!("tells rumour {}", rumour.number),
            Message::Heartbeats(counters) => {
                let counters: Vec<_> = counters.iter().map(u32::to_string).collect();
                format!("knows the heartbeats {}", counters.join(", "))
            }
            Message::Known(rumour) => format!("already knew rumour {}", rumour.number),
        }
    }
}

impl Pictured for GossipMachine {
    const LAB: &str = "gossip";

    fn label(message: &Message) -> String {
        match message {
            Message::Tell { rumour, .. } => format!("rumour({})", rumour.number),
            Message::Heartbeats(_) => "heartbeats".to_owned(),
            Message::Known(rumour) => format!("known({})", rumour.number),
        }
    }

    fn sketch(&self, _names: &[String]) -> Vec<Fact> {
        let newest = self
            .rumours
            .keys()
            .next_back()
            .map(|rumour| fact("newest rumour", rumour.number));
        let failed = self
            .heartbeats
            .as_ref()
            .map(Heartbeats::failed_count)
            .map(|count| fact("failed others", count));
        newest.into_iter().chain(failed).collect()
    }
}

/// Returns a fact such as `rumour 3: after 4.2 rounds, 2 peers, 50 % lost`.
fn rumour_fact((rumour, heard): (&Rumour, &Heard)) -> Fact {
    let rounds = heard.after_ms as f64 / f64::from(ROUND_MS);
    let peers = rumour.spread.peers;
    let loss = rumour.spread.loss;
    let noun = if peers == 1 { "peer" } else { "peers" };
    fact(
        &format!("rumour {}", rumour.number),
        format!("after {rounds:.1} rounds, {peers} {noun}, {loss} % lost"),
    )
}

fn heartbeat_changes(own: Id, now: &Heartbeats, before: &Heartbeats, names: &[String]) -> Vec<String> {
    let mut changes = Vec::new();
    let counter = now.counter(own);
    let former = before.counter(own);
    if counter < former {
        changes.push(format!("forgets its heartbeat {former}"));
    }
    for (id, name) in names.iter().enumerate() {
        match (before.has_failed(id), now.has_failed(id)) {
            (false, true) => changes.push(format!("regards {name} as failed")),
            (true, false) => changes.push(format!("regards {name} as alive again")),
            _ => {}
        }
    }
    changes
}
