//! Labs: protocols that run as handlers, and the steps that guide through them.
//!
//! The steps are data, one file per lab. Each step checks its claim on the states that the participants report before
//! and after its actions, and states the lesson with these values. The page is `app/pages/labs`.

pub mod commit;
pub mod curve;
pub mod film;
pub mod gossip;
pub mod injection;
pub mod outages;
pub mod paxos;
pub mod raft;
pub mod scene;

use serde::Deserialize;
use serde_json::Value;

use injection::Injection;

/// All labs in their order.
pub static LABS: [&Lab; 4] = [&commit::LAB, &paxos::LAB, &raft::LAB, &gossip::LAB];

/// Duration of a fault that a later step ends, in seconds. It leaves time to read.
pub const LASTING: u32 = 300;

/// A protocol with its steps.
#[derive(Debug)]
pub struct Lab {
    /// Name in addresses.
    pub id: &'static str,
    pub title: &'static str,
    /// The question that the lab answers, in one sentence.
    pub question: &'static str,
    /// Interfaces of the participants, without versions. Every handler that exports one of them takes part. The first
    /// one has the function `violate`.
    pub interfaces: &'static [&'static str],
    pub steps: &'static [LabStep],
    /// Common simplifications, each with its correction. The last step shows them.
    pub corrections: &'static [(&'static str, &'static str)],
    /// Real systems that use the protocol. Each text continues the name.
    pub systems: &'static [(&'static str, &'static str)],
}

/// A step of a lab.
#[derive(Debug)]
pub struct LabStep {
    /// Title, which names the lesson.
    pub title: &'static str,
    /// Explanation before the actions, in paragraphs.
    pub paragraphs: &'static [&'static str],
    /// Buttons, in the order in which they are pressed.
    pub actions: &'static [Action],
    /// What the user waits for after the last action.
    pub goal: &'static str,
    /// Checks the claim of the step after its last action.
    pub check: fn(&Run<'_>) -> Verdict,
    /// Explanation that appears with the lesson.
    pub explanation: &'static str,
}

impl LabStep {
    /// Returns true if the step neither starts the participants anew, nor only simulates.
    pub fn continues_run(&self) -> bool {
        self.actions.first().is_some_and(|action| match action.effect {
            LabEffect::Call { function, .. } => !matches!(function, "start" | "simulate"),
            LabEffect::Violate { .. } => false,
            LabEffect::Inject { .. } | LabEffect::Resume | LabEffect::CompareOrders => true,
        })
    }
}

/// What the actions of a step have brought about.
#[derive(Debug, Default)]
pub struct Run<'a> {
    /// States before the first action, before the last one, and now.
    pub before: &'a [Participant],
    pub before_last: &'a [Participant],
    pub now: &'a [Participant],
    /// Time until the last call had its answer.
    pub answer_ns: u64,
    /// Lines of the last answer, if it is a list.
    pub lines: &'a [String],
    /// Costs of the orders that the last action has compared.
    pub costs: &'a [commit::OrderCost],
}

/// Result of the check of a step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// The effect can still occur.
    Waiting,
    /// The effect has occurred. The text is the lesson, with the values of this run.
    Shown(String),
    /// The effect has not occurred. The user must repeat this step, or begin some steps earlier.
    Missed { reason: String, steps_back: u8 },
}

impl Verdict {
    /// Returns the lesson if the effect has occurred, and waits otherwise.
    fn when(has_occurred: bool, lesson: String) -> Self {
        if has_occurred { Self::Shown(lesson) } else { Self::Waiting }
    }

    pub fn missed(reason: impl Into<String>, steps_back: u8) -> Self {
        let reason = reason.into();
        Self::Missed { reason, steps_back }
    }
}

/// A button of a step.
#[derive(Debug)]
pub struct Action {
    pub label: &'static str,
    /// Participants on which it acts.
    pub selected: Selection,
    pub effect: LabEffect,
}

pub const END_FAULTS: Action = Action::new("End the faults", everybody, LabEffect::Resume);

