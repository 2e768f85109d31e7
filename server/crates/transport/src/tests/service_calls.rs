//! Tests of the calls of services, which share the task of their connection.

use futures_util::future::join_all;

use super::transports::{TRANSPORTS, dial, with_socket};
use super::*;

/// More than tokio lets one task do before it must yield.
const CALLS: usize = 300;

/// Starts a caller, and a node with the service `queue` and the handler `cart`.
fn pair(harness: &Harness, streams_max: u32) -> (Node, Node) {
    let web = with_socket(harness, "web");
    let server = Node::start(Config {
        socket_directory: Some(harness.dir.path().join("sockets")),
        streams_max,
        ..harness.config("cart")
    });
    let mut exports = vec![exported("cart", "task")];
    exports.extend(["wait", "panic", "task"].map(|function| exported("queue", function)));
    server.permit(&["web"], &exports);
    exports.push(exported("queue", "echo"));
    server.quic.set_exports(exports).unwrap();
    server.allow_callers(&web, &["web"]);
    (web, server)
}

fn service_call(function: &str, args: impl Into<Bytes>) -> Call {
    Call {
        handler: Some(HandlerName::queue()),
        ..call(function, args)
    }
}

async fn take(semaphore: &Semaphore, permits: usize) {
    semaphore.acquire_many(permits as u32).await.unwrap().forget();
}

#[tokio::test]
async fn only_small_calls_of_services_share_a_task() {
    let harness = Harness::new();
    let (web, server) = pair(&harness, 1_024);
    let client = dial(&web, &server, "uds");
    for (call, expected) in [
        (service_call("task", ""), 1),
        (service_call("task", vec![0; 5_000]), 10),
        (call("task", ""), 10),
    ] {
        let replies = with_watchdog(join_all((0..10).map(|_| client.dispatch(call.clone())))).await;
        let tasks: HashSet<_> = replies.into_iter().map(|reply| reply.unwrap().value).collect();
        assert_eq!(tasks.len(), expected);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn panic_and_cancellation_end_only_their_own_call() {
    for transport in TRANSPORTS {
        let harness = Harness::new();
        let (web, server) = pair(&harness, 1_024);
        let client = dial(&web, &server, transport);
        let service = &server.handler;
        let waiting = (0..CALLS).map(|n| client.dispatch(service_call("wait", n.to_string())));
        let others = async {
            take(&service.started_waits, CALLS).await;
            client.dispatch(service_call("panic", "")).await.unwrap_err();
            tokio::select! {
                _ = client.dispatch(service_call("wait", "")) => panic!("the call must not end yet"),
                () = take(&service.started_waits, 1) => {}
            }
            take(&service.cancelled_waits, 1).await;
            service.release_waits.add_permits(CALLS);
        };
        let (replies, ()) = with_watchdog(async { tokio::join!(join_all(waiting), others) }).await;
        for (n, reply) in replies.into_iter().enumerate() {
            assert_eq!(reply.unwrap().value, n.to_string(), "{transport}");
        }
        eventually(async || server.quic.incoming_calls.count() == 0).await;
    }
}

#[tokio::test]
async fn calls_continue_while_their_connection_waits_at_the_limit() {
    let harness = Harness::new();
    let (web, server) = pair(&harness, 4);
    // Each connection stays within its own limit, and both together exceed that of the peer.
    let clients = ["uds", "tcp"].map(|transport| dial(&web, &server, transport));
    let calls = (0..8).map(|n| clients[n % 2].dispatch(service_call("wait", "")));
    let releasing = async {
        take(&server.handler.started_waits, 4).await;
        for _ in 0..4 {
            server.handler.release_waits.add_permits(1);
            take(&server.handler.started_waits, 1).await;
            assert_eq!(server.quic.incoming_calls.count(), 4);
        }
        server.handler.release_waits.add_permits(4);
    };
    let (replies, ()) = with_watchdog(async { tokio::join!(join_all(calls), releasing) }).await;
    assert!(replies.iter().all(Result::is_ok), "{replies:?}");
}

#[tokio::test]
async fn end_of_the_connection_cancels_its_calls() {
    let harness = Harness::new();
    let (web, server) = pair(&harness, 1_024);
    let client = dial(&web, &server, "uds");
    let ending = async {
        take(&server.handler.started_waits, 1).await;
        web.tasks.cancel();
        take(&server.handler.cancelled_waits, 1).await;
    };
    let calling = client.dispatch(service_call("wait", ""));
    let (outcome, ()) = with_watchdog(async { tokio::join!(calling, ending) }).await;
    assert_eq!(error_code(outcome), ErrorCode::Unreachable);
    eventually(async || server.quic.incoming_calls.count() == 0).await;
}

#[tokio::test]
async fn service_is_not_called_without_permission() {
    let harness = Harness::new();
    let (web, server) = pair(&harness, 1_024);
    let client = dial(&web, &server, "uds");
    let outcome = with_watchdog(client.dispatch(service_call("echo", ""))).await;
    assert_eq!(error_code(outcome), ErrorCode::Rejected);
    assert!(server.handler.received_calls().is_empty());
}
