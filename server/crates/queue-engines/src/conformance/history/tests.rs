//! Tests of the checker: a valid history, and one history for each broken promise.

use super::*;

const LEASE: Duration = Duration::from_secs(1);
const TRIES: u32 = 3;

/// A history in which each event takes 10 ms.
#[derive(Default)]
struct Script {
    now: Duration,
    history: History,
}

impl Script {
    fn step(&mut self, step: HistoryStep) -> usize {
        self.now += Duration::from_millis(10);
        self.history.events.push(Event {
            at: self.now,
            client: 0,
            step,
        });
        self.history.events.len() - 1
    }

    fn run(&mut self, operation: Operation, answer: Answer) {
        let begin = self.step(HistoryStep::Begin(operation));
        self.step(HistoryStep::End(begin, answer));
    }

    fn send(&mut self, message: Label, key: Option<u32>) {
        let operation = Operation::Enqueue {
            message,
            key,
            tries: TRIES,
        };
        self.run(operation, Answer::Enqueued);
    }

    fn lease(&mut self, message: Label, lease_number: u32, attempt: u32) {
        let delivery = Delivery {
            message,
            lease_number,
            attempt,
        };
        self.run(Operation::Lease { length: LEASE }, Answer::Leased(vec![delivery]));
    }

    fn settle(&mut self, message: Label, lease_number: u32, intent: Intent, settled: Settled) {
        let operation = Operation::Settle {
            message,
            lease_number,
            intent,
        };
        self.run(operation, Answer::Settled(settled));
    }

    fn finish(&mut self, message: Label, lease_number: u32) {
        self.settle(message, lease_number, Intent::Done, Settled::Done);
    }

    fn fail(&mut self, message: Label, lease_number: u32) {
        let settled = Settled::Retry { due_ms: 0 };
        self.settle(message, lease_number, Intent::Failed, settled);
    }

    fn keep(&mut self, message: Label, state: MessageState, attempt: u32) {
        self.history.remaining.push(Remaining {
            message,
            state,
            attempt,
            has_error: true,
        });
    }
}

#[test]
fn valid_history_has_no_violations() {
    let mut script = Script::default();
    // Failed, released, expired, then done.
    script.send(1, None);
    script.lease(1, 1, 1);
    script.fail(1, 1);
    script.lease(1, 2, 2);
    script.settle(1, 2, Intent::Released, Settled::Retry { due_ms: 0 });
    script.lease(1, 3, 2);
    let extension = Operation::Extend {
        message: 1,
        lease_number: 3,
        length: LEASE,
    };
    script.run(extension.clone(), Answer::Extended(true));
    script.now += LEASE;
    script.run(extension, Answer::Extended(false));
    script.lease(1, 4, 3);
    script.settle(1, 3, Intent::Done, Settled::Stale);
    script.finish(1, 4);
    // A restart ends a lease. The last try expires.
    script.send(2, None);
    script.lease(2, 1, 1);
    script.step(HistoryStep::Restart);
    script.lease(2, 2, 2);
    script.fail(2, 2);
    script.lease(2, 3, 3);
    script.keep(2, MessageState::Dead, 3);
    // Messages with one key in order, the first one with an unknown end.
    script.send(3, Some(1));
    script.send(4, Some(1));
    script.lease(3, 1, 1);
    let settlement = Operation::Settle {
        message: 3,
        lease_number: 1,
        intent: Intent::Done,
    };
    script.run(settlement, Answer::Unknown);
    script.lease(4, 1, 1);
    script.finish(4, 1);
    // It is unknown whether this message was accepted.
    let enqueue = Operation::Enqueue {
        message: 5,
        key: None,
        tries: TRIES,
    };
    script.step(HistoryStep::Begin(enqueue));
    let report = check(&script.history);
    assert!(report.violations.is_empty(), "{:?}", report.violations);
    assert_eq!((report.accepted, report.deliveries), (4, 9));
    assert_eq!((report.duplicates, report.dead), (5, 1));
}

fn lease_two_messages_of_a_key(script: &mut Script) {
    // Sent at the same time, so each may be the first one.
    let begins = [1, 2].map(|message| {
        script.step(HistoryStep::Begin(Operation::Enqueue {
            message,
            key: Some(1),
            tries: TRIES,
        }))
    });
    for begin in begins {
        script.step(HistoryStep::End(begin, Answer::Enqueued));
    }
    script.lease(2, 1, 1);
    script.lease(1, 1, 1);
    script.finish(1, 1);
    script.finish(2, 1);
}

/// Writes the events of a history.
type Write = fn(&mut Script);

