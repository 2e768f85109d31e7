//! Runs the same tests on every transport between nodes, with and without network emulation.

use std::os::unix::fs::PermissionsExt;

use cleave_protocol::frame::{MUX_TOKEN_BYTES, VERSION, encode_mux_hello};
use cleave_protocol::{NetworkEmulation, TransportChoice, TransportOptions};
use futures_util::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tokio_util::sync::CancellationToken;

use super::super::call_connection::CallConnection;
use super::super::codec_loopback::CodecLoopback;
use super::super::peer_connection::PeerConnection;
use super::super::side_connection::listen::Listeners;
use super::super::tls::{SERVER_NAME, Tls};
use super::super::{Error, RejectionCounters};
use super::*;

/// The tested transports, some of them with network emulation.
pub(super) const TRANSPORTS: [&str; 6] = [
    "quic",
    "uds",
    "tcp",
    "uds+1ms",
    "tcp+1ms+~500us+1%",
    "quic+1ms+~500us+1%+200Mbit/s",
];

fn parse_transport(transport: &str) -> (TransportChoice, NetworkEmulation) {
    let transport = transport
        .split('+')
        .try_fold(TransportOptions::default(), TransportOptions::with_suffix_part)
        .unwrap();
    let config = transport.resolve();
    (config.between_nodes, config.emulation)
}

pub(super) fn with_socket(harness: &Harness, node: &str) -> Node {
    Node::start(Config {
        socket_directory: Some(harness.dir.path().join("sockets")),
        ..harness.config(node)
    })
}

/// Starts a caller and a callee that accepts its calls. Both have a Unix socket.
pub(super) fn pair(harness: &Harness) -> (Node, Node) {
    let web = with_socket(harness, "web");
    let cart = with_socket(harness, "cart");
    cart.allow_callers(&web, &["web"]);
    (web, cart)
}

pub(super) fn dial(from: &Node, to: &Node, transport: &str) -> Arc<PeerClient> {
    let (choice, emulation) = parse_transport(transport);
    from.quic
        .client_with_transport(choice, emulation, &to.name, to.quic.local_addr(), 1)
}

/// Returns the node's only peer connection.
fn peer_connection(node: &Node) -> Arc<PeerConnection> {
    node.quic.connections().remove(0)
}

