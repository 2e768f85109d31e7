//! Tests with unauthenticated peers and malformed frames: they are rejected and counted, and do not affect other peers.

use bytes::BytesMut;
use cleave_common::test_seed;
use cleave_protocol::frame::{self, CallHead, ControlKind, Hello, MuxHead, MuxKind, SHARED_STREAM, VERSION};
use quinn::{Connection, ConnectionError, Endpoint, SendStream};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use rustls::ClientConfig;
use rustls::client::ResolvesClientCert;
use rustls::sign::CertifiedKey;

use super::super::peer_connection::CloseReason;
use super::super::tls::{SERVER_NAME, Tls};
use super::super::{RejectionCounters, control};
use super::*;

/// Returns the hello of a node without listeners for side connections.
fn hello() -> Hello {
    Hello {
        version: VERSION,
        incarnation: 1,
        tcp_port: 0,
        uds_path: String::new(),
    }
}

#[derive(Debug)]
struct NoCertificate;

impl ResolvesClientCert for NoCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[rustls::SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        None
    }

    fn has_certs(&self) -> bool {
        false
    }
}

/// A peer that uses quinn directly. The endpoint must live as long as the connection.
struct RawPeer {
    _endpoint: Endpoint,
    connection: Connection,
    control: Option<SendStream>,
}

impl RawPeer {
    /// Dials a node. Returns the error of the handshake, or the reason for which the connection was closed right after
    /// it.
    async fn dial(
        identity: &Identity,
        to: &Node,
        alter: impl FnOnce(&mut ClientConfig),
    ) -> Result<Self, ConnectionError> {
        let mut config = Tls::new(identity).unwrap().client_config(&to.name);
        alter(&mut config);
        let config = quinn::crypto::rustls::QuicClientConfig::try_from(config).unwrap();
        let endpoint = Endpoint::client(loopback()).unwrap();
        let connecting = endpoint
            .connect_with(
                quinn::ClientConfig::new(Arc::new(config)),
                to.quic.local_addr(),
                SERVER_NAME,
            )
            .unwrap();
        Ok(Self {
            connection: with_watchdog(connecting).await?,
            _endpoint: endpoint,
            control: None,
        })
    }

    /// Dials a node and exchanges hellos.
    async fn connect_with_hello(harness: &Harness, to: &Node) -> Self {
        let mut raw = Self::dial(&harness.identity("web"), to, |_| {}).await.unwrap();
        let mut control = raw.connection.open_uni().await.unwrap();
        control
            .write_chunk(control::encode_hello(&hello()))
            .await
            .unwrap();
        with_watchdog(raw.connection.accept_uni()).await.unwrap();
        raw.control = Some(control);
        raw
    }

    /// Dials a node, exchanges hellos and announces a caller.
    async fn connect_with_caller(harness: &Harness, to: &Node) -> Self {
        let mut raw = Self::connect_with_hello(harness, to).await;
        let mut callers = BytesMut::new();
        frame::encode_callers(0, &[name("web")], &mut callers);
        let mut out = BytesMut::new();
        frame::encode_frame(ControlKind::Callers, &callers, &mut out);
        raw.send_control(&out).await;
        raw
    }

    async fn send_control(&mut self, bytes: &[u8]) {
        self.control.as_mut().unwrap().write_all(bytes).await.unwrap();
    }

    /// Opens a call stream, writes these bytes and finishes it.
    async fn open_call_stream(&self, bytes: &[u8]) -> quinn::RecvStream {
        let (mut send, recv) = self.connection.open_bi().await.unwrap();
        send.write_all(bytes).await.unwrap();
        send.finish().unwrap();
        recv
    }

    async fn expect_close(&self, close: CloseReason) {
        match with_watchdog(self.connection.closed()).await {
            ConnectionError::ApplicationClosed(closed) => {
                assert_eq!(closed.error_code.into_inner(), close as u64);
            }
            other => panic!("closed as {close:?}, not because {other}"),
        }
    }
}

