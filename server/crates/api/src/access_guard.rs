//! `AccessGuard`: admits requests to the UI's port.
//!
//! Only the node's `owner` needs no token. All others need the token or session of a user with the role for the route, and
//! from other machines also TLS, or a proxy that terminates it. Files and pages of the UI need the role `view`. Changes
//! and refusals are recorded in the audit log. `open_request` ends a request with its token.

mod open_request;
pub(super) mod owner;

use std::net::IpAddr;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{MatchedPath, Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use cleave_cluster_store::Role;
use cleave_common::shutdown::Tasks;
use cleave_ingress::connections::Peer;
use cleave_ingress::forwarded;
use cleave_ingress::session_cookie::{self, SESSION_COOKIE};
use cleave_ingress::{IpNetwork, any_contains};
use cleave_protocol::api::endpoints;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_LENGTH, HOST, RETRY_AFTER};
use http::{HeaderMap, HeaderName, HeaderValue};

use super::login;
use super::request_guard::{self, LocalUrl};
use super::route_roles::needed_role;
use open_request::OpenRequest;

use crate::ApiError;
use crate::access::{Access, Credential, Denied, User};

/// Status in the audit log if the client did not wait for the response. Other servers write the same number.
const CLIENT_GONE: u16 = 499;

/// Settings of the guard.
pub(super) struct AccessGuard {
    /// Port of the listener.
    pub(super) port: u16,
    pub(super) access: Arc<Access>,
    /// URL of the UI for other machines, without a path.
    pub(super) public_url: Option<String>,
    /// Proxies on other machines, which terminate TLS.
    pub(super) proxies: Arc<[IpNetwork]>,
    /// Tasks that pass on streamed responses.
    pub(super) tasks: Tasks,
}

/// Sender of a request that was admitted. The request has it as an extension.
#[derive(Debug, Clone)]
pub(super) enum Visitor {
    Owner,
    /// Another user of this machine, or a client on another one.
    Other {
        ip: IpAddr,
        /// Absent if the route is public and the client not logged in.
        user: Option<User>,
    },
}

/// Name of the session's cookie for a browser on this machine that uses no TLS. Its requests have it as an extension.
#[derive(Debug, Clone)]
pub(super) struct LocalCookie(pub(super) String);

/// Reason why a request is not admitted.
enum Refusal {
    Failed(ApiError),
    /// The role of this user is too low.
    Role(User, ApiError),
    /// The client has no valid token or session.
    Denied(Denied),
    /// The client sent neither token nor session.
    NotLoggedIn,
}

impl From<ApiError> for Refusal {
    fn from(failure: ApiError) -> Self {
        Self::Failed(failure)
    }
}

/// A change that is written to the audit log when this is dropped, because a client that disconnects ends its request.
/// The change can have its effect nevertheless.
struct AuditedChange {
    access: Arc<Access>,
    visitor: Visitor,
    action: String,
    /// Status of the response, or [`CLIENT_GONE`].
    status: u16,
}

impl Drop for AuditedChange {
    fn drop(&mut self) {
        let (user, ip) = self.visitor.identity();
        self.access.record(user, ip, &self.action, self.status);
    }
}

/// Forwards an admitted request, and responds to any other one with an error. All responses get `nosniff`.
pub(super) async fn guard(
    State(guard): State<Arc<AccessGuard>>,
    mut request: Request,
    next: Next,
) -> Response {
    let admitted = guard.admit(&request);
    let mut response = match admitted {
        Ok(visitor) => {
            let change = guard.audited_change(&request, &visitor);
            request.extensions_mut().insert(visitor.clone());
            if let Some(cookie) = guard.local_cookie(&request) {
                request.extensions_mut().insert(cookie);
            }
            let is_readiness = request.uri().path() == "/readyz";
            let mut response = match guard.open_request(&request, &visitor) {
                Some(open) => open.respond(next.run(request), &guard.tasks).await,
                None => next.run(request).await,
            };
            if let Some(mut change) = change {
                change.status = response.status().as_u16();
            }
            // The reason of a fault can name servers. Without a login, only the status is public.
            if is_readiness && matches!(visitor, Visitor::Other { user: None, .. }) {
                response.headers_mut().remove(CONTENT_LENGTH);
                *response.body_mut() = Body::empty();
            }
            response
        }
        Err(refusal) => {
            guard.record_refusal(&request, &refusal);
            refusal.into_response(&request)
        }
    };
    let nosniff = HeaderValue::from_static("nosniff");
    response.headers_mut().insert("x-content-type-options", nosniff);
    response
}

