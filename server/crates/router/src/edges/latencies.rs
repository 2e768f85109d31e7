//! `EdgeLatencies`: the percentiles of one edge, for each placement. Pages, commands and metrics all show these. Pure.
//!
//! Counters of nodes only grow. What they have grown by is added to the placement in which the node made the calls. Of
//! each kind of placement only the last one is kept, because another one can have other groups or transports.

use std::collections::BTreeMap;

use cleave_common::histogram::{Histogram, bucket};
use cleave_protocol::Transport;
use cleave_protocol::api::edges::{Latency, PlacementLatency};
use cleave_protocol::api::placement::Mode;

/// The time between two changes of the placement.
#[derive(Debug, Clone)]
pub(super) struct Period {
    /// Generation of its first routes.
    pub(super) generation: u64,
    /// `together`, `apart` or `groups`.
    pub(super) placement: String,
}

impl Default for Period {
    fn default() -> Self {
        Self {
            generation: 0,
            placement: Mode::Together.as_str().to_owned(),
        }
    }
}

/// Two readings of a node's histogram, in the form of [`Histogram::non_empty`].
#[derive(Clone, Copy)]
pub(super) struct Growth<'a> {
    pub(super) before: &'a [(u64, u64)],
    pub(super) now: &'a [(u64, u64)],
    pub(super) transport: Transport,
}

/// The calls of an edge, by the kind of placement.
#[derive(Debug, Default)]
pub(super) struct EdgeLatencies(BTreeMap<String, Calls>);

#[derive(Debug, Default)]
struct Calls {
    /// Generation of their period.
    generation: u64,
    are_queued: bool,
    count: u64,
    histogram: Histogram,
    /// Computed when calls are added, so that reading an idle edge costs nothing.
    percentiles: Latency,
}

impl EdgeLatencies {
    /// Adds the calls between two readings to a period.
    pub(super) fn add(&mut self, period: &Period, growth: Growth<'_>) {
        let calls = self.0.entry(period.placement.clone()).or_default();
        if calls.generation > period.generation {
            return;
        }

        // A queued call takes only the time to store its message.
        let are_queued = growth.transport == Transport::Queue;
        if calls.generation < period.generation || calls.are_queued != are_queued {
            *calls = Calls {
                generation: period.generation,
                are_queued,
                ..Calls::default()
            };
        }

        let mut before = growth.before.iter().peekable();
        for (ns, count) in growth.now {
            let known = before.next_if(|(known_ns, _)| bucket(*known_ns) == bucket(*ns));
            let added = count.saturating_sub(known.map_or(0, |(_, count)| *count));
            if added > 0 {
                calls.histogram.add(*ns, added);
                calls.count = calls.count.saturating_add(added);
            }
        }
        calls.percentiles = calls.histogram.to_latency();
    }

    /// Returns the percentiles of a period, which are 0 without calls.
    pub(super) fn of(&self, period: &Period) -> Latency {
        let calls = self.0.get(&period.placement);
        calls
            .filter(|calls| calls.generation == period.generation)
            .map(|calls| calls.percentiles)
            .unwrap_or_default()
    }

    /// Returns the percentiles of each kind of placement. The `active` period stands for its kind, also without calls.
    pub(super) fn by_placement(&self, active: &Period) -> Vec<PlacementLatency> {
        self.0
            .iter()
            .filter(|(placement, calls)| {
                **placement != active.placement || calls.generation == active.generation
            })
            .map(|(placement, calls)| PlacementLatency {
                placement: placement.clone(),
                calls: calls.count,
                latency_ns: calls.percentiles,
            })
            .collect()
    }
}
