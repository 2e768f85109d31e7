//! Stores that are missing, emptied or exchanged: they need attention and protect the last backup, until the loss is accepted.

use std::fs;

use cleave_protocol::api::endpoints;
use cleave_queue_engines::conformance::servers::{self, Server};
use serde_json::json;
use tempfile::TempDir;

use crate::attention::wait_concern;
use crate::migrations::run_by_hand;
use crate::support::{CommandOutput, Home, Req, cleave, wait_for};

const DATABASE: &str = "[database.app]\n[handler.ad]\ndatabases = ['app']";

/// Starts a node whose database `app` has got a migration.
fn start_migrated() -> (Home, TempDir) {
    let folder = tempfile::tempdir().expect("there is a temporary folder");
    fs::write(folder.path().join("1.sql"), "CREATE TABLE items (id bigint)").expect("it is writable");
    let rules = DATABASE.replacen('\n', &format!("\nmigrations = {:?}\n", folder.path()), 1);
    (Home::with(&["ad"]).rules(&rules).start(), folder)
}

fn run(home: &Home, arguments: &[&str]) -> CommandOutput {
    cleave(&[arguments, &["--server", &home.url()]].concat())
}

fn back_up(home: &Home) -> CommandOutput {
    let data = home.data().display().to_string();
    cleave(&["backup", &format!("{data}.tgz"), "--force", "--data", &data])
}

fn send(home: &Home) -> bool {
    let request = Req::to(&endpoints::SEND_MESSAGE.at("jobs")).json(&json!({"text": "a"}));
    home.api.send(request).status.is_success()
}

pub(crate) fn lost(home: &Home) -> Vec<String> {
    let all = home.api.fetch(&endpoints::ATTENTION).items.into_iter();
    all.filter(|concern| concern.text.contains("accept-loss"))
        .map(|concern| concern.name)
        .collect()
}

fn restart_with_engine(home: &mut Home, url: &str) {
    home.interrupt();
    let rules = format!("[queue]\nengine = '{url}'\ndurability = 'memory'");
    fs::write(home.rules_file(), rules).expect("the file is writable");
    home.restart();
}

#[test]
fn lost_files_keep_the_last_backup_until_each_loss_is_accepted() {
    let (mut home, _migrations) = start_migrated();
    let pictures = home.data().join("blobs/ad/pictures");
    fs::create_dir_all(&pictures).unwrap();
    fs::write(pictures.join("a"), "picture").unwrap();
    let archive = home.data().with_extension("tgz");
    back_up(&home).ok();
    let good = fs::read(&archive).unwrap();
    home.interrupt();
    fs::write(home.data().join("queue.db"), "").unwrap();
    fs::remove_file(home.data().join("traces.db")).unwrap();
    for folder in ["blobs", "databases"] {
        fs::remove_dir_all(home.data().join(folder)).unwrap();
    }

    let names = ["blobs", "database.app", "queue.db"];
    let refusal = back_up(&home).failed(1).stderr;
    assert!(names.iter().all(|name| refusal.contains(name)), "{refusal}");
    let data = home.data().display().to_string();
    for _ in 0..2 {
        let said = cleave(&["backup", &format!("{data}.new"), "--force", "--data", &data])
            .ok()
            .stderr;
        assert!(
            names.iter().all(|name| said.contains(&format!("lacks {name}"))),
            "{said}"
        );
    }

    home.restart();
    home.kill();
    home.restart();
    run(&home, &["accept-loss", ""]).failed(2);
    run(&home, &["accept-loss", "queue"]).failed(1);
    for (index, name) in names.iter().enumerate() {
        assert_eq!(lost(&home), names[index..]);
        back_up(&home).failed(1);
        run(&home, &["accept-loss", name]).ok();
    }
    assert_eq!(fs::read(&archive).unwrap(), good);
    back_up(&home).ok();

    fs::write(&archive, good).unwrap();
    for options in [&["--force"][..], &["--force", "--as-copy"]] {
        home.kill();
        cleave(&[&["restore", archive.to_str().unwrap(), "--data", &data], options].concat()).ok();
        home.restart();
        assert_eq!(lost(&home), [""; 0], "{options:?}");
    }
}

/// Checks that a JSON file of a running node is missed, although the next start writes a new one.
pub(crate) fn check_deleted_document(home: &mut Home, name: &str) {
    let file = home.data().join(name);
    back_up(home).ok();
    home.interrupt();
    let content = fs::read(&file).expect("the node has written the file");
    fs::remove_file(&file).expect("the file exists");
    back_up(home).failed(1);
    home.restart();
    assert_eq!(lost(home), [name]);

    home.interrupt();
    fs::write(&file, content).expect("the folder is writable");
    home.restart();
    assert_eq!(lost(home), [""; 0]);

    fs::remove_file(&file).expect("the file exists");
    run(home, &["accept-loss", name]).ok();
    assert_eq!(lost(home), [""; 0]);
}

