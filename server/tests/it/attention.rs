//! The list of what needs attention: each condition is caused, and shown by `cleave status` and the metrics.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cleave_protocol::api::endpoints;
use cleave_queue_engines::conformance::servers;
use http::Method;
use serde_json::json;

use crate::canaries::{Files, canary};
use crate::support::{Home, JoinedMachine, Req, cleave, cluster_address, is_ready, wait_for};

/// Waits until the list has an entry about an object, which contains `text`.
#[track_caller]
pub(crate) fn wait_concern(home: &Home, kind: &str, name: &str, text: &str) {
    wait_for(&format!("{kind} {name} to need attention"), || {
        let status = cleave(&["status", "--server", &home.url()]).ok().stdout;
        let metrics = home.api.send(Req::get("/metrics")).text();
        let is_line = |line: &str| line.starts_with(&format!("  {kind} {name}: ")) && line.contains(text);
        let sample = format!("cleave_attention{{kind=\"{kind}\",name=\"{name}\"}} ");
        if status.lines().any(is_line) && metrics.contains(&sample) {
            Ok(())
        } else {
            Err(status)
        }
    });
}

#[track_caller]
pub(crate) fn wait_all_is_well(home: &Home) {
    wait_for("an empty list", || {
        let status = cleave(&["status", "--server", &home.url()]).ok().stdout;
        if status.contains("Nothing needs attention") { Ok(()) } else { Err(status) }
    });
}

fn run(home: &Home, arguments: &[&str]) {
    cleave(&[arguments, &["--server", &home.url()]].concat()).ok();
}

#[test]
#[ignore = "needs components"]
fn handlers_canaries_and_stuck_queues_need_attention() {
    let files = Files::new();
    let rules = "[edge.'api -> test:graph/jobs']\nvia = 'queue'\ntimeout = '5m'\n[queue]\nconcurrency = 1";
    let home = files
        .home()
        .copies("guests/call-graph", &["api", "jobs"])
        .more_rules(rules)
        .start();
    wait_all_is_well(&home);
    let jobs = "/~api/job.(sleep.200000())job.()";
    assert_eq!(home.ingress.send(Req::get(jobs)).text(), "ok");

    canary(&home, &["start", "price", &files.path("two"), "--share", "100%"]).ok();
    wait_concern(&home, "canary", "price", "running");
    let has_seen = AtomicBool::new(false);
    std::thread::scope(|scope| {
        // The entries last only while calls fail. The number is bounded for the case that the test fails.
        scope.spawn(|| {
            for _ in (0..2_000).take_while(|_| !has_seen.load(Ordering::Relaxed)) {
                home.call("test:canary/price", "version", &json!([2_000]));
                std::thread::sleep(Duration::from_millis(50));
            }
        });
        wait_concern(&home, "calls", "cli -> price", "100% failed");
        wait_concern(&home, "instances", "price", "`trap`");
        has_seen.store(true, Ordering::Relaxed);
    });
    run(&home, &["fault", "set", "rates", "--delay", "1ms"]);
    wait_concern(&home, "fault", "rates", "cleave fault rm rates");
    run(&home, &["handler", "stop", "front"]);
    wait_concern(&home, "handler", "front", "stopped");
    let queue = home.api.fetch(&endpoints::QUEUES).items.remove(0).name;
    wait_concern(&home, "queue", queue.as_str(), "none was done");
}

#[test]
fn node_whose_handlers_were_all_rejected_is_not_ready() {
    let home = Home::with(&[]).rules("[public.'shop:ad/ad']").start();
    wait_concern(&home, "public", "shop:ad/ad", "no handler");
    let readiness = || home.api.send(Req::get("/readyz")).status;
    assert_eq!(readiness(), 200);
    std::fs::write(home.folder().join("ad.wasm"), "no component").unwrap();
    wait_concern(&home, "handler", "ad", "rejected");
    assert_eq!(readiness(), 503);
    home.install_component("ad", "ad");
    wait_all_is_well(&home);
    assert_eq!(readiness(), 200);
}

#[test]
fn lost_machine_needs_attention() {
    let home = Home::with(&[]).cluster(cluster_address(1, 9_443)).start();
    let mut machine = JoinedMachine::join(&home, "b", cluster_address(2, 9_443));
    machine.wait(&home, "ready", is_ready);
    wait_all_is_well(&home);
    machine.kill();
    wait_concern(&home, "machine", "b", "lost");
    machine.restart();
    wait_all_is_well(&home);
}

#[test]
fn failed_migration_and_damaged_file_need_attention() {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| std::fs::write(folder.path().join(name), text).unwrap();
    write("1.sql", "CREATE TABLE items (id integer);");
    let rules = format!(
        "[database.app]\nmigrations = {:?}\n[handler.ad]\ndatabases = ['app']",
        folder.path()
    );
    let home = Home::with(&["ad"]).rules(&rules).start();
    wait_all_is_well(&home);
    let deploy = || {
        let component = crate::support::read_component("ad");
        home.api
            .send(Req::new(Method::PUT, "/api/v1/handlers/ad").body("application/wasm", component))
    };
    write("2.sql", "DROP TABLE missing;");
    assert!(deploy().status.is_client_error());
    wait_concern(&home, "migration", "app", "`2.sql`");
    write("2.sql", "DROP TABLE items;");
    assert!(deploy().status.is_success());
    wait_all_is_well(&home);
    std::fs::write(home.data().join("databases/app.db"), [7; 8_192]).unwrap();
    wait_concern(&home, "database", "app", "restore a backup");
}

#[test]
#[ignore = "needs postgres"]
fn server_of_a_database_and_of_queues_needs_attention_while_it_is_down() {
    let mut database = servers::postgres(&[]);
    let mut engine = servers::postgres(&[]);
    let rules = format!(
        "[database.app]\nurl = '{}'\nprivileged = true\n[handler.ad]\ndatabases = ['app']\n\
         [queue]\nengine = '{}'\ndurability = 'memory'",
        database.url(),
        engine.url()
    );
    let home = Home::with(&["ad"]).rules(&rules).start();
    wait_all_is_well(&home);
    database.freeze();
    wait_concern(&home, "database", "app", "has not responded");
    database.resume();
    database.kill();
    engine.kill();
    wait_concern(&home, "database", "app", "");
    let store = wait_for("the engine", || {
        let concerns = home.api.fetch(&endpoints::ATTENTION).items;
        concerns
            .into_iter()
            .find(|concern| concern.kind == "store")
            .ok_or_else(String::new)
    });
    wait_concern(&home, "store", &store.name, "");
    database.restart();
    engine.restart();
    wait_all_is_well(&home);
}

#[test]
#[ignore = "needs namespaces"]
fn disk_that_is_almost_full_needs_attention() {
    let mount = "mkdir small && mount -t tmpfs -o size=200m tmpfs small && cp -a data/. small && mount --move small data \
                 && exec \"$0\" \"$@\"";
    let launcher = ["unshare", "--mount", "sh", "-c", mount];
    let home = Home::with(&[])
        .launcher(launcher.map(str::to_owned).into())
        .start();
    wait_all_is_well(&home);
    let file = format!("/proc/{}/cwd/data/filling", home.pid());
    let disk = rustix::fs::statvfs(format!("/proc/{}/cwd/data", home.pid())).unwrap();
    std::fs::write(
        file,
        vec![0; (disk.f_bavail * disk.f_frsize) as usize - (5 << 20)],
    )
    .unwrap();
    wait_concern(&home, "disk", "home", "make room");
}
