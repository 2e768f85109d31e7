//! Sends one schedule to several sides at once. They serve each operation in turns, in an order that is drawn for it.
//!
//! A turn follows the one before it by a fixed time, and does not wait for its response. That time is the average gap
//! between all turns, so the turns of one operation overlap less than others do. A random shift keeps Poisson arrivals
//! what they are, so each side gets the load of its plan.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use cleave_load_model::schedule::{Arrival, splitmix64};
use tokio::task::JoinSet;

use super::{OpenLoopOutcome, OpenLoopPlan, START_DELAY, due, spawn_thread, wait_for_start};
use crate::meter::Meter;
use crate::progress::{Event, Sink, Window};
use crate::recorder::{Recorder, nanos};
use crate::stop::Stop;
use crate::worker_thread::StartLine;

/// Salt that makes the order of an operation's turns independent of its values.
const ORDER: u64 = 0x4F52_4445;

/// One of the sides that get requests at the same time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Lane {
    pub(super) side: usize,
    pub(super) sides: usize,
    /// False if the sides only divide the users, and each keeps the times of its schedule.
    pub(super) takes_turns: bool,
}

impl Lane {
    /// Moves each arrival to the turn of this side. A turn beyond `length` comes at the beginning instead, where it fills
    /// the gap that the shift leaves.
    pub(super) fn shift(
        self,
        schedule: impl Iterator<Item = Arrival> + 'static,
        operations_per_s: f64,
        length: Duration,
    ) -> Box<dyn Iterator<Item = Arrival>> {
        if !self.takes_turns {
            return Box::new(schedule);
        }

        let gap_ns = 1e9 / (operations_per_s * self.sides as f64);
        let shifted = schedule.map(|arrival| {
            let delay_ns = (self.position(&arrival) as f64 * gap_ns) as u64;
            Arrival {
                at_ns: (arrival.at_ns + delay_ns) % nanos(length),
                ..arrival
            }
        });
        let mut turns: Vec<Arrival> = shifted.collect();
        turns.sort_by_key(|turn| turn.at_ns);
        Box::new(turns.into_iter())
    }

    /// Returns the number of sides that serve an arrival before this one.
    fn position(self, arrival: &Arrival) -> usize {
        let lot = |side: usize| splitmix64(splitmix64(arrival.draw, ORDER), side as u64);
        (0..self.sides).filter(|side| lot(*side) < lot(self.side)).count()
    }

    /// Returns how long after the recorded time a response still counts for the throughput. Turns have no warm-up, so
    /// their last responses stand for those that a running system would give at the beginning.
    pub(super) fn overrun(self, duration: Duration) -> Duration {
        if self.takes_turns { duration / 2 } else { Duration::ZERO }
    }
}

/// Runs the plans of all sides to their end, or until `stop`. They differ only in their target, label and journal, and
/// have no warm-up. Each side has a meter, which is read while nothing is sent.
pub async fn run<M: Meter>(
    plans: &[OpenLoopPlan],
    meters: &mut [M],
    stop: &Stop,
    sink: &Sink,
) -> anyhow::Result<Vec<OpenLoopOutcome<M::Reading>>> {
    let first = plans.first().context("take turns without a side")?;
    let threads = first.threads * plans.len();
    first
        .work
        .set_up_threads(first.users, threads, stop, sink)
        .await?;

    let mut before = Vec::new();
    for meter in meters.iter_mut() {
        before.push(meter.read().await);
    }

    let windows: Vec<Window> = plans.iter().map(|_| Window::default()).collect();
    let (start, recorders) = send(plans, &windows, stop).await?;
    let ended = Instant::now();
    let elapsed = ended.saturating_duration_since(start);
    let interrupted = stop.is_stopped();
    let recorded = if interrupted { elapsed.min(first.duration) } else { first.duration };

    for (plan, window) in plans.iter().zip(&windows).filter(|_| !interrupted) {
        sink(&Event::Second(
            window.take(&plan.label, recorded, false).per_second(),
        ));
    }

    let mut outcomes = Vec::new();
    for ((recorder, before), meter) in recorders.into_iter().zip(before).zip(meters) {
        outcomes.push(OpenLoopOutcome {
            recorder,
            before,
            during: Vec::new(),
            after: meter.read_at_end().await,
            period: start.min(ended)..ended,
            seconds: recorded.as_secs_f64(),
            elapsed_seconds: elapsed.as_secs_f64(),
            due: due(first, recorded),
            interrupted,
        });
    }
    Ok(outcomes)
}

