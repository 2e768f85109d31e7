//! The steps of the lab about transactions: two-phase commit, saga and outbox.

use lab_events::Milestone;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Action, END_FAULTS, LASTING, Lab, LabEffect, LabStep, Participant, Run, Verdict};
use super::{broken_promise, everybody, injection};
use crate::format;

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
    steps: STEPS,
    corrections: &[
        (
            "A blocked service can abort after a while.",
            "Not after it has voted yes: another one could have been told to commit.",
        ),
        (
            "Two-phase commit blocks whenever a participant fails.",
            "Before the decision, a silent service only aborts the order. A service blocks if it has voted yes and cannot \
             learn the decision, because the coordinator has failed or a partition separates them.",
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
            "The coordinator first sends prepare to both: each locks what it needs, and votes yes or no. If both vote \
             yes, it decides to commit, and tells them. Otherwise it aborts.",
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
        goal: "Wait until both services have committed the order.",
        check: commitment,
        explanation: "Two rounds of calls to each service, with a write to its disk in each of them: that is the price. The \
                      trace shows them. In between, the services keep their items locked, because the order could still be \
                      aborted.",
    },
    LabStep {
        title: "The coordinator fails in between",
        paragraphs: &[
            "Both services have voted yes, and wait for the decision. Now the coordinator crashes.",
            "This order has a pause of ten seconds between the phases. Place it, and stop the coordinator in this time.",
        ],
        actions: &[
            Action::call(
                "Place a slow order",
                "place-order",
                |_| json!(["two-phase-commit", true]),
                |now| coordinators(now).take(1).collect(),
            ),
            Action::inject(
                "Stop the coordinator",
                injection::stop,
                |now| coordinators(now).take(1).collect(),
                LASTING,
            ),
        ],
        goal: "Wait until the coordinator is silent and both services are still locked.",
        check: blocking,
        explanation: "The services ask for the decision, and nobody responds. A service that aborts now is wrong if the \
                      other one was told to commit. A service that commits is wrong if the other one has voted no. It \
                      can do neither, so it keeps its item locked until the coordinator returns. That is why two-phase \
                      commit blocks.",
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
        goal: "Wait until the order is aborted.",
        check: lock_conflict,
        explanation: "A locked service votes no. One crash has stopped everybody who needs \
                      the same data. So databases that use two-phase commit replicate their coordinators, for example with \
                      Raft.",
    },
    LabStep {
        title: "The coordinator returns",
        paragraphs: &[
            "The coordinator had written its decision to disk before the crash. This is the moment at which an order counts \
             as committed.",
            "Let it start again.",
        ],
        actions: &[END_FAULTS],
        goal: "Wait until the services are no longer locked.",
        check: recovery,
        explanation: "The services learned the decision and committed. Without a stored decision, the coordinator would \
                      have aborted: an order without a decision was certainly not committed anywhere.",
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
        check: compensation,
        explanation: "Nothing was locked, and an order that succeeds needs one call to each service instead of two. But \
                      for a moment the customer had paid for something that does not exist, and everybody could see it. \
                      The payment was not prevented, but given back.",
    },
    LabStep {
        title: "An outbox responds at once",
        paragraphs: &[
            "With an outbox, the customer gets a response as soon as the order is accepted. Then the coordinator stores the \
             order and its messages to the services together, in one transaction. Queues deliver the messages.",
            "Fill the warehouse again, stop payment, and order. Two-phase commit would abort this order.",
        ],
        actions: &[
            Action::call(
                "Fill the warehouse",
                "set-stock",
                |_| json!([5]),
                |now| managers(now).skip(1).take(1).collect(),
            ),
            Action::inject(
                "Stop payment",
                injection::stop,
                |now| managers(now).take(1).collect(),
                15,
            ),
            Action::call(
                "Order with an outbox",
                "place-order",
                |_| json!(["outbox", false]),
                |now| coordinators(now).take(1).collect(),
            ),
        ],
        goal: "Wait until payment is back and the order is done: about 20 seconds.",
        check: early_answer,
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
            Action::new(
                "Order in all three ways",
                |now| coordinators(now).collect(),
                LabEffect::CompareOrders,
            ),
        ],
        goal: "Compare the results.",
        check: comparison,
        explanation: "With two-phase commit, the customer waits for two rounds of calls and all their writes. A saga needs \
                      one round. With an outbox, the customer waits for a single write, and everything else happens later. \
                      That is why its response cannot say whether the order is possible.",
    },
    LabStep {
        title: "May a service give up waiting?",
        paragraphs: &[
            "A locked service could simply abort the order after a while. That would end the blocking. Allow it, and run \
             random simulations until something breaks.",
        ],
        actions: &[Action::violate("Let services give up", "waiting")],
        goal: "Read how it goes wrong.",
        check: broken_promise,
        explanation: "One service was told to commit, and the other one had given up. The order is half done. A service that \
                      has voted yes has given away its right to decide.",
    },
    LabStep {
        title: "Can the decision stay in memory?",
        paragraphs: &[
            "Writing to disk takes time. Let the coordinator send its decision without storing it, and run random \
             simulations with crashes until something breaks.",
        ],
        actions: &[Action::violate("Do not store decisions", "stored-decision")],
        goal: "Read how it goes wrong.",
        check: broken_promise,
        explanation: "After the crash, the coordinator knew of no decision and aborted the order, but a service had been \
                      told to commit. A promise to others must be on disk before it is given.",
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
        .map(|one| one.number("cancelled"))
        .sum()
}

