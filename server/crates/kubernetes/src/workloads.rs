//! What the manifests and the home node both know about Deployments: their labels, the placement on that of the ingress,
//! and how that of a group follows from it. Pure.

use std::collections::BTreeMap;

use cleave_protocol::api::placement::Placement;
use cleave_protocol::{InvalidInput, invalid};
use k8s_openapi::api::apps::v1::{Deployment, DeploymentSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};

use crate::names;

pub(crate) type Labels = BTreeMap<String, String>;

/// Returns the label that all objects of the application have.
pub(crate) fn application_labels() -> Labels {
    Labels::from([(names::NAME_LABEL.to_owned(), names::APPLICATION.to_owned())])
}

/// Returns the labels that select the pods of home, of the ingress, or of all groups.
pub(crate) fn component_labels(component: &str) -> Labels {
    let mut labels = application_labels();
    labels.insert(names::COMPONENT_LABEL.to_owned(), component.to_owned());
    labels
}

/// Returns the labels of one Deployment and of its pods.
pub(crate) fn group_labels(component: &str, group: &str) -> Labels {
    let mut labels = component_labels(component);
    labels.insert(names::GROUP_LABEL.to_owned(), group.to_owned());
    labels
}

pub(crate) fn selector(labels: Labels) -> LabelSelector {
    LabelSelector {
        match_labels: Some(labels),
        ..LabelSelector::default()
    }
}

/// Returns the Deployment of a group as a copy of that of the ingress, as it is printed or as the API server has it.
///
/// So the pods of a group get what the user has added to those of the ingress, such as a pull secret. The metadata of the
/// Deployment itself is not copied, because tools mark the objects that they own there.
pub fn group_deployment(ingress: &Deployment, group: &str, replicas: u32) -> Deployment {
    let labels = group_labels(names::GROUP_COMPONENT, group);
    let mut spec = DeploymentSpec {
        replicas: Some(i32::try_from(replicas).unwrap_or(i32::MAX)),
        selector: selector(labels.clone()),
        paused: None,
        ..ingress.spec.clone().unwrap_or_default()
    };

    let of_pods = spec.template.metadata.get_or_insert_default();
    of_pods.labels.get_or_insert_default().extend(labels.clone());

    let containers = spec.template.spec.iter_mut().flat_map(|pod| &mut pod.containers);
    for container in containers.filter(|container| container.name == names::CONTAINER) {
        if let Some(args) = &mut container.args {
            args.retain(|argument| argument != names::INGRESS_OPTION);
        }
        if let Some(ports) = &mut container.ports {
            ports.retain(|port| port.container_port != i32::from(names::INGRESS_PORT));
        }
    }

    Deployment {
        metadata: ObjectMeta {
            name: Some(names::deployment_name(group)),
            namespace: ingress.metadata.namespace.clone(),
            labels: Some(labels),
            ..ObjectMeta::default()
        },
        spec: Some(spec),
        status: None,
    }
}

/// Returns the value of [`names::PLACEMENT_ANNOTATION`].
pub fn placement_annotation(placement: &Placement) -> String {
    serde_json::to_string(placement).expect("a placement is plain data")
}

/// Reads the placement from the Deployment of the ingress.
pub fn placement_of(ingress: &Deployment) -> Result<Placement, InvalidInput> {
    let (key, deployment) = (names::PLACEMENT_ANNOTATION, names::INGRESS);
    let remedy = "apply the output of `cleave manifests` again";

    let annotations = ingress.metadata.annotations.as_ref();
    let json = annotations
        .and_then(|annotations| annotations.get(key))
        .ok_or_else(|| invalid!("the Deployment `{deployment}` has no annotation `{key}`; {remedy}"))?;
    serde_json::from_str(json).map_err(|error| {
        invalid!("the annotation `{key}` of the Deployment `{deployment}` is no placement: {error}; {remedy}")
    })
}

#[cfg(test)]
mod tests {
    use cleave_protocol::api::placement::Mode;
    use serde_json::json;

    use super::*;

    /// Returns the ingress as an API server has it, after a user has added to it.
    fn live_ingress(placement: &str) -> Deployment {
        let labels = group_labels(names::INGRESS_COMPONENT, names::INGRESS_GROUP);
        let mut of_pods = labels.clone();
        of_pods.insert("team".to_owned(), "shop".to_owned());

        serde_json::from_value(json!({
            "metadata": {
                "name": "cleave-ingress",
                "namespace": "shop",
                "uid": "1234",
                "resourceVersion": "56",
                "labels": {"owned-by": "a-tool"},
                "annotations": {"cleave/placement": placement},
            },
            "spec": {
                "replicas": 7,
                "paused": true,
                "selector": {"matchLabels": labels},
                "template": {
                    "metadata": {"labels": of_pods},
                    "spec": {
                        "imagePullSecrets": [{"name": "registry"}],
                        "containers": [
                            {"name": "proxy", "args": ["--ingress"]},
                            {
                                "name": "cleave",
                                "args": ["pod", "--ingress"],
                                "ports": [{"containerPort": 8080}, {"containerPort": 9090}],
                            },
                        ],
                    },
                },
            },
            "status": {"replicas": 7},
        }))
        .unwrap()
    }

    #[test]
    fn group_keeps_additions_to_the_pods_and_nothing_of_the_ingress() {
        let labels = group_labels("group", "cart");
        let mut of_pods = labels.clone();
        of_pods.insert("team".to_owned(), "shop".to_owned());

        let expected = json!({
            "apiVersion": "apps/v1",
            "kind": "Deployment",
            "metadata": {"name": "cleave-cart", "namespace": "shop", "labels": labels},
            "spec": {
                "replicas": 3,
                "selector": {"matchLabels": labels},
                "template": {
                    "metadata": {"labels": of_pods},
                    "spec": {
                        "imagePullSecrets": [{"name": "registry"}],
                        "containers": [
                            {"name": "proxy", "args": ["--ingress"]},
                            {"name": "cleave", "args": ["pod"], "ports": [{"containerPort": 9090}]},
                        ],
                    },
                },
            },
        });
        let group = group_deployment(&live_ingress("{}"), "cart", 3);
        assert_eq!(serde_json::to_value(group).unwrap(), expected);
    }

    #[test]
    fn placement_is_read_from_its_annotation() {
        let apart = Placement {
            mode: Mode::Apart,
            ..Placement::default()
        };
        let ingress = live_ingress(&placement_annotation(&apart));
        assert_eq!(placement_of(&ingress).unwrap(), apart);

        for wrong in [live_ingress("apart"), Deployment::default()] {
            let reason = placement_of(&wrong).unwrap_err().reason;
            assert!(reason.contains("`cleave/placement`"), "{reason}");
        }
    }
}
