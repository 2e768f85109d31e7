//! Tests of `wasi:blobstore`, with the object store of home.

use cleave_objects::BlobDispatch;

use super::*;

const CONTRACTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../handlers/wit");

fn call_guest(function: &str, x: u64) -> Call {
    call("gallery", "test:blob-user/blobs@0.1.0", function, x)
}

#[tokio::test]
async fn guest_writes_and_reads_a_large_object() {
    let directory = tempfile::tempdir().unwrap();
    let (recorder, _) = Recorder::channel(NodeName::home(), Clock::test(1_000));
    let store = Arc::new(BlobDispatch::new(directory.path().to_owned(), 32 << 20, recorder));
    let harness = Harness::new(move |call| {
        let store = Arc::clone(&store);
        Box::pin(async move { store.dispatch(call).await })
    });
    let mut contracts = Resolve::default();
    contracts.push_path(CONTRACTS).unwrap();
    let guest = encode(
        include_str!("blob_user.wat"),
        include_str!("blob_user.wit"),
        contracts,
    );
    harness.serve("gallery", &guest);

    // 20 MiB.
    assert_eq!(harness.value(call_guest("store", 5_120)).await, encode_u64(0));
    let sum: u64 = (0..5_120).map(|number| 4_096 * (number % 256)).sum();
    assert_eq!(harness.value(call_guest("sum", 0)).await, encode_u64(sum));
    // Both objects together are too large until the new one is complete, so the former one stays.
    assert_eq!(harness.value(call_guest("store", 5_120)).await, encode_u64(1));
    assert_eq!(harness.value(call_guest("sum", 0)).await, encode_u64(sum));
}

#[tokio::test]
async fn both_engines_define_every_function() {
    assert_both_engines_define(include_str!("blob_imports.wat"));
}
