//! The steps of the lab Gossip.

use std::collections::BTreeMap;

use serde_json::json;

use super::curve::Curve;
use super::{Action, END_FAULTS, LASTING, Lab, LabStep, Participant, Run, Selection, Verdict};
use super::{all_names, broken_promise, everybody, injection};

/// Number of curves in the chart.
const CURVES_MAX: usize = 4;

pub static LAB: Lab = Lab {
    id: "gossip",
    title: "Gossip",
    question: "How does news reach fifty machines without a leader, and how does a group notice that some have failed?",
    interfaces: &["cleave:labs/gossip"],
    steps: STEPS,
    corrections: &[
        (
            "Gossip reaches everybody.",
            "It does with a high probability. Whoever was down for too long may never hear a rumour, so real \
             systems also compare all their data from time to time.",
        ),
        (
            "The number of those who know it doubles in each round.",
            "Only at the beginning. In the end, most messages reach somebody who knows it already.",
        ),
        (
            "A failure detector knows who has failed.",
            "It knows who is silent. A slow or separated participant looks the same.",
        ),
    ],
    systems: &[
        (
            "Cassandra",
            "exchanges the state of its nodes by gossip each second.",
        ),
        ("Consul", "finds its members and detects failures with it."),
        ("Redis Cluster", "spreads suspicions of failures with it."),
    ],
};

/// Selects one participant that knows all earlier rumours, so that the new one gets a number of its own.
const ONE: Selection = |now| match newest(now) {
    Some(_) => knows_newest(now).into_iter().take(1).collect(),
    None => answering(now).take(1).collect(),
};

