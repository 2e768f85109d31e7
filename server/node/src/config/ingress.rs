//! `Ingress`: the section `[ingress]`, with the listener for requests to the handlers and its limits and routes.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use cleave_http::{IngressRoutes, IpNetwork, RoutePattern};
use common::toml_document::values::text;
use common::toml_document::{Located, Section};
use protocol::HandlerName;

use super::sections::{HOUR, MILLISECOND, add_handler_ref, handler_name};
use super::{CertificatePaths, Config, listeners, loopback, quantity};

/// Maximum size of a request body in bytes.
const BODY_BYTES: std::ops::RangeInclusive<u64> = 64 << 10..=1 << 40;

/// Listener for incoming HTTP traffic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ingress {
    /// Handler of all requests without a route.
    pub root: HandlerName,
    /// Handlers of hosts and paths.
    pub routes: Vec<(RoutePattern, HandlerName)>,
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
}

impl Default for Ingress {
    fn default() -> Self {
        Self {
            root: HandlerName::parse("frontend").expect("`frontend` is a handler name"),
            routes: Vec::new(),
            keep_prefix: BTreeSet::new(),
            listen: loopback(8080),
            // Twice the timeout of a call, so that a page can still be sent after one call timed out.
            timeout: Duration::from_secs(10),
            // Enough for photos and short videos.
            body_bytes_max: 128 << 20,
            certificate: None,
            proxies: Vec::new(),
        }
    }
}

impl Ingress {
    /// Returns the routes for the listener.
    pub fn handler_routes(&self) -> IngressRoutes {
        IngressRoutes::new(self.root.clone(), self.routes.clone(), self.keep_prefix.clone())
    }
}

/// Reads the section. Returns the listen address, if the file has one.
pub(super) fn read(root: &mut Section<'_, '_>, config: &mut Config) -> Option<Located<SocketAddr>> {
    let mut section = root.section("ingress")?;
    if let Some(root) = section.find("root", text(handler_name)) {
        add_handler_ref(config, &root, root.value.clone());
        config.ingress.root = root.value;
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
    read_routes(&mut section, config);
    section.report_unknown_keys();
    address
}

fn read_routes(section: &mut Section<'_, '_>, config: &mut Config) {
    for (key, handler) in section.entries("routes", text(handler_name)) {
        match key.value.parse::<RoutePattern>() {
            Ok(pattern) if config.ingress.routes.iter().any(|(other, _)| *other == pattern) => {
                section.report_at(&key, "this route is already defined".to_owned());
            }
            Ok(pattern) => {
                add_handler_ref(config, &key, handler.clone());
                config.ingress.routes.push((pattern, handler));
            }
            Err(reason) => section.report_at(&key, reason),
        }
    }
}
