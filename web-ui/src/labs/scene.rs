//! `Scene`: what the picture of a lab shows at one moment: the place and look of each participant, and a headline.

pub mod board;

use std::collections::BTreeMap;
use std::sync::Arc;

use super::film::State;
use super::outages::{CUT, Outages, STOPPED};

/// Condition of a participant that has lost most of its links.
pub const CUT_OFF: &str = "cut off";

/// The part that a participant plays.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    Coordinator,
    Service,
    Proposer,
    Acceptor,
    Raft,
    Gossip,
}

impl Part {
    /// Returns the part of those who export an interface.
    pub fn of(interface: &str) -> Self {
        match interface.trim_start_matches("cleave:labs/") {
            "coordinator" => Self::Coordinator,
            "resource-manager" => Self::Service,
            "proposer" => Self::Proposer,
            "acceptor" => Self::Acceptor,
            "raft" => Self::Raft,
            _ => Self::Gossip,
        }
    }

    /// Returns true if those of this part exchange messages with those of another.
    pub fn talks_to(self, other: Self) -> bool {
        self != other || matches!(self, Self::Raft | Self::Gossip)
    }
}

/// A participant with its place, in percent of the picture's width and height.
#[derive(Debug, Clone, PartialEq)]
pub struct Figure {
    pub name: String,
    pub part: Part,
    pub place: (f64, f64),
}

/// Places participants: equals on a ring or in rows, those who ask on the left, and those who answer on the right.
pub fn arrange(participants: &[(String, Part)]) -> Vec<Figure> {
    let figure = |(position, (name, part)): (usize, &(String, Part))| {
        let count = |among: &[(String, Part)]| among.iter().filter(|other| other.1 == *part).count() as f64;
        let index = count(&participants[..position]);
        let count = count(participants);
        let spread = |index: f64, count: f64| (index + 0.5) / count * 100.0;
        let place = match part {
            Part::Coordinator | Part::Proposer => (15.0, spread(index, count) * 0.96 - 2.0),
            Part::Service | Part::Acceptor => (85.0, spread(index, count) * 0.96 - 2.0),
            Part::Raft => {
                let (sine, cosine) = (index / count * std::f64::consts::TAU).sin_cos();
                (50.0 + 40.0 * sine, 50.0 - 40.0 * cosine)
            }
            Part::Gossip => {
                let columns = (count * 2.0).sqrt().ceil();
                let row = (index / columns).floor();
                // Every other row is shifted, so that fewer messages cross other participants.
                let x = spread(index % columns + row % 2.0 * 0.5, columns + 0.5);
                (x, spread(row, (count / columns).ceil()))
            }
        };
        Figure {
            name: name.clone(),
            part: *part,
            place,
        }
    };
    participants.iter().enumerate().map(figure).collect()
}

/// Returns the part of a way, as shares of it, on which the label of a message covers no participant. Places are in
/// percent of a picture with this size in pixels. The sizes of labels and participants are those of `labs.css`.
pub fn clear_part(
    figures: &[Figure],
    way: impl Fn(f64) -> (f64, f64),
    (width, height): (f64, f64),
) -> Option<(f64, f64)> {
    let is_clear = |share: &f64| {
        let (x, y) = way(*share);
        figures.iter().all(|Figure { place, .. }| {
            let beside = (x - place.0).abs() * width / 100.0;
            let below = (y - place.1) * height / 100.0;
            beside > (width * 0.275).min(115.0) || !(-54.0..74.0).contains(&below)
        })
    };
    let shares = (8..=42).map(|step| f64::from(step) / 50.0);
    let mut clear = shares.skip_while(|share| !is_clear(share)).take_while(is_clear);
    let first = clear.next()?;
    Some((first, clear.last().unwrap_or(first)))
}

/// How a participant is drawn.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Look {
    /// `circle`, `square`, `diamond`, `hexagon`, `crown` or `lock`.
    pub shape: &'static str,
    /// Colour: `idle`, `calm`, `busy`, `lead` or `done`.
    pub tone: &'static str,
    /// Number inside the shape.
    pub mark: String,
    /// Its state in a few words.
    pub caption: String,
    /// Such as `stopped` or `cut off`.
    pub condition: Option<&'static str>,
    /// True if it is waiting for its timer.
    pub has_timer: bool,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Scene {
    pub figures: Arc<[Figure]>,
    /// State of each figure.
    pub states: Vec<Arc<State>>,
    pub outages: Arc<Outages>,
}