const STEPS: &[LabStep] = &[
    LabStep {
        title: "A rumour reaches fifty participants",
        paragraphs: &[
            "There is no leader here, and nobody has a list of who knows what. In each round of two seconds, everybody who \
             knows a rumour tells it to one random other.",
            "Start the participants, tell one of them a rumour, and watch the curve.",
        ],
        actions: &[
            Action::call("Start all participants", "start", all_names, everybody),
            Action::call(
                "Tell one of them a rumour",
                "spread",
                |_| json!([1, 0]),
                |now| now.iter().take(1).collect(),
            ),
        ],
        goal: "Wait until everybody knows it: about 20 seconds.",
        check: first_rumour,
        explanation: "First it grows faster and faster: whoever hears the rumour also tells it. In the end it becomes slow, \
                      because most of those who are told know it already. The dashed line is the theory, from the fifth \
                      participant on. Before that, chance decides.",
    },
    LabStep {
        title: "Tell more others in each round",
        paragraphs: &[
            "How much faster is it if everybody tells two others in each round, or four?",
            "Start both rumours, and compare the curves.",
        ],
        actions: &[
            Action::call("Tell two in each round", "spread", |_| json!([2, 0]), ONE),
            Action::call("Tell four in each round", "spread", |_| json!([4, 0]), ONE),
        ],
        goal: "Wait until everybody knows both.",
        check: more_peers,
        explanation: "On average, twice as many messages in each round need half of the rounds. So the rumour is faster, \
                      but not cheaper: until everybody knows it, each participant has sent about as many messages as \
                      before.",
    },
    LabStep {
        title: "Half of the messages get lost",
        paragraphs: &[
            "Nobody confirms a message, and nobody repeats one. Can that work on a bad network?",
            "Tell two others in each round again, but lose half of these messages.",
        ],
        actions: &[Action::call(
            "Lose half of the messages",
            "spread",
            |_| json!([2, 50]),
            ONE,
        )],
        goal: "Wait until everybody knows it.",
        check: lossy_rumour,
        explanation: "On average, the rumour is as fast as one that is told to a single other without losses. No message \
                      is important: if one gets lost, somebody else will tell the same. That is why gossip needs no \
                      timeouts and no retries.",
    },
    LabStep {
        title: "Ten times as many participants",
        paragraphs: &[
            "Does a rumour need ten times as long in a group that is ten times as large?",
            "This computer cannot run thousands of processes. But it can simulate them with the same protocol.",
        ],
        actions: &[Action::call(
            "Simulate larger groups",
            "simulate",
            |_| json!([1, 0]),
            |now| answering(now).take(1).collect(),
        )],
        goal: "Compare the numbers of rounds.",
        check: larger_groups,
        explanation: "Ten times the size adds only a few rounds. In every round, the number of those who know the rumour is \
                      multiplied, so the time grows with the logarithm of the size. This is what makes gossip attractive for \
                      large systems.",
    },
    LabStep {
        title: "Five participants fail",
        paragraphs: &[
            "Each participant also counts its rounds, and the group passes the highest known counters on like rumours. They \
             are called heartbeats.",
            "Stop a tenth of the participants, and watch who notices it.",
        ],
        actions: &[Action::inject(
            "Stop a tenth of them",
            injection::stop,
            |now| now.iter().take(now.len().div_ceil(10)).collect(),
            LASTING,
        )],
        goal: "Wait until all others regard them as failed: about 40 seconds.",
        check: detection,
        explanation: "Nobody has asked them. Their heartbeats have not grown for ten rounds, and everybody has noticed that \
                      alone. They could also be slow, or cut off: from outside, that looks the same. So no failure detector \
                      is always right.",
    },
    LabStep {
        title: "They return",
        paragraphs: &[
            "The others continue to send messages to them. So they can return without a request, and a wrong suspicion does \
             little harm.",
            "End the fault.",
        ],
        actions: &[END_FAULTS],
        goal: "Wait until nobody is regarded as failed.",
        check: recovery,
        explanation: "Their heartbeats continue where they had stopped, because they are on disk. If they began at zero, the \
                      others would take them for old messages, and ignore them for a long time.",
    },
    LabStep {
        title: "May participants stop early?",
        paragraphs: &[
            "It seems useless to tell a rumour to somebody who knows it. Let participants stop after the first such meeting, \
             and run random simulations until something breaks.",
        ],
        actions: &[Action::violate("Stop after such a meeting", "keep-telling")],
        goal: "Read how it goes wrong.",
        check: broken_promise,
        explanation: "Those who knew the rumour met each other, and stopped. The others will never hear it. So participants \
                      must continue for some rounds. Real systems also compare everything they know from time to time.",
    },
    LabStep {
        title: "Can failed participants be forgotten?",
        paragraphs: &[
            "A participant that has failed needs no memory any more. Delete its last heartbeat, and run random simulations \
             until something breaks.",
        ],
        actions: &[Action::violate("Forget failed participants", "remembering")],
        goal: "Read how it goes wrong.",
        check: broken_promise,
        explanation: "An old message arrived late. Without the memory it looked new, and the failed participant seemed to be \
                      alive. Deleted data returns in the same way. So real systems remember what they have deleted, and call \
                      these notes tombstones.",
    },
];

fn answering(participants: &[Participant]) -> impl Iterator<Item = &Participant> {
    participants.iter().filter(|participant| participant.is_answering)
}

/// Names those who answer: `all 50 participants`, or `45 of 50 participants`.
fn describe_answering(participants: &[Participant]) -> String {
    let (running, size) = (answering(participants).count(), participants.len());
    if running == size {
        format!("all {size} participants")
    } else {
        format!("{running} of {size} participants")
    }
}

/// A rumour as a participant reports it: `rumour 3: after 4.2 rounds, 2 peers, 50 % lost`.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Rumour {
    number: u32,
    /// Rounds from its start until it arrived.
    after: f64,
    peers: u32,
    /// Lost messages in percent.
    loss: u32,
}

fn rumours(participant: &Participant) -> impl Iterator<Item = Rumour> {
    participant.status.facts.iter().filter_map(|fact| {
        let number = fact.name.strip_prefix("rumour ")?.parse().ok()?;
        let words = fact.value.split([' ', ',']);
        let mut numbers = words.filter_map(|word| word.parse::<f64>().ok());
        Some(Rumour {
            number,
            after: numbers.next()?,
            peers: numbers.next()? as u32,
            loss: numbers.next()? as u32,
        })
    })
}

