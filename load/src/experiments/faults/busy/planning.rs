//! Plans the measurement of busy handlers: which ones, on how many cores, and with which operations. Pure.

use std::time::Duration;

use cleave_common::statistics::{OBSERVATIONS_MIN, median};
use cleave_load_generator::client::Failure;
use cleave_load_generator::journal::Attempt;
use cleave_load_generator::recorder::nanos;
use cleave_load_model::scenario::Scenario;
use cleave_protocol::api::side_figures::SideFigures;
use cleave_protocol::{HandlerName, Transport};

use crate::experiments::compare::UTILIZATION_MAX;
use crate::experiments::trial::usual_rate;
use crate::node::side::Side;
use crate::reports::faults::BusyOutcome;
use crate::reports::focus::Focus;
use crate::reports::plan::FaultPlan;

/// Users for each core of the busy handlers. A monolith has twice as many cores, and a call waits for each of them.
const USERS_PER_CORE: usize = 4;
/// More users could occupy all instances of a caller. That is what a slow handler does, not a busy one.
const USERS_MAX: usize = 32;
/// Smallest number of operations whose p95 is not simply the longest.
const P95_OPERATIONS: f64 = 20.0;
/// Length of a block in gaps between arrivals. Each arrival follows its gap, and one at the very end is not sent.
const BLOCK_GAPS: f64 = P95_OPERATIONS + 0.5;
const BLOCK_SECONDS_MIN: f64 = 0.5;
const BLOCK_SECONDS_MAX: f64 = 1.5;

/// Handlers that share a process of their own on one side, but not on its base.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Split {
    /// Indexes of the base and of that side.
    pub(super) sides: [usize; 2],
    pub(super) handlers: Vec<HandlerName>,
}

/// The operations of a scenario, in two scenarios.
#[derive(Clone)]
pub(super) struct Operations {
    /// Those that need the handlers.
    pub(super) busy: Scenario,
    pub(super) others: Scenario,
    /// The rate of the others, in requests per second.
    pub(super) other_rate_per_s: f64,
}

impl FaultPlan {
    /// Returns true if a side splits off one of its handlers, which can then be made busy.
    pub(crate) fn has_split(&self) -> bool {
        !splits(&self.sides, &self.handlers).is_empty()
    }
}

/// Returns the processes that have one of these handlers, and that a side splits off. Its base is the first side with
/// the same policies.
pub(super) fn splits(sides: &[Side], handlers: &[HandlerName]) -> Vec<Split> {
    let mut splits = Vec::new();
    for (index, side) in sides.iter().enumerate() {
        let Some(base) = sides[..index]
            .iter()
            .position(|base| base.policies == side.policies)
        else {
            continue;
        };
        for handler in handlers {
            let split = Split {
                sides: [base, index],
                handlers: side.process_of(handler),
            };
            let has_moved = !split.handlers.is_empty() && split.handlers != sides[base].process_of(handler);
            if has_moved && !splits.contains(&split) {
                splits.push(split);
            }
        }
    }
    splits
}

/// Returns the number of cores that the sides with these figures can divide.
pub(super) fn cores(sides: &[SideFigures]) -> Result<u32, BusyOutcome> {
    let mut nodes = sides.iter().flat_map(|side| &side.nodes);
    if nodes.any(|node| node.name.machine().is_some()) {
        return Err(BusyOutcome::OtherMachines);
    }
    match sides.iter().map(|side| side.cores).min().flatten() {
        None => Err(BusyOutcome::Unsupported),
        Some(..2) => Err(BusyOutcome::TooFewCores),
        Some(cores) => Ok(cores),
    }
}

/// Returns true for a queued edge, and for the edges of handlers that send or consume messages themselves.
pub(super) fn carries_messages(ends: [&HandlerName; 2], transport: Transport) -> bool {
    transport == Transport::Queue || ends.contains(&&HandlerName::queue())
}

pub(super) fn users(own_cores: u32) -> usize {
    USERS_MAX.min(USERS_PER_CORE * own_cores as usize)
}

/// Returns how often the operations with these indexes should arrive per second: so that each block has a p95, as far as
/// that is a light load for their times `without_fault`. Returns `None` if they have no times.
fn wanted_arrivals_per_s(scenario: &Scenario, indexes: &[usize], without_fault: &[Attempt]) -> Option<f64> {
    let mut weights = 0.0;
    let mut seconds = 0.0;
    for index in indexes {
        let attempts = without_fault.iter().filter(|attempt| attempt.operation == *index);
        let mut times_ns = Vec::from_iter(attempts.map(|attempt| nanos(attempt.ended - attempt.began)));
        if !times_ns.is_empty() {
            let weight = f64::from(scenario.operations[*index].weight);
            weights += weight;
            seconds += weight * median(&mut times_ns) as f64 / 1e9;
        }
    }
    (seconds > 0.0)
        .then(|| usual_rate(UTILIZATION_MAX * weights / seconds).min(BLOCK_GAPS / BLOCK_SECONDS_MAX))
}

