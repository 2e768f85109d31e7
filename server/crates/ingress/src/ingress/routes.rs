//! `IngressRoutes`: selects the handler of a request by its host and path.
//!
//! `/~NAME/` leads to the handler with that name, unless that is private or serves only other hosts. Then come `routes`
//! and `static` of `[ingress]`: those with a host before those without one, and the longest path first. The root handler
//! gets all other requests.
//!
//! A handler below a prefix sees its path without that prefix, unless it keeps it. Prefixes are compared in
//! their normal form; the rest of the path stays as it was sent.

mod sent;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;

use cleave_protocol::api::policies::ROOT_ROUTE;
use cleave_protocol::http_call::{FORWARDED_PREFIX, IngressRoute};
use cleave_protocol::{HandlerName, InvalidInput, TraceId, invalid};
use http::uri::Authority;
use http::{HeaderMap, Uri};
use parking_lot::RwLock;

use crate::error::Failure;

/// A host, a path, or both, such as `blog.localhost/admin`. The default matches every request.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct RoutePattern {
    /// In lower case. `None` matches every host.
    host: Option<String>,
    /// Without a slash at its end, so it is empty if all paths match.
    path: String,
}

impl FromStr for RoutePattern {
    type Err = InvalidInput;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (host, path) = text.split_at(text.find('/').unwrap_or(text.len()));
        let path = normalize(path.trim_end_matches('/'));
        if host.is_empty() && path.is_empty() {
            return Err(invalid!(
                "a route needs a host or a path; `root` serves all other requests"
            ));
        }
        if path.starts_with("/~") {
            return Err(invalid!(
                "paths that begin with `/~` lead to the handler with that name"
            ));
        }
        let is_plain = |c: char| c.is_ascii_graphic() && !matches!(c, '?' | '#' | '\\');
        let is_segment = |segment: &str| !matches!(segment, "" | "." | "..");
        if !path.chars().all(is_plain) || !path.split('/').skip(1).all(is_segment) {
            return Err(invalid!("not a path; write it as `/api` or `/shop/admin`"));
        }
        let is_host = |host: &str| {
            let authority = host.parse::<Authority>();
            authority.is_ok_and(|authority| authority.host() == host)
        };
        if !host.is_empty() && !is_host(host) {
            return Err(invalid!(
                "not a host name; write it without scheme and port, as `blog.localhost`"
            ));
        }
        Ok(Self {
            host: (!host.is_empty()).then(|| host.to_ascii_lowercase()),
            path: path.into_owned(),
        })
    }
}

impl fmt::Display for RoutePattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.host {
            None if self.path.is_empty() => f.write_str(ROOT_ROUTE),
            host => write!(f, "{}{}", host.as_deref().unwrap_or_default(), self.path),
        }
    }
}

impl RoutePattern {
    /// Returns a key by which the pattern that takes precedence comes first.
    pub(super) fn rank(&self) -> (bool, std::cmp::Reverse<usize>) {
        (self.host.is_none(), std::cmp::Reverse(self.path.len()))
    }

    /// Returns the path behind the prefix, if the request matches.
    pub(super) fn strip<'p>(&self, host: &str, path: &'p str) -> Option<&'p str> {
        let (prefix, rest) = split_segments(path, self.path.matches('/').count());
        (self.matches_host(host) && normalize(prefix) == self.path).then_some(rest)
    }

    fn matches_host(&self, host: &str) -> bool {
        self.host
            .as_ref()
            .is_none_or(|own| host.eq_ignore_ascii_case(own))
    }

    /// Like [`Self::strip`], but takes capital letters for small ones.
    pub(super) fn matches_in_any_case(&self, host: &str, path: &str) -> bool {
        let (prefix, _) = split_segments(path, self.path.matches('/').count());
        normalize(prefix).eq_ignore_ascii_case(&self.path) && self.strip(host, &self.path).is_some()
    }
}

/// Returns the name and the rest of a path that begins with `/~NAME`.
pub(super) fn handler_in_path(path: &str) -> Option<(String, &str)> {
    let (first, rest) = split_segments(path, 1);
    Some((normalize(first).strip_prefix("/~")?.to_owned(), rest))
}