/// Gives each side threads of its own, with one start. Returns that, and the requests of each side.
async fn send(
    plans: &[OpenLoopPlan],
    windows: &[Window],
    stop: &Stop,
) -> anyhow::Result<(Instant, Vec<Recorder>)> {
    let threads: usize = plans.iter().map(|plan| plan.threads).sum();
    let start_line = Arc::new(StartLine::new(threads + 1, START_DELAY));
    let sides = plans.len();

    let mut workers = JoinSet::new();
    for (side, (plan, window)) in plans.iter().zip(windows).enumerate() {
        for index in 0..plan.threads {
            let lane = Lane {
                side,
                sides,
                takes_turns: sides > 1,
            };
            let thread = spawn_thread(plan, lane, index, &start_line, stop, window)?;
            workers.spawn(async move { anyhow::Ok((side, thread.join().await?)) });
        }
    }
    let start = wait_for_start(&start_line, &mut workers).await?;

    // Merging needs CPU time, so it waits until no side is measured any more.
    let ended = workers.join_all().await;
    let mut recorders = vec![Recorder::new(plans[0].work.scenario.operations.len()); sides];
    for worker in ended {
        let (side, recorder) = worker?;
        recorders[side].merge_thread(&recorder);
    }
    Ok((start, recorders))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use cleave_load_model::schedule::{Arrivals, Schedule};

    use super::*;

    const PER_S: f64 = 100.0;
    const LENGTH: Duration = Duration::from_secs(60);

    fn schedule() -> impl Iterator<Item = Arrival> {
        Schedule::new(3, Arrivals::Poisson, PER_S, &[1, 4])
            .take_while(|arrival| arrival.at_ns < nanos(LENGTH))
    }

    fn turns(side: usize, sides: usize) -> Vec<Arrival> {
        let lane = Lane {
            side,
            sides,
            takes_turns: true,
        };
        lane.shift(schedule(), PER_S, LENGTH).collect()
    }

    #[test]
    fn sides_serve_each_operation_one_after_the_other_in_every_order() {
        let mut sides = [0, 1, 2].map(|side| turns(side, 3));
        for turns in &mut sides {
            assert!(turns.is_sorted_by_key(|turn| turn.at_ns));
            turns.sort_by_key(|turn| turn.index);
        }

        let mut orders = BTreeMap::new();
        for (index, arrival) in schedule().enumerate() {
            let positions = sides.each_ref().map(|turns| {
                let turn = turns[index];
                assert_eq!((turn.operation, turn.draw), (arrival.operation, arrival.draw));
                let delay_ns = (turn.at_ns + nanos(LENGTH) - arrival.at_ns) % nanos(LENGTH);
                [0, 3_333_333, 6_666_666]
                    .iter()
                    .position(|ns| *ns == delay_ns)
                    .unwrap()
            });
            *orders.entry(positions).or_insert(0) += 1;
        }

        // Each of the six orders is expected 1,000 times, with a standard deviation of 32.
        assert_eq!(orders.len(), 6, "{orders:?}");
        assert!(
            orders.values().all(|count| (880..1_120).contains(count)),
            "{orders:?}"
        );
    }

    #[test]
    fn arrivals_of_a_side_stay_poisson() {
        let turns = turns(1, 2);
        for mean_gaps in [0.1, 0.5, 1.0, 2.0] {
            let is_longer =
                |pair: &&[Arrival]| (pair[1].at_ns - pair[0].at_ns) as f64 > mean_gaps * 1e9 / PER_S;
            let share = turns.windows(2).filter(is_longer).count() as f64 / turns.len() as f64;
            assert!(
                (share - f64::exp(-mean_gaps)).abs() < 0.025,
                "{share} above {mean_gaps}"
            );
        }
    }
}
