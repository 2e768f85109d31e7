//! Tests of nodes on several machines, each with its own loopback address: versions, epochs, removal, probes, joining.

use cleave_protocol::control::{NodeRoute, Routes, incarnation};
use cleave_protocol::machine::{JoinReply, JoinRequest};
use cleave_protocol::{MachineName, NetworkEmulation, TransportChoice, TransportOptions};
use futures_util::future::BoxFuture;

use super::super::{
    Error, JoinAttempt, JoinConnection, JoinService, RejectionCounters, generate_key, signing_request,
};
use super::*;

/// Returns the config of a node on another machine.
fn config_at(harness: &Harness, node: &str, last_octet: u8) -> Config {
    Config {
        listen: SocketAddr::from(([127, 0, 0, last_octet], 0)),
        socket_directory: Some(harness.dir.path().join("sockets")),
        ..harness.config(node)
    }
}

/// Returns routes that are long enough to be compressed.
fn long_routes() -> Control {
    let node = |port| NodeRoute {
        name: NodeName::home(),
        address: SocketAddr::from(([10, 0, 0, 1], port)),
        incarnation: 1,
    };
    Control::Routes(Box::new(Routes {
        nodes: (0..1_000).map(node).collect(),
        handlers: vec![cleave_protocol::control::HandlerRoute {
            name: HandlerName::parse("cart").unwrap(),
            node: NodeName::home(),
            artifact: "ab".into(),
            http: false,
            limits: cleave_protocol::control::Limits::default(),
            grants: cleave_protocol::Grants::default(),
        }],
        ..Routes::default()
    }))
}

#[tokio::test]
async fn machines_exchange_calls_and_long_messages() {
    let harness = Harness::new();
    let home = Node::start(config_at(&harness, "home", 1));
    let mut cart = Node::start(config_at(&harness, "cart", 2));
    let address = cart.quic.local_addr();
    // The Unix socket does not reach another machine.
    for choice in [TransportChoice::Quic, TransportChoice::Tcp, TransportChoice::Uds] {
        let client =
            home.quic
                .client_with_transport(choice, NetworkEmulation::default(), &cart.name, address, 1);
        let reply = with_watchdog(client.dispatch(call("echo", "hello"))).await;
        assert_eq!(reply.unwrap().value, "hello", "{choice:?}");
    }
    with_watchdog(home.quic.send(&cart.name, address, long_routes()))
        .await
        .unwrap();
    let received = with_watchdog(cart.control.recv()).await;
    assert_eq!(received, Some((home.name.clone(), long_routes())));
    assert_eq!(cart.quic.rejection_counters(), RejectionCounters::default());
}

#[tokio::test]
async fn fastest_is_a_unix_socket_within_the_machine_and_quic_to_others() {
    let harness = Harness::new();
    let start = |node, last_octet| Node::start(config_at(&harness, node, last_octet));
    let home = start("home", 1);
    let near = start("cart", 1);
    let far = start("cart@b", 2);
    let fastest = TransportOptions::default().with_suffix_part("fastest");
    let config = fastest.unwrap().resolve();
    for (callee, expected) in [(&near, TransportChoice::Uds), (&far, TransportChoice::Quic)] {
        let address = callee.quic.local_addr();
        let client =
            home.quic
                .client_with_transport(config.between_nodes, config.emulation, &callee.name, address, 1);
        let reply = with_watchdog(client.dispatch(call("echo", "hello"))).await;
        assert_eq!(reply.unwrap().value, "hello", "{expected:?}");
        assert_eq!(home.quic.transport_to(address, config.between_nodes), expected);
        let connections = home.quic.connections();
        let connection = connections
            .iter()
            .find(|connection| connection.peer.node == callee.name)
            .unwrap();
        // Calls over QUIC use the peer connection itself.
        let side_connections = connection.side_connections.open_connections().len();
        assert_eq!(side_connections, usize::from(expected == TransportChoice::Uds));
    }
}

