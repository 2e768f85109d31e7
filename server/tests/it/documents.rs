//! The small files of a data directory: each is declared, and behaves as its declaration says.

use std::fs;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};

use cleave_common::document::{AnyDocument, Backup};
use cleave_node::documents;

use crate::support::{CommandOutput, Home, cleave, full_disk_launcher};

const RULES: &str = "[database.app]\n[handler.ad]\ndatabases = ['app']\n\
                     [schedule.daily]\ncron = '0 0 * * *'\nqueue = 'jobs'\n";
/// What a node keeps beside its documents: databases, keys, folders, the audit log and its lock.
const OTHERS: [&str; 14] = [
    "audit.log",
    "blobs",
    "code",
    "databases",
    "files",
    "handlers",
    "identity/authority.pem",
    "identity/cluster.json",
    "last-good",
    "lock",
    "logs.db",
    "queue.db",
    "sockets",
    "traces.db",
];
/// Documents that only `cleave demo`, `cleave dev`, `cleave up FILE` and a node with `[store]` read.
const OF_OTHER_NODES: [&str; 4] = [
    "demo.b3sums",
    "given-files.json",
    "project-handlers",
    "shared-stores.json",
];

fn undeclared_files(data: &Path) -> Vec<String> {
    let names_in = |folder: &'static str| {
        let entries = fs::read_dir(data.join(folder)).expect("the node has the folder");
        entries.map(move |entry| format!("{folder}{}", entry.expect("it is readable").file_name().display()))
    };
    let is_known = |name: &String| {
        let name = name.trim_end_matches("-wal").trim_end_matches("-shm");
        OTHERS.contains(&name) || documents::all().any(|document| document.declaration().name == name)
    };
    let names = names_in("")
        .filter(|name| name != "identity")
        .chain(names_in("identity/"));
    names.filter(|name| !is_known(name)).collect()
}

fn run_on_data(data: &Path, arguments: &[&str]) -> CommandOutput {
    cleave(&[arguments, &["--data", &data.to_string_lossy()]].concat())
}

/// Gives a document the content of a node that has never used it.
fn write_if_missing(document: &dyn AnyDocument, data: &Path) -> Vec<u8> {
    let path = data.join(document.declaration().name);
    for content in ["{}", "\n"] {
        if !path.exists() || document.check(data).is_err() {
            fs::write(&path, content).expect("the folder is writable");
        }
    }
    document.check(data).expect("a document is JSON, or has lines");
    fs::read(path).expect("the file was written")
}

#[test]
#[ignore = "needs components"]
fn shop_leaves_no_file_that_nobody_has_declared() {
    let mut home = Home::shop().more_rules(RULES).start();
    home.place_apart();
    home.interrupt();
    assert_eq!(undeclared_files(&home.data()), [""; 0]);

    fs::write(home.data().join("identity/new.json"), "").unwrap();
    assert_eq!(undeclared_files(&home.data()), ["identity/new.json"]);
}

#[test]
fn no_damage_of_a_document_goes_unnoticed_and_none_keeps_a_node_from_starting_for_good() {
    let mut home = Home::with(&[]).rules(RULES).start();
    home.interrupt();
    let data = home.data();
    let rules = home.rules_file().display().to_string();

    for document in documents::all() {
        let name = document.declaration().name;
        let path = data.join(name);
        let whole = write_if_missing(document, &data);

        // A power cut can leave zeros in the place of the rest.
        for damaged in [[&whole[..whole.len() / 2], b"\0"].concat(), Vec::new()] {
            fs::write(&path, damaged).unwrap();
            let error = document.check(&data).expect_err(name).to_string();
            if OF_OTHER_NODES.contains(&name) {
                continue;
            }
            if document.refuses_start() {
                let up = [
                    "up",
                    "--config",
                    &rules,
                    "--ui=127.0.0.1:0",
                    "--ingress=127.0.0.1:0",
                ];
                let said = run_on_data(&data, &up).failed(1).stderr;
                assert!(
                    said.contains(name) && said.contains("or delete it"),
                    "{said}\n{error}"
                );
            } else {
                home.restart();
                home.wait_logged(&format!("{name}` is damaged"));
                home.interrupt();
            }
        }

        let _ = fs::remove_file(&path);
        home.restart();
        home.interrupt();
        fs::write(&path, whole).unwrap();
    }
}

#[test]
fn start_removes_the_temporary_files_that_a_killed_node_left_of_its_documents() {
    let mut home = Home::with(&[]).start();
    home.kill();
    let data = home.data();
    for document in documents::all() {
        let path = data.join(document.declaration().name);
        fs::write(path.with_file_name(".cleave-0123456789ab.tmp"), "{").unwrap();
    }
    // An editor's file for the same document.
    fs::write(data.join(".protos.json.swp"), "").unwrap();

    home.restart();
    home.interrupt();
    assert_eq!(undeclared_files(&data), [".protos.json.swp"]);
}

#[test]
#[ignore = "needs namespaces"]
fn full_disk_damages_no_document_and_keeps_no_node_from_starting() {
    let launcher = full_disk_launcher("true");
    let mut home = Home::with(&[]).rules(RULES).launcher(launcher).start();
    home.kill();
    let data = home.data();
    let wholes = Vec::from_iter(documents::all().map(|document| write_if_missing(document, &data)));

    for (missing, whole) in documents::all().zip(wholes) {
        let path = data.join(missing.declaration().name);
        fs::remove_file(&path).unwrap();
        home.restart();

        let full = PathBuf::from(format!("/proc/{}/cwd/data", home.pid()));
        for document in documents::all() {
            let name = document.declaration().name;
            document.check(&full).expect(name);
            assert!(full.join(name).exists() || data.join(name) == path, "{name}");
        }

        // A running node has temporary files for a moment. The open folder keeps its disk after the node's end.
        let folder = fs::File::open(&full).unwrap();
        home.interrupt();
        let left = PathBuf::from(format!("/proc/self/fd/{}", folder.as_raw_fd()));
        assert_eq!(undeclared_files(&left), ["filling"]);
        fs::write(path, whole).unwrap();
    }
}

#[test]
fn backup_has_the_declared_documents_and_names_a_damaged_one() {
    let mut home = Home::with(&[]).rules(RULES).start();
    home.interrupt();
    let data = home.data();
    let folder = tempfile::tempdir().unwrap();
    for document in documents::all() {
        write_if_missing(document, &data);
    }

    for (index, document) in documents::all().enumerate() {
        let declared = document.declaration();
        let path = data.join(declared.name);
        let whole = fs::read(&path).unwrap();
        let archive = folder.path().join(format!("{index}.tgz")).display().to_string();
        let restored = folder.path().join(index.to_string());

        fs::write(&path, "").unwrap();
        let said = run_on_data(&data, &["backup", &archive]).ok().stderr;
        fs::write(&path, whole).unwrap();
        let is_named = said.contains(&format!("lacks {}", declared.name));
        assert_eq!(is_named, declared.backup != Backup::Never, "{said}");

        run_on_data(&restored, &["restore", &archive]).ok();
        for other in documents::all().filter(|other| other.declaration().name != declared.name) {
            let other = other.declaration();
            let is_restored = restored.join(other.name).exists();
            assert_eq!(is_restored, other.backup != Backup::Never, "{}", other.name);
        }
        document.check(&restored).unwrap();
    }
}
