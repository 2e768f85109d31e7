//! Tests the container image of `cargo xtask image`: unpacks it and runs the demo shop with nothing but its files, as
//! its user.
//!
//! `cargo xtask test` makes the image from the binary under test and sets its path in CLEAVE_IMAGE.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::demo::Shop;
use crate::support::{Slot, finish};

/// Makes `/proc` and `/dev/null` available below the new root directory, as container engines do. They disappear with
/// the process, because it has mounts of its own.
const ENTER: &str = r#"
mount --rbind /proc "$0/proc" && mount --bind /dev/null "$0/dev/null" || exit
user="$1"; shift
exec chroot --userspec="$user" "$0" "$@"
"#;

#[test]
#[ignore = "needs mounts, image"]
fn image_has_everything_that_the_demo_needs() {
    let image = std::env::var_os("CLEAVE_IMAGE").expect("CLEAVE_IMAGE names the file of `cargo xtask image`");
    let _slot = Slot::take();
    let directory = tempfile::tempdir().unwrap();
    let archive = directory.path().join("archive");
    let root = directory.path().join("root");
    unpack(Path::new(&image), &archive);
    let read =
        |path: &str| -> Value { serde_json::from_slice(&fs::read(archive.join(path)).unwrap()).unwrap() };
    let blob = |descriptor: &Value| {
        format!(
            "blobs/{}",
            descriptor["digest"].as_str().unwrap().replace(':', "/")
        )
    };
    let manifest = read(&blob(&read("index.json")["manifests"][0]));
    let settings = read(&blob(&manifest["config"]))["config"].clone();
    for layer in manifest["layers"].as_array().unwrap() {
        unpack(&archive.join(blob(layer)), &root);
    }
    for folder in ["proc", "dev"] {
        fs::create_dir(root.join(folder)).unwrap();
    }
    fs::write(root.join("dev/null"), "").unwrap();

    let text = |value: &Value| value.as_str().expect("it is text").to_owned();
    let command = |arguments: &[&str]| {
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", ENTER]).arg(&root);
        command
            .arg(text(&settings["User"]))
            .arg(text(&settings["Entrypoint"][0]));
        command
            .args(arguments)
            .env_clear()
            .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin")
            .stdin(Stdio::null());
        command
    };
    let version = finish(&mut command(&["--version"]));
    assert!(version.ok().stdout.starts_with("cleave "));
    let shop = Shop::open(command(&["demo", "--no-open", "--data", "data/shop"]));
    shop.buy(1);
    let (status, output) = shop.running.stop_with_signal(libc::SIGTERM);
    assert!(status.success(), "{status}:\n{output}");
    assert!(
        root.join("data/shop/queue.db").exists(),
        "the user can write its data"
    );
}

/// Unpacks an archive into a new folder.
#[track_caller]
fn unpack(archive: &Path, folder: &Path) {
    fs::create_dir_all(folder).expect("create the folder");
    let mut tar = Command::new("tar");
    tar.arg("--extract")
        .arg("--file")
        .arg(archive)
        .arg("--directory")
        .arg(folder);
    finish(&mut tar).ok();
}
