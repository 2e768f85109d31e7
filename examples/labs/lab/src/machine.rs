//! `Machine`: one participant of a protocol, as a value without input and output.
//!
//! It changes only by its methods, and the same calls always give the same result. So a model checker can explore it,
//! and a handler can run it. Everything that it does is in the [`Outbox`].

use std::fmt::Debug;
use std::hash::Hash;

use crate::Fact;

/// Position of a participant in the list of all participants.
pub type Id = usize;

/// One participant of a protocol.
pub trait Machine: Clone + Debug + Eq + Hash + Send + Sync + 'static {
    /// Messages between participants, both requests and answers.
    type Message: Clone + Debug + Ord + Hash + Send + Sync + 'static;
    /// Requests of users.
    type Command: Clone + Debug + PartialEq + Send + Sync + 'static;

    /// Handles a message. A request is answered by at most one message to its sender. An answer that changes nothing
    /// there is not necessary.
    fn receive(&mut self, from: Id, message: &Self::Message, outbox: &mut Outbox<Self::Message>);

    /// Handles the end of the timer. A participant has one timer, which may end at any time.
    fn time_out(&mut self, outbox: &mut Outbox<Self::Message>);

    /// Handles a request of a user.
    fn command(&mut self, command: &Self::Command, outbox: &mut Outbox<Self::Message>);

    /// Forgets everything that the protocol does not keep on disk.
    fn restart(&mut self, outbox: &mut Outbox<Self::Message>);
}

/// Texts and measurements of a machine for people. `names` has the name of each participant.
pub trait Describe: Machine {
    /// Returns the state in one word, such as `leader`.
    fn state(&self) -> &'static str;

    /// Returns the properties in their display order.
    fn facts(&self, names: &[String]) -> Vec<Fact>;

    /// Returns what has changed since `before`. Each text continues the participant's name: `votes for raft-2`.
    fn changes(&self, before: &Self, names: &[String]) -> Vec<String>;

    /// Describes a message. The text continues the sender's name: `sends RequestVote for term 2`.
    fn describe(message: &Self::Message) -> String;

    /// Remembers what a step has cost. `sent` has the messages that follow from it, and `now_ms` is the time since the
    /// Unix epoch. Only a [`Participant`](crate::Participant) calls this, so that costs are no part of a model.
    fn measure(&mut self, _before: &Self, _sent: &[(Id, Self::Message)], _now_ms: u64) {}
}

/// Returns a property for [`Describe::facts`].
pub fn fact(name: &str, value: impl ToString) -> Fact {
    Fact {
        name: name.to_owned(),
        value: value.to_string(),
    }
}

/// Time until a timer ends, chosen at random from this range. Both limits are included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delay {
    pub min_ms: u32,
    pub max_ms: u32,
}

impl Delay {
    /// Returns the time that a random number selects.
    pub(crate) fn pick_ms(self, random: u64) -> u64 {
        u64::from(self.min_ms) + random % (u64::from(self.max_ms.saturating_sub(self.min_ms)) + 1)
    }
}

/// What a machine does in one step.
#[derive(Clone, Debug)]
pub struct Outbox<T> {
    /// Messages with their receivers, in the order in which they are sent.
    pub messages: Vec<(Id, T)>,
    /// The new timer. Without one, the current timer continues.
    pub timer: Option<Delay>,
}

impl<T> Default for Outbox<T> {
    fn default() -> Self {
        Self {
            messages: Vec::new(),
            timer: None,
        }
    }
}

impl<T> Outbox<T> {
    /// Sends a message.
    pub fn send(&mut self, to: Id, message: T) {
        self.messages.push((to, message));
    }

    /// Starts the timer, which replaces the current one.
    pub fn set_timer(&mut self, delay: Delay) {
        self.timer = Some(delay);
    }
}
