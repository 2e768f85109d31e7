//! Tests of the guard: each kind of client, credential and role, and what pages of other sites can do.

use std::convert::Infallible;

use axum::Router;
use bytes::Bytes;
use cleave_common::polling::eventually;
use cleave_protocol::api::access::{NewAccessToken, UserRole};
use futures_util::FutureExt as _;
use futures_util::stream::pending;
use http::StatusCode;
use http::header::{LOCATION, SET_COOKIE};
use http_body_util::BodyExt as _;
use tower::Service as _;

use super::*;
use crate::api;
use crate::events::Hub;
use crate::test_harness::Harness;

const HOST_NAME: &str = "cleave.example";
const JSON: (&str, &str) = ("content-type", "application/json");

/// The router of the UI's port, whose clients are chosen by the test.
struct GuardedRouter {
    harness: Harness,
    router: Router,
}

fn remote(is_tls: bool, is_proxy: bool) -> Peer {
    Peer {
        ip: "10.0.0.7".parse().unwrap(),
        is_local: false,
        is_owner: false,
        is_tls,
        is_proxy,
    }
}

impl GuardedRouter {
    async fn open() -> Self {
        let harness = Harness::open().await;
        let context = Arc::clone(&harness.context);
        let hub = Hub::start(Arc::clone(&context), &harness.tasks);
        let guard = AccessGuard {
            port: 7070,
            access: Arc::clone(&context.access),
            public_url: Some(format!("https://{HOST_NAME}")),
            proxies: Arc::default(),
            tasks: harness.tasks.clone(),
        };
        let router = api::router(context, hub, guard);
        Self { harness, router }
    }

    async fn token(&self, role: UserRole) -> String {
        let new = NewAccessToken {
            name: "ada".to_owned(),
            role,
            expires_in_ms: 0,
        };
        let access = &self.harness.context.access;
        access.create_token(new).await.unwrap().to_secret_text()
    }

    async fn send(&self, peer: Peer, line: &str, headers: &[(&str, &str)], body: &str) -> Response {
        let (method, path) = line.split_once(' ').unwrap();
        let mut request = http::Request::builder().method(method).uri(path).extension(peer);
        if !headers.iter().any(|(name, _)| *name == "host") {
            request = request.header(HOST, HOST_NAME);
        }
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Body::from(body.to_owned())).unwrap();
        self.router.clone().call(request).await.unwrap()
    }

    async fn status(&self, peer: Peer, line: &str, headers: &[(&str, &str)]) -> u16 {
        self.send(peer, line, headers, "{}").await.status().as_u16()
    }

    /// Logs in with a token, and returns the cookie.
    async fn log_in(&self, token: &str) -> String {
        let form = ("content-type", "application/x-www-form-urlencoded");
        let body = format!("next=%2Ftraces&token={token}");
        let response = self
            .send(remote(true, false), "POST /login", &[form], &body)
            .await;
        assert_eq!(response.headers()[LOCATION], "/traces");
        let cookie = response.headers()[SET_COOKIE].to_str().unwrap();
        assert!(cookie.contains("; Secure; HttpOnly; SameSite="), "{cookie}");
        cookie.split(';').next().unwrap().to_owned()
    }
}

async fn text_of(response: Response) -> String {
    let body = response.into_body().collect().await.unwrap().to_bytes();
    String::from_utf8(body.to_vec()).unwrap()
}

#[tokio::test]
async fn routes_need_their_role_with_each_credential() {
    let guarded = GuardedRouter::open().await;
    // The last number is the first of the roles below that has access.
    let routes = [
        ("GET /healthz", 0),
        ("GET /readyz", 0),
        ("GET /login", 0),
        ("GET /", 1),
        ("GET /api/v1/status", 1),
        ("GET /metrics", 1),
        ("POST /api/v1/queues/orders/messages/count", 1),
        ("PUT /api/v1/placement", 2),
        ("POST /api/v1/call/shop:till/till/add", 2),
        ("DELETE /api/v1/faults", 2),
        ("DELETE /api/v1/handlers/nobody", 3),
        ("POST /api/v1/tokens", 3),
        ("GET /api/v1/audit", 3),
    ];
    let mut credentials = vec![(0, "x-none", String::new())];
    for (rank, role) in [(1, UserRole::View), (2, UserRole::Operate), (3, UserRole::Admin)] {
        let token = guarded.token(role).await;
        credentials.push((rank, "cookie", guarded.log_in(&token).await));
        credentials.push((rank, "authorization", format!("Bearer {token}")));
    }
    for (rank, header, value) in &credentials {
        for (line, needed) in routes {
            let status = guarded
                .status(remote(true, false), line, &[JSON, (*header, value.as_str())])
                .await;
            let expected = match (rank >= &needed, rank) {
                (true, _) => None,
                (false, 0) => Some(401),
                (false, _) => Some(403),
            };
            let refused = Some(status).filter(|status| matches!(status, 401 | 403));
            assert_eq!(refused, expected, "{line} with rank {rank} in `{header}`");
        }
    }
}

