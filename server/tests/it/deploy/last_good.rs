//! The last good version of a handler whose file is damaged, or does not fit the others.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use super::next_steps::upload;
use super::together::{deploy, release, total};
use super::wait_rejected;
use crate::support::{Home, adding, cleave, settings_reader};

#[test]
fn last_good_version_serves_after_a_restart_until_its_handler_is_removed() {
    let mut home = Home::with(&[]).start();
    for name in ["kept", "removed"] {
        upload(&home, name, settings_reader());
    }
    let version = home.wait_serving("kept").version;
    cleave(&["handler", "rm", "removed", "--server", &home.url()]).ok();

    home.interrupt();
    let copy = fs::metadata(home.data().join("last-good/kept.wasm")).unwrap();
    assert_eq!(copy.permissions().mode() & 0o077, 0);
    for file in ["kept.wasm", "removed.wasm"] {
        fs::write(home.folder().join(file), "damaged").unwrap();
    }
    home.restart();

    let kept = home.wait_serving("kept");
    assert_eq!(kept.version, version);
    assert!(kept.refused.is_some(), "{kept:?}");
    wait_rejected(&home, "removed");
}

fn copy_in(home: &Home, (name, component): &(&str, Vec<u8>)) {
    fs::write(home.folder().join(format!("{name}.wasm")), component).expect("the folder takes a file");
}

#[test]
fn rejected_file_stays_rejected_after_a_restart_and_a_restore_until_its_callers_fit() {
    let mut home = Home::with(&[]).start();
    deploy(&home, &release(1, "prices"), &[]).ok();
    let [stock, till] = release(2, "costs");
    copy_in(&home, &stock);
    home.wait_handler("stock", "refused", |handler| handler.refused.is_some());

    home.kill();
    home.restart();
    assert_eq!(total(&home), 11);
    let refused = home.wait_serving("stock").refused.unwrap();
    assert!(refused.reason.contains("`till` uses it"), "{refused:?}");

    let data = home.data().display().to_string();
    let archive = format!("{data}.tar.gz");
    cleave(&["backup", &archive, "--data", &data]).ok();
    copy_in(&home, &till);
    home.wait_handler("stock", "accepted", |handler| handler.refused.is_none());
    deploy(&home, &[till], &[]).ok();
    assert_eq!(total(&home), 22);

    home.kill();
    cleave(&["restore", &archive, "--data", &data, "--force"]).ok();
    home.restart();
    assert_eq!(total(&home), 11);
}

#[test]
fn start_checks_the_files_that_have_changed_meanwhile_together() {
    let mut home = Home::with(&[]).start();
    deploy(&home, &release(1, "prices"), &[]).ok();
    let [stock, till] = release(2, "costs");

    for (files, expected) in [
        (vec![till.clone()], 11),
        (vec![stock.clone(), ("till", b"damaged".to_vec())], 11),
        (vec![stock, till], 22),
        (vec![("stock", adding(30, &[], "costs"))], 32),
    ] {
        home.interrupt();
        files.iter().for_each(|file| copy_in(&home, file));
        home.restart();
        assert_eq!(total(&home), expected);
    }
}
