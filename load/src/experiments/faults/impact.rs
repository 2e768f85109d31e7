//! Evaluates the operations during and after a fault, against the same operations without it. Pure.

use std::ops::Range;
use std::time::{Duration, Instant};

use cleave_common::statistics::{Estimate, Test};
use cleave_load_generator::journal::Attempt;
use cleave_load_model::scenario::Scenario;

use crate::reports::faults::{Impact, OperationImpact, Recovery};

/// Number of successes in a row that end any outage, however few operations it had hit.
const SUCCESSES_MAX: f64 = 20.0;
/// Number of successes in a row that end an outage in which every operation failed.
const SUCCESSES_MIN: f64 = 3.0;

/// Attempts of one operation in some time.
#[derive(Debug, Clone, Copy, Default)]
struct Tally {
    performed: u64,
    failed: u64,
    succeeded_requests: usize,
}

impl Tally {
    fn new<'a>(attempts: impl IntoIterator<Item = &'a Attempt>) -> Self {
        attempts.into_iter().fold(Self::default(), |tally, attempt| Self {
            performed: tally.performed + 1,
            failed: tally.failed + u64::from(attempt.failure.is_some()),
            succeeded_requests: tally.succeeded_requests + attempt.succeeded,
        })
    }

    fn failures(self) -> Estimate {
        Estimate::share(self.failed, self.performed)
    }

    /// Returns the successful requests of an average attempt.
    fn successes(self) -> Option<f64> {
        (self.performed > 0).then(|| self.succeeded_requests as f64 / self.performed as f64)
    }
}

/// One operation since the start of a fault.
struct Course<'a> {
    without_fault: Tally,
    during: Tally,
    /// Number of attempts that began before the end of the fault.
    begun: usize,
    attempts: Vec<&'a Attempt>,
}

/// How a fault has affected an operation.
#[derive(Debug, Clone, Copy)]
enum Outage {
    None,
    /// The starts of its first and its last failed attempt.
    Over {
        first: Instant,
        last: Instant,
    },
    Lasting,
}

impl Course<'_> {
    fn is_affected(&self) -> bool {
        if self.without_fault.failed == 0 {
            return self.during.failed > 0;
        }
        let increase = self.during.failures().minus(self.without_fault.failures());
        increase.interval(Test::new(1).risk()).0 > 0.0
    }

    /// Finds the point at which the failures return to their usual share, with a cumulative sum. The last failure would
    /// not do: operations also fail without a fault, and a visitor who gave up may fail again much later.
    fn outage(&self) -> Outage {
        if !self.is_affected() {
            return Outage::None;
        }

        let threshold = f64::midpoint(self.during.failures().value, self.without_fault.failures().value);
        let mut end = self.begun;
        let mut excess = 0.0;
        for (index, attempt) in self.attempts.iter().enumerate().skip(end) {
            excess += f64::from(attempt.failure.is_some()) - threshold;
            if excess > 0.0 {
                end = index + 1;
                excess = 0.0;
            }
        }

        let is_over = -excess >= (SUCCESSES_MIN / 2.0).min(SUCCESSES_MAX * threshold);
        let failed = || {
            self.attempts[..end]
                .iter()
                .filter(|attempt| attempt.failure.is_some())
        };
        match failed().next().zip(failed().next_back()).filter(|_| is_over) {
            Some((first, last)) => Outage::Over {
                first: first.began,
                last: last.began,
            },
            None => Outage::Lasting,
        }
    }

    /// Returns the start of the first attempt after a time.
    fn next_after(&self, time: Instant) -> Option<Instant> {
        self.attempts
            .iter()
            .map(|attempt| attempt.began)
            .find(|began| *began > time)
    }
}

/// Returns the figures of a fault. Both lists are in the order of the starts.
pub(super) fn evaluate(
    scenario: &Scenario,
    without_fault: &[Attempt],
    attempts: &[Attempt],
    fault: &Range<Instant>,
) -> Impact {
    let attempts = &attempts[attempts.partition_point(|attempt| attempt.began < fault.start)..];
    let course = |operation: usize| {
        let is_own = |attempt: &&Attempt| attempt.operation == operation;
        let attempts = Vec::from_iter(attempts.iter().filter(is_own));
        let begun = attempts.partition_point(|attempt| attempt.began < fault.end);
        let usual = without_fault.iter().filter(is_own);
        let successes = usual.clone().filter(|attempt| attempt.failure.is_none());
        let longest = successes.map(|attempt| attempt.ended - attempt.began).max();
        Course {
            without_fault: Tally::new(usual),
            during: tally_until(&attempts[..begun], fault.end, longest.unwrap_or_default()),
            begun,
            attempts,
        }
    };
    let courses = Vec::from_iter((0..scenario.operations.len()).map(course));

    let named = scenario.operation_names().into_iter().zip(&courses);
    let operations = Vec::from_iter(named.map(|(name, course)| {
        let Tally {
            performed, failed, ..
        } = Tally::new(course.attempts.iter().copied());
        let outage_seconds = match course.outage() {
            Outage::None => Some(0.0),
            Outage::Over { first, last } => course.next_after(last).map(|end| (end - first).as_secs_f64()),
            Outage::Lasting => None,
        };
        OperationImpact {
            name,
            performed,
            failed,
            outage_seconds,
        }
    }));

    // An operation that had to wait for a user may have been sent only after the fault.
    let is_on_time = attempts.iter().all(|attempt| attempt.waited < scenario.timeout);
    let share = success_share(scenario, &courses).filter(|_| is_on_time);
    let failures = || attempts.iter().filter_map(|attempt| attempt.failure.as_ref());
    Impact {
        success_share: share.map(|share| share.value),
        success_error: share.map_or(0.0, |share| share.variance.sqrt()),
        recovery: recovery(&courses, fault.end),
        failed: failures().count() as u64,
        shed: failures().filter(|failure| failure.is_shed()).count() as u64,
        outage_seconds: operations.iter().try_fold(0.0, |longest, operation| {
            Some(operation.outage_seconds?.max(longest))
        }),
        operations,
        ..Impact::default()
    }
}

