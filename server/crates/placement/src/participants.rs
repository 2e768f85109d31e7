//! The participants of labs in the mode `apart`. There are more of them than a machine can run processes.

use std::borrow::Cow;

use cleave_protocol::HandlerName;
use cleave_protocol::api::placement::{Mode, Placement};

use super::DesiredState;
use super::plan::Member;

impl DesiredState {
    /// Returns the placement from which the nodes of `members` are planned.
    ///
    /// Apart, participants run in their groups. A side of an experiment leaves them with its first process, unless it has
    /// nothing else. Otherwise their processes would count as a cost of splitting the application.
    pub(crate) fn for_planning<'p>(
        &self,
        placement: &'p Placement,
        members: &[Member],
    ) -> Cow<'p, Placement> {
        if placement.mode != Mode::Apart {
            return Cow::Borrowed(placement);
        }
        let is_member = |name: &&HandlerName| members.iter().any(|member| member.name == **name);
        let all = self.inventory.participants.iter();
        let mut participants =
            Vec::from_iter(all.map(|group| Vec::from_iter(group.iter().filter(is_member).cloned())));
        participants.retain(|group| !group.is_empty());
        if participants.is_empty() {
            return Cow::Borrowed(placement);
        }

        let names = members.iter().map(|member| &member.name);
        let others = names.filter(|name| !participants.iter().any(|group| group.contains(name)));
        let mut groups = Vec::from_iter(others.map(|name| vec![name.clone()]));
        if self.side.is_none() || groups.is_empty() {
            groups.extend(participants);
        }
        Cow::Owned(Placement {
            mode: Mode::Groups,
            groups,
            ..placement.clone()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Inventory, KeepFields, PlacementController};

    #[test]
    fn more_participants_than_processes_can_run_apart() {
        let names =
            Vec::from_iter((0..100).map(|number| HandlerName::parse(&format!("lab-{number}")).unwrap()));
        let apart = Placement {
            mode: Mode::Apart,
            ..Placement::default()
        };
        let is_accepted = |participants| {
            let inventory = Inventory {
                stopped: names.clone(),
                participants,
                ..Inventory::default()
            };
            let (controller, _input) =
                PlacementController::channel(Placement::default(), Placement::default(), inventory);
            controller.put(apart.clone(), KeepFields::default()).is_ok()
        };

        assert!(!is_accepted(Vec::new()));
        assert!(is_accepted(names.chunks(10).map(<[_]>::to_vec).collect()));
    }
}
