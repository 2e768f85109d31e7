//! `FailureReport`: results of repeated failures under load, printed as progress and as a table for the documentation.
//!
//! Each failure is a round. After a round that breaks a promise, the others continue with a new cluster, and the report
//! fails at the end. An environment variable sets the number of rounds.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

use cleave_protocol::format;
use cleave_queue_engines::conformance::history::{History, HistoryStep, Operation, Problem, check};

/// Number of rounds after which a new cluster starts, so that its history stays short.
const CLUSTER_ROUNDS: u32 = 10;
/// Number of clusters in a row that may fail before their first round. Another one would hardly start.
const FAILED_STARTS_MAX: u32 = 2;
/// Length of a failure's reason in the last message. The complete one was printed before.
const REASON_CHARS: usize = 300;

/// Results of the rounds of one test.
#[derive(Debug)]
pub(crate) struct FailureReport {
    /// What fails, in plural.
    subject: &'static str,
    rounds: u32,
    begun: u32,
    started: Instant,
    detected: Vec<Duration>,
    recovered: Vec<Duration>,
    calls: u64,
    failed_calls: u64,
    messages: u64,
    lost_messages: u64,
    problems: Vec<String>,
}

impl FailureReport {
    /// Creates the report of as many rounds as the variable says.
    pub(crate) fn new(subject: &'static str, variable: &str, default: u32) -> Self {
        let rounds = std::env::var(variable);
        Self {
            subject,
            rounds: rounds.map_or(default, |rounds| rounds.parse().expect("a number of rounds")),
            begun: 0,
            started: Instant::now(),
            detected: Vec::new(),
            recovered: Vec::new(),
            calls: 0,
            failed_calls: 0,
            messages: 0,
            lost_messages: 0,
            problems: Vec::new(),
        }
    }

    /// Runs clusters until all rounds have begun. `test_cluster` gets the number of its rounds.
    pub(crate) fn run(&mut self, mut test_cluster: impl FnMut(u32, &mut Self)) {
        let mut failed_starts = 0;
        while self.begun < self.rounds && failed_starts < FAILED_STARTS_MAX {
            let begun = self.begun;
            let rounds = CLUSTER_ROUNDS.min(self.rounds - begun);
            let outcome = catch_unwind(AssertUnwindSafe(|| test_cluster(rounds, self)));
            match outcome {
                Ok(()) => failed_starts = 0,
                Err(panic) => {
                    let has_started = self.begun > begun;
                    failed_starts = if has_started { 0 } else { failed_starts + 1 };
                    self.begun += u32::from(!has_started);
                    let reason = describe_panic(&*panic);
                    let problem = format!("round {} of {}: {reason}", self.begun, self.rounds);
                    eprintln!("FAILED {problem}");
                    self.problems.push(problem);
                }
            }
        }
    }

    /// Begins a round.
    pub(crate) fn begin_round(&mut self) {
        self.begun += 1;
    }

    /// Records and prints how long the detection of a failure and the recovery from it took, both from its begin.
    pub(crate) fn end_round(&mut self, failure: &str, detected: Duration, recovered: Duration) {
        self.detected.push(detected);
        self.recovered.push(recovered);
        eprintln!(
            "round {} of {}, {failure}: detected after {}, recovered after {}; so far {} and {} (p50, max), {} in all",
            self.begun,
            self.rounds,
            format_duration(detected),
            format_duration(recovered),
            p50_and_max(&self.detected),
            p50_and_max(&self.recovered),
            format_duration(self.started.elapsed()),
        );
    }

    /// Adds calls that clients have made during the rounds. `unexpected` are the errors that no failure explains.
    pub(crate) fn add_calls(&mut self, calls: u32, failed: u32, unexpected: Vec<String>) {
        self.calls += u64::from(calls);
        self.failed_calls += u64::from(failed);
        self.problems.extend(unexpected);
    }

    /// Adds the messages that clients have sent during the rounds. Panics if one was lost or violated another promise
    /// of its queue.
    #[track_caller]
    pub(crate) fn check_messages(&mut self, history: &History) {
        let is_sent = |step: &HistoryStep| matches!(step, HistoryStep::Begin(Operation::Enqueue { .. }));
        let sent = history.events.iter().filter(|event| is_sent(&event.step)).count();
        let checked = check(history);
        let problems = checked.violations.iter().map(|violation| violation.problem);
        self.lost_messages += problems.filter(|problem| *problem == Problem::Lost).count() as u64;
        self.messages += checked.accepted as u64;
        self.calls += sent as u64;
        self.failed_calls += sent.saturating_sub(checked.accepted) as u64;
        if let Err(broken) = history.verify() {
            panic!("{broken}");
        }
    }

    /// Prints the results as a table. Panics if a round has failed.
    pub(crate) fn finish(self) {
        assert!(self.begun > 0, "no round has begun");
        eprintln!(
            "\n| failures | detection: p50, max | recovery: p50, max | failed calls | lost messages |\n\
             |---|---|---|---|---|\n\
             | {} {} | {} | {} | {} of {} | {} of {} |\n",
            self.recovered.len(),
            self.subject,
            p50_and_max(&self.detected),
            p50_and_max(&self.recovered),
            format::count(self.failed_calls),
            format::count(self.calls),
            format::count(self.lost_messages),
            format::count(self.messages),
        );
        let problems = self.problems.iter();
        let problems: Vec<String> = problems
            .map(|problem| problem.chars().take(REASON_CHARS).collect())
            .collect();
        assert!(
            problems.is_empty(),
            "{} of {} rounds have ended, with these problems:\n{}",
            self.recovered.len(),
            self.rounds,
            problems.join("\n")
        );
    }
}

fn format_duration(duration: Duration) -> String {
    format::duration(duration.as_nanos() as u64)
}

/// Formats the median and the maximum.
fn p50_and_max(durations: &[Duration]) -> String {
    let mut sorted = durations.to_vec();
    sorted.sort_unstable();
    match (sorted.get(sorted.len().saturating_sub(1) / 2), sorted.last()) {
        (Some(p50), Some(max)) => format!("{}, {}", format_duration(*p50), format_duration(*max)),
        _ => "none".to_owned(),
    }
}

/// Returns the first line of a panic's message.
fn describe_panic(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
    let first = text.and_then(|text| text.lines().next());
    first.unwrap_or("unknown reason").to_owned()
}

#[test]
fn rounds_continue_after_a_failed_one() {
    let mut report = FailureReport::new("tests", "CLEAVE_NO_ROUNDS", 2 * CLUSTER_ROUNDS + 5);
    let mut clusters = 0;
    report.run(|rounds, report| {
        clusters += 1;
        for round in 0..rounds {
            report.begin_round();
            assert!(
                (clusters, round) != (2, 3),
                "the fourth round of the second cluster"
            );
            report.end_round("a test", Duration::from_secs(1), Duration::from_secs(2));
        }
    });
    assert_eq!((report.begun, report.recovered.len()), (25, 24));
    assert_eq!(
        report.problems,
        ["round 14 of 25: the fourth round of the second cluster"]
    );
}
