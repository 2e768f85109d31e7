//! Binds the sockets of home's listeners, and names the addresses by which clients reach them.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{Context as _, anyhow, bail};
use cleave_config::{CertificatePaths, Config};
use cleave_ingress::https::{self, CertificateFiles, CertificateSource, TlsListener};
use cleave_ingress::{IpNetwork, Listener};
use tokio::net::TcpListener;

/// Number of ports tried after a default port that is in use. After that, the system chooses a port.
const PORT_ATTEMPTS: u16 = 20;

/// Addresses of home's listeners.
#[derive(Debug)]
pub(super) struct Addresses {
    /// The UI and the API, for programs on this machine.
    pub(super) ui: SocketAddr,
    /// The ingress, for programs on this machine.
    pub(super) ingress: SocketAddr,
    /// True if users on other machines can reach the UI.
    pub(super) is_ui_public: bool,
    /// URL of the UI for other machines, if it is known.
    pub(super) public_ui: Option<String>,
    /// URL of the ingress for other machines, if they can reach it.
    pub(super) public_ingress: Option<String>,
}

impl Addresses {
    pub(super) fn new(ui: &Sockets, ingress: &Sockets, config: &Config) -> Self {
        let ingress_scheme = match &config.ingress.certificate {
            Some(_) => "https",
            None => "http",
        };
        Self {
            ui: ui.local,
            ingress: ingress.local,
            is_ui_public: ui.is_public() || config.ui.proxy_listen.is_some(),
            public_ui: config.ui.url.clone().or_else(|| ui.public_url("https")),
            public_ingress: ingress.public_url(ingress_scheme),
        }
    }
}

/// The sockets of one listener.
#[derive(Debug)]
pub(super) struct Sockets {
    all: Vec<TcpListener>,
    /// Address for programs on this machine.
    pub(super) local: SocketAddr,
    /// The port that was asked for. It differs from that of `local` if it was 0 or in use.
    pub(super) wanted_port: u16,
    /// Address for other machines. `None` if they cannot reach the listener.
    public: Option<SocketAddr>,
}

impl Sockets {
    /// Binds an address of this machine. Programs on this machine can always use the same port on loopback. `flag` is the
    /// option or key that sets the address, for error messages.
    pub(super) async fn bind(address: SocketAddr, flag: &str) -> anyhow::Result<Self> {
        let wanted_port = address.port();
        let socket = bind(address, flag).await?;
        if address.ip().is_loopback() {
            return Ok(Self::on_loopback(socket, wanted_port)?);
        }
        let address = socket.local_addr()?;
        let local = SocketAddr::from((Ipv4Addr::LOCALHOST, address.port()));
        let mut all = vec![socket];
        // The unspecified address includes loopback.
        if !address.ip().is_unspecified() {
            all.push(bind(local, flag).await?);
        }
        Ok(Self {
            all,
            local,
            wanted_port,
            public: Some(address),
        })
    }

    /// Returns the only socket of a listener on loopback.
    pub(super) fn on_loopback(socket: TcpListener, wanted_port: u16) -> io::Result<Self> {
        Ok(Self {
            local: socket.local_addr()?,
            wanted_port,
            all: vec![socket],
            public: None,
        })
    }

    /// Returns true if other machines can reach the listener.
    pub(super) fn is_public(&self) -> bool {
        self.public.is_some()
    }

    /// Returns the URL for other machines, if they can reach the listener.
    pub(super) fn public_url(&self, scheme: &str) -> Option<String> {
        let address = self.public?;
        if !address.ip().is_unspecified() {
            return Some(format!("{scheme}://{address}"));
        }
        // Any address of this machine is possible. Its name is more useful than `0.0.0.0`.
        Some(format!("{scheme}://{}:{}", hostname(), address.port()))
    }

    /// Adds the settings of the connections. Fails if there is no usable certificate.
    pub(super) fn into_listener(
        self,
        certificate: Option<CertificateSource>,
        proxies: &[IpNetwork],
    ) -> Result<Listener, https::Error> {
        let address = self.public.unwrap_or(self.local).ip();
        let tls = certificate.map(|source| TlsListener::new(source, address));
        Ok(Listener {
            sockets: self.all,
            tls: tls.transpose()?,
            proxies: proxies.into(),
            proxy_socket: None,
        })
    }
}

/// Opens the files of a certificate, if there are any.
pub(super) fn open_certificate(
    paths: Option<&CertificatePaths>,
) -> Result<Option<CertificateSource>, https::Error> {
    let files = paths.map(|paths| CertificateFiles::open(&paths.certificate, &paths.key));
    Ok(files.transpose()?.map(CertificateSource::Files))
}

/// Returns the name of this machine.
pub(super) fn hostname() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Binds the address for the reverse proxies of the UI.
pub(super) async fn bind_for_proxies(address: Option<SocketAddr>) -> anyhow::Result<Option<TcpListener>> {
    match address {
        Some(address) => bind(address, "`proxy_listen` of [ui]").await.map(Some),
        None => Ok(None),
    }
}

/// Binds an address that only programs on this machine can reach.
pub(super) async fn bind_on_loopback(address: SocketAddr, flag: &str) -> anyhow::Result<TcpListener> {
    if !address.ip().is_loopback() {
        bail!("{flag} {address} is not a loopback address, and this port has no TLS; use 127.0.0.1");
    }
    bind(address, flag).await
}

async fn bind(address: SocketAddr, flag: &str) -> anyhow::Result<TcpListener> {
    TcpListener::bind(address)
        .await
        .map_err(|error| match error.kind() {
            io::ErrorKind::AddrInUse => anyhow!(
                "{address} is in use by another program; stop that program, or choose another address with {flag}"
            ),
            io::ErrorKind::PermissionDenied => anyhow!(
                "{address} is not allowed for this user ({error}); choose a port from 1024 upwards with {flag}"
            ),
            _ => anyhow!("cannot listen on {address}: {error}; choose another address with {flag}"),
        })
}

/// Listens on the requested address, or else on the default one. If a default port on loopback is in use, the next free
/// port is used.
pub(super) async fn listen_near(
    requested: Option<SocketAddr>,
    default: SocketAddr,
    flag: &str,
) -> anyhow::Result<(Sockets, Option<(u16, u16)>)> {
    // Other machines expect the port that is configured.
    let fixed = requested.or_else(|| (!default.ip().is_loopback()).then_some(default));
    if let Some(address) = fixed {
        return Ok((Sockets::bind(address, flag).await?, None));
    }
    let default_port = default.port();
    let any = std::iter::once(0);
    for port in (default_port..=default_port.saturating_add(PORT_ATTEMPTS)).chain(any) {
        match TcpListener::bind((default.ip(), port)).await {
            Ok(listener) => {
                let port = listener.local_addr()?.port();
                let replaced = (port != default_port).then_some((default_port, port));
                return Ok((Sockets::on_loopback(listener, default_port)?, replaced));
            }
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
            Err(error) => {
                return Err(error).with_context(|| format!("cannot listen on {}:{port}", default.ip()));
            }
        }
    }
    Err(anyhow!(
        "no port is free on {}; choose one with {flag}",
        default.ip()
    ))
}
