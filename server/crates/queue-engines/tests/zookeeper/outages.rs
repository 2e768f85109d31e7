//! A server that is silent or ends, sessions that expire, and answers that are lost.

use tokio::time::Instant;

use super::network::Network;
use super::*;

/// Time within which the manual promises that a silent server is noticed.
const NOTICED: Duration = Duration::from_secs(10);

/// Returns the engines of two machines. The second one reaches the server through the network.
async fn near_and_far(server: &Server, path: &str) -> (Arc<dyn Engine>, Arc<dyn Engine>, Network) {
    let network = Network::new(server.port()).await;
    let near = open(&(server.url() + path)).await.unwrap();
    let far = open(&(network.url(server) + path)).await.unwrap();
    (near, far, network)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs zookeeper"]
async fn silent_or_lost_server_is_reported_until_it_returns() {
    let mut server = servers::zookeeper::single(&[]);
    let engine = open(&server.url().replace("//", "//ada:hunter2@")).await.unwrap();
    engine.enqueue(message("first")).await.unwrap();
    let first = lease(&*engine).await;

    server.freeze();
    let frozen = Instant::now();
    eventually(async || {
        // Only a late `None` fails, so a delay of this task does not.
        let waited = frozen.elapsed();
        let problem = engine.problem();
        assert!(
            problem.is_some() || waited < NOTICED,
            "no problem after {waited:?}"
        );
        problem
    })
    .await;
    server.resume();
    eventually(async || engine.problem().is_none()).await;
    eventually(async || engine.extend(first.fence(), LEASE).await.is_ok_and(|holds| holds)).await;

    server.kill();
    eventually(async || engine.problem().is_some()).await;
    let error = engine.enqueue(message("refused")).await.unwrap_err().to_string();
    assert!(error.contains("server") && !error.contains("hunter2"), "{error}");
    let _server = restart(server).await;
    eventually(async || engine.problem().is_none()).await;
    let settled = engine.settle(first.fence(), Settlement::Done).await.unwrap();
    assert_eq!(settled, Settled::Done, "a lease survives a restart of the server");
    engine.enqueue(message("second")).await.unwrap();
    assert_eq!(process(&*engine).await, "second");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs zookeeper"]
async fn machine_whose_session_expired_sees_what_happened_meanwhile() {
    let server = servers::zookeeper::single(&[("tickTime", "500"), ("maxSessionTimeout", "4000")]);
    let (near, far, network) = near_and_far(&server, "").await;
    let mut ids = Vec::new();
    for body in ["done", "leased", "kept"] {
        ids.push(far.enqueue(message(body)).await.unwrap());
    }
    expect_ids(&*near, &ids).await;

    network.cut();
    assert_eq!(process(&*near).await, "done");
    let leased = lease(&*near).await;
    ids.push(near.enqueue(message("new")).await.unwrap());
    eventually(async || servers::zookeeper::sessions(&server) == Some(1)).await;
    network.restore();

    expect_ids(&*far, &ids[1..]).await;
    assert_eq!(process(&*far).await, "kept");
    assert_eq!(process(&*far).await, "new");
    // The new session has a watch, too.
    near.settle(leased.fence(), Settlement::Done).await.unwrap();
    let last = near.enqueue(message("last")).await.unwrap();
    expect_ids(&*far, &[last]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs zookeeper"]
async fn lost_answers_neither_double_a_message_nor_call_a_settlement_stale() {
    let server = shared_server();
    let (near, far, network) = near_and_far(&server, "/answers").await;
    far.enqueue(message("first")).await.unwrap();
    let first = lease(&*far).await;

    network.cut_answers();
    let take_over = async {
        let leases = [lease(&*near).await, lease(&*near).await];
        // The connection is given up, and its answers with it.
        eventually(async || far.problem().is_some()).await;
        network.restore();
        leases
    };
    let (released, sent, leases) = tokio::join!(
        far.settle(first.fence(), Settlement::Released(Duration::ZERO)),
        far.enqueue(message("second")),
        take_over
    );

    assert!(matches!(released, Err(Error::Failed { .. })), "{released:?}");
    assert!(
        leases.iter().all(|lease| lease.attempt == first.attempt),
        "the release took effect"
    );
    let mut ids = leases.map(|lease| lease.id);
    ids.sort_unstable();
    match sent {
        Ok(id) => assert_eq!(id, ids[1]),
        Err(error) => assert!(matches!(error, Error::Failed { .. }), "{error}"),
    }
    expect_ids(&*far, &ids).await;
    assert_eq!(
        message_znodes(&operator(&server).await, "/answers").await.len(),
        2
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs zookeeper"]
async fn server_that_keeps_silent_sessions_for_long_is_refused() {
    let server = servers::zookeeper::single(&[("minSessionTimeout", "40000")]);
    let error = open(&server.url()).await.unwrap_err().to_string();
    assert!(
        error.contains("40000 ms; set their `minSessionTimeout`"),
        "{error}"
    );
}