/// Returns the number of orders that the services have done together.
fn done(participants: &[Participant]) -> u32 {
    let orders = managers(participants).map(|manager| manager.number("done orders"));
    orders.min().unwrap_or_default()
}

fn are_locked(participants: &[Participant]) -> bool {
    managers(participants).count() > 0 && managers(participants).all(|one| one.is("prepared"))
}

/// Returns the names of the services for a sentence.
fn services(run: &Run<'_>) -> String {
    format::list(&managers(run.now).map(|one| &one.name).collect::<Vec<_>>())
}

fn commitment(run: &Run<'_>) -> Verdict {
    if cancelled(run.now) > 0 {
        return Verdict::missed(
            "The order was aborted, because a service did not vote yes in time.",
            0,
        );
    }
    let lesson = format!("{} voted yes, and both have committed the order.", services(run));
    Verdict::when(done(run.now) > 0, lesson)
}

fn blocking(run: &Run<'_>) -> Verdict {
    let Some(silent) = coordinators(run.now).find(|one| !one.is_answering) else {
        return Verdict::Waiting;
    };
    if !are_locked(run.now) {
        return Verdict::missed(
            "The services are not locked. Stop the coordinator within the ten seconds.",
            0,
        );
    }
    Verdict::Shown(format!(
        "{} is down, and {} stay locked.",
        silent.name,
        services(run)
    ))
}

fn lock_conflict(run: &Run<'_>) -> Verdict {
    if !are_locked(run.before) || !are_locked(run.now) {
        return Verdict::missed(
            "The services were not locked. Step 2 locks them, for at most five minutes.",
            1,
        );
    }
    let working = coordinators(run.now).find(|one| one.is_answering);
    let name = working.map_or("", |one| &one.name);
    let lesson = format!(
        "{name} had to abort its order, because {} are still locked.",
        services(run)
    );
    Verdict::when(cancelled(run.now) > cancelled(run.before), lesson)
}

fn recovery(run: &Run<'_>) -> Verdict {
    if !are_locked(run.before) {
        return Verdict::missed("No service was waiting for a decision.", 2);
    }
    let lesson = format!(
        "{} have committed the waiting order, and are free again.",
        services(run)
    );
    let are_free = managers(run.now).all(|one| one.is("ready"));
    Verdict::when(are_free && done(run.now) > done(run.before), lesson)
}

