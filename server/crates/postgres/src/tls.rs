//! `Tls`: encrypts a connection and checks the server, as `sslmode` and `sslrootcert` demand.
//!
//! The driver trusts the authorities of the system in addition to those of `sslrootcert`, and accepts no stream of its
//! caller. So with such a file, this module makes the handshake, and the driver uses it through a socket of this process.

use std::io;
use std::path::Path;
use std::sync::{Arc, Once};

use cleave_common::loopback;
use cleave_common::pem::read_pem;
use cleave_protocol::{InvalidInput, invalid};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use sqlx::postgres::{PgConnectOptions, PgConnection, PgSslMode};
use sqlx::{Connection, Error};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UnixListener, UnixStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::address::Parameters;
use crate::error::{describe, has_code, is_tls_error};

/// Message of the Postgres protocol that asks for TLS: its length and its code.
const SSL_REQUEST: [u32; 2] = [8, 80_877_103];

/// What a URL demands. Files are read for each connection, so that they can be renewed.
pub(crate) struct Tls {
    /// `None` if the URL and the environment name none.
    mode: Option<PgSslMode>,
    /// File with the only trusted authorities.
    authorities: Option<String>,
    /// Files with the certificate and the key of the client.
    identity: Option<(String, String)>,
    fallback_warning: Once,
}

impl Tls {
    pub fn new(parameters: &Parameters) -> Result<Self, InvalidInput> {
        let get = |name: &str| parameters.get(name).map(String::as_str);
        let (mode, authorities) = match (get("sslmode"), get("sslrootcert")) {
            (None | Some("verify-full"), Some("system")) => (Some("verify-full"), None),
            (_, Some("system")) => {
                return Err(invalid!("`sslrootcert=system` needs the `sslmode` `verify-full`"));
            }
            (Some("verify-ca"), None) => {
                return Err(invalid!("`sslmode=verify-ca` needs a file as `sslrootcert`"));
            }
            given => given,
        };
        if mode == Some("verify-full") && get("hostaddr").is_some() && get("host").is_some() {
            return Err(invalid!(
                "`hostaddr` cannot be combined with a host and `verify-full`; name only the host"
            ));
        }
        let identity = match (get("sslcert"), get("sslkey")) {
            (Some(certificate), Some(key)) => Some((certificate.to_owned(), key.to_owned())),
            (None, None) => None,
            _ => return Err(invalid!("`sslcert` and `sslkey` need each other")),
        };
        Ok(Self {
            mode: mode
                .map(str::parse)
                .transpose()
                .map_err(|_| "this value of `sslmode` is not supported")?,
            authorities: authorities.map(str::to_owned),
            identity,
            fallback_warning: Once::new(),
        })
    }

    /// Plain text leaves this machine only if the user has asked for that.
    fn mode(&self, host: &PgConnectOptions) -> PgSslMode {
        let is_local = loopback::is_host(host.get_host());
        self.mode
            .unwrap_or(if is_local { PgSslMode::Prefer } else { PgSslMode::Require })
    }

    /// Connects. With `allow` and `prefer`, tries the other kind of connection if the first is refused.
    pub async fn connect(&self, host: &PgConnectOptions) -> sqlx::Result<PgConnection> {
        let plain = host.clone().ssl_mode(PgSslMode::Disable);
        let plain = || PgConnection::connect_with(&plain);
        let is_socket = host.get_socket().is_some() || host.get_host().starts_with('/');
        // The code of a refusal by pg_hba.conf.
        let is_refusal = |error: &Error| has_code(error, &["28000"]);
        match self.mode(host) {
            _ if is_socket => plain().await,
            PgSslMode::Disable => plain().await,
            PgSslMode::Allow => match plain().await {
                Err(error) if is_refusal(&error) => self.encrypted(host).await,
                connected => connected,
            },
            PgSslMode::Prefer => match self.encrypted(host).await {
                Err(error) if is_refusal(&error) || is_tls_error(&error) => {
                    let connected = plain().await;
                    if connected.as_ref().is_err_and(is_refusal) {
                        return Err(error);
                    }
                    let reason = describe(&error);
                    let warn = || tracing::warn!(%reason, "connecting to Postgres without encryption");
                    self.fallback_warning.call_once(warn);
                    connected
                }
                connected => connected,
            },
            _ => self.encrypted(host).await,
        }
    }

    async fn encrypted(&self, host: &PgConnectOptions) -> sqlx::Result<PgConnection> {
        let identity = match &self.identity {
            Some((certificate, key)) => Some((read("sslcert", certificate)?, read("sslkey", key)?)),
            None => None,
        };
        if let Some(file) = &self.authorities {
            let config = self
                .config(&read("sslrootcert", file)?, identity)
                .map_err(|error| {
                    let reason = format!(
                        "`sslrootcert`, `sslcert` and `sslkey` must be PEM without a password: {error}"
                    );
                    Error::Configuration(reason.into())
                })?;
            return connect_through(handshake(host, config).await?, host).await;
        }
        let mut options = host.clone().ssl_mode(match self.mode(host) {
            PgSslMode::Allow => PgSslMode::Prefer,
            mode => mode,
        });
        // Replaces what the driver has read from `PGSSLROOTCERT`, which can be `system`.
        options = options.ssl_root_cert_from_pem(Vec::new());
        if let Some((certificate, key)) = identity {
            options = options
                .ssl_client_cert_from_pem(certificate)
                .ssl_client_key_from_pem(key);
        }
        PgConnection::connect_with(&options).await
    }

