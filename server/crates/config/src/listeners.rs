//! Values of `[ui]`, `[ingress]` and `[otlp]` that describe listeners: addresses, certificates and proxies.

use std::net::SocketAddr;
use std::path::PathBuf;

use cleave_common::address::Address;
use cleave_common::toml_document::values::text;
use cleave_common::toml_document::{Located, Section};
use cleave_protocol::{InvalidInput, invalid};
use http::Uri;

use super::{CertificatePaths, Ui};

/// Reads `certificate` and `key`, which are useful only together.
pub(super) fn certificate(section: &mut Section<'_, '_>) -> Option<CertificatePaths> {
    let certificate = section.get("certificate", text(path));
    section.mark_secret("key");
    let key = section.get("key", text(path));
    if certificate.is_none() || key.is_none() {
        let reason = "`certificate` and `key` belong together; set both";
        section.refuse("certificate", reason);
        section.refuse("key", reason);
    }
    Some(CertificatePaths {
        certificate: certificate?,
        key: key?,
    })
}

/// Reads `[ui]`. Returns the listen address, if the file has one.
pub(super) fn read_ui(section: &mut Section<'_, '_>, ui: &mut Ui) -> Option<Located<SocketAddr>> {
    let listen = section
        .find("listen", text(address))
        .inspect(|found| ui.listen = found.value);
    ui.certificate = certificate(section);
    ui.proxy_listen = section.get("proxy_listen", text(address));
    if ui.proxy_listen.is_some_and(|proxy| collide(proxy, ui.listen)) {
        let reason = "`listen` has this port; give the proxy its own";
        section.refuse("proxy_listen", reason);
    }
    ui.proxies = section.names("proxies", text(str::parse));
    ui.url = section.get("url", text(url));
    listen
}

/// Parses an address of this machine.
pub(super) fn address(address: &str) -> Result<SocketAddr, InvalidInput> {
    address
        .parse()
        .map_err(|_| invalid!("not an address with a port; write it as `127.0.0.1:8080`"))
}

/// Parses an address that only programs on this machine can reach.
pub(super) fn loopback_address(text: &str) -> Result<SocketAddr, InvalidInput> {
    let address = address(text)?;
    if address.ip().is_loopback() {
        Ok(address)
    } else {
        Err(invalid!(
            "not a loopback address, and this port has no TLS; use `127.0.0.1`"
        ))
    }
}

/// Returns true if two listeners need the same socket. Every listener also has its port on loopback.
pub(super) fn collide(one: SocketAddr, other: SocketAddr) -> bool {
    let is_only_local = one.ip().is_loopback() && other.ip().is_loopback();
    one.port() != 0 && one.port() == other.port() && (one.ip() == other.ip() || !is_only_local)
}

/// Parses the URL of the UI behind a proxy. Tokens must not be sent without TLS.
fn url(text: &str) -> Result<String, InvalidInput> {
    Address::refuse_credentials(text)?;
    let uri = text.parse::<Uri>().ok();
    let is_valid = uri.is_some_and(|uri| {
        uri.scheme_str() == Some("https") && uri.path_and_query().is_none_or(|path| path.as_str() == "/")
    });
    if is_valid {
        Ok(text.trim_end_matches('/').to_owned())
    } else {
        Err(invalid!(
            "expected `https://` and a host, without a path, e.g. \"https://cleave.example\""
        ))
    }
}

fn path(text: &str) -> Result<PathBuf, InvalidInput> {
    match text {
        "" => Err(invalid!("expected the path of a PEM file")),
        file => Ok(file.into()),
    }
}