fn compensation(run: &Run<'_>) -> Verdict {
    let mut services = managers(run.now);
    let (Some(payment), Some(shipping)) = (services.next(), services.next()) else {
        return Verdict::Waiting;
    };
    let earlier = managers(run.before).take(1).flat_map(|one| &one.status.events);
    let since_ms = earlier.map(|event| event.at_ms).max().unwrap_or_default();
    let mut new = payment
        .status
        .events
        .iter()
        .filter(|event| event.at_ms > since_ms);
    if new.clone().any(|event| Milestone::Refusal.matches(&event.text)) {
        return Verdict::missed(
            format!(
                "{} refused the order, so there was nothing to undo.",
                payment.name
            ),
            4,
        );
    }
    let is_undone = new.any(|event| Milestone::Compensation.matches(&event.text));
    let lesson = format!(
        "{} did its step, and had to undo it when {} refused.",
        payment.name, shipping.name
    );
    Verdict::when(is_undone && cancelled(run.now) > cancelled(run.before), lesson)
}

fn early_answer(run: &Run<'_>) -> Verdict {
    let Some(silent) = managers(run.before_last).find(|one| !one.is_answering) else {
        return Verdict::missed(
            "Payment was running again. Order within 15 seconds after you stop it.",
            0,
        );
    };
    let lesson = format!(
        "The customer had a response after {}, although {} was down. Both services did the order later.",
        format::duration(run.answer_ns),
        silent.name
    );
    Verdict::when(done(run.now) > done(run.before), lesson)
}

fn comparison(run: &Run<'_>) -> Verdict {
    match run.costs {
        [commit, saga, outbox] if commit.writes > saga.writes && commit.calls > saga.calls => {
            Verdict::Shown(format!(
                "Two-phase commit needed {} writes to disk, the saga {}, and the outbox {}.",
                commit.writes, saga.writes, outbox.writes
            ))
        }
        _ => Verdict::missed(
            "An order was aborted or disturbed, so the costs cannot be compared.",
            0,
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::labs::Event;
    use crate::labs::tests::{participant, verdict};

    fn system(cancelled: &str, state: &str, done: &str) -> [Participant; 2] {
        let mut system = [
            participant("c", "ready", &[("cancelled", cancelled)]),
            participant("m", state, &[("done orders", done)]),
        ];
        (system[0].interface, system[1].interface) = (COORDINATOR.to_owned(), MANAGER.to_owned());
        system
    }

    #[test]
    fn saga_is_shown_only_if_payment_has_undone_its_step() {
        let with = |cancelled, milestones: &[Milestone]| {
            let [coordinator, shipping] = system(cancelled, "ready", "0");
            let mut payment = shipping.clone();
            payment
                .status
                .events
                .extend(milestones.iter().zip(1..).map(|(milestone, at_ms)| Event {
                    at_ms,
                    text: milestone.text("order 1 of c"),
                }));
            [coordinator, payment, shipping]
        };
        let before = with("0", &[Milestone::Compensation]);
        let after = |new: &[Milestone]| {
            let now = with("1", &[&[Milestone::Compensation], new].concat());
            verdict(&STEPS[4], &before, &now)
        };

        assert_eq!(after(&[]), "waiting");
        assert_eq!(after(&[Milestone::Refusal]), "repeat 4");
        assert_eq!(
            after(&[Milestone::Compensation]),
            "m did its step, and had to undo it when m refused."
        );
    }

    #[test]
    fn steps_name_an_effect_that_did_not_occur() {
        let mut ready = system("0", "ready", "1");
        let locked = system("1", "prepared", "1");
        assert_eq!(verdict(&STEPS[0], &[], &locked), "repeat 0");
        assert_eq!(
            verdict(&STEPS[1], &ready, &locked),
            "waiting",
            "the coordinator answers"
        );
        assert_eq!(verdict(&STEPS[2], &ready, &locked), "repeat 1");
        assert_eq!(verdict(&STEPS[2], &locked, &locked), "waiting");
        assert_eq!(verdict(&STEPS[3], &ready, &ready), "repeat 2");
        assert_eq!(
            verdict(&STEPS[3], &locked, &ready),
            "waiting",
            "nothing was committed"
        );
        assert_eq!(verdict(&STEPS[5], &ready, &system("0", "ready", "2")), "repeat 0");
        assert_eq!(start(&ready), json!([["c"], ["m"]]));
        ready[0].is_answering = false;
        assert_eq!(verdict(&STEPS[1], &ready, &ready), "repeat 0");
    }
}
