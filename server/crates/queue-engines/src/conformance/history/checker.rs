//! `Checker`: finds broken promises in a history.
//!
//! The first pass collects the leases and settlements of each message, which are then checked on their own. The second
//! pass follows the time and checks the order per key.

use std::collections::{HashMap, HashSet, VecDeque};
use std::time::Duration;

use cleave_protocol::api::queues::MessageState;

use super::{
    Answer, Delivery, Event, History, HistoryStep, Intent, Label, Operation, Problem, Report, Violation,
};
use crate::Settled;

/// Accepted difference between the clocks of engine and clients.
const CLOCK_DIFFERENCE_MAX: Duration = Duration::from_millis(100);

/// Checks a history.
pub fn check(history: &History) -> Report {
    let mut checker = Checker::collect(&history.events);
    checker.check_messages();
    checker.check_remaining(history);
    checker.check_keys();
    let mut report = checker.report;
    report.violations.sort_by_key(|violation| violation.message);
    report
}

/// Index of an event with its time.
#[derive(Debug, Clone, Copy)]
struct Moment {
    index: usize,
    at: Duration,
}

#[derive(Debug, Default)]
struct MessageFacts {
    key: Option<u32>,
    tries: u32,
    /// Begin of the enqueue. `None` if the message was never sent.
    sent: Option<usize>,
    /// Index of the answer that accepted the message.
    accepted: Option<usize>,
    /// True if the engine refused the message.
    refused: bool,
    /// Sorted by number after [`Checker::collect`]. [`Checker::check_remaining`] adds those that no client saw.
    leases: Vec<LeaseFacts>,
}

#[derive(Debug)]
struct LeaseFacts {
    number: u32,
    attempt: u32,
    asked: Moment,
    answered: Moment,
    /// Earliest and latest time at which the lease expires.
    expires: (Duration, Duration),
    settlements: Vec<SettlementFacts>,
    /// Answers to extensions that were refused.
    refused_extensions: Vec<Moment>,
}

impl LeaseFacts {
    /// Returns the begin of the settlement after which the message was certainly available again.
    fn returned(&self) -> Option<Moment> {
        self.settlements
            .iter()
            .find_map(|settlement| match settlement.answer {
                Some((_, Settled::Retry { .. })) => Some(settlement.begun),
                _ => None,
            })
    }
}

#[derive(Debug)]
struct SettlementFacts {
    intent: Intent,
    begun: Moment,
    /// `None` if it is unknown whether the settlement took effect.
    answer: Option<(Moment, Settled)>,
}

impl SettlementFacts {
    fn may_have_taken_effect(&self) -> bool {
        !matches!(self.answer, Some((_, Settled::Stale)))
    }

    /// Returns true if the message may be done or dead after it.
    fn may_end_message(&self) -> bool {
        match self.answer {
            Some((_, settled)) => matches!(settled, Settled::Done | Settled::Dead),
            None => self.intent != Intent::Released,
        }
    }
}

struct Checker<'a> {
    events: &'a [Event],
    messages: HashMap<Label, MessageFacts>,
    restarts: Vec<usize>,
    /// Length of the shortest lease that a client asked for.
    shortest_lease: Duration,
    report: Report,
}

impl<'a> Checker<'a> {
    fn collect(events: &'a [Event]) -> Self {
        let mut answers: HashMap<usize, usize> = HashMap::new();
        for (index, event) in events.iter().enumerate() {
            if let HistoryStep::End(begin, _) = &event.step {
                answers.insert(*begin, index);
            }
        }
        let mut checker = Self {
            events,
            messages: HashMap::new(),
            restarts: Vec::new(),
            shortest_lease: Duration::MAX,
            report: Report::default(),
        };
        for (index, event) in events.iter().enumerate() {
            let now = Moment { index, at: event.at };
            match &event.step {
                HistoryStep::Begin(operation) => {
                    let answer = answers.get(&index).and_then(|end| checker.answer(*end));
                    checker.add_operation(now, operation, answer);
                }
                HistoryStep::End(begin, Answer::Leased(deliveries)) => {
                    checker.add_leases(*begin, now, deliveries)
                }
                HistoryStep::End(..) => {}
                HistoryStep::Restart => checker.restarts.push(index),
            }
        }
        for facts in checker.messages.values_mut() {
            facts.leases.sort_by_key(|lease| lease.number);
        }
        checker
    }

