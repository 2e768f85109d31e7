//! Sends one schedule to several sides at once. They serve each operation in turns, in an order that is drawn for it.
//!
//! Arrivals that are close enough to overlap share a turn, and keep their gaps. So they wait for each other as they would on
//! a side alone, and do so on every side. All turns are spread evenly, so that none meets a turn of another side. Their
//! times follow from the schedule, and never from a response.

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
/// Gap below which two arrivals share a turn, as a share of the average gap between the arrivals of all sides. At a light
/// load, that is at least twice the time for which an operation occupies its side.
const CLOSE: f64 = 0.5;

/// One of the sides that get requests at the same time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Lane {
    pub(super) side: usize,
    pub(super) sides: usize,
    /// False if the sides only divide the users, and each keeps the times of its schedule.
    pub(super) takes_turns: bool,
}

impl Lane {
    /// Moves each arrival to the turn of this side. The turns of all sides fill `length`.
    pub(super) fn shift(
        self,
        schedule: impl Iterator<Item = Arrival> + 'static,
        operations_per_s: f64,
        length: Duration,
    ) -> Box<dyn Iterator<Item = Arrival>> {
        if !self.takes_turns {
            return Box::new(schedule);
        }

        let arrivals: Vec<Arrival> = schedule.collect();
        let close_ns = CLOSE * 1e9 / (operations_per_s * self.sides as f64);
        let groups: Vec<&[Arrival]> = arrivals
            .chunk_by(|earlier, later| ((later.at_ns - earlier.at_ns) as f64) < close_ns)
            .collect();

        // A schedule with unusually many arrivals is compressed, so that it ends in time.
        let own_ns = nanos(length) as f64 / self.sides as f64;
        let spans_ns: f64 = groups.iter().map(|group| span_ns(group)).sum();
        let pause_ns = ((own_ns - spans_ns) / groups.len() as f64).max(close_ns);
        let scale = own_ns / (spans_ns + pause_ns * groups.len() as f64);

        let mut turns = Vec::new();
        let mut first_turn_ns = 0.0;
        for group in groups {
            let turn_ns = span_ns(group) + pause_ns;
            let start_ns = first_turn_ns + self.position(&group[0]) as f64 * turn_ns;
            turns.extend(group.iter().map(|arrival| Arrival {
                at_ns: ((start_ns + (arrival.at_ns - group[0].at_ns) as f64) * scale) as u64,
                ..*arrival
            }));
            first_turn_ns += self.sides as f64 * turn_ns;
        }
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

/// Returns the time from the first arrival of a group to its last one.
fn span_ns(group: &[Arrival]) -> f64 {
    (group[group.len() - 1].at_ns - group[0].at_ns) as f64
}

/// Runs the plans of all sides to their end, or until `stop`. They differ only in their target, label and journal, and
/// have no warm-up. The meter has a reading for each side, and is read while nothing is sent.
pub async fn run<R>(
    plans: &[OpenLoopPlan],
    meter: &mut impl Meter<Reading = Vec<R>>,
    stop: &Stop,
    sink: &Sink,
) -> anyhow::Result<Vec<OpenLoopOutcome<R>>> {
    let first = plans.first().context("take turns without a side")?;
    let threads = first.threads * plans.len();
    first
        .work
        .set_up_threads(first.users, threads, stop, sink)
        .await?;

    let before = meter.read().await;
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

    let readings = before.into_iter().zip(meter.read_at_end().await);
    let outcomes = recorders
        .into_iter()
        .zip(readings)
        .map(|(recorder, (before, after))| OpenLoopOutcome {
            recorder,
            before,
            during: Vec::new(),
            after,
            period: start.min(ended)..ended,
            seconds: recorded.as_secs_f64(),
            elapsed_seconds: elapsed.as_secs_f64(),
            due: due(first, recorded),
            interrupted,
        });
    Ok(outcomes.collect())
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
    let mut recorders: Vec<Option<Recorder>> = vec![None; sides];
    for worker in ended {
        let (side, recorder) = worker?;
        match &mut recorders[side] {
            Some(first) => first.merge_thread(&recorder),
            empty => *empty = Some(recorder),
        }
    }
    Ok((start, recorders.into_iter().flatten().collect()))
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
    fn sides_serve_each_operation_in_every_order() {
        let sides = [0, 1, 2].map(|side| turns(side, 3));
        let mut orders = BTreeMap::new();
        for (index, arrival) in schedule().enumerate() {
            let turns = sides.each_ref().map(|turns| turns[index]);
            assert!(turns.iter().all(|turn| Arrival {
                at_ns: arrival.at_ns,
                ..*turn
            } == arrival));

            let positions = turns.map(|turn| turns.iter().filter(|other| other.at_ns < turn.at_ns).count());
            *orders.entry(positions).or_insert(0) += 1;
        }

        // Each of the six orders is expected 1,000 times, with a standard deviation of 36.
        assert_eq!(orders.len(), 6, "{orders:?}");
        assert!(
            orders.values().all(|count| (880..1_120).contains(count)),
            "{orders:?}"
        );
    }

    #[test]
    fn close_arrivals_keep_their_gap_on_every_side() {
        let arrivals: Vec<Arrival> = schedule().collect();
        let gap_ns = |pair: &[Arrival]| pair[1].at_ns - pair[0].at_ns;
        for turns in [turns(0, 2), turns(1, 2)] {
            for (given, sent) in arrivals.windows(2).map(gap_ns).zip(turns.windows(2).map(gap_ns)) {
                let is_right = if given < 2_500_000 { sent.abs_diff(given) <= 1 } else { sent > 2_500_000 };
                assert!(is_right, "{sent} ns for {given} ns");
            }
        }
    }

    #[test]
    fn turns_of_different_sides_are_far_apart_and_fill_the_time() {
        let of_side = |side| turns(side, 2).into_iter().map(move |turn| (turn.at_ns, side));
        let mut all: Vec<(u64, usize)> = (0..2).flat_map(of_side).collect();
        all.sort_unstable();

        // The average gap is 5 ms.
        let mut changes = all.windows(2).filter(|pair| pair[0].1 != pair[1].1);
        assert!(changes.all(|pair| pair[1].0 - pair[0].0 > 5_000_000));
        assert!((1..10_000_000).contains(&(nanos(LENGTH) - all[all.len() - 1].0)));
    }
}
