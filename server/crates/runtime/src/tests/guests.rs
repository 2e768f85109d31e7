//! Minimal guests for the tests, from WebAssembly text.

/// Returns a component with `test:math/math@0.1.0`, whose functions compute, trap, loop, allocate memory or return
/// `err`.
pub(crate) fn math() -> Vec<u8> {
    let text = r#"(component
        (core module $m (memory 1)
            (func (export "double") (param i32) (result i32) (i32.mul (local.get 0) (i32.const 2)))
            (func (export "trap") (param i32) (result i32) unreachable)
            (func (export "spin") (param i32) (result i32) (loop $again (br $again)) unreachable)
            (func (export "grow") (param i32) (result i32)
                (if (i32.eq (memory.grow (local.get 0)) (i32.const -1)) (then unreachable)) (memory.size))
            (func (export "try-grow") (param i32) (result i32) (memory.grow (local.get 0)))
            (func (export "check") (param i32) (result i32) (i32.ne (local.get 0) (i32.const 0))))
        (core instance $c (instantiate $m))
        (func $double (param "x" u32) (result u32) (canon lift (core func $c "double")))
        (func $trap (param "x" u32) (result u32) (canon lift (core func $c "trap")))
        (func $spin (param "x" u32) (result u32) (canon lift (core func $c "spin")))
        (func $grow (param "x" u32) (result u32) (canon lift (core func $c "grow")))
        (func $try-grow (param "x" u32) (result u32) (canon lift (core func $c "try-grow")))
        (func $check (param "x" u32) (result (result)) (canon lift (core func $c "check")))
        (instance $i (export "double" (func $double)) (export "trap" (func $trap)) (export "spin" (func $spin))
            (export "grow" (func $grow)) (export "try-grow" (func $try-grow)) (export "check" (func $check)))
        (export "test:math/math@0.1.0" (instance $i)))"#;
    wat::parse_str(text).unwrap()
}

/// Returns a component with `test:front/front@0.1.0`. `ask` calls `test:math/math.double`, whose type cannot report a
/// failed call.
pub(super) fn front() -> Vec<u8> {
    front_with_libraries(0)
}

/// The same with so many further core instances, as an interpreter has them.
pub(super) fn front_with_libraries(count: usize) -> Vec<u8> {
    let libraries =
        "(core instance (instantiate $m (with \"\" (instance (export \"double\" (func $double))))))";
    let libraries = libraries.repeat(count);
    let text = format!(
        r#"(component
        (import "test:math/math@0.1.0" (instance $math
            (export "double" (func (param "x" u32) (result u32)))))
        (core func $double (canon lower (func $math "double")))
        (core module $m (import "" "double" (func $double (param i32) (result i32)))
            (func (export "ask") (param i32) (result i32) (call $double (local.get 0))))
        (core instance $c (instantiate $m (with "" (instance (export "double" (func $double))))))
        {libraries}
        (func $ask (param "x" u32) (result u32) (canon lift (core func $c "ask")))
        (instance $i (export "ask" (func $ask)))
        (export "test:front/front@0.1.0" (instance $i)))"#
    );
    wat::parse_str(text).unwrap()
}

/// Returns a component with `test:math/math@0.1.0`. `double` calls `test:front/front.ask`, so that it and `front` call
/// each other.
pub(super) fn back() -> Vec<u8> {
    let text = r#"(component
        (import "test:front/front@0.1.0" (instance $front
            (export "ask" (func (param "x" u32) (result u32)))))
        (core func $ask (canon lower (func $front "ask")))
        (core module $m (import "" "ask" (func $ask (param i32) (result i32)))
            (func (export "double") (param i32) (result i32) (call $ask (local.get 0))))
        (core instance $c (instantiate $m (with "" (instance (export "ask" (func $ask))))))
        (func $double (param "x" u32) (result u32) (canon lift (core func $c "double")))
        (instance $i (export "double" (func $double)))
        (export "test:math/math@0.1.0" (instance $i)))"#;
    wat::parse_str(text).unwrap()
}

/// The instance type of `test:shop/shop@0.1.0` with `get: func(x: u32) -> result<u32, fault>`.
const SHOP: &str = r#"(import "test:shop/shop@0.1.0" (instance $shop
    (type $record (record (field "code" u16) (field "message" string) (field "retryable" bool)))
    (export "call-error" (type $error (eq $record)))
    (type $variant (variant (case "lost") (case "call-failed" $error)))
    (export "fault" (type $fault (eq $variant)))
    (export "get" (func (param "x" u32) (result (result u32 (error $fault)))))))"#;