impl AccessGuard {
    fn admit(&self, request: &Request) -> Result<Visitor, Refusal> {
        let method = request.method();
        let uri = request.uri();
        let headers = request.headers();
        let peer = request
            .extensions()
            .get::<Peer>()
            .copied()
            .ok_or_else(https_required)?;
        let credential = self.credential(request);
        if owner::is_owner(&self.access, request, credential) {
            let own = LocalUrl {
                scheme: if peer.is_tls { "https" } else { "http" },
                port: self.port,
            };
            request_guard::check(method, uri, headers, own)?;
            return Ok(Visitor::Owner);
        }
        if !(peer.is_local || peer.is_tls || peer.is_proxy) {
            return Err(https_required().into());
        }
        request_guard::check_origin(method, headers, |origin| {
            Some(self.is_own_origin(origin, peer, headers))
        })?;
        let needed = role_of(request);
        // The login page sends a form. Its only effect is a session for a valid token.
        if needed.is_some() {
            request_guard::check_content_type(method, uri, headers)?;
        }
        let ip = self.client_address(peer, headers);
        let user = match credential {
            Some(credential) => self.access.authenticate(credential, ip).map_err(Refusal::Denied),
            None => Err(Refusal::NotLoggedIn),
        };
        match (user, needed) {
            (Ok(user), Some(needed)) if !user.role.includes(needed) => {
                let failure = ApiError::role_required(role_problem(&user, needed));
                Err(Refusal::Role(user, failure))
            }
            (Err(refusal), Some(_)) => Err(refusal),
            (user, _) => Ok(Visitor::Other { ip, user: user.ok() }),
        }
    }

    /// Returns the token or the session of a request.
    fn credential<'a>(&self, request: &'a Request) -> Option<Credential<'a>> {
        let headers = request.headers();
        let local = || session_cookie::session(headers, &self.local_cookie(request)?.0);
        let session = || local().or_else(|| session_cookie::session(headers, SESSION_COOKIE));
        bearer(headers).or_else(|| session().map(Credential::Session))
    }

    fn local_cookie(&self, request: &Request) -> Option<LocalCookie> {
        let peer = request.extensions().get::<Peer>()?;
        (peer.is_local && !peer.is_tls).then(|| LocalCookie(session_cookie::local_name(self.port)))
    }

    /// Returns false while only the owner can have used the node. An audit log would say nothing then.
    fn is_audited(&self) -> bool {
        self.public_url.is_some() || self.access.has_users()
    }

    fn client_address(&self, peer: Peer, headers: &HeaderMap) -> IpAddr {
        let is_proxy = |address: IpAddr| {
            if address == peer.ip {
                peer.is_proxy
            } else {
                any_contains(&self.proxies, address)
            }
        };
        forwarded::client_address(headers, peer.ip, is_proxy)
    }

    /// Returns what ends a request that needs a token or a session.
    fn open_request(&self, request: &Request, visitor: &Visitor) -> Option<OpenRequest> {
        role_of(request)?;
        Some(OpenRequest {
            user: visitor.identity().0?.clone(),
            access: Arc::clone(&self.access),
            session: match self.credential(request)? {
                Credential::Session(session) => Some(session.to_owned()),
                Credential::Bearer(_) => None,
            },
        })
    }

    /// Records a refused request, unless it only lacks a login. [`Access`] records invalid tokens itself.
    fn record_refusal(&self, request: &Request, refusal: &Refusal) {
        let (user, failure) = match refusal {
            Refusal::Role(user, failure) => (Some(user), failure),
            Refusal::Failed(failure) => (None, failure),
            Refusal::Denied(_) | Refusal::NotLoggedIn => return,
        };
        if let Some(peer) = request.extensions().get::<Peer>().filter(|_| self.is_audited()) {
            let from = self.client_address(*peer, request.headers());
            let problem = failure.problem();
            self.access
                .record_refusal(user, from, &action(request), problem.status, &problem.detail);
        }
    }

    /// Returns true if a page of this origin belongs to the UI: it has the host to which the request was sent.
    fn is_own_origin(&self, origin: &str, peer: Peer, headers: &HeaderMap) -> bool {
        let forwarded = text(headers, &forwarded::X_FORWARDED_HOST).filter(|_| peer.is_proxy);
        let mut hosts = text(headers, &HOST).into_iter().chain(forwarded);
        let is_plain_allowed = peer.is_local && !peer.is_tls;
        let is_of = |host| {
            is_url_of(origin, "https://", host) || (is_plain_allowed && is_url_of(origin, "http://", host))
        };
        self.public_url.as_deref() == Some(origin) || hosts.any(is_of)
    }

    /// Returns the entry for the audit log if the request changes something.
    fn audited_change(&self, request: &Request, visitor: &Visitor) -> Option<AuditedChange> {
        let is_change = !request_guard::is_read(request.method())
            && role_of(request).is_some_and(|role| role >= Role::Operate);
        // A renewal each second would push all other entries out of the log.
        let renewals = [endpoints::RENEW_EXPERIMENT.route, endpoints::RENEW_LESSON.route];
        let route = request.extensions().get::<MatchedPath>().map(MatchedPath::as_str);
        let is_renewal = renewals
            .iter()
            .any(|renewal| request.method() == renewal.method && route == Some(renewal.path));

        (is_change && !is_renewal && self.is_audited()).then(|| AuditedChange {
            access: Arc::clone(&self.access),
            visitor: visitor.clone(),
            action: action(request),
            status: CLIENT_GONE,
        })
    }
}

