//! `RoundMeter`: reads the usage of all sides between two rounds of turns.
//!
//! Nothing is measured meanwhile, so it reads as little as it can: all sides at once, and without their memory. The reading
//! after a round is also the one before the next. So the work that follows the last response of a round counts too.

use std::time::{Duration, Instant};

use cleave_load_generator::journal::Attempt;
use cleave_load_generator::meter::Meter;
use cleave_load_generator::open_loop::{OpenLoopPlan, turns};
use futures_util::future::join_all;

use crate::experiments::driver::{Driver, Outcome};
use crate::node::server_stats::ServerStats;

/// Sends one plan with a journal to each side, in turns. Returns the outcome of each, with its operations in the order of
/// the schedule.
pub(super) async fn take_turns(
    plans: &[OpenLoopPlan],
    meter: &mut RoundMeter<impl Meter<Reading = ServerStats>>,
    driver: &Driver<'_>,
) -> anyhow::Result<Vec<(Outcome, Vec<Attempt>)>> {
    let mut outcomes = turns::run(plans, meter, driver.stop, driver.sink).await?;
    // The readings also span the work before and after the turns, which is much of a short round.
    for outcome in &mut outcomes {
        outcome.elapsed_seconds = meter.interval.as_secs_f64();
    }

    let attempts = plans.iter().flat_map(|plan| &plan.journal).map(|journal| {
        let mut attempts = Vec::new();
        journal.read_into(&mut attempts);
        attempts
    });
    Ok(outcomes.into_iter().zip(attempts).collect())
}

/// The meter of consecutive rounds. Nothing else may be sent between them.
pub(super) struct RoundMeter<M: Meter> {
    sides: Vec<M>,
    /// The readings after the last round.
    last: Option<Vec<M::Reading>>,
    /// End of the last reading, and the time since the end of the one before it.
    read_at: Instant,
    interval: Duration,
}

impl<M: Meter> RoundMeter<M> {
    pub(super) fn new(sides: impl IntoIterator<Item = M>) -> Self {
        Self {
            sides: sides.into_iter().collect(),
            last: None,
            read_at: Instant::now(),
            interval: Duration::ZERO,
        }
    }

    async fn read_sides(&mut self) -> Vec<M::Reading> {
        let readings = join_all(self.sides.iter_mut().map(Meter::read)).await;

        let before = std::mem::replace(&mut self.read_at, Instant::now());
        self.interval = self.read_at - before;
        readings
    }
}

impl<M: Meter> Meter for RoundMeter<M> {
    type Reading = Vec<M::Reading>;

    async fn read(&mut self) -> Self::Reading {
        match self.last.take() {
            Some(last) => last,
            None => self.read_sides().await,
        }
    }

    async fn read_at_end(&mut self) -> Self::Reading {
        let readings = self.read_sides().await;
        self.last.insert(readings).clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Counts its readings.
    struct Counter(u32);

    impl Meter for Counter {
        type Reading = u32;

        async fn read(&mut self) -> u32 {
            self.0 += 1;
            self.0
        }

        async fn read_at_end(&mut self) -> u32 {
            panic!("this would also read the memory")
        }
    }

    #[tokio::test]
    async fn round_begins_with_the_readings_that_ended_the_last_one() {
        let mut meter = RoundMeter::new([Counter(0), Counter(10)]);
        for round in 1..=3 {
            assert_eq!(meter.read().await, [round, round + 10]);
            assert_eq!(meter.read_at_end().await, [round + 1, round + 11]);
        }
    }

    #[tokio::test]
    async fn interval_begins_at_the_last_reading_and_not_with_the_round() {
        let mut meter = RoundMeter::new([Counter(0)]);
        meter.read_at_end().await;
        let last = meter.read_at;

        meter.read().await;
        meter.read_at_end().await;
        assert_eq!(meter.interval, meter.read_at - last);
    }
}
