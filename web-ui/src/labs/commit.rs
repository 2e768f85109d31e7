//! The steps of the lab about transactions: two-phase commit, saga and outbox.

use serde::Deserialize;
use serde_json::{Value, json};

use super::{Action, Goal, Lab, LabEffect, LabStep, Participant, everybody};

const COORDINATOR: &str = "cleave:labs/coordinator";
const MANAGER: &str = "cleave:labs/resource-manager";

/// Ways to place an order, by their names in calls.
pub const METHODS: [&str; 3] = ["two-phase-commit", "saga", "outbox"];

/// Result of `cost`, as in `examples/labs/wit/commit.wit`.
#[derive(Debug, Clone, PartialEq, Deserialize)]
pub struct OrderCost {
    pub number: u32,
    pub calls: u32,
    pub messages: u32,
    pub writes: u32,
    /// Absent until the order has ended.
    #[serde(rename = "duration-ms")]
    pub duration_ms: Option<u64>,
}

pub static LAB: Lab = Lab {
    id: "two-phase-commit",
    title: "Two-phase commit",
    question: "How do several services do an order together or not at all, and what does that cost?",
    interfaces: &[COORDINATOR, MANAGER],
    crowd: None,
    steps: STEPS,
    corrections: &[
        (
            "A blocked service can cancel after a while.",
            "Not after it has accepted the order: another one could have been told to commit.",
        ),
        (
            "Two-phase commit blocks whenever a participant fails.",
            "Before the decision, a silent service only cancels the order. Only a failed coordinator blocks the \
             others.",
        ),
        (
            "A saga is a transaction without locks.",
            "Others see each step, also one that is undone later. Some steps cannot be undone, such as a sent \
             e-mail.",
        ),
        (
            "An outbox delivers each message once.",
            "It delivers at least once, so the receiver must recognise repeated messages.",
        ),
    ],
    systems: &[
        (
            "PostgreSQL",
            "takes part in two-phase commit with PREPARE TRANSACTION.",
        ),
        ("Temporal", "runs sagas, and continues them after a crash."),
        ("Debezium", "sends the messages of outbox tables."),
    ],
};

