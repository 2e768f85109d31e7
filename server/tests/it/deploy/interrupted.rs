//! A node that is killed during a deployment.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};

use super::together::{deploy, file_names, release, total};
use crate::support::{Home, adding, cleave};

#[test]
fn start_removes_unfinished_uploads_and_no_other_file() {
    let mut home = Home::with(&[]).start();
    home.kill();
    let others = [
        ".cart.0123abcd.upload",
        ".cleave-mine.tmp",
        ".hidden",
        "cleave-0123456789ab.tmp",
    ];
    for name in others.iter().chain(&[".cleave-0123456789ab.tmp"]) {
        fs::write(home.folder().join(name), "half").unwrap();
    }

    home.restart();

    let entries = fs::read_dir(home.folder()).unwrap();
    let mut left = Vec::from_iter(entries.map(|entry| entry.unwrap().file_name()));
    left.sort();
    assert_eq!(left, others);
}

/// Kills the node when one of its threads begins its rename with this number.
fn kill_at_rename(home: &Home, number: u32) -> Child {
    let calls = "rename,renameat,renameat2";
    let tracer = Command::new("strace")
        .args(["-f", "-o", "/dev/null", "-p", &home.pid().to_string()])
        .args(["-e", &format!("trace={calls}")])
        .args(["-e", &format!("inject={calls}:signal=KILL:when={number}")])
        .stderr(Stdio::piped())
        .spawn();
    let mut tracer = tracer.expect("strace is installed");

    let mut attached = String::new();
    let mut said = BufReader::new(tracer.stderr.as_mut().expect("it is piped"));
    said.read_line(&mut attached).expect("strace reports");
    assert!(attached.contains("attached"), "{attached}");
    tracer
}

#[test]
#[ignore = "needs strace"]
fn node_that_is_killed_at_any_rename_has_all_files_of_a_deployment_or_none() {
    let mut home = Home::with(&[]).start();
    let data = home.data().display().to_string();
    let mut totals = BTreeSet::new();

    // The journal, two renames for each replaced file and one for the new file come before the commit.
    for number in 1..=8 {
        deploy(&home, &release(1, "prices"), &[]).ok();
        let [stock, till] = release(2, "prices");
        let mut tracer = kill_at_rename(&home, number);
        deploy(&home, &[stock, ("added", adding(0, &[], "added")), till], &[]);
        home.kill();
        tracer.wait().unwrap();

        let archive = format!("{data}-{number}.tar.gz");
        let restored = format!("{data}-{number}");
        cleave(&["backup", &archive, "--data", &data]).ok();
        cleave(&["restore", &archive, "--data", &restored]).ok();
        home.restart();

        let total = total(&home).as_u64().unwrap();
        let files = file_names(&home);
        match total {
            11 => assert_eq!(files, ["stock.wasm", "till.wasm"], "{number}"),
            22 => assert_eq!(files, ["added.wasm", "stock.wasm", "till.wasm"], "{number}"),
            _ => panic!("the kill at rename {number} has left the total {total}"),
        }
        for file in ["added.wasm", "stock.wasm", "till.wasm"] {
            let of_backup = fs::read(format!("{restored}/handlers/{file}")).ok();
            assert!(
                of_backup == fs::read(home.folder().join(file)).ok(),
                "{file} at {number}"
            );
        }
        totals.insert(total);
        cleave(&["handler", "rm", "added", "--server", &home.url()]);
    }
    assert_eq!(totals, [11, 22].into());
}