/// Returns a component with `test:front/front@0.1.0`. `ask` calls `test:shop/shop.get` and returns its value, 1 for
/// `lost`, or 1000 plus the code of `call-failed`.
pub(crate) fn front_with_call_failed() -> Vec<u8> {
    let text = format!(
        r#"(component {SHOP}
        (core module $memory (memory (export "m") 1) (global $next (mut i32) (i32.const 4096))
            (func (export "r") (param i32 i32 i32 i32) (result i32) (local $at i32)
                (local.set $at (global.get $next))
                (global.set $next (i32.add (local.get $at) (i32.and (i32.add (local.get 3) (i32.const 7))
                    (i32.const -8))))
                (local.get $at)))
        (core instance $memory (instantiate $memory))
        (core func $get (canon lower (func $shop "get") (memory (core memory $memory "m"))
            (realloc (core func $memory "r"))))
        (core module $m (import "" "get" (func $get (param i32 i32))) (import "" "m" (memory 1))
            (func (export "ask") (param i32) (result i32)
                (call $get (local.get 0) (i32.const 1024))
                (if (i32.eqz (i32.load8_u (i32.const 1024))) (then (return (i32.load (i32.const 1028)))))
                (if (i32.eqz (i32.load8_u (i32.const 1028))) (then (return (i32.const 1))))
                (i32.add (i32.const 1000) (i32.load16_u (i32.const 1032)))))
        (core instance $c (instantiate $m (with "" (instance
            (export "get" (func $get)) (export "m" (memory $memory "m"))))))
        (func $ask (param "x" u32) (result u32) (canon lift (core func $c "ask")))
        (instance $i (export "ask" (func $ask)))
        (export "test:front/front@0.1.0" (instance $i)))"#
    );
    wat::parse_str(&text).unwrap_or_else(|error| panic!("{error}"))
}

/// Returns an HTTP handler that executes one instruction.
pub(super) fn http(instruction: &str) -> Vec<u8> {
    let text = format!(
        r#"(component
        (import "wasi:http/types@0.2.0" (instance $types
            (export "incoming-request" (type (sub resource)))
            (export "response-outparam" (type (sub resource)))))
        (alias export $types "incoming-request" (type $request))
        (alias export $types "response-outparam" (type $out))
        (core module $m (func (export "handle") (param i32 i32) {instruction}))
        (core instance $c (instantiate $m))
        (func $handle (param "request" (own $request)) (param "response-out" (own $out))
            (canon lift (core func $c "handle")))
        (instance $i (export "handle" (func $handle)))
        (export "wasi:http/incoming-handler@0.2.0" (instance $i)))"#
    );
    wat::parse_str(&text).unwrap_or_else(|error| panic!("{error}"))
}

/// The type `error-code` of `wasi:http/types`. All cases are required, because they are part of the type.
pub(super) const ERROR_CODE: &str = r#"
    (type $text (option string)) (type $byte (option u8)) (type $half (option u16)) (type $word (option u32))
    (type $long (option u64))
    (type $dns-record (record (field "rcode" $text) (field "info-code" $half)))
    (export "DNS-error-payload" (type $dns (eq $dns-record)))
    (type $tls-record (record (field "alert-id" $byte) (field "alert-message" $text)))
    (export "TLS-alert-received-payload" (type $tls (eq $tls-record)))
    (type $size-record (record (field "field-name" $text) (field "field-size" $word)))
    (export "field-size-payload" (type $size (eq $size-record)))
    (type $maybe-size (option $size))
    (type $codes (variant (case "DNS-timeout") (case "DNS-error" $dns) (case "destination-not-found")
        (case "destination-unavailable") (case "destination-IP-prohibited") (case "destination-IP-unroutable")
        (case "connection-refused") (case "connection-terminated") (case "connection-timeout")
        (case "connection-read-timeout") (case "connection-write-timeout") (case "connection-limit-reached")
        (case "TLS-protocol-error") (case "TLS-certificate-error") (case "TLS-alert-received" $tls)
        (case "HTTP-request-denied") (case "HTTP-request-length-required") (case "HTTP-request-body-size" $long)
        (case "HTTP-request-method-invalid") (case "HTTP-request-URI-invalid") (case "HTTP-request-URI-too-long")
        (case "HTTP-request-header-section-size" $word) (case "HTTP-request-header-size" $maybe-size)
        (case "HTTP-request-trailer-section-size" $word) (case "HTTP-request-trailer-size" $size)
        (case "HTTP-response-incomplete") (case "HTTP-response-header-section-size" $word)
        (case "HTTP-response-header-size" $size) (case "HTTP-response-body-size" $long)
        (case "HTTP-response-trailer-section-size" $word) (case "HTTP-response-trailer-size" $size)
        (case "HTTP-response-transfer-coding" $text) (case "HTTP-response-content-coding" $text)
        (case "HTTP-response-timeout") (case "HTTP-upgrade-failed") (case "HTTP-protocol-error")
        (case "loop-detected") (case "configuration-error") (case "internal-error" $text)))
    (export "error-code" (type $code (eq $codes)))"#;