fn call_head(args: &[u8]) -> CallHead {
    CallHead {
        stages: false,
        caller: 0,
        function: 0,
        remaining: WATCHDOG,
        hop: 0,
        trace: call("echo", "").trace,
        len: args.len(),
        has_body: false,
        propagated_len: 0,
        part_len: 0,
    }
}

fn call_frame(args: &[u8]) -> Vec<u8> {
    encode_frame(call_head(args), args)
}

fn encode_frame(head: CallHead, args: &[u8]) -> Vec<u8> {
    let mut out = BytesMut::new();
    frame::encode_call(&head, &mut out);
    out.extend_from_slice(args);
    out.to_vec()
}

/// Reads an error reply and returns its code.
async fn read_error_code(mut recv: quinn::RecvStream) -> ErrorCode {
    let reply = with_watchdog(recv.read_to_end(4096)).await.unwrap();
    let (head, taken) = frame::decode_reply(&reply, false).unwrap().unwrap();
    assert_eq!(head.status, frame::Status::Failed);
    frame::decode_error(&reply[taken..]).unwrap().code
}

/// Starts `cart` and a witness: a client that is already connected and must not be affected by the test.
async fn start_with_witness(harness: &Harness) -> (Node, Node, Arc<PeerClient>) {
    let cart = harness.node("cart");
    let home = harness.node("home");
    let witness = home.client(&cart);
    with_watchdog(witness.dispatch(call("echo", ""))).await.unwrap();
    (cart, home, witness)
}

async fn expect_witness_served(cart: &Node, home: &Node, witness: &PeerClient) {
    with_watchdog(witness.dispatch(call("echo", "well?")))
        .await
        .unwrap();
    assert_eq!(
        home.quic.endpoint.open_connections(),
        1,
        "over the connection from before"
    );
    assert_eq!(
        cart.handler.received_calls().len(),
        2,
        "no call of the other peer ran"
    );
}

async fn expect_unauthenticated(identity: &Identity, cart: &Node, alter: impl FnOnce(&mut ClientConfig)) {
    let before = cart.quic.rejection_counters().unauthenticated;
    // A TLS 1.3 client completes the handshake before the listener has verified its certificate.
    if let Ok(raw) = RawPeer::dial(identity, cart, alter).await {
        let reason = with_watchdog(raw.connection.closed()).await;
        assert!(
            !matches!(reason, ConnectionError::TimedOut | ConnectionError::LocallyClosed),
            "{reason}"
        );
    }
    eventually(async || cart.quic.rejection_counters().unauthenticated == before + 1).await;
}

#[tokio::test]
async fn rejects_unauthenticated_peers() {
    let harness = Harness::new();
    let (cart, home, witness) = start_with_witness(&harness).await;
    let ours = harness.identity("web");
    // No certificate, then a valid certificate with another ALPN protocol.
    expect_unauthenticated(&ours, &cart, |config| {
        config.client_auth_cert_resolver = Arc::new(NoCertificate)
    })
    .await;
    expect_unauthenticated(&ours, &cart, |config| {
        config.alpn_protocols = vec![b"cleave/0".to_vec()]
    })
    .await;
    expect_unauthenticated(&ours, &cart, |config| config.alpn_protocols = vec![]).await;
    // A certificate of another CA. The client trusts the right one.
    let theirs = Identity {
        authority_pem: ours.authority_pem.clone(),
        ..Harness::new().identity("web")
    };
    expect_unauthenticated(&theirs, &cart, |_| {}).await;
    // A certificate with the callee's own name.
    expect_unauthenticated(&harness.identity("cart"), &cart, |_| {}).await;
    assert_eq!(
        cart.quic.rejection_counters(),
        RejectionCounters {
            unauthenticated: 5,
            ..RejectionCounters::default()
        }
    );
    expect_witness_served(&cart, &home, &witness).await;
}

