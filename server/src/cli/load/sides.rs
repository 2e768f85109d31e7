//! The sides of an experiment, from `--compare`, `--split`, `--delay`, `--scale` and `--compare-policies`.

use cleave_load::node::api::Api;
use cleave_load::node::placement::requested_placement;
use cleave_load::node::side::Side;
use cleave_protocol::api::placement::Mode;
use cleave_protocol::{InvalidInput, invalid};

use super::LoadArgs;
use crate::cli::client;
use crate::cli::error::{Error, usage};
use crate::cli::split::Deployment;

impl LoadArgs {
    /// Returns true if the user has chosen placements.
    pub(super) fn names_sides(&self) -> bool {
        !self.compare.is_empty() || self.split.is_requested()
    }

    /// Returns true if the run has sides. Unless they are named, they are `together` and `apart`.
    pub(super) fn has_sides(&self) -> bool {
        self.names_sides()
            || self.faults.is_requested()
            || (self.peak.is_requested() && self.scale.scale.is_some())
    }

    /// Returns the sides, the base first. It asks the node only for what the arguments leave open.
    pub(super) async fn resolve_sides(&self) -> Result<Vec<Side>, Error> {
        let client = client::for_server(&self.server);
        let mut sides = self.compare.clone();
        if sides.is_empty() || self.split.is_requested() {
            let mut deployment = Deployment::read(&client).await?;
            deployment.placement.delay.take_if(|_| self.delay.is_some());
            sides = if self.split.is_requested() {
                self.split.sides(&deployment, &sides)?
            } else {
                together_and_apart(&deployment)
            };
        }
        check_sides("--compare", &sides)?;

        for side in sides.iter_mut().filter(|_| self.delay.is_some()) {
            if std::mem::replace(&mut side.placement.delay, self.delay).is_some() {
                return Err(usage!(
                    "`{}` has a delay of its own; leave out that or --delay",
                    side.name
                ));
            }
        }
        if let Some((handler, replicas)) = &self.scale.scale {
            let all = Api::new(&client)
                .serving_handlers(std::slice::from_ref(handler))
                .await?;
            let found = Deployment::read(&client).await?.placement;
            for side in &mut sides {
                // A side with replicas of its own takes none from the node.
                side.placement = requested_placement(&side.placement, &found);
            }
            sides = sides
                .into_iter()
                .map(|side| side.with_replicas(handler, *replicas, &all))
                .collect();
        }
        if self.compare_policies {
            sides = sides.iter().flat_map(Side::without_and_with_policies).collect();
        }
        Ok(sides)
    }
}

/// Returns both with the transport of the current placement.
fn together_and_apart(deployment: &Deployment) -> Vec<Side> {
    let side = |mode| {
        let Side { name, placement, .. } = Side::of_mode(mode);
        Side::new(
            name,
            placement.with_transport_options(deployment.placement.transport_options()),
        )
    };
    [Mode::Together, Mode::Apart].map(side).into()
}

/// Checks the placements of an option, if there are any.
pub(super) fn check_sides(option: &str, sides: &[Side]) -> Result<(), InvalidInput> {
    if sides.len() == 1 {
        return Err(invalid!(
            "{option} needs at least two placements, e.g. `together,apart`"
        ));
    }
    for (index, side) in sides.iter().enumerate() {
        if sides[..index].iter().any(|earlier| earlier.name == side.name) {
            return Err(invalid!("{option} names `{}` twice", side.name));
        }
    }
    Ok(())
}
