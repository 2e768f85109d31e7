;; An HTTP handler that writes its request to the object `a` in the container `b`, and then responds with 200. The markers
;; are replaced with further imports and with its steps. The host writes results at address 64.
(module
    (import "wasi:blobstore/blobstore@0.2.0-draft" "create-container" (func $create (param i32 i32 i32)))
    (import "wasi:blobstore/container@0.2.0-draft" "[method]container.write-data"
        (func $write-data (param i32 i32 i32 i32 i32)))
    (import "wasi:blobstore/types@0.2.0-draft" "[static]outgoing-value.new-outgoing-value" (func $new (result i32)))
    (import "wasi:blobstore/types@0.2.0-draft" "[method]outgoing-value.outgoing-value-write-body"
        (func $write-body (param i32 i32)))
    (import "wasi:blobstore/types@0.2.0-draft" "[resource-drop]outgoing-value" (func $drop-value (param i32)))
    (import "wasi:http/types@0.2.12" "[constructor]fields" (func $fields (result i32)))
    (import "wasi:http/types@0.2.12" "[constructor]outgoing-response" (func $response (param i32) (result i32)))
    (import "wasi:http/types@0.2.12" "[static]response-outparam.set"
        (func $set (param i32 i32 i32 i32 i64 i32 i32 i32 i32)))
    (import "wasi:http/types@0.2.12" "[method]incoming-request.consume" (func $consume (param i32 i32)))
    (import "wasi:http/types@0.2.12" "[method]incoming-body.stream" (func $request-stream (param i32 i32)))
    (import "wasi:io/streams@0.2.12" "[method]output-stream.blocking-splice" (func $splice (param i32 i32 i64 i32)))
    (import "wasi:io/streams@0.2.12" "[resource-drop]output-stream" (func $drop-output (param i32)))
    (;IMPORTS;)
    (memory (export "memory") 2)
    (data (i32.const 1024) "ab")
    (global $input (mut i32) (i32.const 0))
    (global $value (mut i32) (i32.const 0))
    (global $output (mut i32) (i32.const 0))

    (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32) (i32.const 65536))

    (func $open
        (call $write-body (global.get $value) (i32.const 64))
        (global.set $output (i32.load (i32.const 68))))

    (func $name
        (call $create (i32.const 1025) (i32.const 1) (i32.const 64))
        (call $write-data (i32.load (i32.const 68)) (i32.const 1024) (i32.const 1) (global.get $value) (i32.const 64)))

    ;; Copies parts of 4 KiB, each with a flush, until a stream ends or fails.
    (func $copy
        (loop $next
            (call $splice (global.get $output) (global.get $input) (i64.const 4096) (i32.const 64))
            (br_if $next (i32.eqz (i32.load8_u (i32.const 64))))))

    (func $close (call $drop-output (global.get $output)))

    (func (export "wasi:http/incoming-handler@0.2.12#handle") (param $request i32) (param $out i32)
        (call $consume (local.get $request) (i32.const 64))
        (call $request-stream (i32.load (i32.const 68)) (i32.const 64))
        (global.set $input (i32.load (i32.const 68)))
        (global.set $value (call $new))
        (;STEPS;)
        (call $drop-value (global.get $value))
        (call $set (local.get $out) (i32.const 0) (call $response (call $fields)) (i32.const 0) (i64.const 0)
            (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0))))
