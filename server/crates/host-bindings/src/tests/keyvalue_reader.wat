;; Counts keys of the default bucket.
(module
    (import "wasi:keyvalue/store@0.2.0-draft" "open" (func $open (param i32 i32 i32)))
    (import "wasi:keyvalue/store@0.2.0-draft" "[method]bucket.list-keys" (func $list (param i32 i32 i64 i32)))
    (import "wasi:keyvalue/store@0.2.0-draft" "[resource-drop]bucket" (func $drop-bucket (param i32)))
    (import "wasi:keyvalue/batch@0.2.0-draft" "get-many" (func $get-many (param i32 i32 i32 i32)))
    (memory (export "memory") 16)
    ;; The list of keys: address and length of each.
    (data (i32.const 256) "\10\01\00\00\01\00\00\00\11\01\00\00\01\00\00\00ab")
    (global $free (mut i32) (i32.const 1024))
    (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32)
        (global.set $free (i32.and (i32.add (global.get $free) (i32.const 15)) (i32.const -16)))
        (global.get $free)
        (global.set $free (i32.add (global.get $free) (local.get 3))))
    (func $open-default (result i32)
        (call $open (i32.const 0) (i32.const 0) (i32.const 64))
        (i32.load (i32.const 68)))
    (func (export "test:reader/reader@0.1.0#count-keys") (param i32) (result i32)
        (local $bucket i32) (local $count i32)
        (local.set $bucket (call $open-default))
        (call $list (local.get $bucket) (i32.const 0) (i64.const 0) (i32.const 128))
        (loop $next
            ;; Number of keys at address 140, cursor at 144 and 152.
            (local.set $count (i32.add (local.get $count) (i32.load (i32.const 140))))
            (if (i32.load8_u (i32.const 144)) (then
                (call $list (local.get $bucket) (i32.const 1) (i64.load (i32.const 152)) (i32.const 128))
                (br $next))))
        (call $drop-bucket (local.get $bucket))
        (local.get $count))
    (func (export "test:reader/reader@0.1.0#count-found") (param i32) (result i32)
        (local $bucket i32) (local $list i32)
        (local.set $bucket (call $open-default))
        (call $get-many (local.get $bucket) (i32.const 256) (i32.const 2) (i32.const 128))
        (call $drop-bucket (local.get $bucket))
        ;; An element takes 20 bytes and begins with 1 if the key exists.
        (local.set $list (i32.load (i32.const 132)))
        (i32.add (i32.load8_u (local.get $list)) (i32.load8_u offset=20 (local.get $list)))))
