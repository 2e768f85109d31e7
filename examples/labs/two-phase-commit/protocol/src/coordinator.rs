//! `Coordinator`: decides about orders and informs the services, until each of them has confirmed.

use lab::{Delay, Describe, Fact, Id, Machine, Outbox, Pictured, fact};
use serde::{Deserialize, Serialize};

use crate::{Message, Method, PICTURED_ORDERS, RETRY, Rule};

/// Pause between the decision about a slow order and its first message.
const PAUSE: Delay = Delay {
    min_ms: 10_000,
    max_ms: 10_000,
};

/// Request for a new order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlaceOrder {
    pub method: Method,
    /// True if the decision is sent only after a pause. An order with an outbox has none.
    pub slowly: bool,
    /// Time at which the customer has placed it, in ms since the Unix epoch. Only for [`Cost`].
    pub placed_ms: u64,
}

/// What the coordinator has done for an order so far. It is measured in handlers, and stays empty in a model.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Cost {
    /// Number of sent messages.
    pub sent: u32,
    /// Number of times that it has stored a change of the order.
    pub writes: u32,
    /// Time from the customer's request until nothing remained to be done, in ms.
    pub duration_ms: Option<u64>,
}

/// An order as its coordinator knows it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct OrderState {
    pub method: Method,
    /// True until the pause after the decision has ended. Nobody hears of the decision before.
    slowly: bool,
    /// Answer of each service, in the order of [`Coordinator::new`].
    answers: Vec<Option<bool>>,
    /// True if the order must be done, false if it must not.
    pub decision: Option<bool>,
    /// Services that have confirmed the decision.
    confirmed: Vec<bool>,
    /// As in [`PlaceOrder`].
    placed_ms: u64,
    pub cost: Cost,
}

/// A coordinator with its orders.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Coordinator {
    /// Services that take part in each order.
    pub services: Vec<Id>,
    without: Option<Rule>,
    /// All orders, beginning with number 1.
    pub orders: Vec<OrderState>,
}

impl OrderState {
    /// Returns the messages that are not answered yet, with the positions of their services.
    fn unanswered(&self, number: u32) -> Vec<(usize, Message)> {
        let is_open = |position: &usize| self.answers[*position].is_none();
        let positions = 0..self.answers.len();
        let Some(commit) = self.decision else {
            let request = match self.method {
                Method::TwoPhaseCommit => Message::Prepare { number },
                Method::Saga | Method::Outbox => Message::Execute { number },
            };
            let limit = match self.method {
                Method::Saga => 1,
                Method::TwoPhaseCommit | Method::Outbox => usize::MAX,
            };
            let open = positions.filter(is_open).take(limit);
            return open.map(|position| (position, request.clone())).collect();
        };
        let message = match (self.method, commit) {
            (Method::TwoPhaseCommit, _) => Message::Finish { number, commit },
            (_, false) => Message::Cancel { number },
            // The services have done the order already.
            (_, true) => return Vec::new(),
        };
        let is_affected = |position: &usize| match self.answers[*position] {
            Some(accepted) => accepted,
            // A saga asks one service after the other, so it has not asked the remaining ones.
            None => self.method != Method::Saga,
        };
        let affected = positions.filter(|position| is_affected(position) && !self.confirmed[*position]);
        affected.map(|position| (position, message.clone())).collect()
    }

    /// Returns true if nothing remains to be done.
    pub fn has_ended(&self) -> bool {
        self.decision.is_some() && self.unanswered(0).is_empty()
    }

    fn decide(&mut self, without: Option<Rule>) {
        let is_accepted = |answer: &Option<bool>| *answer == Some(true);
        if self.answers.contains(&Some(false)) {
            self.decision = Some(false);
            return;
        }
        let mut answers = self.answers.iter();
        let is_done = match without {
            Some(Rule::AllVotes) => answers.any(is_accepted),
            _ => answers.all(is_accepted),
        };
        if is_done {
            self.decision = Some(true);
        }
    }
}

impl Coordinator {
    /// Creates a coordinator for orders that concern these services. Without a rule, it has the bug that the rule
    /// prevents.
    pub fn new(services: Vec<Id>, without: Option<Rule>) -> Self {
        Self {
            services,
            without,
            orders: Vec::new(),
        }
    }

    fn send(&self, number: u32, outbox: &mut Outbox<Message>) {
        for (position, message) in self.orders[number as usize - 1].unanswered(number) {
            outbox.send(self.services[position], message);
        }
    }

    /// Returns the order and the position of the service, if both exist.
    fn find(&mut self, number: u32, service: Id) -> Option<(&mut OrderState, usize)> {
        let position = self.services.iter().position(|known| *known == service)?;
        let index = (number as usize).checked_sub(1)?;
        Some((self.orders.get_mut(index)?, position))
    }

    fn count(&self, is_counted: impl Fn(&OrderState) -> bool) -> usize {
        self.orders.iter().filter(|order| is_counted(order)).count()
    }
}

impl Machine for Coordinator {
    type Message = Message;
    type Command = PlaceOrder;

