//! Checks the claims of the steps of the lab Raft. The facts are those of `examples/labs/raft/src/describe.rs`.

use lab_events::Milestone;

use crate::format::list;
use crate::labs::{Participant, Run, Verdict, quorum};

const NO_FORMER_LEADER: &str = "There is no former leader. Step 4 cuts one off, for at most five minutes.";

pub(super) fn election(run: &Run<'_>) -> Verdict {
    let Some(leader) = leader(run.now) else {
        return Verdict::Waiting;
    };
    let name = &leader.name;
    let won = term(leader);
    let size = run.now.len();
    let votes = count(run.now, |one| term(one) == won && one.fact("vote") == name);
    let lesson = format!("{name} is the leader of term {won}, with {votes} of {size} votes.");
    Verdict::when(votes >= quorum(size), lesson)
}

pub(super) fn split_vote(run: &Run<'_>) -> Verdict {
    let Some(leader) = new_leader(run) else {
        return Verdict::Waiting;
    };
    let name = &leader.name;
    let won = term(leader);
    let reporting = |text: String| {
        count(run.now, |one| {
            one.status.events.iter().any(|event| event.text == text)
        })
    };
    for split in latest_term(run.before) + 1..won {
        let candidates = reporting(Milestone::Candidacy.text(split));
        if candidates > 1 && reporting(Milestone::Election.text(split)) == 0 {
            return Verdict::Shown(format!(
                "{candidates} candidates split the vote of term {split}, and nobody won. {name} won term {won}."
            ));
        }
    }
    Verdict::missed(format!("No vote was split: {name} won term {won} at once."), 0)
}

pub(super) fn replication(run: &Run<'_>) -> Verdict {
    let stored = leader(run.now).and_then(|leader| index_of(leader, "tea"));
    let Some(index) = stored.filter(|index| *index >= next_index(run.before)) else {
        return Verdict::Waiting;
    };
    let copies = count(run.now, |one| {
        value(one, index) == Some("tea") && committed(one) >= index
    });
    let lesson = format!("“tea” is committed as entry {index} in all {copies} logs.");
    Verdict::when(copies == run.now.len(), lesson)
}

pub(super) fn second_leader(run: &Run<'_>) -> Verdict {
    let (Some(new), Some(former)) = (new_leader(run), former_leader(run.now)) else {
        return Verdict::Waiting;
    };
    Verdict::Shown(format!(
        "{} leads term {} now, while {} still acts as the leader of term {}.",
        new.name,
        term(new),
        former.name,
        term(former)
    ))
}

pub(super) fn divergence(run: &Run<'_>) -> Verdict {
    let Some(former) = former_leader(run.now) else {
        return Verdict::missed(NO_FORMER_LEADER, 1);
    };
    let name = &former.name;
    let new = |one, value| index_of(one, value).filter(|index| *index > committed(former));
    let juice = leader(run.now).and_then(|leader| new(leader, "juice"));
    let (Some(coffee), Some(juice)) = (new(former, "coffee"), juice) else {
        return Verdict::Waiting;
    };
    let others = count(run.now, |one| committed(one) >= juice);
    let lesson = format!(
        "“coffee” is entry {coffee} at {name}, and not committed. “juice” is entry {juice} at the {others} others, and \
         committed."
    );
    Verdict::when(others + 1 == run.now.len(), lesson)
}

pub(super) fn replacement(run: &Run<'_>) -> Verdict {
    let Some(former) = former_leader(run.before) else {
        return Verdict::missed(NO_FORMER_LEADER, 2);
    };
    let name = &former.name;
    let index = committed(former) + 1;
    let Some(lost) = value(former, index) else {
        return Verdict::missed(format!("{name} had no uncommitted entry."), 2);
    };
    let Some(leader) = leader(run.now).filter(|leader| term(leader) > term(former)) else {
        return Verdict::Waiting;
    };
    let agreeing = count(run.now, |one| {
        term(one) == term(leader) && log(one) == log(leader)
    });
    let lesson = format!("{name} has replaced “{lost}” by the entries of {}.", leader.name);
    Verdict::when(agreeing == run.now.len(), lesson)
}

pub(super) fn minority(run: &Run<'_>) -> Verdict {
    let index = next_index(run.before_last);
    let size = run.now.len();
    let running = count(run.now, |_| true);
    if running >= quorum(size) {
        return Verdict::missed(
            format!("{running} of {size} participants run, which is a quorum."),
            0,
        );
    }
    let copies = count(run.now, |one| {
        value(one, index) == Some("milk") && committed(one) < index
    });
    let lesson = format!("“milk” is in {copies} of {size} logs. That is no quorum, so it is not committed.");
    Verdict::when(copies > 0 && copies == running, lesson)
}

pub(super) fn recovery(run: &Run<'_>) -> Verdict {
    if run.before.iter().all(|one| index_of(one, "milk").is_none()) {
        return Verdict::missed("“milk” was in no log.", 1);
    }
    let Some(leader) = leader(run.now) else {
        return Verdict::Waiting;
    };
    let mut values = log(leader);
    if !values.contains(&"sugar") {
        return Verdict::missed("The leader changed before “sugar” was committed.", 0);
    }
    let equal = count(run.now, |one| {
        log(one) == values && committed(one) == values.len()
    });
    values.retain(|value| *value != "no-op");
    let lesson = format!(
        "All {equal} logs have the same committed values: {}.",
        list(&values)
    );
    Verdict::when(equal == run.now.len(), lesson)
}

