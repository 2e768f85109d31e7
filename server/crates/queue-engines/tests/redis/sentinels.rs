//! Failovers with real Sentinels: every confirmed message is on the new master.

use std::collections::HashSet;

use cleave_queue_engines::MessageId;

use super::*;

const AT_ONCE: (&str, &str) = ("repl-diskless-sync-delay", "0");

/// A master, its replicas and their Sentinels.
struct Group {
    master: Server,
    replica: Server,
    /// A replica that is never promoted, and keeps the majority after a failover.
    spare: Server,
    sentinels: Vec<Server>,
}

/// Starts the replica with this index, and waits until it follows the master.
async fn replica_of(master: &Server, index: usize, priority: &str) -> Server {
    let replica = servers::redis(&[AT_ONCE, ("replica-priority", priority)]);
    run(&replica, &format!("REPLICAOF 127.0.0.1 {}", master.port())).await;
    eventually(|| has(&replica, "INFO replication", "master_link_status:up")).await;

    let online = format!("slave{index}:ip=127.0.0.1,port={},state=online", replica.port());
    eventually(|| has(master, "INFO replication", &online)).await;
    replica
}

impl Group {
    /// Starts the servers, and waits until each Sentinel knows all of them.
    async fn start(count: usize, settings: &[(&str, &str)]) -> Self {
        let master = servers::redis(&[AT_ONCE]);
        let replica = replica_of(&master, 0, "100").await;
        let spare = replica_of(&master, 1, "0").await;
        let monitor = format!("main 127.0.0.1 {} {}", master.port(), count / 2 + 1);
        let settings = [&[("sentinel monitor", monitor.as_str())], settings].concat();
        let sentinels: Vec<Server> = (0..count).map(|_| servers::redis_sentinel(&settings)).collect();
        let known = format!("slaves=2,sentinels={count}");
        for sentinel in &sentinels {
            eventually(|| has(sentinel, "INFO sentinel", &known)).await;
        }
        Self {
            master,
            replica,
            spare,
            sentinels,
        }
    }

    /// Returns a URL with only the first Sentinel.
    fn url(&self) -> String {
        format!("{}?sentinel=main", self.sentinels[0].url())
    }
}

async fn has(server: &Server, question: &str, part: &str) -> bool {
    let answer = command(&mut connect(server).await, question).await;
    answer.is_ok_and(|answer| answer.contains(part))
}