fn numbers(participant: &Participant) -> Vec<u32> {
    rumours(participant).map(|rumour| rumour.number).collect()
}

fn newest(participants: &[Participant]) -> Option<u32> {
    participants.iter().flat_map(numbers).max()
}

/// Returns the participants that know the newest rumour.
fn knows_newest(participants: &[Participant]) -> Vec<&Participant> {
    let newest = newest(participants);
    answering(participants)
        .filter(|participant| newest.is_some() && numbers(participant).last().copied() == newest)
        .collect()
}

/// Returns the rounds that a rumour of the step has needed to reach everybody who answers.
fn rounds(run: &Run<'_>, peers: u32, loss: u32) -> Option<f64> {
    let is_own = |rumour: &Rumour| {
        (rumour.peers, rumour.loss) == (peers, loss) && Some(rumour.number) > newest(run.before)
    };
    let arrivals = answering(run.now).map(|one| Some(rumours(one).find(is_own)?.after));
    arrivals.collect::<Option<Vec<_>>>()?.into_iter().reduce(f64::max)
}

fn first_rumour(run: &Run<'_>) -> Verdict {
    // The first action deletes the earlier rumours.
    let run = Run {
        before: run.before_last,
        ..*run
    };
    rounds(&run, 1, 0).map_or(Verdict::Waiting, |rounds| {
        let reached = describe_answering(run.now);
        Verdict::Shown(format!("The rumour reached {reached} in {rounds:.1} rounds."))
    })
}

fn more_peers(run: &Run<'_>) -> Verdict {
    let (Some(two), Some(four)) = (rounds(run, 2, 0), rounds(run, 4, 0)) else {
        return Verdict::Waiting;
    };
    let found = format!("Telling two others took {two:.1} rounds, and telling four took {four:.1}.");
    if four < two {
        Verdict::Shown(found)
    } else {
        Verdict::missed(format!("{found} By chance, the second rumour was not faster."), 0)
    }
}

fn lossy_rumour(run: &Run<'_>) -> Verdict {
    rounds(run, 2, 50).map_or(Verdict::Waiting, |rounds| {
        let reached = describe_answering(run.now);
        Verdict::Shown(format!(
            "Although half of the messages got lost, {reached} knew the rumour after {rounds:.1} rounds."
        ))
    })
}

/// Reads lines such as `50 participants: everybody knows it after 10.2 rounds`.
fn larger_groups(run: &Run<'_>) -> Verdict {
    let read = |line: &String| {
        let mut numbers = line.split(' ').filter_map(|word| word.parse::<f64>().ok());
        Some((numbers.next()?, numbers.next()?))
    };
    match (run.lines.first().and_then(read), run.lines.last().and_then(read)) {
        (Some((small, few)), Some((large, many))) if many / few < large / small => Verdict::Shown(format!(
            "{:.0} times as many participants need only {:.1} times as many rounds: {many:.1} instead of {few:.1}.",
            large / small,
            many / few
        )),
        _ => Verdict::missed("In a simulation, somebody never heard the rumour.", 0),
    }
}

fn suspected(participant: &Participant) -> usize {
    participant.number("failed others") as usize
}

fn detection(run: &Run<'_>) -> Verdict {
    let running = answering(run.now).count();
    let silent = run.now.len() - running;
    let lesson =
        format!("Each of the {running} running participants regards at least {silent} others as failed.");
    let have_noticed = answering(run.now).all(|one| suspected(one) >= silent);
    Verdict::when(silent > 0 && running > 0 && have_noticed, lesson)
}

fn recovery(run: &Run<'_>) -> Verdict {
    if run.before.iter().all(|one| suspected(one) == 0) {
        return Verdict::missed("Nobody was regarded as failed.", 1);
    }
    let trusting = answering(run.now).filter(|one| !one.status.state.is_empty() && suspected(one) == 0);
    let size = run.now.len();
    let lesson = format!("All {size} participants regard each other as alive again.");
    Verdict::when(trusting.count() == size, lesson)
}

