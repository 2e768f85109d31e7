//! Metadata and client certificates of calls to a service.

use cleave_common::connector::pem;
use rustls::server::WebPkiClientVerifier;
use rustls::sign::SingleCertAndKey;
use rustls::{RootCertStore, ServerConfig};

use super::*;

const TOKEN: &str = "Bearer hunter22";

/// Makes the server require TLS with its own certificate on both sides. Returns the keys that a client needs.
fn require_certificate(server: &mut Server) -> String {
    let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a certificate");
    let chain = identity.cert.pem();
    let key = identity.signing_key.serialize_pem();
    let [chain_file, key_file] = [("own.pem", &chain), ("own.key", &key)].map(|(name, text)| {
        let path = server.folder.path().join(name);
        std::fs::write(&path, text).expect("the folder is writable");
        path
    });
    let mut roots = RootCertStore::empty();
    roots.add(identity.cert.der().clone()).expect("it is valid");
    let provider = Arc::new(cleave_common::connector::crypto_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(&provider));
    let own = pem::parse(chain.as_bytes(), key.as_bytes()).expect("they belong together");
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("ring supports them")
        .with_client_cert_verifier(verifier.build().expect("there is a root"))
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(own)));
    server.tls = Some(Arc::new(config).into());
    format!("certificate = {chain_file:?}\nkey = {key_file:?}\n[tls]\nroots = [{chain_file:?}]\n")
}

#[test]
fn calls_carry_secrets_parameters_and_a_certificate_from_every_node() {
    let mut server = Server::new();
    let tls = require_certificate(&mut server);
    server.listen();
    let token = server.folder.path().join("token");
    std::fs::write(&token, format!("{TOKEN}\r\n")).unwrap();
    let metadata = format!(
        "metadata = {{ authorization = 'file:{}', x-to = 'parameter:to', id-bin = 'é' }}\n",
        token.display()
    );
    let rules = server.rates().replace("http:", "https:") + &metadata + &tls;
    let home = Home::shop().more_rules(&rules).start();
    let mut visitor = home.visitor();
    visitor.post("/currency", &[("currency", "XTS"), ("back", "/")]);
    for placement in [
        json!({ "mode": "together" }),
        json!({ "mode": "groups", "groups": [["frontend"]] }),
    ] {
        home.place(&placement);
        let before = server.requests().len();
        visitor.get("/");
        let requests = server.requests().split_off(before);
        let (headers, request) = requests
            .iter()
            .find(|(_, request)| request["from"].is_object())
            .unwrap();
        assert_eq!(
            ["authorization", "x-to", "id-bin"].map(|name| &headers[name]),
            [TOKEN, "XTS", "w6k"]
        );
        assert_eq!(request["to"], Value::Null);
    }
    let problem = convert(&home, "a\nb").problem(400);
    assert!(problem.detail.contains("`x-to` must be one line"), "{problem:?}");
}

#[test]
fn check_refuses_credentials_that_cannot_work() {
    let server = Server::new();
    let config = server.folder.path().join("cleave.toml");
    for (keys, reason) in [
        (
            format!("metadata = {{ authorization = '{TOKEN}' }}"),
            "does not belong in this file",
        ),
        (
            "metadata = { grpc-timeout = '1S' }".to_owned(),
            "not a name of metadata",
        ),
        ("certificate = 'a'\nkey = 'b'".to_owned(), "needs TLS"),
    ] {
        std::fs::write(&config, server.section("rates", CURRENCY, &keys)).unwrap();
        let arguments = ["check", "--config", config.to_str().unwrap(), "absent.wasm"];
        let error = cleave(&arguments).failed(1).stderr;
        assert!(error.contains(reason) && !error.contains("hunter22"), "{error}");
    }
}
