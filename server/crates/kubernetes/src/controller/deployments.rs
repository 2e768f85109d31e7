//! `Deployments`: decides which Deployments home creates, scales and deletes. No I/O.
//!
//! Home sets replicas only when a user asks it for that, and deletes only what it has used itself. The Deployment of a
//! handler that this home process does not know may belong to the next image.

use std::collections::{BTreeMap, BTreeSet};

use crate::groups::{Group, Groups};
use crate::names::{INGRESS, INGRESS_GROUP, deployment_name};
use crate::objects::{Change, Workloads};

#[derive(Debug, Default)]
pub(super) struct Deployments {
    /// The replicas that users have asked for, until the Deployments have them.
    scaling: BTreeMap<String, u32>,
    /// Groups that a plan has had, or whose pods have served.
    used: BTreeSet<String>,
}

impl Deployments {
    pub(super) fn scale(&mut self, group: &Group) {
        if group.name != INGRESS_GROUP {
            self.scaling.insert(group.name.clone(), group.replicas);
        }
    }

    /// Returns the number of pods that a group will have.
    pub(super) fn replicas(&self, group: &Group, workloads: &Workloads) -> u32 {
        let present = workloads.get(&deployment_name(&group.name));
        let asked = self.scaling.get(&group.name).copied();
        asked
            .or_else(|| Some(present?.replicas))
            .unwrap_or(group.replicas)
    }

    /// Returns the changes that `workloads` lack. `serving` are the groups whose pods get calls.
    pub(super) fn changes(
        &mut self,
        groups: &Groups,
        workloads: &Workloads,
        serving: &BTreeSet<&str>,
    ) -> Vec<Change> {
        let present = |group: &str| workloads.get(&deployment_name(group));
        let is_planned = |name: &str| groups.all().any(|group| group.name == name);
        let planned = groups.others.iter().map(|group| group.name.as_str());
        self.used
            .extend(planned.chain(serving.iter().copied()).map(str::to_owned));
        self.used
            .retain(|group| is_planned(group) || present(group).is_some());
        self.scaling.retain(|group, replicas| {
            is_planned(group) && present(group).is_some_and(|workload| workload.replicas != *replicas)
        });

        // Without the ingress, the application is being deleted.
        if !workloads.contains_key(INGRESS) {
            return Vec::new();
        }
        let missing = groups
            .others
            .iter()
            .filter(|group| present(&group.name).is_none());
        let mut changes = Vec::from_iter(missing.map(|group| Change::Create {
            group: group.name.clone(),
            replicas: group.replicas,
        }));
        changes.extend(self.scaling.iter().map(|(group, replicas)| Change::Scale {
            group: group.clone(),
            replicas: *replicas,
        }));
        let obsolete = self
            .used
            .iter()
            .filter(|group| !is_planned(group) && !serving.contains(group.as_str()));
        changes.extend(obsolete.map(|group| Change::Delete { group: group.clone() }));
        changes
    }

    /// Returns the Deployments that have no handlers, and that home leaves alone.
    pub(super) fn unused<'w>(&self, workloads: &'w Workloads) -> Vec<&'w String> {
        let used = BTreeSet::from_iter(self.used.iter().map(|group| deployment_name(group)));
        let names = workloads.keys();
        names
            .filter(|name| *name != INGRESS && !used.contains(*name))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::fixtures::{groups, workloads};

    #[test]
    fn group_is_created_and_deleted_after_its_last_call() {
        let mut deployments = Deployments::default();
        let group = "cart".to_owned();
        let changes = deployments.changes(&groups(&["cart"]), &workloads(&[]), &BTreeSet::new());
        let create = Change::Create {
            group: group.clone(),
            replicas: 1,
        };
        assert_eq!(changes, [create]);

        let (together, present) = (groups(&[]), workloads(&[("cart", 1)]));
        assert_eq!(
            deployments.changes(&together, &present, &BTreeSet::from(["cart"])),
            []
        );
        let changes = deployments.changes(&together, &present, &BTreeSet::from([INGRESS_GROUP]));
        assert_eq!(changes, [Change::Delete { group }]);
    }

    #[test]
    fn replicas_of_kubectl_stay_until_a_user_asks_for_others() {
        let mut deployments = Deployments::default();
        let (groups, none) = (groups(&["cart"]), BTreeSet::new());
        let scaled = workloads(&[("cart", 5)]);
        assert_eq!(deployments.changes(&groups, &scaled, &none), []);
        assert_eq!(deployments.replicas(&groups.others[0], &scaled), 5);

        deployments.scale(&groups.others[0]);
        let scale = Change::Scale {
            group: "cart".to_owned(),
            replicas: 1,
        };
        assert_eq!(deployments.changes(&groups, &scaled, &none), [scale]);
        assert_eq!(
            deployments.changes(&groups, &workloads(&[("cart", 1)]), &none),
            []
        );
        assert_eq!(deployments.changes(&groups, &scaled, &none), []);
    }

    #[test]
    fn unknown_deployment_stays_and_none_is_created_without_the_ingress() {
        let mut deployments = Deployments::default();
        let (present, none) = (workloads(&[("next", 1)]), BTreeSet::new());
        assert_eq!(deployments.changes(&groups(&[]), &present, &none), []);
        assert_eq!(deployments.unused(&present), ["cleave-next"]);
        assert_eq!(
            deployments.changes(&groups(&["cart"]), &Workloads::new(), &none),
            []
        );
    }
}
