//! What a request to each route of the API means for a running experiment.
//!
//! A route that can change something and is not listed here ends a comparison. So a new route cannot spoil one silently.

use std::sync::atomic::Ordering;

use axum::response::Response;
use cleave_protocol::api::access::UserRole;
use cleave_protocol::api::endpoint::Route;
use cleave_protocol::api::endpoints;

use super::Experiments;

/// Routes that change nothing about how requests are served.
const HARMLESS: &[&Route] = &[
    &endpoints::ACCEPT_LOSS.route,
    &endpoints::START_LOAD_TEST.route,
    &endpoints::STOP_LOAD_TEST.route,
    &endpoints::CALL_TOKEN.route,
    &endpoints::FIND_SECRETS.route,
    &endpoints::SELECT_MESSAGES.route,
    &endpoints::DELETE_LOAD_RUN.route,
    &endpoints::BEGIN_EXPERIMENT.route,
    &endpoints::RENEW_EXPERIMENT.route,
    &endpoints::SET_OVERLAY.route,
    &endpoints::END_EXPERIMENT.route,
    &endpoints::RENEW_LESSON.route,
    &endpoints::CREATE_MACHINE_TOKEN.route,
    &endpoints::REVOKE_MACHINE_TOKEN.route,
    &endpoints::CREATE_TOKEN.route,
    &endpoints::REVOKE_TOKEN.route,
];

/// Routes whose change is noted where it takes effect: by the task of a lease, or before a fault is injected.
const NOTED_ELSEWHERE: &[&Route] = &[
    &endpoints::DEPLOY_HANDLER.route,
    &endpoints::DEPLOY_HANDLERS.route,
    &endpoints::DELETE_HANDLER.route,
    &endpoints::STOP_HANDLER.route,
    &endpoints::START_HANDLER.route,
    &endpoints::DEPLOY_LAB.route,
    &endpoints::DELETE_LAB.route,
    &endpoints::END_LESSON.route,
    &endpoints::START_CANARY.route,
    &endpoints::PROMOTE_CANARY.route,
    &endpoints::ROLL_BACK_CANARY.route,
    &endpoints::SET_FAULT.route,
    &endpoints::SET_FAULTS.route,
];

/// Routes that give the handlers work, as a request to the ingress does.
const REQUESTS: &[&Route] = &[
    &endpoints::CALL.route,
    &endpoints::CALL_IN_PACKAGE.route,
    &endpoints::RUN_PROGRAM.route,
    &endpoints::SEND_MESSAGE.route,
    &endpoints::PUBLISH_MESSAGE.route,
];

/// The words for a change. `{name}` is that parameter of the path.
const CHANGES: &[(&Route, &str)] = &[
    (&endpoints::PLACE.route, "the placement was changed"),
    (
        &endpoints::CHANGE_LESSON.route,
        "the tour or a lab changed the node",
    ),
    (&endpoints::SCALE.route, "the number of replicas was changed"),
    (&endpoints::DRAIN_NODE.route, "node `{name}` was drained"),
    (&endpoints::KILL_NODE.route, "node `{name}` was killed"),
    (&endpoints::RESTART_HANDLER.route, "`{name}` was restarted"),
    (&endpoints::KILL_HANDLER.route, "`{name}` was killed"),
    (&endpoints::CLEAR_FAULT.route, "a fault of `{name}` was ended"),
    (&endpoints::CLEAR_FAULTS.route, "all faults were ended"),
    (
        &endpoints::SET_DELIVERY.route,
        "the delivery of an edge was changed",
    ),
    (&endpoints::SET_POLICIES.route, "the policies were changed"),
    (
        &endpoints::SET_EDGE_POLICY.route,
        "the policy of an edge was changed",
    ),
    (&endpoints::SET_ROUTE_LIMIT.route, "a rate limit was changed"),
    (
        &endpoints::PAUSE_QUEUE.route,
        "queue `{name}` was paused or resumed",
    ),
];

/// A change that is noted when this is dropped, because a client that disconnects ends its request but not the change.
struct PendingChange<'e> {
    experiments: &'e Experiments,
    /// `None` if the request was refused.
    text: Option<String>,
}

impl Drop for PendingChange<'_> {
    fn drop(&mut self) {
        if let Some(text) = &self.text {
            self.experiments.note_change(text);
        }
        self.experiments.pending_changes.send_modify(|count| *count -= 1);
    }
}

impl Experiments {
    /// Serves a request for `path`, and tells the running experiments what it has done.
    pub(crate) async fn observe(
        &self,
        route: Route,
        path: &str,
        serving: impl Future<Output = Response>,
    ) -> Response {
        if REQUESTS.contains(&&route) {
            self.api_requests.fetch_add(1, Ordering::Relaxed);
            return serving.await;
        }
        let is_read = route.method == "GET" || route.role == UserRole::View;
        if is_read || HARMLESS.contains(&&route) || NOTED_ELSEWHERE.contains(&&route) {
            return serving.await;
        }

        self.pending_changes.send_modify(|count| *count += 1);
        let mut change = PendingChange {
            experiments: self,
            text: Some(describe(route, path)),
        };
        let response = serving.await;
        if response.status().is_client_error() {
            change.text = None;
        }
        response
    }
}

fn describe(route: Route, path: &str) -> String {
    let mut segments = route.path.split('/').zip(path.split('/'));
    let name = segments.find_map(|(pattern, segment)| (pattern == "{name}").then_some(segment));
    match CHANGES.iter().find(|(known, _)| **known == route) {
        Some((_, text)) => text.replace("{name}", name.unwrap_or_default()),
        None => format!("`{} {path}` was requested", route.method),
    }
}