/// Returns the curves of the latest rumours, with times in rounds.
pub fn curves(participants: &[Participant]) -> Vec<Curve> {
    let mut arrivals: BTreeMap<_, Vec<f64>> = BTreeMap::new();
    for rumour in participants.iter().flat_map(rumours) {
        let key = (rumour.number, rumour.peers, rumour.loss);
        arrivals.entry(key).or_default().push(rumour.after);
    }
    let size = participants.len();
    let surplus = arrivals.len().saturating_sub(CURVES_MAX);
    let latest = arrivals.into_iter().skip(surplus);
    latest
        .map(|((number, peers, loss), mut arrivals)| {
            arrivals.sort_by(f64::total_cmp);
            let lost = match loss {
                0 => String::new(),
                _ => format!(", {loss} % lost"),
            };
            let label = format!("rumour {number}: {peers} per round{lost}");
            // The others of the group are the possible receivers.
            let others = size.saturating_sub(1).max(1);
            let rate =
                f64::from(peers) * f64::from(100 - loss.min(100)) / 100.0 * size as f64 / others as f64;
            Curve::new(label, &arrivals, size, rate)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::labs::tests::verdict;
    use crate::labs::{Fact, ParticipantStatus};

    /// Creates a participant that knows these rumours, and regards some others as failed.
    fn participant(rumours: &[(u32, &str)], failed: u32) -> Participant {
        let fact = |name: String, value: String| Fact { name, value };
        let rumours = rumours.iter();
        let mut facts: Vec<_> = rumours
            .map(|(number, value)| fact(format!("rumour {number}"), (*value).to_owned()))
            .collect();
        facts.push(fact("failed others".to_owned(), failed.to_string()));
        Participant {
            is_answering: true,
            status: ParticipantStatus {
                state: "telling".to_owned(),
                facts,
                events: Vec::new(),
            },
            ..Participant::default()
        }
    }

    #[test]
    fn steps_count_only_their_own_rumours() {
        let two = (1, "after 2.2 rounds, 2 peers, 0 % lost");
        let fast = (2, "after 0.9 rounds, 4 peers, 0 % lost");
        let slow = (2, "after 2.5 rounds, 4 peers, 0 % lost");
        let both = [participant(&[two, fast], 0), participant(&[two, fast], 0)];
        let check = |before: &[Participant], other| verdict(&STEPS[1], before, &[both[0].clone(), other]);
        assert_eq!(
            check(&[], both[1].clone()),
            "Telling two others took 2.2 rounds, and telling four took 0.9."
        );
        assert_eq!(check(&both, both[1].clone()), "waiting");
        assert_eq!(check(&[], participant(&[two], 0)), "waiting");
        assert_eq!(check(&[], participant(&[two, slow], 0)), "repeat 0");
        assert_eq!(verdict(&STEPS[5], &both, &both), "repeat 1");
    }

    #[test]
    fn rumour_does_not_reach_all_while_one_is_silent() {
        let knowing = participant(&[(1, "after 2.0 rounds, 1 peers, 0 % lost")], 0);

        assert_eq!(
            verdict(&STEPS[0], &[], &[knowing, Participant::default()]),
            "The rumour reached 1 of 2 participants in 2.0 rounds."
        );
    }

    #[test]
    fn curves_have_the_rules_of_their_rumours() {
        let group = [
            participant(&[(3, "after 4.2 rounds, 2 peers, 50 % lost")], 0),
            participant(&[(3, "after 0.0 rounds, 2 peers, 50 % lost")], 0),
            participant(&[], 0),
        ];
        let curves = curves(&group);
        assert_eq!(curves.len(), 1);
        assert_eq!(curves[0].label, "rumour 3: 2 per round, 50 % lost");
        let times: Vec<_> = curves[0].measured.iter().map(|point| point.0).collect();
        assert_eq!(times, [0.0, 4.2]);
        assert_eq!(knows_newest(&group).len(), 2);
        assert!(knows_newest(&group[2..]).is_empty(), "there is no rumour");
    }
}
