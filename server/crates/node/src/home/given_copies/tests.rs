//! Tests of which version the handlers folder has after a start. `tests/it/deploy/given_files.rs` has running nodes.

use std::os::unix::fs::symlink;

use tempfile::TempDir;

use super::*;

const GIVEN: &str = "app.wasm";
const COPY: &str = "data/handlers/app.wasm";

/// Returns bytes that begin as a component does.
fn version(number: u8) -> Vec<u8> {
    [b"\0asm\x0d\0\x01\0".as_slice(), &[number]].concat()
}

struct Harness(TempDir);

impl Harness {
    fn new() -> Self {
        let harness = Self(tempfile::tempdir().unwrap());
        fs::create_dir_all(harness.path("data/handlers")).unwrap();
        harness.write(GIVEN, &version(1));
        harness
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, content: &[u8]) {
        fs::write(self.path(name), content).unwrap();
    }

    fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.path(name)).unwrap()
    }

    fn start(&self, name: &str, as_parts: bool) -> Result<Copied> {
        let file = GivenFile {
            path: self.path(name),
            name: HandlerName::parse("app").unwrap(),
            as_parts,
            fingerprint: None,
        };
        copy_all(&[file], &self.path("data"))
    }

    fn count_files(&self) -> usize {
        fs::read_dir(self.path("data/handlers")).unwrap().count()
    }
}

#[test]
fn rebuilt_file_replaces_its_copy_and_leaves_nothing() {
    let harness = Harness::new();
    for number in 1..=3 {
        harness.write(GIVEN, &version(number));
        harness.start(GIVEN, false).unwrap();
        assert_eq!((harness.read(COPY), harness.count_files()), (version(number), 1));
    }
}

#[test]
fn deployed_version_stays_until_the_file_changes_and_is_then_kept() {
    let harness = Harness::new();
    harness.start(GIVEN, false).unwrap();

    for (built, deployed, kept) in [(1, 10, "replaced"), (2, 20, "replaced.2")] {
        harness.write(COPY, &version(deployed));
        assert_eq!(harness.start(GIVEN, false).unwrap().newer.len(), 1);
        assert_eq!(harness.read(GIVEN), version(built));
        assert_eq!(harness.read(COPY), version(deployed));

        harness.write(GIVEN, &version(built + 1));
        harness.start(GIVEN, false).unwrap();
        assert_eq!(harness.read(COPY), version(built + 1));
        assert_eq!(harness.read(&format!("{COPY}.{kept}")), version(deployed));
    }
}

#[test]
fn undo_brings_back_the_copy_and_the_record() {
    let harness = Harness::new();
    let data = harness.path("data");
    harness.start(GIVEN, false).unwrap().undo(&data).unwrap();
    assert_eq!(harness.count_files(), 0);

    harness.start(GIVEN, false).unwrap();
    harness.write(GIVEN, &version(2));
    harness.start(GIVEN, false).unwrap().undo(&data).unwrap();
    assert_eq!(harness.read(COPY), version(1));

    harness.start(GIVEN, false).unwrap();
    assert_eq!((harness.read(COPY), harness.count_files()), (version(2), 1));
}

#[test]
fn link_becomes_a_copy_and_its_target_stays() {
    for target in [GIVEN, "other.wasm", "deleted.wasm"] {
        let harness = Harness::new();
        harness.write("other.wasm", &version(2));
        symlink(harness.path(target), harness.path(COPY)).unwrap();

        harness.start(GIVEN, false).unwrap();

        assert!(!harness.path(COPY).is_symlink(), "{target}");
        assert_eq!(harness.read(COPY), version(1));
        assert_eq!(harness.read("other.wasm"), version(2));
    }
}

#[test]
fn file_in_the_handlers_folder_is_never_written() {
    let harness = Harness::new();
    harness.write(COPY, &version(2));
    symlink(harness.path(COPY), harness.path("link.wasm")).unwrap();

    for name in [COPY, "link.wasm"] {
        harness.start(name, false).unwrap();
        let refused = harness.start(name, true).err().unwrap().to_string();
        assert!(refused.contains("--parts would change"), "{refused}");
        assert_eq!((harness.read(COPY), harness.count_files()), (version(2), 1));
    }
}

#[test]
fn linked_parts_of_an_earlier_version_stay_parts() {
    for (target, serving) in [(GIVEN, 1), ("deleted.wasm", 2)] {
        let harness = Harness::new();
        symlink(harness.path(target), harness.path(COPY)).unwrap();
        fs::create_dir(harness.path("data/last-good")).unwrap();
        harness.write("data/last-good/app.wasm", &version(2));
        harness.write("data/linked-parts", b"app\n");

        copy_linked_parts(&harness.path("data")).unwrap();
        assert_eq!(
            without_request(&harness.read(COPY)),
            (&version(serving)[..], true)
        );
        assert_eq!(harness.read(GIVEN), version(1));

        harness.start(GIVEN, false).unwrap();
        assert_eq!((harness.read(COPY), harness.count_files()), (version(1), 1));
    }
}
