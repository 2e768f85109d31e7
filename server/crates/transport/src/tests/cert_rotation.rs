//! Tests of certificate rotation during calls and control messages.

use rustls::pki_types::CertificateDer;
use tokio_util::sync::CancellationToken;

use super::*;

/// Returns the certificates that peers presented on the connections that accept calls.
fn peer_certificates(to: &Node) -> Vec<CertificateDer<'static>> {
    let connections = to.quic.connections();
    let open = connections
        .iter()
        .filter(|connection| connection.is_open() && !connection.is_retired());
    open.filter_map(|connection| {
        let identity = connection.connection.peer_identity()?;
        let certificates = identity.downcast::<Vec<CertificateDer<'static>>>().ok()?;
        certificates.first().cloned()
    })
    .collect()
}

/// Rotates the certificate of `node`. Waits until `peer` sees only the new one on connections that accept calls.
async fn rotate_certificate(harness: &Harness, node: &Node, peer: &Node) {
    let identity = harness.identity(node.name.as_str());
    let certificate = identity.certificate().unwrap();
    node.quic.rotate_certificate(&identity).unwrap();
    eventually(async || {
        let shown = peer_certificates(peer);
        !shown.is_empty() && shown.iter().all(|shown| *shown == certificate)
    })
    .await;
}

/// Sends calls without a pause until `stop` is cancelled. Returns their number.
async fn call_until_stopped(client: Arc<PeerClient>, example: Call, stop: CancellationToken) -> u64 {
    let mut answered = 0u64;
    while !stop.is_cancelled() {
        let args = Bytes::from(answered.to_be_bytes().to_vec());
        let call = Call {
            args: args.clone(),
            ..example.clone()
        };
        assert_eq!(with_watchdog(client.dispatch(call)).await.unwrap().value, args);
        answered += 1;
    }
    answered
}

#[tokio::test]
async fn cert_rotation_fails_no_call() {
    let harness = Harness::new();
    let (web, cart) = harness.pair();
    web.allow_callers(&cart, &["cart"]);
    let there = web.client(&cart);
    let back = cart.client(&web);
    let long = there.dispatch(call("wait", "old"));
    tokio::pin!(long);
    tokio::select! {
        _ = &mut long => panic!("the call must not end yet"),
        began = with_watchdog(cart.handler.started_waits.acquire()) => began.unwrap().forget(),
    }
    let call_back = Call {
        caller: name("cart"),
        handler: Some(name("web")),
        ..call("echo", "")
    };
    let stop = CancellationToken::new();
    // So many at a time share a stream.
    let mut calls = vec![(there.clone(), call("echo", "")); 12];
    calls.push((back, call_back));
    let calls = calls.into_iter().map(|(client, example)| {
        web.tasks
            .spawn("calls", call_until_stopped(client, example, stop.clone()))
    });
    let calls: Vec<_> = calls.collect();
    for _ in 0..5 {
        rotate_certificate(&harness, &web, &cart).await;
        rotate_certificate(&harness, &cart, &web).await;
    }
    stop.cancel();
    for calls in calls {
        assert!(with_watchdog(calls).await.unwrap().unwrap() > 0);
    }
    // Only the long call keeps its old connection, which closes after it.
    eventually(async || web.quic.endpoint.open_connections() == 2).await;
    cart.handler.release_waits.add_permits(1);
    assert_eq!(with_watchdog(long).await.unwrap().value, "old");
    eventually(async || web.quic.endpoint.open_connections() == 1).await;
    eventually(async || cart.quic.endpoint.open_connections() == 1).await;
    assert_eq!(
        cart.quic.rejection_counters(),
        super::super::RejectionCounters::default()
    );
    assert_eq!(
        web.quic.rejection_counters(),
        super::super::RejectionCounters::default()
    );
}

#[tokio::test]
async fn simultaneous_rotations_do_not_multiply_connections() {
    let harness = Harness::new();
    let (web, cart) = harness.pair();
    with_watchdog(web.client(&cart).dispatch(call("echo", "")))
        .await
        .unwrap();
    for _ in 0..4 {
        for node in [&web, &cart] {
            let identity = harness.identity(node.name.as_str());
            node.quic.rotate_certificate(&identity).unwrap();
        }
        let generation = web.quic.cert_generation();
        eventually(async || {
            let connections = web.quic.connections();
            let mut generations = connections.iter().map(|connection| connection.cert_generation);
            !connections.is_empty() && generations.all(|of_connection| of_connection == generation)
        })
        .await;
    }
    // Each node may have opened one.
    assert!(web.quic.connections().len() <= 2);
}

