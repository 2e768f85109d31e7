//! Tests of backups of a data directory without a node. `tests/it/backup.rs` has those of running nodes.

use std::io::{Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;

use cleave_common::test_seed;
use cleave_sqlite::{Db, Migration, Synchronous};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use super::*;

const FILES: [(&str, &str); 6] = [
    ("identity/authority.pem", "key"),
    ("identity/cluster.json", "machines"),
    ("handlers/cart.wasm", "code"),
    ("blobs/cart/pictures/a", "picture"),
    ("audit.log.1", "login"),
    ("queue-moves.json", "{}"),
];

/// Counts bytes, and stops the work at a limit.
#[derive(Default)]
struct Counter {
    steps: Vec<(u64, u64)>,
    stops_at_step: Option<usize>,
}

impl Progress for Counter {
    fn begin(&mut self, _: &str, bytes: u64) {
        self.steps.push((0, bytes));
    }

    fn advance(&mut self, bytes: u64) -> io::Result<()> {
        self.steps.last_mut().unwrap().0 += bytes;
        match self.stops_at_step {
            Some(step) if self.steps.len() >= step => Err(io::Error::other("stopped")),
            _ => Ok(()),
        }
    }
}

struct Harness {
    root: TempDir,
    runtime: Runtime,
}

impl Harness {
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let runtime = Runtime::new().unwrap();
        let data = root.path().join("data");
        let long = format!("blobs/cart/pictures/{}", "ä".repeat(120));
        let unused = [
            ("code/a.cwasm", "cache"),
            ("handlers/.upload", "half"),
            (&long, "long"),
        ];
        for (name, text) in FILES.into_iter().chain(unused) {
            fs::create_dir_all(data.join(name).parent().unwrap()).unwrap();
            fs::write(data.join(name), text).unwrap();
        }
        fs::create_dir(data.join("blobs/cart/empty")).unwrap();
        let notes = [Migration {
            version: 2_026_010_101,
            sql: "CREATE TABLE notes (text BLOB); INSERT INTO notes VALUES ('a');",
        }];
        for name in ["queue.db", "traces.db"] {
            runtime.block_on(async {
                let (db, writer) = Db::open(&data.join(name), &notes, Synchronous::Normal)
                    .await
                    .unwrap();
                db.close().await;
                writer.close().unwrap();
            });
        }
        Self { root, runtime }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    fn create(&self, progress: &mut Counter) -> Result<Manifest> {
        let _entered = self.runtime.enter();
        create(
            &self.path("data"),
            &Destination::File(self.path("b.tgz")),
            false,
            progress,
        )
    }

    fn archive(&self) -> Vec<u8> {
        self.create(&mut Counter::default()).unwrap();
        fs::read(self.path("b.tgz")).unwrap()
    }

    fn restore(&self, mut archive: &[u8], to: &str, options: RestoreOptions) -> Result<Restored> {
        let _entered = self.runtime.enter();
        restore(&mut archive, &self.path(to), options, &mut Counter::default())
    }

    fn names(&self, folder: &str) -> Vec<String> {
        let mut names = names_in(&self.path(folder)).unwrap();
        names.sort();
        names
    }
}

#[test]
fn files_and_databases_of_handlers_are_restored() {
    let harness = Harness::new();
    assert_eq!(harness.create(&mut Counter::default()).unwrap().format, 1);
    for folder in ["data/files/blog/empty", "data/databases"] {
        fs::create_dir_all(harness.path(folder)).unwrap();
    }
    fs::write(harness.path("data/files/.blog.lock"), "").unwrap();
    fs::write(harness.path("data/files/blog/.a"), "post").unwrap();
    fs::hard_link(
        harness.path("data/files/blog/.a"),
        harness.path("data/files/blog/b"),
    )
    .unwrap();
    fs::copy(
        harness.path("data/queue.db"),
        harness.path("data/databases/orders.db"),
    )
    .unwrap();
    let restored = harness.restore(&harness.archive(), "new", RestoreOptions::default());
    assert_eq!(restored.unwrap().manifest.format, 2);
    assert_eq!(harness.names("new/files"), ["blog"]);
    assert_eq!(harness.names("new/files/blog"), [".a", "b", "empty"]);
    assert_eq!(
        fs::read_to_string(harness.path("new/files/blog/b")).unwrap(),
        "post"
    );
    assert_eq!(harness.names("new/databases"), ["orders.db"]);
    let bytes = |name: &str| fs::metadata(harness.path(name)).unwrap().len();
    assert_eq!(bytes("new/databases/orders.db"), bytes("data/queue.db"));
}

#[test]
fn restored_directory_has_the_files_that_the_manifest_counts() {
    let harness = Harness::new();
    let mut progress = Counter::default();
    let manifest = harness.create(&mut progress).unwrap();
    let database = fs::metadata(harness.path("data/queue.db")).unwrap().len();
    let texts: usize = FILES.iter().map(|(_, text)| text.len()).sum();
    let expected = Content {
        files: 8,
        bytes: database + (texts + "long".len()) as u64,
        handlers: 1,
        objects: 2,
        has_queues: true,
        has_traces: false,
    };
    assert_eq!(manifest.content, expected);
    assert!(
        progress.steps.iter().all(|(done, total)| done == total),
        "{:?}",
        progress.steps
    );
    assert_eq!(harness.names(""), ["b.tgz", "data"]);
    assert_eq!(harness.names("data/blobs"), ["cart"]);
    let mode = |name: &str| fs::metadata(harness.path(name)).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode("b.tgz"), 0o600);

    let restored = harness
        .restore(&harness.archive(), "new", RestoreOptions::default())
        .unwrap();
    assert_eq!((restored.manifest.content, restored.replaced), (expected, None));
    for (name, text) in FILES {
        assert_eq!(fs::read_to_string(harness.path("new").join(name)).unwrap(), text);
    }
    assert_eq!(harness.names("new/blobs/cart"), ["empty", "pictures"]);
    assert_eq!(
        (mode("new/identity"), mode("new/identity/authority.pem")),
        (0o700, 0o600)
    );
}