impl Visitor {
    /// Returns the name of a token's holder.
    pub(super) fn user_name(&self) -> Option<&str> {
        let (user, _) = self.identity();
        Some(user?.name.as_str())
    }

    /// Returns user and address for the audit log.
    fn identity(&self) -> (Option<&User>, IpAddr) {
        match self {
            Self::Owner => (None, IpAddr::from([127, 0, 0, 1])),
            Self::Other { ip, user } => (user.as_ref(), *ip),
        }
    }
}

impl Refusal {
    fn into_response(self, request: &Request) -> Response {
        let failure = match self {
            Self::Failed(failure) | Self::Role(_, failure) => return failure.into_response(),
            Self::Denied(Denied::Wait(wait)) => {
                let retry_after = [(RETRY_AFTER, wait.as_secs() + 1)];
                return (retry_after, ApiError::from(Denied::Wait(wait))).into_response();
            }
            _ if is_page_request(request) => return login_redirect(request),
            Self::Denied(denied) => denied.into(),
            Self::NotLoggedIn => owner::token_required(),
        };
        failure.into_response()
    }
}

/// Returns the role that a request needs, or `None` if its route is public.
fn role_of(request: &Request) -> Option<Role> {
    let route = request.extensions().get::<MatchedPath>().map(MatchedPath::as_str);
    needed_role(request.method(), route)
}

/// Returns the name of a request in the audit log.
fn action(request: &Request) -> String {
    format!("{} {}", request.method(), request.uri().path())
}

fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

/// Returns true if a URL without a path has this scheme, host and port.
fn is_url_of(url: &str, scheme: &str, host: &str) -> bool {
    let own = url.strip_prefix(scheme);
    own.is_some_and(|own| own.eq_ignore_ascii_case(host))
}

/// Returns the token of a request.
fn bearer(headers: &HeaderMap) -> Option<Credential<'_>> {
    let (scheme, token) = text(headers, &AUTHORIZATION)?.split_once(' ')?;
    scheme
        .eq_ignore_ascii_case("bearer")
        .then(|| Credential::Bearer(token.trim()))
}

fn role_problem(user: &User, needed: Role) -> String {
    format!(
        "`{}` has the role `{}`, and this needs `{}`; use another token",
        user.name,
        user.role.as_str(),
        needed.as_str()
    )
}

/// Returns true if a browser requests a page.
fn is_page_request(request: &Request) -> bool {
    let accepts = |accept: &HeaderValue| accept.to_str().is_ok_and(|accept| accept.contains("text/html"));
    request_guard::is_read(request.method()) && request.headers().get_all(ACCEPT).iter().any(accepts)
}

fn login_redirect(request: &Request) -> Response {
    let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
    login::redirect(&format!("/login?next={}", cleave_protocol::url::encode(path)))
}

fn https_required() -> ApiError {
    ApiError::https_required(
        "requests from other machines need HTTPS, or a proxy that is named in `proxies` of [ui]",
    )
}

#[cfg(test)]
mod tests;