#[tokio::test]
async fn rotation_preserves_message_order() {
    let harness = Harness::new();
    let mut home = harness.node("home");
    let cart = harness.node("cart");
    let ready = |generation| Control::Ready {
        generation,
        failed: Vec::new(),
    };
    let address = home.quic.local_addr();
    let sending = async {
        for n in 0..600 {
            if n % 100 == 50 {
                cart.quic.rotate_certificate(&harness.identity("cart")).unwrap();
            }
            cart.quic.send(&home.name, address, ready(n)).await.unwrap();
        }
    };
    let receiving = async {
        for n in 0..600 {
            assert_eq!(home.control.recv().await, Some((cart.name.clone(), ready(n))));
        }
    };
    with_watchdog(async { tokio::join!(sending, receiving) }).await;
    eventually(async || cart.quic.endpoint.open_connections() == 1).await;
}

#[tokio::test]
async fn simultaneous_dials_preserve_message_order() {
    let harness = Harness::new();
    let ready = |generation| Control::Ready {
        generation,
        failed: Vec::new(),
    };
    for _ in 0..60 {
        let home = harness.node("home");
        let mut cart = harness.node("cart");
        let to_cart = cart.quic.local_addr();
        let to_home = home.quic.local_addr();
        let sending = async {
            for n in 0..20 {
                home.quic.send(&cart.name, to_cart, ready(n)).await.unwrap();
            }
        };
        let dialed = async {
            let sent = cart.quic.send(&home.name, to_home, ready(0)).await;
            sent.unwrap();
        };
        let mut inbox = std::mem::replace(&mut cart.control, mpsc::channel(1).1);
        let receiving = async {
            for n in 0..20 {
                assert_eq!(inbox.recv().await, Some((home.name.clone(), ready(n))));
            }
        };
        with_watchdog(async { tokio::join!(sending, dialed, receiving) }).await;
    }
}

#[tokio::test]
async fn rejects_expired_certificate_until_rotated() {
    let harness = Harness::new();
    let cart = harness.node("cart");
    let long_ago = Clock::system().now_ms() - 31 * 24 * 60 * 60 * 1_000;
    let identity = {
        let authority =
            CertificateAuthority::open(&harness.dir.path().join("identity"), &Clock::test(long_ago)).unwrap();
        authority.issue(&node_name("web")).unwrap()
    };
    let web = Node::start(Config {
        identity,
        ..harness.config("web")
    });
    cart.allow_callers(&web, &["web"]);
    let client = web.client(&cart);
    assert_eq!(
        error_code(with_watchdog(client.dispatch(call("echo", ""))).await),
        ErrorCode::Unreachable
    );
    // The certificate is also rejected if its node is the listener.
    web.allow_callers(&cart, &["web"]);
    assert_eq!(
        error_code(with_watchdog(cart.client(&web).dispatch(call("echo", ""))).await),
        ErrorCode::Unreachable
    );
    assert!(cart.handler.received_calls().is_empty() && web.handler.received_calls().is_empty());
    web.quic.rotate_certificate(&harness.identity("web")).unwrap();
    with_watchdog(client.dispatch(call("echo", ""))).await.unwrap();
}

#[tokio::test]
async fn rejects_certificate_of_another_node() {
    let harness = Harness::new();
    let (web, cart) = harness.pair();
    assert!(matches!(
        web.quic.rotate_certificate(&harness.identity("payment")),
        Err(super::super::Error::Identity { .. })
    ));
    with_watchdog(web.client(&cart).dispatch(call("echo", "")))
        .await
        .unwrap();
    assert_eq!(cart.quic.endpoint.open_connections(), 1);
}

#[tokio::test]
async fn peer_down_cancels_replacement_connection() {
    let harness = Harness::new();
    let (web, cart) = harness.pair();
    with_watchdog(web.client(&cart).dispatch(call("echo", "")))
        .await
        .unwrap();
    cart.quic.close().await;
    web.quic.rotate_certificate(&harness.identity("web")).unwrap();
    eventually(async || web.quic.endpoint.open_connections() == 0).await;
    assert_eq!(with_watchdog(web.tasks.drain(WATCHDOG)).await, Ok(()));
}
