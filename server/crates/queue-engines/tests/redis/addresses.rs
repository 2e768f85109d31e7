//! What a URL selects: installations on one server, TLS, and servers that cannot be used.

use std::process::Command;

use cleave_common::test_port::reserve_address;

use super::*;

#[tokio::test]
#[ignore = "needs redis"]
async fn names_and_databases_keep_installations_apart() {
    let server = servers::redis(&[]);
    run(&server, &documented_rights("cleave").replace("cleave", "shop")).await;
    let (url, shop) = (server.url(), server.url().replace("//", "//shop:PASSWORD@"));
    assert_refused(&shop, "`cleave:format`").await;
    assert_refused(&format!("{url}/99"), "number of the database").await;
    let urls = [
        format!("{shop}?name=shop"),
        format!("{shop}/1?name=shop"),
        format!("{url}/1"),
        url,
    ];
    for url in urls {
        let engine = open(&url, Durability::Disk).await.unwrap();
        engine.enqueue(message(url.clone())).await.unwrap();
        assert_eq!(engine.count(&Selection::all(queue())).await.unwrap(), 1, "{url}");
    }
    assert_eq!(run(&server, "XLEN cleave:queue:mail:messages").await, "1");
    run(&server, "ACL SETUSER shop resetchannels").await;
    assert_refused(&format!("{shop}?name=shop"), "`shop:events:0`").await;
}

#[tokio::test]
#[ignore = "needs redis"]
async fn cluster_is_refused() {
    let bus = reserve_address().port().to_string();
    let server = servers::redis(&[("cluster-enabled", "yes"), ("cluster-port", &bus)]);
    assert_refused(&server.url(), "cluster-enabled no").await;
}

#[tokio::test]
#[ignore = "needs redis, openssl"]
async fn tls_uses_the_authority_and_the_certificate_of_the_url() {
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    let signed =
        "-CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1";
    for (name, options) in [("ca", ""), ("own", signed)] {
        let arguments = format!(
            "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name} -keyout {name}.key \
             -out {name}.pem {options}"
        );
        let mut openssl = Command::new("openssl");
        let output = openssl
            .args(arguments.split_whitespace())
            .current_dir(&folder)
            .output();
        assert!(output.as_ref().unwrap().status.success(), "{output:?}");
    }
    let port = reserve_address().port().to_string();
    let ca = file("ca.pem");
    let certificate = file("own.pem");
    let key = file("own.key");
    let _server = servers::redis(&[
        ("tls-port", &port),
        ("tls-ca-cert-file", &ca),
        ("tls-cert-file", &certificate),
        ("tls-key-file", &key),
    ]);
    let windows = format!("\u{feff}{}", std::fs::read_to_string(&ca).unwrap());
    let utf_16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    std::fs::write(&ca, utf_16).unwrap();
    let url = format!("rediss://127.0.0.1:{port}");
    assert_refused(&url, "`ca=FILE`").await;
    assert_refused(&format!("{url}?ca={ca}.missing"), "file of `ca`").await;
    assert_refused(&format!("{url}?ca={ca}"), "`certificate=FILE&key=FILE`").await;
    let url = format!("{url}?ca={ca}&certificate={certificate}&key={key}");
    assert_refused(&url.replace("127.0.0.1", "localhost"), "alternative name").await;
    let engine = open(&url, Durability::Disk).await.unwrap();
    engine.enqueue(message("encrypted")).await.unwrap();
    assert_eq!(process(&*engine).await, "encrypted");
}
