//! The last good version of a handler whose file is damaged.

use std::fs;

use super::next_steps::upload;
use super::wait_rejected;
use crate::support::{Home, cleave, settings_reader};

#[test]
fn last_good_version_serves_after_a_restart_until_its_handler_is_removed() {
    let mut home = Home::with(&[]).start();
    for name in ["kept", "removed"] {
        upload(&home, name, settings_reader());
    }
    let version = home.wait_serving("kept").version;
    cleave(&["handler", "rm", "removed", "--server", &home.url()]).ok();

    home.interrupt();
    for file in ["kept.wasm", "removed.wasm"] {
        fs::write(home.folder().join(file), "damaged").unwrap();
    }
    home.restart();

    let kept = home.wait_serving("kept");
    assert_eq!(kept.version, version);
    assert!(kept.refused.is_some(), "{kept:?}");
    wait_rejected(&home, "removed");
}
