//! Tests of the choice of pods.

use super::*;
use crate::controller::fixtures::{groups, inventory, name};

/// A pod with its group, its standing, and the handlers that it has loaded.
type Described = (&'static str, &'static str, Standing, &'static [&'static str]);

struct Fleet(Vec<(NodeName, Described, PodReport)>);

impl Fleet {
    fn new(pods: &[Described]) -> Self {
        let pod = |described: &Described| {
            let report = PodReport {
                loaded: described.3.iter().map(|handler| name(handler)).collect(),
                compiled: described.3.iter().map(|handler| format!("{handler}-1")).collect(),
                ..PodReport::default()
            };
            (NodeName::parse(described.0).unwrap(), *described, report)
        };
        Self(pods.iter().map(pod).collect())
    }

    fn candidates(&self) -> Vec<Candidate<'_>> {
        let pods = self.0.iter().map(|(node, described, report)| Candidate {
            node,
            group: described.1,
            standing: described.2,
            report,
        });
        pods.collect()
    }
}

/// Assigns `cart`, which belongs to the group of that name.
fn assign_cart(pods: &[Described], before: &Assignment) -> Assignment {
    let fleet = Fleet::new(pods);
    assign(
        &groups(&["cart"]),
        &inventory(&["cart"], 1),
        &fleet.candidates(),
        before,
        |_| false,
    )
}

fn nodes(list: &NodesByHandler) -> Vec<&str> {
    list.values().flatten().map(NodeName::as_str).collect()
}

#[test]
fn handler_stays_on_its_old_pods_until_a_new_one_has_loaded_it() {
    let old: Described = ("old", "ingress", Standing::Up, &["cart"]);
    let moving = assign_cart(&[old, ("new", "cart", Standing::Up, &[])], &Assignment::default());
    assert_eq!(
        (nodes(&moving.serving), nodes(&moving.standby)),
        (vec!["old"], vec!["new"])
    );

    let moved = assign_cart(&[old, ("new", "cart", Standing::Up, &["cart"])], &moving);
    assert_eq!(
        (nodes(&moved.serving), nodes(&moved.standby)),
        (vec!["new"], vec![])
    );
}

#[test]
fn pod_that_leaves_or_is_silent_gets_calls_only_if_it_is_the_last_one() {
    for standing in [Standing::Leaving, Standing::Doubtful] {
        let old: Described = ("old", "cart", standing, &["cart"]);
        let alone = assign_cart(&[old, ("new", "cart", Standing::Up, &[])], &Assignment::default());
        assert_eq!(nodes(&alone.serving), ["old"]);

        let replaced = assign_cart(&[old, ("new", "cart", Standing::Up, &["cart"])], &alone);
        assert_eq!(
            (nodes(&replaced.serving), nodes(&replaced.standby)),
            (vec!["new"], vec!["old"])
        );
    }
}

#[test]
fn last_pod_of_a_group_without_replicas_waits_for_no_successor() {
    let fleet = Fleet::new(&[("old", "cart", Standing::Leaving, &["cart"])]);
    let (groups, inventory) = (groups(&["cart"]), inventory(&["cart"], 1));
    let assignment = assign(
        &groups,
        &inventory,
        &fleet.candidates(),
        &Assignment::default(),
        |_| true,
    );
    assert!(assignment.serving_nodes().is_empty());
}

#[test]
fn handler_without_pods_keeps_its_last_node() {
    let before = assign_cart(
        &[("old", "cart", Standing::Up, &["cart"])],
        &Assignment::default(),
    );
    let released = assign_cart(&[("old", "cart", Standing::Released, &["cart"])], &before);
    assert!(released.serving.is_empty() && released.standby.is_empty());
    assert_eq!(nodes(&assign_cart(&[], &released).routed()), ["old"]);
}

#[test]
fn handler_leaves_home_only_for_a_pod_that_has_loaded_it() {
    let mut tied = groups(&[]);
    tied.on_home.push(name("cart"));
    let on_home = assign(
        &tied,
        &inventory(&["cart"], 1),
        &[],
        &Assignment::default(),
        |_| false,
    );
    assert_eq!(nodes(&on_home.serving), ["home"]);

    let moving = assign_cart(&[("new", "cart", Standing::Up, &[])], &on_home);
    assert_eq!(nodes(&moving.serving), ["home"]);
    let moved = assign_cart(&[("new", "cart", Standing::Up, &["cart"])], &moving);
    assert_eq!(nodes(&moved.serving), ["new"]);
}

#[test]
fn new_version_waits_for_all_pods_that_are_up() {
    let (groups, routed, next) = (
        groups(&["cart"]),
        inventory(&["cart"], 1),
        inventory(&["cart"], 2),
    );
    let mut fleet = Fleet::new(&[
        ("a", "cart", Standing::Up, &["cart"]),
        ("b", "cart", Standing::Up, &["cart"]),
        ("silent", "cart", Standing::Doubtful, &["cart"]),
    ]);
    let wanted = Components::of(&[&routed, &next]).for_pod(&fleet.candidates()[0], &groups);
    assert_eq!(wanted, ["cart-1", "cart-2"]);

    fleet.0[0].2.compiled.clone_from(&wanted);
    assert!(!is_compiled(&next, &routed, &groups, &fleet.candidates()));
    fleet.0[1].2.compiled = wanted;
    assert!(is_compiled(&next, &routed, &groups, &fleet.candidates()));
}

#[test]
fn new_handler_waits_for_one_pod_and_is_routed_there_at_once() {
    let (groups, routed, next) = (groups(&["cart"]), inventory(&[], 1), inventory(&["cart"], 1));
    let mut fleet = Fleet::new(&[("a", "cart", Standing::Up, &[]), ("b", "cart", Standing::Up, &[])]);
    assert!(!is_compiled(&next, &routed, &groups, &fleet.candidates()));

    fleet.0[0].2.compiled.push("cart-1".to_owned());
    assert!(is_compiled(&next, &routed, &groups, &fleet.candidates()));
    let assignment = assign(
        &groups,
        &next,
        &fleet.candidates(),
        &Assignment::default(),
        |_| false,
    );
    assert_eq!(nodes(&assignment.serving), ["a"]);
}
