//! An ensemble of three servers with faults under load. The history of the clients must keep all promises.
//!
//! `CLEAVE_ZOOKEEPER_ROUNDS` sets the number of rounds. Each has its own seed.

use cleave_queue_engines::conformance::servers::zookeeper::{ensemble, leader, url};
use cleave_queue_engines::conformance::workload::Workload;

use super::*;

type Engines = [Arc<dyn Engine>; 2];

/// Waits until both machines have had a message confirmed, and adds their ids.
async fn confirm(engines: &Engines, confirmed: &mut Vec<i64>) {
    for engine in engines {
        confirmed.push(eventually(async || engine.enqueue(message("kept")).await.ok()).await);
    }
}

async fn find_leader(servers: &[Server]) -> usize {
    eventually(async || tokio::task::block_in_place(|| leader(servers))).await
}

/// Kills the leader, freezes the next one, and kills all servers. Returns them with the ids of the messages that were
/// confirmed between these faults.
async fn inject_faults(mut servers: Vec<Server>, engines: Engines) -> (Vec<Server>, Vec<i64>) {
    let mut confirmed = Vec::new();
    confirm(&engines, &mut confirmed).await;

    let mut killed = servers.remove(find_leader(&servers).await);
    killed.kill();
    confirm(&engines, &mut confirmed).await;
    servers.push(restart(killed).await);

    let frozen = &servers[find_leader(&servers).await];
    frozen.freeze();
    confirm(&engines, &mut confirmed).await;
    frozen.resume();
    confirm(&engines, &mut confirmed).await;

    servers.iter_mut().for_each(Server::kill);
    let servers = futures_util::future::join_all(servers.into_iter().map(restart)).await;
    confirm(&engines, &mut confirmed).await;
    (servers, confirmed)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs zookeeper; soak: waits for elections"]
async fn failing_servers_lose_nothing_that_was_confirmed() {
    let mut servers = ensemble();
    find_leader(&servers).await;
    let url = url(&servers);
    let engines = [open(&url).await.unwrap(), open(&url).await.unwrap()];
    let rounds = std::env::var("CLEAVE_ZOOKEEPER_ROUNDS").map_or(1, |rounds| rounds.parse().unwrap());
    let mut confirmed = Vec::new();
    for seed in 0..rounds {
        let workload = Workload {
            seed,
            queue: QueueName::parse(&format!("round-{seed}")).unwrap(),
            producers: 4,
            consumers: 16,
            messages: 150,
            keys: 20,
            lease: Duration::from_millis(500),
        };
        let faults = inject_faults(servers, engines.clone());
        let (outcome, (running, ids)) = workload.run_during(&engines, faults).await;
        servers = running;
        confirmed.extend(ids);
        outcome.unwrap_or_else(|broken| panic!("{broken}"));
    }
    // A new machine knows only what the servers have stored.
    let stored = open(&url)
        .await
        .unwrap()
        .ids_after(&mail(), 0, u32::MAX)
        .await
        .unwrap();
    confirmed.retain(|id| !stored.contains(id));
    assert!(confirmed.is_empty(), "these messages are lost: {confirmed:?}");
}