impl Scene {
    /// Returns the figures of a part with their states.
    fn playing(&self, part: Part) -> impl Iterator<Item = (&Figure, &State)> {
        let all = self.figures.iter().zip(self.states.iter().map(Arc::as_ref));
        all.filter(move |(figure, _)| figure.part == part)
    }

    /// Returns what is wrong with a participant.
    pub fn condition(&self, figure: &Figure) -> Option<&'static str> {
        let peers = self
            .figures
            .iter()
            .filter(|peer| peer.name != figure.name && peer.part.talks_to(figure.part));
        let is_cut = |peer: &&Figure| self.outages.link(&figure.name, &peer.name) == Some(CUT);
        let is_cut_off = || peers.clone().filter(is_cut).count() * 2 > peers.clone().count();
        let own = self.outages.participant(&figure.name);
        own.or_else(|| is_cut_off().then_some(CUT_OFF))
    }

    fn newest_rumour(&self) -> u32 {
        let known = self.states.iter().map(|state| state.number("newest rumour"));
        known.max().unwrap_or_default()
    }

    /// Returns the look of each figure.
    pub fn looks(&self) -> Vec<Look> {
        let rumour = self.newest_rumour();
        let look = |(figure, state): (&Figure, &Arc<State>)| {
            let condition = self.condition(figure);
            let look = look(figure, state, rumour);
            Look {
                condition,
                has_timer: look.has_timer && condition.is_none_or(|condition| condition == CUT_OFF),
                ..look
            }
        };
        self.figures.iter().zip(&self.states).map(look).collect()
    }

    /// Returns the situation in a few sentences.
    pub fn headline(&self) -> String {
        let is_started = self.states.iter().any(|state| !state.facts.is_empty());
        let mut sentences = match self.figures.first().map(|figure| figure.part) {
            Some(_) if !is_started => vec!["Nobody is started".to_owned()],
            Some(Part::Raft) => self.leaders(),
            Some(Part::Proposer | Part::Acceptor) => vec![self.choice()],
            Some(Part::Coordinator | Part::Service) => self.locks(),
            _ => self.spreading(),
        };
        let conditions: Vec<_> = self.figures.iter().map(|figure| self.condition(figure)).collect();
        for condition in [STOPPED, "frozen", CUT_OFF] {
            let affected = self
                .figures
                .iter()
                .zip(&conditions)
                .filter(|(_, own)| **own == Some(condition));
            let names: Vec<_> = affected.map(|(figure, _)| figure.name.as_str()).collect();
            if !names.is_empty() {
                sentences.push(format!("{} {condition}", subject(&names)));
            }
        }
        sentences.join(". ") + "."
    }

    fn leaders(&self) -> Vec<String> {
        let is_up = |figure: &Figure| self.outages.participant(&figure.name) != Some(STOPPED);
        let mut leaders: Vec<_> = self
            .playing(Part::Raft)
            .filter(|(figure, state)| state.word == "leader" && is_up(figure))
            .map(|(figure, state)| (state.number("term"), &figure.name))
            .collect();
        leaders.sort();
        let Some((term, name)) = leaders.pop() else {
            return vec!["There is no leader".to_owned()];
        };
        let former = leaders
            .iter()
            .map(|(term, name)| format!("{name} still acts as leader of term {term}"));
        [format!("{name} leads term {term}")]
            .into_iter()
            .chain(former)
            .collect()
    }

    /// Returns the proposal that a quorum of the acceptors has accepted: `tea (1)`.
    fn quorum(&self) -> Option<&str> {
        let acceptors = self.playing(Part::Acceptor);
        let accepted: Vec<_> = acceptors.map(|(_, state)| state.fact("accepted")).collect();
        let copies = |one: &str| accepted.iter().filter(|other| **other == Some(one)).count();
        accepted
            .iter()
            .flatten()
            .copied()
            .find(|one| copies(one) * 2 > accepted.len())
    }

    fn choice(&self) -> String {
        let learned = self
            .playing(Part::Proposer)
            .find_map(|(_, state)| state.fact("chosen"));
        match (self.quorum().map(split_number), learned) {
            (Some((value, number)), _) => {
                format!("“{value}” is chosen: a quorum has accepted number {number}")
            }
            (None, Some(value)) => format!("“{value}” is chosen"),
            (None, None) => "No proposal is accepted by a quorum".to_owned(),
        }
    }

    fn locks(&self) -> Vec<String> {
        let mut orders: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (figure, state) in self.playing(Part::Service) {
            if let Some(order) = state.fact("waits for") {
                orders.entry(order).or_default().push(figure.name.as_str());
            }
        }
        if orders.is_empty() {
            return vec!["No service is locked".to_owned()];
        }
        let locks = orders.iter();
        locks
            .map(|(order, names)| format!("{} locked for {order}", subject(names)))
            .collect()
    }

    fn spreading(&self) -> Vec<String> {
        let rumour = self.newest_rumour();
        let all = self.states.len();
        let count = |is_counted: &dyn Fn(&State) -> bool| {
            self.states.iter().filter(|state| is_counted(state)).count()
        };
        let knowing = count(&|state| state.number("newest rumour") == rumour);
        let mut sentences = vec![match rumour {
            0 => "There is no rumour".to_owned(),
            _ => format!("{knowing} of {all} know rumour {rumour}"),
        }];
        match count(&|state| state.number("failed others") > 0) {
            0 => {}
            suspicious => sentences.push(format!("{suspicious} of {all} regard somebody as failed")),
        }
        sentences
    }
}