#[tokio::test]
async fn only_agents_outlive_their_epoch() {
    let harness = Harness::new();
    let start = |node, epoch| {
        Node::start(Config {
            incarnation: incarnation(epoch, 1),
            ..harness.config(node)
        })
    };
    let home = start("home", 7);
    let cart = start("cart", 6);
    let agent = start("@b", 0);
    let call_to = async |node: &Node, handler: &str| {
        let client = home.quic.client(&node.name, node.quic.local_addr(), 0);
        let call = Call {
            handler: Some(name(handler)),
            ..call("echo", "")
        };
        with_watchdog(client.dispatch(call)).await
    };
    assert_eq!(error_code(call_to(&cart, "cart").await), ErrorCode::Unreachable);
    assert!(call_to(&agent, "b").await.is_ok());
    // The agent refuses an earlier home once it has seen a later one.
    agent.quic.peer_down(&home.name, incarnation(8, 0));
    for _ in 0..2 {
        assert_eq!(error_code(call_to(&agent, "b").await), ErrorCode::Unreachable);
    }
}

#[tokio::test]
async fn removed_machine_loses_its_connections() {
    let harness = Harness::new();
    let home = harness.node("home");
    let cart = harness.node("cart@b");
    let machine = MachineName::parse("b").unwrap();
    home.quic.set_machines(HashSet::from([machine]));
    let address = home.quic.local_addr();
    let ready = || Control::Ready {
        generation: 1,
        failed: Vec::new(),
    };
    with_watchdog(cart.quic.send(&home.name, address, ready()))
        .await
        .unwrap();
    home.quic.set_machines(HashSet::new());
    eventually(async || cart.quic.connections().is_empty()).await;
    let refused = with_watchdog(cart.quic.send(&home.name, address, ready())).await;
    assert!(matches!(refused, Err(Error::Unreachable { .. })), "{refused:?}");
    let text = refused.unwrap_err().to_string();
    assert_eq!(text.matches("cannot reach node").count(), 1, "{text}");
    eventually(async || home.quic.rejection_counters().unauthenticated == 1).await;
}

#[tokio::test]
async fn nodes_prove_their_address_when_there_are_many_connections() {
    let harness = Harness::new();
    // From the second connection on, the sender of the first packet may be forged.
    let home = Node::start(Config {
        connections_max: 8,
        ..config_at(&harness, "home", 1)
    });
    let others = [("cart", 2), ("email", 3), ("ad", 4)];
    let others = others.map(|(node, last_octet)| Node::start(config_at(&harness, node, last_octet)));
    for node in &others {
        let ready = Control::Ready {
            generation: 1,
            failed: Vec::new(),
        };
        let sent = node.quic.send(&home.name, home.quic.local_addr(), ready);
        with_watchdog(sent).await.unwrap();
    }
    assert_eq!(home.quic.connections().len(), others.len());
    assert_eq!(home.quic.rejection_counters(), RejectionCounters::default());
}

#[tokio::test]
async fn probe_verifies_the_node_and_leaves_no_connection() {
    let harness = Harness::new();
    let home = harness.node("home");
    let cart = harness.node("cart");
    let address = cart.quic.local_addr();
    assert!(with_watchdog(home.quic.probe(&cart.name, address)).await.is_ok());
    let other = with_watchdog(home.quic.probe(&node_name("email"), address)).await;
    assert!(other.is_err());
    eventually(async || cart.quic.endpoint.open_connections() == 0).await;
    assert!(cart.quic.connections().is_empty());
}

/// Admits every machine, and records what it asked for.
struct Admission {
    authority: CertificateAuthority,
    attempts: Mutex<Vec<JoinAttempt>>,
}

impl JoinService for Admission {
    fn join(&self, attempt: JoinAttempt) -> BoxFuture<'_, JoinReply> {
        let agent = NodeName::agent(&attempt.request.name);
        let signed = self.authority.sign(&agent, &attempt.request.csr_pem);
        let (authority_pem, certificate_pem) = signed.unwrap();
        self.attempts.lock().push(attempt);
        Box::pin(async move {
            JoinReply::Accepted {
                authority_pem,
                certificate_pem,
            }
        })
    }
}

