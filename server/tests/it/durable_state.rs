//! A confirmed write to the state is on the disk.

use std::fs;

use serde_json::json;

use crate::support::{Home, componentize, contracts};

const COUNTER: &str = r#"(module
    (import "cleave:state/store@0.1.0" "increment" (func $increment (param i32 i32 i32 i32 i64 i32)))
    (memory (export "memory") 1)
    (data (i32.const 8) "visits")
    (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32) (i32.const 512))
    (func (export "test:visits/counter#count") (result i64)
        (call $increment (i32.const 8) (i32.const 6) (i32.const 8) (i32.const 6) (i64.const 1) (i32.const 32))
        (i64.load (i32.const 40))))"#;

const WORLD: &str = "package test:visits;
    interface counter { count: func() -> s64; }
    world module { import cleave:state/store@0.1.0; export counter; }";

#[test]
#[ignore = "needs strace"]
fn each_write_is_synchronized_before_it_is_confirmed() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let strace = format!(
        "strace -D -f -qq -y --seccomp-bpf -e trace=fsync,fdatasync -o {}",
        log.path().display()
    );
    let home = Home::with(&[])
        .launcher(strace.split(' ').map(str::to_owned).collect())
        .start();
    fs::write(
        home.folder().join("visits.wasm"),
        componentize(COUNTER, contracts(), WORLD),
    )
    .unwrap();
    home.wait_serving("visits");

    let syncs = || {
        fs::read_to_string(log.path())
            .unwrap()
            .matches("queue.db-wal")
            .count()
    };
    for count in 1..=5 {
        let before = syncs();
        let reply: serde_json::Value = home.call("visits", "count", &json!([])).expect();
        assert_eq!(reply["result"], count);
        assert!(syncs() > before, "write {count}");
    }
}