#[tokio::test]
async fn spans_need_a_token_that_can_do_nothing_else() {
    let guarded = GuardedRouter::open().await;
    let tls = remote(true, false);
    let protobuf = ("content-type", "application/x-protobuf");
    let export = "POST /opentelemetry.proto.collector.trace.v1.TraceService/Export";
    assert_eq!(guarded.status(tls, "POST /v1/traces", &[JSON]).await, 401);
    for (role, expected) in [
        (UserRole::Ingest, 200),
        (UserRole::View, 403),
        (UserRole::Operate, 200),
    ] {
        let value = format!("Bearer {}", guarded.token(role).await);
        let token = ("authorization", value.as_str());
        let response = guarded.send(tls, "POST /v1/traces", &[protobuf, token], "").await;
        assert_eq!(response.status(), expected, "{role:?}");
        let grpc = [("content-type", "application/grpc"), token];
        let response = guarded.send(tls, export, &grpc, "\0\0\0\0\0").await;
        assert_eq!(response.status(), expected, "{role:?}");
        assert!(!response.headers().contains_key("grpc-message"));
        assert_ne!(
            guarded
                .status(remote(false, false), "POST /v1/traces", &[JSON, token])
                .await,
            200
        );
    }
    let value = format!("Bearer {}", guarded.token(UserRole::Ingest).await);
    for line in [
        "GET /",
        "GET /metrics",
        "GET /api/v1/traces",
        "POST /api/v1/traces/import",
        "POST /api/v1/tokens",
    ] {
        assert_eq!(
            guarded
                .status(tls, line, &[JSON, ("authorization", &value)])
                .await,
            403,
            "{line}"
        );
    }
}

#[tokio::test]
async fn only_the_owner_needs_no_token() {
    let guarded = GuardedRouter::open().await;
    let line = "GET /api/v1/status";
    let local = Peer {
        ip: "127.0.0.1".parse().unwrap(),
        is_local: true,
        is_owner: true,
        ..remote(false, false)
    };
    let own = ("host", "127.0.0.1:7070");
    assert_eq!(guarded.status(local, line, &[own]).await, 200);
    assert_eq!(guarded.status(local, line, &[]).await, 421);
    for forwarded in [
        ("x-forwarded-for", "203.0.113.7"),
        ("x-forwarded-proto", "https"),
        ("forwarded", "for=203.0.113.7"),
        ("via", "1.1 proxy"),
    ] {
        assert_eq!(guarded.status(local, line, &[own, forwarded]).await, 401);
    }
    let other_user = Peer {
        is_owner: false,
        ..local
    };
    let key = format!("Bearer {}", guarded.harness.context.access.owner_key());
    let key = ("authorization", key.as_str());
    assert_eq!(guarded.status(other_user, line, &[own]).await, 401);
    assert_eq!(guarded.status(other_user, line, &[own, key]).await, 200);
    assert_eq!(guarded.status(remote(true, false), line, &[own, key]).await, 401);
    // The clients of a proxy on this machine choose `Host` themselves.
    let proxy = Peer {
        ip: "127.0.0.1".parse().unwrap(),
        ..remote(false, true)
    };
    assert_eq!(guarded.status(proxy, line, &[own]).await, 401);
    assert_eq!(guarded.status(remote(true, false), line, &[own]).await, 401);
    let authorization = format!("Bearer {}", guarded.token(UserRole::Admin).await);
    let authorization = ("authorization", authorization.as_str());
    assert_eq!(guarded.status(proxy, line, &[authorization]).await, 200);
    // A token that was sent without TLS is not even checked.
    assert_eq!(
        guarded.status(remote(false, false), line, &[authorization]).await,
        403
    );
}

