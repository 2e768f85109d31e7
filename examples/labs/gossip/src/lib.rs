//! A participant of a group without a leader: it spreads rumours, and detects which of the others have failed.
//!
//! `machine` is the protocol. This file connects it to calls: each message is a call of a function. The README explains
//! the lab.

mod describe;
pub mod exercises;
mod heartbeats;
mod machine;
mod promises;
pub mod simulation;

use lab::{Delay, Fault, Gossip, Host, Id, Participant, ParticipantStatus, Peers, check_count, find_rule};
use sdk::{CallError, Consumer, Names, Outcome as _};

pub use heartbeats::Heartbeats;
pub use machine::{GossipMachine, Heard, Message, ROUND_MS, Rule, Rumour, Spread, TELLING_ROUNDS};

sdk::handler! { path: "../wit", world: "gossip-participant", contract: lab, handler: GossipHandler(&World, &World) }

const PARTICIPANTS: std::ops::RangeInclusive<usize> = 2..=100;
const PEERS: std::ops::RangeInclusive<usize> = 1..=10;
const LOSS_MAX: u32 = 90;
/// Silent rounds after which a participant counts as failed. In a group of this size, a new heartbeat of a running one
/// is almost never so late.
const SILENCE_MAX: u32 = 10;
/// Time until the first round. It is random, so that the participants do not all send at the same moment.
const FIRST_ROUND: Delay = Delay {
    min_ms: 1_000,
    max_ms: 1_000 + ROUND_MS,
};
/// Sizes of the simulated groups.
const SIMULATED: [usize; 3] = [50, 500, 5_000];

/// The handler, with its capabilities and the calls to its peers.
pub struct GossipHandler<'w, H, P>(pub &'w H, pub &'w P);

impl<'w, H: Host, P> GossipHandler<'w, H, P> {
    fn participant(&self) -> Participant<'w, H, GossipMachine> {
        Participant::new(self.0)
    }

    /// Checks the rules of a new rumour.
    fn spread_rules(&self, peers: u32, loss: u32) -> Result<Spread, Fault> {
        check_count(peers as usize, "peers in each round", PEERS)?;
        if loss > LOSS_MAX {
            let reason = format!("a loss of {loss} %; choose 0 to {LOSS_MAX}");
            return Err(Fault::Invalid(reason));
        }
        Ok(Spread {
            peers,
            loss,
            started_ms: self.0.now_ms(),
        })
    }
}

impl<H: Host, P: Gossip + Names> Gossip for GossipHandler<'_, H, P> {
    fn start(&self, participants: Vec<String>) -> Result<(), Fault> {
        let size = participants.len();
        check_count(size, "participants", PARTICIPANTS)?;
        let seed = self.participant().random();
        let create = |id: Id| GossipMachine::new(id, size, seed, None).with_heartbeats(SILENCE_MAX);
        self.participant().start(participants, FIRST_ROUND, create)
    }

    fn stop(&self) -> Result<(), Fault> {
        self.participant().stop()
    }

    fn status(&self) -> Result<ParticipantStatus, Fault> {
        self.participant().status()
    }

    fn spread(&self, peers: u32, loss: u32) -> Result<u32, Fault> {
        let rules = self.spread_rules(peers, loss)?;
        let (machine, _) = self.participant().command(&rules, self)?;
        let newest = machine.rumours.last_key_value();
        Ok(newest.map_or(0, |(rumour, _)| rumour.number))
    }

    fn simulate(&self, peers: u32, loss: u32) -> Result<Vec<String>, Fault> {
        let rules = self.spread_rules(peers, loss)?;
        let line = |size| match simulation::rounds_for_all(size, rules) {
            Some(rounds) => format!("{size} participants: everybody knows it after {rounds:.1} rounds"),
            None => format!("{size} participants: somebody never hears of it"),
        };
        Ok(SIMULATED.map(line).into())
    }

    fn violate(&self, rule: String) -> Result<Vec<String>, Fault> {
        let rule = find_rule(&rule, &Rule::ALL, Rule::name)?;
        let search = exercises::search(rule);
        let ids = 1..=search.start.participants.len();
        let names: Vec<String> = ids.map(|id| format!("gossip-{id}")).collect();
        Ok(search.explain_violation(&names))
    }

    fn tell(&self, sender: String, number: u32, peers: u32, loss: u32, started_ms: u64) -> Result<(), Fault> {
        let spread = Spread {
            peers,
            loss,
            started_ms,
        };
        let tell = Message::Tell {
            rumour: Rumour { number, spread },
            age_ms: self.0.now_ms().saturating_sub(started_ms),
        };
        self.participant().serve(&sender, &tell).map(drop)
    }

    fn heartbeat(&self, sender: String, counters: Vec<u32>) -> Result<(), Fault> {
        let heartbeats = Message::Heartbeats(counters);
        self.participant().serve(&sender, &heartbeats).map(drop)
    }
}

impl<H: Host, P: Gossip + Names> Peers<Message> for GossipHandler<'_, H, P> {
    fn send(&self, to: &str, message: &Message) -> Result<Option<Message>, CallError> {
        let own = self.0.own_name();
        let peer = self.1.to(to);
        match message {
            Message::Tell { rumour, .. } => {
                let Spread {
                    peers,
                    loss,
                    started_ms,
                } = rumour.spread;
                let told = peer.tell(own, rumour.number, peers, loss, started_ms);
                told.required(to)?;
            }
            Message::Heartbeats(counters) => peer.heartbeat(own, counters.clone()).required(to)?,
            // Only exercises have this message.
            Message::Known(_) => {}
        }
        Ok(None)
    }
}

impl<H: Host, P: Gossip + Names> Consumer for GossipHandler<'_, H, P> {
    fn on_message(&self, message: sdk::Message) -> Result<(), String> {
        self.participant().time_out(&message, self)
    }
}

#[cfg(test)]
mod tests;
