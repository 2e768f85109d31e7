//! `Ingress`: the section `[ingress]`, with the listener for requests to the handlers and its limits and routes.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cleave_common::toml_document::values::{path, text};
use cleave_common::toml_document::{Item, Located, Section};
use cleave_ingress::{DEFAULT_ROOT, IngressRoutes, IpNetwork, Origins, RouteLimits, RoutePattern};
use cleave_protocol::HandlerName;
use cleave_protocol::policy::RateLimit;

use super::folders::is_private;
use super::quantity::{bytes, duration};
use super::sections::{HOUR, MILLISECOND, handler_name};
use super::{CertificatePaths, Config, Error, listeners, loopback, policies};

/// Listener for incoming HTTP traffic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ingress {
    /// Handler of all requests without a route.
    pub root: HandlerName,
    /// Handlers of hosts and paths.
    pub routes: Vec<(RoutePattern, HandlerName)>,
    /// Rate limits of routes. The default pattern stands for `root`.
    rate_limits: Vec<(RoutePattern, RateLimit)>,
    /// Folders of static files for hosts and paths.
    pub(super) folders: Vec<(RoutePattern, Located<PathBuf>)>,
    /// `keep_prefix` in `[handler.NAME]`: handlers that see the prefix of their route in the path.
    pub keep_prefix: BTreeSet<HandlerName>,
    /// `private` in `[handler.NAME]`: handlers that clients reach only by a route of the file.
    pub private: BTreeSet<HandlerName>,
    /// Listen address.
    pub listen: SocketAddr,
    /// Timeout of a request, including all its calls. For streamed bodies, the longest time without progress.
    pub timeout: Duration,
    /// Maximum size of a request body in bytes.
    pub body_bytes_max: u64,
    /// Certificate for HTTPS. Without it, the listener has plain HTTP.
    pub certificate: Option<CertificatePaths>,
    /// Proxies whose `X-Forwarded-*` headers are trusted.
    pub proxies: Vec<IpNetwork>,
    /// Other sites whose pages may call public functions and open WebSockets.
    pub origins: Origins,
    /// True if error pages have the stack of a crashed handler. It has no key: only `cleave dev` sets it.
    pub shows_stacks: bool,
}

impl Default for Ingress {
    fn default() -> Self {
        Self {
            root: HandlerName::parse(DEFAULT_ROOT).expect("the default is a handler name"),
            routes: Vec::new(),
            rate_limits: Vec::new(),
            folders: Vec::new(),
            keep_prefix: BTreeSet::new(),
            private: BTreeSet::new(),
            listen: loopback(8080),
            // Twice the timeout of a call, so that a page can still be sent after one call timed out.
            timeout: Duration::from_secs(10),
            // Enough for photos and short videos.
            body_bytes_max: 128 << 20,
            certificate: None,
            proxies: Vec::new(),
            shows_stacks: false,
            origins: Origins::default(),
        }
    }
}

impl Ingress {
    pub fn has_rate_limits(&self) -> bool {
        !self.rate_limits.is_empty()
    }

    pub fn has_static_files(&self) -> bool {
        !self.folders.is_empty()
    }
}

impl Config {
    /// Returns the routes for the listener.
    pub fn ingress_routes(&self) -> IngressRoutes {
        let ingress = self.ingress.clone();
        let folders = ingress
            .folders
            .into_iter()
            .map(|(pattern, folder)| (pattern, self.resolve_path(&folder.value)));
        IngressRoutes::new(ingress.root, ingress.routes, ingress.keep_prefix)
            .with_folders(folders)
            .with_private(ingress.private)
    }

    /// Returns false for a handler that is private or serves only some hosts. `/` would open it to everybody.
    pub fn may_become_root(&self, handler: &HandlerName) -> bool {
        !self.ingress.private.contains(handler) && self.ingress_routes().path_to(handler).is_some()
    }

    /// Gives a handler the requests without a route, unless the file names one.
    pub fn set_default_root(&mut self, handler: &HandlerName) {
        if !self.names_root() {
            self.ingress.root = handler.clone();
        }
    }

    fn names_root(&self) -> bool {
        let mut handler_refs = self.handler_refs.iter();
        handler_refs.any(|named| named.key.starts_with("ingress.root"))
    }

    /// Returns the handler that gets `/` because the operator has chosen none: the `former` one, the default one, or the only
    /// web handler. `web` has those of `all` handlers that serve HTTP.
    pub fn implicit_root(
        &self,
        all: &[HandlerName],
        web: &[HandlerName],
        former: Option<&HandlerName>,
    ) -> Option<HandlerName> {
        let Ingress {
            root,
            routes,
            private,
            ..
        } = &self.ingress;
        if self.names_root() {
            return None;
        }

        // For a handler with a route, `/` would be a way around the host and the limit of that route.
        let has_no_route = |name: &&HandlerName| routes.iter().all(|(_, routed)| routed != *name);
        let public: Vec<_> = web.iter().filter(|name| !private.contains(*name)).collect();
        let lone = public.first().copied().filter(|_| public.len() == 1);
        former
            .filter(|former| all.contains(former) && !private.contains(*former))
            .filter(has_no_route)
            .or_else(|| all.contains(root).then_some(root))
            .or_else(|| lone.filter(has_no_route))
            .cloned()
    }

    /// Returns the rate limits for the listener.
    pub fn route_limits(&self) -> RouteLimits {
        let root = (RoutePattern::default(), self.ingress.root.clone());
        let routes = self
            .ingress
            .routes
            .iter()
            .cloned()
            .chain([root])
            .map(|(pattern, handler)| {
                let limit = self
                    .ingress
                    .rate_limits
                    .iter()
                    .find(|(limited, _)| *limited == pattern);
                (pattern, handler, limit.map(|(_, limit)| *limit))
            });
        RouteLimits::new(routes, self.policies.is_enabled)
    }

