//! Tests of the database of a cluster with real servers: the contract of its queues, attempts with their effects, and
//! two home nodes that replace each other while their networks fail.
//!
//! `CLEAVE_FAULT_ROUNDS` sets the number of failovers.

#[path = "support/network.rs"]
#[expect(dead_code, reason = "these tests need no slow link")]
mod network;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cleave_protocol::builtin::state::{Response, WriteKind, WriteOutcome};
use cleave_protocol::{HandlerName, QueueName};
use cleave_queue_engines::conformance;
use cleave_queue_engines::conformance::servers::{self, Server};
use cleave_queue_engines::postgres::home::{
    Attempt, AttemptEntry, EntryName, HomeDatabase, HomeLease, HomeStore, Outgoing, StateWrite, StoredFile,
};
use cleave_queue_engines::{
    CommitOutcome, Durability, EngineOptions, Error, NewMessage, QueueOptions, Result, Selection, Settled,
};
use sqlx::{Connection, PgConnection};
use tokio::sync::watch;
use tokio::time::timeout;

use network::Network;

const MINUTE: Duration = Duration::from_secs(60);
/// Time without a confirmation after which another node takes over.
const TAKEOVER_AFTER: Duration = Duration::from_millis(800);

fn queue(name: &str) -> QueueName {
    QueueName::parse(name).expect("a valid name")
}

fn handler() -> HandlerName {
    HandlerName::parse("shop").expect("a valid name")
}

fn message(name: &str, body: &str) -> NewMessage {
    let body = Bytes::copy_from_slice(body.as_bytes());
    NewMessage::plain(queue(name), handler(), body, &QueueOptions::default())
}

fn entry(key: &str) -> EntryName {
    EntryName {
        handler: handler(),
        bucket: "b".to_owned(),
        key: key.to_owned(),
    }
}

async fn open(url: &str) -> HomeStore {
    HomeStore::open(url, Durability::Disk, TAKEOVER_AFTER)
        .await
        .expect("the server answers")
}

async fn become_home(server: &Server) -> HomeLease {
    open(&server.url()).await.stand_by("a").await
}

