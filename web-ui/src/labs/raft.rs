//! The steps of the lab Raft.

use serde_json::json;

use super::{Action, Goal, Lab, LabEffect, LabStep, Participant, all_names, everybody};

pub static LAB: Lab = Lab {
    id: "raft",
    title: "Raft",
    question: "How do machines elect a leader, and keep the same log although some of them fail?",
    interfaces: &["cleave:labs/raft"],
    crowd: None,
    steps: STEPS,
    corrections: &[
        (
            "The leader needs half of the votes.",
            "It needs more than half. With two of four, there could be two leaders.",
        ),
        (
            "Everybody votes for the first candidate that asks.",
            "Only if its log is at least as up to date as their own. Otherwise final entries could be lost.",
        ),
        (
            "An entry is final when a majority has stored it.",
            "Only if it belongs to the term of the leader. Older entries become final together with a newer one.",
        ),
        (
            "There is never more than one leader.",
            "There is at most one in each term. An isolated one does not know that it was replaced, but it cannot \
             make entries final.",
        ),
    ],
    systems: &[
        ("etcd", "keeps the state of Kubernetes clusters with Raft."),
        ("Consul", "elects its leader and replicates its data with it."),
        ("CockroachDB", "has a Raft group for each range of its data."),
    ],
};

const STEPS: &[LabStep] = &[
    LabStep {
        title: "Five machines elect a leader",
        paragraphs: &[
            "All participants start as followers, and each one waits a random time. The first that hears from no leader until \
             then becomes a candidate. It begins a new term, votes for itself, and asks the others for their votes.",
            "A term is the number of an election. Start all participants, and watch it.",
        ],
        actions: &[Action::call(
            "Start all participants",
            "start",
            all_names,
            everybody,
        )],
        goal: "Wait until there is a leader: up to 8 seconds.",
        reached: Goal::State(|_, now| leader(now).is_some()),
        explanation: "The leader got the votes of more than half of all participants. Each of them votes only once in a \
                      term, so a second leader in the same term is impossible. Now the leader sends a message each second, \
                      and nobody else becomes a candidate.",
    },
    LabStep {
        title: "Votes can be split",
        paragraphs: &[
            "What if several participants become candidates at the same time?",
            "Freeze all of them for nine seconds. Nobody hears from the leader, and when they continue, everybody has waited \
             long enough.",
        ],
        actions: &[Action {
            label: "Freeze all participants",
            effect: LabEffect::Freeze {
                selected: everybody,
                seconds: 9,
            },
        }],
        goal: "Wait until several candidates have asked in the same term, and there is a new leader: up to 30 seconds. If \
               only one has asked, freeze the participants again.",
        reached: Goal::State(|before, now| were_votes_split(before, now) && has_new_leader(before, now)),
        explanation: "Look at the latest changes. Several candidates asked in the same term, and each had given its vote to \
                      itself. Then usually nobody gets a majority. All wait a random time again, and the first one tries it \
                      in the next term. Without chance, they could disturb each other for ever.",
    },
    LabStep {
        title: "A value is stored by a majority",
        paragraphs: &[
            "Only the leader accepts new values. It writes them to its log, and sends them to all others.",
            "Store a value, and compare the logs.",
        ],
        actions: &[Action::call(
            "Store “tea”",
            "propose",
            |_| json!(["tea"]),
            |now| leader(now).into_iter().collect(),
        )],
        goal: "Wait until every participant knows that the entry is final.",
        reached: Goal::State(|before, now| {
            let highest = before.iter().map(final_entries).max().unwrap_or_default();
            !now.is_empty() && now.iter().all(|participant| final_entries(participant) > highest)
        }),
        explanation: "The entry was final, or committed, as soon as three of five had stored it. The leader answered at that \
                      moment. The others learn it with its next message.",
    },
    LabStep {
        title: "The leader is cut off",
        paragraphs: &[
            "Nothing is special about the leader, except that the others hear from it. What happens when they do not?",
            "Cut its connections to all others. It continues to run, and this page still sees it.",
        ],
        actions: &[Action {
            label: "Cut off the leader",
            effect: LabEffect::Isolate {
                selected: |now| leader(now).into_iter().collect(),
                seconds: 120,
            },
        }],
        goal: "Wait until the others elect a new leader in a later term.",
        reached: Goal::State(has_new_leader),
        explanation: "The new leader has every final entry. A majority has stored each of them, and refuses candidates with \
                      an older log. So a candidate that lacks one cannot win.",
    },
    LabStep {
        title: "The former leader returns",
        paragraphs: &[
            "There are two leaders now. The former one does not know about the election, because nobody could tell it.",
            "Connect it again, and watch its next message to the others.",
        ],
        actions: &[Action {
            label: "End all faults",
            effect: LabEffect::Resume,
        }],
        goal: "Wait until all participants are in the same term, with one leader.",
        reached: Goal::State(|_, now| {
            let mut terms: Vec<_> = now.iter().map(term).collect();
            terms.dedup();
            now.iter().all(|participant| participant.is_answering)
                && terms.len() == 1
                && now.iter().filter(|participant| participant.is("leader")).count() == 1
        }),
        explanation: "The two leaders were in different terms, so the former one could do no harm. Nobody follows a leader \
                      of an earlier term, and alone it could not make an entry final.",
    },
    LabStep {
        title: "Without a majority, nothing is final",
        paragraphs: &[
            "Five participants survive the loss of two. What if three are gone?",
            "Stop three followers, and try to store another value. The leader accepts it, but only one other participant \
             can store it.",
        ],
        actions: &[
            Action {
                label: "Stop three followers",
                effect: LabEffect::Stop {
                    selected: |now| {
                        let followers = now.iter().filter(|participant| participant.is("follower"));
                        followers.take(3).collect()
                    },
                    seconds: 60,
                },
            },
            Action::call(
                "Store “milk”",
                "propose",
                |_| json!(["milk"]),
                |now| leader(now).into_iter().collect(),
            ),
        ],
        goal: "Wait until the log of the leader has an entry that is not final.",
        reached: Goal::State(|_, now| {
            leader(now).is_some_and(|leader| entries(leader) > final_entries(leader))
        }),
        explanation: "Two of five are no majority. The other three could be alive behind a broken cable, and elect a leader \
                      of their own. So the minority must wait. Raft prefers no answer to a wrong one.",
    },
    LabStep {
        title: "The majority returns",
        paragraphs: &[
            "The entry was never final, but it was not lost either. The leader sends it again and again.",
            "End the faults, store another value, and compare the logs.",
        ],
        actions: &[
            Action {
                label: "End all faults",
                effect: LabEffect::Resume,
            },
            Action::call(
                "Store “sugar”",
                "propose",
                |_| json!(["sugar"]),
                |now| leader(now).into_iter().collect(),
            ),
        ],
        goal: "Wait until all logs are equal and final.",
        reached: Goal::State(|_, now| {
            let is_final = |participant: &Participant| {
                participant.is_answering
                    && entries(participant) > 0
                    && entries(participant) == final_entries(participant)
                    && participant.fact("log") == now[0].fact("log")
            };
            !now.is_empty() && now.iter().all(is_final)
        }),
        explanation: "If the leader has stayed the same, “milk” is final now. If one of the others was elected meanwhile, it \
                      has replaced the entry. So a client that got no answer must ask what became of its value, or send it \
                      again in a way that does no harm.",
    },
    LabStep {
        title: "Is half of the votes enough?",
        paragraphs: &[
            "Four participants, and a candidate with two votes: half of them, its own included. Let that be enough, and run \
             random simulations until something breaks.",
        ],
        actions: &[Action {
            label: "Accept half of the votes",
            effect: LabEffect::Violate { rule: "majority" },
        }],
        goal: "Read how it goes wrong.",
        reached: Goal::Result,
        explanation: "Two halves have nobody in common, so each can elect its own leader. Two majorities always share a \
                      participant, and it votes only once. This is also why a fourth participant does not help: three and \
                      four both survive the loss of only one.",
    },
    LabStep {
        title: "May everybody become leader?",
        paragraphs: &[
            "A participant refuses its vote if its own log is more up to date than that of the candidate. Remove this rule, \
             and run random simulations until something breaks.",
        ],
        actions: &[Action {
            label: "Vote for everybody",
            effect: LabEffect::Violate {
                rule: "up-to-date-log",
            },
        }],
        goal: "Read how it goes wrong.",
        reached: Goal::Result,
        explanation: "A participant that missed an entry became leader. It would replace the logs of the others by its own, \
                      and a final entry would be lost. Many short descriptions of Raft omit this rule.",
    },
    LabStep {
        title: "Can a vote be forgotten?",
        paragraphs: &[
            "A vote must be on disk before it is sent. Keep it only in memory, let participants crash, and run random \
             simulations until something breaks.",
        ],
        actions: &[Action {
            label: "Keep votes in memory",
            effect: LabEffect::Violate { rule: "stored-vote" },
        }],
        goal: "Read how it goes wrong.",
        reached: Goal::Result,
        explanation: "After its crash, the participant did not remember its vote, and voted again in the same term. That \
                      made two leaders. So every election costs a write to disk on each participant, and so does every \
                      entry.",
    },
];

