//! Names the boxes of the map that stand for several replicas: `replicas-of-cart@a-and-b`, or
//! `cleave-cart@a-and-b` for the pods of a Deployment.
//!
//! The map draws each handler once, and takes the frame and the usage of a box from its name. No node has such a name, so
//! the box shows no CPU or memory of a single replica, and its frame names all machines. The history keeps the name too.

use std::collections::{BTreeMap, BTreeSet};

use cleave_protocol::{MachineName, NodeName};

/// Maximum length of the replicas' common name. It leaves room for the rest of a node name.
const COMMON_BYTES_MAX: usize = 44;
/// Kubernetes names a pod after its Deployment, and appends the hash of its template and a random word.
const POD_SUFFIX_WORDS: usize = 2;

/// Takes the replicas by their first node, and returns the name of the box for each first node that needs one.
pub(super) fn name_boxes(
    replicas: &BTreeMap<NodeName, BTreeSet<NodeName>>,
    are_pods: bool,
) -> BTreeMap<NodeName, NodeName> {
    // A child has the name of its group, so its box needs a prefix. A pod never has the name of its Deployment.
    let (prefix, suffix_words) = if are_pods { ("", POD_SUFFIX_WORDS) } else { ("replicas-of-", 0) };
    let is_pod = |name: &NodeName| are_pods && replicas.values().any(|nodes| nodes.contains(name));

    let mut names: BTreeMap<NodeName, NodeName> = BTreeMap::new();
    for (first, nodes) in replicas {
        // Local replicas are named after the first one. The page needs the name of home to move handlers there.
        let is_local = nodes.iter().all(|node| node.machine().is_none());
        if nodes.len() < 2 || is_local || *first == NodeName::home() {
            continue;
        }

        let (common, machines) = (common_name(nodes, suffix_words), machines(nodes));
        let numbered = (2..=replicas.len()).map(|number| format!("{common}-{number}"));
        let free = std::iter::once(common.clone())
            .chain(numbered)
            .filter_map(|name| NodeName::parse(&format!("{prefix}{name}@{machines}")).ok())
            .find(|name| !is_pod(name) && names.values().all(|taken| taken != name));
        names.extend(free.map(|name| (first.clone(), name)));
    }
    names
}

/// Returns the words with which the names of all nodes begin, without the last `suffix_words` of a name.
fn common_name(nodes: &BTreeSet<NodeName>, suffix_words: usize) -> String {
    let names = Vec::from_iter(
        nodes
            .iter()
            .map(|node| node.without_side().on(&MachineName::home())),
    );
    let mut words = names
        .first()
        .map_or_default(|name| Vec::from_iter(name.as_str().split('-')));
    words.truncate(words.len().saturating_sub(suffix_words));
    for name in &names {
        let pairs = words.iter().zip(name.as_str().split('-'));
        let shared = pairs.take_while(|(known, word)| *known == word).count();
        words.truncate(shared);
    }

    if words.is_empty() {
        return "group".to_owned();
    }
    words.join("-").chars().take(COMMON_BYTES_MAX).collect()
}

/// Returns the machines of the nodes as one name, or their number if that would be too long.
fn machines(nodes: &BTreeSet<NodeName>) -> String {
    let machine = |node: &NodeName| node.machine().unwrap_or_else(MachineName::home).to_string();
    let machines = BTreeSet::from_iter(nodes.iter().map(machine));
    let count = machines.len();
    let all = Vec::from_iter(machines).join("-and-");
    if MachineName::parse(&all).is_ok() { all } else { format!("set-of-{count}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(boxes: &[&str]) -> Vec<String> {
        names_of(boxes, false)
    }

    /// Each text has the replicas of one box.
    fn names_of(boxes: &[&str], are_pods: bool) -> Vec<String> {
        let replicas = boxes.iter().map(|text| {
            let nodes = Vec::from_iter(text.split(' ').map(|node| NodeName::parse(node).unwrap()));
            (nodes[0].clone(), BTreeSet::from_iter(nodes))
        });
        let names = name_boxes(&replicas.collect(), are_pods);
        names.values().map(NodeName::to_string).collect()
    }

    #[test]
    fn box_of_replicas_names_their_group_and_all_machines() {
        for (nodes, expected) in [
            ("add-7f-bx@c add-7f-by@b", "replicas-of-add-7f@b-and-c"),
            ("add-7f-bx@c add-9d-k@c", "replicas-of-add@c"),
            ("cart cart-2@b", "replicas-of-cart@b-and-home"),
        ] {
            assert_eq!(names(&[nodes]), [expected]);
        }
    }

    #[test]
    fn box_of_pods_has_the_name_of_their_deployment_but_never_that_of_a_pod() {
        for (boxes, expected) in [
            (
                &["cleave-add-7f-bx@c cleave-add-7f-by@b"][..],
                "cleave-add@b-and-c",
            ),
            (&["cleave-add-7f-bx@c cleave-add-9d-k@c"][..], "cleave-add@c"),
            (
                &["cleave-a-7f-k-9d-x@c cleave-a-7f-k-9d-y@c", "cleave-a-7f-k@c"][..],
                "cleave-a-7f-k-2@c",
            ),
        ] {
            assert_eq!(names_of(boxes, true), [expected]);
        }
    }

    #[test]
    fn single_nodes_and_local_replicas_keep_their_names() {
        assert_eq!(names(&["add-7f-bx@c", "cart cart-2", "home"]), [""; 0]);
    }

    #[test]
    fn long_names_are_shortened_and_stay_different() {
        let long = "x".repeat(60);
        let pods = |group| format!("{long}{group}-a@a{long} {long}{group}-b@b{long}");
        let short = "x".repeat(COMMON_BYTES_MAX);
        let expected = ["", "-2"].map(|number| format!("replicas-of-{short}{number}@set-of-2"));
        assert_eq!(names(&[&pods(1), &pods(2)]), expected);
    }
}
