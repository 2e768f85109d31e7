//! `cleave load --split`: compares the current placement with and without a process for each of some handlers.

use clap::Args;
use cleave_load::node::side::Side;
use cleave_protocol::HandlerName;
use cleave_protocol::api::load_tests::ComparedPlacement;

use crate::cli::error::{Error, usage};
use crate::cli::split::Deployment;

/// Arguments that make a comparison answer one question.
#[derive(Debug, Args)]
pub(super) struct SplitArgs {
    /// Measure what a process of its own costs a handler.
    ///
    /// Each of these handlers gets one, and each operation that uses one is measured. With --compare, this adds its
    /// first placement with that change
    #[arg(
        long,
        value_name = "HANDLER,…",
        value_delimiter = ',',
        conflicts_with = "verify"
    )]
    pub(super) split: Vec<HandlerName>,

    /// With --compare: spend the time on the operations that use a moved handler, as --split does
    #[arg(long, requires = "compare")]
    pub(super) focus: bool,
}

impl SplitArgs {
    /// Returns true if the placements to compare follow from the current one.
    pub(super) fn is_requested(&self) -> bool {
        !self.split.is_empty()
    }

    /// Returns true if a comparison spends its time on the operations that use a moved handler.
    pub(super) fn has_focus(&self) -> bool {
        self.focus || self.is_requested()
    }

    /// Returns the placements to compare: the given ones, and the first of them with the split. Without any, the first
    /// is the current one without that split.
    pub(super) fn sides(&self, deployment: &Deployment, given: &[Side]) -> Result<Vec<Side>, Error> {
        let base = match given.first() {
            Some(first) => first.placement.clone(),
            None => deployment.without_split(&self.split)?,
        };
        let other = deployment.split(base.clone(), &self.split)?;
        if let Some(first) = given.first().filter(|_| other == base) {
            return Err(usage!(
                "--split changes nothing in `{}`; begin --compare with another placement, such as `together`",
                first.name
            ));
        }
        let side = |side: ComparedPlacement| Side {
            name: side.name,
            placement: side.placement,
            ..given.first().cloned().unwrap_or_default()
        };
        let [base, other] = ComparedPlacement::pair(&base, &other).map(side);
        Ok(if given.is_empty() { vec![base, other] } else { [given, &[other]].concat() })
    }
}
