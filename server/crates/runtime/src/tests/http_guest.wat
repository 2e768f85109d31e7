;; An HTTP handler that streams and prints. The marker in its last line is replaced with what it does. The host writes
;; results at address 64.
(module
    (import "wasi:http/types@0.2.12" "[constructor]fields" (func $fields (result i32)))
    (import "wasi:http/types@0.2.12" "[constructor]outgoing-response" (func $response (param i32) (result i32)))
    (import "wasi:http/types@0.2.12" "[method]outgoing-response.set-status-code" (func $set-status (param i32 i32) (result i32)))
    (import "wasi:http/types@0.2.12" "[method]outgoing-response.body" (func $response-body (param i32 i32)))
    (import "wasi:http/types@0.2.12" "[method]outgoing-body.write" (func $body-stream (param i32 i32)))
    (import "wasi:http/types@0.2.12" "[static]outgoing-body.finish" (func $finish-body (param i32 i32 i32 i32)))
    (import "wasi:http/types@0.2.12" "[static]response-outparam.set"
        (func $set (param i32 i32 i32 i32 i64 i32 i32 i32 i32)))
    (import "wasi:http/types@0.2.12" "[method]incoming-request.consume" (func $consume (param i32 i32)))
    (import "wasi:http/types@0.2.12" "[method]incoming-body.stream" (func $request-stream (param i32 i32)))
    (import "wasi:io/streams@0.2.12" "[method]input-stream.blocking-read" (func $blocking-read (param i32 i64 i32)))
    (import "wasi:io/streams@0.2.12" "[method]output-stream.blocking-write-and-flush"
        (func $blocking-write (param i32 i32 i32 i32)))
    (import "wasi:io/streams@0.2.12" "[resource-drop]output-stream" (func $drop-output (param i32)))
    (import "wasi:cli/stdout@0.2.12" "get-stdout" (func $stdout (result i32)))
    (import "wasi:cli/stderr@0.2.12" "get-stderr" (func $stderr (result i32)))
    (import "test:gate/gate@0.1.0" "pass" (func $pass))
    (memory (export "memory") 4)
    (data (i32.const 1024) "loading\nno")
    (data (i32.const 1040) "Traceback (most recent call last):\n  File \"app.py\", line 7, in greet\nValueError: no name")
    (global $status (mut i32) (i32.const 200))
    (global $body (mut i32) (i32.const 0))
    (global $output (mut i32) (i32.const 0))

    ;; The host writes received data at a fixed address, over the data before.
    (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32) (i32.const 65536))

    ;; Sends the head of a response.
    (func $start (param $out i32) (local $it i32)
        (local.set $it (call $response (call $fields)))
        (drop (call $set-status (local.get $it) (global.get $status)))
        (call $response-body (local.get $it) (i32.const 64))
        (global.set $body (i32.load (i32.const 68)))
        (call $body-stream (global.get $body) (i32.const 64))
        (global.set $output (i32.load (i32.const 68)))
        (call $set (local.get $out) (i32.const 0) (local.get $it) (i32.const 0) (i64.const 0) (i32.const 0)
            (i32.const 0) (i32.const 0) (i32.const 0)))

    ;; Writes chunks of 4 KiB. Stops when nobody reads them any more.
    (func $write (param $chunks i32)
        (loop $next
            (if (i32.eqz (local.get $chunks)) (then (return)))
            (call $blocking-write (global.get $output) (i32.const 8192) (i32.const 4096) (i32.const 64))
            (if (i32.load8_u (i32.const 64)) (then (return)))
            (local.set $chunks (i32.sub (local.get $chunks) (i32.const 1)))
            (br $next)))

    ;; Completes the response.
    (func $finish
        (call $drop-output (global.get $output))
        (call $finish-body (global.get $body) (i32.const 0) (i32.const 0) (i32.const 64)))

    ;; Reads the request to its end and returns the number of bytes.
    (func $read (param $request i32) (result i32) (local $input i32) (local $bytes i32)
        (call $consume (local.get $request) (i32.const 64))
        (call $request-stream (i32.load (i32.const 68)) (i32.const 64))
        (local.set $input (i32.load (i32.const 68)))
        (loop $next
            (call $blocking-read (local.get $input) (i64.const 65536) (i32.const 64))
            (if (i32.load8_u (i32.const 64)) (then (return (local.get $bytes))))
            (local.set $bytes (i32.add (local.get $bytes) (i32.load (i32.const 72))))
            (br $next))
        unreachable)

    (func $print (param $to i32) (param $at i32) (param $bytes i32)
        (call $blocking-write (local.get $to) (local.get $at) (local.get $bytes) (i32.const 64)))

    ;; Prints one complete and one unfinished line.
    (func $print-lines (call $print (call $stdout) (i32.const 1024) (i32.const 10)))

    ;; Prints an exception as Python does.
    (func $print-exception (call $print (call $stderr) (i32.const 1040) (i32.const 88)))

    (func (export "wasi:http/incoming-handler@0.2.12#handle") (param $request i32) (param $out i32) (;BODY;)))
