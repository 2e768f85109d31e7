//! Tests for files that vanish under their writer, and for checkpoints that make no progress.

use std::fs;

use super::*;
use crate::simulated_disk::SimulatedDisk;

fn insert(writer: &mut Writer, bytes: usize) -> Result<(), SqlError> {
    writer.write(Synchronous::Full, |connection| {
        connection.execute("INSERT INTO notes (text) VALUES (?)", ["x".repeat(bytes)])
    })
}

#[tokio::test]
async fn no_write_is_confirmed_after_the_file_is_lost() {
    let losses: [fn(&Path); 3] = [
        |path| fs::remove_file(path).unwrap(),
        |path| fs::write(path, "").unwrap(),
        |path| {
            fs::copy(path, path.with_extension("copy")).unwrap();
            fs::rename(path.with_extension("copy"), path).unwrap();
        },
    ];
    for lose in losses {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("notes.db");
        let (db, mut writer) = open(&path, &[FIRST]).await.unwrap();
        insert(&mut writer, 1).unwrap();

        lose(&path);
        let left = file_len(&path);
        assert!(insert(&mut writer, 1).is_err() && insert(&mut writer, 1).is_err());
        assert!(db.health().fault().unwrap().contains("restart the node"));
        writer.close().unwrap();
        assert_eq!(file_len(&path), left, "the log is not written into another file");
    }
}

#[tokio::test]
async fn deleted_log_stops_writes_and_is_saved_by_closing() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notes.db");
    let (db, mut writer) = open(&path, &[FIRST]).await.unwrap();
    insert(&mut writer, 1).unwrap();

    fs::remove_file(wal_path(&path)).unwrap();
    assert_eq!(db.check_id("any"), Some(FileLoss::Log));
    assert!(insert(&mut writer, 1).is_err());
    writer.close().unwrap();
    assert!(Snapshot::begin(&path).unwrap().has_rows("notes").unwrap());
}

#[tokio::test]
async fn blocked_checkpoint_is_reported_until_the_reader_ends() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notes.db");
    let (db, mut writer) = open(&path, &[FIRST]).await.unwrap();
    let reader = Snapshot::begin(&path).unwrap();
    for is_reported in [false, true] {
        insert(&mut writer, 9 << 20).unwrap();
        writer.checkpoint_if_due().unwrap();
        assert_eq!(db.health().warning().is_some(), is_reported);
    }
    assert_eq!(db.health().fault(), None);

    drop(reader);
    tokio::time::pause();
    tokio::time::sleep(writer.until_probe().unwrap()).await;
    writer.probe_if_due();
    assert_eq!((db.health().warning(), writer.until_probe()), (None, None));
}

#[tokio::test]
async fn error_of_the_disk_is_reported_for_checkpoints_and_leaves_commits_open() {
    let disk = SimulatedDisk::new(1, Synchronous::Full);
    let (db, mut writer) = open(&disk.path("notes.db"), &[FIRST]).await.unwrap();
    insert(&mut writer, 5 << 20).unwrap();

    disk.cut_after(0);
    assert!(writer.checkpoint_if_due().is_err());
    assert!(db.health().warning().unwrap().contains("checkpoints fail"));
    let error = Error::from_write(&insert(&mut writer, 1).unwrap_err());
    assert!(matches!(error, Error::Unconfirmed(_)), "{error}");
}

#[tokio::test]
async fn moved_file_gets_its_last_commits() {
    let dir = tempfile::tempdir().unwrap();
    let [path, moved] = ["notes.db", "moved.db"].map(|name| dir.path().join(name));
    let (_db, mut writer) = open(&path, &[FIRST]).await.unwrap();
    insert(&mut writer, 1).unwrap();

    fs::rename(&path, &moved).unwrap();
    writer.close().unwrap();
    assert!(Snapshot::begin(&moved).unwrap().has_rows("notes").unwrap());
}
