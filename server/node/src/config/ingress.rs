//! `Ingress`: the section `[ingress]`, with the listener for requests to the handlers and its limits and routes.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cleave_ingress::{IngressRoutes, IpNetwork, Origins, RouteLimits, RoutePattern};
use common::toml_document::values::{string, text};
use common::toml_document::{Item, Located, Section};
use protocol::HandlerName;
use protocol::policy::RateLimit;

use super::folders::is_private;
use super::sections::{HOUR, MILLISECOND, add_handler_ref, handler_name};
use super::settings::Origin;
use super::{CertificatePaths, Config, Error, listeners, loopback, policies, quantity};

/// Maximum size of a request body in bytes.
const BODY_BYTES: std::ops::RangeInclusive<u64> = 64 << 10..=1 << 40;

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
    folders: Vec<(RoutePattern, PathBuf, Origin)>,
    /// `keep_prefix` in `[handler.NAME]`: handlers that see the prefix of their route in the path.
    pub keep_prefix: BTreeSet<HandlerName>,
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
}

impl Default for Ingress {
    fn default() -> Self {
        Self {
            root: HandlerName::parse("frontend").expect("`frontend` is a handler name"),
            routes: Vec::new(),
            rate_limits: Vec::new(),
            folders: Vec::new(),
            keep_prefix: BTreeSet::new(),
            listen: loopback(8080),
            // Twice the timeout of a call, so that a page can still be sent after one call timed out.
            timeout: Duration::from_secs(10),
            // Enough for photos and short videos.
            body_bytes_max: 128 << 20,
            certificate: None,
            proxies: Vec::new(),
            origins: Origins::default(),
        }
    }
}

impl Config {
    /// Returns the routes for the listener.
    pub fn ingress_routes(&self) -> IngressRoutes {
        let Ingress {
            root,
            routes,
            folders,
            keep_prefix,
            ..
        } = self.ingress.clone();
        let folders = folders
            .into_iter()
            .map(|(pattern, folder, _)| (pattern, self.resolve_path(&folder)));
        IngressRoutes::new(root, routes, keep_prefix).with_folders(folders)
    }

    /// Returns the rate limits for the listener.
    pub(crate) fn route_limits(&self) -> RouteLimits {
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
    pub(crate) fn check_static_folders(&self, data: &Path) -> Result<(), Error> {
        let data = data.canonicalize().ok();
        let mut problems = Vec::new();
        let file = self.file.as_ref().and_then(|(file, _)| file.canonicalize().ok());
        for (_, folder, origin) in &self.ingress.folders {
            let folder = self.resolve_path(folder);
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
            problems.push(origin.problem(reason));
        }
        self.check_problems(problems)
    }
}

/// Reads the section. Returns the listen address, if the file has one.
pub(super) fn read(root: &mut Section<'_, '_>, config: &mut Config) -> Option<Located<SocketAddr>> {
    let mut section = root.section("ingress")?;
    if let Some(item) = section.known_item("root")
        && let Some((root, limit)) = route_target(&item)
    {
        add_handler_ref(config, &item.locate(()), root.clone());
        config.ingress.root = root;
        config
            .ingress
            .rate_limits
            .extend(limit.map(|limit| (RoutePattern::default(), limit)));
    }
    let address = section.find("listen", text(listeners::address));
    if let Some(found) = &address {
        config.ingress.listen = found.value;
    }
    config.ingress.certificate = listeners::certificate(&mut section);
    config.ingress.proxies = listeners::proxies(&mut section);
    section.set(
        "timeout",
        &mut config.ingress.timeout,
        text(quantity::duration(MILLISECOND..=HOUR)),
    );
    section.set(
        "max_body",
        &mut config.ingress.body_bytes_max,
        text(quantity::bytes(BODY_BYTES)),
    );
    config.ingress.origins = Origins(section.names("origins", text(Origins::parse)));
    read_routes(&mut section, config);
    read_folders(&mut section, &mut config.ingress);
    section.report_unknown_keys();
    address
}

/// Reads the name of a handler, or a table with `handler` and `rate_limit`.
fn route_target(item: &Item<'_, '_>) -> Option<(HandlerName, Option<RateLimit>)> {
    if !item.value().is_table() {
        return Some((item.read(text(handler_name))?, None));
    }
    let mut section = item.section()?;
    section.required("handler");
    let handler = section.find("handler", text(handler_name));
    let limit = policies::rate_limit(&mut section);
    section.report_unknown_keys();
    Some((handler?.value, limit))
}

fn read_routes(section: &mut Section<'_, '_>, config: &mut Config) {
    let routes = section.section("routes");
    for (key, item) in routes.iter().flat_map(Section::items) {
        let Some((handler, limit)) = route_target(&item) else {
            continue;
        };
        let key = item.locate(key);
        match key.value.parse::<RoutePattern>() {
            Ok(pattern) if config.ingress.routes.iter().any(|(other, _)| *other == pattern) => {
                section.report_at(&key, "this route is already defined".to_owned());
            }
            Ok(pattern) => {
                add_handler_ref(config, &key, handler.clone());
                config
                    .ingress
                    .rate_limits
                    .extend(limit.map(|limit| (pattern.clone(), limit)));
                config.ingress.routes.push((pattern, handler));
            }
            Err(reason) => section.report_at(&key, reason),
        }
    }
}

fn read_folders(section: &mut Section<'_, '_>, ingress: &mut Ingress) {
    for (key, folder) in section.entries("static", string) {
        let pattern = match key.value.as_str() {
            "/" if section.has("root") => Err("`root` gets these requests; remove one of the two".to_owned()),
            "/" => Ok(RoutePattern::default()),
            pattern => pattern.parse(),
        };
        let routes = ingress.routes.iter().map(|(pattern, _)| pattern);
        let mut taken = routes.chain(ingress.folders.iter().map(|(pattern, ..)| pattern));
        match pattern {
            Ok(pattern) if taken.any(|other| *other == pattern) => {
                section.report_at(
                    &key,
                    "`routes` or `static` already has this route; remove one".to_owned(),
                );
            }
            Ok(pattern) => ingress.folders.push((pattern, folder.into(), Origin::new(&key))),
            Err(reason) => section.report_at(&key, reason),
        }
    }
}