#[tokio::test]
async fn pages_of_other_sites_cannot_change_anything() {
    let guarded = GuardedRouter::open().await;
    let session = guarded.log_in(&guarded.token(UserRole::Admin).await).await;
    let session = ("cookie", session.as_str());
    for (origin, is_own) in [
        ("https://cleave.example", true),
        ("http://cleave.example", false),
        ("https://cleave.example:8443", false),
        ("https://evil.example", false),
        ("null", false),
    ] {
        let headers = [session, JSON, ("origin", origin)];
        let status = guarded
            .status(remote(true, false), "DELETE /api/v1/faults", &headers)
            .await;
        assert_eq!(status != 403, is_own, "{origin}: {status}");
    }
    let form = ("content-type", "text/plain");
    let status = guarded
        .status(
            remote(true, false),
            "POST /api/v1/traces/import",
            &[session, form],
        )
        .await;
    assert_eq!(status, 415);
    // A proxy can pass the name of its upstream as `Host`.
    let headers = [
        session,
        JSON,
        ("host", "upstream"),
        ("x-forwarded-host", "ui.example"),
    ];
    let own = [&headers[..], &[("origin", "https://ui.example")]].concat();
    let line = "DELETE /api/v1/faults";
    assert_ne!(guarded.status(remote(false, true), line, &own).await, 403);
    assert_eq!(guarded.status(remote(true, false), line, &own).await, 403);
}

#[tokio::test]
async fn browser_is_sent_to_the_login_and_back() {
    let guarded = GuardedRouter::open().await;
    let client = remote(true, false);
    let page = ("accept", "text/html,*/*");
    let response = guarded.send(client, "GET /traces?q=a%20b", &[page], "").await;
    assert_eq!(response.status(), StatusCode::SEE_OTHER);
    assert_eq!(
        response.headers()[LOCATION],
        "/login?next=%2Ftraces%3Fq%3Da%2520b"
    );
    let form = text_of(
        guarded
            .send(client, "GET /login?next=%2Ftraces", &[page], "")
            .await,
    )
    .await;
    assert!(form.contains("name=\"next\" value=\"/traces\""), "{form}");
    let response = guarded
        .send(client, "POST /login", &[], "token=cleave1-guess")
        .await;
    assert_eq!(response.status().as_u16(), 401);
    assert!(text_of(response).await.contains("role=\"alert\""));
    let session = guarded.log_in(&guarded.token(UserRole::View).await).await;
    let session = ("cookie", session.as_str());
    let form = text_of(guarded.send(client, "GET /login", &[session], "").await).await;
    assert!(form.contains("<b>ada</b>") && form.contains("Log out"), "{form}");
    let response = guarded.send(client, "POST /logout", &[session], "").await;
    assert_eq!(response.headers()[LOCATION], "/login");
    assert_eq!(
        guarded.status(client, "GET /api/v1/status", &[session]).await,
        401
    );
}

#[tokio::test]
async fn change_is_recorded_although_its_client_has_gone() {
    let guarded = GuardedRouter::open().await;
    let request = http::Request::builder()
        .method("PUT")
        .uri("/api/v1/handlers/x")
        .extension(remote(true, false))
        .header(HOST, HOST_NAME)
        .header("content-type", "application/wasm")
        .header(
            "authorization",
            format!("Bearer {}", guarded.token(UserRole::Admin).await),
        )
        .body(Body::from_stream(pending::<Result<Bytes, Infallible>>()))
        .unwrap();
    assert!(guarded.router.clone().call(request).now_or_never().is_none());
    let access = &guarded.harness.context.access;
    let entry = eventually(async || match access.audit_entries(10).unwrap().as_slice() {
        [entry] => Some(entry.clone()),
        _ => None,
    })
    .await;
    assert_eq!(
        (entry.action.as_str(), entry.status),
        ("PUT /api/v1/handlers/x", 499)
    );
}