impl Action {
    const fn new(label: &'static str, selected: Selection, effect: LabEffect) -> Self {
        Self {
            label,
            selected,
            effect,
        }
    }

    const fn call(
        label: &'static str,
        function: &'static str,
        arguments: fn(&[Participant]) -> Value,
        selected: Selection,
    ) -> Self {
        Self::new(label, selected, LabEffect::Call { function, arguments })
    }

    const fn inject(label: &'static str, faults: Injection, selected: Selection, seconds: u32) -> Self {
        Self::new(label, selected, LabEffect::Inject { faults, seconds })
    }

    const fn violate(label: &'static str, rule: &'static str) -> Self {
        Self::new(label, everybody, LabEffect::Violate { rule })
    }
}

/// Selects participants by their current states.
pub type Selection = fn(&[Participant]) -> Vec<&Participant>;

/// What a button does.
#[derive(Debug)]
pub enum LabEffect {
    /// Calls a function of the selected participants. The arguments are a function of the states.
    Call {
        function: &'static str,
        arguments: fn(&[Participant]) -> Value,
    },
    /// Injects faults for some seconds.
    Inject { faults: Injection, seconds: u32 },
    /// Ends the faults that this lab has injected.
    Resume,
    /// Removes a rule of the protocol, and shows how a simulation then breaks a promise.
    Violate { rule: &'static str },
    /// Places an order in each way at the first selected coordinator, and compares what they cost.
    CompareOrders,
}

/// A participant as the page knows it.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Participant {
    /// Handler.
    pub name: String,
    /// Interface of its role, without a version.
    pub interface: String,
    /// False before the first call of `status` has ended.
    pub was_asked: bool,
    /// False while the participant does not answer. The status is then the last known one.
    pub is_answering: bool,
    pub status: ParticipantStatus,
}

/// Result of `status`, as in `examples/labs/wit/labs.wit`.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
pub struct ParticipantStatus {
    pub state: String,
    pub facts: Vec<Fact>,
    pub events: Vec<Event>,
}

#[derive(Debug, Clone, PartialEq, Deserialize)]
pub struct Fact {
    pub name: String,
    pub value: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Event {
    /// Time in ms since the Unix epoch.
    #[serde(rename = "at-ms")]
    pub at_ms: u64,
    pub text: String,
}

impl Participant {
    /// Updates the participant with the result of `status`, or with `None` if the call failed.
    pub fn update(&mut self, result: Option<&Value>) {
        let status = result
            .and_then(|result| result.get("ok"))
            .and_then(|status| ParticipantStatus::deserialize(status).ok());
        self.was_asked = true;
        self.is_answering = result.is_some();
        match status {
            Some(status) => self.status = status,
            // A participant without a state was not started.
            None if self.is_answering => self.status = ParticipantStatus::default(),
            None => {}
        }
    }

    /// Returns the value of a fact, or an empty text.
    pub fn fact(&self, name: &str) -> &str {
        let mut facts = self.status.facts.iter();
        facts
            .find(|fact| fact.name == name)
            .map_or("", |fact| &fact.value)
    }

    /// Returns the value of a fact as a number, or 0.
    pub fn number(&self, name: &str) -> u32 {
        self.fact(name).parse().unwrap_or_default()
    }

    /// Returns true if the participant did not answer the last call.
    pub fn is_silent(&self) -> bool {
        self.was_asked && !self.is_answering
    }

    /// Returns true if the participant answers and has this state.
    pub fn is(&self, state: &str) -> bool {
        self.is_answering && self.status.state == state
    }
}

impl Lab {
    /// Returns true for the lab with many participants. It has small shapes without names and links, and a chart.
    pub fn is_crowd(&self) -> bool {
        self.id == gossip::LAB.id
    }

    /// Returns a step by its number, from 1.
    pub fn step(&self, number: u8) -> Option<&'static LabStep> {
        self.steps.get(usize::from(number.checked_sub(1)?))
    }
}

/// Returns a lab by its name in addresses.
pub fn find(id: &str) -> Option<&'static Lab> {
    LABS.into_iter().find(|lab| lab.id == id)
}