impl Operations {
    /// Leaves out operations without a trace. So it does with others that have failed `without_fault`, because a failure
    /// counts as a long wait.
    pub(super) fn choose(
        scenario: &Scenario,
        plan: &FaultPlan,
        focus: &Focus,
        without_fault: &[Attempt],
    ) -> Result<Self, BusyOutcome> {
        let indexes = || 0..scenario.operations.len();
        let name = |index: usize| &scenario.operations[index].name;
        let (mut busy, mut others): (Vec<usize>, Vec<usize>) =
            indexes().partition(|index| focus.operations.contains(name(*index)));
        busy.retain(|index| !focus.untraced.contains(name(*index)));
        if busy.is_empty() || (others.is_empty() && !focus.untraced.is_empty()) {
            return Err(BusyOutcome::Untraced);
        }
        if others.is_empty() {
            return Err(BusyOutcome::NoOtherOperations);
        }

        // A timeout is a long wait indeed, and one stall can cause it for all operations.
        let failures = without_fault
            .iter()
            .filter(|attempt| !matches!(attempt.failure, None | Some(Failure::Timeout)));
        others.retain(|index| failures.clone().all(|attempt| attempt.operation != *index));
        let arrivals = others
            .iter()
            .map(|index| scenario.arrivals_per_s(*index, plan.rate_per_s));
        let mut arrivals_per_s: f64 = arrivals.sum();
        // A chosen rate is light for the slowest operations, which are often the busy ones.
        if plan.has_chosen_rate
            && let Some(wanted_per_s) = wanted_arrivals_per_s(scenario, &others, without_fault)
        {
            arrivals_per_s = arrivals_per_s.max(wanted_per_s);
        }
        if arrivals_per_s * BLOCK_SECONDS_MAX * (OBSERVATIONS_MIN as f64) < P95_OPERATIONS {
            return Err(BusyOutcome::TooFewRequests);
        }

        let [busy, others] = [busy, others].map(|indexes| Scenario {
            operations: indexes
                .iter()
                .map(|index| scenario.operations[*index].clone())
                .collect(),
            ..scenario.clone()
        });
        Ok(Self {
            other_rate_per_s: arrivals_per_s * others.mean_steps(),
            busy,
            others,
        })
    }