const STEPS: &[LabStep] = &[
    LabStep {
        title: "Prepare, then commit",
        paragraphs: &[
            "An order must be paid and shipped, or neither. Payment and shipping are separate services, and each of them \
             can refuse.",
            "The coordinator first asks both to prepare the order: to lock what they need, and to promise that they can do it. \
             If both accept, it decides to commit, and tells them.",
        ],
        actions: &[
            Action::call("Start all participants", "start", start, everybody),
            Action::call(
                "Place an order",
                "place-order",
                |_| json!(["two-phase-commit", false]),
                |now| coordinators(now).take(1).collect(),
            ),
        ],
        goal: "Wait until both services have done the order.",
        reached: Goal::State(|_, now| {
            managers(now).count() > 0 && managers(now).all(|manager| manager.number("done orders") > 0)
        }),
        explanation: "Two rounds of calls to each service, with a write to its disk in each of them: that is the price. The \
                      trace shows them. In between, the services keep their items locked, because the order could still be \
                      cancelled.",
    },
    LabStep {
        title: "The coordinator fails in between",
        paragraphs: &[
            "Both services have accepted, and wait for the decision. Now the coordinator crashes.",
            "This order has a pause of ten seconds between the phases. Place it, and stop the coordinator in this time.",
        ],
        actions: &[
            Action::call(
                "Place a slow order",
                "place-order",
                |_| json!(["two-phase-commit", true]),
                |now| coordinators(now).take(1).collect(),
            ),
            Action {
                label: "Stop the coordinator",
                effect: LabEffect::Stop {
                    selected: |now| coordinators(now).take(1).collect(),
                    seconds: 180,
                },
            },
        ],
        goal: "Wait until the coordinator is silent and both services are still locked. If they are ready, you were too slow: \
               end all faults in step 4, and try again.",
        reached: Goal::State(|_, now| {
            coordinators(now).any(|coordinator| !coordinator.is_answering)
                && managers(now).count() > 0
                && managers(now).all(|manager| manager.is("prepared"))
        }),
        explanation: "The services ask for the decision, and nobody answers. A service that cancels now is wrong if the other \
                      one was told to commit. A service that commits is wrong if the other one has refused. It can do neither, \
                      so it keeps its item locked until the coordinator returns. That is why two-phase commit blocks.",
    },
    LabStep {
        title: "Others must wait too",
        paragraphs: &[
            "There is a second coordinator, which works perfectly. It has nothing to do with the open order.",
            "Let it place an order of its own.",
        ],
        actions: &[Action::call(
            "Order at the other coordinator",
            "place-order",
            |_| json!(["two-phase-commit", false]),
            |now| {
                let working = coordinators(now).filter(|coordinator| coordinator.is_answering);
                working.take(1).collect()
            },
        )],
        goal: "Wait until the order is cancelled. If it is done, the services are no longer locked, because the first \
               coordinator returns after three minutes: repeat step 2, and try again.",
        reached: Goal::State(|before, now| cancelled(now) > cancelled(before)),
        explanation: "The order was cancelled, because the services are locked. One crash has stopped everybody who needs \
                      the same data. So databases that use two-phase commit replicate their coordinators, for example with \
                      Raft.",
    },
    LabStep {
        title: "The coordinator returns",
        paragraphs: &[
            "The coordinator had written its decision to disk before the crash. This is the moment at which an order counts \
             as done.",
            "Let it start again.",
        ],
        actions: &[Action {
            label: "End all faults",
            effect: LabEffect::Resume,
        }],
        goal: "Wait until the services are no longer locked.",
        reached: Goal::State(|_, now| {
            now.iter().all(|participant| participant.is_answering)
                && managers(now).count() > 0
                && managers(now).all(|manager| manager.is("ready"))
        }),
        explanation: "The services learned the decision and did the order. Without a stored decision, the coordinator would \
                      have cancelled it: an order without a decision was certainly not done anywhere.",
    },
    LabStep {
        title: "A saga undoes instead of locking",
        paragraphs: &[
            "A saga does each step at once, one after the other. If one fails, it undoes the earlier ones.",
            "Sell the last item, so that shipping refuses, and place an order as a saga.",
        ],
        actions: &[
            Action::call(
                "Empty the warehouse",
                "set-stock",
                |_| json!([0]),
                |now| managers(now).skip(1).take(1).collect(),
            ),
            Action::call(
                "Order with a saga",
                "place-order",
                |_| json!(["saga", false]),
                |now| coordinators(now).take(1).collect(),
            ),
        ],
        goal: "Wait until the order is cancelled, and look at the latest changes.",
        reached: Goal::State(|before, now| cancelled(now) > cancelled(before)),
        explanation: "Nothing was locked, and an order that succeeds needs one call to each service instead of two. But for a \
                      moment the customer had paid for something that does not exist, and everybody could see it. The \
                      payment was not prevented, but given back.",
    },
    LabStep {
        title: "An outbox answers at once",
        paragraphs: &[
            "With an outbox, the customer gets an answer as soon as the order is accepted. Then the coordinator stores the \
             order and its messages to the services together, in one transaction. Queues deliver the messages.",
            "Fill the warehouse again, stop payment, and order. Two-phase commit would cancel this order.",
        ],
        actions: &[
            Action::call(
                "Fill the warehouse",
                "set-stock",
                |_| json!([5]),
                |now| managers(now).skip(1).take(1).collect(),
            ),
            Action {
                label: "Stop payment",
                effect: LabEffect::Stop {
                    selected: |now| managers(now).take(1).collect(),
                    seconds: 15,
                },
            },
            Action::call(
                "Order with an outbox",
                "place-order",
                |_| json!(["outbox", false]),
                |now| coordinators(now).take(1).collect(),
            ),
        ],
        goal: "Wait until payment is back and the order is done: about 20 seconds.",
        reached: Goal::State(|before, now| done(now) > done(before)),
        explanation: "The customer waited for no service at all. The message waited in the queue of payment. A queue can \
                      deliver a message twice, so each order has a number that the services remember. The customer learned \
                      only later whether the order was possible.",
    },
    LabStep {
        title: "What does each way cost?",
        paragraphs: &[
            "The participants count the calls, messages and writes to disk that an order needs.",
            "Fill both stocks, and place an order in each of the three ways.",
        ],
        actions: &[
            Action::call(
                "Fill both stocks",
                "set-stock",
                |_| json!([5]),
                |now| managers(now).collect(),
            ),
            Action {
                label: "Order in all three ways",
                effect: LabEffect::CompareOrders {
                    coordinators: |now| coordinators(now).collect(),
                },
            },
        ],
        goal: "Compare the results.",
        reached: Goal::Result,
        explanation: "Two-phase commit needs the most calls and writes, and the customer waits for all of them. A saga needs \
                      about half. With an outbox, the customer waits for a single write, and everything else happens later. \
                      That is why its answer cannot say whether the order is possible.",
    },
    LabStep {
        title: "May a service give up waiting?",
        paragraphs: &[
            "A locked service could simply cancel the order after a while. That would end the blocking. Allow it, and run \
             random simulations until something breaks.",
        ],
        actions: &[Action {
            label: "Let services give up",
            effect: LabEffect::Violate { rule: "waiting" },
        }],
        goal: "Read how it goes wrong.",
        reached: Goal::Result,
        explanation: "One service was told to commit, and the other one had given up. The order is half done. A service that \
                      has accepted an order has given away its right to decide.",
    },
    LabStep {
        title: "Can the decision stay in memory?",
        paragraphs: &[
            "Writing to disk takes time. Let the coordinator send its decision without storing it, and run random \
             simulations with crashes until something breaks.",
        ],
        actions: &[Action {
            label: "Do not store decisions",
            effect: LabEffect::Violate {
                rule: "stored-decision",
            },
        }],
        goal: "Read how it goes wrong.",
        reached: Goal::Result,
        explanation: "After the crash, the coordinator knew of no decision and cancelled the order, but one service had done \
                      it already. A promise to others must be on disk before it is given.",
    },
];

