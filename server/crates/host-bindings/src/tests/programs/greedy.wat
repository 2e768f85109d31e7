;; A module for WASI 0.1 whose allocator owns the whole memory. Its start function prints its first argument. It then reads
;; its standard input at once, and ends with the number of KiB as its exit code.
(module
    (import "wasi_snapshot_preview1" "args_get" (func $arguments (param i32 i32) (result i32)))
    (import "wasi_snapshot_preview1" "fd_read" (func $read (param i32 i32 i32 i32) (result i32)))
    (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
    ;; Go imports a function twice.
    (import "wasi_snapshot_preview1" "fd_write" (func $write-again (param i32 i32 i32 i32) (result i32)))
    (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
    (memory (export "memory") 8)
    (table funcref (elem $exit))

    (func $use-all-memory
        (memory.fill (i32.const 0) (i32.const 0xab) (i32.shl (memory.size) (i32.const 16))))

    (func $print-argument
        (drop (call $arguments (i32.const 32) (i32.const 101)))
        ;; An empty buffer comes first. The second has the argument, which ends before the next one.
        (i64.store (i32.const 0) (i64.const 0))
        (i32.store (i32.const 8) (i32.load (i32.const 36)))
        (i32.store (i32.const 12) (i32.sub (i32.sub (i32.load (i32.const 40)) (i32.load (i32.const 36))) (i32.const 1)))
        (drop (call $write (i32.const 1) (i32.const 0) (i32.const 2) (i32.const 16))))
    (start $print-argument)

    (func (export "_start")
        (call $use-all-memory)
        (i32.store (i32.const 0) (i32.const 1024))
        (i32.store (i32.const 4) (i32.const 400000))
        ;; A descriptor that is not open gives the error `badf`.
        (if (i32.ne (call $write-again (i32.const 77) (i32.const 0) (i32.const 1) (i32.const 8)) (i32.const 8))
            (then unreachable))
        (drop (call $read (i32.const 0) (i32.const 0) (i32.const 1) (i32.const 8)))
        ;; The last byte of the input is a dot.
        (if (i32.ne (i32.load8_u offset=1023 (i32.load (i32.const 8))) (i32.const 0x2e)) (then unreachable))
        (call_indirect (param i32) (i32.shr_u (i32.load (i32.const 8)) (i32.const 10)) (i32.const 0))))
