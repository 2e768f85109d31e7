//! `RouteLimits`: the rate limits of the routes of the ingress. All clients of a route share its limit.
//!
//! `/~NAME/` leads to a handler without a route. So that it is no way around a limit, such a request counts against the
//! lowest limit among the routes of that handler. So does a path that a framework may read as that of another route.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use cleave_call::policy::RateLimiter;
use cleave_protocol::api::policies::{ROOT_ROUTE, RouteLimit};
use cleave_protocol::policy::RateLimit;
use cleave_protocol::{CallError, ErrorCode, HandlerName, InvalidInput, invalid, url};
use http::Uri;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::routes::{RoutePattern, handler_in_path};

/// The routes with their limits.
#[derive(Debug, Default)]
pub struct RouteLimits {
    /// True if any limit applies. Otherwise requests take no lock.
    is_active: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    is_enabled: bool,
    /// In the order in which they are tried.
    routes: Vec<LimitedRoute>,
}

#[derive(Debug)]
struct LimitedRoute {
    pattern: RoutePattern,
    handler: HandlerName,
    limit: Option<RateLimit>,
    limiter: RateLimiter,
}

/// The limits without their counts.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LimitTable {
    is_enabled: bool,
    routes: Vec<(RoutePattern, HandlerName, Option<RateLimit>)>,
}

impl RouteLimits {
    /// Creates the limits of all routes. The default pattern is that of the root handler.
    pub fn new(
        routes: impl Iterator<Item = (RoutePattern, HandlerName, Option<RateLimit>)>,
        is_enabled: bool,
    ) -> Self {
        let mut routes: Vec<_> = routes
            .map(|(pattern, handler, limit)| LimitedRoute {
                pattern,
                handler,
                limit,
                limiter: RateLimiter::default(),
            })
            .collect();
        routes.sort_by_key(|route| route.pattern.rank());
        let limits = Self::default();
        limits.update(|state| *state = State { is_enabled, routes });
        limits
    }

    /// Returns the same limits, which count requests apart from these.
    pub fn duplicate(&self) -> Self {
        Self::from_table(self.table())
    }

    pub(crate) fn from_table(table: LimitTable) -> Self {
        Self::new(table.routes.into_iter(), table.is_enabled)
    }

    pub(crate) fn table(&self) -> LimitTable {
        let state = self.state.lock();
        let routes = state.routes.iter();
        let routes = routes.map(|route| (route.pattern.clone(), route.handler.clone(), route.limit));
        LimitTable {
            is_enabled: state.is_enabled,
            routes: routes.collect(),
        }
    }

    /// Returns the routes that have a limit.
    pub fn list(&self) -> Vec<RouteLimit> {
        let state = self.state.lock();
        let limited = state
            .routes
            .iter()
            .filter(|route| route.limit.is_some())
            .map(|route| RouteLimit {
                route: route.pattern.to_string(),
                rate_limit: route.limit,
            });
        limited.collect()
    }

    /// Returns all routes, also those without a limit.
    pub fn names(&self) -> Vec<String> {
        let state = self.state.lock();
        Vec::from_iter(state.routes.iter().map(|route| route.pattern.to_string()))
    }

    /// Applies the limit of the root route to another handler.
    pub fn set_root(&self, handler: &HandlerName) {
        let mut state = self.state.lock();
        for route in &mut state.routes {
            if route.pattern == RoutePattern::default() {
                route.handler = handler.clone();
            }
        }
    }

    /// Turns all limits on or off.
    pub fn set_enabled(&self, is_enabled: bool) {
        self.update(|state| state.is_enabled = is_enabled);
    }

    /// Replaces the limit of a route. Returns true if it has changed.
    pub fn set(&self, change: &RouteLimit) -> Result<bool, InvalidInput> {
        change.rate_limit.map(RateLimit::check).transpose()?;
        let pattern = match change.route.as_str() {
            ROOT_ROUTE => Some(RoutePattern::default()),
            other => other.parse().ok(),
        };
        self.update(|State { routes, .. }| {
            let Some(route) = routes
                .iter_mut()
                .find(|route| Some(&route.pattern) == pattern.as_ref())
            else {
                let known: Vec<_> = routes.iter().map(|route| route.pattern.to_string()).collect();
                let route = &change.route;
                let known = known.join("`, `");
                return Err(invalid!(
                    "the ingress has no route `{route}`; its routes are `{known}`"
                ));
            };
            let is_changed = route.limit != change.rate_limit;
            if is_changed {
                (route.limit, route.limiter) = (change.rate_limit, RateLimiter::default());
            }
            Ok(is_changed)
        })
    }

    fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock();
        let outcome = change(&mut state);
        let has_limit = state.routes.iter().any(|route| route.limit.is_some());
        self.is_active
            .store(state.is_enabled && has_limit, Ordering::Relaxed);
        outcome
    }

    /// Counts a request to a handler. The error has the time after which another one is let in.
    pub(super) fn try_take(
        &self,
        uri: &Uri,
        authority: &str,
        handler: &HandlerName,
    ) -> Result<(), (CallError, Duration)> {
        if !self.is_active.load(Ordering::Relaxed) {
            return Ok(());
        }
        let authority = authority.parse::<http::uri::Authority>().ok();
        let host = authority.as_ref().map_or("", |authority| authority.host());
        let path = Some(uri.path())
            .filter(|path| path.starts_with('/'))
            .unwrap_or("/");
        let lenient = lenient_path(path);
        let mut state = self.state.lock();
        let own = || {
            state
                .routes
                .iter()
                .enumerate()
                .filter(|(_, route)| route.handler == *handler)
        };
        let candidates: Vec<_> = match handler_in_path(path) {
            Some(_) => own().collect(),
            None => [
                own().find(|(_, route)| route.pattern.strip(host, path).is_some()),
                own().find(|(_, route)| route.pattern.matches_in_any_case(host, &lenient)),
            ]
            .into_iter()
            .flatten()
            .collect(),
        };
        let lowest = candidates
            .into_iter()
            .min_by_key(|(_, route)| route.limit.map_or(u64::MAX, calls_per_hour));
        let route = lowest
            .map(|(index, _)| index)
            .map(|index| &mut state.routes[index]);
        let Some((limit, route)) = route.and_then(|route| Some((route.limit?, route))) else {
            return Ok(());
        };
        route.limiter.try_take(limit, Instant::now()).map_err(|wait| {
            let route = &route.pattern;
            let rate = limit.rate();
            let message = format!(
                "the route `{route}` has reached its limit of {rate}; send less, or raise its `rate_limit`"
            );
            (CallError::new(ErrorCode::Overloaded, message), wait)
        })
    }
}

/// Returns a path without empty and dot segments. WSGI servers also decode `%2F` before an application sees it.
fn lenient_path(path: &str) -> String {
    let decoded = path.replace("%2F", "/").replace("%2f", "/");
    let mut segments = Vec::new();
    for segment in decoded.split(['/', '\\']) {
        match url::decode(segment).as_str() {
            "" | "." => {}
            ".." => _ = segments.pop(),
            _ => segments.push(segment),
        }
    }
    format!("/{}", segments.join("/"))
}

fn calls_per_hour(limit: RateLimit) -> u64 {
    u64::from(limit.calls) * 3_600_000 / limit.period_ms
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_a_path_counts_against_its_limit() {
        let app = HandlerName::parse("app").unwrap();
        let second_is_refused = |path: &str| {
            let limit = RateLimit {
                calls: 1,
                period_ms: 3_600_000,
                burst: 1,
            };
            let routes = [
                (RoutePattern::default(), app.clone(), None),
                ("/login".parse().unwrap(), app.clone(), Some(limit)),
            ];
            let limits = RouteLimits::new(routes.into_iter(), true);
            let take = |path: &str| limits.try_take(&format!("http://a{path}").parse().unwrap(), "a", &app);
            take("/login").unwrap();
            take(path).is_err()
        };
        for path in [
            "//login",
            "/login//",
            "/./login",
            "/a/../login",
            "/a/%2e%2E/login",
            "/%6Cogin",
            "/%2Flogin",
            "/LOGIN",
            "/login/../a",
            "/~app/login",
        ] {
            assert!(second_is_refused(path), "{path}");
        }
        for path in ["/", "/logins", "/a/login", "/a?next=/../login"] {
            assert!(!second_is_refused(path), "{path}");
        }
    }
}
