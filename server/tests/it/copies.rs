//! Copies of data directories, and starts in the wrong order: none takes over or overwrites anything.

use std::net::SocketAddr;
use std::process::Command;

use cleave_queue_engines::conformance::servers;
use http::Method;
use serde_json::json;

use crate::support::{
    Home, HomeBuilder, JoinedMachine, Req, cleave, cluster_address, finish, is_lost, is_ready, wait_for,
};

/// A busy machine must not lose the other one.
const RULES: &str = "[cluster]\nlost_after = \"10s\"\n";

fn home_at(address: SocketAddr) -> HomeBuilder {
    Home::with(&[]).rules(RULES).cluster(address)
}

/// Starts a node, and checks that it ends with this reason.
#[track_caller]
fn assert_refused(node: HomeBuilder, reason: &str) {
    let (status, log) = node.stand_by().wait_end();
    assert_eq!(status.code(), Some(1), "{log:?}");
    assert!(log.iter().any(|line| line.contains(reason)), "{log:?}");
}

#[track_caller]
fn wait_for_diagnosis(home: &Home, problem: &str) {
    wait_for(problem, || {
        let said = cleave(&["doctor", "--server", &home.url()]).stderr;
        if said.contains(problem) { Ok(()) } else { Err(said) }
    });
}

#[test]
fn only_a_restored_backup_replaces_home_and_only_after_its_end() {
    let elsewhere = || home_at(cluster_address(3, 9_143));
    let mut home = home_at(cluster_address(1, 9_143)).start();
    let machine = JoinedMachine::join(&home, "b", cluster_address(2, 9_143));
    machine.wait(&home, "ready", is_ready);
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("backup");
    cleave(&["backup", file.to_str().unwrap(), "--server", &home.url()]).ok();

    assert_refused(elsewhere().copy_of(&home), "which is running");
    assert_refused(elsewhere().restored(&file, &[]), "which is running");
    wait_for_diagnosis(&home, "a copy of the home node was started");
    let copy = elsewhere().restored(&file, &["--as-copy"]).beside(&home).start();
    assert_eq!(copy.api.list::<serde_json::Value>("/api/v1/machines").len(), 1);
    drop(copy);
    let kept = machine.wait(&home, "ready", is_ready);
    assert_eq!(kept.last_error, None);

    home.interrupt();
    assert_refused(elsewhere().copy_of(&home), "would take its machines");
    // Only the former identity shows that `b` was not removed after the backup.
    let alone = elsewhere().restored(&file, &[]).beside(&home).start();
    assert_eq!(alone.api.list::<serde_json::Value>("/api/v1/machines").len(), 1);
    drop(alone);
    let confirmed = elsewhere().copy_of(&home).restored(&file, &["--force"]);
    let mut restored = confirmed.beside(&home).start();
    machine.wait(&restored, "ready", is_ready);
    home.restart();
    machine.wait(&home, "lost", is_lost);
    wait_for_diagnosis(&home, "follows a later home node");
    assert_eq!(machine.wait(&restored, "ready", is_ready).last_error, None);

    restored.interrupt();
    home.interrupt();
    std::fs::remove_file(home.data().join("identity/origin.json")).unwrap();
    home.restart();
    machine.wait(&home, "ready", is_ready);
}

#[test]
fn copy_of_a_machine_is_refused_while_the_original_runs() {
    let address = cluster_address(1, 9_243);
    let home = home_at(address).start();
    let mut machine = JoinedMachine::join(&home, "b", cluster_address(2, 9_243));
    machine.wait(&home, "ready", is_ready);
    let folder = tempfile::tempdir().unwrap();
    finish(
        Command::new("cp")
            .arg("-a")
            .arg(machine.data().join("identity"))
            .arg(folder.path()),
    )
    .ok();
    // The first home node does not exist, as if it stood by.
    let homes = format!("{},{address}", cluster_address(3, 9_242));
    let data = folder.path().to_str().unwrap();
    let listen = cluster_address(3, 9_243).to_string();
    let refused = cleave(&["join", &homes, "--data", data, "--listen", &listen]).failed(1);
    assert!(refused.stderr.contains("is a copy of `b`"), "{refused:?}");
    wait_for_diagnosis(&home, "is a copy of `b`");
    assert_eq!(machine.wait(&home, "ready", is_ready).last_error, None);

    machine.kill();
    machine.restart_at(cluster_address(3, 9_243));
    machine.wait(&home, "moved", |moved| {
        is_ready(moved) && moved.address.as_ref() == Some(&listen)
    });
}

#[test]
#[ignore = "needs postgres"]
fn node_with_data_is_refused_by_a_cluster_that_another_one_has_founded() {
    let server = servers::postgres(&[]);
    let store = crate::failover::store(&server);
    let mut used = Home::with(&["currency"]).start();
    let request = Req::new(Method::POST, "/api/v1/queues/orders/messages");
    assert!(
        used.api
            .send(request.json(&json!({"text": "kept"})))
            .status
            .is_success()
    );
    let mut unused = Home::with(&[]).beside(&used).start();
    let _first = Home::with(&[]).more_rules(&store).beside(&used).start();
    let read = |home: &Home, name: &str| std::fs::read(home.data().join(name)).unwrap();
    let keys = [&mut used, &mut unused].map(|home| {
        home.interrupt();
        let key = read(home, "identity/authority.pem");
        std::fs::write(home.rules_file(), &store).unwrap();
        home.stand_by();
        key
    });

    let (status, log) = used.wait_end();
    assert_eq!(status.code(), Some(1));
    assert!(
        log.iter().any(|line| line.contains("start this node first")),
        "{log:?}"
    );
    assert_eq!(read(&used, "identity/authority.pem"), keys[0]);
    assert!(used.folder().join("currency.wasm").exists());
    unused.wait_logged("standing by");
    assert_eq!(read(&unused, "identity/authority.pem.old"), keys[1]);
}
