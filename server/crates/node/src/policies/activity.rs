//! `Activity`: what the policies are doing now, derived from their counters and states.
//!
//! A condition begins with the first observation that shows it, and ends after some without it. Only these two moments
//! are events, so neither a storm of calls nor a breaker that flaps can flood the event log.

use std::collections::BTreeMap;
use std::time::Duration;

use cleave_protocol::api::event_log::EventKind;
use cleave_protocol::api::policies::PolicyAction;
use cleave_protocol::policy::{BreakerState, Decisions, PolicyStatus};
use cleave_protocol::{HandlerName, NodeName};
use cleave_router::edges::EdgeKey;

use crate::event_log::EventLog;

/// Time between two observations. Nodes report as often.
pub(super) const INTERVAL: Duration = Duration::from_secs(1);
/// Number of observations in a row without a condition that end it.
const QUIET_OBSERVATIONS: u32 = 3;

const ACTIONS: [PolicyAction; 4] = [
    PolicyAction::Shedding,
    PolicyAction::RateLimiting,
    PolicyAction::Fallback,
    PolicyAction::Retrying,
];

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Condition {
    OpenBreaker(EdgeKey),
    Ejected(HandlerName, NodeName),
    Action(EdgeKey, PolicyAction),
}

#[derive(Debug, Default)]
pub(super) struct Activity {
    last_counts: BTreeMap<EdgeKey, Decisions>,
    /// The current conditions, each with the number of observations since it was last seen.
    conditions: BTreeMap<Condition, u32>,
}

impl Activity {
    /// Compares the decisions of all nodes with the last ones, and records the conditions that begin and end.
    pub(super) fn observe(&mut self, edges: &BTreeMap<EdgeKey, PolicyStatus>, log: &EventLog) {
        self.conditions.values_mut().for_each(|quiet| *quiet += 1);
        for (edge, status) in edges {
            let now = status.decisions;
            let before = self.last_counts.insert(edge.clone(), now).unwrap_or_default();
            let is_open =
                status.breaker > Some(BreakerState::Closed) || now.breaker_opened > before.breaker_opened;
            let breaker = is_open.then(|| Condition::OpenBreaker(edge.clone()));
            let ejected = status
                .ejected
                .iter()
                .map(|node| Condition::Ejected(edge.callee.clone(), node.clone()));
            let actions = ACTIONS
                .into_iter()
                .filter(|action| count(&now, *action) > count(&before, *action))
                .map(|action| Condition::Action(edge.clone(), action));
            for condition in breaker.into_iter().chain(ejected).chain(actions) {
                if self.conditions.insert(condition.clone(), 0).is_none() {
                    condition.record(true, log);
                }
            }
        }
        let ended = self
            .conditions
            .extract_if(.., |_, quiet| *quiet >= QUIET_OBSERVATIONS);
        ended.for_each(|(condition, _)| condition.record(false, log));
    }

    /// Returns what policies have done to the calls of an edge in the last seconds.
    pub(super) fn actions(&self, edge: &EdgeKey) -> Vec<PolicyAction> {
        let is_current = |action: &_| {
            self.conditions
                .contains_key(&Condition::Action(edge.clone(), *action))
        };
        ACTIONS.into_iter().filter(is_current).collect()
    }
}

fn count(decisions: &Decisions, action: PolicyAction) -> u64 {
    match action {
        PolicyAction::Shedding => decisions.shed,
        PolicyAction::RateLimiting => decisions.rate_limited,
        PolicyAction::Fallback => decisions.fallback,
        PolicyAction::Retrying => decisions.retried,
    }
}

impl Condition {
    /// Records its beginning or its end as an event of the callee.
    fn record(&self, begins: bool, log: &EventLog) {
        use EventKind::*;
        use PolicyAction::{RateLimiting, Shedding};
        let (handler, subject) = match self {
            Self::OpenBreaker(edge) => (
                &edge.callee,
                format!("the circuit breaker of the calls from `{}`", edge.caller),
            ),
            Self::Ejected(handler, node) => (handler, format!("the replica on `{node}`")),
            Self::Action(edge, _) => (&edge.callee, format!("calls from `{}`", edge.caller)),
        };
        let (kind, predicate) = match (self, begins) {
            (Self::OpenBreaker(_), true) => (BreakerOpened, "has opened, because they keep failing"),
            (Self::OpenBreaker(_), false) => (BreakerClosed, "is no longer open"),
            (Self::Ejected(..), true) => (ReplicaEjected, "is ejected, because it keeps failing"),
            (Self::Ejected(..), false) => (ReplicaReturned, "is no longer ejected"),
            (Self::Action(_, Shedding), true) => (SheddingStarted, "are shed, because they wait too long"),
            (Self::Action(_, Shedding), false) => (SheddingEnded, "are no longer shed"),
            (Self::Action(_, RateLimiting), true) => (RateLimitStarted, "are refused by a rate limit"),
            (Self::Action(_, RateLimiting), false) => {
                (RateLimitEnded, "are no longer refused by a rate limit")
            }
            // These only follow from failures.
            (Self::Action(..), _) => return,
        };
        log.record_handler(handler, kind, format!("{subject} {predicate}"));
    }
}

#[cfg(test)]
mod tests {
    use cleave_common::clock::Clock;
    use cleave_protocol::api::event_log::EventLogQuery;

    use super::*;

    #[test]
    fn storm_with_a_flapping_breaker_is_one_beginning_and_one_end() {
        let log = EventLog::new(Clock::test(1));
        let mut activity = Activity::default();
        let edge = EdgeKey {
            caller: "frontend".parse().unwrap(),
            callee: "ad".parse().unwrap(),
            interface: "shop:ad/ad@0.1.0".parse().unwrap(),
        };
        let mut status = PolicyStatus::default();
        for second in 0..60 {
            let is_bad = second < 50 && second % 2 == 0;
            status.decisions.shed += if is_bad { 1_000 } else { 0 };
            status.breaker = Some(if is_bad { BreakerState::Open } else { BreakerState::Closed });
            status.ejected = Vec::from_iter(is_bad.then(|| NodeName::parse("ad-2").unwrap()));
            activity.observe(&[(edge.clone(), status.clone())].into(), &log);
            assert_eq!(activity.actions(&edge) == [PolicyAction::Shedding], second <= 50);
        }
        let events = log.page(&EventLogQuery::default()).items;
        let kinds: Vec<_> = events.iter().rev().map(|event| event.kind).collect();
        use EventKind::*;
        assert_eq!(
            kinds,
            [
                BreakerOpened,
                ReplicaEjected,
                SheddingStarted,
                BreakerClosed,
                ReplicaReturned,
                SheddingEnded
            ]
        );
    }
}