/// Returns the names of all participants as the only argument of a function.
pub fn all_names(participants: &[Participant]) -> Value {
    let names: Vec<&str> = participants
        .iter()
        .map(|participant| participant.name.as_str())
        .collect();
    Value::from(vec![names])
}

/// Selects all participants.
pub fn everybody(participants: &[Participant]) -> Vec<&Participant> {
    participants.iter().collect()
}

/// Returns the number of participants that are a quorum of `size`: more than half.
fn quorum(size: usize) -> usize {
    size / 2 + 1
}

/// Checks a simulation without a rule. Its last line names the promise that it has broken.
fn broken_promise(run: &Run<'_>) -> Verdict {
    let last = run.lines.last().and_then(|line| line.strip_prefix("Broken: "));
    match last {
        Some(promise) => Verdict::Shown(format!(
            "Without the rule, {} steps break this promise: {promise}",
            run.lines.len() - 1
        )),
        None => Verdict::missed("The simulations have broken no promise.", 0),
    }
}

/// Returns the result of a call as text: the value, or the reason of an error.
pub fn answer_text(result: &Value) -> String {
    let (answer, is_error) = match (result.get("ok"), result.get("err")) {
        (_, Some(error)) => (error, true),
        (Some(value), None) => (value, false),
        (None, None) => (result, false),
    };
    // An error is a name, or an object with the name and its content.
    let content = answer.as_object().filter(|_| is_error);
    match content.and_then(|error| error.values().next()).unwrap_or(answer) {
        Value::Null => "done".to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// Returns the lines of a result that is a list of texts, and nothing for other results.
pub fn answer_lines(result: &Value) -> Vec<String> {
    let lines = result.get("ok").and_then(Value::as_array).into_iter().flatten();
    lines
        .filter_map(|line| line.as_str().map(str::to_owned))
        .collect()
}

/// Returns the latest changes of all participants with their names, newest first.
pub fn latest_events(participants: &[Participant], count: usize) -> Vec<(&str, &Event)> {
    let mut events: Vec<_> = participants
        .iter()
        .flat_map(|participant| {
            let events = participant.status.events.iter();
            events.map(|event| (participant.name.as_str(), event))
        })
        .collect();
    // Changes of the same participant and time keep their order.
    events.reverse();
    events.sort_by_key(|(_, event)| std::cmp::Reverse(event.at_ms));
    events.truncate(count);
    events
}

/// Parses the stored list of completed steps: `raft/1 raft/2`.
pub fn read_done(text: &str) -> Vec<(String, u8)> {
    let known = text.split_whitespace().filter_map(|entry| {
        let (id, number) = entry.split_once('/')?;
        let number = number.parse().ok()?;
        find(id)?.step(number)?;
        Some((id.to_owned(), number))
    });
    known.collect()
}

/// Formats the list of completed steps for storage.
pub fn write_done(done: &[(String, u8)]) -> String {
    let entries: Vec<_> = done.iter().map(|(id, number)| format!("{id}/{number}")).collect();
    entries.join(" ")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Creates a participant that answers.
    pub(super) fn participant(name: &str, state: &str, facts: &[(&str, &str)]) -> Participant {
        let facts = facts.iter().map(|(name, value)| Fact {
            name: (*name).to_owned(),
            value: (*value).to_owned(),
        });
        let mut participant = Participant {
            name: name.to_owned(),
            was_asked: true,
            is_answering: true,
            ..Participant::default()
        };
        (participant.status.state, participant.status.facts) = (state.to_owned(), facts.collect());
        participant
    }

    /// Returns the verdict of a step as text: its lesson, `waiting`, or `repeat` with a number of steps to go back.
    pub(super) fn verdict(step: &LabStep, before: &[Participant], now: &[Participant]) -> String {
        let run = Run {
            before,
            before_last: before,
            now,
            ..Run::default()
        };
        match (step.check)(&run) {
            Verdict::Waiting => "waiting".to_owned(),
            Verdict::Shown(lesson) => lesson,
            Verdict::Missed { steps_back, .. } => format!("repeat {steps_back}"),
        }
    }

    #[test]
    fn no_step_is_completed_without_data() {
        for step in LABS.iter().flat_map(|lab| lab.steps) {
            let verdict = (step.check)(&Run::default());
            assert!(!matches!(verdict, Verdict::Shown(_)), "{}", step.title);
        }
    }

    #[test]
    fn steps_are_short_and_end_with_an_explanation() {
        for lab in LABS {
            for (index, step) in lab.steps.iter().enumerate() {
                let step_name = format!("{} {}", lab.id, index + 1);
                let texts = step.paragraphs.iter().chain([&step.explanation]);
                let words: usize = texts.map(|text| text.split_whitespace().count()).sum();
                assert!((30..=130).contains(&words), "{step_name} has {words} words");
                assert!(step.title.len() <= 44 && !step.actions.is_empty(), "{step_name}");
                assert!(
                    step.goal.ends_with('.') && step.explanation.ends_with('.'),
                    "{step_name}"
                );
            }
            assert!(
                lab.corrections.len() >= 3 && lab.systems.len() >= 3,
                "{} has no summary",
                lab.id
            );
            assert_eq!(find(lab.id).map(|found| found.title), Some(lab.title));
        }
    }

    #[test]
    fn steps_without_a_start_continue_the_run() {
        let continuing = (1..=9).filter(|number| paxos::LAB.step(*number).unwrap().continues_run());

        assert_eq!(continuing.collect::<Vec<u8>>(), [2, 5]);
        assert!(LABS.iter().all(|lab| !lab.steps[0].continues_run()));
    }

    #[test]
    fn participant_keeps_its_last_state_while_it_is_silent() {
        let mut participant = Participant::default();
        assert!(!participant.is_silent(), "it was not asked yet");
        let status = json!({"ok": {
            "state": "leader",
            "facts": [{"name": "term", "value": "3"}],
            "events": [{"at-ms": 5, "text": "is elected"}],
        }});
        participant.update(Some(&status));
        assert!(participant.is("leader"));
        assert_eq!((participant.number("term"), participant.fact("x")), (3, ""));
        participant.update(None);
        assert!(!participant.is("leader") && participant.status.state == "leader");
        assert!(participant.is_silent());
        participant.update(Some(&json!({"err": "stopped"})));
        assert_eq!(
            (participant.is_answering, participant.status.state.as_str()),
            (true, "")
        );
    }

    #[test]
    fn answers_are_readable() {
        for (result, text) in [
            (json!({"ok": null}), "done"),
            (json!({"ok": 3}), "3"),
            (json!({"err": "stopped"}), "stopped"),
            (json!({"err": {"invalid": "call `raft-2`"}}), "call `raft-2`"),
        ] {
            assert_eq!(answer_text(&result), text, "{result}");
            assert!(answer_lines(&result).is_empty(), "{result}");
        }
        assert_eq!(answer_lines(&json!({"ok": ["a", "b"]})), ["a", "b"]);
    }

    #[test]
    fn latest_events_come_first() {
        let participant = |name: &str, events: &[(u64, &str)]| Participant {
            name: name.to_owned(),
            status: ParticipantStatus {
                events: events
                    .iter()
                    .map(|(at_ms, text)| Event {
                        at_ms: *at_ms,
                        text: (*text).to_owned(),
                    })
                    .collect(),
                ..ParticipantStatus::default()
            },
            ..Participant::default()
        };
        let all = [
            participant("a", &[(1, "first"), (3, "third"), (3, "fourth")]),
            participant("b", &[(2, "second")]),
        ];
        let events: Vec<_> = latest_events(&all, 3)
            .into_iter()
            .map(|(name, event)| (name, event.text.as_str()))
            .collect();
        assert_eq!(events, [("a", "fourth"), ("a", "third"), ("b", "second")]);
    }

    #[test]
    fn ignores_unknown_stored_steps() {
        let done = read_done("raft/1 raft/99 nothing/1 raft x/y");
        assert_eq!(done, [("raft".to_owned(), 1)]);
        assert_eq!(write_done(&done), "raft/1");
    }
}