/// Returns the leader. If a former one has not yet heard of its successor, returns that of the latest term.
pub(super) fn leader(participants: &[Participant]) -> Option<&Participant> {
    let leaders = participants.iter().filter(|one| one.is("leader"));
    leaders.max_by_key(|leader| term(leader))
}

/// Returns a leader that has not yet heard of its successor.
pub(super) fn former_leader(participants: &[Participant]) -> Option<&Participant> {
    let latest = term(leader(participants)?);
    participants
        .iter()
        .find(|one| one.is("leader") && term(one) < latest)
}

/// Selects three participants besides the leader, if there is one.
pub(super) fn followers(participants: &[Participant]) -> Vec<&Participant> {
    let is_led = |one: &&Participant| leader(participants).is_some_and(|leader| leader.name != one.name);
    participants.iter().filter(is_led).take(3).collect()
}

/// Returns the leader, if its term began during the step.
fn new_leader<'a>(run: &Run<'a>) -> Option<&'a Participant> {
    leader(run.now).filter(|leader| term(leader) > latest_term(run.before))
}

/// Counts participants that answer and fulfil a condition.
fn count(participants: &[Participant], is_counted: impl Fn(&Participant) -> bool) -> usize {
    participants
        .iter()
        .filter(|one| one.is_answering && is_counted(one))
        .count()
}

fn latest_term(participants: &[Participant]) -> u32 {
    participants.iter().map(term).max().unwrap_or_default()
}

fn term(participant: &Participant) -> u32 {
    participant.number("term")
}

fn committed(participant: &Participant) -> usize {
    participant.number("committed entries") as usize
}

/// Returns the values in the log, which is listed as `tea (1), milk (2)`.
fn log(participant: &Participant) -> Vec<&str> {
    let entries = participant.fact("log").split(", ");
    entries
        .filter_map(|entry| Some(entry.rsplit_once(" (")?.0))
        .collect()
}

/// Returns the value of an entry. The first one has the index 1.
fn value(participant: &Participant, index: usize) -> Option<&str> {
    log(participant).get(index - 1).copied()
}

/// Returns the index of the last entry with a value.
fn index_of(participant: &Participant, value: &str) -> Option<usize> {
    Some(log(participant).iter().rposition(|known| *known == value)? + 1)
}

/// Returns the index that the leader gives to its next entry.
fn next_index(participants: &[Participant]) -> usize {
    leader(participants).map_or(0, |leader| log(leader).len()) + 1
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::labs::Event;
    use crate::labs::raft::STEPS;
    use crate::labs::tests::{participant, verdict};

    fn raft(name: &str, state: &str, term: &str, log: &str, committed: &str) -> Participant {
        participant(
            name,
            state,
            &[("term", term), ("log", log), ("committed entries", committed)],
        )
    }

    #[test]
    fn vote_is_split_only_in_a_term_without_a_winner() {
        let with = |name, state, term, events: &[&str]| {
            let mut participant = raft(name, state, term, "–", "0");
            let events = events.iter().map(|text| Event {
                at_ms: 0,
                text: (*text).to_owned(),
            });
            participant.status.events = events.collect();
            participant
        };
        let asked = &*Milestone::Candidacy.text(2);
        let won = &*Milestone::Election.text(2);
        let before = [with("a", "leader", "1", &[]), with("b", "follower", "1", &[])];
        let check = |term, events: &[&str]| {
            let now = [
                with("a", "leader", term, events),
                with("b", "follower", term, &[asked]),
            ];
            verdict(&STEPS[1], &before, &now)
        };
        assert_eq!(check("1", &[]), "waiting");
        assert_eq!(check("2", &[asked, won]), "repeat 0");
        assert_eq!(check("3", &[asked, won]), "repeat 0");
        assert_eq!(check("3", &[]), "repeat 0");
        assert_eq!(
            check("3", &[asked]),
            "2 candidates split the vote of term 2, and nobody won. a won term 3."
        );
    }

    #[test]
    fn quorum_returns_only_to_a_waiting_entry() {
        let with = |log, committed| [raft("a", "leader", "1", log, committed)];

        assert_eq!(
            verdict(&STEPS[7], &with("–", "0"), &with("sugar (1)", "1")),
            "repeat 1"
        );
        assert_eq!(
            verdict(
                &STEPS[7],
                &with("milk (1)", "0"),
                &with("milk (1), sugar (1)", "2")
            ),
            "All 1 logs have the same committed values: milk and sugar."
        );
    }

    #[test]
    fn entry_is_replaced_only_if_the_logs_differed() {
        let new = raft("b", "leader", "2", "tea (1), no-op (2), juice (2)", "3");
        let cut = [raft("a", "leader", "1", "tea (1), coffee (1)", "1"), new.clone()];
        let healed = [
            raft("a", "follower", "2", "tea (1), no-op (2), juice (2)", "3"),
            new,
        ];
        assert_eq!(
            verdict(&STEPS[4], &cut, &cut),
            "“coffee” is entry 2 at a, and not committed. “juice” is entry 3 at the 1 others, and committed."
        );
        assert_eq!(verdict(&STEPS[4], &cut, &healed), "repeat 1");
        assert_eq!(verdict(&STEPS[5], &cut, &cut), "waiting");
        assert_eq!(verdict(&STEPS[5], &healed, &healed), "repeat 2");
        assert_eq!(
            verdict(&STEPS[5], &cut, &healed),
            "a has replaced “coffee” by the entries of b."
        );
        assert_eq!(
            verdict(&STEPS[2], &healed, &healed),
            "waiting",
            "that is an earlier “tea”"
        );
    }
}
