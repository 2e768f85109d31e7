//! Digest authentication and TLS.

use std::path::Path;
use std::process::Command;

use cleave_common::test_port::reserve_address;

use super::*;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs zookeeper"]
async fn znodes_of_a_user_are_closed_to_all_others() {
    let server = shared_server();
    let url = |user: &str| format!("zookeeper://{user}{}/private", server.host());
    let engine = open(&url("ada:hunter%402@")).await.unwrap();
    engine.enqueue(message("secret")).await.unwrap();
    let shown = format!("{engine:?} {:?}", engine.guarantee());
    assert!(!shown.contains("hunter"), "{shown}");

    let owner = operator(&server).await;
    owner.auth("digest", b"ada:hunter@2").await.unwrap();
    let znode = message_znodes(&owner, "/private").await.remove(0);
    owner.get_data(&znode).await.unwrap();
    let anonymous = operator(&server).await;
    let other = operator(&server).await;
    other.auth("digest", b"grace:hunter@2").await.unwrap();
    for stranger in [anonymous, other] {
        let errors = [
            stranger.list_children("/private/queues").await.unwrap_err(),
            stranger.get_data(&znode).await.unwrap_err(),
            stranger.set_data(&znode, b"", None).await.unwrap_err(),
            stranger.delete(&znode, None).await.unwrap_err(),
        ];
        assert_eq!(errors, [const { zookeeper_client::Error::NoAuth }; 4]);
    }
    for user in ["", "ada:hunter3@", "grace:hunter%402@"] {
        let error = open(&url(user)).await.unwrap_err().to_string();
        assert!(error.contains("password") && !error.contains("hunter"), "{error}");
    }
    assert_eq!(
        process(&*open(&url("ada:hunter%402@")).await.unwrap()).await,
        "secret"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs zookeeper"]
async fn users_share_the_ancestors_of_their_paths() {
    let server = shared_server();
    for (user, path) in [
        ("shop", "/teams/a/shop"),
        ("blog", "/teams/a/blog"),
        ("wiki", "/teams/b/wiki"),
    ] {
        open(&format!("zookeeper://{user}:hunter2@{}{path}", server.host()))
            .await
            .unwrap();

        let stranger = operator(&server).await;
        let errors = [
            stranger.list_children(path).await.unwrap_err(),
            stranger.delete(path, None).await.unwrap_err(),
        ];
        assert_eq!(errors, [const { zookeeper_client::Error::NoAuth }; 2]);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs zookeeper"]
async fn user_is_refused_for_a_path_that_is_open_to_all() {
    let server = shared_server();
    let url = format!("{}/open", server.url());
    open(&url).await.unwrap();
    let error = open(&url.replace("//", "//ada:hunter2@")).await.unwrap_err();
    assert!(error.to_string().contains("open to all"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs zookeeper"]
async fn open_znodes_and_a_plain_password_beyond_loopback_must_be_asked_for() {
    let server = shared_server();
    // This address also reaches the server, but is not one of loopback.
    let host = server.host().replace("127.0.0.1", "0.0.0.0");
    for hosts in [host.clone(), format!("{},{host}", server.host())] {
        let error = open(&format!("zookeeper://{hosts}/asked")).await.unwrap_err();
        assert!(error.to_string().contains("acl=open"), "{error}");
    }
    open(&format!("zookeeper://{host}/asked?acl=open")).await.unwrap();

    let with_password = format!("zookeeper://ada:hunter2@{host}/closed");
    let error = open(&with_password).await.unwrap_err();
    assert!(error.to_string().contains("tls=off"), "{error}");
    open(&format!("{with_password}?tls=off")).await.unwrap();
}

/// Creates the authorities `root` and `other`, and certificates that `root` has signed for a server and a client.
fn create_certificates(folder: &Path, server: &str) {
    let signed = format!(
        "-CA root.crt -CAkey root.key -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:{server}"
    );
    for (name, options) in [
        ("root", ""),
        ("other", ""),
        ("server", &signed),
        ("client", &signed),
    ] {
        let arguments = format!(
            "req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN={name} -keyout {name}.key \
             -out {name}.crt {options}"
        );
        let mut openssl = Command::new("openssl");
        openssl.args(arguments.split_whitespace()).current_dir(folder);
        let output = openssl.output().unwrap();
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
    }
    let both = ["server.key", "server.crt"].map(|file| std::fs::read(folder.join(file)).unwrap());
    std::fs::write(folder.join("server.pem"), both.concat()).unwrap();
}

/// Starts a server with TLS, and opens the engine with each query, in which `~` is the folder of the certificates. It
/// must work if the text is empty, and name the text otherwise.
async fn expect_with_tls(client_auth: &str, cases: &[(&str, &str)]) {
    let directory = tempfile::tempdir().unwrap();
    let folder = directory.path().to_str().unwrap();
    let address = reserve_address();
    let (host, port) = (address.ip(), address.port());
    create_certificates(directory.path(), &host.to_string());
    let _server = servers::zookeeper::single(&[
        ("secureClientPortAddress", &host.to_string()),
        ("secureClientPort", &port.to_string()),
        (
            "serverCnxnFactory",
            "org.apache.zookeeper.server.NettyServerCnxnFactory",
        ),
        ("ssl.keyStore.location", &format!("{folder}/server.pem")),
        ("ssl.trustStore.location", &format!("{folder}/root.crt")),
        ("ssl.trustStore.type", "PEM"),
        ("ssl.clientAuth", client_auth),
    ]);
    let check = async |(query, refusal): &(&str, &str)| match open(&format!(
        "zookeepers://{host}:{port}?{}",
        query.replace('~', folder)
    ))
    .await
    {
        Ok(engine) => {
            assert_eq!(*refusal, "", "{query} is accepted");
            let large = message(vec![7; 300_000]);
            engine.enqueue(large.clone()).await.unwrap();
            assert_eq!(process(&*engine).await, large.body);
        }
        Err(error) => {
            assert!(
                !refusal.is_empty() && error.to_string().contains(refusal),
                "{query}: {error}"
            );
        }
    };
    // Side by side, because an engine can try to connect for a while.
    futures_util::future::join_all(cases.iter().map(check)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs zookeeper, openssl"]
async fn both_sides_need_a_certificate_of_the_authority() {
    let of_server = [
        ("ca=~/root.crt", ""),
        ("ca=~/other.crt", "certificate"),
        ("ca=~/missing.crt", "missing.crt"),
    ];
    let of_client = [
        ("ca=~/root.crt&certificate=~/client.crt&key=~/client.key", ""),
        (
            "ca=~/root.crt&certificate=~/other.crt&key=~/other.key",
            "certificate",
        ),
        ("ca=~/root.crt", "certificate"),
    ];
    tokio::join!(
        expect_with_tls("none", &of_server),
        expect_with_tls("need", &of_client)
    );
}
