//! The steps of the lab Raft.

mod claims;

use serde_json::json;

use super::{Action, END_FAULTS, LASTING, Lab, LabStep, Selection};
use super::{all_names, broken_promise, everybody, injection};
use claims::{followers, former_leader, leader};

pub static LAB: Lab = Lab {
    id: "raft",
    title: "Raft",
    question: "How do machines elect a leader, and keep the same log although some of them fail?",
    interfaces: &["cleave:labs/raft"],
    steps: STEPS,
    corrections: &[
        (
            "The leader needs half of the votes.",
            "It needs a quorum: more than half. With two of four, there could be two leaders.",
        ),
        (
            "Everybody votes for the first candidate that asks.",
            "Only if its log is at least as up to date as their own. Otherwise committed entries could be lost.",
        ),
        (
            "An entry is committed when a majority has stored it.",
            "Only if it belongs to the term of the leader. Older entries become committed together with its no-op.",
        ),
        (
            "There is never more than one leader.",
            "There is at most one in each term. An isolated one does not know that it was replaced, but it cannot \
             commit entries.",
        ),
    ],
    systems: &[
        ("etcd", "keeps the state of Kubernetes clusters with Raft."),
        ("Consul", "elects its leader and replicates its data with it."),
        ("CockroachDB", "has a Raft group for each range of its data."),
    ],
};

const LEADER: Selection = |now| leader(now).into_iter().collect();

