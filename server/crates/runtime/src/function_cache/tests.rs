//! Tests of the cache of functions: with Cranelift for hits and equal code, and with plain bytes for damage and limits.

use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::*;
use crate::engine::{EngineKind, Executor, precompile};

const SHARED_FUNCTIONS: usize = 40;

/// Returns a component whose own functions move the shared ones to other indices and positions.
fn component(own_functions: usize) -> Vec<u8> {
    let own = (0..own_functions).map(|number| format!("(func (result i64) i64.const {number})"));
    let shared = (1..=SHARED_FUNCTIONS).map(|number| {
        let body = format!("(i32.load offset={number} (call $f{} (local.get 0)))", number - 1);
        format!("(func $f{number} (param i32) (result i32) {body})")
    });
    let functions: String = own.chain(shared).collect();
    let first = "(func $f0 (param i32) (result i32) unreachable)";
    wat::parse_str(format!(
        "(component (core module (memory 1) {functions} {first}))"
    ))
    .unwrap()
}

/// Compiles with the cache, checks that the code is the same as without it, and returns the number of hits.
fn compile(directory: &Path, wasm: &[u8]) -> usize {
    let cache = Arc::new(FunctionCache::open(directory));
    let code = precompile(wasm, Some(Arc::clone(&cache))).unwrap();
    cache.finish(second(0));

    assert!(code == precompile(wasm, None).unwrap(), "the code differs");
    let hits = cache.packs.iter().map(|pack| pack.hits.load(Ordering::Relaxed));
    hits.sum()
}

fn second(number: u8) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(1_800_000_000 + u64::from(number))
}

/// Looks for each function and adds the missing ones, as Cranelift does. Returns those that it found.
fn find_or_add(cache: FunctionCache, functions: &[u8], now: SystemTime) -> Vec<u8> {
    let mut found = Vec::new();
    for &function in functions {
        let (key, code) = ([function; KEY_BYTES], vec![function; 100]);
        if let Some(cached) = cache.get(&key) {
            assert_eq!(*cached, *code);
            found.push(function);
        } else {
            cache.insert(&key, code);
        }
    }
    cache.finish(now);
    found
}

#[test]
fn other_component_reuses_equal_functions() {
    let directory = tempfile::tempdir().unwrap();

    assert_eq!(compile(directory.path(), &component(1)), 0);
    assert!(compile(directory.path(), &component(5)) >= SHARED_FUNCTIONS);
    assert!(compile(directory.path(), &component(5)) >= SHARED_FUNCTIONS + 5);

    assert_eq!(list_packs(directory.path()).len(), 2, "a pack is never empty");
}

#[test]
fn only_large_components_get_a_private_cache() {
    let directory = tempfile::tempdir().unwrap();
    let functions = directory.path().join("functions");
    let executor = Executor::new(EngineKind::Sync).unwrap();
    let compile = |wasm: &[u8]| executor.compile(wasm, &functions, &CancellationToken::new());

    compile(&component(1)).unwrap();
    assert!(!functions.exists());

    let body = "nop ".repeat(CACHED_CODE_BYTES_MIN as usize);
    compile(&wat::parse_str(format!("(component (core module (func {body})))")).unwrap()).unwrap();
    for path in [&functions, &list_packs(&functions)[0].0] {
        assert_eq!(fs::metadata(path).unwrap().mode() & 0o077, 0);
    }
}

#[test]
fn unusable_directory_fails_no_compilation() {
    let file = tempfile::NamedTempFile::new().unwrap();

    assert_eq!(compile(file.path(), &component(1)), 0);
}

#[test]
fn damaged_pack_gives_no_wrong_code_and_is_replaced() {
    let directory = tempfile::tempdir().unwrap();
    let run = || find_or_add(FunctionCache::open(directory.path()), &[1, 2], second(0));
    run();
    let (path, _) = list_packs(directory.path()).remove(0);
    let whole = fs::read(&path).unwrap();

    for position in 0..whole.len() {
        let mut flipped = whole.clone();
        flipped[position] ^= 1;
        for damaged in [&flipped[..], &whole[..position]] {
            for (other, _) in list_packs(directory.path()) {
                fs::remove_file(other).unwrap();
            }
            fs::write(&path, damaged).unwrap();

            assert_ne!(run(), [1, 2], "at byte {position}");
            assert!(!path.exists(), "at byte {position}");
            run();
            assert_eq!(run(), [1, 2], "at byte {position}");
        }
    }
}

#[test]
fn code_that_cranelift_refuses_is_replaced() {
    let directory = tempfile::tempdir().unwrap();
    let key = [1; KEY_BYTES];

    for code in ["of an older version", "new"] {
        let cache = FunctionCache::open(directory.path());
        cache.get(&key);
        cache.insert(&key, code.into());
        cache.finish(second(0));
    }

    assert_eq!(*FunctionCache::open(directory.path()).get(&key).unwrap(), *b"new");
}

#[test]
fn concurrent_compilations_keep_both_packs() {
    let directory = tempfile::tempdir().unwrap();
    let open = || FunctionCache::open(directory.path());
    let (first, other) = (open(), open());

    find_or_add(other, &[1, 2], second(0));
    find_or_add(first, &[2, 3], second(1));

    assert_eq!(find_or_add(open(), &[1, 2, 3], second(2)), [1, 2, 3]);
}

#[test]
fn least_recently_used_packs_are_deleted_at_the_limit() {
    let directory = tempfile::tempdir().unwrap();
    // Two packs with one function each, or one with two.
    let bytes_max = 2 * (HASH_BYTES + 100 + 2 * ENTRY_BYTES) as u64;
    let run = |functions: &[u8], time| {
        let cache = FunctionCache::with_limit(directory.path(), bytes_max);
        let found = find_or_add(cache, functions, second(time));
        let sizes = list_packs(directory.path()).into_iter().map(|(_, bytes)| bytes);
        assert!(sizes.sum::<u64>() <= bytes_max);
        found
    };

    for (function, time) in [(1, 0), (2, 1), (1, 2), (3, 3)] {
        run(&[function], time);
    }
    assert_eq!(run(&[1, 2, 3], 4), [1, 3]);

    run(&[4, 5, 6], 5);
    assert_eq!(run(&[4, 5, 6], 6), [4, 5], "a full pack keeps what fits");
}

#[test]
fn number_of_packs_is_limited() {
    let directory = tempfile::tempdir().unwrap();

    for number in 0..=PACKS_MAX as u8 {
        find_or_add(FunctionCache::open(directory.path()), &[number], second(number));
    }

    assert_eq!(list_packs(directory.path()).len(), PACKS_MAX);
}
