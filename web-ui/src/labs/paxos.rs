//! The steps of the lab Paxos.

use serde_json::{Value, json};

use super::{Action, Goal, Lab, LabEffect, LabStep, Participant, everybody};

const PROPOSER: &str = "cleave:labs/proposer";
const ACCEPTOR: &str = "cleave:labs/acceptor";

pub static LAB: Lab = Lab {
    id: "paxos",
    title: "Paxos",
    question: "How do machines choose one value for ever, although several propose one and messages get lost?",
    interfaces: &[PROPOSER, ACCEPTOR],
    crowd: None,
    steps: STEPS,
    corrections: &[
        (
            "The most popular value wins.",
            "Acceptors do not compare values. Once a majority has accepted a proposal, all later ones have the \
             same value.",
        ),
        (
            "Half of the acceptors is enough.",
            "It must be more than half, so that two majorities always have an acceptor in common.",
        ),
        (
            "An acceptor accepts only once.",
            "It accepts every proposal whose number is high enough. Only the rule for proposers keeps the value \
             the same.",
        ),
        (
            "Paxos always comes to a decision.",
            "It never decides wrongly, but competing proposers can overtake each other for ever.",
        ),
    ],
    systems: &[
        ("Ceph", "agrees on every change of its cluster map with Paxos."),
        (
            "Cassandra",
            "uses it for lightweight transactions, such as INSERT … IF NOT EXISTS.",
        ),
        ("Spanner", "replicates each part of its data with it."),
    ],
};

/// Lets all participants forget everything, because a chosen value never changes.
const START_AGAIN: Action = Action::call("Start again", "start", start, everybody);

