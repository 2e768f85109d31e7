//! The placement of a lesson. It lies over the operator's, which is never changed by it.
//!
//! It ends with its lesson, or with the next placement of the operator or of another lesson.

use std::collections::BTreeSet;

use cleave_protocol::api::lessons::LessonNumber;
use cleave_protocol::api::placement::{Accepted, Placement};
use cleave_protocol::{HandlerName, NodeName};

use super::{DesiredState, Error, PlacementController};

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct LeasedPlacement {
    lesson: LessonNumber,
    pub(crate) placement: Placement,
    /// Nodes that ran before the lesson's placement, and have not ended since.
    inherited: BTreeSet<NodeName>,
}

impl DesiredState {
    /// Returns the placement that must be applied.
    pub(crate) fn effective(&self) -> &Placement {
        self.leased
            .as_ref()
            .map_or(&self.placement, |leased| &leased.placement)
    }

    fn leased_by(&self, lesson: LessonNumber) -> Option<&LeasedPlacement> {
        self.leased.as_ref().filter(|leased| leased.lesson == lesson)
    }
}

impl PlacementController {
    /// Requests a placement for a lesson. If it is invalid, nothing changes.
    pub fn lease(&self, lesson: LessonNumber, mut placement: Placement) -> Result<Accepted, Error> {
        if self.is_on_kubernetes() {
            let reason =
                "a lesson would replace the Deployments of this application; take it in `cleave demo`";
            return Err(Error::OnKubernetes(reason.to_owned()));
        }

        let places = self.status().handlers.into_values();
        let running = places.flat_map(|place| [place.nodes, place.desired_nodes]);
        let mut inherited = BTreeSet::from_iter(running.flatten());

        self.update(|desired| {
            desired.check(&mut placement)?;
            if let Some(earlier) = desired.leased_by(lesson) {
                inherited.retain(|node| earlier.inherited.contains(node));
            }

            desired.balance_count += 1;
            desired.leased = Some(LeasedPlacement {
                lesson,
                placement,
                inherited,
            });
            Ok(())
        })
    }

    /// Returns true while the placement of a lesson is requested.
    pub fn is_leased(&self, lesson: LessonNumber) -> bool {
        self.desired.borrow().leased_by(lesson).is_some()
    }

    /// Returns the node of a handler, if the placement of a lesson is applied and has started that node.
    pub fn node_started_by(&self, lesson: LessonNumber, handler: &HandlerName) -> Option<NodeName> {
        let mut status = self.status();
        let node = status.handlers.remove(handler)?.node?;

        let desired = self.desired.borrow();
        let is_own = !desired.leased_by(lesson)?.inherited.contains(&node) && node != NodeName::home();
        (is_own && status.actual_generation == desired.generation).then_some(node)
    }

    /// Requests the operator's placement again. Returns `None` if that of the lesson has ended before.
    pub fn end_lease(&self, lesson: LessonNumber) -> Option<Accepted> {
        let mut accepted = None;
        self.desired.send_if_modified(|desired| {
            if desired.leased.take_if(|leased| leased.lesson == lesson).is_none() {
                return false;
            }

            desired.generation += 1;
            desired.balance_count += 1;
            desired.lease_end_generation = Some(desired.generation);
            accepted = Some(Accepted {
                generation: desired.generation,
            });
            true
        });
        accepted
    }
}
