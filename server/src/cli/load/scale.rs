//! `cleave load --scale`: measures what replicas of one handler bring.

use std::time::Duration;

use clap::Args;
use cleave_load::reports::plan::ScalePlan;
use cleave_load_generator::recorder::nanos;
use cleave_placement::plan::CHILDREN_MAX;
use cleave_protocol::HandlerName;

use super::LoadArgs;
use crate::cli::scale::parse_replicas;

/// Default time limit. It is enough for an interval with ten handlers on two cores.
const DURATION: Duration = Duration::from_secs(210);
/// Default warm-up after each change of placement.
const WARMUP: Duration = Duration::from_millis(1_500);
/// Measured time of a side in each round.
const BLOCK: Duration = Duration::from_millis(2_500);

/// Arguments of `cleave load --scale`.
#[derive(Debug, Args)]
pub(super) struct ScaleArgs {
    /// Measure what replicas of a handler bring.
    ///
    /// Alone, it measures requests per core and memory with N replicas of the handler, of every handler and of the
    /// monolith, and without replicas. With another experiment, the process of the handler has N replicas on each side
    #[arg(long, value_name = "HANDLER=N", value_parser = parse_replicas)]
    pub(super) scale: Option<(HandlerName, u32)>,
}

impl LoadArgs {
    /// Returns the closed loops to run, if `--scale` is the only experiment.
    pub(super) fn scale_alone(&self) -> Option<ScalePlan> {
        let is_alone = !(self.names_sides() || self.faults.is_requested() || self.peak.is_requested());
        let (handler, replicas) = self.scale.scale.clone().filter(|_| is_alone)?;
        Some(ScalePlan {
            handler,
            replicas,
            children_max: CHILDREN_MAX,
            budget_ns: nanos(self.duration.unwrap_or(DURATION)),
            warmup_ns: nanos(self.warmup.unwrap_or(WARMUP)),
            block_ns: nanos(BLOCK),
        })
    }
}