#[tokio::test]
async fn client_rejects_wrong_node_identity() {
    let harness = Harness::new();
    let (web, cart) = harness.pair();
    let email = web.quic.client(&node_name("email"), cart.quic.local_addr(), 1);
    assert_eq!(
        error_code(with_watchdog(email.dispatch(call("echo", ""))).await),
        ErrorCode::Unreachable
    );
    let later = web.quic.client(&cart.name, cart.quic.local_addr(), 2);
    assert_eq!(
        error_code(with_watchdog(later.dispatch(call("echo", ""))).await),
        ErrorCode::Unreachable
    );
    let elsewhere = Harness::new().node("cart");
    assert_eq!(
        error_code(with_watchdog(web.client(&elsewhere).dispatch(call("echo", ""))).await),
        ErrorCode::Unreachable
    );
    assert!(cart.handler.received_calls().is_empty() && elsewhere.handler.received_calls().is_empty());
    with_watchdog(web.client(&cart).dispatch(call("echo", "")))
        .await
        .unwrap();
}

#[tokio::test]
async fn malformed_call_closes_only_its_connection() {
    let harness = Harness::new();
    let (cart, home, witness) = start_with_witness(&harness).await;
    cart.quic
        .set_callers(&node_name("web"), HashSet::from([name("web")]));
    let frame_bytes = call_frame(b"arguments");
    let mut bad: Vec<Vec<u8>> = (0..frame_bytes.len())
        .map(|end| frame_bytes[..end].to_vec())
        .collect();
    bad.push([frame_bytes.as_slice(), b"!"].concat());
    // A head that announces 17 MiB is rejected before the body arrives.
    let mut too_long = frame_bytes[..frame_bytes.len() - 10].to_vec();
    too_long.extend([0x80, 0x80, 0x80 | 0x44, 0x00].into_iter().take(2));
    too_long.extend([0xc0, 0x08]);
    bad.push(too_long);
    let mut rng = StdRng::seed_from_u64(test_seed::seed().into());
    for len in [1, 7, 64, 1000, 20_000] {
        let mut bytes = vec![0; len];
        rng.fill_bytes(&mut bytes);
        bytes[0] |= 0x80;
        bad.push(bytes);
    }
    let count = bad.len() as u64;
    for bytes in bad {
        let raw = RawPeer::connect_with_caller(&harness, &cart).await;
        raw.open_call_stream(&bytes).await;
        raw.expect_close(CloseReason::Malformed).await;
    }
    assert_eq!(
        cart.quic.rejection_counters(),
        RejectionCounters {
            malformed: count,
            ..RejectionCounters::default()
        }
    );
    expect_witness_served(&cart, &home, &witness).await;
}

#[tokio::test]
async fn rejects_unannounced_caller_with_message() {
    let harness = Harness::new();
    let (cart, home, witness) = start_with_witness(&harness).await;
    let raw = RawPeer::connect_with_hello(&harness, &cart).await;
    let recv = raw.open_call_stream(&call_frame(b"")).await;
    assert_eq!(read_error_code(recv).await, ErrorCode::Rejected);
    expect_witness_served(&cart, &home, &witness).await;
}

#[tokio::test]
async fn rejects_invalid_control_streams() {
    let harness = Harness::new();
    let (cart, home, witness) = start_with_witness(&harness).await;
    let mark = |kind, body: &[u8]| {
        let mut out = BytesMut::new();
        frame::encode_frame(kind, body, &mut out);
        out.to_vec()
    };
    let mut gap = BytesMut::new();
    frame::encode_callers(1, &[name("web")], &mut gap);
    let routes = Control::Routes(Box::default());
    let bad = [
        vec![0, 0],
        vec![200],
        control::encode_hello(&hello()).to_vec(),
        mark(ControlKind::Callers, &gap),
        mark(ControlKind::Exports, b"nonsense"),
        mark(ControlKind::Control, b"\xff\xff"),
        mark(ControlKind::Deflated, b"\xff\xff"),
        mark(ControlKind::Sync, &[0x80, 0x00]),
        // Only the home node may send these.
        frame::encode_control(&routes).unwrap().to_vec(),
        frame::encode_control(&Control::Drain).unwrap().to_vec(),
    ];
    for bytes in &bad {
        let mut raw = RawPeer::connect_with_hello(&harness, &cart).await;
        raw.send_control(bytes).await;
        raw.expect_close(CloseReason::Malformed).await;
    }
    assert_eq!(cart.quic.rejection_counters().malformed, bad.len() as u64);
    expect_witness_served(&cart, &home, &witness).await;
}