const STEPS: &[LabStep] = &[
    LabStep {
        title: "A majority chooses a value",
        paragraphs: &[
            "Two proposers suggest values, and five acceptors decide. Each proposal has a number of its own. A value is chosen \
             when a majority, three of the five, has accepted the same proposal.",
            "Start the participants, and let the first proposer suggest “tea”. The trace shows its calls.",
        ],
        actions: &[
            Action::call("Start all participants", "start", start, everybody),
            Action::call(
                "Propose “tea”",
                "propose",
                |_| json!(["tea", false]),
                first_proposer,
            ),
        ],
        goal: "Wait until the proposer knows that “tea” is chosen.",
        reached: Goal::State(|_, now| proposers(now).take(1).any(|proposer| has_chosen(proposer, "tea"))),
        explanation: "There were two phases. First the acceptors promised to ignore all proposals with a lower number than \
                      this one. Then they accepted the value. The next steps show why one phase is not enough.",
    },
    LabStep {
        title: "A chosen value stays",
        paragraphs: &[
            "The second proposer knows nothing about “tea”, and wants “milk”.",
            "It begins with a higher number, so the acceptors must listen to it.",
        ],
        actions: &[Action::call(
            "Propose “milk”",
            "propose",
            |_| json!(["milk", false]),
            second_proposer,
        )],
        goal: "Wait until the second proposer knows the chosen value.",
        reached: Goal::State(|_, now| have_chosen(now, "tea")),
        explanation: "In the first phase, the acceptors also reported what they had accepted. The proposer took over “tea” \
                      and proposed that. It needs the answers of a majority, and any two majorities have an acceptor in \
                      common. So it cannot miss a chosen value. That is why Paxos needs a majority.",
    },
    LabStep {
        title: "Two proposers compete",
        paragraphs: &[
            "Now both propose at the same time. The first one makes a pause of ten seconds between its two phases.",
            "Start again, and let the second proposer overtake it in this time.",
        ],
        actions: &[
            START_AGAIN,
            Action::call(
                "Propose “tea” slowly",
                "propose",
                |_| json!(["tea", true]),
                first_proposer,
            ),
            Action::call(
                "Propose “milk”",
                "propose",
                |_| json!(["milk", false]),
                second_proposer,
            ),
        ],
        goal: "Wait until both know that “milk” is chosen: about 15 seconds. If they choose “tea”, you were too slow.",
        reached: Goal::State(|_, now| have_chosen(now, "milk")),
        explanation: "The acceptors had promised the higher number of the second proposer, so they refused the lower one. The \
                      first proposer tried again with a new number, and learned about “milk”. Without the promises, both \
                      values could have been chosen.",
    },
    LabStep {
        title: "A minority cannot decide",
        paragraphs: &[
            "Are two acceptors enough, if both agree?",
            "Start again, stop the three others, and propose “tea”.",
        ],
        actions: &[
            START_AGAIN,
            Action {
                label: "Stop three acceptors",
                effect: LabEffect::Stop {
                    selected: |now| acceptors(now).take(3).collect(),
                    seconds: 120,
                },
            },
            Action::call(
                "Propose “tea”",
                "propose",
                |_| json!(["tea", false]),
                first_proposer,
            ),
        ],
        goal: "Wait until the proposer tries a second time.",
        reached: Goal::State(|_, now| {
            let mut first = proposers(now).take(1);
            acceptors(now).filter(|acceptor| !acceptor.is_answering).count() >= 3
                && first.any(|proposer| proposer.is("preparing") && proposer.number("number") > 1)
        }),
        explanation: "The three others may be running behind a broken cable, and choose “milk” with the second proposer. The \
                      two cannot know that, so they must wait. If two were enough, there could be two different decisions.",
    },
    LabStep {
        title: "The majority returns",
        paragraphs: &[
            "The proposer has tried again and again. That is not dangerous: an attempt can fail at any point, and the next \
             one finds what is left of it.",
            "Let the acceptors run again.",
        ],
        actions: &[Action {
            label: "End all faults",
            effect: LabEffect::Resume,
        }],
        goal: "Wait until “tea” is chosen.",
        reached: Goal::State(|_, now| proposers(now).take(1).any(|proposer| has_chosen(proposer, "tea"))),
        explanation: "Paxos never gives a wrong answer, however long messages take. But it does not promise when there is an \
                      answer. Two proposers can even overtake each other for ever. So real systems let one machine propose \
                      as long as it works: a leader.",
    },
    LabStep {
        title: "Messages are lost, late and repeated",
        paragraphs: &[
            "A third of the calls gets lost now. Others arrive late or twice, or lose their answers.",
            "Start again, disturb the calls, and let both proposers suggest a value.",
        ],
        actions: &[
            START_AGAIN,
            Action {
                label: "Disturb all calls",
                effect: LabEffect::Disturb {
                    callers: |now| proposers(now).collect(),
                    seconds: 120,
                },
            },
            Action::call(
                "Propose “tea”",
                "propose",
                |_| json!(["tea", false]),
                first_proposer,
            ),
            Action::call(
                "Propose “milk”",
                "propose",
                |_| json!(["milk", false]),
                second_proposer,
            ),
        ],
        goal: "Wait until both proposers know the same value. They may need several attempts.",
        reached: Goal::State(|_, now| have_chosen(now, "tea") || have_chosen(now, "milk")),
        explanation: "Chance decided which value was chosen, but it is only one. Look at the numbers: they show how many \
                      attempts were necessary. Some acceptors may have missed the decision. They do not need it, because \
                      every majority knows it.",
    },
    LabStep {
        title: "Is half of the acceptors enough?",
        paragraphs: &[
            "There are four acceptors, and two of them have chosen “tea”. Let half be enough, and run random simulations \
             until something breaks.",
        ],
        actions: &[Action {
            label: "Accept half as a majority",
            effect: LabEffect::Violate { rule: "majority" },
        }],
        goal: "Read how it goes wrong.",
        reached: Goal::Result,
        explanation: "The second proposer asked the two others, and they knew nothing about “tea”. Two halves have nobody in \
                      common, but two majorities always have.",
    },
    LabStep {
        title: "May a proposer keep its own value?",
        paragraphs: &[
            "Two of three acceptors have chosen “tea”. The second proposer hears about it, but proposes its own value \
             nevertheless. Run random simulations until something breaks.",
        ],
        actions: &[Action {
            label: "Let it keep its value",
            effect: LabEffect::Violate {
                rule: "adopted-value",
            },
        }],
        goal: "Read how it goes wrong.",
        reached: Goal::Result,
        explanation: "An acceptor can change its mind if the number is higher. So a decision is only safe because every later \
                      proposal has the same value. Paxos is not a vote about values, in which the most popular one wins.",
    },
    LabStep {
        title: "Can a promise be forgotten?",
        paragraphs: &[
            "Two of three acceptors have chosen “tea”. Keep promises and accepted values only in memory, let participants \
             crash, and run random simulations until something breaks.",
        ],
        actions: &[Action {
            label: "Keep promises in memory",
            effect: LabEffect::Violate {
                rule: "stored-promise",
            },
        }],
        goal: "Read how it goes wrong.",
        reached: Goal::Result,
        explanation: "After its crash, the acceptor was like a new one, and only one other still knew “tea”. That is no \
                      majority. So each acceptor writes to disk in both phases, before it answers.",
    },
];