    /// Fails if a folder of `static` cannot be served. `data` is the data directory.
    pub fn check_static_folders(&self, data: &Path) -> Result<(), Error> {
        let data = data.canonicalize().ok();
        let mut problems = Vec::new();
        let file = self.file.as_ref().and_then(|file| file.canonicalize().ok());
        for (_, found) in &self.ingress.folders {
            let folder = self.resolve_path(&found.value);
            let reason = match folder.read_dir().and_then(|_| folder.canonicalize()) {
                Err(error) => format!("cannot read `{}`: {error}; create the folder", folder.display()),
                Ok(folder) if file.as_ref().is_some_and(|file| file.starts_with(&folder)) => {
                    "everyone could read this configuration file; name a folder with only public files"
                        .to_owned()
                }
                Ok(folder)
                    if data
                        .as_ref()
                        .is_some_and(|data| data.starts_with(&folder) || is_private(&folder, data)) =>
                {
                    "everyone could read the data directory; name a folder with only public files".to_owned()
                }
                Ok(_) => continue,
            };
            problems.push(found.problem(reason));
        }
        self.check_problems(problems)
    }
}

/// Reports the handler that is private, but would get `/` by its name alone.
pub(super) fn check_private_root(root: &Section<'_, '_>, config: &Config) {
    if config.ingress.private.contains(DEFAULT_ROOT) && !config.names_root() {
        root.report(format!(
            "`{DEFAULT_ROOT}` is private, but is the default of `root`; set `root` under [ingress]"
        ));
    }
}

/// Reads the section. Returns the listen address, if the file has one.
pub(super) fn read(section: &mut Section<'_, '_>, config: &mut Config) -> Option<Located<SocketAddr>> {
    let ingress = &mut config.ingress;
    if let Some((root, limit)) = section.known_item("root").and_then(|item| route_target(&item)) {
        ingress.root = root.value.clone();
        ingress
            .rate_limits
            .extend(limit.map(|limit| (RoutePattern::default(), limit)));
        config.handler_refs.push(root);
    }
    let address = section
        .find("listen", text(listeners::address))
        .inspect(|found| ingress.listen = found.value);
    ingress.certificate = listeners::certificate(section);
    ingress.proxies = section.names("proxies", text(str::parse));
    section.set("timeout", &mut ingress.timeout, duration(MILLISECOND..=HOUR));
    section.set("max_body", &mut ingress.body_bytes_max, bytes(64 << 10..=1 << 40));
    ingress.origins = Origins(section.names("origins", text(Origins::parse)));
    for (key, item) in section.section("routes").iter().flat_map(Section::items) {
        let Some((handler, limit)) = route_target(&item) else {
            continue;
        };
        match key.parse::<RoutePattern>() {
            Ok(pattern) if ingress.routes.iter().any(|(other, _)| *other == pattern) => {
                item.report("this route is already defined");
            }
            Ok(pattern) => {
                ingress
                    .rate_limits
                    .extend(limit.map(|limit| (pattern.clone(), limit)));
                ingress.routes.push((pattern, handler.value.clone()));
                config.handler_refs.push(handler);
            }
            Err(reason) => item.report(reason),
        }
    }
    read_folders(section, ingress);
    address
}

/// Reads the name of a handler, or a table with `handler` and `rate_limit`.
fn route_target(item: &Item<'_, '_>) -> Option<(Located<HandlerName>, Option<RateLimit>)> {
    if !item.value().is_table() {
        return Some((item.locate(item.read(text(handler_name))?), None));
    }
    let (handler, limit) = item.read_table(|section| {
        section.required("handler");
        (
            section.get("handler", text(handler_name)),
            policies::rate_limit(section),
        )
    })?;
    Some((item.locate(handler?), limit))
}

fn read_folders(section: &mut Section<'_, '_>, ingress: &mut Ingress) {
    for (key, folder) in section.entries("static", path) {
        let pattern = match key.value.as_str() {
            "/" if section.has("root") => Err("`root` gets these requests; remove one of the two".into()),
            "/" => Ok(RoutePattern::default()),
            pattern => pattern.parse(),
        };
        let routes = ingress.routes.iter().map(|(pattern, _)| pattern);
        let mut taken = routes.chain(ingress.folders.iter().map(|(pattern, _)| pattern));
        match pattern {
            Ok(pattern) if taken.any(|other| *other == pattern) => {
                section.report_at(&key, "`routes` or `static` already has this route; remove one");
            }
            Ok(pattern) => ingress.folders.push((pattern, key.with(folder))),
            Err(reason) => section.report_at(&key, reason),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lone_web_handler_is_the_root_unless_the_operator_has_decided() {
        let names =
            |text: &str| Vec::from_iter(text.split(' ').map(|name| HandlerName::parse(name).unwrap()));
        for (text, all, web, expected) in [
            ("", "a b", "a", "a"),
            ("", "a b", "a b", "frontend"),
            ("handler.a.private = true", "a b", "a b", "b"),
            ("handler.a.private = true", "a", "a", "frontend"),
            ("", "a frontend", "a", "frontend"),
            ("ingress.root = 'frontend'", "a", "a", "frontend"),
            ("ingress.routes = { 'a.localhost' = 'a' }", "a", "a", "frontend"),
        ] {
            let root = Config::parse(text)
                .unwrap()
                .implicit_root(&names(all), &names(web), None);
            assert_eq!(
                root.as_ref().map_or("frontend", HandlerName::as_str),
                expected,
                "{text}: {web} of {all}"
            );
        }
    }
}