/// Splits a path with its query behind `count` segments.
fn split_segments(path: &str, count: usize) -> (&str, &str) {
    let query = path.find('?').unwrap_or(path.len());
    let slash = path[..query].match_indices('/').nth(count);
    path.split_at(slash.map_or(query, |(at, _)| at))
}

/// Returns the normal form of a path (RFC 3986, section 6.2.2): `%7E` becomes `~`, and `%2f` becomes `%2F`.
fn normalize(path: &str) -> Cow<'_, str> {
    let Some((plain, escaped)) = path.split_once('%') else {
        return Cow::Borrowed(path);
    };
    let mut normal = plain.to_owned();
    for part in escaped.split('%') {
        let digits = part.get(..2).filter(|digits| !digits.starts_with('+'));
        match digits.and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
            Some(byte) if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) => {
                normal.push_str(&format!("{}{}", char::from(byte), &part[2..]));
            }
            Some(byte) => normal.push_str(&format!("%{byte:02X}{}", &part[2..])),
            None => normal.push_str(&format!("%{part}")),
        }
    }
    Cow::Owned(normal)
}

/// The handler for requests without a route, unless the configuration names another one.
pub const DEFAULT_ROOT: &str = "frontend";

/// The handlers that serve the requests of the ingress.
#[derive(Debug, Clone)]
pub struct IngressRoutes {
    /// Shared by all clones, because a deployment can change it.
    root: Arc<RwLock<HandlerName>>,
    /// In the order in which they are tried.
    routes: Vec<(RoutePattern, HandlerName)>,
    folders: Vec<(RoutePattern, PathBuf)>,
    /// Handlers that see the prefix in their path.
    keep_prefix: BTreeSet<HandlerName>,
    /// Handlers without `/~NAME/`.
    private: BTreeSet<HandlerName>,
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
    /// A static file. `path` is the part of the path behind the prefix.
    File {
        folder: PathBuf,
        path: String,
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
        routes.sort_by_key(|(pattern, _)| pattern.rank());
        Self {
            root: Arc::new(RwLock::new(root)),
            routes,
            folders: Vec::new(),
            keep_prefix,
            private: BTreeSet::new(),
        }
    }

    /// Takes `/~NAME/` from these handlers.
    pub fn with_private(mut self, private: BTreeSet<HandlerName>) -> Self {
        self.private = private;
        self
    }

    /// Returns the routes that match every host, in the order in which they are tried.
    pub fn of_every_host(&self) -> Vec<IngressRoute> {
        let root = (RoutePattern::default(), self.root.read().clone());
        let handlers = self.routes.iter().map(|(pattern, name)| (pattern, Some(name)));
        let folders = self.folders.iter().map(|(pattern, _)| (pattern, None));
        let mut all = Vec::from_iter(handlers.chain(folders).chain([(&root.0, Some(&root.1))]));
        all.retain(|(pattern, _)| pattern.host.is_none());
        all.sort_by_key(|(pattern, _)| pattern.rank());

        Vec::from_iter(all.into_iter().map(|(pattern, handler)| IngressRoute {
            prefix: pattern.path.clone(),
            handler: handler.cloned(),
            keeps_prefix: handler.is_some_and(|name| self.keeps_prefix(name)),
        }))
    }

    /// Gives a handler the requests without a route, also in all clones.
    pub fn set_root(&self, handler: HandlerName) {
        *self.root.write() = handler;
    }

    /// Adds folders of static files.
    pub fn with_folders(mut self, folders: impl Iterator<Item = (RoutePattern, PathBuf)>) -> Self {
        self.folders.extend(folders);
        self.folders.sort_by_key(|(pattern, _)| pattern.rank());
        self
    }

    /// Returns a path that leads to a handler on any host without routes of its own: `/`, a route, or `/~NAME/`.
    pub fn path_to(&self, handler: &HandlerName) -> Option<String> {
        let leads_there = |path: &String| {
            let target = path.parse().ok().and_then(|uri| self.resolve(&uri, "", "").ok());
            matches!(target, Some(Target::Handler { name, .. }) if name == *handler)
        };

        let routes = self
            .routes
            .iter()
            .map(|(pattern, _)| format!("{}/", pattern.path));
        let paths = std::iter::once("/".to_owned()).chain(routes.rev());
        paths.chain([format!("/~{handler}/")]).find(leads_there)
    }