/// Sends messages without a pause until `server` has one as a master. Returns the ids of the confirmed ones.
async fn send_until_master(engine: &dyn Engine, server: &Server) -> Vec<MessageId> {
    let mut ids = Vec::new();
    let sending = async {
        loop {
            let is_master = has(server, "INFO replication", "role:master").await;
            let sent = join_all((0..4).map(|_| engine.enqueue(message("kept")))).await;
            let is_sent = sent.iter().all(Result::is_ok);
            ids.extend(sent.into_iter().flatten());
            if is_master && is_sent {
                return;
            }
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(WATCHDOG, sending).await.unwrap();
    ids
}

async fn assert_kept(server: &Server, confirmed: &[MessageId]) {
    let engine = open(&server.url(), Durability::Disk).await.unwrap();
    let kept = engine.ids_after(&queue(), 0, u32::MAX).await.unwrap();
    let mut kept: HashSet<MessageId> = kept.into_iter().collect();
    let lost = confirmed.iter().filter(|id| !kept.remove(id)).count();
    assert_eq!(lost, 0, "of {} confirmed messages", confirmed.len());
}

async fn wait_for_missing_replica(engine: &dyn Engine) {
    eventually(|| async {
        engine
            .problem()
            .is_some_and(|problem| problem.contains("replica"))
    })
    .await;
}

/// Waits until the sending is under way.
async fn wait_for_messages(engine: &dyn Engine) {
    let all = Selection::all(queue());
    eventually(|| async { engine.count(&all).await.is_ok_and(|count| count > 20) }).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs redis"]
async fn planned_failover_keeps_every_confirmed_message() {
    let group = Group::start(1, &[]).await;
    let engine = open(&group.url(), Durability::Disk).await.unwrap();
    let mut sentinel = connect(&group.sentinels[0]).await;
    let failover = async {
        wait_for_messages(&*engine).await;
        eventually(async || command(&mut sentinel, "SENTINEL FAILOVER main").await.ok()).await;
    };
    let (confirmed, ()) = tokio::join!(send_until_master(&*engine, &group.replica), failover);
    assert_kept(&group.replica, &confirmed).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs redis"]
async fn loss_of_the_master_and_the_named_sentinel_keeps_every_confirmed_message() {
    let settings = [
        ("sentinel down-after-milliseconds", "main 2000"),
        ("sentinel failover-timeout", "main 5000"),
    ];
    let mut group = Group::start(3, &settings).await;
    let engine = open(&group.url(), Durability::Disk).await.unwrap();
    let failure = async {
        wait_for_messages(&*engine).await;
        group.master.kill();
        group.sentinels[0].kill();
    };
    let (confirmed, ()) = tokio::join!(send_until_master(&*engine, &group.replica), failure);
    assert_kept(&group.replica, &confirmed).await;
    let [lost, other] = [0, 1].map(|index| group.sentinels[index].port());
    let url = format!("redis://127.0.0.1:{lost},127.0.0.1:{other}?sentinel=main");
    let started = open(&url, Durability::Disk).await.unwrap();
    eventually(|| async { started.enqueue(message("later")).await.ok() }).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs redis"]
async fn lost_replica_stops_sending_until_a_sentinel_confirms_the_master() {
    let mut group = Group::start(1, &[]).await;
    let engine = open(&group.url(), Durability::Disk).await.unwrap();
    eventually(|| async { engine.enqueue(message("before")).await.ok() }).await;
    group.sentinels[0].kill();
    eventually(|| async { engine.enqueue(message("without Sentinel")).await.ok() }).await;
    group.replica.kill();
    wait_for_missing_replica(&*engine).await;
    engine.enqueue(message("refused")).await.unwrap_err();
    assert_eq!(process(&*engine).await, "before");
    group.sentinels[0].restart();
    eventually(|| async { engine.enqueue(message("without replica")).await.ok() }).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs redis"]
async fn master_without_a_majority_confirms_nothing_until_the_others_are_forgotten() {
    let mut group = Group::start(1, &[]).await;
    group.replica.kill();
    group.spare.kill();
    let engine = open(&group.url(), Durability::Disk).await.unwrap();
    let risky = open(&group.url(), Durability::Process).await.unwrap();

    eventually(|| async { risky.enqueue(message("at a risk")).await.ok() }).await;
    wait_for_missing_replica(&*engine).await;
    engine.enqueue(message("refused")).await.unwrap_err();

    run(&group.sentinels[0], "SENTINEL RESET main").await;
    eventually(|| async { engine.enqueue(message("alone")).await.ok() }).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs redis"]
async fn message_waits_for_the_replicas_without_sentinels_too() {
    let master = servers::redis(&[AT_ONCE]);
    let _replica = replica_of(&master, 0, "100").await;
    let engine = open(&master.url(), Durability::Disk).await.unwrap();

    engine.enqueue(message("kept")).await.unwrap();
    assert!(has(&master, "INFO commandstats", "cmdstat_wait:").await);
}

#[tokio::test]
#[ignore = "needs redis"]
async fn sentinel_can_have_its_own_user() {
    let master = servers::redis(&[]);
    let monitor = format!("main 127.0.0.1 {} 1", master.port());
    let sentinel = servers::redis_sentinel(&[("sentinel monitor", &monitor)]);
    let url = sentinel.url();
    let mut connection = connect(&sentinel).await;
    assert_refused(&url, "`?sentinel=NAME`").await;
    assert_refused(&format!("{url}?sentinel=other"), "no master `other`").await;
    assert_refused(&format!("{}?sentinel=main", master.url()), "no Sentinel").await;
    command(&mut connection, documented_rights("watcher"))
        .await
        .unwrap();
    command(&mut connection, "ACL SETUSER default >secret")
        .await
        .unwrap();
    let url = format!("{url}?sentinel=main");
    assert_refused(&url, "`sentinel_password=`").await;
    assert_refused(&format!("{url}&sentinel_password=wrong"), "password").await;
    for login in [
        "sentinel_password=secret",
        "sentinel_user=watcher&sentinel_password=PASSWORD",
    ] {
        let engine = open(&format!("{url}&{login}"), Durability::Disk).await.unwrap();
        engine.enqueue(message("sent")).await.unwrap();
    }
    run(&master, "ACL SETUSER default >secret").await;
    open(&url.replace("//", "//secret@"), Durability::Disk)
        .await
        .unwrap();
}
