//! The namespace, the service accounts, and the rights of home.

use k8s_openapi::api::core::v1::{Namespace, ServiceAccount};
use k8s_openapi::api::rbac::v1::{PolicyRule, Role, RoleBinding, RoleRef, Subject};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::{Application, strings};
use crate::names;
use crate::workloads::application_labels;

pub(super) fn namespace(application: &Application) -> Namespace {
    let mut labels = application_labels();
    // `enforce` refuses only pods. With `warn`, `kubectl` already says so for their Deployment.
    for mode in ["enforce", "warn"] {
        labels.insert(
            format!("pod-security.kubernetes.io/{mode}"),
            "restricted".to_owned(),
        );
    }

    Namespace {
        metadata: ObjectMeta {
            namespace: None,
            ..application.metadata(&application.namespace, labels)
        },
        ..Namespace::default()
    }
}

pub(super) fn account(application: &Application, name: &str) -> ServiceAccount {
    ServiceAccount {
        metadata: application.metadata(name, application_labels()),
        ..ServiceAccount::default()
    }
}

pub(super) fn role(application: &Application) -> Role {
    let rules = vec![
        // The routes follow the pods.
        rule("", "pods", &["list", "watch"]),
        // Home follows the placement, and `cleave place` and `cleave scale` change it.
        rule(
            "apps",
            "deployments",
            &["list", "watch", "create", "patch", "delete"],
        ),
        // Only a server-side apply can create an object with a right that is limited to its name.
        PolicyRule {
            resource_names: Some(strings(&[names::AUTHORITY])),
            ..rule("", "configmaps", &["create", "patch"])
        },
    ];

    Role {
        metadata: application.metadata(names::HOME, application_labels()),
        rules: Some(rules),
    }
}

pub(super) fn role_binding(application: &Application) -> RoleBinding {
    RoleBinding {
        metadata: application.metadata(names::HOME, application_labels()),
        role_ref: RoleRef {
            api_group: "rbac.authorization.k8s.io".to_owned(),
            kind: "Role".to_owned(),
            name: names::HOME.to_owned(),
        },
        subjects: Some(vec![Subject {
            api_group: None,
            kind: "ServiceAccount".to_owned(),
            name: names::HOME.to_owned(),
            namespace: Some(application.namespace.clone()),
        }]),
    }
}

fn rule(api_group: &str, resource: &str, verbs: &[&str]) -> PolicyRule {
    PolicyRule {
        api_groups: Some(strings(&[api_group])),
        resources: Some(strings(&[resource])),
        verbs: strings(verbs),
        ..PolicyRule::default()
    }
}