/// Counts the attempts that began during a fault. A success after its end is left out if it took longer than any without
/// the fault, because it may have waited the fault out behind slow calls.
fn tally_until(begun: &[&Attempt], fault_end: Instant, usual_max: Duration) -> Tally {
    // The last ones can reach the handler after the fault, whatever they need.
    let early = begun.partition_point(|attempt| attempt.began + usual_max <= fault_end);
    let all = if early > 0 { &begun[..early] } else { begun }.iter().copied();

    let is_decided = |attempt: &&Attempt| {
        attempt.failure.is_some() || attempt.ended <= fault_end.max(attempt.began + usual_max)
    };
    let decided = Tally::new(all.clone().filter(is_decided));
    if decided.performed > 0 { decided } else { Tally::new(all) }
}

/// A value, with the variance that operations cause which fail only sometimes.
#[derive(Debug, Clone, Copy, Default)]
struct Measured {
    value: f64,
    variance: f64,
}

/// Weights each operation as the scenario does, so the share does not depend on how often each happened to be sent.
fn success_share(scenario: &Scenario, courses: &[Course<'_>]) -> Option<Measured> {
    let successes = |tally: fn(&Course<'_>) -> Tally| {
        let mut sum = Measured::default();
        for (operation, tally) in scenario.operations.iter().zip(courses.iter().map(tally)) {
            let weight = f64::from(operation.weight);
            let failed = tally.failures().value;
            sum.value += weight * tally.successes()?;
            sum.variance += (weight * operation.steps.len() as f64).powi(2) * failed * (1.0 - failed)
                / tally.performed as f64;
        }
        Some(sum)
    };
    let during = successes(|course| course.during)?;
    let usual = successes(|course| course.without_fault).filter(|usual| usual.value > 0.0)?;

    let value = (during.value / usual.value).min(1.0);
    let variance = (during.variance + value.powi(2) * usual.variance) / usual.value.powi(2);
    Some(Measured { value, variance })
}

fn recovery(courses: &[Course<'_>], fault_end: Instant) -> Option<Recovery> {
    let mut last_failure = None;
    for course in courses {
        match course.outage() {
            Outage::None => {}
            Outage::Over { last, .. } => last_failure = last_failure.max(Some(last)),
            Outage::Lasting => return None,
        }
    }

    let Some(last_failure) = last_failure else {
        return Some(Recovery::default());
    };
    let affected = courses.iter().filter(|course| course.is_affected());
    let recovered = affected
        .filter_map(|course| course.next_after(last_failure.max(fault_end)))
        .min()?;
    Some(Recovery {
        min_seconds: last_failure.saturating_duration_since(fault_end).as_secs_f64(),
        max_seconds: (recovered - fault_end).as_secs_f64(),
    })
}

#[cfg(test)]
mod tests {
    use cleave_load_generator::client::Failure;

    use super::*;

    const BROWSE: usize = 0;
    const PAY: usize = 1;

    /// Evaluates a fault from 1 s to 5 s, of 9 s in which the two operations take turns every 10 ms. The arguments say
    /// if an operation fails at a time in ms.
    fn impact(fails_anyway: fn(usize, u64) -> bool, fails: fn(usize, u64) -> bool) -> Impact {
        let text = "[[operations]]\nname = 'browse'\nweight = 8\nsteps = [{ path = '/' }]\n\
                    [[operations]]\nname = 'pay'\nweight = 1\nsteps = [{ path = '/' }, { path = '/pay' }]";
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let attempts = |has_fault: bool| {
            Vec::from_iter((0..900).map(|index| {
                let (operation, ms) = (index as usize % 2, index * 10);
                let has_failed = fails_anyway(operation, ms) || (has_fault && fails(operation, ms));
                Attempt {
                    operation,
                    began: at(ms),
                    ended: at(ms + 1),
                    waited: Duration::ZERO,
                    succeeded: operation + usize::from(!has_failed),
                    failure: has_failed.then_some(Failure::Timeout),
                }
            }))
        };
        evaluate(
            &Scenario::parse(text).unwrap(),
            &attempts(false),
            &attempts(true),
            &(at(1_000)..at(5_000)),
        )
    }

    #[test]
    fn share_is_that_of_the_requests_of_the_scenario() {
        let found = impact(
            |_, _| false,
            |operation, ms| operation == PAY && (1_000..5_300).contains(&ms),
        );
        assert_eq!((found.success_share, found.success_error), (Some(0.9), 0.0));
        assert_eq!(
            (
                found.recovery.map(|time| (time.min_seconds, time.max_seconds)),
                found.outage_seconds
            ),
            (Some((0.29, 0.31)), Some(4.3))
        );
        assert_eq!(found.operations[BROWSE].outage_seconds, Some(0.0));
    }

    #[test]
    fn failures_without_the_fault_are_not_blamed_on_it() {
        let every_other = |operation, ms: u64| operation == BROWSE && ms.is_multiple_of(40);
        let harmless = impact(every_other, |_, _| false);
        assert_eq!(
            (harmless.success_share, harmless.outage_seconds),
            (Some(1.0), Some(0.0))
        );
        // Half of 200 and of 450 attempts fail, with a weight of 8 in 6 successful requests.
        assert!((harmless.success_error - 0.0567).abs() < 0.001, "{harmless:?}");

        let found = impact(every_other, |operation, ms| {
            operation == BROWSE && (1_000..5_500).contains(&ms)
        });
        assert_eq!(
            (
                found.success_share,
                found.recovery.map(|time| (time.min_seconds, time.max_seconds))
            ),
            (Some(2.0 / 6.0), Some((0.48, 0.5)))
        );
    }

    #[test]
    fn visitor_who_fails_again_later_does_not_prolong_the_outage() {
        let found = impact(
            |_, _| false,
            |operation, ms| operation == PAY && ((1_000..5_000).contains(&ms) || ms == 8_990),
        );
        assert_eq!(found.outage_seconds, Some(4.0));
    }

    #[test]
    fn requests_that_wait_for_the_end_of_the_fault_have_not_succeeded_during_it() {
        let scenario = Scenario::parse("[[operations]]\nname = 'a'\nsteps = [{ path = '/' }]").unwrap();
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);

        // The first 64 calls occupy all instances for 2 s.
        let attempts = Vec::from_iter((0..150).map(|index| {
            let has_failed = index < 64;
            Attempt {
                operation: 0,
                began: at(index * 20),
                ended: at(if has_failed { index * 20 + 1_000 } else { index.max(100) * 20 + 1 }),
                waited: Duration::ZERO,
                succeeded: usize::from(!has_failed),
                failure: has_failed.then_some(Failure::Timeout),
            }
        }));

        let found = evaluate(&scenario, &attempts[100..], &attempts, &(start..at(2_000)));
        assert_eq!(found.success_share, Some(0.0));
    }

    #[test]
    fn long_operation_keeps_its_successes_after_the_end_of_the_fault() {
        let scenario = Scenario::parse("[[operations]]\nname = 'a'\nsteps = [{ path = '/' }]").unwrap();
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);

        for length_ms in [500, 3_000] {
            let attempts = Vec::from_iter((0..150).map(|index| {
                let has_failed = index < 100 && index % 2 == 0;
                Attempt {
                    operation: 0,
                    began: at(index * 20),
                    ended: at(index * 20 + length_ms),
                    waited: Duration::ZERO,
                    succeeded: usize::from(!has_failed),
                    failure: has_failed.then_some(Failure::Timeout),
                }
            }));

            let found = evaluate(&scenario, &attempts[100..], &attempts, &(start..at(2_000)));
            assert_eq!(found.success_share, Some(0.5));
        }
    }

    #[test]
    fn long_operation_that_reaches_the_handler_after_the_fault_does_not_count() {
        let scenario = Scenario::parse("[[operations]]\nname = 'a'\nsteps = [{ path = '/' }]").unwrap();
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);

        // Each takes 2.3 s, and calls the handler in its last 100 ms.
        let attempts = Vec::from_iter((0..20).map(|second| {
            let has_failed = second * 1_000 + 2_200 < 7_000;
            Attempt {
                operation: 0,
                began: at(second * 1_000),
                ended: at(second * 1_000 + 2_300),
                waited: Duration::ZERO,
                succeeded: usize::from(!has_failed),
                failure: has_failed.then_some(Failure::Timeout),
            }
        }));

        let found = evaluate(&scenario, &attempts[10..], &attempts, &(start..at(7_000)));
        assert_eq!(found.success_share, Some(0.0));
    }

    #[test]
    fn outage_without_an_end_has_no_time() {
        let found = impact(|_, _| false, |operation, ms| operation == PAY && ms >= 1_000);
        assert_eq!(
            (
                found.recovery.map(|time| (time.min_seconds, time.max_seconds)),
                found.outage_seconds
            ),
            (None, None)
        );
    }
}