async fn value(database: &HomeDatabase, key: &str) -> Option<String> {
    let stored = database.entry(entry(key)).await.expect("the server answers");
    stored.map(|entry| String::from_utf8(entry.value.to_vec()).expect("UTF-8"))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn queues_of_a_cluster_keep_the_contract() {
    let server = servers::postgres(&[]);
    let lease = Arc::new(become_home(&server).await);
    conformance::run(|options| {
        let lease = Arc::clone(&lease);
        Box::pin(async move { lease.open_database(options).await.unwrap().engine() })
    })
    .await;
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn attempt_is_stored_completely_or_not_at_all() {
    let server = servers::postgres(&[]);
    let mut options = EngineOptions::default();
    options.queues.entry(queue("full")).or_default().messages_max = 1;
    let database = become_home(&server).await.open_database(options).await.unwrap();
    let engine = database.engine();
    engine.enqueue(message("orders", "1")).await.unwrap();
    let lease = engine.lease(&queue("orders"), 1, MINUTE).await.unwrap().remove(0);
    let written = |expected: Option<u64>| AttemptEntry {
        name: entry("sum"),
        expected: Some(expected),
        value: Some(Bytes::from_static(b"1")),
    };
    let attempt = Attempt {
        fence: Some(lease.fence()),
        entries: vec![written(None)],
        messages: vec![message("mail", "1"), message("mail", "2")],
        outgoing: vec![Outgoing {
            is_topic: false,
            message: message("elsewhere", "1"),
        }],
        ..Attempt::default()
    };
    let refused = Attempt {
        messages: vec![message("full", "1"), message("full", "2")],
        ..attempt.clone()
    };
    let conflict = Attempt {
        entries: vec![written(Some(7))],
        ..attempt.clone()
    };
    let refused = database.commit(refused).await.unwrap();
    assert!(
        matches!(&refused, CommitOutcome::Refused(reason) if reason.contains("`full`")),
        "{refused:?}"
    );
    let mut invalid = attempt.clone();
    invalid.outgoing[0].message.order_key = Some("\0".to_owned());
    let invalid = database.commit(invalid).await.unwrap();
    assert!(matches!(invalid, CommitOutcome::Refused(_)), "{invalid:?}");
    let conflict = database.commit(conflict).await.unwrap();
    assert_eq!(conflict, CommitOutcome::Conflict("sum".to_owned()));
    let count = async |name: &str| engine.count(&Selection::all(queue(name))).await.unwrap();
    assert_eq!((value(&database, "sum").await, count("full").await), (None, 0));
    assert_eq!(database.outbox_destinations().await.unwrap(), []);

    // Both arrive together, as when a consumer has not got its answer in time.
    let (first, second) = tokio::join!(database.commit(attempt.clone()), database.commit(attempt));
    let mut settled = [first.unwrap(), second.unwrap()];
    settled.sort_by_key(|outcome| !outcome.is_stored());
    assert_eq!(
        settled,
        [Settled::Done, Settled::Stale].map(CommitOutcome::Settled)
    );
    assert_eq!(value(&database, "sum").await.as_deref(), Some("1"));
    assert_eq!((count("mail").await, count("full").await), (2, 0));
    let destinations = database.outbox_destinations().await.unwrap();
    assert_eq!(destinations, [(false, queue("elsewhere"))]);
    let waiting = database.outgoing(false, &queue("elsewhere"), 10).await.unwrap();
    assert_eq!(waiting.len(), 1);
    assert_eq!(waiting[0].1, message("elsewhere", "1"));
    database.remove_outgoing(&[waiting[0].0], &[]).await.unwrap();
    assert_eq!(database.outbox_destinations().await.unwrap(), []);
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn concurrent_writes_see_each_other() {
    let server = servers::postgres(&[]);
    let lease = become_home(&server).await;
    let database = lease.open_database(EngineOptions::default()).await.unwrap();
    let write = |key: &str, kind: WriteKind| {
        let entry = entry(key);
        database.write(StateWrite { entry, kind })
    };
    let sums = (0..100).map(|_| write("n", WriteKind::Increment(1)));
    let sums = futures_util::future::join_all(sums).await.into_iter();
    let mut sums: Vec<WriteOutcome> = sums.map(|sum| sum.unwrap()).collect();
    sums.sort_by_key(|sum| match sum {
        WriteOutcome::Answer(Response::Sum(sum)) => *sum,
        other => panic!("{other:?}"),
    });
    sums.dedup();
    assert_eq!(sums.len(), 100);
    // A write of this node arrives after its connection was given up.
    let mut late = PgConnection::connect(&server.url()).await.unwrap();
    let statements = "UPDATE cleave.entry_writes SET number = number + 1; \
                      UPDATE cleave.entries SET value = '200', version = version + 1 WHERE key = 'n'";
    sqlx::raw_sql(statements).execute(&mut late).await.unwrap();
    let sum = write("n", WriteKind::Increment(1)).await.unwrap();
    assert_eq!(sum, WriteOutcome::Answer(Response::Sum(201)));
    // Postgres cannot store such a text, but these are bytes.
    for key in ["\0", "a", "ä", "\u{ffff}"] {
        write(key, WriteKind::Set(Bytes::new())).await.unwrap();
    }
    write("a", WriteKind::Delete).await.unwrap();
    let keys = async |after: &str| {
        let bucket = "b".to_owned();
        let after = after.to_owned();
        database.keys(handler(), bucket, after, 2).await.unwrap()
    };
    assert_eq!(keys("").await, ["\0", "n"]);
    assert_eq!(keys("n").await, ["ä", "\u{ffff}"]);
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn home_node_decides_how_long_others_wait() {
    let server = servers::postgres(&[]);
    let open = async |takeover_after: Duration| {
        let opened = HomeStore::open(&server.url(), Durability::Disk, takeover_after).await;
        // Higher than the clock, as after a start with a wrong one.
        opened.unwrap().after_epoch(4_000_000_000)
    };
    let patient = open(MINUTE).await;
    let hasty = open(TAKEOVER_AFTER / 8).await;
    let lease = patient.stand_by("a").await;
    assert_eq!(lease.epoch(), 4_000_000_001);
    assert!(timeout(TAKEOVER_AFTER / 2, hasty.stand_by("b")).await.is_err());
    lease.release().await;
    let next = timeout(MINUTE, hasty.stand_by("b")).await.unwrap();
    assert_eq!(next.epoch(), 4_000_000_002);
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn files_and_document_stay_for_the_next_home_node() {
    let server = servers::postgres(&[]);
    let first = become_home(&server).await;
    let file = StoredFile {
        name: "handlers/cart.wasm".to_owned(),
        hash: "12".to_owned(),
    };
    for content in ["old", "new"] {
        first
            .change_files(&[(file.clone(), content.into())], &[])
            .await
            .unwrap();
    }
    assert!(first.replace_document(1, "{}").await.unwrap());
    assert!(!first.replace_document(1, "no").await.unwrap());
    assert!(!first.replace_document(3, "no").await.unwrap());
    let pooled = first.open_database(EngineOptions::default()).await.unwrap();
    first.release().await;
    // Without the release, this would wait until the lease has ended.
    let second = timeout(MINUTE, become_home(&server)).await.unwrap();
    assert!(second.epoch() > first.epoch());
    assert_eq!(second.document().await.unwrap(), Some((1, "{}".to_owned())));
    assert!(second.replace_document(2, "{}").await.unwrap());
    assert_eq!(second.files().list().await.unwrap(), std::slice::from_ref(&file));
    assert_eq!(
        second.files().read(&file.name).await.unwrap().as_deref(),
        Some(&b"new"[..])
    );
    second
        .change_files(&[], std::slice::from_ref(&file.name))
        .await
        .unwrap();
    assert_eq!(second.files().read(&file.name).await.unwrap(), None);
    let late = first
        .change_files(&[(file, "late".into())], &[])
        .await
        .unwrap_err();
    assert!(matches!(late, Error::Failed { .. }), "{late}");
    assert!(pooled.engine().enqueue(message("mail", "late")).await.is_err());
    assert_eq!(second.files().list().await.unwrap(), []);
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn node_that_could_not_take_over_is_refused() {
    let server = servers::postgres(&[]);
    let mut operator = PgConnection::connect(&server.url()).await.unwrap();
    let mut execute = async |sql: &'static str| sqlx::raw_sql(sql).execute(&mut operator).await.unwrap();
    execute(
        "CREATE ROLE a LOGIN; CREATE ROLE b LOGIN; CREATE SCHEMA cleave AUTHORIZATION a; \
         GRANT pg_read_all_data, pg_write_all_data TO b",
    )
    .await;
    let url = |user: &str| format!("{}?user={user}", server.url());
    let first = open(&url("a")).await.stand_by("a").await;
    assert_eq!(first.document().await.unwrap(), None);
    let error = HomeStore::open(&url("b"), Durability::Disk, MINUTE)
        .await
        .unwrap_err();
    assert!(error.to_string().contains("pg_signal_backend"), "{error}");
    execute("GRANT pg_signal_backend TO b").await;
    let second = open(&url("b")).await;
    first.release().await;
    timeout(MINUTE, second.stand_by("b")).await.unwrap();
}

/// An acknowledged change.
#[derive(Debug)]
struct Acknowledged {
    epoch: u32,
    /// New value of the counter.
    count: u64,
}

/// Index of the node that has counted last, and its number.
type Progress = (usize, u64);

/// Counts on while this node is home, and sends each number as a message. Both are one attempt.
async fn count_on(
    store: HomeStore,
    node: usize,
    progress: &watch::Sender<Progress>,
    stopped: &watch::Sender<bool>,
) -> Vec<Acknowledged> {
    let mut history = Vec::new();
    while !*stopped.borrow() {
        // Ends early, so that a node that stands by notices the end of the test.
        let address = format!("node {node}");
        let Ok(lease) = timeout(TAKEOVER_AFTER * 4, store.stand_by(&address)).await else {
            continue;
        };
        let Ok(database) = lease.open_database(EngineOptions::default()).await else {
            continue;
        };
        let counting = async {
            while !*stopped.borrow() {
                if let Ok(Some(count)) = count_once(&database).await {
                    let epoch = lease.epoch();
                    history.push(Acknowledged { epoch, count });
                    progress.send_replace((node, count));
                }
            }
        };
        tokio::select! {
            () = counting => {}
            _ = lease.lost() => {}
        }
    }
    history
}

/// Waits until the last counting meets a condition, and returns it.
async fn wait_for(progress: &watch::Sender<Progress>, condition: impl Fn(usize, u64) -> bool) -> Progress {
    let mut changes = progress.subscribe();
    let met = changes.wait_for(|(node, count)| condition(*node, *count));
    let met = timeout(MINUTE, met).await.expect("one of the nodes counts on");
    *met.expect("the sender exists")
}

/// Cuts the network of the home node again and again, until the other one has taken over.
async fn inject_faults(networks: &[Network; 2], progress: &watch::Sender<Progress>) {
    let rounds: u32 =
        std::env::var("CLEAVE_FAULT_ROUNDS").map_or(2, |rounds| rounds.parse().expect("a number"));
    let mut seen = 0;
    for _ in 0..rounds {
        let (home, _) = wait_for(progress, |_, count| count > seen + 10).await;
        networks[home].cut();
        (_, seen) = wait_for(progress, |node, _| node != home).await;
        // What the former home node has sent meanwhile arrives now.
        networks[home].restore();
    }
    wait_for(progress, |_, count| count > seen + 10).await;
}

/// Returns the new value of the counter, or `None` if another change came before.
async fn count_once(database: &HomeDatabase) -> Result<Option<u64>> {
    let stored = database.entry(entry("count")).await?;
    let count = stored.as_ref().map_or(0, |entry| {
        let text = std::str::from_utf8(&entry.value).expect("UTF-8");
        text.parse::<u64>().expect("a number")
    });
    let next = (count + 1).to_string();
    let attempt = Attempt {
        messages: vec![message("counted", &next)],
        entries: vec![AttemptEntry {
            name: entry("count"),
            expected: Some(stored.map(|entry| entry.version)),
            value: Some(next.into()),
        }],
        ..Attempt::default()
    };
    let outcome = database.commit(attempt).await?;
    Ok(outcome.is_stored().then_some(count + 1))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs postgres"]
async fn two_home_nodes_never_write_at_the_same_time() {
    let server = servers::postgres(&[]);
    let networks = [
        Network::new(server.port()).await,
        Network::new(server.port()).await,
    ];
    let progress = watch::Sender::new((0, 0));
    let stop = watch::Sender::new(false);
    let mut nodes = Vec::new();
    for (node, network) in networks.iter().enumerate() {
        let store = open(&network.url(&server)).await;
        nodes.push(count_on(store, node, &progress, &stop));
    }
    let faults = async {
        inject_faults(&networks, &progress).await;
        stop.send_replace(true);
    };
    let (histories, ()) = tokio::join!(futures_util::future::join_all(nodes), faults);
    let mut by_count: BTreeMap<u64, u32> = BTreeMap::new();
    for change in histories.into_iter().flatten() {
        let earlier = by_count.insert(change.count, change.epoch);
        assert_eq!(earlier, None, "{change:?} is acknowledged only once");
    }
    let epochs: Vec<u32> = by_count.values().copied().collect();
    assert!(epochs.is_sorted(), "no former home node counts on: {by_count:?}");

    let database = become_home(&server)
        .await
        .open_database(EngineOptions::default())
        .await;
    let database = database.unwrap();
    let count: u64 = value(&database, "count").await.unwrap().parse().unwrap();
    assert!(by_count.keys().next_back().is_some_and(|last| *last <= count));
    // Each number has its message, also those whose acknowledgement was lost.
    let sent = database.engine().count(&Selection::all(queue("counted"))).await;
    assert_eq!(sent.unwrap(), count);
}
