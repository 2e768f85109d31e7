//! `Film`: the run of a lab as a function of time, built from the journal of its participants.
//!
//! Each state and each message comes from a log line (`examples/labs/lab/src/journal.rs`). Only the times are changed: a
//! real message needs about a millisecond, so the film gives it time to travel, and delays what follows from it. A cause
//! is always shown before its effect. Times are in ms on the clock of the page.

mod step;

use std::collections::BTreeMap;
use std::sync::Arc;

use cleave_protocol::log_record::LogRecord;
use cleave_protocol::{SpanId, TraceId};

use self::step::{Arrival, Step};
pub use self::step::{State, received_values};
use super::outages::Outages;

/// Time that a message travels. It shrinks while the film is behind the run, so that the film catches up.
const TRAVEL_MS: std::ops::RangeInclusive<f64> = 150.0..=900.0;
/// Lines that arrive together are played if they are at most this much older than the newest. Others are history.
const PLAYED_MS: f64 = 1_500.0;
/// Stops that are closer than this count as one, such as those of a message to everybody.
const STOP_DISTANCE_MS: f64 = 120.0;
/// Number of messages from which the oldest quarter of the film is dropped.
const FLIGHTS_MAX: usize = 20_000;

/// A message on its way.
#[derive(Debug, PartialEq)]
pub struct Flight {
    /// Number of its log line.
    pub id: u64,
    pub from: String,
    pub to: String,
    pub name: String,
    pub values: String,
    /// True if the call failed.
    pub is_lost: bool,
    /// True for background traffic, which is drawn without its name.
    pub is_routine: bool,
    pub departs: f64,
    pub arrives: f64,
    /// Span in which it was handled or missed, if that was recorded.
    pub span: Option<(TraceId, SpanId)>,
}

/// A participant from a certain time on.
#[derive(Debug, Clone, Default)]
pub struct Pose {
    at: f64,
    pub state: Arc<State>,
    /// Start and end of its timer.
    pub timer: Option<(f64, f64)>,
}

#[derive(Debug, Default)]
pub struct Film {
    /// Poses of each participant, by time.
    tracks: BTreeMap<String, Vec<Pose>>,
    /// Messages, by departure.
    flights: Vec<Arc<Flight>>,
    outages: Vec<(f64, Arc<Outages>)>,
    /// Times at which there is something to see, in ascending order.
    stops: Vec<f64>,
    /// For messages that are on their way, by sender, receiver and name: the time of the step that sent them, and
    /// whether it has changed the sender.
    sent: BTreeMap<[String; 3], (f64, bool)>,
    /// Difference between the clock of the film and that of the lines.
    shift: Option<f64>,
    /// Time of the last thing that happens.
    end: f64,
}

impl Film {
    /// Adds log lines with their numbers, in the order of their times. The first ones are history, and later ones are
    /// played from `now` on.
    pub fn add(&mut self, lines: &[(u64, LogRecord)], now: f64) {
        let time = |record: &LogRecord| (record.unix_ns / 1_000) as f64 / 1e3;
        let (Some((_, oldest)), Some((_, newest))) = (lines.first(), lines.last()) else {
            self.shift.get_or_insert(0.0);
            return;
        };
        let needed = now - time(oldest).max(time(newest) - PLAYED_MS);
        let shift = match self.shift {
            None => (now - time(newest)).min(0.0),
            // A shift that changes slowly keeps the rhythm of the run.
            Some(former) => needed.max(former.midpoint(needed).min(needed + PLAYED_MS)),
        };
        self.shift = Some(shift);
        for (id, record) in lines {
            let barrier = self.outages.last().map_or(0.0, |(at, _)| *at);
            self.add_step(*id, record, time(record) + shift, barrier);
        }
        self.trim();
    }

    /// Adds a step that happened at `real`. It is not shown before `barrier`.
    fn add_step(&mut self, id: u64, record: &LogRecord, real: f64, barrier: f64) {
        let step = Step::parse(&record.message);
        let own = record.handler.as_str();
        let before = self.last_pose(own).cloned().unwrap_or_default();
        let state = step.state_after(&before.state);
        let has_changed = state.as_ref().is_some_and(|state| *state != *before.state);
        let mut at = real.max(barrier);
        if let Some(arrival) = &step.arrival {
            let flight = self.flight(id, record, arrival, (real, at), has_changed);
            at = flight.arrives;
            if !flight.is_routine {
                self.add_stop(flight.departs.midpoint(flight.arrives));
            }
            let place = self
                .flights
                .partition_point(|other| other.departs <= flight.departs);
            self.flights.insert(place, Arc::new(flight));
        }
        at = at.max(before.at);
        self.end = self.end.max(at);
        for (to, name) in &step.sent {
            self.sent
                .insert([own, to, name].map(str::to_owned), (at, has_changed));
        }
        if has_changed {
            self.add_stop(at);
        }
        if has_changed || step.timer_ms.is_some() {
            let state = state.filter(|_| has_changed).map_or(before.state, Arc::new);
            let timer = step.timer_ms.map(|ms| (at, real + ms)).or(before.timer);
            let track = self.tracks.entry(own.to_owned()).or_default();
            track.push(Pose { at, state, timer });
        }
    }