fn coordinators(participants: &[Participant]) -> impl Iterator<Item = &Participant> {
    participants
        .iter()
        .filter(|participant| participant.interface == COORDINATOR)
}

fn managers(participants: &[Participant]) -> impl Iterator<Item = &Participant> {
    participants
        .iter()
        .filter(|participant| participant.interface == MANAGER)
}

/// Returns the names of the participants of both roles.
fn start(participants: &[Participant]) -> Value {
    let coordinators = coordinators(participants).map(|participant| participant.name.as_str());
    let managers = managers(participants).map(|participant| participant.name.as_str());
    json!([coordinators.collect::<Vec<_>>(), managers.collect::<Vec<_>>()])
}

/// Returns the number of orders that all coordinators have cancelled.
fn cancelled(participants: &[Participant]) -> u32 {
    coordinators(participants)
        .map(|coordinator| coordinator.number("cancelled"))
        .sum()
}

/// Returns the number of orders that the services have done together.
fn done(participants: &[Participant]) -> u32 {
    let orders = managers(participants).map(|manager| manager.number("done orders"));
    orders.min().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::labs::{Fact, ParticipantStatus};

    fn participant(interface: &str, state: &str, facts: &[(&str, u32)]) -> Participant {
        let facts = facts.iter().map(|(name, value)| Fact {
            name: (*name).to_owned(),
            value: value.to_string(),
        });
        Participant {
            name: state.to_owned(),
            interface: interface.to_owned(),
            is_answering: true,
            status: ParticipantStatus {
                state: state.to_owned(),
                facts: facts.collect(),
                events: Vec::new(),
            },
            ..Participant::default()
        }
    }

    fn is_reached(step: usize, before: &[Participant], now: &[Participant]) -> bool {
        match &STEPS[step - 1].reached {
            Goal::State(reached) => reached(before, now),
            Goal::Result => panic!("step {step} has no state"),
        }
    }

    #[test]
    fn goals_are_reached_only_after_the_change() {
        let ready = [
            participant(COORDINATOR, "ready", &[("cancelled", 0)]),
            participant(MANAGER, "ready", &[("done orders", 1)]),
        ];
        let mut blocked = [
            participant(COORDINATOR, "busy", &[("cancelled", 1)]),
            participant(MANAGER, "prepared", &[("done orders", 2)]),
        ];
        assert!(is_reached(1, &[], &ready) && !is_reached(1, &[], &ready[..1]));
        assert!(!is_reached(2, &ready, &blocked), "the coordinator still answers");
        assert!(is_reached(3, &ready, &blocked) && !is_reached(3, &ready, &ready));
        assert!(is_reached(4, &blocked, &ready) && !is_reached(4, &ready, &blocked));
        assert!(is_reached(5, &ready, &blocked) && is_reached(6, &ready, &blocked));
        blocked[0].is_answering = false;
        assert!(is_reached(2, &ready, &blocked) && !is_reached(2, &blocked, &ready));
        assert_eq!(start(&ready), json!([["ready"], ["ready"]]));
    }
}
