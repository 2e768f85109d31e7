//! The coordinator of orders as a handler. The protocol is in the package `lab-commit`.
//!
//! A queue stores what a handler writes and sends together, but only while it processes a message. So an order with an
//! outbox is a message to the own inbox first. The customer has an answer as soon as this message is on disk.

use lab::{
    Coordinator, Fault, Host, Mail, OrderCost, OrderStatus, Participant, ParticipantStatus, Peers,
    ResourceManager, find_rule,
};
use lab_commit::{
    Message, Method, PlaceOrder, RETRY, Rule, exercises, format_message, format_order, parse_message,
    parse_order,
};
use sdk::{CallError, Consumer, Names, Outcome as _};

sdk::handler! { path: "../../wit", world: "order-coordinator", contract: lab, handler: CoordinatorHandler(&World, &World) }

/// The handler, with its capabilities and the calls to the services.
pub struct CoordinatorHandler<'w, H, P>(pub &'w H, pub &'w P);

impl<'w, H: Host, P> CoordinatorHandler<'w, H, P> {
    fn participant(&self) -> Participant<'w, H, lab_commit::Coordinator> {
        Participant::new(self.0)
    }
}

impl<H: Host, P: ResourceManager + Names> Coordinator for CoordinatorHandler<'_, H, P> {
    fn start(&self, coordinators: Vec<String>, managers: Vec<String>) -> Result<(), Fault> {
        let services = (coordinators.len()..coordinators.len() + managers.len()).collect();
        let names = coordinators.into_iter().chain(managers).collect();
        let create = |_| lab_commit::Coordinator::new(services, None);
        self.participant().start(names, RETRY, create)
    }

    fn stop(&self) -> Result<(), Fault> {
        self.participant().stop()
    }

    fn status(&self) -> Result<ParticipantStatus, Fault> {
        self.participant().status()
    }

    fn place_order(&self, method: lab::Method, slowly: bool) -> Result<OrderStatus, Fault> {
        let placed_ms = self.0.now_ms();
        let participant = self.participant();
        let method = match method {
            lab::Method::TwoPhaseCommit => Method::TwoPhaseCommit,
            lab::Method::Saga => Method::Saga,
            lab::Method::Outbox => {
                // A coordinator that is stopped must not accept it.
                participant.read()?;
                participant.post(&self.0.own_name(), &format_order(placed_ms))?;
                return Ok(OrderStatus::Open);
            }
        };
        let request = PlaceOrder {
            method,
            slowly,
            placed_ms,
        };
        let (accepted, stored) = participant.command(&request, self)?;
        let order = stored.machine.orders.get(accepted.orders.len() - 1);
        Ok(match order.and_then(|order| order.decision) {
            None => OrderStatus::Open,
            Some(true) => OrderStatus::Done,
            Some(false) => OrderStatus::Cancelled,
        })
    }

    fn cost(&self) -> Result<Option<OrderCost>, Fault> {
        let stored = self.participant().read()?;
        let number = stored.machine.orders.len() as u32;
        let Some(order) = stored.machine.orders.last() else {
            return Ok(None);
        };
        let cost = order.cost;
        let (calls, messages, requests) = match order.method {
            Method::TwoPhaseCommit | Method::Saga => (cost.sent, 0, 0),
            // Each change of the order follows from a message. The customer's request is one, and was stored too.
            Method::Outbox => (0, cost.sent + cost.writes, 1),
        };
        let mut writes = requests + cost.writes;
        for service in &stored.machine.services {
            let service = &stored.names[*service];
            let written = self.1.to(service).writes(self.0.own_name(), number);
            writes += written.required(service)?;
        }
        Ok(Some(OrderCost {
            number,
            calls,
            messages,
            writes,
            duration_ms: cost.duration_ms,
        }))
    }

    fn decision(&self, manager: String, number: u32) -> Result<Option<bool>, Fault> {
        let (_, answer) = self.participant().serve(&manager, &Message::Ask { number })?;
        Ok(match answer {
            Some(Message::Finish { commit, .. }) => Some(commit),
            _ => None,
        })
    }

    fn violate(&self, rule: String) -> Result<Vec<String>, Fault> {
        let rule = find_rule(&rule, &Rule::ALL, Rule::name)?;
        let names = ["checkout-1", "payment-1", "shipping-1"].map(str::to_owned);
        Ok(exercises::search(rule).explain_violation(&names))
    }
}

impl<H: Host, P: ResourceManager + Names> Peers<Message> for CoordinatorHandler<'_, H, P> {
    fn send(&self, to: &str, message: &Message) -> Result<Option<Message>, CallError> {
        let own = self.0.own_name();
        let service = self.1.to(to);
        let answer = |number, accepted| Some(Message::Answer { number, accepted });
        Ok(match *message {
            Message::Prepare { number } => answer(number, service.prepare(own, number).required(to)?),
            Message::Execute { number } => answer(number, service.execute(own, number).required(to)?),
            Message::Finish { number, commit } => {
                service.finish(own, number, commit).required(to)?;
                Some(Message::Confirm { number })
            }
            Message::Cancel { number } => {
                service.cancel(own, number).required(to)?;
                Some(Message::Confirm { number })
            }
            // A coordinator sends nothing else.
            _ => None,
        })
    }
}

impl<H: Host, P: ResourceManager + Names> Consumer for CoordinatorHandler<'_, H, P> {
    fn on_message(&self, message: sdk::Message) -> Result<(), String> {
        let participant = self.participant();
        if participant.is_timer(&message) {
            return participant.time_out(&message, self);
        }
        let text = message.text()?;
        let mail: Mail<lab_commit::Coordinator> = match parse_order(text) {
            Some(order) => Mail::Command(order),
            None => Mail::Message(parse_message(text)?),
        };
        participant.receive(&message, &mail, format_message)
    }
}

#[cfg(test)]
mod tests;