/// Returns the leader. If a former one has not yet heard of its successor, returns that of the latest term.
fn leader(participants: &[Participant]) -> Option<&Participant> {
    let leaders = participants.iter().filter(|participant| participant.is("leader"));
    leaders.max_by_key(|leader| term(leader))
}

/// Returns true if there is a leader of a later term than before.
fn has_new_leader(before: &[Participant], now: &[Participant]) -> bool {
    leader(now).is_some_and(|leader| term(leader) > latest_term(before))
}

/// Returns true if several participants were candidates in the same later term than before. Each of them has voted for
/// itself.
fn were_votes_split(before: &[Participant], now: &[Participant]) -> bool {
    (latest_term(before) + 1..=latest_term(now)).any(|term| {
        // The text of the participant's event, see `examples/labs/raft/src/describe.rs`.
        let candidacy = format!("wants to be leader in term {term}");
        let is_candidate = |participant: &&Participant| {
            let mut events = participant.status.events.iter();
            events.any(|event| event.text == candidacy)
        };
        now.iter().filter(is_candidate).count() > 1
    })
}

fn latest_term(participants: &[Participant]) -> u32 {
    participants.iter().map(term).max().unwrap_or_default()
}

fn term(participant: &Participant) -> u32 {
    participant.number("term")
}