    fn config(
        &self,
        authorities: &[u8],
        identity: Option<(Vec<u8>, Vec<u8>)>,
    ) -> Result<ClientConfig, sqlx::error::BoxDynError> {
        let certificates = |pem: &[u8]| CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>();
        let provider = cleave_common::connector::crypto_provider();
        let mut verifier = Verifier {
            certificates: certificates(authorities)?,
            roots: RootCertStore::empty(),
            checks_name: matches!(self.mode, Some(PgSslMode::VerifyFull)),
            algorithms: provider.signature_verification_algorithms,
        };
        verifier
            .roots
            .add_parsable_certificates(verifier.certificates.clone());
        if verifier.roots.is_empty() {
            return Err("`sslrootcert` has no certificate".into());
        }
        let config = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        Ok(match identity {
            Some((certificate, key)) => config
                .with_client_auth_cert(certificates(&certificate)?, PrivateKeyDer::from_pem_slice(&key)?)?,
            None => config.with_no_client_auth(),
        })
    }
}

/// Reads the file of a parameter. The driver also accepts the content instead of the name.
fn read(parameter: &str, file: &str) -> sqlx::Result<Vec<u8>> {
    if file.trim_start().starts_with("-----BEGIN") {
        return Ok(file.into());
    }
    read_pem(parameter, Path::new(file)).map_err(|reason| Error::Configuration(reason.into()))
}

async fn handshake(host: &PgConnectOptions, config: ClientConfig) -> sqlx::Result<TlsStream<TcpStream>> {
    let name = ServerName::try_from(host.get_host().to_owned()).map_err(|error| Error::Tls(error.into()))?;
    let mut stream = TcpStream::connect((host.get_host(), host.get_port())).await?;
    stream.set_nodelay(true)?;
    stream
        .write_all(SSL_REQUEST.map(u32::to_be_bytes).as_flattened())
        .await?;
    if stream.read_u8().await? != b'S' {
        return Err(Error::Tls("server does not support TLS".into()));
    }
    Ok(TlsConnector::from(Arc::new(config)).connect(name, stream).await?)
}

/// Lets the driver log in through an encrypted stream.
async fn connect_through(
    server: TlsStream<TcpStream>,
    host: &PgConnectOptions,
) -> sqlx::Result<PgConnection> {
    let folder = cleave_os::system().socket_folder()?;
    let listener = UnixListener::bind(folder.path().join(format!(".s.PGSQL.{}", host.get_port())))?;
    let options = host.clone().socket(folder.path()).ssl_mode(PgSslMode::Disable);
    let accepting = async {
        loop {
            let (driver, _) = listener.accept().await?;
            // Another process must not get a stream that has the certificate of this client.
            if driver.peer_cred()?.pid() == Some(std::process::id().cast_signed()) {
                #[expect(clippy::disallowed_methods, reason = "the task ends with the connection")]
                tokio::spawn(carry(driver, server));
                return Ok(());
            }
        }
    };
    let (connection, ()) = tokio::try_join!(PgConnection::connect_with(&options), accepting)?;
    Ok(connection)
}

/// Copies in both directions until one side ends. A silent server must not keep the task alive.
async fn carry(mut driver: UnixStream, server: TlsStream<TcpStream>) {
    let (mut from_driver, mut to_driver) = driver.split();
    let (mut from_server, mut to_server) = tokio::io::split(server);
    let copied: io::Result<u64> = tokio::select! {
        copied = tokio::io::copy(&mut from_driver, &mut to_server) => copied,
        copied = tokio::io::copy(&mut from_server, &mut to_driver) => copied,
    };
    // The driver sees only the end of the stream, not the alert with which the server rejects a certificate.
    if let Err(error) = copied.map_err(Error::Io)
        && is_tls_error(&error)
    {
        tracing::warn!(%error, "Postgres has ended an encrypted connection");
    }
}

/// Trusts only the certificates of one file.
#[derive(Debug)]
struct Verifier {
    certificates: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
    checks_name: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        match verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &self.roots,
            intermediates,
            now,
            self.algorithms.all,
        ) {
            // A self-signed certificate is marked as an authority, which rustls rejects after it has checked the dates.
            Err(rustls::Error::InvalidCertificate(CertificateError::Other(_)))
                if self.certificates.contains(certificate) => {}
            verified => verified?,
        }
        if self.checks_name {
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
