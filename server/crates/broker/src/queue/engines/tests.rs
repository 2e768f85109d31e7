//! Tests of `Engines`, mostly without servers.

use cleave_common::polling::eventually;
use cleave_queue_engines::conformance::servers;
use cleave_queue_engines::{ReplayFrom, Subscription, TopicOptions};

use super::*;
use crate::queue::Queues;
use crate::queue::engine_address::EngineAddress;
use crate::queue::settings::ConsumerSettings;
use crate::queue::test_harness::{WATCHDOG, name, plain_message};

fn with_engines(queues: &[(&str, &str)]) -> QueueSettings {
    let consumer = |address: &str| ConsumerSettings {
        engine: Some(EngineAddress::parse(address).unwrap()),
        ..ConsumerSettings::default()
    };
    let queues = queues
        .iter()
        .map(|(queue, address)| (name(queue), consumer(address)));
    QueueSettings {
        consumers: queues.collect(),
        ..QueueSettings::default()
    }
}

#[test]
fn queues_with_the_same_address_share_an_engine() {
    let mut settings = with_engines(&[("a", "redis://host"), ("b", "nats://host"), ("c", "redis://host")]);
    settings.options.queues.entry(name("c")).or_default().tries = 9;
    let plan = EnginePlan::new(&settings, &BTreeMap::new()).unwrap();
    assert_eq!(plan.addresses.len(), 3);
    assert_eq!([plan.engine_of(&name("a")), plan.engine_of(&name("c"))], [1, 1]);
    assert_eq!([plan.engine_of(&name("b")), plan.engine_of(&name("d"))], [2, 0]);
    assert_eq!(plan.options(1, &settings.options).queue(&name("c")).tries, 9);
}

#[test]
fn topic_is_on_the_engine_of_its_queues() {
    let mut settings = with_engines(&[("a", "redis://host"), ("b", "redis://host")]);
    settings
        .options
        .topics
        .insert(name("news"), TopicOptions::default());
    for queue in ["a", "b"] {
        let options = settings.options.queues.entry(name(queue)).or_default();
        options.subscription = Some(Subscription {
            topic: name("news"),
            start: ReplayFrom::Earliest,
        });
    }
    let plan = EnginePlan::new(&settings, &BTreeMap::new()).unwrap();
    assert_eq!(plan.topics[&name("news")], 1);
    let has_subscription = |engine: usize| {
        let options = plan.options(engine, &settings.options);
        options.queue(&name("a")).subscription.is_some()
    };
    assert!(has_subscription(1) && !has_subscription(0));
    settings.consumers.remove(&name("b"));
    let error = EnginePlan::new(&settings, &BTreeMap::new())
        .unwrap_err()
        .to_string();
    assert!(
        error.starts_with("`queue.b.engine`") && error.contains("`news`"),
        "{error}"
    );
}

#[tokio::test]
async fn missing_variable_names_the_key() {
    let folder = tempfile::tempdir().unwrap();
    let settings = with_engines(&[("a", "env:CLEAVE_TEST_VARIABLE_THAT_IS_NOT_SET")]);
    let file = folder.path().join("queue.db");
    let opened = Engines::open(
        HomeStorage::File(&file),
        &settings,
        &BTreeMap::new(),
        &Clock::system(),
        &Tasks::new(),
    )
    .await;
    let error = opened.unwrap_err().to_string();
    assert!(
        error.starts_with("`queue.a.engine`") && error.contains("is not set"),
        "{error}"
    );
}

#[tokio::test]
#[ignore = "needs redis"]
async fn server_of_a_single_queue_can_come_later() {
    let mut server = servers::redis(&[]);
    server.kill();
    let url = server.url();
    let mut settings = with_engines(&[("a", url.as_str())]);
    settings.options.queues.entry(name("a")).or_default().tries = 9;
    let folder = tempfile::tempdir().unwrap();
    let tasks = Tasks::new();
    let file = folder.path().join("queue.db");
    let queues = Queues::open(&file, settings, Clock::system(), &tasks)
        .await
        .unwrap();
    queues.enqueue(plain_message("b")).await.unwrap();
    let error = queues.enqueue(plain_message("a")).await.unwrap_err().to_string();
    assert!(error.starts_with("Redis: 127.0.0.1:"), "{error}");
    let listed = queues.list().await.unwrap();
    let engine = listed[0].engine.as_ref().unwrap();
    assert!(
        engine.durability == "unknown" && engine.problem.is_some(),
        "{engine:?}"
    );

    server.restart();
    eventually(async || queues.enqueue(plain_message("a")).await.is_ok()).await;
    let listed = queues.list().await.unwrap();
    assert_eq!(
        (
            listed[0].ready,
            listed[0].engine.as_ref().unwrap().durability.as_str()
        ),
        (1, "disk")
    );
    queues.close().await;
    tasks.drain(WATCHDOG).await.unwrap();
}
