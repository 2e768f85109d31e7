//! Tests of single requests, with servers on this machine.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cleave_core::shutdown::Tasks;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use protocol::builtin::settings::{HandlerSettings, RootCertificates};
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose,
};
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::host::outgoing_http::tls::{HTTP_1_1, HTTP_2};

const WATCHDOG: Duration = Duration::from_secs(60);

struct Authority {
    certificate: Certificate,
    issuer: Issuer<'static, KeyPair>,
}

fn authority(name: &str) -> Authority {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let key = KeyPair::generate().unwrap();
    Authority {
        certificate: params.self_signed(&key).unwrap(),
        issuer: Issuer::new(params, key),
    }
}

/// Returns the acceptor of a server whose certificate is valid for `name` until a year.
fn acceptor(authority: &Authority, protocol: &[u8], (name, year): (&str, i32)) -> TlsAcceptor {
    let mut params = CertificateParams::new([name.to_owned()]).unwrap();
    params.not_after = rcgen::date_time_ymd(year, 1, 1);
    let key = KeyPair::generate().unwrap();
    let certificate = params.signed_by(&key, &authority.issuer).unwrap();
    let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
    let mut config = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate.der().clone()], key)
        .unwrap();
    config.alpn_protocols = vec![protocol.to_vec()];
    TlsAcceptor::from(Arc::new(config))
}

async fn describe(request: http::Request<Incoming>) -> Result<http::Response<Full<Bytes>>, hyper::Error> {
    let (version, path) = (request.version(), request.uri().path().to_owned());
    let body = request.into_body().collect().await?.to_bytes();
    let description = format!("{version:?} {path} {}", body.len());
    Ok(http::Response::new(Full::from(description)))
}

/// Starts a server that describes its requests.
async fn serve(acceptor: TlsAcceptor, protocol: &'static [u8], tasks: &Tasks) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tasks.spawn("test-server", async move {
        while let Ok((stream, _)) = listener.accept().await {
            let Ok(stream) = acceptor.accept(stream).await else {
                continue;
            };
            let (stream, service) = (TokioIo::new(stream), service_fn(describe));
            let _ = if protocol == HTTP_2 {
                let server = http2::Builder::new(TokioExecutor::new());
                server.serve_connection(stream, service).await
            } else {
                http1::Builder::new().serve_connection(stream, service).await
            };
        }
    });
    address
}

/// Sends 3 MB to a server, as a handler that trusts one authority. Returns the response.
async fn post(address: SocketAddr, trusted: &Authority) -> Result<String, RequestError> {
    let roots = RootCertificates {
        system: false,
        others: vec![Bytes::copy_from_slice(trusted.certificate.der())],
    };
    let settings = Settings::from(HandlerSettings {
        roots,
        ..HandlerSettings::default()
    });
    let prepared = HostRequest {
        grant: HostGrant::parse(&address.to_string()).unwrap(),
        host: address.ip().to_string(),
        port: address.port(),
        settings: Some(Arc::new(settings)),
        limits: RequestLimits {
            permit: Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap(),
            deadline: (Instant::now() + 2 * WATCHDOG).into(),
            connect: Duration::MAX,
            first_byte: Duration::MAX,
            between_bytes: None,
        },
    };
    let body = Full::from(vec![7; 3_000_000]).map_err(|never| match never {});
    let request = http::Request::post(format!("https://{address}/orders"));
    let request = request.header("host", address.to_string());
    let (response, rest) = Box::pin(prepared.send(request.body(body.boxed_unsync()).unwrap())).await?;
    let exchange = async { tokio::join!(response.into_body().collect(), Box::into_pin(rest)) };
    let (body, ended) = tokio::time::timeout(WATCHDOG, exchange)
        .await
        .expect("the connection closes after the response");
    ended.unwrap();
    Ok(String::from_utf8(body.unwrap().to_bytes().into()).unwrap())
}

#[tokio::test]
async fn https_uses_the_protocol_of_the_server() {
    let tasks = Tasks::new();
    let trusted = authority("trusted");
    for (protocol, expected) in [
        (HTTP_1_1, "HTTP/1.1 /orders 3000000"),
        (HTTP_2, "HTTP/2.0 /orders 3000000"),
    ] {
        let server = acceptor(&trusted, protocol, ("127.0.0.1", 4_000));
        let address = serve(server, protocol, &tasks).await;
        assert_eq!(post(address, &trusted).await.unwrap(), expected);
    }
    tasks.cancel();
}

#[tokio::test]
async fn invalid_certificates_are_refused_with_a_reason() {
    let tasks = Tasks::new();
    let (trusted, other) = (authority("trusted"), authority("other"));
    for (issuer, names, reason) in [
        (&trusted, ("example.org", 4_000), "not valid for name"),
        (&trusted, ("127.0.0.1", 2_000), "expired"),
        (&other, ("127.0.0.1", 4_000), "`roots` under [tls]"),
    ] {
        let address = serve(acceptor(issuer, HTTP_1_1, names), HTTP_1_1, &tasks).await;
        let refused = post(address, &trusted).await.unwrap_err();
        assert!(matches!(refused.error, Error::TlsCertificateError), "{refused:?}");
        assert!(refused.to_string().contains(reason), "{refused}");
    }
    tasks.cancel();
}
