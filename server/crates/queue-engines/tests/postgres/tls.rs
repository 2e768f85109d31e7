//! The settings of TLS in a URL, with certificates as the manual of Postgres creates them.

use std::path::Path;
use std::process::Command;

use super::*;

const NEW_KEY: &str = "-nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256";
const NAME: &str = "-addext subjectAltName=DNS:localhost";

fn openssl(folder: &Path, arguments: &str) {
    let output = Command::new("openssl")
        .args(arguments.split(' '))
        .current_dir(folder)
        .output();
    let output = output.expect("`openssl` can be started");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}

/// Creates two self-signed certificates, and three that `root` has signed. `old` has version 1 before OpenSSL 3.2.
fn create_certificates(folder: &Path) {
    for name in ["root", "other"] {
        openssl(
            folder,
            &format!("req -x509 {NEW_KEY} {NAME} -subj /CN={name} -keyout {name}.key -out {name}.crt"),
        );
    }
    for (name, extensions) in [("signed", "copy"), ("postgres", "copy"), ("old", "none")] {
        openssl(
            folder,
            &format!("req {NEW_KEY} {NAME} -subj /CN={name} -keyout {name}.key -out request"),
        );
        let signing = "x509 -req -in request -CA root.crt -CAkey root.key";
        openssl(
            folder,
            &format!("{signing} -copy_extensions {extensions} -out {name}.crt"),
        );
    }
}

/// Restarts the server with a certificate, and with a line of `pg_hba.conf`.
fn restart_with(server: &mut Server, folder: &Path, name: &str, rule: &str) {
    let read = |file: &str| std::fs::read(folder.join(file)).expect("the file was created");
    server.write_private("data/server.crt", read(&format!("{name}.crt")));
    server.write_private("data/server.key", read(&format!("{name}.key")));
    server.write_private("data/root.crt", read("root.crt"));
    server.write_private(
        "data/postgresql.auto.conf",
        "ssl = on\nssl_ca_file = 'root.crt'\n",
    );
    server.write_private("data/pg_hba.conf", rule);
    server.restart();
}

/// Opens the engine with each query. It must work if the text is empty, and name the text otherwise.
async fn expect(server: &Server, folder: &Path, cases: &[(&str, &str)]) {
    for (query, refusal) in cases {
        let query = query.replace('~', folder.to_str().expect("UTF-8"));
        match open_url(&format!("{}?{query}", server.url())).await {
            Ok(engine) => {
                assert_eq!(*refusal, "", "{query} is accepted");
                let body = Bytes::from(vec![7; 300_000]);
                engine
                    .enqueue(NewMessage { body, ..message() })
                    .await
                    .expect(&query);
                let leases = engine.lease(&queue(), 1, MINUTE).await.expect(&query);
                assert_eq!(leases[0].body.len(), 300_000);
                engine.close().await;
            }
            Err(error) => assert!(
                !refusal.is_empty() && error.to_string().contains(refusal),
                "{query}: {error}"
            ),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres, openssl"]
async fn server_is_checked_as_libpq_checks_it() {
    let mut server = servers::postgres(&[]);
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    create_certificates(folder);
    let without_tls = [
        ("ssl=true", "ssl = on"),
        ("ca=~/root.crt", "ssl = on"),
        ("sslrootcert=~/root.crt", ""),
        // This address also reaches the server, but is not one of loopback.
        ("host=0.0.0.0", "sslmode=disable"),
        ("host=0.0.0.0&sslrootcert=~/root.crt", "sslmode=disable"),
        ("host=0.0.0.0&sslmode=disable", ""),
        ("host=0.0.0.0&sslmode=prefer", ""),
    ];
    expect(&server, folder, &without_tls).await;

    restart_with(&mut server, folder, "signed", "hostssl all all all trust");
    let signed = [
        ("host=0.0.0.0", ""),
        ("sslmode=allow", ""),
        ("sslmode=disable", "pg_hba.conf"),
        ("sslmode=require&sslrootcert=~/root.crt", ""),
        ("sslmode=require&sslrootcert=~/other.crt", "not trusted"),
        ("sslmode=require&sslrootcert=~/missing.crt", "cannot be read"),
        ("sslmode=verify-full&sslrootcert=~/root.crt", "subjectAltName"),
        ("sslrootcert=system", "not trusted"),
        ("host=localhost&ca=~/root.crt", ""),
    ];
    expect(&server, folder, &signed).await;

    restart_with(&mut server, folder, "other", "hostssl all all all cert");
    let self_signed = [
        (
            "host=localhost&ca=~/other.crt&certificate=~/postgres.crt&key=~/postgres.key",
            "",
        ),
        ("sslmode=require&sslcert=~/postgres.crt&sslkey=~/postgres.key", ""),
        ("sslmode=verify-ca&sslrootcert=~/other.crt", "client certificate"),
        ("sslmode=verify-ca&sslrootcert=~/root.crt", "self-signed"),
    ];
    expect(&server, folder, &self_signed).await;

    restart_with(&mut server, folder, "old", "host all all all trust");
    expect(&server, folder, &[("sslmode=prefer", "")]).await;
}
