//! Tests of handler names and of the detected changes in a folder.

use std::collections::BTreeSet;

use super::*;

#[test]
fn rejected_file_is_listed_under_a_free_name() {
    let free = |file: &str, taken: &[&str]| {
        free_handler_name(Path::new(file), |name| taken.contains(&name.as_str())).to_string()
    };
    assert_eq!(free("/x/cart.cwasm", &[]), "cart");
    assert_eq!(free("/x/My Cart.wasm", &["my-cart", "my-cart-2"]), "my-cart-3");

    let longest = "x".repeat(cleave_protocol::name::NAME_BYTES_MAX);
    assert_ne!(free(&format!("{longest}.WASM"), &[&longest]), longest);
}

const WAIT: Duration = Duration::from_secs(30);

async fn next(folder: &mut Folder) -> Vec<PathBuf> {
    tokio::time::timeout(WAIT, folder.changed())
        .await
        .expect("a change is reported")
}

#[tokio::test]
async fn reports_added_changed_and_removed_files() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("handlers");
    let mut folder = Folder::open(&path).unwrap();
    let file = path.join("cart.wasm");

    fs::write(path.join("notes.txt"), b"x").unwrap();
    fs::write(&file, b"one").unwrap();
    assert_eq!(next(&mut folder).await, std::slice::from_ref(&file));
    assert_eq!(folder.files(), std::slice::from_ref(&file));

    fs::write(path.join(".cart.tmp"), b"two").unwrap();
    fs::rename(path.join(".cart.tmp"), &file).unwrap();
    assert_eq!(next(&mut folder).await, std::slice::from_ref(&file));

    fs::remove_file(&file).unwrap();
    assert_eq!(next(&mut folder).await, [file]);
    assert!(folder.files().is_empty());
}

#[tokio::test]
async fn rescans_folder_after_event_overflow() {
    const WAITING_MAX: usize = 4;
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("handlers");
    fs::create_dir_all(&path).unwrap();
    let removed = path.join("gone.wasm");
    let changed = path.join("stays.wasm");
    fs::write(&removed, b"one").unwrap();
    fs::write(&changed, b"one").unwrap();
    let mut folder = Folder::watch(&path, WAITING_MAX).unwrap();
    assert_eq!(folder.files(), [removed.clone(), changed.clone()]);

    // Fill the event queue without reading it, so that all further events are lost.
    fs::write(path.join("noise.txt"), b"x").unwrap();
    for round in 0.. {
        fs::write(path.join("noise.txt"), round.to_string()).unwrap();
        let began = Instant::now();
        while folder.events.len() < WAITING_MAX && began.elapsed() < Duration::from_millis(100) {
            std::thread::yield_now();
        }
        if folder.events.len() == WAITING_MAX {
            break;
        }
    }
    let added = path.join("came.wasm");
    fs::remove_file(&removed).unwrap();
    fs::write(&added, b"two").unwrap();
    fs::write(&changed, b"two").unwrap();

    let mut missing = BTreeSet::from([added.clone(), removed, changed.clone()]);
    while !missing.is_empty() {
        for path in next(&mut folder).await {
            missing.remove(&path);
        }
    }
    assert_eq!(folder.files(), [added, changed]);
}

#[test]
fn detects_lost_events() {
    let (sender, mut events) = mpsc::channel(1);
    let event = |kind: EventKind| notify::Event::new(kind).add_path(PathBuf::from("/x/cart.wasm"));
    let removed = EventKind::Remove(notify::event::RemoveKind::File);
    assert!(forward_event(Ok(event(removed)), &sender));
    assert!(
        !forward_event(Ok(event(removed)), &sender),
        "the queue has capacity for one event"
    );
    assert_eq!(events.try_recv().unwrap(), (PathBuf::from("/x/cart.wasm"), true));
    let rescan = notify::Event::new(EventKind::Other).set_flag(notify::event::Flag::Rescan);
    assert!(!forward_event(Ok(rescan), &sender));
    assert!(!forward_event(Err(notify::Error::generic("gone")), &sender));
    assert!(events.try_recv().is_err());
}

