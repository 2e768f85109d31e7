//! Tests of the ingress with TLS, over real connections.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use cleave_common::polling::eventually;
use cleave_ingress::https::{CertificateFiles, CertificateSource, TlsListener};
use cleave_ingress::serve_ingress;
use http::{Request, Version};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::test_harness::{Harness, request};
use super::*;

/// Writes a new certificate for `localhost` with its key, and returns the certificate.
fn write_pair(certificate: &Path, key: &Path) -> Vec<u8> {
    let pair = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    fs::write(certificate, pair.cert.pem()).unwrap();
    fs::write(key, pair.signing_key.serialize_pem()).unwrap();
    pair.cert.der().to_vec()
}

/// An ingress with a certificate in files.
struct TlsIngress {
    harness: Harness,
    address: SocketAddr,
    files: [PathBuf; 2],
    first: Vec<u8>,
    _folder: tempfile::TempDir,
}

impl TlsIngress {
    async fn open() -> Self {
        let harness = Harness::open().await;
        let folder = tempfile::tempdir().unwrap();
        let files = ["tls.crt", "tls.key"].map(|name| folder.path().join(name));
        let first = write_pair(&files[0], &files[1]);
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        let source = CertificateSource::Files(CertificateFiles::open(&files[0], &files[1]).unwrap());
        let listener = Listener {
            tls: Some(TlsListener::new(source, address.ip()).unwrap()),
            ..Listener::from(socket)
        };
        let serving = serve_ingress(listener, Arc::clone(&harness.of_ingress), harness.tasks.clone());
        harness.tasks.spawn("ingress", serving);
        Self {
            harness,
            address,
            files,
            first,
            _folder: folder,
        }
    }

    /// Sends a request over a new connection with HTTP/2. Returns the body and the certificate of the server, which must
    /// be in `trusted`.
    async fn get(&self, path: &str, trusted: &[Vec<u8>]) -> (String, Vec<u8>) {
        let mut roots = RootCertStore::empty();
        for certificate in trusted {
            roots.add(CertificateDer::from(certificate.clone())).unwrap();
        }
        let provider = Arc::new(cleave_common::connector::crypto_provider());
        let mut config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        config.alpn_protocols = vec![b"h2".to_vec()];
        let stream = TcpStream::connect(self.address).await.unwrap();
        let name = ServerName::try_from("localhost").unwrap();
        let connector = TlsConnector::from(Arc::new(config));
        let stream = connector.connect(name, stream).await.unwrap();
        let certificate = stream.get_ref().1.peer_certificates().unwrap()[0].to_vec();
        let (mut sender, connection) =
            http2::handshake::<_, _, Full<Bytes>>(TokioExecutor::new(), TokioIo::new(stream))
                .await
                .unwrap();
        self.harness
            .tasks
            .spawn("client", async move { connection.await.is_ok() });
        let url = format!("https://localhost:{}{path}", self.address.port());
        let request = Request::get(url).body(Full::<Bytes>::default()).unwrap();
        let response = sender.send_request(request).await.unwrap();
        assert_eq!(
            (response.status().as_u16(), response.version()),
            (200, Version::HTTP_2)
        );
        let body = response.into_body().collect().await.unwrap().to_bytes();
        (String::from_utf8(body.to_vec()).unwrap(), certificate)
    }
}

#[tokio::test]
async fn handlers_see_scheme_and_host_of_the_client() {
    let ingress = TlsIngress::open().await;
    let (url, _) = ingress.get("/url", std::slice::from_ref(&ingress.first)).await;
    assert_eq!(url, format!("https://localhost:{}", ingress.address.port()));
    // Programs on this machine need no TLS.
    let plain = format!("http://{}", ingress.address);
    let response = ingress
        .harness
        .send(request("GET", &format!("{plain}/url"), &[], ""))
        .await;
    assert_eq!(response.text(), plain);
}

#[tokio::test]
async fn replaced_certificate_applies_without_a_failed_request() {
    let ingress = TlsIngress::open().await;
    let second = write_pair(&ingress.files[0], &ingress.files[1]);
    let trusted = [ingress.first.clone(), second.clone()];
    eventually(async || Box::pin(ingress.get("/", &trusted)).await.1 == second).await;
}
