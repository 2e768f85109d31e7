//! Tests of what home and the pods of the ingress tell each other.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use bytes::Bytes;
use cleave_protocol::{HandlerName, invalid};
use futures_util::FutureExt as _;
use http::Request;
use serde_json::json;

use super::ingress_pods::added_requests;
use super::pod_ingress::treat_as_remote;
use super::*;
use crate::RoutePattern;
use crate::connections::Peer;

fn link_without_home() -> HomeLink {
    HomeLink::new(Box::new(|_| async { Err(invalid!("home is away")) }.boxed()))
}

#[test]
fn routes_arrive_with_private_handlers_and_folders() {
    let name = |name: &str| HandlerName::parse(name).unwrap();
    let pattern = |text: &str| text.parse::<RoutePattern>().unwrap();
    let folder = PathBuf::from("no-such-folder");
    let routes = vec![
        (pattern("/api"), name("api")),
        (pattern("blog.test"), name("blog")),
    ];
    let sent = IngressRoutes::new(name("web"), routes, BTreeSet::from([name("api")]))
        .with_folders([(pattern("/files"), folder.clone())].into_iter())
        .with_private(BTreeSet::from([name("api")]));

    let received: IngressRoutes = serde_json::from_str(&serde_json::to_string(&sent).unwrap()).unwrap();
    assert_eq!(received.of_every_host(), sent.of_every_host());
    assert_eq!(received.routes_to(&name("api")), ["/api"]);
    assert_eq!(received.routes_to(&name("blog")), ["blog.test", "/~blog/"]);
    assert_eq!(received.missing_folders(), [folder]);
}

#[test]
fn client_on_loopback_is_not_the_owner_and_cannot_choose_its_address() {
    let mut request = Request::builder()
        .header("x-forwarded-for", "192.0.2.1")
        .body(())
        .unwrap();
    request.extensions_mut().insert(Peer {
        ip: Ipv4Addr::LOCALHOST.into(),
        is_local: true,
        is_owner: true,
        is_tls: false,
        is_proxy: false,
    });

    treat_as_remote(&mut request, &[]);
    let peer = request.extensions().get::<Peer>().unwrap();
    assert!(!peer.is_local && !peer.is_owner);
    assert_eq!(request.headers()["x-forwarded-for"], "127.0.0.1");
}

#[test]
fn each_request_counts_once_after_a_lost_report_and_not_for_the_next_home() {
    let link = link_without_home();
    let count = |outcome| link.count_request(Duration::from_millis(3), outcome);
    link.follow("first", false);
    count(Outcome::Succeeded);
    let first = link.next_report();

    count(Outcome::Failed);
    link.next_report();
    count(Outcome::Succeeded);
    let third = link.next_report();
    let added = Vec::from_iter(added_requests(&first, &third).map(|(outcome, _)| outcome));
    assert_eq!(added, [Outcome::Succeeded, Outcome::Failed]);

    link.follow("second", false);
    assert!(link.next_report().requests.is_empty());
}

#[test]
fn only_changed_settings_get_a_new_number() {
    let pods = IngressPods::default();
    let numbers = ["a", "a", "b", "a"].map(|settings| pods.store(Bytes::from(settings)));
    assert_eq!(numbers, [1, 1, 2, 3]);
}

#[tokio::test]
async fn texts_of_errors_are_withheld_without_home_only_if_there_are_secrets() {
    let link = link_without_home();
    let error = json!({"denied": {"reason": "hunter2 is wrong", "tries": 3}});
    link.follow("first", false);
    assert_eq!(link.redact(error.clone(), Some("denied")).await, error);

    link.follow("first", true);
    let shown = link.redact(error, Some("denied")).await;
    assert!(!shown.to_string().contains("hunter2"), "{shown}");
    assert_eq!(shown["denied"]["tries"], 3);
    assert_eq!(link.redact(json!("late"), Some("late")).await, "late");
}
