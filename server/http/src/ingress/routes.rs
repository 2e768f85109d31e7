//! `IngressRoutes`: selects the handler of a request by its host and path.
//!
//! `/~NAME/` always leads to the handler with that name. Then come the routes of `[ingress] routes`: those with a host
//! before those without one, and the longest path first. The root handler gets all other requests.
//!
//! A handler below a prefix sees its path without that prefix, unless it keeps it.

use std::collections::BTreeSet;
use std::str::FromStr;

use http::uri::Authority;
use http::{HeaderMap, Uri};
use protocol::{HandlerName, TraceId};

use crate::error::Failure;

/// Request header with the prefix below which the handler is reachable. Web frameworks use it for links and redirects.
pub(super) const X_FORWARDED_PREFIX: &str = "x-forwarded-prefix";

/// A host, a path, or both, such as `blog.localhost/admin`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoutePattern {
    /// In lower case. `None` matches every host.
    host: Option<String>,
    /// Without a slash at its end, so it is empty if all paths match.
    path: String,
}

impl FromStr for RoutePattern {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (host, path) = text.split_at(text.find('/').unwrap_or(text.len()));
        let path = path.trim_end_matches('/');
        if host.is_empty() && path.is_empty() {
            return Err("a route needs a host or a path; `root` serves all other requests".to_owned());
        }
        if path.starts_with("/~") {
            return Err("paths that begin with `/~` lead to the handler with that name".to_owned());
        }
        let is_plain = |c: char| c.is_ascii_graphic() && !matches!(c, '?' | '#' | '\\');
        let is_segment = |segment: &str| !matches!(segment, "" | "." | "..");
        if !path.chars().all(is_plain) || !path.split('/').skip(1).all(is_segment) {
            return Err("not a path; write it as `/api` or `/shop/admin`".to_owned());
        }
        let is_host = |host: &str| {
            let authority = host.parse::<Authority>();
            authority.is_ok_and(|authority| authority.host() == host)
        };
        if !host.is_empty() && !is_host(host) {
            return Err("not a host name; write it without scheme and port, as `blog.localhost`".to_owned());
        }
        Ok(Self {
            host: (!host.is_empty()).then(|| host.to_ascii_lowercase()),
            path: path.to_owned(),
        })
    }
}

impl RoutePattern {
    /// Returns the path behind the prefix, if the request matches.
    fn strip<'p>(&self, host: &str, path: &'p str) -> Option<&'p str> {
        let is_host = self
            .host
            .as_ref()
            .is_none_or(|own| host.eq_ignore_ascii_case(own));
        let rest = path.strip_prefix(self.path.as_str()).filter(|_| is_host)?;
        // `/api` does not match `/apis`.
        (rest.is_empty() || rest.starts_with(['/', '?'])).then_some(rest)
    }
}

/// The handlers that serve the requests of the ingress.
#[derive(Debug, Clone)]
pub struct IngressRoutes {
    root: HandlerName,
    /// In the order in which they are tried.
    routes: Vec<(RoutePattern, HandlerName)>,
    /// Handlers that see the prefix in their path.
    keep_prefix: BTreeSet<HandlerName>,
}

/// Destination of a request.
#[derive(Debug, PartialEq)]
pub(super) enum Target {
    Handler {
        name: HandlerName,
        /// Path and query that the handler sees.
        path: String,
        /// Complete prefix of the handler, including that of a proxy. Empty if it serves the whole host.
        prefix: String,
    },
    Redirect(String),
    /// Page of a trace in the web UI.
    Trace(TraceId),
}

impl IngressRoutes {
    /// Creates the routes. Handlers in `keep_prefix` see the whole path of their requests.
    pub fn new(
        root: HandlerName,
        mut routes: Vec<(RoutePattern, HandlerName)>,
        keep_prefix: BTreeSet<HandlerName>,
    ) -> Self {
        routes.sort_by_key(|(pattern, _)| (pattern.host.is_none(), std::cmp::Reverse(pattern.path.len())));
        Self {
            root,
            routes,
            keep_prefix,
        }
    }

    /// Returns the destination of a request to `authority`. `outer_prefix` is that of a proxy in front of Cleave.
    pub(super) fn resolve(&self, uri: &Uri, authority: &str, outer_prefix: &str) -> Result<Target, Failure> {
        let path = uri.path_and_query().map_or("/", |path| path.as_str());
        if let Some(rest) = path.strip_prefix("/~") {
            return self.resolve_name(rest, outer_prefix);
        }
        // `OPTIONS *` concerns the server as a whole, so the root handler gets it.
        let path = if path.starts_with('/') { path } else { "/" };
        let (name, prefix, rest) = if self.routes.is_empty() {
            (&self.root, "", path)
        } else {
            self.find(authority, path)
        };
        Ok(self.target(name, prefix, rest, outer_prefix))
    }

