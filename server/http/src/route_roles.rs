//! The role that users on other machines need for each route of the UI's port.
//!
//! A route without an entry needs the role `admin`, and a test fails for it.

use cleave_placement::cluster::Role;
use http::Method;

use super::request_guard::is_read;

/// Routes without a login. They show nothing about the node, except whether it is ready.
const PUBLIC: &[&str] = &["/login", "/logout", "/healthz", "/readyz"];

/// Routes with the role for reading (`GET`) and the role for all other methods.
const ROLES: &[(Role, Role, &[&str])] = &[
    // Some of them have queries that are too long for `GET`.
    (
        Role::View,
        Role::View,
        &[
            "/api/v1/queues/{name}/count",
            "/api/v1/status",
            "/api/v1/nodes",
            "/api/v1/nodes/usage",
            "/api/v1/machines",
            "/api/v1/chronicle",
            "/api/v1/edges",
            "/api/v1/edges/bill",
            "/api/v1/edges/history",
            "/api/v1/map",
            "/api/v1/logs",
            "/api/v1/steps",
            "/api/v1/events",
            "/api/v1/call/{package}/{interface}/{function}/recorded",
            "/api/v1/call/{interface}/{function}/recorded",
            "/api/v1/handlers",
            "/api/v1/handlers/{name}/logs",
            "/api/v1/queues",
            "/api/v1/queues/{name}",
            "/api/v1/schedules",
            "/api/v1/topics",
            "/api/v1/traces",
            "/api/v1/heat",
            "/api/v1/facets",
            "/api/v1/diff",
            "/api/v1/traces/{id}",
            "/api/v1/traces/{id}/export",
            "/api/v1/traces/{id}/path",
            "/api/v1/traces/{id}/rows",
            "/api/v1/traces/{id}/overview",
            "/api/v1/traces/{id}/spans/{span}",
            "/api/v1/traces/{id}/find",
            "/api/v1/traces/{id}/links",
            "/api/v1/load-runs",
            "/api/v1/load-runs/{id}/report",
            "/api/v1/load-runs/{id}/summary",
            "/api/v1/load-runs/{id}/diff",
            "/metrics",
            "/jaeger/api/v3/services",
            "/jaeger/api/v3/operations",
            "/jaeger/api/v3/traces",
            "/jaeger/api/v3/traces/{id}",
            "/jaeger/api/v3/trace-summaries",
            "/jaeger/api/v3/dependencies",
            "/jaeger/api/services",
            "/jaeger/api/services/{service}/operations",
            "/jaeger/api/operations",
            "/jaeger/api/traces",
            "/jaeger/api/traces/{id}",
            "/jaeger/api/dependencies",
            "/tempo/api/echo",
            "/tempo/ready",
            "/tempo/api/status/buildinfo",
            "/tempo/api/traces/{id}",
            "/tempo/api/v2/traces/{id}",
            "/tempo/api/search",
            "/tempo/api/search/tags",
            "/tempo/api/v2/search/tags",
            "/tempo/api/search/tag/{tag}/values",
            "/tempo/api/v2/search/tag/{tag}/values",
            "/tempo/api/metrics/query_range",
            "/tempo/api/metrics/query",
        ],
    ),
    (
        Role::View,
        Role::Operate,
        &[
            "/api/v1/doctor",
            "/api/v1/edges/delivery",
            "/api/v1/placement",
            "/api/v1/nodes/{name}/drain",
            "/api/v1/nodes/{name}/kill",
            "/api/v1/faults",
            "/api/v1/faults/{name}",
            "/api/v1/faults/{name}/kill",
            "/api/v1/call/{package}/{interface}/{function}",
            "/api/v1/call/{interface}/{function}",
            "/api/v1/handlers/{name}/restart",
            "/api/v1/handlers/{name}/stop",
            "/api/v1/handlers/{name}/start",
            "/api/v1/queues/{name}/paused",
            "/api/v1/queues/{name}/replay",
            "/api/v1/queues/{name}/messages",
            "/api/v1/queues/{name}/messages/{id}",
            "/api/v1/queues/{name}/retry",
            "/api/v1/queues/{name}/delete",
            "/api/v1/queues/{name}/consumers",
            "/api/v1/queues/{name}/consumers/{id}",
            "/api/v1/topics/{name}/messages",
            "/api/v1/traces/import",
            "/api/v1/load-tests",
            "/api/v1/load-runs/{id}",
        ],
    ),
    (
        Role::View,
        Role::Admin,
        &[
            "/api/v1/handlers/{name}",
            "/api/v1/machines/{name}",
            "/api/v1/machines/{name}/draining",
            // The request can name any server, to which home connects.
            "/api/v1/queues/{name}/move",
        ],
    ),
    (
        Role::Admin,
        Role::Admin,
        &[
            "/api/v1/machine-tokens",
            "/api/v1/machine-tokens/{id}",
            "/api/v1/tokens",
            "/api/v1/tokens/{id}",
            "/api/v1/audit",
        ],
    ),
];

/// Returns the role that a request needs, or `None` if it needs no login. `route` is the path of the route with its
/// parameters. Files and pages of the UI have none.
pub(super) fn needed_role(method: &Method, route: Option<&str>) -> Option<Role> {
    let Some(route) = route else {
        return Some(Role::View);
    };
    if PUBLIC.contains(&route) {
        return None;
    }
    Some(
        find(route).map_or(Role::Admin, |(read, change)| match is_read(method) {
            true => read,
            false => change,
        }),
    )
}

fn find(route: &str) -> Option<(Role, Role)> {
    let entry = ROLES.iter().find(|(.., routes)| routes.contains(&route))?;
    Some((entry.0, entry.1))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use super::*;
    use crate::api;
    use crate::events::Hub;
    use crate::test_harness::Harness;

    #[tokio::test]
    async fn every_route_has_exactly_one_entry() {
        let harness = Harness::open().await;
        let context = Arc::clone(&harness.context);
        let hub = Hub::start(Arc::clone(&context), &harness.tasks);
        // The router has no list of its routes, but its debug output contains their paths in quotes.
        let routes = format!("{:?}", api::routes(hub));
        let routes: BTreeSet<&str> = routes
            .split('"')
            .filter(|text| text.starts_with('/') && !text.contains("__private") && *text != "/")
            .collect();
        let entries = ROLES.iter().flat_map(|(.., routes)| routes.iter().copied());
        let listed: Vec<&str> = entries.chain(PUBLIC.iter().copied()).collect();
        let unique: BTreeSet<&str> = listed.iter().copied().collect();
        assert_eq!(routes, unique);
        assert_eq!(listed.len(), unique.len(), "a route is listed twice");
    }

    #[test]
    fn requests_need_the_role_of_their_route_or_the_highest_one() {
        for (method, route, expected) in [
            (Method::GET, Some("/api/v1/placement"), Some(Role::View)),
            (Method::PUT, Some("/api/v1/placement"), Some(Role::Operate)),
            (Method::OPTIONS, Some("/api/v1/placement"), Some(Role::Operate)),
            (Method::DELETE, Some("/api/v1/handlers/{name}"), Some(Role::Admin)),
            (Method::GET, Some("/api/v1/queues/{name}/move"), Some(Role::View)),
            (
                Method::POST,
                Some("/api/v1/queues/{name}/move"),
                Some(Role::Admin),
            ),
            (Method::GET, Some("/api/v1/new"), Some(Role::Admin)),
            (Method::GET, None, Some(Role::View)),
            (Method::GET, Some("/readyz"), None),
        ] {
            assert_eq!(needed_role(&method, route), expected, "{method} {route:?}");
        }
    }
}