fn final_entries(participant: &Participant) -> u32 {
    participant.number("final entries")
}

/// Returns the number of entries in the log, which are listed as `tea (1), milk (2)`.
fn entries(participant: &Participant) -> u32 {
    participant.fact("log").matches('(').count() as u32
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::labs::{Event, Fact, ParticipantStatus};

    fn participant(state: &str, term: u32, log: &str, committed: u32) -> Participant {
        let facts = [
            ("term", term.to_string()),
            ("log", log.to_owned()),
            ("final entries", committed.to_string()),
        ];
        let fact = |(name, value): (&str, String)| Fact {
            name: name.to_owned(),
            value,
        };
        Participant {
            is_answering: true,
            status: ParticipantStatus {
                state: state.to_owned(),
                facts: facts.map(fact).into(),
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
        let old = [
            participant("leader", 1, "tea (1)", 1),
            participant("follower", 1, "tea (1)", 1),
        ];
        let new = [
            participant("leader", 1, "tea (1)", 1),
            participant("leader", 2, "tea (1), milk (2)", 1),
        ];
        assert!(is_reached(1, &[], &old) && !is_reached(1, &[], &old[1..]));
        assert!(!is_reached(3, &old, &old) && !is_reached(3, &old, &[]));
        assert!(is_reached(4, &old, &new) && !is_reached(4, &old, &old));
        assert!(is_reached(5, &new, &old) && !is_reached(5, &old, &new));
        assert!(is_reached(6, &old, &new) && !is_reached(6, &old, &old));
        assert!(is_reached(7, &new, &old) && !is_reached(7, &old, &new));
    }

    #[test]
    fn votes_are_split_only_by_candidates_of_the_same_term() {
        let candidate = |state, term, asked_in: u32| {
            let mut participant = participant(state, term, "", 0);
            participant.status.events.push(Event {
                at_ms: 0,
                text: format!("wants to be leader in term {asked_in}"),
            });
            participant
        };
        let before = [candidate("leader", 1, 1), candidate("follower", 1, 1)];
        assert!(!is_reached(2, &before, &before), "it was split before");
        let one_after_the_other = [candidate("follower", 3, 2), candidate("leader", 3, 3)];
        assert!(!is_reached(2, &before, &one_after_the_other));
        let split = [candidate("follower", 3, 2), candidate("candidate", 3, 2)];
        assert!(!is_reached(2, &before, &split), "nobody was elected");
        let split = [candidate("follower", 3, 2), candidate("leader", 3, 2)];
        assert!(is_reached(2, &before, &split));
    }
}