fn proposers(participants: &[Participant]) -> impl Iterator<Item = &Participant> {
    participants
        .iter()
        .filter(|participant| participant.interface == PROPOSER)
}

fn acceptors(participants: &[Participant]) -> impl Iterator<Item = &Participant> {
    participants
        .iter()
        .filter(|participant| participant.interface == ACCEPTOR)
}

fn first_proposer(participants: &[Participant]) -> Vec<&Participant> {
    proposers(participants).take(1).collect()
}

fn second_proposer(participants: &[Participant]) -> Vec<&Participant> {
    proposers(participants).skip(1).take(1).collect()
}

/// Returns the names of the participants of both roles.
fn start(participants: &[Participant]) -> Value {
    let proposers = proposers(participants).map(|participant| participant.name.as_str());
    let acceptors = acceptors(participants).map(|participant| participant.name.as_str());
    json!([proposers.collect::<Vec<_>>(), acceptors.collect::<Vec<_>>()])
}

fn has_chosen(proposer: &Participant, value: &str) -> bool {
    proposer.is_answering && proposer.fact("chosen") == value
}

/// Returns true if all proposers know that this value is chosen.
fn have_chosen(participants: &[Participant], value: &str) -> bool {
    proposers(participants).count() > 0 && proposers(participants).all(|proposer| has_chosen(proposer, value))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::labs::{Fact, ParticipantStatus};

    fn participant(interface: &str, state: &str, facts: &[(&str, &str)]) -> Participant {
        let facts = facts.iter().map(|(name, value)| Fact {
            name: (*name).to_owned(),
            value: (*value).to_owned(),
        });
        Participant {
            name: interface.to_owned(),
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

    fn is_reached(step: usize, now: &[Participant]) -> bool {
        match &STEPS[step - 1].reached {
            Goal::State(reached) => reached(&[], now),
            Goal::Result => panic!("step {step} has no state"),
        }
    }

    #[test]
    fn goals_are_reached_only_after_the_change() {
        let proposer = |state, number, chosen| {
            let facts = [("number", number), ("chosen", chosen)];
            participant(PROPOSER, state, &facts)
        };
        let tea = proposer("done", "3", "tea");
        let milk = proposer("done", "2", "milk");
        let trying = proposer("preparing", "3", "–");
        let mut acceptor = participant(ACCEPTOR, "ready", &[]);

        let first = [tea.clone(), trying.clone()];
        assert!(is_reached(1, &first) && !is_reached(2, &first) && !is_reached(6, &first));
        let both = [tea.clone(), tea.clone()];
        assert!(is_reached(2, &both) && !is_reached(3, &both) && is_reached(6, &both));
        assert!(is_reached(3, &[milk.clone(), milk.clone()]) && !is_reached(6, &[tea.clone(), milk]));

        let running = [
            trying.clone(),
            acceptor.clone(),
            acceptor.clone(),
            acceptor.clone(),
        ];
        assert!(!is_reached(4, &running) && !is_reached(5, &running));
        acceptor.is_answering = false;
        assert!(is_reached(
            4,
            &[trying, acceptor.clone(), acceptor.clone(), acceptor]
        ));
        assert!(is_reached(5, &first));
        assert_eq!(start(&first), json!([[PROPOSER, PROPOSER], []]));
    }
}
