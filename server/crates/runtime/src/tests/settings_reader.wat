;; Logs a setting and returns its length.
(module
    (import "wasi:config/store@0.2.0-rc.1" "get" (func $get (param i32 i32 i32)))
    (import "wasi:logging/logging@0.1.0-draft" "log" (func $log (param i32 i32 i32 i32 i32)))
    (memory (export "memory") 1)
    (data (i32.const 0) "key")
    (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32) (i32.const 1024))
    (func (export "test:reader/reader@0.1.0#tell") (param $x i32) (result i32)
        ;; The result is at address 64, and its text at 72.
        (call $get (i32.const 0) (i32.const 3) (i32.const 64))
        (call $log (i32.const 4) (i32.const 0) (i32.const 0) (i32.load (i32.const 72)) (i32.load (i32.const 76)))
        (if (local.get $x) (then unreachable))
        (i32.load (i32.const 76))))
