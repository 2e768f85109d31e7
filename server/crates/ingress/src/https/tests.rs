//! Tests of the command line's connections to home.

use cleave_client::{Client, Credentials};
use cleave_common::clock::Clock;
use cleave_common::shutdown::Tasks;
use cleave_protocol::api::endpoints;
use cleave_transport::CertificateAuthority;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;

use super::*;

const HOME: &[&str] = &[HOME_NAME];
const OTHER: &[&str] = &["localhost"];

/// Connects to a server that has a certificate of the CA with these names.
async fn connect(
    authority: &Arc<CertificateAuthority>,
    names: &'static [&'static str],
    trusted: Option<[u8; 32]>,
) -> Result<(), String> {
    let issuer = Arc::clone(authority);
    let issued = IssuedCertificates::new(Clock::system(), move |address| {
        let (chain, key) = issuer.issue_for_server(names, address).unwrap();
        Ok(IssuedPem { chain, key })
    });
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    let listener = TlsListener::new(CertificateSource::Issued(issued), address.ip()).unwrap();
    let tasks = Tasks::new();
    tasks.spawn("server", async move {
        let (stream, _) = socket.accept().await.unwrap();
        let mut stream = BufReader::new(listener.accept(stream, address.ip()).await?);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") && stream.read_line(&mut head).await? > 0 {}
        stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await?;
        stream.shutdown().await
    });
    let credentials = trusted.map(|authority| Credentials {
        token: "token".to_owned(),
        authority: Some(authority),
    });
    let client = Client::new(&format!("https://{address}"), Ok(credentials));
    let response = client.download(&endpoints::STATUS).await;
    response.map(|_| ()).map_err(|error| error.to_string())
}

#[tokio::test]
async fn token_identifies_home_without_a_certificate_file() {
    let folder = tempfile::tempdir().unwrap();
    let open = |name: &str| {
        let authority = CertificateAuthority::open(&folder.path().join(name), &Clock::system());
        Arc::new(authority.unwrap())
    };
    let own = open("own");
    let other = open("other");
    let trusted = Some(own.fingerprint());
    assert_eq!(connect(&own, HOME, trusted).await, Ok(()));
    for (authority, names, trusted) in [
        (&own, HOME, None),
        (&other, HOME, trusted),
        // No other server with a certificate of the same CA can pretend to be home.
        (&own, OTHER, trusted),
    ] {
        let error = connect(authority, names, trusted).await.unwrap_err();
        assert!(error.contains(": its certificate is not trusted"), "{error}");
    }
}