/// Waits until a file is reported.
async fn until(folder: &mut Folder, file: &Path) {
    while !next(folder).await.contains(&file.to_owned()) {}
}

#[tokio::test]
async fn rescans_replaced_folder() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("handlers");
    let file = path.join("cart.wasm");
    let release = |name: &str| {
        let release = directory.path().join(name);
        fs::create_dir(&release).unwrap();
        fs::write(release.join("cart.wasm"), name).unwrap();
        release
    };
    fs::rename(release("one"), &path).unwrap();
    let mut folder = Folder::open(&path).unwrap();
    assert_eq!(folder.files(), std::slice::from_ref(&file));

    fs::remove_dir_all(&path).unwrap();
    until(&mut folder, &file).await;
    assert!(folder.reported.is_empty());
    fs::rename(release("two"), &path).unwrap();
    until(&mut folder, &file).await;

    // Replaced at once: the files are not reported as removed.
    fs::rename(&path, directory.path().join("former")).unwrap();
    fs::rename(release("three"), &path).unwrap();
    assert_eq!(next(&mut folder).await, std::slice::from_ref(&file));
    assert!(file.exists());

    // The new folder is watched.
    fs::write(&file, "again").unwrap();
    until(&mut folder, &file).await;
    fs::rename(&path, directory.path().join("gone")).unwrap();
    assert_eq!(next(&mut folder).await, std::slice::from_ref(&file));
    assert!(folder.reported.is_empty());
}

#[tokio::test]
async fn follows_changed_symlinks() {
    let directory = tempfile::tempdir().unwrap();
    let at = |name: &str| directory.path().join(name);
    for release in ["one", "two"] {
        fs::create_dir(at(release)).unwrap();
        fs::write(at(release).join("cart.wasm"), release).unwrap();
    }
    let link = |to: &str, from: &Path| {
        std::os::unix::fs::symlink(at(to), at("next")).unwrap();
        fs::rename(at("next"), from).unwrap();
    };
    let path = at("handlers");
    link("one", &path);
    let mut folder = Folder::open(&path).unwrap();
    let file = path.join("cart.wasm");
    assert_eq!(folder.files(), std::slice::from_ref(&file));
    link("two", &path);
    until(&mut folder, &file).await;

    // A link to a file outside the folder, which is modified, removed and created again.
    let built = at("built.wasm");
    let linked = path.join("built.wasm");
    fs::write(&built, "first").unwrap();
    link("built.wasm", &linked);
    until(&mut folder, &linked).await;
    fs::write(&built, "second").unwrap();
    until(&mut folder, &linked).await;
    fs::remove_file(&built).unwrap();
    until(&mut folder, &linked).await;
    fs::write(&built, "third").unwrap();
    until(&mut folder, &linked).await;
}

#[tokio::test]
async fn polls_folder_without_events() {
    let directory = tempfile::tempdir().unwrap();
    let mut folder = Folder::open(directory.path()).unwrap();
    folder.watcher = None;
    let file = directory.path().join("cart.wasm");
    for text in ["one", "two"] {
        fs::write(&file, text).unwrap();
        assert_eq!(next(&mut folder).await, std::slice::from_ref(&file));
    }
    fs::remove_file(&file).unwrap();
    assert_eq!(next(&mut folder).await, [file]);
}

#[test]
fn names_exceeded_watch_limit() {
    let message = |code| watch_error_message(&notify::Error::io(std::io::Error::from_raw_os_error(code)));
    assert!(message(libc::EMFILE).contains("fs.inotify.max_user_instances"));
    assert!(message(libc::ENOSPC).contains("fs.inotify.max_user_watches"));
}

#[tokio::test]
async fn events_and_scans_of_a_relative_folder_give_the_same_path() {
    let directory = tempfile::tempdir().unwrap();
    let current = std::env::current_dir().unwrap();
    let to_root = PathBuf::from_iter(current.components().skip(1).map(|_| ".."));
    let relative = to_root.join(directory.path().strip_prefix("/").unwrap());
    let mut folder = Folder::open(&relative).unwrap();

    fs::write(relative.join("cart.wasm"), b"one").unwrap();
    assert_eq!(next(&mut folder).await, folder.files());
}