    /// Returns the routes that lead to a web handler, with `/` and `/~NAME/`.
    pub fn routes_to(&self, handler: &HandlerName) -> Vec<String> {
        let root = (*self.root.read() == *handler).then(|| ROOT_ROUTE.to_owned());
        let own = self.routes.iter().filter(|(_, name)| name == handler);
        let by_name = (!self.private.contains(handler)).then(|| format!("/~{handler}/"));
        let patterns = own.map(|(pattern, _)| pattern.to_string());
        root.into_iter().chain(patterns).chain(by_name).collect()
    }

    /// Returns the handlers to which a path leads under any host name.
    pub fn handlers_of(&self, path: &str) -> BTreeSet<HandlerName> {
        let hosts = self
            .routes
            .iter()
            .filter_map(|(pattern, _)| pattern.host.as_deref());
        let handler_under = |host| match self.resolve(&path.parse().ok()?, host, "") {
            Ok(Target::Handler { name, .. }) => Some(name),
            _ => None,
        };
        hosts.chain([""]).filter_map(handler_under).collect()
    }

    /// Returns true if the paths of a handler's requests begin with the prefix of their route.
    pub(super) fn keeps_prefix(&self, name: &HandlerName) -> bool {
        self.keep_prefix.contains(name)
    }

    /// Returns the destination of a request to `authority`. `outer_prefix` is that of a proxy in front of Cleave.
    pub(super) fn resolve(&self, uri: &Uri, authority: &str, outer_prefix: &str) -> Result<Target, Failure> {
        let path = uri.path_and_query().map_or("/", |path| path.as_str());
        if let Some((name, rest)) = handler_in_path(path) {
            return self.resolve_name(&name, rest, authority, outer_prefix);
        }
        // `OPTIONS *` concerns the server as a whole, so the root handler gets it.
        let path = if path.starts_with('/') { path } else { "/" };
        if self.routes.is_empty() && self.folders.is_empty() {
            return Ok(self.target(&self.root.read(), "", path, outer_prefix));
        }
        let parsed = authority.parse::<Authority>().ok();
        let host = parsed.as_ref().map_or("", Authority::host);
        let route = find(&self.routes, host, path);
        if let Some((pattern, folder, path)) = find(&self.folders, host, uri.path())
            && route.is_none_or(|(route, ..)| pattern.rank() < route.rank())
        {
            let folder = folder.clone();
            let path = path.to_owned();
            return Ok(Target::File { folder, path });
        }
        Ok(match route {
            Some((pattern, name, rest)) => self.target(name, &pattern.path, rest, outer_prefix),
            None => self.target(&self.root.read(), "", path, outer_prefix),
        })
    }

    /// Resolves a path that begins with `/~NAME`; `rest` follows the name.
    fn resolve_name(
        &self,
        name: &str,
        rest: &str,
        authority: &str,
        outer_prefix: &str,
    ) -> Result<Target, Failure> {
        if name == HandlerName::ingress().as_str()
            && let Some(id) = rest.strip_prefix("/traces/").and_then(|id| id.parse().ok())
        {
            return Ok(Target::Trace(id));
        }
        let parsed = HandlerName::parse(name).ok().filter(|name| !name.is_reserved());
        let name = parsed.ok_or_else(|| {
            Failure::not_found(format!(
                "handler `{name}` is not running; see `cleave handler ls`"
            ))
        })?;
        if self.private.contains(&name) {
            return Err(Failure::not_found(format!(
                "handler `{name}` is private, so it has no path /~{name}/"
            )));
        }
        if !self.serves_host(&name, authority) {
            return Err(Failure::not_found(format!(
                "handler `{name}` has no path /~{name}/ under this host name; use that of one of its routes"
            )));
        }
        Ok(self.target(&name, &format!("/~{name}"), rest, outer_prefix))
    }

    /// Returns false if all routes of a handler are for other hosts. The root handler serves every host.
    fn serves_host(&self, name: &HandlerName, authority: &str) -> bool {
        let mut routes = self.routes.iter().filter(|(_, routed)| routed == name).peekable();
        if routes.peek().is_none() || *self.root.read() == *name {
            return true;
        }

        let parsed = authority.parse::<Authority>().ok();
        let host = parsed.as_ref().map_or("", Authority::host);
        routes.any(|(pattern, _)| pattern.matches_host(host))
    }

