//! Shedding by waiting time: while an overload lasts, calls that have waited too long are refused, so that the others
//! are answered in time.
//!
//! An overload begins when the calls that arrived during a whole second were late. A burst arrives at once, so it is worked
//! off, however long that takes. A line is judged only when it moves, so a cold start or a pause counts as a burst.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use cleave_protocol::policy::DefaultPolicies;

/// The time for which calls must be late, and the time without a late call that ends an overload.
const INTERVAL: Duration = Duration::from_secs(1);
/// The number of calls that may always wait. A few slow calls are no overload.
const WAITING_MIN: usize = 4;

/// The setting of one node. It is off until the node has its policies.
#[derive(Debug, Default)]
pub struct Shedding {
    /// 0 if it is off.
    wait_ms_max: AtomicU64,
}

impl Shedding {
    pub fn apply(&self, policies: DefaultPolicies) {
        let wait_ms_max = if policies.shedding { policies.wait_ms_max } else { 0 };
        self.wait_ms_max.store(wait_ms_max, Ordering::Relaxed);
    }

    /// Returns the waiting time above which a call is late, or `None` if nothing is shed.
    pub fn wait_max(&self) -> Option<Duration> {
        let wait_ms_max = self.wait_ms_max.load(Ordering::Relaxed);
        (wait_ms_max > 0).then(|| Duration::from_millis(wait_ms_max))
    }
}

/// Tells an overload from a burst.
#[derive(Debug, Default)]
pub struct OverloadDetector {
    /// The arrivals of the first and of the last late call in a series.
    late: Option<(Instant, Instant)>,
}

impl OverloadDetector {
    /// Records a call that has waited too long. Returns true if it must be shed.
    pub fn record_late(&mut self, arrived: Instant) -> bool {
        self.late = Some(match self.late {
            Some((first, last)) if arrived <= last + INTERVAL => (first, last.max(arrived)),
            _ => (arrived, arrived),
        });
        self.is_overloaded()
    }

    /// Records that nothing waits. That does not end an overload, because it can be the effect of shedding.
    pub fn record_idle(&mut self) {
        if !self.is_overloaded() {
            self.late = None;
        }
    }

    fn is_overloaded(&self) -> bool {
        self.late.is_some_and(|(first, last)| last >= first + INTERVAL)
    }
}

/// The place of a call in a [`WaitingLine`]. Tickets are ordered by arrival.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket {
    arrived: Instant,
    number: u64,
}

/// Calls that wait for their turn, in the order of their arrival.
///
/// While calls are shed, the earliest deadline comes first instead. Calls inherit the deadline of their request, so a
/// request that was let in gets its further calls, and the work for it is not lost.
#[derive(Debug)]
pub struct WaitingLine<T> {
    waiting: BTreeMap<Ticket, (Instant, T)>,
    deadlines: BTreeSet<(Instant, Ticket)>,
    /// The number of calls that are not shed.
    waiting_min: usize,
    tickets: u64,
    detector: OverloadDetector,
    shed_at: Option<Instant>,
}

impl<T> WaitingLine<T> {
    /// Creates a line in front of something that serves `places` calls at a time.
    pub fn new(places: usize) -> Self {
        Self {
            waiting: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            // These wait only for half the duration of a call.
            waiting_min: WAITING_MIN.max(places / 2),
            tickets: 0,
            detector: OverloadDetector::default(),
            shed_at: None,
        }
    }

    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub fn push(&mut self, arrived: Instant, deadline: Instant, call: T) -> Ticket {
        if self.is_empty() {
            self.detector.record_idle();
        }
        self.tickets += 1;
        let number = self.tickets;
        let ticket = Ticket { arrived, number };
        self.waiting.insert(ticket, (deadline, call));
        self.deadlines.insert((deadline, ticket));
        ticket
    }

    /// Removes a call. Returns `None` if it has already left the line.
    pub fn remove(&mut self, ticket: Ticket) -> Option<T> {
        let (deadline, call) = self.waiting.remove(&ticket)?;
        self.deadlines.remove(&(deadline, ticket));
        Some(call)
    }

    /// Returns the call whose turn it is. Drops those that are shed.
    pub fn next(&mut self, wait_max: Option<Duration>, now: Instant) -> Option<T> {
        if let Some(arrived) = wait_max.and_then(|wait_max| now.checked_sub(wait_max)) {
            self.shed(Ticket { arrived, number: 0 }, now);
        }
        let ticket = match self.shed_at {
            Some(shed_at) if now < shed_at + INTERVAL => self.deadlines.first()?.1,
            _ => *self.waiting.first_key_value()?.0,
        };
        self.remove(ticket)
    }

    fn shed(&mut self, first_in_time: Ticket, now: Instant) {
        let newest_late = self.waiting.range(..first_in_time).next_back();
        if !newest_late.is_some_and(|(ticket, _)| self.detector.record_late(ticket.arrived)) {
            return;
        }
        while self.len() > self.waiting_min
            && let Some((&oldest, _)) = self.waiting.range(..first_in_time).next()
        {
            self.remove(oldest);
            self.shed_at = Some(now);
        }
    }
}