#[tokio::test]
async fn rejects_other_protocol_version() {
    let harness = Harness::new();
    let (cart, home, witness) = start_with_witness(&harness).await;
    let raw = RawPeer::dial(&harness.identity("web"), &cart, |_| {})
        .await
        .unwrap();
    let mut control = raw.connection.open_uni().await.unwrap();
    let mut out = BytesMut::new();
    let hello = Hello {
        version: VERSION + 1,
        ..hello()
    };
    frame::encode_hello(&hello, &mut out);
    control.write_all(&out).await.unwrap();
    match with_watchdog(raw.connection.closed()).await {
        ConnectionError::ApplicationClosed(closed) => {
            let reason = String::from_utf8_lossy(&closed.reason).into_owned();
            let version = format!("version {}", VERSION + 1);
            assert!(reason.contains(&version), "{reason}");
        }
        other => panic!("{other}"),
    }
    assert_eq!(cart.quic.rejection_counters().unauthenticated, 1);
    expect_witness_served(&cart, &home, &witness).await;
}

#[tokio::test]
async fn unknown_function_id_is_not_found() {
    let harness = Harness::new();
    let (cart, home, witness) = start_with_witness(&harness).await;
    cart.quic
        .set_callers(&node_name("web"), HashSet::from([name("web")]));
    let raw = RawPeer::connect_with_caller(&harness, &cart).await;
    for function in [FUNCTIONS.len() as u32, 1 << 16, u32::MAX] {
        let head = CallHead {
            function,
            ..call_head(b"arguments")
        };
        let recv = raw.open_call_stream(&encode_frame(head, b"arguments")).await;
        assert_eq!(read_error_code(recv).await, ErrorCode::NotFound, "{function}");
    }
    assert_eq!(
        cart.quic.rejection_counters(),
        RejectionCounters::default(),
        "an id may be behind: no harm is meant"
    );
    expect_witness_served(&cart, &home, &witness).await;
}

#[tokio::test]
async fn malformed_body_closes_its_connection() {
    let harness = Harness::new();
    let (cart, home, witness) = start_with_witness(&harness).await;
    cart.quic
        .set_callers(&node_name("web"), HashSet::from([name("web")]));
    let collect = FUNCTIONS
        .iter()
        .position(|function| *function == "collect")
        .unwrap();
    // An unknown end, too much data at once, and data behind the end.
    for (count, body) in [&b"\x00\x09"[..], b"\x81\x80\x04", b"\x01a\x00\x00b"]
        .into_iter()
        .enumerate()
    {
        let raw = RawPeer::connect_with_caller(&harness, &cart).await;
        let head = CallHead {
            function: collect as u32,
            has_body: true,
            ..call_head(b"")
        };
        let _reply = raw.open_call_stream(&encode_frame(head, body)).await;
        raw.expect_close(CloseReason::Malformed).await;
        assert_eq!(cart.quic.rejection_counters().malformed, count as u64 + 1);
    }
    with_watchdog(witness.dispatch(call("echo", "well?")))
        .await
        .unwrap();
    assert_eq!(home.quic.endpoint.open_connections(), 1);
}