#[tokio::test]
async fn changes_and_failed_logins_are_recorded() {
    let guarded = GuardedRouter::open().await;
    let authorization = format!("Bearer {}", guarded.token(UserRole::Admin).await);
    let headers = [
        JSON,
        ("authorization", authorization.as_str()),
        ("x-forwarded-for", "203.0.113.7"),
    ];
    let client = remote(true, false);
    assert_eq!(guarded.status(client, "GET /api/v1/status", &headers).await, 200);
    guarded
        .status(remote(false, true), "DELETE /api/v1/handlers/nobody", &headers)
        .await;
    let mut waits = 0;
    for _ in 0..6 {
        let response = guarded
            .send(client, "GET /metrics", &[("authorization", "Bearer x")], "")
            .await;
        waits += usize::from(response.status().as_u16() == 429 && response.headers()[RETRY_AFTER] == "1");
    }
    assert_eq!(waits, 1);
    let page = eventually(async || {
        let other = Peer {
            ip: "10.0.0.8".parse().unwrap(),
            ..client
        };
        let response = guarded
            .send(other, "GET /api/v1/audit?limit=10", &headers, "")
            .await;
        let page: serde_json::Value = serde_json::from_str(&text_of(response).await).unwrap();
        (page["items"].as_array().unwrap().len() == 2).then_some(page)
    })
    .await;
    let last = &page["items"][0];
    let first = &page["items"][1];
    assert_eq!(last["action"], "login");
    assert_eq!(last["status"], 401);
    assert_eq!(first["action"], "DELETE /api/v1/handlers/nobody");
    assert_eq!(first["user"], "ada");
    assert_eq!(first["from"], "203.0.113.7");
}

#[tokio::test]
async fn forbidden_requests_are_recorded_once() {
    let guarded = GuardedRouter::open().await;
    let authorization = format!("Bearer {}", guarded.token(UserRole::View).await);
    let headers = [JSON, ("authorization", authorization.as_str())];
    for peer in [remote(true, false), remote(true, false), remote(false, false)] {
        assert_eq!(guarded.status(peer, "DELETE /api/v1/faults", &headers).await, 403);
    }
    let access = &guarded.harness.context.access;
    let entries = eventually(async || {
        let entries = access.audit_entries(10).unwrap();
        entries.first()?.user.is_none().then_some(entries)
    })
    .await;
    let [_, entry] = entries.as_slice() else {
        panic!("{entries:?}")
    };
    assert_eq!((entry.user.as_deref(), entry.status), (Some("ada"), 403));
    assert_eq!(entry.action, "DELETE /api/v1/faults");
}

#[tokio::test]
async fn everything_that_a_token_has_open_ends_with_it() {
    let guarded = GuardedRouter::open().await;
    let client = remote(true, false);
    let context = &guarded.harness.context;
    let authorization = format!("Bearer {}", guarded.token(UserRole::Admin).await);
    let headers = [JSON, ("authorization", authorization.as_str())];
    let events = guarded.send(client, "GET /api/v1/events", &headers, "").await;
    let line = "POST /api/v1/queues/jobs/consumers";
    let consumer = guarded
        .send(client, line, &headers, r#"{"handler": "till"}"#)
        .await;
    assert_eq!(consumer.status(), StatusCode::OK);
    let upload = http::Request::put("/api/v1/handlers/x")
        .extension(client)
        .header(HOST, HOST_NAME)
        .header("content-type", "application/wasm")
        .header("authorization", &authorization)
        .body(Body::from_stream(pending::<Result<Bytes, Infallible>>()))
        .unwrap();
    let mut upload = Box::pin(guarded.router.clone().call(upload));
    assert!(upload.as_mut().now_or_never().is_none());
    let id = &context.access.tokens()[0].id;
    guarded
        .send(client, &format!("DELETE /api/v1/tokens/{id}"), &headers, "")
        .await;
    assert_eq!(upload.await.unwrap().status(), StatusCode::UNAUTHORIZED);
    // The consumer ends although nobody reads its response.
    let other = format!("Bearer {}", guarded.token(UserRole::Admin).await);
    let stop = format!("DELETE {}", consumer.headers()[LOCATION].to_str().unwrap());
    let other = [JSON, ("authorization", other.as_str())];
    eventually(async || (guarded.status(client, &stop, &other).await == 404).then_some(())).await;
    assert!(consumer.into_body().collect().await.is_err());
    assert!(events.into_body().collect().await.is_ok());
}