    /// Returns the handler, its prefix, and the path behind that.
    fn find<'s>(&'s self, authority: &str, path: &'s str) -> (&'s HandlerName, &'s str, &'s str) {
        let parsed = authority.parse::<Authority>().ok();
        let host = parsed.as_ref().map_or("", Authority::host);
        let mut matching = self.routes.iter().filter_map(|(pattern, name)| {
            let rest = pattern.strip(host, path)?;
            Some((name, pattern.path.as_str(), rest))
        });
        matching.next().unwrap_or((&self.root, "", path))
    }

    /// Resolves a path that begins with `/~`; `rest` follows these characters.
    fn resolve_name(&self, rest: &str, outer_prefix: &str) -> Result<Target, Failure> {
        let end = rest.find(['/', '?']).unwrap_or(rest.len());
        let (name, rest) = rest.split_at(end);
        if name == HandlerName::ingress().as_str()
            && let Some(id) = rest.strip_prefix("/traces/").and_then(|id| id.parse().ok())
        {
            return Ok(Target::Trace(id));
        }
        let parsed = HandlerName::parse(name).ok().filter(|name| !name.is_reserved());
        let name = parsed.ok_or_else(|| {
            Failure::not_found(format!(
                "handler `{name}` is not running; see `cleave ls handlers`"
            ))
        })?;
        Ok(self.target(&name, &format!("/~{name}"), rest, outer_prefix))
    }

    fn target(&self, name: &HandlerName, prefix: &str, rest: &str, outer_prefix: &str) -> Target {
        let path = if self.keep_prefix.contains(name) {
            format!("{prefix}{rest}")
        } else if rest.starts_with('/') {
            rest.to_owned()
        } else {
            // Without the trailing slash, relative links of the page would lead out of the prefix.
            return Target::Redirect(format!("{outer_prefix}{prefix}/{rest}"));
        };
        Target::Handler {
            name: name.clone(),
            path,
            prefix: [outer_prefix, prefix].concat(),
        }
    }
}