/// Checks one history for each problem, which must be its only one.
fn assert_found(histories: &[(Problem, Write)]) {
    for (expected, write) in histories {
        let mut script = Script::default();
        write(&mut script);
        let violations = check(&script.history).violations;
        let problems: Vec<Problem> = violations.iter().map(|violation| violation.problem).collect();
        assert_eq!(problems, [*expected], "{}", script.history.describe(1));
    }
}

#[test]
fn lost_and_unexpected_messages_are_found() {
    let histories: [(Problem, Write); 8] = [
        (Problem::Lost, |script| script.send(1, None)),
        (Problem::NeverSent, |script| script.lease(1, 1, 1)),
        (Problem::DeliveredAfterEnd, |script| {
            script.send(1, None);
            script.lease(1, 1, 1);
            script.finish(1, 1);
            script.lease(1, 2, 2);
        }),
        (Problem::DoneTwice, |script| {
            script.send(1, None);
            script.lease(1, 1, 1);
            script.finish(1, 1);
            script.finish(1, 1);
        }),
        (Problem::DoneAndStored, |script| {
            script.send(1, None);
            script.lease(1, 1, 1);
            script.finish(1, 1);
            script.keep(1, MessageState::Ready, 1);
        }),
        (Problem::DeadTwice, |script| {
            script.send(1, None);
            script.keep(1, MessageState::Dead, TRIES);
            script.keep(1, MessageState::Dead, TRIES);
        }),
        (Problem::DeadWithoutCause, |script| {
            script.send(1, None);
            script.keep(1, MessageState::Dead, TRIES - 1);
        }),
        (Problem::TooManyTries, |script| {
            script.send(1, None);
            for attempt in 1..=TRIES + 1 {
                script.lease(1, attempt, attempt);
                script.fail(1, attempt);
            }
            script.keep(1, MessageState::Ready, TRIES + 1);
        }),
    ];
    assert_found(&histories);
}

#[test]
fn wrong_leases_and_order_are_found() {
    let histories: [(Problem, Write); 7] = [
        (Problem::AttemptRepeated, |script| {
            script.send(1, None);
            script.lease(1, 1, 1);
            script.fail(1, 1);
            script.lease(1, 2, 1);
            script.finish(1, 2);
        }),
        (Problem::LeasedTwice, |script| {
            script.send(1, None);
            script.lease(1, 1, 1);
            script.lease(1, 1, 1);
            script.finish(1, 1);
        }),
        (Problem::DuplicateWithoutCause, |script| {
            script.send(1, None);
            script.lease(1, 1, 1);
            script.lease(1, 2, 2);
            script.finish(1, 2);
        }),
        (Problem::LeaseRevoked, |script| {
            script.send(1, None);
            script.lease(1, 1, 1);
            script.settle(1, 1, Intent::Done, Settled::Stale);
            script.keep(1, MessageState::Ready, 1);
        }),
        (Problem::SettledLate, |script| {
            script.send(1, None);
            script.lease(1, 1, 1);
            script.now += LEASE * 2;
            script.fail(1, 1);
            script.keep(1, MessageState::Ready, 1);
        }),
        (Problem::OutOfOrder, |script| {
            script.send(1, Some(1));
            script.send(2, Some(1));
            for message in [2, 1] {
                script.lease(message, 1, 1);
                script.finish(message, 1);
            }
        }),
        (Problem::KeyLeasedTwice, lease_two_messages_of_a_key),
    ];
    assert_found(&histories);
}

/// A consumer releases the last attempt of a message. The answer to the next lease is lost, so the message dies unseen.
#[test]
fn message_that_dies_unseen_holds_up_its_key_until_its_lease_expires() {
    let overtaken = Violation {
        message: 2,
        problem: Problem::OutOfOrder,
        blocker: Some(1),
    };
    let histories = [(LEASE, None), (Duration::ZERO, Some(overtaken))];
    for (pause, expected) in histories {
        let mut script = Script::default();
        script.send(1, Some(1));
        script.send(2, Some(1));
        for attempt in 1..TRIES {
            script.lease(1, attempt, attempt);
            script.fail(1, attempt);
        }
        script.lease(1, TRIES, TRIES);
        script.settle(1, TRIES, Intent::Released, Settled::Retry { due_ms: 0 });
        script.run(Operation::Lease { length: LEASE }, Answer::Unknown);
        script.now += pause;
        script.lease(2, 1, 1);
        script.finish(2, 1);
        script.keep(1, MessageState::Dead, TRIES);
        let violations = check(&script.history).violations;
        assert_eq!(violations, Vec::from_iter(expected), "after {pause:?}");
    }
}
