//! `Participant`: runs a machine in a handler: it keeps the state, the timer and the connection to the peers.
//!
//! - **State** is one value in `wasi:keyvalue`, changed with compare-and-swap, because several calls can run at a time.
//! - **The timer** is a delayed message to the queue with the name of the handler. Messages are numbered, and only the
//!   newest one counts. If the timer was extended meanwhile, its message is sent again. A message is sent before the
//!   state is written: after a crash in between, the former one is still valid. After a conflict, the sent one is used.
//! - **Messages** to peers are calls, made after the state is written. The answer is the result of the call. A failed
//!   call is a lost message. With transactions, the state would be written too late, so the queue of the timer needs
//!   `transaction = false`. `inbox` has messages that travel through queues.
//! - **The journal** gets a line after each step, and for each call that fails.

mod inbox;

use std::collections::VecDeque;
use std::marker::PhantomData;

use sdk::{
    CallError, Clock, KeyValue, Level, Log, Message, MessageOptions, Names, Outcome, Queue, Random,
    StoreError, UpdateError,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::journal::{Line, Pictured};
use crate::machine::{Delay, Id, Outbox};
use crate::{Event, Fault, ParticipantStatus};

pub use inbox::Mail;

pub(crate) const BUCKET: &str = "lab";
pub(crate) const KEY: &str = "participant";
/// Number of changes that a status contains.
const EVENTS_MAX: usize = 20;
/// Largest number of messages that follow from one event. It ends an endless exchange.
const MESSAGES_MAX: usize = 1_000;
/// Delay of a timer after which the participant counts as crashed, in ms.
const DOWN_MS: u64 = 10_000;
/// Attempts in which a timer waits for the state that it belongs to.
const EARLY_ATTEMPTS_MAX: u32 = 10;

/// The capabilities that a participant needs.
pub trait Host: KeyValue + Queue + Random + Clock + Names + Log {}

impl<W: KeyValue + Queue + Random + Clock + Names + Log> Host for W {}

/// Sends messages to other participants.
pub trait Peers<T> {
    /// Calls the function of a message, and returns the answer if there is one.
    fn send(&self, to: &str, message: &T) -> Result<Option<T>, CallError>;
}

/// A machine in a handler.
pub struct Participant<'w, W, M> {
    host: &'w W,
    machine: PhantomData<M>,
}

/// The state of a participant between two calls.
#[derive(Serialize, Deserialize)]
pub struct Stored<M> {
    pub machine: M,
    /// Handlers of all participants, by id.
    pub names: Vec<String>,
    /// Time of the start in milliseconds since the Unix epoch. Messages in queues can be older.
    started_ms: u64,
    timer: Timer,
    /// Time and text of the latest changes.
    events: VecDeque<(u64, String)>,
}

/// The timer of a participant. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Timer {
    /// Number of the newest message.
    number: u64,
    /// Time at which that message arrives, or `None` if it has arrived.
    arrives_ms: Option<u64>,
    /// 0 after it has ended.
    ends_ms: u64,
}

impl<M> Stored<M> {
    /// Returns the id of a handler.
    pub fn id(&self, name: &str) -> Result<Id, Fault> {
        let position = self.names.iter().position(|known| known == name);
        position.ok_or_else(|| Fault::Invalid(format!("`{name}` is not one of the participants")))
    }
}

/// The state after a step, and the messages to send.
type StepResult<M, T> = (Stored<M>, Vec<(Id, T)>);

impl<'w, W: Host, M: Pictured + Serialize + DeserializeOwned> Participant<'w, W, M> {
    /// Connects a machine to the capabilities of its handler.
    pub fn new(host: &'w W) -> Self {
        Self {
            host,
            machine: PhantomData,
        }
    }

    /// Replaces the state by a new one. `names` has the handlers of all participants, and `create` returns the machine
    /// for the position of this one.
    pub fn start(&self, names: Vec<String>, delay: Delay, create: impl FnOnce(Id) -> M) -> Result<(), Fault> {
        let own = self.host.own_name();
        let id = names.iter().position(|name| *name == own);
        let id =
            id.ok_or_else(|| Fault::Invalid(format!("`{own}` is missing in the list of participants")))?;
        let started_ms = self.host.now_ms();
        let timer_ms = delay.pick_ms(self.random());
        let mut stored = Stored {
            machine: create(id),
            names,
            started_ms,
            timer: Timer {
                // Messages of an earlier state must not count for the new one. They have lower numbers, because there
                // is less than one per millisecond.
                number: started_ms,
                arrives_ms: None,
                ends_ms: started_ms + timer_ms,
            },
            events: VecDeque::new(),
        };
        self.send_timer(&mut stored.timer, &mut Timer::default())?;
        let bytes = encode(&stored)?;
        self.host.set(BUCKET, KEY, &bytes).map_err(storage_fault)?;
        let line = Line::new::<M>().with_state(&stored.machine, &stored.names);
        self.record(&line.with("timer", timer_ms).with("change", "starts"));
        Ok(())
    }

