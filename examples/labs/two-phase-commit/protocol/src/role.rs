//! `Role`: a coordinator or a service, for a system of both. It also has the promises of the protocol.

use lab::{Checked, Describe, Fact, Id, Machine, Outbox};

use crate::{Coordinator, Message, Method, Order, PlaceOrder, ResourceManager, Share};

const ATOMIC: &str = "an order is done by all services or by none";
const FINISHED: &str = "a finished order was done by all services, or undone by all";

/// A participant of either role.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    Coordinator(Coordinator),
    Manager(ResourceManager),
}

/// A request of a user. A participant of the other role ignores it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    PlaceOrder(PlaceOrder),
    SetStock(u32),
}

impl Machine for Role {
    type Message = Message;
    type Command = Command;

    fn receive(&mut self, from: Id, message: &Message, outbox: &mut Outbox<Message>) {
        match self {
            Self::Coordinator(coordinator) => coordinator.receive(from, message, outbox),
            Self::Manager(manager) => manager.receive(from, message, outbox),
        }
    }

    fn time_out(&mut self, outbox: &mut Outbox<Message>) {
        match self {
            Self::Coordinator(coordinator) => coordinator.time_out(outbox),
            Self::Manager(manager) => manager.time_out(outbox),
        }
    }

    fn command(&mut self, command: &Command, outbox: &mut Outbox<Message>) {
        match (self, command) {
            (Self::Coordinator(coordinator), Command::PlaceOrder(request)) => {
                coordinator.command(request, outbox);
            }
            (Self::Manager(manager), Command::SetStock(stock)) => manager.command(stock, outbox),
            _ => {}
        }
    }

    fn restart(&mut self, outbox: &mut Outbox<Message>) {
        match self {
            Self::Coordinator(coordinator) => coordinator.restart(outbox),
            Self::Manager(manager) => manager.restart(outbox),
        }
    }
}

impl Checked for Role {
    /// The participants remember everything that the promises need.
    type History = ();

    fn record(_participants: &[Self], _history: &mut ()) {}

    fn violation(participants: &[Self], _history: &()) -> Option<&'static str> {
        let coordinators = participants.iter().enumerate();
        let orders = coordinators.flat_map(|(id, role)| {
            let orders = match role {
                Self::Coordinator(coordinator) => coordinator.orders.as_slice(),
                Self::Manager(_) => &[],
            };
            orders.iter().zip(1..).map(move |(state, number)| {
                let coordinator = id;
                (Order { coordinator, number }, state)
            })
        });
        for (order, state) in orders {
            let shares = || participants.iter().filter_map(move |role| share(role, order));
            let is_done = shares().any(|share| share == Share::Done);
            let is_undone = shares().any(|share| share == Share::Undone);
            if state.method == Method::TwoPhaseCommit && is_done && is_undone {
                return Some(ATOMIC);
            }
            if state.method != Method::TwoPhaseCommit && state.has_ended() {
                let is_broken = if state.decision == Some(true) { is_undone } else { is_done };
                if is_broken {
                    return Some(FINISHED);
                }
            }
        }
        None
    }
}

/// Returns what a service has done for an order.
fn share(role: &Role, order: Order) -> Option<Share> {
    match role {
        Role::Coordinator(_) => None,
        Role::Manager(manager) => manager.orders.get(&order).copied(),
    }
}

impl Describe for Role {
    fn state(&self) -> &'static str {
        match self {
            Self::Coordinator(coordinator) => coordinator.state(),
            Self::Manager(manager) => manager.state(),
        }
    }

    fn facts(&self, names: &[String]) -> Vec<Fact> {
        match self {
            Self::Coordinator(coordinator) => coordinator.facts(names),
            Self::Manager(manager) => manager.facts(names),
        }
    }

    fn changes(&self, before: &Self, names: &[String]) -> Vec<String> {
        match (self, before) {
            (Self::Coordinator(now), Self::Coordinator(before)) => now.changes(before, names),
            (Self::Manager(now), Self::Manager(before)) => now.changes(before, names),
            _ => Vec::new(),
        }
    }

    fn describe(message: &Message) -> String {
        crate::describe(message)
    }
}