#[test]
fn deleted_record_of_migrations_needs_attention() {
    check_deleted_document(&mut Home::with(&[]).rules(DATABASE).start(), "migrations.json");
}

#[test]
fn renamed_database_needs_attention_until_its_file_follows() {
    let (mut home, _migrations) = start_migrated();
    let rules = fs::read_to_string(home.rules_file()).unwrap();
    let folder = home.data().join("databases");
    for (name, moved, losses) in [
        ("b", None, &["database.app"][..]),
        ("b", None, &["database.app"][..]),
        ("b", Some("app.db"), &[][..]),
        ("c", Some("b.db"), &[][..]),
    ] {
        home.interrupt();
        fs::write(
            home.rules_file(),
            rules
                .replace(".app]", &format!(".{name}]"))
                .replace("'app'", &format!("'{name}'")),
        )
        .unwrap();
        if let Some(moved) = moved {
            fs::rename(folder.join(moved), folder.join(format!("{name}.db"))).unwrap();
        }
        home.restart();
        assert_eq!(lost(&home), losses, "{name} {moved:?}");

        let said = back_up(&home).ok().stderr;
        assert!(!said.contains("lack"), "{said}");
    }
}

#[test]
fn node_that_has_lost_its_file_confirms_nothing() {
    let mut home = Home::with(&[]).start();
    let file = home.data().join("queue.db");
    let former = fs::read(&file).unwrap();
    assert!(send(&home));
    back_up(&home).ok();

    fs::remove_file(&file).unwrap();
    assert!(!send(&home));
    assert_eq!(home.api.send(Req::get("/readyz")).status, 503);
    back_up(&home).failed(1);
    assert!(
        run(&home, &["accept-loss", "queue.db"])
            .failed(1)
            .stderr
            .contains("restart")
    );
    home.kill();
    home.restart();
    assert!(home.data().join("queue.db-wal.old").exists());
    run(&home, &["accept-loss", "queue.db"]).ok();
    assert!(send(&home));

    // As `cp` does it, which keeps the inode.
    fs::write(&file, former).unwrap();
    assert_eq!(lost(&home), ["queue.db"]);
    assert!(!send(&home));
}

#[test]
#[ignore = "needs redis"]
fn change_of_engine_needs_attention_only_if_it_leaves_messages() {
    let server = servers::redis(&[]);
    let mut home = Home::with(&[]).start();
    assert!(send(&home));
    restart_with_engine(&mut home, &server.url());
    wait_concern(&home, "queue", "jobs", "will not be processed");

    assert!(send(&home));
    let respelled = server.url().replace("redis:", "valkey:");
    for (url, losses) in [(respelled.as_str(), 0), ("sqlite", 1), (&server.url(), 0)] {
        restart_with_engine(&mut home, url);
        assert_eq!(lost(&home).len(), losses, "{url}");
    }
    run(&home, &["queue", "purge", "jobs", "--yes"]).ok();
    restart_with_engine(&mut home, "sqlite");
    assert_eq!(lost(&home), [""; 0]);
}

/// Checks a server that returns without its data under a running node, which has this number of stores in it.
fn check_emptied(mut server: Server, more_rules: &str, stores: usize) {
    let rules = format!("[queue]\nengine = 'URL'\ndurability = 'memory'\n{more_rules}");
    let home = Home::with(&[])
        .rules(&rules.replace("URL", &server.url()))
        .start();
    wait_for("the ids of the server", || {
        let known = fs::read_to_string(home.data().join("identity/stores.json")).unwrap_or_default();
        if known.matches("_server").count() == stores { Ok(()) } else { Err(known) }
    });
    server.kill();
    assert_eq!(lost(&home), [""; 0]);
    back_up(&home).ok();

    server.restart_empty();
    let names = wait_for("the loss", || {
        let names = lost(&home);
        if names.len() == stores { Ok(names) } else { Err(format!("{names:?}")) }
    });
    // No archive has the data of a server.
    back_up(&home).ok();
    for name in names {
        run(&home, &["accept-loss", &name]).ok();
    }
    assert_eq!(lost(&home), [""; 0]);
}

#[test]
#[ignore = "needs nats"]
fn emptied_nats_needs_attention() {
    check_emptied(servers::nats(&[]), "", 1);
}

#[test]
#[ignore = "needs redis"]
fn emptied_redis_needs_attention() {
    check_emptied(servers::redis(&[]), "", 1);
}