const STEPS: &[LabStep] = &[
    LabStep {
        title: "Five machines elect a leader",
        paragraphs: &[
            "All participants start as followers, each with a random election timeout. The first that hears from no leader \
             until then becomes a candidate. It begins a new term, votes for itself, and sends RequestVote to the others.",
            "A term is the number of an election. Start all participants, and watch it.",
        ],
        actions: &[Action::call(
            "Start all participants",
            "start",
            all_names,
            everybody,
        )],
        goal: "Wait until there is a leader: about 8 seconds.",
        check: claims::election,
        explanation: "The leader got the votes of a quorum: more than half of all participants. Each of them votes only once \
                      in a term, so a second leader in the same term is impossible. A new leader commits a no-op, an entry \
                      without effect, and all older entries with it. Then its heartbeats keep the timeouts from ending.",
    },
    LabStep {
        title: "Votes can be split",
        paragraphs: &[
            "What if several participants become candidates at the same time?",
            "Freeze all of them for nine seconds, so that every election timeout ends. When they continue, their first \
             messages are slow: each follower votes for itself before a RequestVote arrives.",
        ],
        actions: &[Action::inject(
            "Freeze all participants",
            injection::freeze,
            everybody,
            9,
        )],
        goal: "Wait for an election without a winner, and for the next one: about 20 seconds.",
        check: claims::split_vote,
        explanation: "Each candidate had given its only vote of the term to itself, so nobody reached a quorum. All waited a \
                      random time again, and the first one tried it in the next term. With equal timeouts, they could split \
                      the vote for ever.",
    },
    LabStep {
        title: "A quorum commits an entry",
        paragraphs: &[
            "Only the leader accepts new values. It appends each one to its log, and sends it to the followers with \
             AppendEntries.",
            "Store a value, and compare the logs.",
        ],
        actions: &[Action::call("Store “tea”", "propose", |_| json!(["tea"]), LEADER)],
        goal: "Wait until every participant knows that the entry is committed.",
        check: claims::replication,
        explanation: "The entry was committed as soon as a quorum, three of five, had stored it. From then on, it can \
                      never be lost. The followers learn that from the next heartbeat.",
    },
    LabStep {
        title: "The leader is cut off",
        paragraphs: &[
            "Nothing is special about the leader, except that the others get its heartbeats. What happens when they do not?",
            "Cut its connections to all others. It continues to run, and this page still sees it.",
        ],
        actions: &[Action::inject(
            "Cut off the leader",
            injection::cut,
            LEADER,
            LASTING,
        )],
        goal: "Wait until the others elect a new leader in a later term.",
        check: claims::second_leader,
        explanation: "The new leader has every committed entry. A quorum has stored each of them, and refuses the \
                      RequestVote of a candidate with an older log. So a candidate that lacks one cannot win.",
    },
    LabStep {
        title: "Two leaders, two logs",
        paragraphs: &[
            "The former leader does not know about the election, because nobody could tell it. A client can still reach it.",
            "Give each of the two leaders another value, and compare the logs.",
        ],
        actions: &[
            Action::call(
                "Store “coffee” at the former leader",
                "propose",
                |_| json!(["coffee"]),
                |now| former_leader(now).into_iter().collect(),
            ),
            Action::call(
                "Store “juice” at the new leader",
                "propose",
                |_| json!(["juice"]),
                LEADER,
            ),
        ],
        goal: "Wait until “juice” is committed.",
        check: claims::divergence,
        explanation: "Both leaders have appended their value. But the AppendEntries of the former one reach nobody, so \
                      it has no quorum, and its client gets no confirmation. Logs can differ, but only in entries that \
                      are not committed.",
    },
    LabStep {
        title: "The uncommitted entry is replaced",
        paragraphs: &[
            "The log of the former leader has “coffee” where all others have the new leader's no-op, and then “juice”.",
            "Connect the former leader again, and watch its log.",
        ],
        actions: &[END_FAULTS],
        goal: "Wait until all participants have the same log and the same leader.",
        check: claims::replacement,
        explanation: "The former leader heard of a later term, and became a follower. AppendEntries then brought an entry of \
                      another term for the same place, so it dropped its own. No promise is broken: that entry was never \
                      committed.",
    },
    LabStep {
        title: "Without a quorum, nothing is committed",
        paragraphs: &[
            "Five participants survive the loss of two. What if three are gone?",
            "Stop three followers, and try to store another value. The leader appends it, but only one follower can \
             store it.",
        ],
        actions: &[
            Action::inject("Stop three followers", injection::stop, followers, LASTING),
            Action::call("Store “milk”", "propose", |_| json!(["milk"]), LEADER),
        ],
        goal: "Wait until both running participants have the entry.",
        check: claims::minority,
        explanation: "The other three could be alive behind a broken cable, and elect a leader of their own. So the minority \
                      must wait. Raft prefers no response to a wrong one.",
    },
    LabStep {
        title: "The quorum returns",
        paragraphs: &[
            "The entry is not committed, but it is not lost either. The leader repeats its AppendEntries every second.",
            "End the faults, store another value, and compare the logs.",
        ],
        actions: &[
            END_FAULTS,
            Action::call("Store “sugar”", "propose", |_| json!(["sugar"]), LEADER),
        ],
        goal: "Wait until all logs are equal and committed.",
        check: claims::recovery,
        explanation: "If the leader has stayed the same, “milk” is committed now. If one of the others was elected \
                      meanwhile, it has replaced the entry, like “coffee”. So a client that got no confirmation must ask \
                      what became of its value, or send it again in a way that does no harm.",
    },
    LabStep {
        title: "Is half of the votes enough?",
        paragraphs: &[
            "Four participants, and a candidate with two votes: half of them, its own included. Let that be enough, and run \
             random simulations until something breaks.",
        ],
        actions: &[Action::violate("Accept half of the votes", "majority")],
        goal: "Read how it goes wrong.",
        check: broken_promise,
        explanation: "Two halves have nobody in common, so each can elect its own leader. Two quorums always share a \
                      participant, and it votes only once. This is also why a fourth participant does not help: three and \
                      four both survive the loss of only one.",
    },
    LabStep {
        title: "May everybody become leader?",
        paragraphs: &[
            "A participant refuses a RequestVote if its own log is more up to date than that of the candidate. Remove \
             this rule, and run random simulations until something breaks.",
        ],
        actions: &[Action::violate("Vote for everybody", "up-to-date-log")],
        goal: "Read how it goes wrong.",
        check: broken_promise,
        explanation: "A participant that missed an entry became leader. It would replace the logs of the others by its own, \
                      and a committed entry would be lost. Many short descriptions of Raft omit this rule.",
    },
    LabStep {
        title: "Can a vote be forgotten?",
        paragraphs: &[
            "A vote must be on disk before it is sent. Keep it only in memory, let participants crash, and run random \
             simulations until something breaks.",
        ],
        actions: &[Action::violate("Keep votes in memory", "stored-vote")],
        goal: "Read how it goes wrong.",
        check: broken_promise,
        explanation: "After its crash, the participant did not remember its vote, and voted again in the same term. That \
                      made two leaders. So every election costs a write to disk on each participant, and so does every \
                      entry.",
    },
];
