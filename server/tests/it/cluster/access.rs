//! Access of a user on another host to the UI's port.

use serde_json::Value;

use super::PORT;
use crate::support::{Home, Host, Hosts, cleave, wait_for};

#[test]
#[ignore = "needs namespaces"]
fn user_on_another_host_needs_a_token_with_the_right_role() {
    let hosts = Hosts::create();
    let home = Home::with(&["currency"])
        .on_host(&hosts, Host::A, Host::A.address(PORT))
        .with_public_ui()
        .start();
    let local = home.url();
    let port = local.rsplit(':').next().and_then(|port| port.parse().ok());
    let address = Host::A.address(port.expect("the URL has a port"));
    let server = format!("https://{address}");
    let create = [
        "token", "create", "ada", "--role", "view", "--json", "--server", &local,
    ];
    let created = cleave(&create).ok().json();
    let id = created["id"].as_str().unwrap();
    let token = created["token"].as_str().unwrap();
    let list = |token: &str, server: &str| {
        let arguments = ["ls", "handlers", "--json", "--server", server];
        hosts.cleave(Host::B, token, &arguments)
    };
    assert!(list(token, &server).ok().stdout.contains("currency"));
    // The load generator uses the same login. It has read that there are no traces.
    let predict = ["predict", "--placement", "apart", "--server", &server];
    let predicted = hosts.cleave(Host::B, token, &predict).failed(1);
    assert!(
        predicted.stderr.contains("0 usable requests"),
        "{}",
        predicted.stderr
    );
    for (refused, reason) in [
        (list("", &server), "its certificate is not trusted"),
        (
            list(token, &format!("http://{address}")),
            "needs HTTPS; use `https://",
        ),
        (
            hosts.cleave(Host::B, token, &["place", "apart", "--server", &server]),
            "has the role `view`, and this needs `operate`",
        ),
    ] {
        let refused = refused.failed(1);
        assert!(refused.stderr.contains(reason), "{}", refused.stderr);
    }
    cleave(&["token", "revoke", id, "--server", &local]).ok();
    let refused = list(token, &server).failed(1);
    assert!(refused.stderr.contains("is revoked"), "{}", refused.stderr);
    wait_for("the failed login in the audit log", || {
        let entries = cleave(&["audit", "--json", "--server", &local]).ok().json();
        let from = Value::from(Host::B.address(0).ip().to_string());
        let is_failed_login = |entry: &Value| entry["status"] == 401 && entry["from"] == from;
        if entries
            .as_array()
            .is_some_and(|entries| entries.iter().any(is_failed_login))
        {
            Ok(())
        } else {
            Err(entries.to_string())
        }
    });
}
