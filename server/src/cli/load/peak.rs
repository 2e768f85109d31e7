//! `cleave load --peak`: measures how the target stands a load peak, and what queues do with it.

use std::time::Duration;

use clap::Args;
use cleave_load::reports::plan::PeakPlan;
use cleave_load_generator::recorder::nanos;
use cleave_load_model::scenario::Scenario;
use cleave_protocol::{InvalidInput, invalid};

use super::LoadArgs;

/// Largest peak, as a multiple of the usual load.
const FACTOR_MAX: f64 = 1_000.0;

/// Arguments of `cleave load --peak`.
#[derive(Debug, Args)]
pub(super) struct PeakArgs {
    /// Send N times the load for a while.
    ///
    /// The usual load comes before and after it. The report shows the latency over time and the depth of the queues,
    /// until they are empty. With --split or --compare, each side gets the same peak
    #[arg(
        long,
        value_name = "N",
        value_parser = factor,
        conflicts_with_all = ["verify", "faults", "focus", "find_knee"]
    )]
    peak: Option<f64>,

    /// Operations of the scenario that --peak measures one after the other, to compare them [default: their mix]
    #[arg(long, value_name = "A,B,…", value_delimiter = ',', requires = "peak")]
    operations: Vec<String>,
}

impl PeakArgs {
    pub(super) fn is_requested(&self) -> bool {
        self.peak.is_some()
    }

    /// Fails if the scenario lacks an operation, or one is named twice.
    pub(super) fn check(&self, scenario: &Scenario) -> Result<(), InvalidInput> {
        for (index, name) in self.operations.iter().enumerate() {
            scenario.with_operation(name)?;
            if self.operations[..index].contains(name) {
                return Err(invalid!("--operations names `{name}` twice"));
            }
        }
        Ok(())
    }
}

impl LoadArgs {
    /// Returns the load to send, if a peak is requested. `duration` is the length of the peak.
    pub(super) fn peak_plan(
        &self,
        rate_per_s: f64,
        warmup: Duration,
        duration: Duration,
    ) -> Option<PeakPlan> {
        Some(PeakPlan {
            rate_per_s,
            factor: self.peak.peak?,
            warmup_ns: nanos(warmup),
            peak_ns: nanos(duration),
            operations: self.peak.operations.clone(),
            compares_policies: self.compare_policies,
            sides: self.sides.clone(),
        })
    }
}

fn factor(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(factor) if factor > 1.0 && factor <= FACTOR_MAX => Ok(factor),
        _ => Err(format!("must be a number above 1 and at most {FACTOR_MAX}")),
    }
}
