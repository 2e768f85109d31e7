//! `Annotation`: keeps the requested placement and that on the Deployment of the ingress the same. No I/O.
//!
//! Either can change first: `cleave place` changes the request, and `kubectl apply` the annotation. The later one counts.

use std::time::Duration;

use cleave_placement::{KeepFields, PlacementController, Request};
use cleave_protocol::api::placement::Placement;
use tokio::time::Instant;

use crate::objects::Change;
use crate::workloads::placement_annotation;

/// Time in which `kubectl apply` creates the Deployments that come with a new annotation. Theirs have measured sizes, and
/// those of home are copies of the ingress.
const APPLY_TIME: Duration = Duration::from_secs(3);
/// Maximum number of own values that are remembered while the API server is away.
const UNCONFIRMED_MAX: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Annotation {
    /// The last value in the watch. `None` until there is a valid one.
    seen: Option<String>,
    /// Values of home that the watch has not shown yet, oldest first. They are no requests when it does.
    unconfirmed: Vec<String>,
    /// The last generation that is stored, or is among `unconfirmed`.
    generation: u64,
    /// A value that does not fit the handlers, with the reason. It may fit later ones.
    rejected: Option<(Placement, String)>,
    followed_at: Option<Instant>,
}

impl Annotation {
    /// Returns true once the request has the placement of the application, instead of that in `cleave.toml`.
    pub(super) fn is_known(&self) -> bool {
        self.seen.is_some()
    }

    /// Requests the placement of the annotation, if somebody else has changed it.
    pub(super) fn follow(&mut self, stored: &Placement, controller: &PlacementController) {
        let text = placement_annotation(stored);
        let before = self.seen.replace(text.clone());
        let mut wanted = self.rejected.take().map(|(placement, _)| placement);
        let own = self.unconfirmed.iter().rposition(|own| *own == text);
        match (before, own) {
            (None, _) => {
                self.generation = controller.start_with(stored.clone()).generation;
                self.followed_at = Some(Instant::now());
            }
            (Some(_), Some(position)) => drop(self.unconfirmed.drain(..=position)),
            (Some(before), None) if before != text => {
                self.unconfirmed.clear();
                wanted = Some(stored.clone());
            }
            (Some(_), None) => {}
        }

        let Some(wanted) = wanted else { return };
        match controller.put(wanted.clone(), KeepFields::default()) {
            Ok(accepted) => {
                self.generation = accepted.generation;
                self.followed_at = Some(Instant::now());
            }
            Err(error) => self.rejected = Some((wanted, error.to_string())),
        }
    }

    /// Stores a request, unless it comes from the annotation. Other changes, such as a removed handler, are not stored.
    pub(super) fn store(&mut self, request: &Request) {
        if !self.is_known() || request.generation <= self.generation {
            return;
        }
        self.generation = request.generation;
        self.rejected = None;
        if self.unconfirmed.len() == UNCONFIRMED_MAX {
            self.unconfirmed.remove(0);
        }
        self.unconfirmed.push(placement_annotation(&request.placement));
    }

    pub(super) fn change(&self) -> Option<Change> {
        let annotation = self.unconfirmed.last()?.clone();
        Some(Change::Place { annotation })
    }

    /// Returns true while more objects of the same `kubectl apply` can arrive.
    pub(super) fn is_being_applied(&self) -> bool {
        self.followed_at.is_some_and(|at| at.elapsed() < APPLY_TIME)
    }

    pub(super) fn problem(&self) -> Option<String> {
        let (_, reason) = self.rejected.as_ref()?;
        Some(format!("the placement of the manifests is not used: {reason}"))
    }
}

#[cfg(test)]
mod tests {
    use cleave_placement::ReconcilerInput;
    use cleave_protocol::api::placement::Mode;

    use super::*;
    use crate::controller::fixtures::{inventory, name};

    fn in_group(handler: &str) -> Placement {
        Placement {
            mode: Mode::Groups,
            groups: vec![vec![name(handler)]],
            ..Placement::default()
        }
    }

    /// Starts with `ad` in a group, although the configuration has none.
    fn start() -> (Annotation, PlacementController, ReconcilerInput) {
        let inventory = inventory(&["ad", "cart", "email"], 1);
        let (controller, mut input) =
            PlacementController::channel(Placement::default(), Placement::default(), inventory);
        let mut annotation = Annotation::default();
        annotation.follow(&in_group("ad"), &controller);
        annotation.store(&input.next_request().unwrap());
        assert_eq!(
            (controller.status().desired, annotation.change()),
            (in_group("ad"), None)
        );
        (annotation, controller, input)
    }

    #[test]
    fn echo_of_an_earlier_request_does_not_replace_a_later_one() {
        let (mut annotation, controller, mut input) = start();
        for handler in ["cart", "email"] {
            controller.put(in_group(handler), KeepFields::default()).unwrap();
            annotation.store(&input.next_request().unwrap());
        }

        for seen in ["ad", "cart"] {
            annotation.follow(&in_group(seen), &controller);
            let annotation_of_email = placement_annotation(&in_group("email"));
            let expected = Change::Place {
                annotation: annotation_of_email,
            };
            assert_eq!(annotation.change(), Some(expected));
        }
        annotation.follow(&in_group("email"), &controller);
        assert_eq!(
            (controller.status().desired, annotation.change()),
            (in_group("email"), None)
        );
    }

    #[test]
    fn applied_placement_is_followed_once_it_fits_the_handlers() {
        let (mut annotation, controller, mut input) = start();
        annotation.follow(&in_group("new"), &controller);
        assert!(
            annotation
                .problem()
                .unwrap()
                .contains("no handler is called `new`")
        );
        assert_eq!(controller.status().desired, in_group("ad"));

        controller.set_inventory(inventory(&["ad", "new"], 1));
        annotation.follow(&in_group("new"), &controller);
        annotation.store(&input.next_request().unwrap());
        assert_eq!(controller.status().desired, in_group("new"));
        assert_eq!((annotation.problem(), annotation.change()), (None, None));
    }
}
