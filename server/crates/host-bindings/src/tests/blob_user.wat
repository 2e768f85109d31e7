;; Writes and reads the object `a` in the container `b`. The host writes results at address 64.
(module
    (import "wasi:blobstore/blobstore@0.2.0-draft" "create-container" (func $create (param i32 i32 i32)))
    (import "wasi:blobstore/container@0.2.0-draft" "[method]container.get-data"
        (func $get-data (param i32 i32 i32 i64 i64 i32)))
    (import "wasi:blobstore/container@0.2.0-draft" "[method]container.write-data"
        (func $write-data (param i32 i32 i32 i32 i32)))
    (import "wasi:blobstore/types@0.2.0-draft" "[static]outgoing-value.new-outgoing-value" (func $new (result i32)))
    (import "wasi:blobstore/types@0.2.0-draft" "[method]outgoing-value.outgoing-value-write-body"
        (func $write-body (param i32 i32)))
    (import "wasi:blobstore/types@0.2.0-draft" "[static]outgoing-value.finish" (func $finish (param i32 i32)))
    (import "wasi:blobstore/types@0.2.0-draft" "[static]incoming-value.incoming-value-consume-async"
        (func $read-body (param i32 i32)))
    (import "wasi:io/streams@0.2.12" "[method]input-stream.blocking-read" (func $read (param i32 i64 i32)))
    (import "wasi:io/streams@0.2.12" "[method]output-stream.blocking-write-and-flush"
        (func $write (param i32 i32 i32 i32)))
    (import "wasi:io/streams@0.2.12" "[resource-drop]output-stream" (func $drop-output (param i32)))
    (memory (export "memory") 4)
    (data (i32.const 1024) "ab")

    ;; The host writes received data at a fixed address, over the data before.
    (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32) (i32.const 65536))

    (func $container (result i32)
        (call $create (i32.const 1025) (i32.const 1) (i32.const 64))
        (i32.load (i32.const 68)))

    (func (export "test:blob-user/blobs@0.1.0#store") (param $chunks i32) (result i32)
        (local $value i32) (local $output i32) (local $number i32)
        (local.set $value (call $new))
        (call $write-body (local.get $value) (i32.const 64))
        (local.set $output (i32.load (i32.const 68)))
        (call $write-data (call $container) (i32.const 1024) (i32.const 1) (local.get $value) (i32.const 64))
        (block $failed
            (loop $next
                (memory.fill (i32.const 8192) (local.get $number) (i32.const 4096))
                (call $write (local.get $output) (i32.const 8192) (i32.const 4096) (i32.const 64))
                (br_if $failed (i32.load8_u (i32.const 64)))
                (local.set $number (i32.add (local.get $number) (i32.const 1)))
                (br_if $next (i32.lt_u (local.get $number) (local.get $chunks)))))
        (call $drop-output (local.get $output))
        (call $finish (local.get $value) (i32.const 64))
        (i32.load8_u (i32.const 64)))

    (func (export "test:blob-user/blobs@0.1.0#sum") (param i32) (result i32)
        (local $input i32) (local $at i32) (local $end i32) (local $sum i32)
        (call $get-data (call $container) (i32.const 1024) (i32.const 1) (i64.const 0) (i64.const -1) (i32.const 64))
        (call $read-body (i32.load (i32.const 68)) (i32.const 64))
        (local.set $input (i32.load (i32.const 68)))
        (loop $next-chunk
            (call $read (local.get $input) (i64.const 65536) (i32.const 64))
            (if (i32.load8_u (i32.const 64)) (then (return (local.get $sum))))
            (local.set $at (i32.load (i32.const 68)))
            (local.set $end (i32.add (local.get $at) (i32.load (i32.const 72))))
            (loop $next-byte
                (if (i32.lt_u (local.get $at) (local.get $end)) (then
                    (local.set $sum (i32.add (local.get $sum) (i32.load8_u (local.get $at))))
                    (local.set $at (i32.add (local.get $at) (i32.const 1)))
                    (br $next-byte))))
            (br $next-chunk))
        unreachable))