    /// Returns the answer in an event. An unknown outcome is none.
    fn answer(&self, index: usize) -> Option<(Moment, &'a Answer)> {
        let event = &self.events[index];
        match &event.step {
            HistoryStep::End(_, Answer::Unknown) | HistoryStep::Begin(_) | HistoryStep::Restart => None,
            HistoryStep::End(_, answer) => Some((Moment { index, at: event.at }, answer)),
        }
    }

    fn add_operation(&mut self, begun: Moment, operation: &Operation, answer: Option<(Moment, &Answer)>) {
        match *operation {
            Operation::Enqueue { message, key, tries } => {
                let facts = self.messages.entry(message).or_default();
                (facts.key, facts.tries, facts.sent) = (key, tries, Some(begun.index));
                match answer {
                    Some((end, Answer::Enqueued)) => facts.accepted = Some(end.index),
                    Some(_) => facts.refused = true,
                    None => {}
                }
            }
            Operation::Lease { length } => self.shortest_lease = self.shortest_lease.min(length),
            Operation::Settle {
                message,
                lease_number,
                intent,
            } => {
                let answer = match answer {
                    Some((end, Answer::Settled(settled))) => Some((end, *settled)),
                    // Refused without an effect.
                    Some(_) => return,
                    None => None,
                };
                if let Some(lease) = self.lease(message, lease_number) {
                    lease.settlements.push(SettlementFacts {
                        intent,
                        begun,
                        answer,
                    });
                }
            }
            Operation::Extend {
                message,
                lease_number,
                length,
            } => {
                let Some(lease) = self.lease(message, lease_number) else {
                    return;
                };
                match answer {
                    Some((end, Answer::Extended(true))) => {
                        lease.expires = (begun.at + length, end.at + length)
                    }
                    Some((end, Answer::Extended(false))) => lease.refused_extensions.push(end),
                    Some(_) => {}
                    None => {
                        lease.expires.0 = lease.expires.0.min(begun.at + length);
                        lease.expires.1 = Duration::MAX;
                    }
                }
            }
        }
    }

    fn lease(&mut self, message: Label, number: u32) -> Option<&mut LeaseFacts> {
        let leases = &mut self.messages.get_mut(&message)?.leases;
        leases.iter_mut().find(|lease| lease.number == number)
    }

    fn add_leases(&mut self, begin: usize, answered: Moment, deliveries: &[Delivery]) {
        let begun = &self.events[begin];
        let HistoryStep::Begin(Operation::Lease { length }) = begun.step else {
            return;
        };
        for delivery in deliveries {
            let facts = self.messages.entry(delivery.message).or_default();
            facts.leases.push(LeaseFacts {
                number: delivery.lease_number,
                attempt: delivery.attempt,
                asked: Moment {
                    index: begin,
                    at: begun.at,
                },
                answered,
                expires: (begun.at + length, answered.at + length),
                settlements: Vec::new(),
                refused_extensions: Vec::new(),
            });
        }
    }

    /// Returns true if a lease may have ended at a moment, by a settlement, its expiry or a restart.
    fn may_have_ended(&self, lease: &LeaseFacts, now: Moment) -> bool {
        let mut settlements = lease.settlements.iter();
        self.may_have_expired(lease, now)
            || settlements
                .any(|settlement| settlement.may_have_taken_effect() && settlement.begun.index < now.index)
    }

    /// Returns true if a lease may have ended at a moment without a settlement.
    fn may_have_expired(&self, lease: &LeaseFacts, now: Moment) -> bool {
        let mut restarts = self.restarts.iter();
        now.at + CLOCK_DIFFERENCE_MAX >= lease.expires.0
            || restarts.any(|index| (lease.asked.index..now.index).contains(index))
    }

    fn check_messages(&mut self) {
        let mut violations = Vec::new();
        for (message, facts) in &self.messages {
            self.report.accepted += usize::from(facts.accepted.is_some());
            self.report.deliveries += facts.leases.len();
            self.report.duplicates += facts.leases.len().saturating_sub(1);
            let problems = self.problems_of(facts).into_iter();
            violations.extend(problems.map(|problem| Violation::new(*message, problem)));
        }
        self.report.violations.extend(violations);
    }

