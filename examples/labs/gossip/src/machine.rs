//! `GossipMachine`: one participant of a group without a leader, without input and output.
//!
//! In each round it tells its rumours to random peers, and sends them what it knows about the heartbeats of all. Nobody
//! confirms anything, and nobody has a list of who knows what.

use std::collections::{BTreeMap, BTreeSet};

use lab::{Delay, Id, Machine, Outbox, SplitMix64};
use serde::{Deserialize, Serialize};

use crate::heartbeats::Heartbeats;

/// Length of a round. It is long enough to watch.
pub const ROUND_MS: u32 = 2_000;
const ROUND: Delay = Delay {
    min_ms: ROUND_MS,
    max_ms: ROUND_MS,
};
/// Number of rounds in which a participant tells a rumour. If one of its messages arrives in each round, the
/// probability that somebody never hears of it is below one in a hundred million, however large the group is.
pub const TELLING_ROUNDS: u32 = 20;
/// Number of peers that get the heartbeats in each round.
const HEARTBEAT_PEERS: u32 = 2;
/// Number of rumours that a participant remembers.
const RUMOURS_MAX: usize = 6;

/// Rules that an exercise can remove.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Rule {
    /// A participant continues to tell a rumour after it has met somebody who knows it.
    KeepTelling,
    /// The last heartbeat of a failed participant is remembered.
    Remembering,
    /// The own counter is on disk, so that it continues after a crash.
    StoredCounter,
}

impl Rule {
    pub const ALL: [Self; 3] = [Self::KeepTelling, Self::Remembering, Self::StoredCounter];

    /// Returns the name for users.
    pub fn name(self) -> &'static str {
        match self {
            Self::KeepTelling => "keep-telling",
            Self::Remembering => "remembering",
            Self::StoredCounter => "stored-counter",
        }
    }
}

/// A rumour. Its content is only the way in which it spreads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Rumour {
    /// One more than the highest number that its first participant knew.
    pub number: u32,
    pub spread: Spread,
}

/// Request to start a rumour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Spread {
    /// Number of peers to whom a participant tells it in each round.
    pub peers: u32,
    /// Share of these messages that get lost, in percent.
    pub loss: u32,
    /// Start in ms since the Unix epoch. The protocol does not use it.
    pub started_ms: u64,
}

/// What a participant remembers about a rumour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Heard {
    /// Age of the rumour when it arrived.
    pub after_ms: u64,
    /// Number of rounds in which the participant will still tell it.
    pub rounds_left: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Message {
    /// `age_ms` is measured by the handler that receives the message.
    Tell { rumour: Rumour, age_ms: u64 },
    /// The highest known counter of each participant.
    Heartbeats(Vec<u32>),
    /// The receiver of a rumour knew it already. Only participants without [`Rule::KeepTelling`] send this.
    Known(Rumour),
}

/// A participant.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct GossipMachine {
    id: Id,
    /// Number of participants.
    size: usize,
    without: Option<Rule>,
    /// Chooses the peers.
    random: SplitMix64,
    pub rumours: BTreeMap<Rumour, Heard>,
    /// `None` without failure detection.
    pub heartbeats: Option<Heartbeats>,
}

impl GossipMachine {
    /// Creates one of `size` participants. Without a rule, it has the bug that the rule prevents.
    pub fn new(id: Id, size: usize, seed: u64, without: Option<Rule>) -> Self {
        Self {
            id,
            size,
            without,
            random: SplitMix64::new(seed),
            rumours: BTreeMap::new(),
            heartbeats: None,
        }
    }

    /// Adds failure detection: a participant counts as failed after this number of silent rounds.
    pub fn with_heartbeats(self, silence_max: u32) -> Self {
        Self {
            heartbeats: Some(Heartbeats::new(self.id, self.size, silence_max)),
            ..self
        }
    }

    /// Returns the position in the list of participants.
    pub fn id(&self) -> Id {
        self.id
    }

    /// Chooses different peers at random. If everybody is needed, there is no choice, and the generator stays as it is.
    fn choose_peers(&mut self, count: u32) -> BTreeSet<Id> {
        let own = self.id;
        let others = self.size - 1;
        if count as usize >= others {
            return (0..self.size).filter(|id| *id != own).collect();
        }
        let mut peers = BTreeSet::new();
        while peers.len() < count as usize {
            let id = self.random.below(others as u64) as usize;
            peers.insert(if id < own { id } else { id + 1 });
        }
        peers
    }

    /// Adds a rumour. Returns false if it was known.
    fn hear(&mut self, rumour: Rumour, age_ms: u64) -> bool {
        if self.rumours.contains_key(&rumour) {
            return false;
        }
        let heard = Heard {
            after_ms: age_ms,
            rounds_left: TELLING_ROUNDS,
        };
        self.rumours.insert(rumour, heard);
        if self.rumours.len() > RUMOURS_MAX {
            self.rumours.pop_first();
        }
        true
    }

    fn tell_rumours(&mut self, outbox: &mut Outbox<Message>) {
        let mut told = Vec::new();
        for (rumour, heard) in &mut self.rumours {
            if heard.rounds_left > 0 {
                heard.rounds_left -= 1;
                told.push(*rumour);
            }
        }
        for rumour in told {
            let Spread { peers, loss, .. } = rumour.spread;
            for peer in self.choose_peers(peers) {
                let is_lost = loss > 0 && self.random.below(100) < u64::from(loss);
                if !is_lost {
                    outbox.send(peer, Message::Tell { rumour, age_ms: 0 });
                }
            }
        }
    }

    fn send_heartbeats(&mut self, outbox: &mut Outbox<Message>) {
        let forgets_failed = self.without == Some(Rule::Remembering);
        let Some(heartbeats) = &mut self.heartbeats else {
            return;
        };
        heartbeats.begin_round(forgets_failed);
        let counters = heartbeats.counters();
        for peer in self.choose_peers(HEARTBEAT_PEERS) {
            outbox.send(peer, Message::Heartbeats(counters.clone()));
        }
    }
}

impl Machine for GossipMachine {
    type Message = Message;
    type Command = Spread;

    fn receive(&mut self, from: Id, message: &Message, outbox: &mut Outbox<Message>) {
        match message {
            Message::Tell { rumour, age_ms } => {
                let is_new = self.hear(*rumour, *age_ms);
                if !is_new && self.without == Some(Rule::KeepTelling) {
                    outbox.send(from, Message::Known(*rumour));
                }
            }
            Message::Heartbeats(counters) => {
                if let Some(heartbeats) = &mut self.heartbeats {
                    heartbeats.merge(counters);
                }
            }
            Message::Known(rumour) => {
                if let Some(heard) = self.rumours.get_mut(rumour) {
                    heard.rounds_left = 0;
                }
            }
        }
    }

    /// Begins a round.
    fn time_out(&mut self, outbox: &mut Outbox<Message>) {
        self.send_heartbeats(outbox);
        self.tell_rumours(outbox);
        outbox.set_timer(ROUND);
    }

    /// Starts a rumour, which is told from the next round on.
    fn command(&mut self, spread: &Spread, _outbox: &mut Outbox<Message>) {
        let last = self.rumours.last_key_value();
        let rumour = Rumour {
            number: last.map_or(0, |(rumour, _)| rumour.number).saturating_add(1),
            spread: *spread,
        };
        self.hear(rumour, 0);
    }

    fn restart(&mut self, outbox: &mut Outbox<Message>) {
        if self.without == Some(Rule::StoredCounter)
            && let Some(heartbeats) = &mut self.heartbeats
        {
            heartbeats.forget_own();
        }
        outbox.set_timer(ROUND);
    }
}
