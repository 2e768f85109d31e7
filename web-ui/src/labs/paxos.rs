//! The steps of the lab Paxos.

use serde_json::{Value, json};

use super::{Action, END_FAULTS, LASTING, Lab, LabStep, Participant, Run, Verdict};
use super::{broken_promise, everybody, injection, quorum};

const PROPOSER: &str = "cleave:labs/proposer";
const ACCEPTOR: &str = "cleave:labs/acceptor";

pub static LAB: Lab = Lab {
    id: "paxos",
    title: "Paxos",
    question: "How do machines choose one value for ever, although several propose one and messages get lost?",
    interfaces: &[PROPOSER, ACCEPTOR],
    steps: STEPS,
    corrections: &[
        (
            "The most popular value wins.",
            "Acceptors do not compare values. Once a quorum has accepted a proposal, all later ones have the \
             same value.",
        ),
        (
            "Half of the acceptors is enough.",
            "A quorum is more than half, so that two quorums always have an acceptor in common.",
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
        title: "A quorum chooses a value",
        paragraphs: &[
            "Two proposers suggest values, and five acceptors decide. Each proposal has a number of its own. A value is \
             chosen when a quorum, three of the five, has accepted the same proposal.",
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
        check: first_choice,
        explanation: "There were two phases. The proposer sent prepare with its number, and each acceptor responded with \
                      a promise to ignore lower numbers. With the promises of a quorum, it sent accept with the value. \
                      The next steps show why one phase is not enough.",
    },
    LabStep {
        title: "A chosen value stays",
        paragraphs: &[
            "The second proposer knows nothing about “tea”, and wants “milk”.",
            "Its prepare has a higher number, so the acceptors must give it their promise.",
        ],
        actions: &[Action::call(
            "Propose “milk”",
            "propose",
            |_| json!(["milk", false]),
            second_proposer,
        )],
        goal: "Wait until the second proposer knows the chosen value.",
        check: adoption,
        explanation: "A promise also reports what the acceptor has accepted, and the proposer must adopt the value with \
                      the highest number. It needs the promises of a quorum, and any two quorums have an acceptor in \
                      common. So it cannot miss a chosen value.",
    },
    LabStep {
        title: "Two proposers compete",
        paragraphs: &[
            "Now both propose at the same time. The first one makes a pause of ten seconds between prepare and accept.",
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
        goal: "Wait until both know that “milk” is chosen: about 15 seconds.",
        check: competition,
        explanation: "The acceptors had promised the higher number of the second proposer, so they refused the accept \
                      with the lower one. The first proposer prepared a new number, and learned about “milk”. Without \
                      the promises, both values could have been chosen.",
    },
    LabStep {
        title: "A minority cannot decide",
        paragraphs: &[
            "Are two acceptors enough, if both agree?",
            "Start again, stop the three others, and propose “tea”.",
        ],
        actions: &[
            START_AGAIN,
            Action::inject(
                "Stop three acceptors",
                injection::stop,
                |now| acceptors(now).take(3).collect(),
                LASTING,
            ),
            Action::call(
                "Propose “tea”",
                "propose",
                |_| json!(["tea", false]),
                first_proposer,
            ),
        ],
        goal: "Wait until the proposer tries a second time.",
        check: minority,
        explanation: "The three others may be running behind a broken cable, and choose “milk” with the second proposer. The \
                      two cannot know that, so they must wait. If two were enough, there could be two different decisions.",
    },
    LabStep {
        title: "The quorum returns",
        paragraphs: &[
            "The proposer has sent prepare again and again, each time with a higher number. That is not dangerous: an \
             attempt can fail at any point, and the next one finds what is left of it.",
            "Let the acceptors run again.",
        ],
        actions: &[END_FAULTS],
        goal: "Wait until “tea” is chosen.",
        check: recovery,
        explanation: "Paxos never gives a wrong answer, however long messages take. But it does not promise when there is an \
                      answer. Two proposers can even overtake each other for ever. So real systems let one machine propose \
                      as long as it works: a leader.",
    },
    LabStep {
        title: "Messages are lost, late and repeated",
        paragraphs: &[
            "Three of ten calls get lost now. Others arrive late or twice, or lose their responses.",
            "Start again, disturb the calls, and let both proposers suggest a value.",
        ],
        actions: &[
            START_AGAIN,
            Action::inject(
                "Disturb all calls",
                injection::disturb,
                |now| proposers(now).collect(),
                LASTING,
            ),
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
        check: agreement,
        explanation: "Chance decided which value was chosen, but it is only one. Each new attempt has a higher number. \
                      Some acceptors may have missed the decision. They do not need it, because every quorum has one that \
                      knows it.",
    },
    LabStep {
        title: "Is half of the acceptors enough?",
        paragraphs: &[
            "There are four acceptors, and two of them have chosen “tea”. Let half be enough, and run random simulations \
             until something breaks.",
        ],
        actions: &[Action::violate("Accept half as a quorum", "majority")],
        goal: "Read how it goes wrong.",
        check: broken_promise,
        explanation: "The second proposer asked the two others, and they knew nothing about “tea”. Two halves have nobody in \
                      common, but two quorums always have.",
    },
    LabStep {
        title: "May a proposer keep its own value?",
        paragraphs: &[
            "Two of three acceptors have chosen “tea”. The second proposer reads that in a promise, but proposes its own \
             value nevertheless. Run random simulations until something breaks.",
        ],
        actions: &[Action::violate("Let it keep its value", "adopted-value")],
        goal: "Read how it goes wrong.",
        check: broken_promise,
        explanation: "An acceptor can change its mind if the number is higher. So a decision is only safe because every \
                      later proposal has the same value. Paxos is not a vote about values, in which the most popular one \
                      wins.",
    },
    LabStep {
        title: "Can a promise be forgotten?",
        paragraphs: &[
            "Two of three acceptors have chosen “tea”. Keep promises and accepted values only in memory, let participants \
             crash, and run random simulations until something breaks.",
        ],
        actions: &[Action::violate("Keep promises in memory", "stored-promise")],
        goal: "Read how it goes wrong.",
        check: broken_promise,
        explanation: "After its crash, the acceptor was like a new one, and only one other still knew “tea”. That is no \
                      quorum. So an acceptor writes to disk before it responds to prepare or accept.",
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

/// Returns the value that a proposer knows as chosen.
fn chosen(proposer: &Participant) -> Option<&str> {
    proposer.is("done").then(|| proposer.fact("chosen"))
}

/// Returns both proposers and the chosen value, if both know the same one.
fn decision(participants: &[Participant]) -> Option<(&Participant, &Participant, &str)> {
    let mut proposers = proposers(participants);
    let first = proposers.next()?;
    let second = proposers.next()?;
    let value = chosen(first).filter(|value| chosen(second) == Some(value))?;
    Some((first, second, value))
}

fn first_choice(run: &Run<'_>) -> Verdict {
    let Some(proposer) = proposers(run.now).next().filter(|one| chosen(one) == Some("tea")) else {
        return Verdict::Waiting;
    };
    let number = proposer.number("number");
    let proposal = format!("tea ({number})");
    let accepting = acceptors(run.now)
        .filter(|one| one.fact("accepted") == proposal)
        .count();
    let size = acceptors(run.now).count();
    let lesson = format!("“tea” is chosen: {accepting} of {size} acceptors have accepted proposal {number}.");
    Verdict::when(accepting >= quorum(size), lesson)
}

fn adoption(run: &Run<'_>) -> Verdict {
    let Some((second, value)) = proposers(run.now)
        .nth(1)
        .and_then(|one| Some((one, chosen(one)?)))
    else {
        return Verdict::Waiting;
    };
    if value != "tea" {
        return Verdict::missed("“tea” had not been chosen before.", 1);
    }
    let name = &second.name;
    let number = second.number("number");
    Verdict::Shown(format!(
        "{name} wanted “milk”, but its proposal {number} had to be “tea”."
    ))
}

fn competition(run: &Run<'_>) -> Verdict {
    match decision(run.now) {
        None => Verdict::Waiting,
        Some((first, second, "milk")) => Verdict::Shown(format!(
            "{} overtook with number {}, and “milk” is chosen. {} learned that with number {}.",
            second.name,
            second.number("number"),
            first.name,
            first.number("number")
        )),
        Some(_) => Verdict::missed(
            "“tea” was chosen first. Propose “milk” within the ten seconds.",
            0,
        ),
    }
}

fn minority(run: &Run<'_>) -> Verdict {
    let Some(proposer) = proposers(run.now).next() else {
        return Verdict::Waiting;
    };
    if chosen(proposer).is_some() {
        return Verdict::missed(
            "A quorum of the acceptors was running, and has chosen a value.",
            0,
        );
    }
    let number = proposer.number("number");
    let size = acceptors(run.now).count();
    let promising = acceptors(run.now).filter(|one| one.is_answering && one.number("promised") == number);
    let promises = promising.count();
    let running = acceptors(run.now).filter(|one| one.is_answering).count();
    let lesson = format!(
        "Prepare {number} got {promises} of {size} promises. That is no quorum, so nothing is chosen."
    );
    Verdict::when(
        number > 1 && promises == running && promises < quorum(size),
        lesson,
    )
}

fn recovery(run: &Run<'_>) -> Verdict {
    if !proposers(run.before).take(1).any(|one| one.is("preparing")) {
        return Verdict::missed("The proposer was not waiting for a quorum.", 1);
    }
    first_choice(run)
}

fn agreement(run: &Run<'_>) -> Verdict {
    decision(run.now).map_or(Verdict::Waiting, |(first, second, value)| {
        let first = first.number("number");
        let second = second.number("number");
        Verdict::Shown(format!(
            "Both proposers know that “{value}” is chosen, by proposals {first} and {second}."
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::labs::tests::{participant, verdict};

    fn proposer(state: &str, number: &str, chosen: &str) -> Participant {
        Participant {
            interface: PROPOSER.to_owned(),
            ..participant("p", state, &[("number", number), ("chosen", chosen)])
        }
    }

    #[test]
    fn steps_name_an_effect_that_did_not_occur() {
        let tea = proposer("done", "3", "tea");
        let milk = proposer("done", "2", "milk");
        let trying = proposer("preparing", "3", "–");
        let check = |step: usize, now: [&Participant; 2]| {
            let now = now.map(Clone::clone);
            verdict(&STEPS[step - 1], &now, &now)
        };
        assert_eq!(check(1, [&tea, &trying]), "waiting", "no acceptor confirms it");
        assert_eq!(check(2, [&tea, &trying]), "waiting");
        assert_eq!(check(2, [&trying, &milk]), "repeat 1");
        assert_eq!(check(3, [&tea, &tea]), "repeat 0");
        assert_eq!(check(4, [&tea, &trying]), "repeat 0");
        assert_eq!(check(5, [&tea, &trying]), "repeat 1");
        assert_eq!(check(6, [&tea, &milk]), "waiting");
        assert_eq!(start(&[tea, milk]), json!([["p", "p"], []]));
    }
}