    fn target(&self, name: &HandlerName, prefix: &str, rest: &str, outer_prefix: &str) -> Target {
        let path = if self.keeps_prefix(name) {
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

/// Returns the first route that matches, and the path behind its prefix.
fn find<'r, T>(
    routes: &'r [(RoutePattern, T)],
    host: &str,
    path: &'r str,
) -> Option<(&'r RoutePattern, &'r T, &'r str)> {
    let mut routes = routes.iter();
    routes.find_map(|(pattern, target)| Some((pattern, target, pattern.strip(host, path)?)))
}

/// Returns the prefix that a proxy in front of Cleave has removed from the path, without a slash at its end. Handlers
/// put it in front of links, so it must not lead to another host.
pub(super) fn outer_prefix(headers: &HeaderMap) -> &str {
    let value = headers.get(FORWARDED_PREFIX);
    let prefix = value
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default()
        .trim_end_matches('/');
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
            Ok(Target::File { folder, path }) => format!("{}{path}", folder.display()),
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
    fn path_alone_can_lead_to_the_handler_of_each_host() {
        let routes = routes(&[("blog.localhost", "blog"), ("/api", "api")], &[]);
        assert_eq!(routes.handlers_of("/?a"), [name("blog"), name("frontend")].into());
        assert_eq!(routes.handlers_of("/~api/"), [name("api")].into());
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
    fn prefixes_match_in_every_spelling() {
        let routes = routes(&[("/my-api", "api"), ("/caf%c3%a9/%6Denu", "menu")], &[]);
        for (url, expected) in [
            ("/%7Ehello/%7E?%7E", "hello /%7E?%7E /~hello"),
            ("/%7eh%65llo", "-> /~hello/"),
            ("/my%2Dapi/a%2Db", "api /a%2Db /my-api"),
            ("/caf%C3%A9/menu/", "menu / /caf%C3%A9/menu"),
            ("/caf%C3%A9?/menu/", "frontend /caf%C3%A9?/menu/ "),
            ("/my-api%2Fx", "frontend /my-api%2Fx "),
            ("/%257Ehello/", "frontend /%257Ehello/ "),
            ("/%7/%", "frontend /%7/% "),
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
    fn folders_take_precedence_like_routes() {
        let folders = [
            (RoutePattern::default(), "site".into()),
            ("/api/docs".parse().unwrap(), "docs".into()),
        ];
        let routes =
            routes(&[("/api", "api"), ("blog.localhost", "blog")], &[]).with_folders(folders.into_iter());
        for (url, expected) in [
            ("/a.css?v=1", "site/a.css"),
            ("/api/x", "api /x /api"),
            ("/api/docs/a.html", "docs/a.html"),
            ("http://blog.localhost/api/docs/", "blog /api/docs/ "),
            ("/~hello/", "hello / /~hello"),
        ] {
            assert_eq!(resolve(&routes, url), expected, "{url}");
        }
    }

    #[test]
    fn path_to_a_handler_is_one_that_leads_there() {
        let routes = routes(&[("/api", "api"), ("blog.localhost/x", "blog")], &[]);
        for (handler, path) in [("frontend", "/"), ("api", "/api/"), ("hello", "/~hello/")] {
            assert_eq!(routes.path_to(&name(handler)).unwrap(), path);
        }
        assert_eq!(routes.path_to(&name("blog")), None);

        let routes = routes.with_folders([(RoutePattern::default(), "site".into())].into_iter());
        assert_eq!(routes.path_to(&name("frontend")).unwrap(), "/~frontend/");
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
            headers.insert(FORWARDED_PREFIX, HeaderValue::from_static(given));
            assert_eq!(outer_prefix(&headers), expected, "{given}");
        }
        let to = |url: &str| routes.resolve(&url.parse().unwrap(), "localhost", "/cleave");
        assert!(matches!(to("/~hello/"), Ok(Target::Handler { prefix, .. }) if prefix == "/cleave/~hello"));
        assert!(matches!(to("/~hello"), Ok(Target::Redirect(to)) if to == "/cleave/~hello/"));
        assert!(matches!(to("/"), Ok(Target::Handler { prefix, .. }) if prefix == "/cleave"));
    }
}