/// Returns an HTTP handler with this body. The body can use:
/// - `$out`, the response parameter
/// - `$answer`, which responds with an empty 200
/// - `$fail`, which responds with `internal-error`
/// - `$drop-out`, which drops the parameter for the response
/// - `$pass`, which calls `test:gate/gate.pass`
/// - `$uses`, the number of requests of its instance
pub(super) fn web(body: &str) -> Vec<u8> {
    let text = format!(
        r#"(component
        (import "wasi:http/types@0.2.0" (instance $types {ERROR_CODE}
            (export "fields" (type $fields (sub resource)))
            (export "incoming-request" (type $request (sub resource)))
            (export "outgoing-response" (type $response (sub resource)))
            (export "outgoing-body" (type $body (sub resource)))
            (export "response-outparam" (type $out (sub resource)))
            (export "[constructor]fields" (func (result (own $fields))))
            (export "[constructor]outgoing-response"
                (func (param "headers" (own $fields)) (result (own $response))))
            (export "[method]outgoing-response.body"
                (func (param "self" (borrow $response)) (result (result (own $body)))))
            (export "[static]outgoing-body.finish" (func (param "this" (own $body))
                (param "trailers" (option (own $fields))) (result (result (error $code)))))
            (export "[static]response-outparam.set" (func (param "param" (own $out))
                (param "response" (result (own $response) (error $code)))))))
        (import "test:gate/gate@0.1.0" (instance $gate (export "pass" (func))))
        (alias export $types "incoming-request" (type $request))
        (alias export $types "response-outparam" (type $out))
        (core module $Libc (memory (export "memory") 1)
            (func (export "realloc") (param i32 i32 i32 i32) (result i32) (i32.const 1024)))
        (core instance $libc (instantiate $Libc))
        (alias core export $libc "memory" (core memory $memory))
        (alias core export $libc "realloc" (core func $realloc))
        (core func $fields (canon lower (func $types "[constructor]fields")))
        (core func $response (canon lower (func $types "[constructor]outgoing-response")))
        (core func $body (canon lower (func $types "[method]outgoing-response.body") (memory $memory)))
        (core func $finish (canon lower (func $types "[static]outgoing-body.finish")
            (memory $memory) (realloc $realloc)))
        (core func $set (canon lower (func $types "[static]response-outparam.set") (memory $memory)))
        (core func $pass (canon lower (func $gate "pass")))
        (core func $drop-out (canon resource.drop $out))
        (core module $m
            (import "" "drop-out" (func $drop-out (param i32)))
            (import "" "memory" (memory 1))
            (import "" "fields" (func $fields (result i32)))
            (import "" "response" (func $response (param i32) (result i32)))
            (import "" "body" (func $body (param i32 i32)))
            (import "" "finish" (func $finish (param i32 i32 i32 i32)))
            (import "" "set" (func $set (param i32 i32 i32 i32 i64 i32 i32 i32 i32)))
            (import "" "pass" (func $pass))
            (global $uses (mut i32) (i32.const 0))
            (func $answer (param $out i32) (local $it i32)
                (local.set $it (call $response (call $fields)))
                (call $body (local.get $it) (i32.const 2048))
                (call $set (local.get $out) (i32.const 0) (local.get $it) (i32.const 0) (i64.const 0) (i32.const 0)
                    (i32.const 0) (i32.const 0) (i32.const 0))
                (call $finish (i32.load (i32.const 2052)) (i32.const 0) (i32.const 0) (i32.const 2048)))
            (func $fail (param $out i32)
                (call $set (local.get $out) (i32.const 1) (i32.const 38) (i32.const 0) (i64.const 0) (i32.const 0)
                    (i32.const 0) (i32.const 0) (i32.const 0)))
            (func (export "handle") (param i32) (param $out i32)
                (global.set $uses (i32.add (global.get $uses) (i32.const 1)))
                {body}))
        (core instance $c (instantiate $m (with "" (instance
            (export "memory" (memory $memory)) (export "fields" (func $fields)) (export "response" (func $response))
            (export "body" (func $body)) (export "finish" (func $finish)) (export "set" (func $set))
            (export "drop-out" (func $drop-out)) (export "pass" (func $pass))))))
        (func $handle (param "request" (own $request)) (param "response-out" (own $out))
            (canon lift (core func $c "handle")))
        (instance $i (export "handle" (func $handle)))
        (export "wasi:http/incoming-handler@0.2.0" (instance $i))
        {REUSE})"#
    );
    wat::parse_str(&text).unwrap_or_else(|error| panic!("{error}\n{text}"))
}

