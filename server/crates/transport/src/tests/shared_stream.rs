//! Tests of the stream that small calls share while many are in flight.

use futures_util::future::join_all;
use tokio::task::JoinHandle;

use super::super::CANCELLED;
use super::super::side_connection::shared_stream::SHARING_CALLS_MIN;
use super::*;

/// Opens a QUIC stream on the node's only connection. Returns the number of streams that it had opened before.
async fn count_opened_streams(node: &Node) -> usize {
    let peer_connection = node.quic.connections().remove(0);
    let (mut send, _recv) = peer_connection.connection.open_bi().await.unwrap();
    // If it was finished, the peer would miss a call.
    send.reset(CANCELLED).unwrap();
    send.id().index() as usize
}

/// Starts calls that wait at the callee until `release_waits` has permits. Further small calls share a stream with the
/// last of them.
async fn start_waiting_calls(
    from: &Node,
    to: &Node,
    client: &Arc<PeerClient>,
) -> Vec<JoinHandle<Option<Bytes>>> {
    // Opens the connection and gets the ids of the functions.
    with_watchdog(client.dispatch(call("echo", ""))).await.unwrap();
    let calls = (0..SHARING_CALLS_MIN).map(|_| {
        let client = Arc::clone(client);
        from.tasks.spawn("waiting call", async move {
            client.dispatch(call("wait", "kept")).await.unwrap().value
        })
    });
    let calls = calls.collect();
    let started = to.handler.started_waits.acquire_many(SHARING_CALLS_MIN as u32);
    with_watchdog(started).await.unwrap().forget();
    calls
}

#[tokio::test]
async fn small_calls_share_a_stream_while_many_are_in_flight() {
    const CALLS: usize = 100;
    // The first calls have their own streams, and the others together one more.
    let harness = Harness::new();
    let web = harness.node("web");
    let cart = harness.node("cart");
    cart.allow_callers(&web, &["web"]);
    let client = web.client(&cart);
    with_watchdog(client.dispatch(call("echo", ""))).await.unwrap();
    let before = count_opened_streams(&web).await;
    let calls = (0..CALLS).map(|n| client.dispatch(call("wait", n.to_be_bytes().to_vec())));
    let released = async {
        let started = cart.handler.started_waits.acquire_many(CALLS as u32);
        started.await.unwrap().forget();
        cart.handler.release_waits.add_permits(CALLS);
    };
    let (replies, ()) = with_watchdog(async { tokio::join!(join_all(calls), released) }).await;
    for (n, reply) in replies.into_iter().enumerate() {
        assert_eq!(reply.unwrap().value.as_ref(), n.to_be_bytes());
    }
    let opened = count_opened_streams(&web).await - before - 1;
    assert_eq!(opened, SHARING_CALLS_MIN);
}

#[tokio::test]
async fn slow_reader_blocks_no_call_on_the_same_stream() {
    let harness = Harness::new();
    let (web, cart) = harness.pair();
    let client = web.client(&cart);
    let waiting = start_waiting_calls(&web, &cart, &client).await;
    let before = count_opened_streams(&web).await;
    // Nobody reads the body of this reply, so its window fills up.
    let slow = with_watchdog(client.dispatch(call("source", ""))).await.unwrap();
    assert!(slow.body.is_some());
    eventually(async || cart.handler.produced_chunks.load(Ordering::SeqCst) > 8).await;
    for n in 0..100u32 {
        let args = n.to_be_bytes().to_vec();
        let reply = with_watchdog(client.dispatch(call("echo", args.clone()))).await;
        assert_eq!(reply.unwrap().value, args);
    }
    assert_eq!(
        count_opened_streams(&web).await - before,
        1,
        "all used the shared one"
    );
    drop(slow);
    eventually(async || cart.quic.incoming_calls.count() == waiting.len()).await;
}

#[tokio::test]
async fn cancelled_call_ends_alone_and_drain_waits_for_the_others() {
    let harness = Harness::new();
    let (web, cart) = harness.pair();
    let client = web.client(&cart);
    let waiting = start_waiting_calls(&web, &cart, &client).await;
    let cancelled = client.dispatch(call("wait", ""));
    tokio::select! {
        _ = cancelled => panic!("the call must not end yet"),
        began = with_watchdog(cart.handler.started_waits.acquire()) => began.unwrap().forget(),
    }
    with_watchdog(cart.handler.cancelled_waits.acquire())
        .await
        .unwrap()
        .forget();
    let drained = cart.quic.drain(WATCHDOG);
    let ended = async {
        let is_draining = || web.quic.connections().iter().any(|peer| peer.is_peer_draining());
        eventually(async || is_draining()).await;
        cart.handler.release_waits.add_permits(waiting.len());
        join_all(waiting).await
    };
    let (drained, ended) = with_watchdog(async { tokio::join!(drained, ended) }).await;
    drained.unwrap();
    for value in ended {
        assert_eq!(value.unwrap().unwrap(), "kept");
    }
}

#[tokio::test]
async fn limit_of_concurrent_calls_includes_the_shared_stream() {
    const CALLS_MAX: usize = 16;
    const CALLS: usize = 40;
    let harness = Harness::new();
    let [web, cart] = ["web", "cart"].map(|node| {
        Node::start(Config {
            streams_max: CALLS_MAX as u32,
            ..harness.config(node)
        })
    });
    cart.allow_callers(&web, &["web"]);
    let client = web.client(&cart);
    with_watchdog(client.dispatch(call("echo", ""))).await.unwrap();
    let calls = (0..CALLS).map(|_| client.dispatch(call("wait", "")));
    let released = async {
        for ended in 0..=CALLS - CALLS_MAX {
            let expected = 1 + CALLS_MAX + ended;
            eventually(async || {
                let started = cart.handler.received_calls().len();
                assert!(
                    started <= expected,
                    "{started} calls started before another ended"
                );
                started == expected
            })
            .await;
            cart.handler.release_waits.add_permits(1);
        }
        cart.handler.release_waits.add_permits(CALLS_MAX - 1);
    };
    let (replies, ()) = with_watchdog(async { tokio::join!(join_all(calls), released) }).await;
    assert!(replies.iter().all(Result::is_ok));
}
