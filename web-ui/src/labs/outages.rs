//! `Outages`: which participants of a lab and which links between them do not work.

use std::collections::BTreeMap;

use cleave_protocol::api::faults::HandlerFault;

use super::Participant;

/// Condition of a participant that is down.
pub const STOPPED: &str = "stopped";
/// Condition of a link that loses all calls in at least one direction.
pub const CUT: &str = "cut";

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Outages {
    participants: BTreeMap<String, &'static str>,
    /// Links by the names of their ends, in both orders.
    links: BTreeMap<String, BTreeMap<String, &'static str>>,
}

impl Outages {
    /// Reads the injected faults, and adds the participants that are silent for another reason.
    pub fn new(faults: &[HandlerFault], participants: &[Participant]) -> Self {
        let mut outages = Self::default();
        let silent = participants
            .iter()
            .filter(|participant| participant.is_silent())
            .map(|participant| (participant.name.clone(), "no response"));
        outages.participants.extend(silent);
        for HandlerFault {
            handler,
            caller,
            fault,
            ..
        } in faults
        {
            let Some(caller) = caller else {
                let condition = match (fault.down, fault.freeze) {
                    (true, _) => STOPPED,
                    (_, true) => "frozen",
                    _ => "disturbed",
                };
                outages.participants.insert(handler.to_string(), condition);
                continue;
            };
            for (one, other) in [(handler, caller), (caller, handler)] {
                let links = outages.links.entry(one.to_string()).or_default();
                let condition = links.entry(other.to_string()).or_insert("disturbed");
                if fault.drop_share >= 1.0 {
                    *condition = CUT;
                }
            }
        }
        outages
    }

    /// Returns what is wrong with a participant itself.
    pub fn participant(&self, name: &str) -> Option<&'static str> {
        self.participants.get(name).copied()
    }

    /// Returns what is wrong with a link.
    pub fn link(&self, one: &str, other: &str) -> Option<&'static str> {
        self.links.get(one)?.get(other).copied()
    }
}