/// The mark with which a component allows the reuse of its instances.
const REUSE: &str = r#"(@custom "cleave:reuse" "")"#;

/// An import that makes a component need the concurrent engine.
pub(super) const ASYNC_IMPORT: &str = r#"(import "$root" "[waitable-set-new]" (func (result i32)))"#;

/// Returns a component that forwards the messages of `wasi:messaging`. `imports` are added to its core module.
pub(super) fn message_forwarder(imports: &str) -> Vec<u8> {
    let text = include_str!("message_forwarder.wat");
    encode(
        text,
        imports,
        wit_parser::Resolve::default(),
        include_str!("message_forwarder.wit"),
    )
}

/// Returns a component with `test:front/front@0.1.0`. `ask(x)` selects the handler whose name is the first `x` bytes of
/// `math-2!`, calls `test:math/math.double` twice, and returns the sum. `imports` are added to its core module.
pub(super) fn caller_by_name(imports: &str) -> Vec<u8> {
    let module = r#"(module
        (import "cleave:handler/names@0.1.0" "select-callee" (func $select (param i32 i32)))
        (import "test:math/math@0.1.0" "double" (func $double (param i32) (result i32)))
        (memory (export "memory") 1)
        (data (i32.const 0) "math-2!")
        (func (export "test:front/front@0.1.0#ask") (param i32) (result i32)
            (call $select (i32.const 0) (local.get 0))
            (i32.add (call $double (local.get 0)) (call $double (local.get 0)))))"#;
    let wit = "package test:caller;
        world caller {
            import cleave:handler/names@0.1.0;
            import test:math/math@0.1.0;
            export test:front/front@0.1.0;
        }
        package cleave:handler@0.1.0 { interface names { select-callee: func(name: string); } }
        package test:math@0.1.0 { interface math { double: func(x: u32) -> u32; } }
        package test:front@0.1.0 { interface front { ask: func(x: u32) -> u32; } }";
    encode(module, imports, wit_parser::Resolve::default(), wit)
}

/// Returns an HTTP handler that executes these instructions. `http_guest.wat` has the functions that they can call.
/// `imports` are added to its core module.
pub(crate) fn http_guest(imports: &str, instructions: &str) -> Vec<u8> {
    let text = include_str!("http_guest.wat").replace("(;BODY;)", instructions);
    encode(&text, imports, contracts(), include_str!("http_guest.wit"))
}

/// Returns the packages that handlers use.
fn contracts() -> wit_parser::Resolve {
    let mut resolve = wit_parser::Resolve::default();
    let contracts = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../handlers/wit");
    resolve.push_path(contracts).unwrap();
    resolve
}

/// Returns a component that logs one of its settings.
pub(super) fn settings_reader() -> Vec<u8> {
    let text = include_str!("settings_reader.wat");
    encode(
        text,
        "",
        wit_parser::Resolve::default(),
        include_str!("settings_reader.wit"),
    )
}

/// Encodes a core module as a component of the only world in `wit`, which can use the packages of `resolve`.
fn encode(text: &str, imports: &str, mut resolve: wit_parser::Resolve, wit: &str) -> Vec<u8> {
    let text = text.replacen("(module", &format!("(module {REUSE} {imports}"), 1);
    let mut module = wat::parse_str(&text).unwrap_or_else(|error| panic!("{error}\n{text}"));
    let package = resolve.push_str("guest.wit", wit).unwrap();
    let world = resolve.select_world(&[package], None).unwrap();
    let utf8 = wit_component::StringEncoding::UTF8;
    wit_component::embed_component_metadata(&mut module, &resolve, world, utf8, false).unwrap();
    let mut encoder = wit_component::ComponentEncoder::default();
    encoder.module(&module).unwrap().encode().unwrap()
}
