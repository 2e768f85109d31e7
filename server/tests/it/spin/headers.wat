;; A web handler that answers with the headers of its request, one on each line. The host writes results at address 64.
(module
    (import "wasi:http/types@0.2.12" "[constructor]fields" (func $fields (result i32)))
    (import "wasi:http/types@0.2.12" "[method]fields.entries" (func $entries (param i32 i32)))
    (import "wasi:http/types@0.2.12" "[method]incoming-request.headers" (func $headers (param i32) (result i32)))
    (import "wasi:http/types@0.2.12" "[constructor]outgoing-response" (func $response (param i32) (result i32)))
    (import "wasi:http/types@0.2.12" "[method]outgoing-response.body" (func $response-body (param i32 i32)))
    (import "wasi:http/types@0.2.12" "[method]outgoing-body.write" (func $body-stream (param i32 i32)))
    (import "wasi:http/types@0.2.12" "[static]outgoing-body.finish" (func $finish-body (param i32 i32 i32 i32)))
    (import "wasi:http/types@0.2.12" "[static]response-outparam.set"
        (func $set (param i32 i32 i32 i32 i64 i32 i32 i32 i32)))
    (import "wasi:io/streams@0.2.12" "[method]output-stream.blocking-write-and-flush"
        (func $write (param i32 i32 i32 i32)))
    (import "wasi:io/streams@0.2.12" "[resource-drop]output-stream" (func $drop-output (param i32)))
    (memory (export "memory") 4)
    (data (i32.const 128) "=\n")
    (data (i32.const 256) "TEXT")
    (global $free (mut i32) (i32.const 1024))

    (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32)
        (global.set $free (i32.and (i32.add (global.get $free) (i32.const 15)) (i32.const -16)))
        (global.get $free)
        (global.set $free (i32.add (global.get $free) (local.get 3))))

    ;; Writes the list at an address, and the separator at another one.
    (func $write-part (param $output i32) (param $list i32) (param $separator i32)
        (call $write (local.get $output) (i32.load (local.get $list)) (i32.load offset=4 (local.get $list))
            (i32.const 64))
        (call $write (local.get $output) (local.get $separator) (i32.const 1) (i32.const 64)))

    (func (export "wasi:http/incoming-handler@0.2.12#handle") (param $request i32) (param $out i32)
        (local $response i32) (local $body i32) (local $output i32) (local $entry i32) (local $end i32)
        (local.set $response (call $response (call $fields)))
        (call $response-body (local.get $response) (i32.const 64))
        (local.set $body (i32.load (i32.const 68)))
        (call $body-stream (local.get $body) (i32.const 64))
        (local.set $output (i32.load (i32.const 68)))
        (call $set (local.get $out) (i32.const 0) (local.get $response) (i32.const 0) (i64.const 0) (i32.const 0)
            (i32.const 0) (i32.const 0) (i32.const 0))

        (call $entries (call $headers (local.get $request)) (i32.const 64))
        (local.set $entry (i32.load (i32.const 64)))
        (local.set $end (i32.add (local.get $entry) (i32.mul (i32.load (i32.const 68)) (i32.const 16))))
        (block $done (loop $next
            (br_if $done (i32.eq (local.get $entry) (local.get $end)))
            (call $write-part (local.get $output) (local.get $entry) (i32.const 128))
            (call $write-part (local.get $output) (i32.add (local.get $entry) (i32.const 8)) (i32.const 129))
            (local.set $entry (i32.add (local.get $entry) (i32.const 16)))
            (br $next)))

        (call $drop-output (local.get $output))
        (call $finish-body (local.get $body) (i32.const 0) (i32.const 0) (i32.const 64))))
