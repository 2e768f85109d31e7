//! Tests that the pool keeps no pages of an undeployed handler.

use super::*;

/// Returns a component whose `double` writes to all 512 KiB of its memory.
fn memory_writer() -> Vec<u8> {
    let text = r#"(component
        (core module $m (memory 8)
            (func (export "double") (param i32) (result i32)
                (memory.fill (i32.const 0) (i32.const 1) (i32.const 524288))
                (i32.mul (local.get 0) (i32.const 2))))
        (core instance $c (instantiate $m))
        (func $double (param "x" u32) (result u32) (canon lift (core func $c "double")))
        (instance $i (export "double" (func $double)))
        (export "test:math/math@0.1.0" (instance $i)))"#;
    wat::parse_str(text).unwrap()
}

#[tokio::test]
async fn slots_of_an_undeployed_handler_are_released() {
    let harness = Harness::without_router();
    let runtime = &harness.runtime;
    // Without enough address space there is no pool, and memory is freed with its instance.
    let Some(pool) = runtime.executor.engine().pooling_allocator_metrics() else {
        return;
    };
    let (artifact, _) = runtime.compile(&memory_writer()).unwrap();
    runtime
        .deploy(&name("math"), &artifact, Limits::default())
        .unwrap();
    assert_eq!(harness.value(math("double", 2)).await, encode_u64(4));

    runtime.undeploy(&name("math"));
    assert_eq!(pool.unused_memory_bytes_resident(), 512 << 10);

    runtime.release_memory(vec![Arc::clone(&artifact)]);
    assert_eq!(pool.unused_memory_bytes_resident(), 0);

    runtime
        .deploy(&name("math"), &artifact, Limits::default())
        .unwrap();
    assert_eq!(harness.value(math("double", 3)).await, encode_u64(6));
}
