//! The one rule for who needs no token: the owner of the node.
//!
//! That is a program on this machine that runs as the node's user or as root, or has the key that only they can read. A
//! request that a proxy has forwarded is never the owner's, whoever runs the proxy.

use axum::extract::Request;
use cleave_cluster_store::Role;
use cleave_ingress::connections::Peer;
use cleave_ingress::forwarded;

use super::{bearer, role_problem};
use crate::ApiError;
use crate::access::{Access, Credential};

pub(super) fn is_owner(access: &Access, request: &Request, credential: Option<Credential<'_>>) -> bool {
    let Some(peer) = request.extensions().get::<Peer>() else {
        return false;
    };
    let has_key = || {
        credential
            .is_some_and(|(Credential::Bearer(text) | Credential::Session(text))| access.is_owner_key(text))
    };
    peer.is_local && !forwarded::is_forwarded(request.headers()) && (peer.is_owner || has_key())
}

/// Applies the rule to the ports of OTLP, which have only one route.
pub(crate) fn admit_span_sender(access: &Access, request: &Request) -> Result<(), ApiError> {
    let credential = bearer(request.headers());
    if is_owner(access, request, credential) {
        return Ok(());
    }

    let peer = request.extensions().get::<Peer>();
    let (credential, peer) = credential.zip(peer).ok_or_else(token_required)?;
    let user = access.authenticate(credential, peer.ip)?;
    if !user.role.includes(Role::Ingest) {
        return Err(ApiError::role_required(role_problem(&user, Role::Ingest)));
    }
    Ok(())
}

pub(super) fn token_required() -> ApiError {
    ApiError::login_required(
        "only the user who runs this node needs no access token; that user or root makes one with `cleave token create`; \
         set it as CLEAVE_TOKEN, or send it as `Authorization: Bearer TOKEN`",
    )
}
