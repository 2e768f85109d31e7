//! What the pods may do: the Pod Security Standard, the identity of a pod, and the rights of home.

use std::collections::BTreeSet;
use std::fs;

use cleave_protocol::api::endpoints;
use cleave_test_cluster::{items, text};
use serde_json::{Value, json};

use super::shop::{APPS, IMAGE, Shop, poll, require};

const HOME_USER: &str = "system:serviceaccount:cleave:cleave-home";
const ROLES: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/cleave/roles";

/// A verb with a resource.
type Right = (String, String);

/// The pods of the shop run, so they satisfy the standard if their namespace enforces it.
pub(super) fn pods_are_restricted(shop: &Shop<'_>) {
    let refused = shop
        .kubectl(&format!("run plain --image {IMAGE} --dry-run=server"))
        .failed(1);
    assert!(
        refused.stderr.contains("violates PodSecurity \"restricted"),
        "{}",
        refused.stderr
    );
}

/// The pod differs from those of the group only in its service account.
pub(super) fn foreign_pod_is_refused(shop: &Shop<'_>) {
    let name = "cleave-ad-foreign";
    let deployment = shop.object(&format!("{APPS}/deployments/cleave-ad"));
    let mut pod = deployment["spec"]["template"].clone();
    pod["apiVersion"] = json!("v1");
    pod["kind"] = json!("Pod");
    pod["metadata"]["name"] = json!(name);
    for key in ["serviceAccount", "serviceAccountName"] {
        pod["spec"][key] = json!("stranger");
    }

    shop.write("foreign.json", &pod.to_string());
    shop.kubectl("create serviceaccount stranger").ok();
    shop.kubectl("create --filename foreign.json").ok();

    poll("a refusal that names the service account", || {
        let log = fs::read_to_string(shop.cluster.folder.log(name)).unwrap_or_default();
        require(log.contains("stranger"), || log.clone())
    });
    assert!(!shop.pod(name).is_ready);
    let nodes = shop.fetch(&endpoints::NODES).expect("home answers").items;
    let foreign = nodes.iter().find(|node| node.name.as_str().starts_with(name));
    assert!(
        foreign.is_none_or(|node| node.certificate.is_none()),
        "{foreign:?}"
    );

    shop.kubectl(&format!("delete pod {name} --now")).ok();
    shop.wait_until_settled();
    shop.assert_runs_in("ad", "ad", 1);
}

pub(super) fn every_right_was_used(shop: &Shop<'_>) {
    let manifests = fs::read_to_string(shop.project.join("manifests.yaml")).expect("they were applied");
    assert!(!manifests.contains("ClusterRole"), "{manifests}");

    let roles = shop.object(ROLES);
    let mut granted = BTreeSet::new();
    for rule in items(&roles["items"]).flat_map(|role| items(&role["rules"])) {
        for resource in items(&rule["resources"]) {
            granted.extend(items(&rule["verbs"]).map(|verb| right(text(verb), text(resource))));
        }
    }
    assert!(!granted.is_empty(), "{roles}");

    let used = BTreeSet::from_iter(requests_of_home(shop));
    let unused = Vec::from_iter(granted.difference(&used));
    assert!(unused.is_empty(), "home has never used {unused:?}");
}

/// Returns the rights that home has used with success, once for each entry in the audit log of the API server.
pub(super) fn requests_of_home(shop: &Shop<'_>) -> Vec<Right> {
    let log = fs::read_to_string(shop.cluster.folder.audit_log()).expect("the API server has a log");
    // The server may be writing the last line.
    let events = log
        .lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok());

    let mut rights = Vec::new();
    for event in events.filter(|event| event["user"]["username"] == HOME_USER) {
        let (verb, object) = (text(&event["verb"]), &event["objectRef"]);
        let parts = [text(&object["resource"]), text(&object["subresource"])].join("/");
        let resource = parts.trim_end_matches('/');

        match event["responseStatus"]["code"].as_u64() {
            // A server-side apply that creates its object needs both rights.
            Some(201) if verb == "patch" => rights.extend([right(verb, resource), right("create", resource)]),
            Some(200..300) => rights.push(right(verb, resource)),
            _ => {}
        }
    }
    rights
}

fn right(verb: &str, resource: &str) -> Right {
    (verb.to_owned(), resource.to_owned())
}
