//! Time that policies add to a call within one process: the default ones, and a breaker with a fallback.

use cleave_protocol::policy::{
    BreakerPolicy, DefaultPolicies, EdgePolicy, EdgePolicyRoute, Fallback, Policies,
};
use cleave_protocol::{HandlerName, InterfaceName};

use super::{HOPS, Harness, guests};
use crate::table::{Row, format_rounded, measure_alternating, quantile};

/// Number of measurements of each side. The differences are small, so they need more than ratios do.
const ROUNDS: usize = 41;

/// Compares hops with policies and without, in turns.
pub fn rows(executor: &tokio::runtime::Runtime) -> Vec<Row> {
    let name = |text| HandlerName::parse(text).expect("a handler's name");
    let guarded = EdgePolicyRoute {
        caller: name("caller"),
        interface: InterfaceName::parse(guests::MATH).expect("an interface's name"),
        policy: EdgePolicy {
            breaker: Some(BreakerPolicy::default()),
            fallback: Some(Fallback::Handler(name("spare"))),
            ..EdgePolicy::default()
        },
        results: Vec::new(),
    };
    let on = DefaultPolicies::default();
    let settings = [(DefaultPolicies::OFF, vec![]), (on, vec![]), (on, vec![guarded])];
    let harnesses = settings.map(|(defaults, edges)| {
        let mut harness = Harness::pair(executor, &guests::math(), guests::MATH, &guests::math_caller());
        harness.routes.policies.0 = Policies {
            defaults,
            edges,
            ..Policies::default()
        };
        harness.publish();
        harness
    });
    let mut sides = harnesses
        .each_ref()
        .map(|harness| move || harness.hop_ns(executor, HOPS));
    let times = measure_alternating(ROUNDS, &mut sides);
    let row = |name, side: usize| {
        let added: Vec<f64> = times[side]
            .iter()
            .zip(&times[0])
            .map(|(on, off)| on - off)
            .collect();
        let [on, off] = [side, 0].map(|side| format_rounded(quantile(&times[side], 0.5)));
        let [low, high] = [0.25, 0.75].map(|share| format_rounded(quantile(&added, share)));
        let detail = format!("{on} ns per hop, policies off {off} ns; quartiles {low} to {high}");
        Row::at_most(name, quantile(&added, 0.5), (200.0, 50.0), &detail)
    };
    vec![row("call_default_added_ns", 1), row("call_breaker_added_ns", 2)]
}