    fn problems_of(&self, facts: &MessageFacts) -> Vec<Problem> {
        let mut problems = Vec::new();
        if (facts.sent.is_none() || facts.refused) && !facts.leases.is_empty() {
            problems.push(Problem::NeverSent);
        }
        if facts.sent.is_some() && facts.leases.iter().any(|lease| lease.attempt > facts.tries) {
            problems.push(Problem::TooManyTries);
        }
        for pair in facts.leases.windows(2) {
            problems.extend(self.problem_of_next(&pair[0], &pair[1]));
        }
        for (index, lease) in facts.leases.iter().enumerate() {
            problems.extend(self.problem_of_lease(lease, index + 1 == facts.leases.len()));
        }
        if count_settled(facts, Settled::Done) > 1 {
            problems.push(Problem::DoneTwice);
        }
        if count_settled(facts, Settled::Dead) > 1 {
            problems.push(Problem::DeadTwice);
        }
        problems
    }

    /// Checks a lease against the one before it.
    fn problem_of_next(&self, lease: &LeaseFacts, next: &LeaseFacts) -> Option<Problem> {
        let is_final = |settlement: &SettlementFacts| {
            matches!(settlement.answer, Some((_, Settled::Done | Settled::Dead)))
        };
        let was_released = |settlement: &SettlementFacts| {
            settlement.intent == Intent::Released && settlement.may_have_taken_effect()
        };
        if lease.number == next.number {
            Some(Problem::LeasedTwice)
        } else if lease.settlements.iter().any(is_final) {
            Some(Problem::DeliveredAfterEnd)
        } else if !self.may_have_ended(lease, next.answered) {
            Some(Problem::DuplicateWithoutCause)
        } else if next.attempt <= lease.attempt && !lease.settlements.iter().any(was_released) {
            Some(Problem::AttemptRepeated)
        } else {
            None
        }
    }

    /// Checks the answers that the consumer of a lease got. The last lease of a message can succeed late.
    fn problem_of_lease(&self, lease: &LeaseFacts, is_last: bool) -> Option<Problem> {
        let (_, latest) = lease.expires;
        for settlement in &lease.settlements {
            let Some((end, settled)) = settlement.answer else {
                continue;
            };
            if settled != Settled::Stale {
                let may_be_late = is_last && settled == Settled::Done;
                if !may_be_late && settlement.begun.at > latest.saturating_add(CLOCK_DIFFERENCE_MAX) {
                    return Some(Problem::SettledLate);
                }
            } else if !self.may_have_ended(lease, end) {
                return Some(Problem::LeaseRevoked);
            }
        }
        let mut refused = lease.refused_extensions.iter();
        refused
            .any(|end| !self.may_have_ended(lease, *end))
            .then_some(Problem::LeaseRevoked)
    }

    /// Compares what the engine still holds with what the clients saw.
    fn check_remaining(&mut self, history: &History) {
        let mut stored = HashSet::new();
        for remaining in &history.remaining {
            let is_dead = remaining.state == MessageState::Dead;
            self.report.dead += usize::from(is_dead);
            let facts = self.messages.get(&remaining.message);
            let tries = facts.map_or(0, |facts| facts.tries);
            let problem = if !stored.insert(remaining.message) {
                Some(Problem::DeadTwice)
            } else if facts.is_some_and(|facts| count_settled(facts, Settled::Done) > 0) {
                Some(Problem::DoneAndStored)
            } else if is_dead && (remaining.attempt < tries || !remaining.has_error) {
                Some(Problem::DeadWithoutCause)
            } else {
                None
            };
            let violation = problem.map(|problem| Violation::new(remaining.message, problem));
            self.report.violations.extend(violation);
            if is_dead {
                self.add_unseen_lease(remaining.message);
            }
        }
        let is_lost = |facts: &MessageFacts| {
            let mut settlements = facts.leases.iter().flat_map(|lease| &lease.settlements);
            let may_be_done = settlements
                .any(|settlement| settlement.intent == Intent::Done && settlement.may_have_taken_effect());
            facts.accepted.is_some() && !may_be_done
        };
        let lost = self
            .messages
            .iter()
            .filter(|(message, facts)| !stored.contains(*message) && is_lost(facts));
        let violations = lost.map(|(message, _)| Violation::new(*message, Problem::Lost));
        self.report.violations.extend(violations);
    }

