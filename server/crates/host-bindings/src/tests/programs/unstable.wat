;; A module for `wasi_unstable`. It uses the types that WASI 0.1 has changed, and ends with the number of the first check
;; that fails.
(module
    (import "wasi_unstable" "path_open" (func $open (param i32 i32 i32 i32 i32 i64 i64 i32 i32) (result i32)))
    (import "wasi_unstable" "fd_pwrite" (func $write-at (param i32 i32 i32 i64 i32) (result i32)))
    (import "wasi_unstable" "fd_seek" (func $seek (param i32 i64 i32 i32) (result i32)))
    (import "wasi_unstable" "fd_filestat_get" (func $stat (param i32 i32) (result i32)))
    (import "wasi_unstable" "poll_oneoff" (func $poll (param i32 i32 i32 i32) (result i32)))
    (import "wasi_unstable" "proc_exit" (func $exit (param i32)))
    (memory (export "memory") 3)
    (data (i32.const 0) "file")

    (func $check (param $number i32) (param $found i32) (param $expected i32)
        (if (i32.ne (local.get $found) (local.get $expected)) (then (call $exit (local.get $number)))))

    ;; Writes the subscription of the monotonic clock.
    (func $subscribe (param $at i32) (param $userdata i64) (param $timeout i64)
        (i64.store (local.get $at) (local.get $userdata))
        (i64.store offset=16 (local.get $at) (i64.const -1))
        (i32.store offset=24 (local.get $at) (i32.const 1))
        (i64.store offset=32 (local.get $at) (local.get $timeout)))

    (func (export "_start") (local $file i32)
        ;; The file is created in the first folder, with the rights to read and to write.
        (call $check (i32.const 1) (i32.const 0) (call $open (i32.const 3) (i32.const 0) (i32.const 0) (i32.const 4)
            (i32.const 1) (i64.const 0x42) (i64.const 0) (i32.const 0) (i32.const 8)))
        (local.set $file (i32.load (i32.const 8)))
        (i32.store (i32.const 20) (i32.const 150000))
        (drop (call $write-at (local.get $file) (i32.const 16) (i32.const 1) (i64.const 7) (i32.const 24)))
        (call $check (i32.const 2) (i32.load (i32.const 24)) (i32.const 150000))

        ;; 1 means "from the end".
        (drop (call $seek (local.get $file) (i64.const -2) (i32.const 1) (i32.const 24)))
        (call $check (i32.const 3) (i32.load (i32.const 24)) (i32.const 150005))

        (i32.store (i32.const 156) (i32.const 42))
        (drop (call $stat (local.get $file) (i32.const 100)))
        (call $check (i32.const 4) (i32.load (i32.const 120)) (i32.const 1))
        (call $check (i32.const 5) (i32.load (i32.const 124)) (i32.const 150007))
        (call $check (i32.const 6) (i32.load (i32.const 156)) (i32.const 42))

        (call $subscribe (i32.const 200) (i64.const 11) (i64.const 3600000000000))
        (call $subscribe (i32.const 256) (i64.const 22) (i64.const 1000))
        (call $check (i32.const 7) (i32.const 0) (call $poll (i32.const 200) (i32.const 400) (i32.const 2) (i32.const 24)))
        (call $check (i32.const 8) (i32.load (i32.const 24)) (i32.const 1))
        (call $check (i32.const 9) (i32.load (i32.const 400)) (i32.const 22))))
