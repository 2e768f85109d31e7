//! `Step`: a line of the journal, as `examples/labs/lab/src/journal.rs` writes it.

/// What the picture shows of a participant.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct State {
    /// Such as `leader`. Empty if it is not known.
    pub word: String,
    /// Names and values.
    pub facts: Vec<(String, String)>,
    /// The entries that it has dropped from its log last.
    pub dropped: Option<String>,
}

impl State {
    /// Returns the value of a fact, unless it is missing or a dash.
    pub fn fact(&self, name: &str) -> Option<&str> {
        let (_, value) = self.facts.iter().find(|(known, _)| known == name)?;
        (value != "–").then_some(value)
    }

    /// Returns the value of a fact as a number, or 0.
    pub fn number(&self, name: &str) -> u32 {
        self.fact(name)
            .and_then(|value| value.parse().ok())
            .unwrap_or_default()
    }
}

/// A message that has arrived from a peer, or a call of a peer that has failed.
pub struct Arrival<'a> {
    pub peer: &'a str,
    pub name: &'a str,
    pub values: &'a str,
    pub is_lost: bool,
}

#[derive(Default)]
pub struct Step<'a> {
    pub arrival: Option<Arrival<'a>>,
    word: Option<&'a str>,
    facts: Vec<(&'a str, &'a str)>,
    changes: Vec<&'a str>,
    /// Time until the timer ends, if the step has set it.
    pub timer_ms: Option<f64>,
    /// Receivers and names of the messages that it sends.
    pub sent: Vec<(&'a str, &'a str)>,
}

impl<'a> Step<'a> {
    /// Parses a line, whose first part names the lab. Fields that are not understood are left out.
    pub fn parse(line: &'a str) -> Self {
        let mut step = Self::default();
        let mut peer = None;
        for (name, value) in line
            .split(" | ")
            .skip(1)
            .filter_map(|field| field.split_once(": "))
        {
            match name {
                "from" | "no answer from" => peer = Some((value, name != "from")),
                "message" => {
                    let parts = value.strip_suffix(')').and_then(|rest| rest.split_once('('));
                    let (name, values) = parts.unwrap_or((value, ""));
                    step.arrival = peer.map(|(peer, is_lost)| Arrival {
                        peer,
                        name,
                        values,
                        is_lost,
                    });
                }
                "state" => step.word = Some(value),
                "timer" => step.timer_ms = value.parse::<u32>().ok().map(f64::from),
                "change" => step.changes.push(value),
                _ => match name.strip_prefix("to ") {
                    Some(to) => step.sent.push((to, value)),
                    None => step.facts.push((name, value)),
                },
            }
        }
        step
    }

    /// Returns the state after the step, if the line has one.
    pub fn state_after(&self, before: &State) -> Option<State> {
        let dropped = self
            .changes
            .iter()
            .find_map(|change| change.strip_prefix("drops "));
        let is_new = self.facts.is_empty() || self.changes.contains(&"starts");
        let earlier = before.dropped.as_deref().filter(|_| !is_new);
        let facts = self.facts.iter();
        Some(State {
            word: self.word?.to_owned(),
            facts: facts
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
                .collect(),
            dropped: dropped.or(earlier).map(str::to_owned),
        })
    }
}

/// Returns the values of the message that has caused the step of a line: `number 2`.
pub fn received_values(line: &str) -> Option<&str> {
    let arrival = Step::parse(line).arrival?;
    (!arrival.is_lost).then_some(arrival.values)
}