#[tokio::test]
async fn malformed_shared_stream_ends_alone_and_has_no_successor() {
    let harness = Harness::new();
    let (cart, home, witness) = start_with_witness(&harness).await;
    cart.quic
        .set_callers(&node_name("web"), HashSet::from([name("web")]));
    let raw = RawPeer::connect_with_caller(&harness, &cart).await;
    let (mut send, mut recv) = raw.connection.open_bi().await.unwrap();
    // The first call arrives together with the mark.
    let first = call_frame(b"arguments");
    let head = MuxHead {
        stream: 1,
        kind: MuxKind::Fin,
        len: first.len(),
    };
    let mut bytes = BytesMut::from(&[SHARED_STREAM][..]);
    frame::encode_mux(&head, &mut bytes);
    bytes.extend_from_slice(&first);
    send.write_all(&bytes).await.unwrap();
    let expected = b"\x01\x01\x0b\x00\x09arguments";
    let mut reply = vec![0; expected.len()];
    with_watchdog(recv.read_exact(&mut reply)).await.unwrap();
    assert_eq!(reply, expected);

    send.write_all(b"\x02\x09\x00").await.unwrap();
    let rest = with_watchdog(recv.read_to_end(64)).await.unwrap();
    assert_eq!(rest, b"");
    eventually(async || cart.quic.rejection_counters().malformed == 1).await;
    // The connection still works, but has no second shared stream.
    let mut recv = raw.open_call_stream(&call_frame(b"arguments")).await;
    let reply = with_watchdog(recv.read_to_end(64)).await.unwrap();
    assert_eq!(reply, b"\x00\x09arguments");
    raw.open_call_stream(&[SHARED_STREAM]).await;
    raw.expect_close(CloseReason::Malformed).await;
    assert_eq!(cart.quic.rejection_counters().malformed, 2);
    with_watchdog(witness.dispatch(call("echo", "well?")))
        .await
        .unwrap();
    assert_eq!(home.quic.endpoint.open_connections(), 1);
}

#[tokio::test]
async fn missing_arguments_end_at_deadline() {
    let harness = Harness::new();
    let (cart, home, witness) = start_with_witness(&harness).await;
    cart.quic
        .set_callers(&node_name("web"), HashSet::from([name("web")]));
    let raw = RawPeer::connect_with_caller(&harness, &cart).await;
    let head = CallHead {
        remaining: Duration::from_millis(20),
        ..call_head(b"arguments")
    };
    let mut slow = Vec::new();
    for _ in 0..100 {
        let (mut send, recv) = raw.connection.open_bi().await.unwrap();
        send.write_all(&encode_frame(head, b"argu")[..]).await.unwrap();
        slow.push((send, recv));
    }
    for (_send, recv) in slow {
        assert_eq!(read_error_code(recv).await, ErrorCode::Deadline);
    }
    eventually(async || cart.quic.incoming_calls.count() == 0).await;
    expect_witness_served(&cart, &home, &witness).await;
}

#[tokio::test]
async fn incomplete_head_closes_only_its_connection() {
    let harness = Harness::new();
    let (cart, home, witness) = start_with_witness(&harness).await;
    let raw = RawPeer::connect_with_caller(&harness, &cart).await;
    let mut slow = Vec::new();
    for _ in 0..100 {
        let (mut send, recv) = raw.connection.open_bi().await.unwrap();
        send.write_all(&call_frame(b"")[..1]).await.unwrap();
        slow.push((send, recv));
    }
    raw.expect_close(CloseReason::Malformed).await;
    eventually(async || cart.quic.incoming_calls.count() == 0).await;
    expect_witness_served(&cart, &home, &witness).await;
}

/// Forwards datagrams between a node and its peer, and records those sent to the node.
struct UdpProxy {
    address: SocketAddr,
    recorded: Arc<Mutex<Vec<Vec<u8>>>>,
}

impl UdpProxy {
    async fn start(node: &Node) -> Self {
        let socket = tokio::net::UdpSocket::bind(loopback()).await.unwrap();
        let address = socket.local_addr().unwrap();
        let recorded = Arc::<Mutex<Vec<Vec<u8>>>>::default();
        let to = node.quic.local_addr();
        let recording = Arc::clone(&recorded);
        node.tasks.spawn("tap", async move {
            let mut from = None;
            let mut datagram = vec![0; 1 << 16];
            while let Ok((len, source)) = socket.recv_from(&mut datagram).await {
                let datagram = &datagram[..len];
                if source == to {
                    let back = from.expect("the node answers");
                    socket.send_to(datagram, back).await.unwrap();
                } else {
                    from = Some(source);
                    recording.lock().push(datagram.to_vec());
                    socket.send_to(datagram, to).await.unwrap();
                }
            }
        });
        Self { address, recorded }
    }
}