    /// Returns the time for which a side works in each round.
    pub(super) fn block_length(&self) -> Duration {
        let seconds = BLOCK_GAPS * self.others.mean_steps() / self.other_rate_per_s;
        Duration::from_secs_f64(seconds.clamp(BLOCK_SECONDS_MIN, BLOCK_SECONDS_MAX))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use cleave_load_generator::test_server::shop_scenario;
    use cleave_load_model::schedule::{Arrivals, Schedule};
    use cleave_protocol::api::placement::Mode;
    use serde_json::json;

    use super::*;

    fn names(names: &str) -> Vec<HandlerName> {
        names.split(' ').map(|name| name.parse().unwrap()).collect()
    }

    fn plan_at(rate_per_s: f64, has_chosen_rate: bool) -> FaultPlan {
        FaultPlan {
            sides: Vec::new(),
            rate_per_s,
            handlers: names("ad"),
            kinds: Vec::new(),
            fault_ns: 1,
            patience_ns: 1,
            has_chosen_rate,
        }
    }

    #[test]
    fn each_process_of_a_split_is_made_busy_once_against_the_base_with_its_policies() {
        let groups = "mode = 'groups'\ngroups = [['cart', 'ad'], ['email']]";
        let sides = [
            Side::of_mode(Mode::Together),
            Side::parse("split", groups).unwrap(),
        ];
        let split = |sides, handlers| Split {
            sides,
            handlers: names(handlers),
        };
        assert_eq!(
            splits(&sides, &names("ad cart email web")),
            [split([0, 1], "ad cart"), split([0, 1], "email")]
        );

        let with_policies = sides.each_ref().map(Side::without_and_with_policies).concat();
        assert_eq!(
            splits(&with_policies, &names("email")),
            [split([0, 2], "email"), split([1, 3], "email")]
        );
    }

    #[test]
    fn named_placements_have_a_split_unless_they_merge() {
        let plan = |modes: [Mode; 2]| FaultPlan {
            sides: modes.map(Side::of_mode).into(),
            ..plan_at(1.0, false)
        };
        assert!(plan([Mode::Together, Mode::Apart]).has_split());
        assert!(!plan([Mode::Apart, Mode::Together]).has_split());
    }

    #[test]
    fn cores_are_divided_only_on_one_machine_that_has_several() {
        let side = |node: &str, count: Option<u32>| {
            let node = json!({
                "name": node, "state": "ready", "pid": 7, "incarnation": 1, "handlers": [], "started_unix_ms": 0,
                "quic_bytes_sent": 0, "quic_bytes_received": 0,
            });
            cores(&[serde_json::from_value(json!({"nodes": [node], "cores": count})).unwrap()])
        };
        assert_eq!(side("side-1.ad", Some(2)), Ok(2));
        assert_eq!(side("side-1.ad", Some(1)), Err(BusyOutcome::TooFewCores));
        assert_eq!(side("side-1.ad", None), Err(BusyOutcome::Unsupported));
        assert_eq!(side("side-1.ad@far", Some(8)), Err(BusyOutcome::OtherMachines));
    }

    #[test]
    fn messages_need_no_queued_edge() {
        let (web, queue) = (&names("web")[0], &HandlerName::queue());
        assert!(carries_messages([web, web], Transport::Queue));
        assert!(carries_messages([queue, web], Transport::Direct));
        assert!(carries_messages([web, queue], Transport::Direct));
        assert!(!carries_messages([web, web], Transport::Direct));
    }

    #[test]
    fn others_keep_their_part_of_the_rate() {
        let scenario = shop_scenario();
        let all = scenario.operation_names();
        let choose = |rate_per_s, needing: &[String], untraced: &[String]| {
            let focus = Focus {
                operations: needing.to_vec(),
                untraced: untraced.to_vec(),
                ..Focus::default()
            };
            Operations::choose(&scenario, &plan_at(rate_per_s, false), &focus, &[])
        };

        // Of 22 requests, "view cart" has 3 and "check out" 2.
        let operations = choose(22.0, &all[4..], &all[4..5]).unwrap();
        assert_eq!(operations.busy.operation_names(), ["check out"]);
        assert_eq!(operations.others.operation_names(), all[..4]);
        assert!((operations.other_rate_per_s - 17.0).abs() < 1e-9);
        assert_eq!(operations.block_length().as_millis(), 1_366);

        let arrivals_per_s = operations.other_rate_per_s / operations.others.mean_steps();
        let sent = Schedule::new(0, Arrivals::Constant, arrivals_per_s, &[1])
            .take_while(|arrival| Duration::from_nanos(arrival.at_ns) < operations.block_length());
        assert_eq!(sent.count(), 20, "the p95 of fewer is their longest");

        assert_eq!(
            choose(22.0, &all, &[]).err(),
            Some(BusyOutcome::NoOtherOperations)
        );
        assert_eq!(choose(22.0, &all, &all[..1]).err(), Some(BusyOutcome::Untraced));
        assert_eq!(
            choose(2.0, &all[5..], &[]).err(),
            Some(BusyOutcome::TooFewRequests)
        );
    }

    #[test]
    fn chosen_rate_rises_as_far_as_the_times_of_the_others_allow() {
        let scenario = shop_scenario();
        let focus = Focus {
            operations: vec!["check out".to_owned()],
            ..Focus::default()
        };
        let began = Instant::now();
        let arrivals_per_s = |plan: FaultPlan, other_ms: u64| {
            let attempts = [(2, other_ms), (5, 900)].map(|(operation, ms)| Attempt {
                operation,
                began,
                ended: began + Duration::from_millis(ms),
                waited: Duration::ZERO,
                succeeded: 1,
                failure: None,
            });
            let operations = Operations::choose(&scenario, &plan, &focus, &attempts);
            operations.map(|chosen| (chosen.other_rate_per_s / chosen.others.mean_steps()).round() as u32)
        };

        assert_eq!(arrivals_per_s(plan_at(1.0, true), 4), Ok(14));
        assert_eq!(arrivals_per_s(plan_at(1.0, true), 40), Ok(5));
        assert_eq!(arrivals_per_s(plan_at(44.0, true), 4), Ok(36));
        assert_eq!(
            arrivals_per_s(plan_at(1.0, true), 400),
            Err(BusyOutcome::TooFewRequests)
        );
        assert_eq!(
            arrivals_per_s(plan_at(1.0, false), 4),
            Err(BusyOutcome::TooFewRequests)
        );
    }
}