#[test]
fn data_is_replaced_only_with_force_and_is_kept() {
    let harness = Harness::new();
    let archive = harness.archive();
    fs::write(harness.path("data/queue.db-wal"), "later").unwrap();
    fs::write(harness.path("data/cleave.toml"), "").unwrap();
    let refused = harness
        .restore(&archive, "data", RestoreOptions::default())
        .unwrap_err();
    assert!(refused.to_string().contains("--force"), "{refused}");
    let copy = RestoreOptions {
        force: true,
        as_copy: true,
    };
    let replaced = harness.restore(&archive, "data", copy).unwrap().replaced.unwrap();
    assert_eq!(
        fs::read_to_string(replaced.join("queue.db-wal")).unwrap(),
        "later"
    );
    let names = [
        "audit.log.1",
        "blobs",
        "cleave.toml",
        "code",
        "handlers",
        "identity",
        "lock",
        "queue.db",
        "replaced",
    ];
    assert_eq!(harness.names("data"), names);
    assert_eq!(harness.names("data/identity"), ["origin.json"]);
    let again = harness.restore(&archive, "data", copy).unwrap().replaced.unwrap();
    assert!(again != replaced && replaced.join("queue.db-wal").exists());
}

#[test]
fn restore_moves_only_handlers_and_databases_out_of_their_folders() {
    let harness = Harness::new();
    let write = |name: &str, text: &str| fs::write(harness.path(name), text).unwrap();
    let read = |name: &str| fs::read_to_string(harness.path(name)).unwrap();
    write("data/handlers/cart.rs", "earlier");
    let archive = harness.archive();
    fs::create_dir(harness.path("data/databases")).unwrap();
    let own = ["handlers/cart.rs", "handlers/new.rs", "databases/dump.sql"];
    let of_node = [
        "handlers/cart.wasm",
        "handlers/New.WASM",
        "databases/a.db",
        "databases/a.db-wal",
    ];
    for name in own.iter().chain(&of_node) {
        write(&format!("data/{name}"), "later");
    }

    let force = RestoreOptions {
        force: true,
        as_copy: true,
    };
    harness.restore(&archive, "data", force).unwrap();

    assert_eq!(own.map(|name| read(&format!("data/{name}"))), ["later"; 3]);
    assert_eq!(
        of_node.map(|name| read(&format!("data/replaced/{name}"))),
        ["later"; 4]
    );
    assert_eq!(read("data/handlers/cart.wasm"), "code");
    assert_eq!(
        harness.names("data/handlers"),
        [".upload", "cart.rs", "cart.wasm", "new.rs"]
    );
    assert_eq!(harness.names("data/databases"), ["dump.sql"]);
}

#[test]
fn handler_whose_linked_file_was_deleted_is_restored() {
    let harness = Harness::new();
    std::os::unix::fs::symlink(
        harness.path("deleted.wasm"),
        harness.path("data/handlers/rates.wasm"),
    )
    .unwrap();
    fs::create_dir_all(harness.path("data/last-good")).unwrap();
    fs::write(harness.path("data/last-good/rates.wasm"), "serving").unwrap();

    let archive = harness.archive();
    harness
        .restore(&archive, "new", RestoreOptions::default())
        .unwrap();

    let restored = fs::read(harness.path("new/handlers/rates.wasm")).unwrap();
    assert_eq!(restored, b"serving");
}

#[test]
fn link_is_not_replaced_and_nothing_changes() {
    let harness = Harness::new();
    let archive = harness.archive();
    fs::rename(harness.path("data/blobs"), harness.path("volume")).unwrap();
    std::os::unix::fs::symlink(harness.path("volume"), harness.path("data/blobs")).unwrap();
    fs::write(harness.path("data/lock"), "").unwrap();
    let before = harness.names("data");
    let force = RestoreOptions {
        force: true,
        as_copy: false,
    };
    let refused = harness.restore(&archive, "data", force).unwrap_err().to_string();
    assert!(refused.contains("blobs` is a link or a mount point"), "{refused}");
    assert_eq!(harness.names("data"), before);
}