#[tokio::test]
async fn replayed_packets_run_no_call() {
    let harness = Harness::new();
    let (cart, home, witness) = start_with_witness(&harness).await;
    let web = harness.node("web");
    cart.allow_callers(&web, &["web"]);
    let proxy = UdpProxy::start(&cart).await;
    let client = web.quic.client(&cart.name, proxy.address, 1);
    with_watchdog(client.dispatch(call("echo", "pay"))).await.unwrap();
    with_watchdog(web.quic.drain(WATCHDOG)).await.unwrap();
    let ran = cart.handler.received_calls().len();
    let recorded = proxy.recorded.lock().clone();
    assert!(recorded.len() > 3, "a handshake, hellos and a call");
    // While the recorded connection still exists, replayed packets would count as late duplicates.
    eventually(async || cart.quic.endpoint.open_connections() == 1).await;
    let attacker = tokio::net::UdpSocket::bind(loopback()).await.unwrap();
    for _ in 0..3 {
        for datagram in &recorded {
            attacker.send_to(datagram, cart.quic.local_addr()).await.unwrap();
        }
    }
    // The replay starts a handshake that it cannot finish.
    eventually(async || cart.quic.rejection_counters().unauthenticated > 0).await;
    assert_eq!(cart.handler.received_calls().len(), ran, "nothing ran twice");
    // Only the witness is connected.
    eventually(async || cart.quic.endpoint.open_connections() == 1).await;
    assert_eq!(cart.quic.rejection_counters().malformed, 0);
    with_watchdog(witness.dispatch(call("echo", "well?")))
        .await
        .unwrap();
    assert_eq!(
        home.quic.endpoint.open_connections(),
        1,
        "over the connection from before"
    );
}

#[tokio::test]
async fn rejects_functions_not_imported_by_caller() {
    let harness = Harness::new();
    let (cart, home, witness) = start_with_witness(&harness).await;
    cart.quic
        .set_callers(&node_name("web"), HashSet::from([name("web")]));
    cart.permit(&["web"], &[exported("cart", "echo")]);
    let raw = RawPeer::connect_with_caller(&harness, &cart).await;
    let call_of = async |function: u32| {
        let head = CallHead {
            function,
            ..call_head(b"arguments")
        };
        raw.open_call_stream(&encode_frame(head, b"arguments")).await
    };
    // The first call waits for permissions that could still arrive. The others are rejected at once.
    for function in [1, 1, 2] {
        assert_eq!(
            read_error_code(call_of(function).await).await,
            ErrorCode::Rejected
        );
    }
    assert_eq!(
        cart.quic.rejection_counters(),
        RejectionCounters {
            unauthorized: 3,
            ..RejectionCounters::default()
        }
    );
    assert_eq!(
        cart.handler.received_calls().len(),
        1,
        "only the witness's call ran"
    );
    // A waiting call is accepted when its permission arrives. After the permission is removed, further calls are
    // rejected.
    cart.permit(&["web"], &[]);
    let waiting = call_of(3).await;
    eventually(async || cart.quic.incoming_calls.count() == 1).await;
    cart.permit(&["web"], &FUNCTIONS.map(|function| exported("cart", function)));
    eventually(async || cart.handler.received_calls().len() == 2).await;
    cart.handler.release_waits.add_permits(1);
    let mut answered = waiting;
    let reply = with_watchdog(answered.read_to_end(4096)).await.unwrap();
    assert_eq!(
        frame::decode_reply(&reply, false).unwrap().unwrap().0.status,
        frame::Status::Ok
    );
    cart.permit(&["web"], &[exported("cart", "echo")]);
    assert_eq!(read_error_code(call_of(3).await).await, ErrorCode::Rejected);
    with_watchdog(witness.dispatch(call("echo", "well?")))
        .await
        .unwrap();
    assert_eq!(home.quic.endpoint.open_connections(), 1);
}