    /// Deletes the state.
    pub fn stop(&self) -> Result<(), Fault> {
        self.host.delete(BUCKET, KEY).map_err(storage_fault)?;
        self.record(&Line::new::<M>().with("state", "not started"));
        Ok(())
    }

    /// Returns the state.
    pub fn read(&self) -> Result<Stored<M>, Fault> {
        let bytes = self.host.get(BUCKET, KEY).map_err(storage_fault)?;
        decode(&bytes.ok_or(Fault::Stopped)?)
    }

    /// Returns the state for people.
    pub fn status(&self) -> Result<ParticipantStatus, Fault> {
        let stored = self.read()?;
        let events = stored.events.into_iter();
        Ok(ParticipantStatus {
            state: stored.machine.state().to_owned(),
            facts: stored.machine.facts(&stored.names),
            events: events.map(|(at_ms, text)| Event { at_ms, text }).collect(),
        })
    }

    /// Handles a message from a peer. Returns the state after it, and the answer if there is one.
    pub fn serve(&self, from: &str, message: &M::Message) -> Result<(Stored<M>, Option<M::Message>), Fault> {
        let (stored, messages) = self.step(Some((from, message)), |stored, outbox| {
            let from = stored.id(from)?;
            stored.machine.receive(from, message, outbox);
            Ok(())
        })?;
        let from = stored.id(from)?;
        let answer = messages.into_iter().find(|(to, _)| *to == from);
        Ok((stored, answer.map(|(_, message)| message)))
    }

    /// Handles a request of a user, with all messages that follow from it. Returns the machine after the request itself,
    /// and the state after the last message.
    pub fn command(
        &self,
        command: &M::Command,
        peers: &impl Peers<M::Message>,
    ) -> Result<(M, Stored<M>), Fault> {
        let step = self.step(None, |stored, outbox| {
            stored.machine.command(command, outbox);
            Ok(())
        })?;
        let accepted = step.0.machine.clone();
        Ok((accepted, self.exchange(step, peers)?))
    }

    /// Returns true if a message is the end of a timer, and not one of the inbox.
    pub fn is_timer(&self, message: &Message) -> bool {
        message.queue == self.host.own_name()
    }

    /// Handles a message of the queue with the name of this handler: the end of a timer. If it is much too late, the
    /// participant was down, and restarts.
    pub fn time_out(&self, message: &Message, peers: &impl Peers<M::Message>) -> Result<(), String> {
        let number: u64 = message
            .text()?
            .parse()
            .map_err(|_| "the message is not the number of a timer".to_owned())?;
        let mut is_early = false;
        let step = self.step(None, |stored, outbox| {
            let timer = &mut stored.timer;
            is_early = number > timer.number;
            // A message counts only once, also if it arrives twice. The error prevents a needless write.
            if number != timer.number || timer.arrives_ms.take().is_none() {
                return Err(Fault::Stopped);
            }
            let Some(late_ms) = self.host.now_ms().checked_sub(timer.ends_ms) else {
                return Ok(());
            };
            timer.ends_ms = 0;
            if late_ms > DOWN_MS {
                // A machine that was down begins with a new timer, and does not act on its old one.
                stored.machine.restart(outbox);
            } else {
                stored.machine.time_out(outbox);
            }
            Ok(())
        });
        if is_early && message.attempt < EARLY_ATTEMPTS_MAX {
            return Err("the state of this timer is not written yet".to_owned());
        }
        match step.and_then(|step| self.exchange(step, peers)) {
            Ok(_) | Err(Fault::Stopped) => Ok(()),
            Err(fault) => Err(format!("{fault:?}")),
        }
    }

    /// Sends messages, and handles the answers until there are none.
    fn exchange(
        &self,
        step: StepResult<M, M::Message>,
        peers: &impl Peers<M::Message>,
    ) -> Result<Stored<M>, Fault> {
        let (mut stored, messages) = step;
        let mut pending = VecDeque::from(messages);
        for _ in 0..MESSAGES_MAX {
            let Some((to, message)) = pending.pop_front() else {
                break;
            };
            let peer = &stored.names[to];
            let answer = match peers.send(peer, &message) {
                Ok(Some(answer)) => answer,
                Ok(None) => {
                    if let Some(refusal) = M::refusal(&message) {
                        self.record(&Line::new::<M>().with_message(peer, &refusal));
                    }
                    continue;
                }
                // A message that is lost is repeated by the protocol, or it is not needed.
                Err(_) => {
                    let line = Line::new::<M>().with("no answer from", peer);
                    self.record(&line.with("message", M::label(&message)));
                    continue;
                }
            };
            let (next, messages) = self.step(Some((peer, &answer)), |stored, outbox| {
                stored.machine.receive(to, &answer, outbox);
                Ok(())
            })?;
            stored = next;
            pending.extend(messages);
        }
        Ok(stored)
    }