#[test]
fn backup_is_refused_while_a_queue_moves() {
    let harness = Harness::new();
    let record_move = |is_complete: bool| {
        let records = serde_json::json!({"orders": {
            "id": 7, "from": "redis://127.0.0.1", "to": "sqlite", "was_paused": false, "copied": 0,
            "is_complete": is_complete, "batch": []
        }});
        fs::write(harness.path("data/queue-moves.json"), records.to_string()).unwrap();
    };

    record_move(false);
    let refused = harness.create(&mut Counter::default()).unwrap_err().to_string();
    assert!(refused.contains("`cleave queue move orders`"), "{refused}");
    assert_eq!(harness.names(""), ["data"]);

    record_move(true);
    assert!(harness.create(&mut Counter::default()).unwrap().gaps.is_empty());
    // The whole move lies between the copy of the records and the snapshot.
    assert!(queue_moves::check_none_since(&harness.path(""), &harness.path("data")).is_err());
}

#[test]
fn backup_is_not_written_among_the_files_of_the_node() {
    let harness = Harness::new();
    let _entered = harness.runtime.enter();
    std::os::unix::fs::symlink(harness.path("data"), harness.path("link")).unwrap();

    for (name, is_written) in [
        ("data/state.db", false),
        ("data/queue.db-wal", false),
        ("link/tokens.json", false),
        ("data/handlers/b.wasm", false),
        ("data/blobs/cart/b.tar.gz", false),
        ("data/b.tar.gz", true),
        ("state.db", true),
    ] {
        let file = Destination::File(harness.path(name));
        let created = create(&harness.path("data"), &file, false, &mut Counter::default());
        assert_eq!(created.is_ok(), is_written, "{name}: {created:?}");
        assert_eq!(harness.path(name).exists(), is_written, "{name}");
    }
}

#[test]
fn backup_of_another_node_is_not_replaced() {
    let harness = Harness::new();
    harness.archive();
    let second = harness.archive();

    fs::write(harness.path("data/identity/authority.pem"), "other key").unwrap();
    let refusal = harness.create(&mut Counter::default()).unwrap_err();
    assert!(refusal.to_string().contains("another node"), "{refusal}");
    assert_eq!(fs::read(harness.path("b.tgz")).unwrap(), second);
}

#[test]
fn stopped_backup_leaves_no_files() {
    let harness = Harness::new();
    for step in [1, 4] {
        let mut progress = Counter {
            stops_at_step: Some(step),
            ..Counter::default()
        };
        assert!(harness.create(&mut progress).is_err());
        assert_eq!(harness.names(""), ["data"]);
        assert_eq!(harness.names("data/blobs"), ["cart"]);
    }
}

#[test]
fn damaged_archive_is_refused_and_changes_nothing() {
    const GZIP_HEADER_BYTES: usize = 10;
    let harness = Harness::new();
    let archive = harness.archive();
    let content = |archive: &[u8]| {
        let mut content = Vec::new();
        flate2::read::GzDecoder::new(archive)
            .read_to_end(&mut content)
            .map(|_| content)
            .ok()
    };
    let mut random = StdRng::seed_from_u64(test_seed::seed().into());
    for round in 0..200 {
        let mut damaged = archive.clone();
        let position = random.random_range(GZIP_HEADER_BYTES..archive.len());
        match round % 2 {
            0 => damaged.truncate(position),
            _ => damaged[position] ^= 1 << random.random_range(0..8),
        }
        // Some bits of the compression have no effect.
        if content(&damaged) != content(&archive) {
            assert!(
                harness
                    .restore(&damaged, "new", RestoreOptions::default())
                    .is_err(),
                "{round}"
            );
            assert_eq!(harness.names(""), ["b.tgz", "data"], "{round}");
        }
    }
}

#[test]
fn archive_with_other_entries_is_refused() {
    let harness = Harness::new();
    let manifest = br#"{"format": 1, "files": 1, "bytes": 1}"#;
    let file = tar::EntryType::Regular;
    let link = tar::EntryType::Symlink;
    for (name, kind, bytes) in [
        ("../outside", file, 1),
        ("handlers/../../outside", file, 1),
        ("cleave.toml", file, 1),
        ("blobs", link, 0),
        ("audit.log", file, 2),
    ] {
        let mut builder = tar::Builder::new(Vec::new());
        let mut append = |name: &str, kind, content: &[u8]| {
            let mut header = tar::Header::new_gnu();
            header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
            header.set_entry_type(kind);
            header.set_size(content.len() as u64);
            header.set_cksum();
            builder.append(&header, content).unwrap();
        };
        append("cleave-backup.json", file, manifest);
        append(name, kind, &vec![1; bytes]);
        let mut archive = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        archive.write_all(&builder.into_inner().unwrap()).unwrap();
        let refused = harness.restore(&archive.finish().unwrap(), "new", RestoreOptions::default());
        assert!(refused.unwrap_err().to_string().contains("damaged"), "{name}");
        assert_eq!(harness.names(""), ["data"], "{name}");
    }
}