#[test]
#[ignore = "needs postgres"]
fn emptied_postgres_needs_attention_for_queues_and_for_handlers() {
    let rules = "[database.app]\nurl = 'URL'\nprivileged = true\n[handler.ad]\ndatabases = ['app']";
    let server = servers::postgres(&[]);
    assert!(run_by_hand(&server.url(), "CREATE TABLE items (id bigint)"));
    check_emptied(server, rules, 2);
}

#[test]
#[ignore = "needs redis"]
fn redis_without_persistence_loses_nothing_that_it_has_promised() {
    let mut server = servers::redis(&[("appendonly", "no")]);
    let mut home = Home::with(&[]).start();
    restart_with_engine(&mut home, &server.url());
    assert!(send(&home));

    server.kill();
    server.restart_empty();
    restart_with_engine(&mut home, &server.url());
    assert!(send(&home));
    assert_eq!(lost(&home), [""; 0]);
}

#[test]
fn unused_stores_can_be_deleted() {
    let mut home = Home::with(&["ad"]).rules(DATABASE).start();
    back_up(&home).ok();
    home.interrupt();
    for folder in ["blobs", "databases"] {
        fs::remove_dir_all(home.data().join(folder)).unwrap();
    }

    back_up(&home).ok();
    home.restart();
    assert_eq!(lost(&home), [""; 0]);
}

/// Checks a database that another application owns, and into which an earlier release has written its id.
fn check_shared_database(mut home: Home, address: &str) {
    let has_id = || run_by_hand(address, "SELECT 1 FROM _cleave_store");
    assert!(run_by_hand(address, "CREATE TABLE items (id bigint)"));
    assert_eq!(lost(&home), [""; 0]);
    assert!(!has_id());

    home.interrupt();
    let registry = home.data().join("identity/stores.json");
    let earlier = fs::read_to_string(&registry).expect("the node has written it");
    assert!(earlier.contains("with-tables"), "{earlier}");
    fs::write(&registry, earlier.replace("with-tables", "0123abcd")).expect("it is writable");
    home.restart();
    assert_eq!(lost(&home), [""; 0], "the table of the id is gone");
    assert!(!has_id());

    assert!(run_by_hand(address, "DROP TABLE items"));
    assert_eq!(lost(&home), ["database.app"]);
    assert!(run_by_hand(address, "CREATE TABLE items (id bigint)"));
    assert_eq!(lost(&home), ["database.app"], "the rows are still lost");
    if !address.starts_with("postgres") {
        let said = back_up(&home).ok().stderr;
        assert!(said.contains("may lack database.app"), "{said}");
    }
    run(&home, &["accept-loss", "database.app"]).ok();
    assert_eq!((lost(&home).len(), has_id()), (0, false));
}

#[test]
fn sqlite_without_migrations_gets_no_table_and_is_lost_with_its_own() {
    let home = Home::with(&["ad"]).rules(DATABASE).start();
    let file = home.data().join("databases/app.db").display().to_string();
    check_shared_database(home, &file);
}

#[test]
#[ignore = "needs postgres"]
fn postgres_without_migrations_gets_no_table_and_is_lost_with_its_own() {
    let server = servers::postgres(&[]);
    let rules = DATABASE.replacen(
        '\n',
        &format!("\nurl = '{}'\nprivileged = true\n", server.url()),
        1,
    );
    check_shared_database(Home::with(&["ad"]).rules(&rules).start(), &server.url());
}

#[test]
fn backup_replaces_no_other_file_and_leaves_out_a_damaged_database() {
    let (mut home, _migrations) = start_migrated();
    home.interrupt();
    let data = home.data().display().to_string();
    let live = format!("{data}/queue.db");
    let before = fs::read(&live).unwrap();
    let copy = format!("{data}.db");
    fs::write(&copy, &before).unwrap();
    for (file, reason) in [(live, "among the node's own files"), (copy, "is not a backup")] {
        let refusal = cleave(&["backup", &file, "--force", "--data", &data])
            .failed(1)
            .stderr;
        assert!(refusal.contains(reason), "{refusal}");
        assert_eq!(fs::read(&file).unwrap(), before);
    }

    fs::write(home.data().join("databases/app.db"), [7; 8_192]).unwrap();
    let said = back_up(&home).ok().stderr;
    assert!(said.contains("lacks databases/app.db: it is damaged"), "{said}");
}

#[test]
fn backup_without_handlers_replaces_none_that_has_some() {
    let (mut home, _migrations) = start_migrated();
    home.interrupt();
    fs::write(home.folder().join("app.wasm"), "").unwrap();
    back_up(&home).ok();

    fs::remove_dir_all(home.folder()).unwrap();
    let refusal = back_up(&home).failed(1).stderr;
    assert!(refusal.contains("lacks all handlers"), "{refusal}");
}
