//! Finds the focus of a comparison.
//!
//! Each operation is sent a few times to the base side, and its traces show the handlers that it uses. The other
//! operations keep a small share of the mix, because they can create the data that the former need.

use std::collections::BTreeSet;

use anyhow::{Context, bail};
use cleave_load_analysis::survey::{RequestTraces, TracedTrial};
use cleave_load_model::scenario::Scenario;
use cleave_protocol::HandlerName;
use cleave_report::format;
use http::HeaderValue;

use crate::experiments::run::Options;
use crate::experiments::traced_trials;
use crate::node::api::Api;
use crate::node::side::Side;
use crate::reports::focus::Focus;

/// Number of times that each operation is sent.
const TRIALS: usize = 3;
/// Sum of the weights of the new mix.
const WEIGHTS: f64 = 10_000.0;
/// Largest share of the operations that use no moved handler.
const OTHERS_MAX: f64 = 0.2;

/// What the trials of one operation showed.
#[derive(Debug, Clone, Default)]
struct Trial {
    /// Handlers in its traces, and in those of its messages. Empty if it had no trace.
    handlers: BTreeSet<HandlerName>,
}

/// No operation of a scenario uses the handlers that a comparison moves.
#[derive(Debug, Clone, thiserror::Error)]
#[error(
    "no request of \"{scenario}\" reaches {}; choose a request that does",
    format::list(handlers)
)]
pub struct NotReached {
    pub scenario: String,
    pub handlers: Vec<HandlerName>,
}

impl Focus {
    /// Finds the operations that use the moved handlers. Those are the `named` ones, if there are any. Fails if
    /// there is no such operation. `base` is the token of the side that gets the requests.
    pub async fn find(
        options: &Options,
        sides: &[Side],
        named: &[HandlerName],
        base: &HeaderValue,
    ) -> anyhow::Result<Self> {
        let api = Api::new(&options.server);
        let deployed = api.placement().await.context("read the placement")?.handlers;
        let candidates = deployed
            .into_keys()
            .filter(|handler| named.is_empty() || named.contains(handler));
        let handlers = moved(sides, &Vec::from_iter(candidates));
        let traced = traced_trials::run(options, base, TRIALS..=TRIALS).await?;
        let trials: Vec<Trial> = traced.iter().map(|traced| Trial::new(traced)).collect();
        let focus = Self::new(&options.scenario, handlers, &trials);
        if focus.operations.is_empty() {
            bail!(NotReached {
                scenario: options.scenario.name.clone(),
                handlers: focus.handlers
            });
        }
        Ok(focus)
    }

    /// Gives most of the mix to the operation with this index, if the time is too short to measure all.
    pub(super) fn concentrate_on(&mut self, operation: usize) {
        let others = self.weights.iter().sum::<u32>() - self.weights[operation];
        let weight = (f64::from(others) * (1.0 - OTHERS_MAX) / OTHERS_MAX).round() as u32;
        self.weights[operation] = self.weights[operation].max(weight);
    }

    /// Gives equal weights to the operations that use the handlers, so that rare ones get an answer too.
    fn new(scenario: &Scenario, handlers: Vec<HandlerName>, trials: &[Trial]) -> Self {
        let is_affected = |trial: &Trial| {
            trial.handlers.is_empty() || handlers.iter().any(|name| trial.handlers.contains(name))
        };
        let operations = || scenario.operations.iter().zip(trials);
        let names = |is_wanted: &dyn Fn(&Trial) -> bool| -> Vec<String> {
            let wanted = operations().filter(|(_, trial)| is_wanted(trial));
            wanted.map(|(operation, _)| operation.name.clone()).collect()
        };
        let affected = names(&is_affected);
        let all: f64 = scenario.weights().into_iter().map(f64::from).sum();
        let others: f64 = operations()
            .filter(|(_, trial)| !is_affected(trial))
            .map(|(operation, _)| f64::from(operation.weight))
            .sum();
        let others_share = (others / all).min(OTHERS_MAX);
        let shares = operations().map(|(operation, trial)| {
            if is_affected(trial) {
                (1.0 - others_share) / affected.len() as f64
            } else {
                others_share * f64::from(operation.weight) / others
            }
        });
        let may_reach = |name: &HandlerName| {
            trials
                .iter()
                .any(|trial| trial.handlers.is_empty() || trial.handlers.contains(name))
        };
        let uses_at_most_one = |trial: &Trial| {
            let used = handlers.iter().filter(|name| trial.handlers.contains(*name));
            !trial.handlers.is_empty() && used.count() <= 1
        };
        Self {
            has_no_inner_call: trials.iter().all(uses_at_most_one),
            unreached: handlers.iter().filter(|name| !may_reach(name)).cloned().collect(),
            weights: shares
                .map(|share| (share * WEIGHTS).round().max(1.0) as u32)
                .collect(),
            untraced: names(&|trial| trial.handlers.is_empty()),
            operations: affected,
            handlers,
        }
    }
}