    /// Changes the stored state. `change` is called again if another call has changed it meanwhile. `received` is the
    /// message that causes the step, with its sender.
    fn step(
        &self,
        received: Option<(&str, &M::Message)>,
        mut change: impl FnMut(&mut Stored<M>, &mut Outbox<M::Message>) -> Result<(), Fault>,
    ) -> Result<StepResult<M, M::Message>, Fault> {
        let mut step = None;
        let mut line = None;
        let random = self.random();
        let mut sent = Timer::default();
        let updated = self.host.update(BUCKET, KEY, |bytes| -> Result<Vec<u8>, Fault> {
            let mut stored: Stored<M> = decode(&bytes.ok_or(Fault::Stopped)?)?;
            let before = stored.machine.clone();
            let mut outbox = Outbox::default();
            change(&mut stored, &mut outbox)?;
            let now = self.host.now_ms();
            if let Some(delay) = outbox.timer {
                stored.timer.ends_ms = now + delay.pick_ms(random);
            }
            self.send_timer(&mut stored.timer, &mut sent)?;
            let changes = stored.machine.changes(&before, &stored.names);
            stored.machine.measure(&before, &outbox.messages, now);
            // Most messages of the timer only find that it was extended.
            let is_idle = stored.machine == before && outbox.timer.is_none() && outbox.messages.is_empty();
            line = (received.is_some() || !is_idle)
                .then(|| journal_line(received, &stored, &outbox, &changes, now));
            stored.events.extend(changes.into_iter().map(|text| (now, text)));
            let surplus = stored.events.len().saturating_sub(EVENTS_MAX);
            stored.events.drain(..surplus);
            let bytes = encode(&stored)?;
            step = Some((stored, outbox.messages));
            Ok(bytes)
        });
        match updated {
            Ok(_) => {
                if let Some(line) = line {
                    self.record(&line);
                }
                Ok(step.expect("an update has called the change"))
            }
            Err(UpdateError::Refused(fault)) => Err(fault),
            Err(UpdateError::Busy) => Err(Fault::Storage(
                "too many calls change the state at a time".to_owned(),
            )),
            Err(UpdateError::Store(error)) => Err(storage_fault(error)),
        }
    }

    fn record(&self, line: &Line) {
        self.host.log(Level::Debug, &line.0);
    }

    /// Returns a random number.
    pub fn random(&self) -> u64 {
        let bytes = self.host.random_bytes(8).into_iter();
        bytes.fold(0, |sum, byte| (sum << 8) | u64::from(byte))
    }

    /// Sends a message for a running timer, unless one arrives early enough. `sent` has the message of an earlier
    /// attempt to write the same step.
    fn send_timer(&self, timer: &mut Timer, sent: &mut Timer) -> Result<(), Fault> {
        let ends_ms = timer.ends_ms;
        let is_in_time = |timer: &Timer| timer.arrives_ms.is_some_and(|arrives_ms| arrives_ms <= ends_ms);
        if ends_ms == 0 || is_in_time(timer) {
            return Ok(());
        }
        timer.number += 1;
        if sent.number != timer.number || !is_in_time(sent) {
            let options = MessageOptions {
                delay_ms: Some(ends_ms.saturating_sub(self.host.now_ms())),
                ..MessageOptions::default()
            };
            let queue = self.host.own_name();
            let body = timer.number.to_string();
            let enqueued = self.host.enqueue(&queue, body.as_bytes(), &options);
            enqueued.required("the timer")?;
            (sent.number, sent.arrives_ms) = (timer.number, Some(ends_ms));
        }
        timer.arrives_ms = sent.arrives_ms;
        Ok(())
    }
}

/// Describes a step for the journal.
fn journal_line<M: Pictured>(
    received: Option<(&str, &M::Message)>,
    stored: &Stored<M>,
    outbox: &Outbox<M::Message>,
    changes: &[String],
    now_ms: u64,
) -> Line {
    let mut line = Line::new::<M>();
    if let Some((from, message)) = received {
        line = line.with_message(from, &M::label(message));
    }
    line = line.with_state(&stored.machine, &stored.names);
    if outbox.timer.is_some() {
        line = line.with("timer", stored.timer.ends_ms.saturating_sub(now_ms));
    }
    for (to, message) in &outbox.messages {
        line = line.with_sent(&stored.names[*to], &M::label(message));
    }
    changes
        .iter()
        .fold(line, |line, change| line.with("change", change))
}

fn encode<M: Serialize>(stored: &Stored<M>) -> Result<Vec<u8>, Fault> {
    postcard::to_vec(stored).map_err(|error| Fault::Storage(error.to_string()))
}

fn decode<M: DeserializeOwned>(bytes: &[u8]) -> Result<Stored<M>, Fault> {
    postcard::from_bytes(bytes).map_err(|error| {
        let reason = format!("the state cannot be read: {error}; start the lab again");
        Fault::Storage(reason)
    })
}

fn storage_fault(error: StoreError) -> Fault {
    Fault::Storage(match error {
        StoreError::Other(reason) => reason,
        other => format!("{other:?}"),
    })
}
