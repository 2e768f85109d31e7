//! `ResourceManager`: a service with a limited number of items. It does its part of each order, or refuses it.
//!
//! It can repeat every request without harm, because it remembers what became of each order.

use std::collections::BTreeMap;

use lab::{Describe, Fact, Id, Machine, Outbox, Pictured, fact};
use lab_events::Milestone;
use serde::{Deserialize, Serialize};

use crate::{Message, Order, PICTURED_ORDERS, RETRY, Rule};

/// Number of items at the start.
pub const STOCK: u32 = 5;

/// What a service has done for an order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Share {
    /// An item is locked until the coordinator decides.
    Prepared,
    Done,
    /// Refused or cancelled.
    Undone,
}

/// A service with its orders.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ResourceManager {
    without: Option<Rule>,
    /// Number of free items.
    pub stock: u32,
    pub orders: BTreeMap<Order, Share>,
    /// Number of times that a change of an order was stored. It is measured in handlers, and stays empty in a model.
    writes: BTreeMap<Order, u32>,
}

impl ResourceManager {
    /// Creates a service. Without a rule, it has the bug that the rule prevents.
    pub fn new(stock: u32, without: Option<Rule>) -> Self {
        Self {
            without,
            stock,
            orders: BTreeMap::new(),
            writes: BTreeMap::new(),
        }
    }

    /// Returns how often a change of an order was stored.
    pub fn writes(&self, order: Order) -> u32 {
        self.writes.get(&order).copied().unwrap_or_default()
    }

    /// Returns the order whose decision the service waits for.
    fn prepared(&self) -> Option<Order> {
        let mut orders = self.orders.iter();
        orders.find_map(|(order, share)| (*share == Share::Prepared).then_some(*order))
    }

    /// Accepts or refuses a new order, and returns true if it was accepted, now or earlier.
    fn accept(&mut self, order: Order, share: Share) -> bool {
        if let Some(known) = self.orders.get(&order) {
            return *known != Share::Undone;
        }
        // A locked service can do nothing else, because it does not know its state after the decision.
        let accepted = self.stock > 0 && self.prepared().is_none();
        if accepted {
            self.stock -= 1;
            self.orders.insert(order, share);
        } else {
            self.undo(order);
        }
        accepted
    }

    fn undo(&mut self, order: Order) {
        let former = match self.without {
            Some(Rule::Remembering) => self.orders.remove(&order),
            _ => self.orders.insert(order, Share::Undone),
        };
        if matches!(former, Some(Share::Prepared | Share::Done)) {
            self.stock += 1;
        }
    }
}

impl Machine for ResourceManager {
    type Message = Message;
    /// New number of free items.
    type Command = u32;

    fn receive(&mut self, from: Id, message: &Message, outbox: &mut Outbox<Message>) {
        let order = |number| Order {
            coordinator: from,
            number,
        };
        match *message {
            Message::Prepare { number } => {
                let accepted = self.accept(order(number), Share::Prepared);
                if accepted {
                    outbox.set_timer(RETRY);
                }
                outbox.send(from, Message::Answer { number, accepted });
            }
            Message::Execute { number } => {
                let accepted = self.accept(order(number), Share::Done);
                outbox.send(from, Message::Answer { number, accepted });
            }
            Message::Finish { number, commit } => {
                match (self.orders.get(&order(number)).copied(), commit) {
                    (Some(Share::Prepared), true) => _ = self.orders.insert(order(number), Share::Done),
                    (Some(Share::Prepared) | None, false) => self.undo(order(number)),
                    // The decision has arrived before.
                    _ => {}
                }
                outbox.send(from, Message::Confirm { number });
            }
            Message::Cancel { number } => {
                self.undo(order(number));
                outbox.send(from, Message::Confirm { number });
            }
            _ => {}
        }
    }

    fn time_out(&mut self, outbox: &mut Outbox<Message>) {
        let Some(order) = self.prepared() else {
            return;
        };
        if self.without == Some(Rule::Waiting) {
            self.undo(order);
            return;
        }
        let number = order.number;
        outbox.send(order.coordinator, Message::Ask { number });
        outbox.set_timer(RETRY);
    }

    fn command(&mut self, stock: &u32, _outbox: &mut Outbox<Message>) {
        self.stock = *stock;
    }

    fn restart(&mut self, outbox: &mut Outbox<Message>) {
        outbox.set_timer(RETRY);
    }
}

impl Describe for ResourceManager {
    fn state(&self) -> &'static str {
        match self.prepared() {
            Some(_) => "prepared",
            None => "ready",
        }
    }

    fn facts(&self, names: &[String]) -> Vec<Fact> {
        let locked = self.prepared();
        let done = self.orders.values().filter(|share| **share == Share::Done);
        vec![
            fact("free items", self.stock),
            fact("done orders", done.count()),
            fact(
                "waits for",
                locked.map_or_else(|| "–".to_owned(), |order| label(order, names)),
            ),
        ]
    }

    fn changes(&self, before: &Self, names: &[String]) -> Vec<String> {
        let mut changes = Vec::new();
        for (order, share) in &self.orders {
            let name = label(*order, names);
            match (before.orders.get(order), share) {
                (former, share) if former == Some(share) => {}
                (_, Share::Prepared) => changes.push(format!("locks an item for {name}")),
                (_, Share::Done) => changes.push(format!("does {name}")),
                (None, Share::Undone) => changes.push(Milestone::Refusal.text(name)),
                (Some(_), Share::Undone) => changes.push(Milestone::Compensation.text(name)),
            }
        }
        let forgotten = before
            .orders
            .keys()
            .filter(|order| !self.orders.contains_key(*order));
        changes.extend(forgotten.map(|order| format!("forgets {}", label(*order, names))));
        changes
    }

    fn describe(message: &Message) -> String {
        crate::describe(message)
    }

    fn measure(&mut self, before: &Self, _sent: &[(Id, Message)], _now_ms: u64) {
        for (order, share) in &self.orders {
            if before.orders.get(order) != Some(share) {
                *self.writes.entry(*order).or_default() += 1;
            }
        }
    }
}

impl Pictured for ResourceManager {
    const LAB: &str = "two-phase-commit";

    fn label(message: &Message) -> String {
        crate::message_label(message)
    }

    fn refusal(request: &Message) -> Option<String> {
        matches!(request, Message::Ask { .. }).then(|| format!("wait(order {})", request.number()))
    }

    fn sketch(&self, names: &[String]) -> Vec<Fact> {
        let mut facts = self.facts(names);
        for (order, share) in &self.orders {
            let later = self
                .orders
                .range(order..)
                .skip(1)
                .take_while(|(other, _)| other.coordinator == order.coordinator);
            if later.take(PICTURED_ORDERS).count() < PICTURED_ORDERS {
                let outcome = match share {
                    Share::Prepared => "locked",
                    Share::Done => "committed",
                    Share::Undone => "aborted",
                };
                facts.push(fact(&label(*order, names), outcome));
            }
        }
        facts
    }
}

/// Names an order with its coordinator: `order 2 of checkout-1`.
fn label(order: Order, names: &[String]) -> String {
    format!("order {} of {}", order.number, names[order.coordinator])
}