/// Returns the handlers that some side runs in another place than the base. If only the transport differs, all.
fn moved(sides: &[Side], deployed: &[HandlerName]) -> Vec<HandlerName> {
    let is_moved = |handler: &&HandlerName| {
        sides.windows(2).any(|pair| {
            let [a, b] = [&pair[0], &pair[1]]
                .map(|side| (side.process_of(handler), side.placement.replicas.get(*handler)));
            a != b
        })
    };
    let moved: Vec<HandlerName> = deployed.iter().filter(is_moved).cloned().collect();
    if moved.is_empty() { deployed.to_vec() } else { moved }
}

impl Trial {
    fn new(traced: &[TracedTrial]) -> Self {
        let traces = traced.iter().flatten().flat_map(RequestTraces::all);
        let spans = traces.flat_map(|trace| &trace.spans);
        // The callee of a queued call is known before its consumer has run.
        let handlers = spans.flat_map(|row| [Some(&row.span.handler), row.span.peer.as_ref()]);
        Self {
            handlers: handlers.flatten().cloned().collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use cleave_load_generator::test_server::shop_scenario;

    use super::*;

    fn names(names: &[&str]) -> Vec<HandlerName> {
        names.iter().map(|name| name.parse().unwrap()).collect()
    }

    /// Returns trials of the shop's operations, whose weights are 1, 2, 10, 2, 3 and 1.
    fn trials(handlers: [&[&str]; 6]) -> [Trial; 6] {
        handlers.map(|handlers| Trial {
            handlers: names(handlers).into_iter().collect(),
        })
    }

    #[test]
    fn operations_that_use_a_moved_handler_get_most_of_the_mix() {
        let web = &["web"][..];
        let cart = &["web", "cart"][..];
        let order = &["web", "cart", "checkout"][..];
        let trials = trials([web, web, web, cart, cart, order]);
        let focus = |handler| Focus::new(&shop_scenario(), names(&[handler]), &trials);
        assert_eq!(focus("checkout").operations, ["check out"]);
        assert_eq!(focus("checkout").weights, [111, 222, 1111, 222, 333, 8000]);
        assert_eq!(focus("cart").weights, [154, 308, 1538, 2667, 2667, 2667]);
        assert_eq!(focus("web").weights, [1667; 6]);
        assert!(focus("email").operations.is_empty());
    }

    #[test]
    fn operation_without_a_trace_is_measured() {
        let web = &["web"][..];
        let trials = trials([web, &[], web, web, web, web]);
        let focus = Focus::new(&shop_scenario(), names(&["cart"]), &trials);
        assert_eq!(focus.operations, ["set currency"]);
        assert_eq!(focus.untraced, focus.operations);
    }

    #[test]
    fn one_operation_can_get_most_of_the_mix() {
        let mut focus = Focus::new(&shop_scenario(), names(&["web"]), &trials([&["web"]; 6]));
        focus.concentrate_on(5);
        assert_eq!(focus.weights, [1667, 1667, 1667, 1667, 1667, 4 * 5 * 1667]);
    }

    #[test]
    fn handlers_are_moved_if_their_process_changes() {
        let moved = |base: &str, other: &str| {
            let sides = [base, other].map(|toml| Side::parse("side", toml).unwrap());
            moved(&sides, &names(&["ad", "cart", "web"]))
        };
        let groups = |groups: &str| format!("mode = 'groups'\ngroups = {groups}");
        assert_eq!(
            moved("mode = 'together'", &groups("[['cart']]")),
            names(&["cart"])
        );
        assert_eq!(
            moved(&groups("[['ad'], ['cart']]"), &groups("[['ad']]")),
            names(&["cart"])
        );
        assert_eq!(
            moved(&groups("[['ad'], ['cart']]"), "mode = 'apart'"),
            names(&["web"])
        );
        assert_eq!(
            moved("mode = 'apart'", "mode = 'apart'\ntransport = 'uds'").len(),
            3
        );
    }
}