    /// Returns the flight of a message. It departs after the step that sent it.
    fn flight(
        &mut self,
        id: u64,
        record: &LogRecord,
        arrival: &Arrival<'_>,
        (real, earliest): (f64, f64),
        has_effect: bool,
    ) -> Flight {
        let own = record.handler.as_str();
        let peer = arrival.peer;
        let mut name = arrival.name;
        let mut values = arrival.values;
        let span = record.sampled.then_some((record.trace_id, record.span_id));
        let (mut from, mut to) = if arrival.is_lost { (own, peer) } else { (peer, own) };
        let sent = self.sent.remove(&[from, to, name].map(str::to_owned));
        let mut cause = sent.map(|(at, _)| at);
        if arrival.is_lost && sent.is_none() {
            // A request that is no longer on its way may have arrived. Then its answer was lost.
            let mut latest = self.flights.iter().rev().take(100);
            let request = latest.find(|other| other.from == from && other.to == to);
            if let Some(request) = request.filter(|other| !other.is_lost && other.name == name) {
                (from, to, name, values, cause) = (to, from, "response", "", Some(request.arrives));
            }
        }
        // The machines have no message for a refusal, so its cause is the request.
        let request = || {
            let mut latest = self.flights.iter().rev().take(100);
            Some(latest.find(|other| other.from == to && other.to == from)?.arrives)
        };
        let departs = cause.or_else(request).unwrap_or(earliest).max(earliest);
        let travel = (TRAVEL_MS.end() - (departs - real) / 5.0).max(*TRAVEL_MS.start());
        let is_news = has_effect || sent.is_some_and(|(_, has_changed)| has_changed);
        Flight {
            id,
            from: from.to_owned(),
            to: to.to_owned(),
            name: name.to_owned(),
            values: values.to_owned(),
            is_lost: arrival.is_lost,
            is_routine: name == "heartbeats" || (name == "Success" && !is_news),
            departs,
            arrives: departs + travel,
            span,
        }
    }

    /// Sets the state of a participant that has written no line, and so has not changed.
    pub fn assume(&mut self, name: &str, state: impl FnOnce() -> State) {
        if !self.tracks.contains_key(name) {
            let pose = Pose {
                state: Arc::new(state()),
                ..Pose::default()
            };
            self.tracks.insert(name.to_owned(), vec![pose]);
        }
    }

    /// Records the current outages. A change is shown after everything that happened before it.
    pub fn mark(&mut self, outages: Outages, now: f64) {
        let at = match self.outages.last() {
            Some((_, last)) if **last == outages => return,
            Some(_) => self.end.max(now),
            None => now,
        };
        self.outages.push((at, Arc::new(outages)));
        self.add_stop(at);
    }

    /// Adds a stop. Of close ones the last remains, at which all their changes are visible.
    fn add_stop(&mut self, at: f64) {
        let place = self.stops.partition_point(|stop| *stop < at - STOP_DISTANCE_MS);
        match self.stops.get_mut(place) {
            Some(stop) if *stop <= at + STOP_DISTANCE_MS => *stop = stop.max(at),
            _ => self.stops.insert(place, at),
        }
    }

    fn trim(&mut self) {
        if self.flights.len() <= FLIGHTS_MAX {
            return;
        }
        self.flights.drain(..FLIGHTS_MAX / 4);
        let start = self.flights[0].departs;
        self.stops.retain(|stop| *stop >= start);
        let past = self.outages.partition_point(|(at, _)| *at <= start);
        self.outages.drain(..past.saturating_sub(1));
        for track in self.tracks.values_mut() {
            let past = track.partition_point(|pose| pose.at <= start);
            track.drain(..past.saturating_sub(1));
        }
    }

    fn last_pose(&self, name: &str) -> Option<&Pose> {
        self.tracks.get(name)?.last()
    }

    /// Returns a participant at a time, if it is known.
    pub fn pose(&self, name: &str, time: f64) -> Option<&Pose> {
        let track = self.tracks.get(name)?;
        track[..track.partition_point(|pose| pose.at <= time)].last()
    }

    /// Returns the outages at a time. None are known from before the film was started.
    pub fn outages(&self, time: f64) -> Arc<Outages> {
        let past = &self.outages[..self.outages.partition_point(|(at, _)| *at <= time)];
        past.last()
            .map(|(_, outages)| Arc::clone(outages))
            .unwrap_or_default()
    }

    /// Returns the messages that have departed until a time, the latest first.
    pub fn departed(&self, time: f64) -> impl Iterator<Item = &Arc<Flight>> {
        let count = self.flights.partition_point(|flight| flight.departs <= time);
        self.flights[..count].iter().rev()
    }

    /// Returns the messages that are on their way at a time, in the order of their departure.
    pub fn flights(&self, time: f64) -> Vec<Arc<Flight>> {
        let latest = self
            .departed(time)
            .take_while(|flight| flight.departs > time - TRAVEL_MS.end());
        let mut flights: Vec<_> = latest.filter(|flight| flight.arrives > time).cloned().collect();
        flights.reverse();
        flights
    }

    /// Returns the times until `time` at which there is something to see.
    pub fn stops(&self, time: f64) -> &[f64] {
        &self.stops[..self.stops.partition_point(|stop| *stop <= time)]
    }
}

#[cfg(test)]
mod tests;