fn join_request(csr_pem: &str) -> JoinRequest {
    JoinRequest {
        token: None,
        name: MachineName::parse("b").unwrap(),
        listen: loopback(),
        csr_pem: csr_pem.to_owned(),
        release: "0.1.0".to_owned(),
        wire: (2, 3),
        unix_ms: 0,
    }
}

#[tokio::test]
async fn machine_joins_and_becomes_a_node() {
    let harness = Harness::new();
    let home = harness.node("home");
    let directory = harness.dir.path().join("identity");
    let admission = Arc::new(Admission {
        authority: CertificateAuthority::open(&directory, &Clock::system()).unwrap(),
        attempts: Mutex::default(),
    });
    home.quic
        .serve_joins(Arc::clone(&admission) as Arc<dyn JoinService>);
    let address = SocketAddr::from(([127, 0, 0, 1], home.quic.hello.tcp_port));
    let fingerprint = harness.authority.fingerprint();
    let join = async |identity: Option<&Identity>, csr_pem: &str| {
        let connection = with_watchdog(JoinConnection::open(address, fingerprint, identity)).await;
        let connection = connection.unwrap();
        assert_eq!(connection.local_ip(), Some(address.ip()));
        with_watchdog(connection.join(&join_request(csr_pem)))
            .await
            .unwrap()
    };
    let agent = node_name("@b");
    let key_pem = generate_key(&agent).unwrap();
    let csr_pem = signing_request(&agent, &key_pem).unwrap();
    let JoinReply::Accepted {
        authority_pem,
        certificate_pem,
    } = join(None, &csr_pem).await
    else {
        panic!("the machine is admitted");
    };
    let identity = Identity {
        node: agent.clone(),
        authority_pem,
        certificate_pem,
        key_pem,
    };
    let machine = Node::start(Config {
        identity: identity.clone(),
        ..harness.config("b")
    });
    let client = home.quic.client(&machine.name, machine.quic.local_addr(), 0);
    let call = Call {
        handler: Some(name("b")),
        ..call("echo", "")
    };
    with_watchdog(client.dispatch(call)).await.unwrap();

    // With its certificate, it is recognized. The certificate proves nothing about another key.
    join(Some(&identity), &csr_pem).await;
    let other_key = generate_key(&agent).unwrap();
    join(Some(&identity), &signing_request(&agent, &other_key).unwrap()).await;
    let attempts = admission.attempts.lock();
    let certified: Vec<_> = attempts.iter().map(|attempt| attempt.certified.clone()).collect();
    assert_eq!(certified, [None, Some(agent), None]);
    assert_eq!(attempts[0].key_hash, attempts[1].key_hash);
    assert_ne!(attempts[0].key_hash, attempts[2].key_hash);
}

#[tokio::test]
async fn machine_and_home_reject_strangers() {
    let harness = Harness::new();
    let home = harness.node("home");
    let cart = harness.node("cart");
    let address = |node: &Node| SocketAddr::from(([127, 0, 0, 1], node.quic.hello.tcp_port));
    let foreign = with_watchdog(JoinConnection::open(address(&home), [7; 32], None)).await;
    assert!(
        matches!(foreign, Err(Error::ForeignCluster { .. })),
        "{foreign:?}"
    );
    let fingerprint = harness.authority.fingerprint();
    let not_home = with_watchdog(JoinConnection::open(address(&cart), fingerprint, None)).await;
    assert!(matches!(not_home, Err(Error::Home { .. })), "{not_home:?}");
    // Without a service, home admits nobody.
    let connection = JoinConnection::open(address(&home), fingerprint, None)
        .await
        .unwrap();
    assert!(
        with_watchdog(connection.join(&join_request("nothing")))
            .await
            .is_err()
    );
    let admission = Admission {
        authority: CertificateAuthority::open(&harness.dir.path().join("identity"), &Clock::system())
            .unwrap(),
        attempts: Mutex::default(),
    };
    home.quic.serve_joins(Arc::new(admission));
    let connection = JoinConnection::open(address(&home), fingerprint, None)
        .await
        .unwrap();
    let reply = with_watchdog(connection.join(&join_request("nothing")))
        .await
        .unwrap();
    assert!(matches!(reply, JoinReply::Refused { reason, .. } if reason.contains("signing request of `b`")));
}
