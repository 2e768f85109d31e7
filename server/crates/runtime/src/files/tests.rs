//! Tests of read-only folders: their section, their limits, and their files beside the compiled code.

use std::collections::HashSet;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use cleave_common::test_seed;
use cleave_protocol::value::{put_bytes, put_str};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;
use crate::tests::Harness;

/// Returns an empty component with a folder at `/app`.
fn pack(folder: &Path) -> Result<Vec<u8>, String> {
    let mut component = wat::parse_str("(component)").expect("it is valid");
    let folders = FolderSources::from([("/app".to_owned(), folder.to_owned())]);
    let added = add_folders(
        &mut component,
        &folders,
        Path::new(""),
        &folder.join("out/a.wasm"),
    );
    added.map(|()| component).map_err(|rejection| rejection.reason)
}

/// Returns the content of a section with empty files.
fn folder_with(path: &str, names: &[&str]) -> Vec<u8> {
    let mut section = vec![FORMAT];
    put_str(&mut section, path);
    section.push(names.len() as u8);
    for name in names {
        put_str(&mut section, name);
        section.extend([1, 0]);
    }
    section
}

#[test]
fn section_has_fixed_bytes_without_hidden_files() {
    let folder = tempfile::tempdir().unwrap();
    for name in ["b", ".git", "__pycache__", ".well-known"] {
        fs::create_dir(folder.path().join(name)).unwrap();
    }
    for name in ["b/c", ".env", ".git/config", "__pycache__/a.pyc"] {
        fs::write(folder.path().join(name), "hi").unwrap();
    }
    symlink("b/c", folder.path().join("a")).unwrap();
    let section =
        b"\x0dcleave:folder\x01\x04/app\x04\x0b.well-known\0\x01a\x01\x02hi\x01b\0\x03b/c\x01\x02hi";
    let packed = pack(folder.path()).unwrap();
    assert_eq!(
        (usize::from(packed[9]), &packed[10..]),
        (section.len(), &section[..])
    );
}

#[test]
fn unsuitable_folders_are_refused_with_the_name() {
    type Change = fn(&Path) -> std::io::Result<()>;
    let cases: [(Change, &str); 6] = [
        (|root| symlink("..", root.join("up")), "up"),
        (|root| symlink("missing", root.join("broken")), "broken"),
        (
            |root| fs::write(root.join("a\nb"), ""),
            "`a\\nb` is not plain text",
        ),
        (|root| fs::create_dir(root.join("out")), "the component itself"),
        (
            |root| fs::File::create(root.join("big"))?.set_len(1 << 30),
            "with `big`, the component is larger",
        ),
        (|root| fs::remove_dir(root), "No such file"),
    ];
    for (change, reason) in cases {
        let parent = tempfile::tempdir().unwrap();
        let folder = parent.path().join("src");
        fs::create_dir(&folder).and_then(|()| change(&folder)).unwrap();
        let error = pack(&folder).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
}

#[tokio::test]
async fn invalid_sections_leave_no_files() {
    let harness = Harness::without_router();
    let names = ["../a", "/a", "a//b", ".", "", "a\0", "missing/a", "twice"];
    let files = names.map(|name| folder_with("/app", &["twice", name]));
    let folders = ["app", "/app/", "/a/../b", "/a\nb"].map(|path| folder_with(path, &[]));
    for content in files.into_iter().chain(folders) {
        let mut component = wat::parse_str("(component)").unwrap();
        let mut section = Vec::new();
        put_str(&mut section, SECTION);
        section.extend(&content);
        component.push(0);
        put_bytes(&mut component, &section);
        let error = harness.runtime.compile(&component).unwrap_err();
        assert!(matches!(error, crate::Error::Folders(_)), "{error}");
    }
    assert_eq!(
        fs::read_dir(harness.runtime.cache.directory()).unwrap().count(),
        0
    );
}

#[test]
fn damaged_sections_never_leave_their_folder() {
    let mut random = StdRng::seed_from_u64(test_seed::seed().into());
    let valid = folder_with("/app", &["a.b", "ab/c.", "abc/.d/e"]);
    for _ in 0..20_000 {
        let mut bytes = valid.clone();
        for _ in 0..random.random_range(1..4) {
            bytes[random.random_range(0..valid.len())] =
                [b'.', b'/', 0, random.random()][random.random_range(0..4)];
        }
        check_input(&bytes);
    }
}

#[tokio::test]
async fn changed_files_share_the_code_and_stay_while_a_process_uses_them() {
    let harness = Harness::without_router();
    let folder = tempfile::tempdir().unwrap();
    let runtime = &harness.runtime;
    let version = |text: &str| {
        fs::write(folder.path().join("page"), text).unwrap();
        runtime.compile(&pack(folder.path()).unwrap()).unwrap()
    };
    let ((one, is_first_compiled), (two, is_second_compiled)) = (version("one"), version("two"));
    assert!(is_first_compiled && !is_second_compiled);
    let pages = [&one, &two].map(|artifact| artifact.files.folders[0].directory.join("page"));
    let read = || {
        pages
            .each_ref()
            .map(|page| fs::read_to_string(page).unwrap_or_default())
    };
    assert_eq!(read(), ["one", "two"]);

    // Like a child, of which home's runtime knows nothing.
    let used = unpacked::Unpacked::open(&runtime.cache, &one.hash).unwrap();
    drop((one, two));
    runtime.remove_unused_code(&HashSet::new(), 0);
    assert_eq!(read(), ["one", ""]);
    drop(used);
    runtime.remove_unused_code(&HashSet::new(), 0);
    assert_eq!(fs::read_dir(runtime.cache.directory()).unwrap().count(), 0);
}
