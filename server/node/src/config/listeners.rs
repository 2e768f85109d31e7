//! Values of `[ui]`, `[ingress]` and `[otlp]` that describe listeners: addresses, certificates and proxies.

use std::net::SocketAddr;
use std::path::PathBuf;

use cleave_ingress::IpNetwork;
use common::address::Address;
use common::toml_document::Section;
use common::toml_document::values::text;
use http::Uri;

use super::{CertificatePaths, Ui};

/// Reads `certificate` and `key`, which are useful only together.
pub(super) fn certificate(section: &mut Section<'_, '_>) -> Option<CertificatePaths> {
    let certificate = section.find("certificate", text(path));
    let key = section.find("key", text(path));
    match (certificate, key) {
        (Some(certificate), Some(key)) => Some(CertificatePaths {
            certificate: certificate.value,
            key: key.value,
        }),
        (Some(found), None) | (None, Some(found)) => {
            let reason = "`certificate` and `key` belong together; set both";
            section.report_at(&found, reason.to_owned());
            None
        }
        (None, None) => None,
    }
}

/// Reads `proxies`, as `["10.0.0.5", "10.1.0.0/16"]`.
pub(super) fn proxies(section: &mut Section<'_, '_>) -> Vec<IpNetwork> {
    section.names("proxies", text(str::parse))
}

/// Reads how reverse proxies reach the UI.
pub(super) fn ui_proxies(section: &mut Section<'_, '_>, ui: &mut Ui) {
    let listen = section.find("proxy_listen", text(address));
    if let Some(found) = &listen
        && collide(found.value, ui.listen)
    {
        let reason =
            "`listen` has this port; programs on this machine need no token there, so give the proxy its own";
        section.report_at(found, reason.to_owned());
    }
    ui.proxy_listen = listen.map(|found| found.value);
    ui.proxies = proxies(section);
    ui.url = section.find("url", text(url)).map(|found| found.value);
}

/// Parses an address of this machine.
pub(super) fn address(address: &str) -> Result<SocketAddr, String> {
    address
        .parse()
        .map_err(|_| "not an address with a port; write it as `127.0.0.1:8080`".to_owned())
}

/// Parses an address that only programs on this machine can reach.
pub(super) fn loopback_address(text: &str) -> Result<SocketAddr, String> {
    let address = address(text)?;
    if address.ip().is_loopback() {
        Ok(address)
    } else {
        Err("not a loopback address, and senders of spans need no token; use `127.0.0.1`".to_owned())
    }
}

/// Returns true if two listeners need the same socket. Every listener also has its port on loopback.
pub(super) fn collide(one: SocketAddr, other: SocketAddr) -> bool {
    let is_only_local = one.ip().is_loopback() && other.ip().is_loopback();
    one.port() != 0 && one.port() == other.port() && (one.ip() == other.ip() || !is_only_local)
}

/// Parses the URL of the UI behind a proxy. Tokens must not be sent without TLS.
fn url(text: &str) -> Result<String, String> {
    Address::refuse_credentials(text)?;
    let uri = text.parse::<Uri>().ok();
    let is_valid = uri.is_some_and(|uri| {
        uri.scheme_str() == Some("https") && uri.path_and_query().is_none_or(|path| path.as_str() == "/")
    });
    if is_valid {
        Ok(text.trim_end_matches('/').to_owned())
    } else {
        Err("expected `https://` and a host, without a path, e.g. \"https://cleave.example\"".to_owned())
    }
}

fn path(text: &str) -> Result<PathBuf, String> {
    match text {
        "" => Err("expected the path of a PEM file".to_owned()),
        file => Ok(file.into()),
    }
}
