//! `cleave load --faults`: shows which requests still succeed while a handler fails.

use std::collections::BTreeSet;

use clap::Args;
use cleave_load::experiments::faults::RATE_MAX;
use cleave_load::reports::faults::FaultKind;
use cleave_load::reports::plan::FaultPlan;
use cleave_load::reports::report::Report;
use cleave_load_generator::recorder::nanos;
use cleave_load_model::scenario::Scenario;
use cleave_protocol::HandlerName;

use super::LoadArgs;
use crate::cli::one_of;

/// Arguments of `cleave load --faults`.
#[derive(Debug, Args)]
pub(super) struct FaultArgs {
    /// Show which requests still succeed while a handler fails.
    ///
    /// With --split or --compare, handlers are killed and slowed down after the costs are measured. Otherwise each is
    /// killed, slowed down and overloaded, together and apart, and --duration is the length of a fault [default: 2s, or
    /// more at a low rate]. `--faults=killed` selects one kind
    #[arg(
        long,
        value_name = "KIND,…",
        num_args = 0..=1,
        require_equals = true,
        value_delimiter = ',',
        value_parser = one_of(FaultKind::ALL, FaultKind::as_str),
        conflicts_with = "verify"
    )]
    pub(super) faults: Option<Vec<FaultKind>>,

    /// Handlers that --faults affects [default: those of --split, or all that the scenario calls]
    #[arg(long, value_name = "HANDLER,…", value_delimiter = ',', requires = "faults")]
    pub(super) fault_handlers: Vec<HandlerName>,
}

impl FaultArgs {
    /// Returns true if handlers shall fail.
    pub(super) fn is_requested(&self) -> bool {
        self.faults.is_some()
    }

    fn kinds(&self, default: &[FaultKind]) -> Vec<FaultKind> {
        let kinds = self
            .faults
            .as_deref()
            .filter(|kinds| !kinds.is_empty())
            .unwrap_or(default);
        BTreeSet::from_iter(kinds).into_iter().copied().collect()
    }
}

impl LoadArgs {
    /// Returns the faults of a run that measures nothing else.
    pub(super) fn faults_alone(&self, scenario: &Scenario, rate_per_s: f64) -> FaultPlan {
        let usual = || FaultPlan::usual_fault_ns(scenario, rate_per_s, false);
        FaultPlan {
            sides: self.sides.clone(),
            rate_per_s,
            handlers: self.faults.fault_handlers.clone(),
            kinds: self.faults.kinds(&FaultKind::ALL),
            fault_ns: self.duration.map_or_else(usual, nanos),
            patience_ns: FaultPlan::usual_patience_ns(None),
        }
    }

    /// Returns the faults that follow a comparison, at its rate.
    pub(super) fn faults_after(&self, scenario: &Scenario, costs: &Report) -> FaultPlan {
        let handlers = match (self.faults.fault_handlers.as_slice(), costs.focus()) {
            ([], _) if self.split.is_requested() => &self.split.split,
            ([], Some(focus)) => &focus.handlers,
            (named, _) => named,
        };
        let is_reached =
            |name: &&HandlerName| costs.focus().is_none_or(|focus| !focus.unreached.contains(name));
        let handlers = Vec::from_iter(
            handlers
                .iter()
                .filter(|name| is_reached(name) || self.faults.fault_handlers.contains(name))
                .cloned(),
        );

        let rate_per_s = costs.rate_per_s.min(RATE_MAX);
        let patience_ns = FaultPlan::usual_patience_ns(Some(costs));
        FaultPlan {
            sides: self.sides.clone(),
            rate_per_s,
            kinds: self.faults.kinds(&[FaultKind::Killed, FaultKind::Slow]),
            // A slow request must fit into the fault, because it may call the handler only at its end.
            fault_ns: FaultPlan::usual_fault_ns(scenario, rate_per_s, handlers.len() == 1).max(patience_ns),
            patience_ns,
            handlers,
        }
    }
}
