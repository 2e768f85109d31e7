//! `Admissions`: home's decision about pods that ask for a certificate.
//!
//! A pod sends the token of its service account. The API server says whose token that is, and to which pod it is bound. So
//! the name in the certificate depends on nothing that the pod says.

use std::sync::Arc;
use std::time::Duration;

use cleave_protocol::NodeName;
use cleave_protocol::control::NodeRoute;
use cleave_protocol::frame::VERSION;
use cleave_protocol::machine::{JoinReply, JoinRequest};
use cleave_protocol::pod::PodAdmission;
use cleave_transport::{CertificateAuthority, JoinAttempt, JoinService};
use futures_util::future::BoxFuture;
use k8s_openapi::api::authentication::v1::UserInfo;
use tokio::sync::watch;

use crate::api_server::ApiServer;
use crate::names;
use crate::objects::Pods;

/// Timeout of the review, shorter than the time for which a pod waits for its reply.
const REVIEW_TIMEOUT: Duration = Duration::from_secs(3);
const POD_NAME_KEY: &str = "authentication.kubernetes.io/pod-name";
const POD_UID_KEY: &str = "authentication.kubernetes.io/pod-uid";

/// Admits the pods of this application.
pub struct Admissions {
    pub api: ApiServer,
    pub pods: watch::Receiver<Option<Pods>>,
    pub authority: Arc<CertificateAuthority>,
    pub home: NodeRoute,
    /// True if sampled calls record their arguments.
    pub record_arguments: bool,
    /// Silence after which a pod leaves the routes.
    pub lost_after: Duration,
}

#[derive(Debug, PartialEq, Eq)]
enum Refusal {
    Final(String),
    /// Another attempt can succeed.
    Temporary(String),
}

impl JoinService for Admissions {
    fn join(&self, attempt: JoinAttempt) -> BoxFuture<'_, JoinReply> {
        Box::pin(async move {
            let (reason, is_temporary) = match self.admit(&attempt.request).await {
                Ok(admission) => return JoinReply::Pod(Box::new(admission)),
                Err(Refusal::Final(reason)) => (reason, false),
                Err(Refusal::Temporary(reason)) => (reason, true),
            };
            JoinReply::Refused { reason, is_temporary }
        })
    }
}

impl Admissions {
    async fn admit(&self, request: &JoinRequest) -> Result<PodAdmission, Refusal> {
        let name = &request.name;
        let token = request.token.as_deref().filter(|token| is_json_web_token(token));
        let token = token.ok_or_else(|| {
            Refusal::Final(format!(
                "`{name}` has no token of a service account; this home node runs on Kubernetes, and takes only its own pods"
            ))
        })?;
        let (_, theirs) = request.wire;
        if theirs != VERSION {
            // A rollout replaces one of the two soon.
            return Err(Refusal::Temporary(format!(
                "the home node speaks version {VERSION} of the wire protocol, and `{name}` version {theirs}; give all pods \
                 the same image"
            )));
        }

        let unknown =
            |reason: &str| Refusal::Temporary(format!("the token of `{name}` cannot be checked: {reason}"));
        let user = tokio::time::timeout(REVIEW_TIMEOUT, self.api.review(token))
            .await
            .map_err(|_| unknown("the API server did not respond"))?
            .map_err(|reason| unknown(&reason))?
            // An API server that has just started can lack the pod, and the pod reads its token anew.
            .ok_or_else(|| unknown("the API server does not accept it"))?;
        let node = identify(&user, self.api.namespace(), self.pods.borrow().as_ref())?;

        let signed = self.authority.sign(&node, &request.csr_pem);
        let (authority_pem, certificate_pem) = signed.map_err(|error| Refusal::Final(error.to_string()))?;
        Ok(PodAdmission {
            node,
            authority_pem,
            certificate_pem,
            home: self.home.clone(),
            record_arguments: self.record_arguments,
            lost_after_ms: self.lost_after.as_millis() as u64,
        })
    }
}

/// Returns true for three parts in Base64. Nothing else may become a header of a request.
fn is_json_web_token(token: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    token.split('.').count() == 3 && token.bytes().all(is_allowed)
}

/// Returns the node of the pod to which a token is bound.
fn identify(user: &UserInfo, namespace: &str, pods: Option<&Pods>) -> Result<NodeName, Refusal> {
    let expected = format!("system:serviceaccount:{namespace}:{}", names::POD_ACCOUNT);
    let account = user.username.as_deref().unwrap_or_default();
    if account != expected {
        return Err(Refusal::Final(format!(
            "the token is that of `{account}`; only pods of the service account `{}` in the namespace `{namespace}` may join",
            names::POD_ACCOUNT
        )));
    }

    let extra = |key: &str| user.extra.as_ref()?.get(key)?.first();
    let (Some(name), Some(uid)) = (extra(POD_NAME_KEY), extra(POD_UID_KEY)) else {
        let reason = "the token is bound to no pod; use the one that Kubernetes mounts";
        return Err(Refusal::Final(reason.to_owned()));
    };
    // The watch can be behind the pod.
    let pod = pods.and_then(|pods| pods.get(name)).filter(|pod| pod.uid == *uid);
    pod.map(|pod| pod.node.clone()).ok_or_else(|| {
        Refusal::Temporary(format!(
            "the home node knows no pod `{name}` with the labels `{}={}` and `{}`",
            names::NAME_LABEL,
            names::APPLICATION,
            names::GROUP_LABEL
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objects::Pod;

    fn identify_as(account: &str, pod: Option<(&str, &str)>) -> Result<NodeName, Refusal> {
        let extra = |(name, uid): (&str, &str)| {
            let pairs = [(POD_NAME_KEY, name), (POD_UID_KEY, uid)];
            pairs
                .map(|(key, value)| (key.to_owned(), vec![value.to_owned()]))
                .into()
        };
        let user = UserInfo {
            username: Some(format!("system:serviceaccount:{account}")),
            extra: pod.map(extra),
            ..UserInfo::default()
        };
        let known = Pod {
            uid: "7".to_owned(),
            node: NodeName::parse("cart-1@b").unwrap(),
            group: "cart".to_owned(),
            address: None,
            is_ready: false,
            is_terminating: false,
        };
        identify(&user, "shop", Some(&Pods::from([("cart-1".to_owned(), known)])))
    }

    #[test]
    fn only_a_known_pod_of_the_service_account_is_admitted() {
        let pod = Some(("cart-1", "7"));
        assert_eq!(identify_as("shop:cleave-pod", pod).unwrap().as_str(), "cart-1@b");

        for (account, pod) in [
            ("shop:default", pod),
            ("other:cleave-pod", pod),
            ("shop:cleave-pod", None),
        ] {
            assert!(
                matches!(identify_as(account, pod), Err(Refusal::Final(_))),
                "{account}"
            );
        }
        for unknown in [("cart-1", "8"), ("cart-2", "7")] {
            let refusal = identify_as("shop:cleave-pod", Some(unknown));
            assert!(matches!(refusal, Err(Refusal::Temporary(_))), "{unknown:?}");
        }
    }

    #[test]
    fn only_a_token_becomes_a_header() {
        assert!(is_json_web_token("eyJh.eyJz-_9.c2ln"));
        assert!(!is_json_web_token("a.b.c\nx: y") && !is_json_web_token("cleave1-secret"));
    }
}
