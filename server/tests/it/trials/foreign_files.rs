//! Files of the user in and around a data directory.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use crate::support::{Home, UserModules, cleave_in, wait_for};

const CONTENT: &str = "mine";

fn make_old(path: &Path) {
    let long_ago = UNIX_EPOCH + Duration::from_hours(24);
    File::open(path)
        .and_then(|file| file.set_modified(long_ago))
        .expect("the file is ours");
}

fn plant(path: PathBuf) -> PathBuf {
    let folder = path.parent().expect("it is in a folder");
    fs::create_dir_all(folder).expect("the folder is writable");
    fs::write(&path, CONTENT).expect("the folder is writable");
    make_old(&path);
    make_old(folder);
    path
}

fn is_intact(path: &Path) -> bool {
    fs::read_to_string(path).is_ok_and(|text| text == CONTENT)
}

#[test]
fn folder_of_the_user_is_refused_before_anything_is_written() {
    let documents = cleave_node::documents::all().map(|document| document.declaration().name);
    let others = [
        "audit.log",
        "blobs/a/.temporary/b",
        "code/main.py",
        "last-good/shop.wasm",
        "lock",
        "migrated/shop",
        "identity/passport.pdf",
        "sockets/server.c",
    ];
    for file in documents.chain(others) {
        let folder = tempfile::tempdir().unwrap();
        let planted = plant(folder.path().join(file));

        for command in ["up", "demo"] {
            let arguments = [command, "--data=.", "--ui=127.0.0.1:0", "--ingress=127.0.0.1:0"];
            let refused = cleave_in(folder.path(), &arguments).failed(1);
            assert!(refused.stderr.contains("is not a data directory"), "{refused:?}");
        }
        assert!(is_intact(&planted) && fs::read_dir(&folder).unwrap().count() == 1);
    }
}

#[test]
fn node_deletes_its_own_leftovers_and_no_other_file_in_any_of_its_folders() {
    let rules = "[code]\nformer_versions = 0\n[database.app]\n\
                 [handler.pricing]\ndatabases = ['app']\n";
    let mut home = Home::with(&[]).rules(rules).start();
    UserModules::Web.write(&home.folder(), 1);
    home.wait_serving("kiosk");
    home.wait_serving("pricing");
    home.kill();

    let data = home.data();
    let entries = walkdir::WalkDir::new(&data).into_iter().flatten();
    let folders: Vec<PathBuf> = entries
        .filter(|entry| entry.file_type().is_dir())
        .map(walkdir::DirEntry::into_path)
        .chain(["code/temporary", "migrated", "sockets"].map(|name| data.join(name)))
        .collect();
    let mut planted: Vec<PathBuf> = folders
        .iter()
        .flat_map(|folder| ["notes.txt", ".git/HEAD", "lib/1-2"].map(|name| plant(folder.join(name))))
        .collect();
    planted.push(plant(data.join("last-good/by-hand.wasm")));

    fs::remove_file(home.folder().join("kiosk.wasm")).unwrap();
    fs::remove_file(data.join("migrations.json")).unwrap();
    let leftovers = [
        plant(data.join(format!("code/{}.wasm", "0".repeat(64)))),
        plant(data.join("code/temporary/0123456789abcdef/a")),
        plant(data.join("last-good/.cleave-0123456789ab.tmp")),
        plant(data.join("side-files/side-1/files/kiosk/a")),
        data.join("last-good/kiosk.wasm"),
    ];
    home.restart();
    wait_for("the removal of the leftovers", || {
        let left: Vec<_> = leftovers.iter().filter(|path| path.exists()).collect();
        if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
    });
    home.interrupt();

    planted.retain(|path| !is_intact(path));
    assert!(planted.is_empty(), "{planted:?}");
}