/// Begins a sentence about some participants: `raft-1 is`.
fn subject(names: &[&str]) -> String {
    match names {
        [one] => format!("{one} is"),
        [one, other] => format!("{one} and {other} are"),
        many => format!("{} participants are", many.len()),
    }
}

/// Splits `tea (1)` into the value and the number.
fn split_number(text: &str) -> (&str, &str) {
    let parts = text.strip_suffix(')').and_then(|rest| rest.rsplit_once(" ("));
    parts.unwrap_or((text, ""))
}

/// Returns the look of a participant that works. `rumour` is the newest one that anybody knows.
fn look(figure: &Figure, state: &State, rumour: u32) -> Look {
    let word = state.word.as_str();
    let fact = |name| state.fact(name).unwrap_or_default();
    let (shape, tone, caption) = match (figure.part, word) {
        (_, "") => ("circle", "idle", "unknown".to_owned()),
        (_, "not started") => ("circle", "idle", word.to_owned()),
        (Part::Raft, "leader") => ("crown", "lead", word.to_owned()),
        (Part::Raft, "candidate") => (
            "diamond",
            "busy",
            format!("candidate {}", fact("votes").replace(" of ", "/")),
        ),
        (Part::Raft, _) => ("circle", "calm", word.to_owned()),
        (Part::Proposer, "done") => ("hexagon", "done", format!("chosen: {}", fact("chosen"))),
        (Part::Proposer, "preparing") => ("diamond", "busy", format!("{} promises", fact("promises"))),
        (Part::Proposer, "proposing") => ("crown", "lead", format!("{} accepted", fact("accepted by"))),
        (Part::Proposer, "pausing") => ("crown", "lead", "has a quorum, pauses".to_owned()),
        (Part::Proposer, _) => ("hexagon", "calm", word.to_owned()),
        (Part::Acceptor, "accepted") => ("square", "done", format!("accepted {}", fact("accepted"))),
        (Part::Acceptor, "promised") => ("square", "busy", format!("promised {}", fact("promised"))),
        (Part::Coordinator, "busy") => ("hexagon", "busy", "coordinates".to_owned()),
        (Part::Coordinator, _) => ("hexagon", "calm", "coordinator".to_owned()),
        (Part::Service, "prepared") => ("lock", "lead", "locked".to_owned()),
        (Part::Service, _) => ("square", "calm", format!("{} free", fact("free items"))),
        (Part::Acceptor, _) => ("square", "calm", word.to_owned()),
        (Part::Gossip, _) if rumour == 0 || state.number("newest rumour") < rumour => {
            ("circle", "calm", "has not heard it".to_owned())
        }
        (Part::Gossip, "telling") => ("diamond", "lead", "tells it".to_owned()),
        (Part::Gossip, _) => ("square", "done", "knows it".to_owned()),
    };
    let mark = match figure.part {
        Part::Raft => fact("term"),
        Part::Proposer => fact("number"),
        Part::Acceptor => fact("promised"),
        Part::Gossip => figure.name.rsplit('-').next().unwrap_or_default(),
        Part::Coordinator | Part::Service => "",
    };
    Look {
        shape,
        tone,
        mark: mark.to_owned(),
        caption,
        condition: None,
        has_timer: matches!(word, "follower" | "candidate" | "pausing"),
    }
}