/// Returns the prefix that a proxy in front of Cleave has removed from the path, without a slash at its end. Handlers
/// put it in front of links, so it must not lead to another host.
pub(super) fn outer_prefix(headers: &HeaderMap) -> &str {
    let value = headers.get(X_FORWARDED_PREFIX);
    let prefix = value.and_then(|value| value.to_str().ok()).unwrap_or_default();
    let prefix = prefix.trim_end_matches('/');
    let is_plain = |c: char| c.is_ascii_graphic() && !matches!(c, '\\' | '?' | '#' | ',' | '"' | '<' | '>');
    let is_path = prefix.starts_with('/') && !prefix.starts_with("//") && prefix.chars().all(is_plain);
    if is_path { prefix } else { "" }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    fn name(text: &str) -> HandlerName {
        HandlerName::parse(text).unwrap()
    }

    fn routes(patterns: &[(&str, &str)], keep_prefix: &[&str]) -> IngressRoutes {
        let parsed = |(pattern, handler): &(&str, &str)| (pattern.parse().unwrap(), name(handler));
        IngressRoutes::new(
            name("frontend"),
            patterns.iter().map(parsed).collect(),
            keep_prefix.iter().map(|handler| name(handler)).collect(),
        )
    }

    /// Returns handler, path and prefix, the target of a redirect, or the status of an error.
    fn resolve(routes: &IngressRoutes, url: &str) -> String {
        let uri: Uri = url.parse().unwrap();
        let authority = uri.authority().map_or("localhost:8080", Authority::as_str);
        match routes.resolve(&uri, authority, "") {
            Ok(Target::Handler { name, path, prefix }) => format!("{name} {path} {prefix}"),
            Ok(Target::Redirect(to)) => format!("-> {to}"),
            Ok(Target::Trace(id)) => format!("trace {id}"),
            Err(failure) => failure.status().as_u16().to_string(),
        }
    }

    #[test]
    fn root_handler_gets_requests_without_a_route() {
        let routes = routes(&[("/api", "api")], &[]);
        for (url, expected) in [
            ("/", "frontend / "),
            ("/cart?x=1", "frontend /cart?x=1 "),
            ("/apis", "frontend /apis "),
            ("http://shop.example/cart", "frontend /cart "),
            ("*", "frontend / "),
        ] {
            assert_eq!(resolve(&routes, url), expected, "{url}");
        }
    }

    #[test]
    fn prefix_with_a_name_leads_to_that_handler() {
        let routes = routes(&[], &[]);
        for (url, expected) in [
            ("/~hello/", "hello / /~hello"),
            ("/~hello/a/b?c=d", "hello /a/b?c=d /~hello"),
            ("/~hello", "-> /~hello/"),
            ("/~hello?x=1", "-> /~hello/?x=1"),
            ("/~", "404"),
            ("/~Hello/", "404"),
            ("/~state/", "404"),
            ("/~queue/x", "404"),
            ("/~a.b/", "404"),
        ] {
            assert_eq!(resolve(&routes, url), expected, "{url}");
        }
    }

    #[test]
    fn pages_can_link_to_their_trace() {
        let routes = routes(&[], &[]);
        let id = "4bf92f3577b34da6a3ce929d0e0e4736";
        assert_eq!(
            resolve(&routes, &format!("/~ingress/traces/{id}")),
            format!("trace {id}")
        );
        for url in [
            "/~ingress/",
            "/~ingress/traces/",
            "/~ingress/traces/..%2f..",
            "/~ingress/nodes",
        ] {
            assert_eq!(resolve(&routes, url), "404", "{url}");
        }
    }

    #[test]
    fn host_comes_before_path_and_long_paths_before_short_ones() {
        let routes = routes(
            &[
                ("/api", "api"),
                ("/api/admin", "admin"),
                ("Blog.localhost", "blog"),
                ("blog.localhost/admin/", "editor"),
            ],
            &[],
        );
        for (url, expected) in [
            ("/api/x?y=/z", "api /x?y=/z /api"),
            ("/api", "-> /api/"),
            ("/api?x=1", "-> /api/?x=1"),
            ("/api/admin/users", "admin /users /api/admin"),
            ("/api/administrator", "api /administrator /api"),
            ("http://blog.localhost:8080/api/x", "blog /api/x "),
            ("http://BLOG.localhost/admin/", "editor / /admin"),
            ("http://blog.localhost/~hello/", "hello / /~hello"),
        ] {
            assert_eq!(resolve(&routes, url), expected, "{url}");
        }
    }

    #[test]
    fn handler_can_keep_its_prefix() {
        let routes = routes(&[("/api", "api")], &["api"]);
        for (url, expected) in [
            ("/api", "api /api /api"),
            ("/api/x?y=1", "api /api/x?y=1 /api"),
            ("/~api/x", "api /~api/x /~api"),
        ] {
            assert_eq!(resolve(&routes, url), expected, "{url}");
        }
    }

    #[test]
    fn rejects_ambiguous_patterns() {
        for pattern in [
            "",
            "/",
            "/~hello",
            "/a//b",
            "/a/../b",
            "/a b",
            "/a?b",
            "http://a/b",
            "a:80",
            "a b/c",
            "user@a",
        ] {
            assert!(pattern.parse::<RoutePattern>().is_err(), "{pattern}");
        }
        let parse = |text: &str| text.parse::<RoutePattern>().unwrap();
        assert_eq!(parse("/a/"), parse("/a"));
        assert_eq!(parse("[::1]/a").host.as_deref(), Some("[::1]"));
    }

    #[test]
    fn prefix_of_a_proxy_stays_in_front() {
        let routes = routes(&[], &[]);
        let mut headers = HeaderMap::new();
        for (given, expected) in [
            ("/cleave/", "/cleave"),
            ("/", ""),
            ("//evil.example", ""),
            ("/\\evil.example", ""),
            ("/a, /b", ""),
            ("evil.example", ""),
        ] {
            headers.insert(X_FORWARDED_PREFIX, HeaderValue::from_static(given));
            assert_eq!(outer_prefix(&headers), expected, "{given}");
        }
        let to = |url: &str| routes.resolve(&url.parse().unwrap(), "localhost", "/cleave");
        assert!(matches!(to("/~hello/"), Ok(Target::Handler { prefix, .. }) if prefix == "/cleave/~hello"));
        assert!(matches!(to("/~hello"), Ok(Target::Redirect(to)) if to == "/cleave/~hello/"));
        assert!(matches!(to("/"), Ok(Target::Handler { prefix, .. }) if prefix == "/cleave"));
    }
}