fn side_connections(connection: &PeerConnection) -> Vec<CallConnection> {
    connection.side_connections.open_connections()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_behave_the_same_on_all_transports() {
    for transport in TRANSPORTS {
        let harness = Harness::new();
        let (web, cart) = pair(&harness);
        let client = dial(&web, &cart, transport);
        let mut sampled = call("echo", "hello");
        sampled.trace.sampled = true;
        let reply = with_watchdog(client.dispatch(sampled)).await.unwrap();
        assert_eq!(
            (reply.value.as_ref(), reply.is_err),
            (&b"hello"[..], false),
            "{transport}"
        );
        assert!(reply.stages.unwrap().total > 0 && reply.sent_ns > 0);
        let reply = with_watchdog(client.dispatch(call("err", "no"))).await.unwrap();
        assert!(reply.is_err);
        let error = with_watchdog(client.dispatch(call("trap", "")))
            .await
            .unwrap_err();
        let expected = CallError::new(ErrorCode::Trapped, "unreachable executed").with_detail("at f");
        assert_eq!(error, expected);
        let calls = (0..100u32).map(|n| {
            let client = Arc::clone(&client);
            let call = call("echo", n.to_be_bytes().to_vec());
            web.tasks.spawn(
                "a call",
                async move { client.dispatch(call).await.unwrap().value },
            )
        });
        let calls: Vec<_> = calls.collect();
        for (n, value) in with_watchdog(join_all(calls)).await.into_iter().enumerate() {
            let value = value.unwrap().unwrap();
            assert_eq!(value.as_ref(), (n as u32).to_be_bytes(), "{transport}");
        }
        for len in [(4 << 10) + 1, 1 << 20, 5 << 20] {
            let body: Bytes = (0..len).map(|n| (n % 251) as u8).collect();
            let reply = with_watchdog(client.dispatch(call("echo", body.clone())))
                .await
                .unwrap();
            assert!(reply.value == body, "{len} bytes over {transport}");
        }
        let huge = with_watchdog(client.dispatch(call("huge", ""))).await;
        assert_eq!(error_code(huge), ErrorCode::Trapped);
        assert_eq!(
            error_code(with_watchdog(client.dispatch(call("nothing", ""))).await),
            ErrorCode::NotFound
        );
        let (sent, received) = web.quic.transferred_bytes();
        assert!(
            sent > 6 << 20 && received > 6 << 20,
            "{transport}: {sent} {received}"
        );
        assert_eq!(
            cart.quic.rejection_counters(),
            RejectionCounters::default(),
            "{transport}"
        );
        assert_eq!(
            web.quic.endpoint.open_connections(),
            1,
            "side connections have their own sockets"
        );
    }
}

#[tokio::test]
async fn cancelled_and_late_calls_end_at_callee() {
    for transport in TRANSPORTS {
        let harness = Harness::new();
        let (web, cart) = pair(&harness);
        let client = dial(&web, &cart, transport);
        let cancelled = client.dispatch(call("wait", ""));
        tokio::select! {
            _ = cancelled => panic!("the call must not end yet"),
            began = with_watchdog(cart.handler.started_waits.acquire()) => began.unwrap().forget(),
        }
        with_watchdog(cart.handler.cancelled_waits.acquire())
            .await
            .unwrap()
            .forget();
        let late = Call {
            deadline: Instant::now() + Duration::from_millis(200),
            ..call("wait", "")
        };
        assert_eq!(
            error_code(with_watchdog(client.dispatch(late)).await),
            ErrorCode::Deadline,
            "{transport}"
        );
        with_watchdog(cart.handler.cancelled_waits.acquire())
            .await
            .unwrap()
            .forget();
        with_watchdog(client.dispatch(call("echo", ""))).await.unwrap();
        eventually(async || cart.quic.incoming_calls.count() == 0).await;
    }
}

#[tokio::test]
async fn drain_finishes_calls_but_crash_fails_them() {
    for transport in TRANSPORTS {
        let harness = Harness::new();
        let (web, cart) = pair(&harness);
        let client = dial(&web, &cart, transport);
        let long = client.dispatch(call("wait", "kept"));
        tokio::pin!(long);
        tokio::select! {
            _ = &mut long => panic!("the call must not end yet"),
            began = with_watchdog(cart.handler.started_waits.acquire()) => began.unwrap().forget(),
        }
        let drained = cart.quic.drain(WATCHDOG);
        let ended = async {
            // New calls are rejected before the running one ends.
            eventually(async || peer_connection(&web).is_peer_draining()).await;
            assert_eq!(
                error_code(client.dispatch(call("echo", "")).await),
                ErrorCode::Unreachable
            );
            cart.handler.release_waits.add_permits(1);
            long.await
        };
        let (drained, ended) = with_watchdog(async { tokio::join!(drained, ended) }).await;
        drained.unwrap();
        assert_eq!(ended.unwrap().value, "kept", "{transport}");

        let harness = Harness::new();
        let (web, cart) = pair(&harness);
        let client = dial(&web, &cart, transport);
        let waiting = client.dispatch(call("wait", ""));
        let killed = async {
            cart.handler.started_waits.acquire().await.unwrap().forget();
            web.quic.peer_down(&cart.name, 1);
        };
        let (waited, ()) = with_watchdog(async { tokio::join!(waiting, killed) }).await;
        let error = waited.unwrap_err();
        assert_eq!(
            (error.code, error.unsent),
            (ErrorCode::Unreachable, false),
            "{transport}"
        );
        with_watchdog(cart.handler.cancelled_waits.acquire())
            .await
            .unwrap()
            .forget();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cert_rotation_replaces_side_connections() {
    let harness = Harness::new();
    let (web, cart) = pair(&harness);
    let stop = CancellationToken::new();
    let calls = TRANSPORTS.map(|transport| {
        let client = dial(&web, &cart, transport);
        let stop = stop.clone();
        web.tasks.spawn("calls", async move {
            let mut answered = 0u64;
            while !stop.is_cancelled() {
                let args = Bytes::from(answered.to_be_bytes().to_vec());
                let reply = with_watchdog(client.dispatch(call("echo", args.clone()))).await;
                assert_eq!(reply.unwrap().value, args, "{transport}");
                answered += 1;
            }
            answered
        })
    });
    eventually(async || cart.handler.received_calls().len() > 100 && !web.quic.connections().is_empty())
        .await;
    for _ in 0..3 {
        for (node, peer) in [(&web, &cart), (&cart, &web)] {
            let old: Vec<_> = peer.quic.connections();
            node.quic
                .rotate_certificate(&harness.identity(node.name.as_str()))
                .unwrap();
            eventually(async || old.iter().all(|connection| !connection.is_open())).await;
        }
    }
    stop.cancel();
    for calls in calls {
        assert!(with_watchdog(calls).await.unwrap().unwrap() > 0);
    }
    assert_eq!(cart.quic.rejection_counters(), RejectionCounters::default());
}

#[tokio::test]
async fn redials_after_losing_side_connection() {
    for transport in ["uds", "tcp", "quic+1ms"] {
        let harness = Harness::new();
        let (web, cart) = pair(&harness);
        let client = dial(&web, &cart, transport);
        let lost = client.dispatch(call("wait", ""));
        let cut = async {
            cart.handler.started_waits.acquire().await.unwrap().forget();
            let connections = side_connections(&peer_connection(&web));
            assert_eq!(connections.len(), 1);
            connections[0].close(
                super::super::peer_connection::CloseReason::PeerGone,
                "cut by the test",
            );
        };
        let (lost, ()) = with_watchdog(async { tokio::join!(lost, cut) }).await;
        let error = lost.unwrap_err();
        assert_eq!(
            (error.code, error.unsent),
            (ErrorCode::Unreachable, false),
            "{error}"
        );
        assert!(
            error.message.contains("side connection to node `cart` is lost"),
            "{error}"
        );
        with_watchdog(cart.handler.cancelled_waits.acquire())
            .await
            .unwrap()
            .forget();
        with_watchdog(client.dispatch(call("echo", ""))).await.unwrap();
        assert!(peer_connection(&web).is_open(), "the peer connection stays open");
    }
}

#[tokio::test]
async fn edges_share_connection_without_emulation() {
    let harness = Harness::new();
    let (web, cart) = pair(&harness);
    cart.allow_callers(&web, &["web", "shop"]);
    cart.permit(&["web", "shop"], &[exported("cart", "echo")]);
    let from_shop = Call {
        caller: name("shop"),
        ..call("echo", "")
    };
    for (transport, expected) in [("uds", 1), ("uds+0ms", 1), ("uds+1ms", 3), ("tcp", 4)] {
        let client = dial(&web, &cart, transport);
        with_watchdog(client.dispatch(call("echo", ""))).await.unwrap();
        with_watchdog(client.dispatch(from_shop.clone())).await.unwrap();
        assert_eq!(
            side_connections(&peer_connection(&web)).len(),
            expected,
            "{transport}"
        );
    }
}

#[tokio::test]
async fn emulated_delay_counts_as_network_time() {
    for transport in ["uds+20ms", "tcp+20ms", "quic+20ms"] {
        let harness = Harness::new();
        let (web, cart) = pair(&harness);
        let client = dial(&web, &cart, transport);
        with_watchdog(client.dispatch(call("echo", ""))).await.unwrap();
        let mut least = None;
        for _ in 0..5 {
            let mut sampled = call("staged", vec![7; 2_000]);
            sampled.trace.sampled = true;
            let began = Instant::now();
            let reply = with_watchdog(client.dispatch(sampled)).await.unwrap();
            let total = began.elapsed().as_nanos() as u64;
            let other_time = reply.sent_ns + reply.stages.unwrap().total;
            let network_time = total - other_time;
            assert!(network_time >= 40_000_000, "{transport}: {network_time}");
            least = least.into_iter().chain([other_time]).min();
        }
        // The rest must not contain any of the emulated delay, not even that of one direction.
        assert!(least.unwrap() < 10_000_000, "{transport}: {least:?}");
    }
}

#[tokio::test]
async fn unix_sockets_are_private_to_the_user() {
    let harness = Harness::new();
    let directory = harness.dir.path().join("sockets");
    let listeners = Listeners::open(loopback(), false, Some(&directory)).unwrap();
    let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(&directory), 0o700);
    assert_eq!(mode(Path::new(&listeners.uds_path())), 0o600);
    std::fs::set_permissions(&directory, std::fs::Permissions::from_mode(0o750)).unwrap();
    let refused = Listeners::open(loopback(), false, Some(&directory)).err();
    assert!(
        matches!(refused, Some(Error::InsecurePermissions { found: 0o750, .. })),
        "{refused:?}"
    );
}

#[tokio::test]
async fn rejects_side_connection_without_token() {
    let harness = Harness::new();
    let (web, cart) = pair(&harness);
    with_watchdog(
        web.quic
            .client(&cart.name, cart.quic.local_addr(), 1)
            .dispatch(call("echo", "")),
    )
    .await
    .unwrap();
    let reached = &peer_connection(&web).peer_addresses;
    let mut wrong = bytes::BytesMut::new();
    encode_mux_hello(VERSION, &[7; MUX_TOKEN_BYTES], &mut wrong);
    for (rejected, shown) in [(1, wrong.as_ref()), (2, &b"\xff\xff\xff\xff\xff\xff"[..])] {
        let mut socket = with_watchdog(UnixStream::connect(&reached.uds_path))
            .await
            .unwrap();
        socket.write_all(shown).await.unwrap();
        let mut answer = Vec::new();
        // The connection may be reset or closed normally.
        let _ = with_watchdog(socket.read_to_end(&mut answer)).await;
        assert!(answer.is_empty());
        eventually(async || cart.quic.rejection_counters().unauthenticated == rejected).await;
    }
    // A valid certificate is not enough without the token, nor with the token of another node's connection.
    let address = SocketAddr::from(([127, 0, 0, 1], reached.tcp_port));
    let as_node = |node: &str| Tls::new(&harness.identity(node)).unwrap().tcp_client(&cart.name);
    let token = super::super::side_connection::handshake::HandshakeToken::derive(
        &peer_connection(&web).connection,
        super::super::side_connection::handshake::Side::Dialer,
        TransportChoice::Tcp,
    );
    let mut stolen = bytes::BytesMut::new();
    encode_mux_hello(VERSION, token.unwrap().bytes(), &mut stolen);
    for (rejected, node, shown) in [(3, "web", &wrong), (4, "email", &stolen)] {
        let socket = with_watchdog(TcpStream::connect(address)).await.unwrap();
        let connector = tokio_rustls::TlsConnector::from(as_node(node));
        let name = rustls::pki_types::ServerName::try_from(SERVER_NAME).unwrap();
        let mut stream = with_watchdog(connector.connect(name, socket)).await.unwrap();
        stream.write_all(shown).await.unwrap();
        let mut answer = Vec::new();
        let _ = with_watchdog(stream.read_to_end(&mut answer)).await;
        assert!(answer.is_empty(), "{node}");
        eventually(async || cart.quic.rejection_counters().unauthenticated == rejected).await;
    }
    // A certificate of another CA fails in the TLS handshake.
    let other_cluster = Harness::new();
    let foreign_tls = Tls::new(&other_cluster.identity("web"))
        .unwrap()
        .tcp_client(&cart.name);
    let socket = with_watchdog(TcpStream::connect(address)).await.unwrap();
    let connector = tokio_rustls::TlsConnector::from(foreign_tls);
    let name = rustls::pki_types::ServerName::try_from(SERVER_NAME).unwrap();
    assert!(with_watchdog(connector.connect(name, socket)).await.is_err());
    eventually(async || cart.quic.rejection_counters().unauthenticated == 5).await;
    // Other connections are not affected.
    with_watchdog(dial(&web, &cart, "tcp").dispatch(call("echo", "")))
        .await
        .unwrap();
}

#[tokio::test]
async fn malformed_frames_close_only_side_connection() {
    let harness = Harness::new();
    let (web, cart) = pair(&harness);
    let client = dial(&web, &cart, "uds");
    with_watchdog(client.dispatch(call("echo", ""))).await.unwrap();
    let connection = peer_connection(&web);
    let mut socket = with_watchdog(UnixStream::connect(&connection.peer_addresses.uds_path))
        .await
        .unwrap();
    let token = super::super::side_connection::handshake::HandshakeToken::derive(
        &connection.connection,
        super::super::side_connection::handshake::Side::Dialer,
        TransportChoice::Uds,
    );
    let mut hello = bytes::BytesMut::new();
    encode_mux_hello(VERSION, token.unwrap().bytes(), &mut hello);
    socket.write_all(&hello).await.unwrap();
    let mut answer = [0; MUX_TOKEN_BYTES];
    with_watchdog(socket.read_exact(&mut answer)).await.unwrap();
    socket.write_all(b"\x01\x09\x00").await.unwrap();
    let mut rest = Vec::new();
    let _ = with_watchdog(socket.read_to_end(&mut rest)).await;
    eventually(async || cart.quic.rejection_counters().malformed == 1).await;
    with_watchdog(client.dispatch(call("echo", ""))).await.unwrap();
    assert!(connection.is_open());
}

#[tokio::test]
async fn codec_loopback_behaves_like_a_peer() {
    let callee = FakeHandler::new();
    let loopback = CodecLoopback::wrap(Arc::clone(&callee) as Dispatcher);
    for sampled in [false, true] {
        let mut sent = call("echo", "hello");
        sent.trace.sampled = sampled;
        let reply = with_watchdog(loopback.dispatch(sent.clone())).await.unwrap();
        assert_eq!(reply.value, "hello");
        assert_eq!(reply.stages.is_some(), sampled);
        let seen = callee.received_calls().pop().unwrap();
        assert_eq!(
            (&seen.caller, &seen.handler, &seen.function),
            (&sent.caller, &sent.handler, &sent.function)
        );
        assert_eq!(
            (seen.trace, seen.hop, seen.type_hash),
            (sent.trace, sent.hop, sent.type_hash)
        );
        assert!(seen.deadline <= sent.deadline + WATCHDOG);
    }
    let mut staged = call("staged", "x");
    staged.trace.sampled = true;
    let stages = with_watchdog(loopback.dispatch(staged))
        .await
        .unwrap()
        .stages
        .unwrap();
    let parts = stages.decode + stages.wait + stages.run + stages.outgoing + stages.encode;
    assert!(stages.total > 0 && parts == stages.total, "{stages:?}");
    assert!(
        with_watchdog(loopback.dispatch(call("err", "no")))
            .await
            .unwrap()
            .is_err
    );
    let error = with_watchdog(loopback.dispatch(call("trap", "")))
        .await
        .unwrap_err();
    assert_eq!(
        error,
        CallError::new(ErrorCode::Trapped, "unreachable executed").with_detail("at f")
    );
    assert_eq!(
        error_code(with_watchdog(loopback.dispatch(call("huge", ""))).await),
        ErrorCode::Trapped
    );
    let too_large = call("echo", vec![0; 17 << 20]);
    assert_eq!(
        error_code(with_watchdog(loopback.dispatch(too_large)).await),
        ErrorCode::Invalid
    );
    let unresolved = Call {
        handler: None,
        ..call("echo", "")
    };
    assert_eq!(
        error_code(with_watchdog(loopback.dispatch(unresolved)).await),
        ErrorCode::Internal
    );
}
