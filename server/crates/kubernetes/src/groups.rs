//! `Groups`: the Deployments that run a plan. Pure.
//!
//! The pods of the ingress run the handlers that the plan gives to the home node, so a call has the same hops as on one
//! machine. The controller and `cleave manifests` both use this, so that they agree on every name.

use std::collections::BTreeMap;

use cleave_placement::plan::{self, Plan};
use cleave_protocol::api::placement::Placement;
use cleave_protocol::{HandlerName, NodeName};

use crate::names::{INGRESS, INGRESS_GROUP, group_label};

/// With fewer pods, the ingress would depend on one process.
pub const INGRESS_REPLICAS_MIN: u32 = 2;

/// The handlers of one Deployment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Group {
    /// The value of the label [`crate::names::GROUP_LABEL`].
    pub name: String,
    /// Sorted.
    pub handlers: Vec<HandlerName>,
    /// The number of pods that the placement asks for.
    pub replicas: u32,
}

/// Where the handlers of a plan run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Groups {
    /// It always exists, also without handlers.
    pub ingress: Group,
    /// Sorted by name.
    pub others: Vec<Group>,
    /// Handlers in home's pod, sorted: those that need its files, and those that share a node with them.
    pub on_home: Vec<HandlerName>,
}

impl Groups {
    /// Returns all groups, the ingress first.
    pub fn all(&self) -> impl Iterator<Item = &Group> {
        std::iter::once(&self.ingress).chain(&self.others)
    }

    /// Returns the group of a handler, or `None` if no Deployment runs it.
    pub fn of(&self, handler: &HandlerName) -> Option<&Group> {
        self.all().find(|group| group.handlers.contains(handler))
    }

    /// Like [`plan::warnings`], which takes the handlers of the ingress for those of a single home node.
    pub fn warnings(&self, placement: &Placement, plan: &Plan) -> Vec<String> {
        let mut others = placement.clone();
        let mut notes = Vec::new();
        for name in &self.ingress.handlers {
            if let Some(wanted) = others.replicas.remove(name).filter(|wanted| *wanted > 1) {
                notes.push(format!(
                    "`{name}` runs in the pods of `{INGRESS}`, so the replicas of that Deployment apply instead of \
                     its own {wanted}; use `kubectl scale`, or place it `apart` or in a group of its own"
                ));
            }
        }

        notes.extend(plan::warnings(&others, plan));
        notes
    }
}

/// Returns the groups of a plan that was made without machines. `needs_home` selects the handlers that have files on
/// home's volume.
pub fn groups(plan: &Plan, needs_home: impl Fn(&HandlerName) -> bool) -> Groups {
    let mut on_home = Vec::new();
    let mut in_ingress = plan.home().handlers.clone();
    if in_ingress.iter().any(&needs_home) {
        on_home.append(&mut in_ingress);
    }

    let mut replicas: BTreeMap<&[HandlerName], Vec<&NodeName>> = BTreeMap::new();
    for node in plan.children() {
        replicas.entry(&node.handlers).or_default().push(&node.name);
    }

    let mut others = Vec::new();
    for (handlers, nodes) in replicas {
        if handlers.iter().any(&needs_home) {
            on_home.extend_from_slice(handlers);
        } else {
            others.push(Group {
                name: group_label(first_replica(&nodes)),
                handlers: handlers.to_vec(),
                replicas: nodes.len() as u32,
            });
        }
    }

    others.sort_by(|one, other| one.name.cmp(&other.name));
    on_home.sort();
    let ingress = Group {
        name: INGRESS_GROUP.to_owned(),
        handlers: in_ingress,
        replicas: INGRESS_REPLICAS_MIN,
    };
    Groups {
        ingress,
        others,
        on_home,
    }
}

/// Returns the node that also exists with one replica. The others are `NAME-2`, or `replica-1` if that is not possible.
fn first_replica<'n>(nodes: &[&'n NodeName]) -> &'n NodeName {
    let nodes = nodes.iter().copied();
    nodes
        .min_by_key(|node| (node.as_str().starts_with("replica-"), *node))
        .expect("a group has a node")
}

#[cfg(test)]
mod tests {
    use cleave_placement::plan::{Member, plan};
    use cleave_protocol::api::placement::{Mode, Placement};

    use super::*;

    fn names(names: &[&str]) -> Vec<HandlerName> {
        Vec::from_iter(names.iter().map(|name| HandlerName::parse(name).unwrap()))
    }

    fn groups_of(placement: &Placement, handlers: &[&str], tied: &str) -> Groups {
        let member = |name| Member {
            name,
            bound_to: Vec::new(),
            machines: Vec::new(),
        };
        let members = Vec::from_iter(names(handlers).into_iter().map(member));
        let plan = plan(placement, &members, usize::MAX).unwrap();
        groups(&plan, |handler| handler.as_str() == tied)
    }

    #[test]
    fn ingress_runs_the_handlers_of_the_home_node() {
        let groups = groups_of(&Placement::default(), &["ad", "cart"], "");
        assert_eq!(groups.ingress.handlers, names(&["ad", "cart"]));
        assert_eq!((groups.others, groups.on_home), (vec![], vec![]));
    }

    #[test]
    fn replicas_of_the_ingress_apply_to_its_handlers_but_not_to_those_of_home() {
        let cart = HandlerName::parse("cart").unwrap();
        let placement = Placement {
            replicas: [(cart.clone(), 2)].into(),
            ..Placement::default()
        };
        let member = Member {
            name: cart,
            bound_to: Vec::new(),
            machines: Vec::new(),
        };
        let plan = plan(&placement, &[member], usize::MAX).unwrap();

        for (needs_home, expected) in [
            (
                false,
                "`cleave-ingress`, so the replicas of that Deployment apply",
            ),
            (true, "has one replica instead of 2"),
        ] {
            let notes = groups(&plan, |_| needs_home).warnings(&placement, &plan);
            assert!(
                matches!(&notes[..], [note] if note.contains(expected)),
                "{notes:?}"
            );
        }
    }

    #[test]
    fn replicas_share_the_deployment_of_the_first_one() {
        let long = "z".repeat(63);
        let scaled = names(&["cart", &long]).into_iter().map(|name| (name, 3));
        let placement = Placement {
            mode: Mode::Apart,
            replicas: scaled.collect(),
            ..Placement::default()
        };
        let groups = groups_of(&placement, &["ad", "cart", &long], "");

        let found = Vec::from_iter(
            groups
                .others
                .iter()
                .map(|group| (&group.name[..2], group.replicas)),
        );
        assert_eq!(found, [("ad", 1), ("ca", 3), ("zz", 3)]);
        assert_eq!(groups.others[1].name, "cart");
    }

    #[test]
    fn handler_with_files_takes_its_group_to_home() {
        let placement = Placement {
            mode: Mode::Groups,
            groups: vec![names(&["cart", "orders"]), names(&["ad"])],
            ..Placement::default()
        };
        let handlers = ["ad", "cart", "orders", "web"];

        let groups = groups_of(&placement, &handlers, "orders");
        assert_eq!(groups.on_home, names(&["cart", "orders"]));
        assert_eq!(groups.others.len(), 1);
        assert_eq!(groups.of(&names(&["cart"])[0]), None);

        let groups = groups_of(&placement, &handlers, "web");
        assert_eq!(groups.on_home, names(&["web"]));
        assert_eq!(groups.ingress.handlers, []);
    }
}