    fn receive(&mut self, from: Id, message: &Message, outbox: &mut Outbox<Message>) {
        let without = self.without;
        match *message {
            Message::Answer { number, accepted } => {
                let Some((order, position)) = self.find(number, from) else {
                    return;
                };
                if order.answers[position].is_some() {
                    return;
                }
                order.answers[position] = Some(accepted);
                if order.decision.is_none() {
                    order.decide(without);
                    if order.decision.is_some() && order.slowly {
                        outbox.set_timer(PAUSE);
                    } else if order.decision.is_some() || order.method == Method::Saga {
                        self.send(number, outbox);
                    }
                }
            }
            Message::Confirm { number } => {
                if let Some((order, position)) = self.find(number, from) {
                    order.confirmed[position] = true;
                }
            }
            Message::Ask { number } => {
                let decision = match self.find(number, from) {
                    Some((order, _)) => order.decision.filter(|_| !order.slowly),
                    // Nobody has decided to do an order that is not known.
                    None => Some(false),
                };
                if let Some(commit) = decision {
                    outbox.send(from, Message::Finish { number, commit });
                }
            }
            _ => {}
        }
    }

    fn time_out(&mut self, outbox: &mut Outbox<Message>) {
        for number in 1..=self.orders.len() as u32 {
            let order = &mut self.orders[number as usize - 1];
            let is_voting = order.method == Method::TwoPhaseCommit && order.decision.is_none();
            if is_voting {
                // Nothing is done before the decision, so the coordinator need not wait for a silent service.
                order.decision = Some(false);
            }
            order.slowly = false;
            // A queue repeats the messages of an outbox.
            if order.method != Method::Outbox && !order.has_ended() {
                self.send(number, outbox);
                outbox.set_timer(RETRY);
            }
        }
    }

    fn command(&mut self, request: &PlaceOrder, outbox: &mut Outbox<Message>) {
        let services = self.services.len();
        self.orders.push(OrderState {
            method: request.method,
            slowly: request.slowly,
            answers: vec![None; services],
            decision: None,
            confirmed: vec![false; services],
            placed_ms: request.placed_ms,
            cost: Cost::default(),
        });
        if request.method != Method::Outbox {
            outbox.set_timer(RETRY);
        }
        self.send(self.orders.len() as u32, outbox);
    }

    fn restart(&mut self, outbox: &mut Outbox<Message>) {
        for order in &mut self.orders {
            order.slowly = false;
            let is_forgotten = order.decision.is_none() || self.without == Some(Rule::StoredDecision);
            if order.method == Method::TwoPhaseCommit && is_forgotten {
                // The answers were only in memory.
                order.decision = Some(false);
            }
        }
        outbox.set_timer(RETRY);
    }
}

impl Describe for Coordinator {
    fn state(&self) -> &'static str {
        if self.orders.iter().all(OrderState::has_ended) { "ready" } else { "busy" }
    }

    fn facts(&self, _names: &[String]) -> Vec<Fact> {
        vec![
            fact("open orders", self.count(|order| !order.has_ended())),
            fact("done", self.count(|order| order.decision == Some(true))),
            fact("cancelled", self.count(|order| order.decision == Some(false))),
        ]
    }

    fn changes(&self, before: &Self, _names: &[String]) -> Vec<String> {
        let mut changes = Vec::new();
        for (index, order) in self.orders.iter().enumerate() {
            let number = index + 1;
            let former = before.orders.get(index);
            if former.is_none() {
                changes.push(format!("begins order {number}"));
            }
            let decision = former.and_then(|former| former.decision);
            match order.decision {
                new if new == decision => {}
                Some(true) => changes.push(format!("decides to commit order {number}")),
                _ => changes.push(format!("decides to abort order {number}")),
            }
            let had_ended = former.is_some_and(OrderState::has_ended);
            if order.has_ended() && !had_ended {
                changes.push(format!("has finished order {number}"));
            }
        }
        changes
    }

    fn describe(message: &Message) -> String {
        crate::describe(message)
    }

    fn measure(&mut self, before: &Self, sent: &[(Id, Message)], now_ms: u64) {
        for (index, order) in self.orders.iter_mut().enumerate() {
            let has_changed = before.orders.get(index) != Some(&*order);
            let sent = sent
                .iter()
                .filter(|(_, message)| message.number() as usize == index + 1);
            order.cost.writes += u32::from(has_changed);
            order.cost.sent += sent.count() as u32;
            if order.has_ended() && order.cost.duration_ms.is_none() {
                order.cost.duration_ms = Some(now_ms.saturating_sub(order.placed_ms));
            }
        }
    }
}

impl Pictured for Coordinator {
    const LAB: &str = "two-phase-commit";

    fn label(message: &Message) -> String {
        crate::message_label(message)
    }

    fn sketch(&self, _names: &[String]) -> Vec<Fact> {
        let orders = self.orders.iter().zip(1_u32..);
        let latest = orders.skip(self.orders.len().saturating_sub(PICTURED_ORDERS));
        let facts = latest.map(|(order, number)| {
            let decision = match order.decision {
                None => "undecided",
                Some(true) => "committed",
                Some(false) => "aborted",
            };
            fact(&format!("order {number}"), decision)
        });
        facts.collect()
    }
}
