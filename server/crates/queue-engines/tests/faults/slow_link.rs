//! A backlog that takes longer to read than a server may be silent.

use cleave_queue_engines::{Selection, Settled};

use super::*;

const MESSAGES: u32 = 24;
const BODY_BYTES: usize = 60_000;
/// The whole backlog takes 7 s.
const BYTES_PER_SECOND: u32 = 200_000;
const LONG_LEASE: Duration = Duration::from_secs(600);

/// Lists a backlog and leases from it on a slow link, and then processes all of it.
async fn read_backlog(engine: &dyn Engine, network: &Network) -> cleave_queue_engines::Result<()> {
    let queue = QueueName::parse("mail").expect("a valid name");
    let large = NewMessage {
        body: vec![7; BODY_BYTES].into(),
        ..message(&queue)
    };
    let mut ids = try_join_all((0..MESSAGES).map(|_| engine.enqueue(large.clone()))).await?;
    ids.sort_unstable();

    network.slow_down(BYTES_PER_SECOND);
    let selection = Selection::all(queue.clone()).with_ids(ids.clone())?;
    let (page, mut leases) = tokio::try_join!(
        engine.messages(&selection, None, MESSAGES),
        engine.lease(&queue, MESSAGES, LONG_LEASE)
    )?;
    let listed: Vec<_> = page.iter().rev().map(|stored| stored.message.id).collect();
    assert_eq!(listed, ids);
    assert!(
        (1..=4).contains(&leases.len()),
        "{} leases would run while they wait for each other",
        leases.len()
    );

    network.restore();
    while leases.len() < ids.len() {
        tokio::time::timeout(Duration::from_secs(60), engine.ready(&queue))
            .await
            .expect("messages are left");
        leases.extend(engine.lease(&queue, MESSAGES, LONG_LEASE).await?);
    }
    for (lease, id) in leases.iter().zip(ids) {
        assert_eq!((lease.id, lease.attempt, lease.body.len()), (id, 1, BODY_BYTES));
        assert_eq!(
            engine.settle(lease.fence(), Settlement::Done).await?,
            Settled::Done
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs redis"]
async fn redis_lists_and_leases_in_parts() {
    let server = servers::redis(&[]);
    let network = Network::new(server.port()).await;
    let engine = redis::open(
        &network.url(&server),
        EngineOptions::default(),
        Durability::Process,
    )
    .await
    .unwrap();
    read_backlog(&*engine, &network).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn postgres_lists_and_leases_in_parts() {
    let server = servers::postgres(&[]);
    let network = Network::new(server.port()).await;
    let engine = postgres::open(
        &network.url(&server),
        EngineOptions::default(),
        Durability::Process,
    )
    .await
    .unwrap();
    read_backlog(&*engine, &network).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats"]
async fn nats_lists_and_leases_in_parts() {
    let server = servers::nats(&[]);
    let network = Network::new(server.port()).await;
    let engine = nats::open(
        &network.url(&server),
        EngineOptions::default(),
        Durability::Process,
    )
    .await
    .unwrap();
    read_backlog(&*engine, &network).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs zookeeper"]
async fn zookeeper_lists_and_leases_in_parts() {
    let server = servers::zookeeper::single(&[]);
    let network = Network::new(server.port()).await;
    let engine = zookeeper::open(
        &network.url(&server),
        EngineOptions::default(),
        Durability::Process,
    )
    .await
    .unwrap();
    read_backlog(&*engine, &network).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats"]
async fn nats_starts_although_its_requests_wait_behind_records() {
    let server = servers::nats(&[]);
    let queue = QueueName::parse("mail").unwrap();
    let near = nats::open(&server.url(), EngineOptions::default(), Durability::Process)
        .await
        .unwrap();
    let keyed = NewMessage {
        order_key: Some("k".repeat(cleave_queue_engines::KEY_BYTES_MAX)),
        ..message(&queue)
    };
    try_join_all((0..300).map(|_| near.enqueue(keyed.clone())))
        .await
        .unwrap();

    let network = Network::new(server.port()).await;
    network.slow_down(45_000);
    let far = nats::open(
        &network.url(&server),
        EngineOptions::default(),
        Durability::Process,
    )
    .await
    .unwrap();

    assert_eq!(far.count(&Selection::all(queue)).await.unwrap(), 300);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs redis"]
async fn redis_waits_for_one_large_message() {
    let server = servers::redis(&[]);
    let network = Network::new(server.port()).await;
    let engine = redis::open(
        &network.url(&server),
        EngineOptions::default(),
        Durability::Process,
    )
    .await
    .unwrap();
    let queue = QueueName::parse("mail").unwrap();
    let large = NewMessage {
        body: vec![7; 800_000].into(),
        ..message(&queue)
    };
    engine.enqueue(large).await.unwrap();

    network.slow_down(100_000);
    assert_eq!(engine.lease(&queue, 1, LONG_LEASE).await.unwrap().len(), 1);
}