    /// Adds the lease in which a dead message died if its answer was lost. The message holds up its key until then.
    fn add_unseen_lease(&mut self, message: Label) {
        let events = self.events;
        let Some(facts) = self.messages.get_mut(&message) else {
            return;
        };
        // Latest known moment before the unseen lease. There is none if the message died in the last seen one.
        let before = match facts.leases.last() {
            // A released attempt does not count, so the message can return even from its last one.
            Some(last) => last
                .returned()
                .or_else(|| (last.attempt < facts.tries).then_some(last.asked)),
            None => facts.sent.map(|index| Moment {
                index,
                at: events[index].at,
            }),
        };
        let Some(before) = before else { return };
        let number = facts.leases.last().map_or(1, |last| last.number + 1);
        facts.leases.push(LeaseFacts {
            number,
            attempt: facts.tries,
            asked: before,
            answered: before,
            // Nobody could settle or extend it.
            expires: (before.at.saturating_add(self.shortest_lease), Duration::MAX),
            settlements: Vec::new(),
            refused_extensions: Vec::new(),
        });
    }

    /// Follows the time and checks each delivery of a message with an order key.
    fn check_keys(&mut self) {
        let mut keys: HashMap<u32, KeyFacts> = HashMap::new();
        let mut violations = Vec::new();
        for (index, event) in self.events.iter().enumerate() {
            let now = Moment { index, at: event.at };
            match &event.step {
                HistoryStep::End(begin, Answer::Enqueued) => {
                    if let HistoryStep::Begin(Operation::Enqueue {
                        message,
                        key: Some(key),
                        ..
                    }) = self.events[*begin].step
                    {
                        keys.entry(key).or_default().unfinished.push_back(message);
                    }
                }
                HistoryStep::End(_, Answer::Leased(deliveries)) => {
                    for delivery in deliveries {
                        let facts = self.messages.get(&delivery.message);
                        let Some(key) = facts.and_then(|facts| facts.key) else {
                            continue;
                        };
                        violations.extend(self.violation_of_key(keys.entry(key).or_default(), delivery, now));
                    }
                }
                _ => {}
            }
        }
        self.report.violations.extend(violations);
    }

    fn violation_of_key(&self, key: &mut KeyFacts, delivery: &Delivery, now: Moment) -> Option<Violation> {
        while let Some(first) = key.unfinished.front()
            && self.may_have_finished(&self.messages[first], now)
        {
            key.unfinished.pop_front();
        }
        let facts = &self.messages[&delivery.message];
        // Only an accepted message is certainly before those that are sent afterwards.
        let overtaken = key
            .unfinished
            .front()
            .filter(|first| **first != delivery.message && self.messages[*first].accepted < facts.sent);
        let lease = facts
            .leases
            .iter()
            .find(|lease| lease.number == delivery.lease_number)?;
        let leased = key.last.replace(*delivery).filter(|last| {
            let leases = &self.messages[&last.message].leases;
            last.message != delivery.message
                && leases.iter().any(|other| {
                    // Otherwise the two may have been leased in the reverse order.
                    let is_before =
                        other.answered.index < lease.asked.index || other.answered.index == now.index;
                    other.number == last.lease_number && is_before && !self.may_have_ended(other, now)
                })
        });
        let (problem, blocker) = match (overtaken, leased) {
            (Some(first), _) => (Problem::OutOfOrder, *first),
            (None, Some(last)) => (Problem::KeyLeasedTwice, last.message),
            (None, None) => return None,
        };
        Some(Violation {
            message: delivery.message,
            problem,
            blocker: Some(blocker),
        })
    }

    /// Returns true if a message may be done or dead at a moment.
    fn may_have_finished(&self, facts: &MessageFacts, now: Moment) -> bool {
        let may_have_finished = |lease: &LeaseFacts| {
            // A success can also follow the death of the message.
            let was_settled = |settlement: &SettlementFacts| {
                settlement
                    .answer
                    .is_some_and(|(_, settled)| !matches!(settled, Settled::Stale | Settled::Done))
            };
            let may_have_died = lease.attempt >= facts.tries
                && !lease.settlements.iter().any(was_settled)
                && self.may_have_expired(lease, now);
            let mut settlements = lease.settlements.iter();
            may_have_died
                || settlements
                    .any(|settlement| settlement.may_end_message() && settlement.begun.index < now.index)
        };
        facts.leases.iter().any(may_have_finished)
    }
}

/// Messages with one order key.
#[derive(Debug, Default)]
struct KeyFacts {
    /// Accepted messages in the order of their acceptance. The first one may not have finished.
    unfinished: VecDeque<Label>,
    last: Option<Delivery>,
}

/// Returns the number of accepted settlements after which the message was done or dead.
fn count_settled(facts: &MessageFacts, end: Settled) -> usize {
    let settlements = facts.leases.iter().flat_map(|lease| &lease.settlements);
    settlements
        .filter(|settlement| settlement.answer.is_some_and(|(_, settled)| settled == end))
        .count()
}
