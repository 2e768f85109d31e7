//! Components that use Spin's interfaces, in both generations.

use crate::support::componentize;

/// What differs between the generations.
pub(super) struct Generation {
    func: &'static str,
    key_value_package: &'static str,
    variables_package: &'static str,
    /// The result of `get-keys`.
    keys: &'static str,
    /// Defines `$read-keys`, which converts that result to a list or an error.
    read_keys: &'static str,
}

pub(super) const PLAIN: Generation = Generation {
    func: "func",
    key_value_package: "fermyon:spin@2.0.0",
    variables_package: "fermyon:spin@2.0.0",
    keys: "result<list<string>, error>",
    read_keys: "(func $read-keys)",
};

/// The stream has all keys when `get-keys` returns, so one read is enough.
pub(super) const ASYNC: Generation = Generation {
    func: "async func",
    key_value_package: "spin:key-value@3.0.0",
    variables_package: "spin:variables@3.0.0",
    keys: "tuple<stream<string>, future<result<_, error>>>",
    read_keys: r#"
        (import "KEY_VALUE" "[async-lower][stream-read-0][method]store.get-keys"
            (func $read-stream (param i32 i32 i32) (result i32)))
        (import "KEY_VALUE" "[async-lower][future-read-1][method]store.get-keys"
            (func $read-future (param i32 i32) (result i32)))
        (import "$root" "[waitable-set-new]" (func $new-set (result i32)))
        (import "$root" "[waitable-join]" (func $join (param i32 i32)))
        (import "$root" "[waitable-set-wait]" (func $wait (param i32 i32) (result i32)))
        (func $finish (param $handle i32) (param $status i32) (result i32) (local $set i32)
            (if (i32.ne (local.get $status) (i32.const -1)) (then (return (local.get $status))))
            (local.set $set (call $new-set))
            (call $join (local.get $handle) (local.get $set))
            (drop (call $wait (local.get $set) (i32.const 40)))
            (i32.load (i32.const 44)))
        (func $read-keys (local $stream i32) (local $future i32) (local $status i32)
            (local.set $stream (i32.load (i32.const 16)))
            (local.set $future (i32.load (i32.const 20)))
            (local.set $status (call $finish (local.get $stream)
                (call $read-stream (local.get $stream) (i32.const 1024) (i32.const 4000))))
            (drop (call $finish (local.get $future) (call $read-future (local.get $future) (i32.const 16))))
            (if (i32.load8_u (i32.const 16)) (then return))
            (i32.store (i32.const 20) (i32.const 1024))
            (i32.store (i32.const 24) (i32.shr_u (local.get $status) (i32.const 4))))"#,
};

const KEY_VALUE: &str = "interface key-value {
    variant error { store-table-full, no-such-store, access-denied, other(string) }
    resource store {
        open: static FUNC(label: string) -> result<store, error>;
        get: FUNC(key: string) -> result<option<list<u8>>, error>;
        set: FUNC(key: string, value: list<u8>) -> result<_, error>;
        delete: FUNC(key: string) -> result<_, error>;
        exists: FUNC(key: string) -> result<bool, error>;
        get-keys: FUNC() -> KEYS;
    }
}";

const VARIABLES: &str = "interface variables {
    variant error { invalid-name(string), undefined(string), provider(string), other(string) }
    get: FUNC(name: string) -> result<string, error>;
}";

/// Builds the component of `guest.wit`.
pub(super) fn guest(generation: &Generation) -> Vec<u8> {
    let key_value = generation.key_value_package;
    let variables = generation.variables_package;
    let packages = if key_value == variables {
        format!("package {key_value} {{ {KEY_VALUE} {VARIABLES} }}")
    } else {
        format!("package {key_value} {{ {KEY_VALUE} }} package {variables} {{ {VARIABLES} }}")
    };
    let fill = |text: &str| {
        text.replace("(func $read-keys)", generation.read_keys)
            .replace("KEYS", generation.keys)
            .replace("KEY_VALUE", &key_value.replace('@', "/key-value@"))
            .replace("VARIABLES", &variables.replace('@', "/variables@"))
            .replace("FUNC", generation.func)
    };
    let world = include_str!("guest.wit").replace(" func(", " FUNC(").replace(
        "// The imports of the generation.",
        "import KEY_VALUE; import VARIABLES;",
    );
    let world = fill(&format!("{world}{packages}"));
    componentize(
        &fill(include_str!("guest.wat")),
        wit_parser::Resolve::default(),
        &world,
    )
}

/// The imports of [`importer`] that Cleave does not have.
pub(super) const UNSUPPORTED: [&str; 12] = [
    "fermyon:spin/redis@2.0.0",
    "spin:mysql/mysql@3.0.0",
    "wasi:tls/types@0.2.0-draft",
    "wasi:clocks/timezone@0.2.6",
    "wasi:random/random@0.9.0",
    "wasi:keyvalue/store@0.3.0",
    "wasi:config/store@1.0.0",
    "spin:sqlite/sqlite@9.0.0",
    "fermyon:spin/variables",
    "wasi:logging/logging@1.0.0",
    // Cleave has these versions, but with other functions.
    "fermyon:spin/variables@2.0.0",
    "wasi:cli/exit@0.2.99",
];

/// Builds a component with [`UNSUPPORTED`], and with an import that a handler could provide. `random` calls the release
/// candidate of WASI 0.3, and `future-random` an unknown version.
pub(super) fn importer() -> Vec<u8> {
    let [redis, mysql, tls, others @ ..] = UNSUPPORTED;
    let random = r#"(export "get-random-u64" (func (result u64)))"#;
    let others = others.iter().enumerate();
    let others = others.map(|(at, name)| format!(r#"(import "{name}" (instance $other{at} {random}))"#));
    let others = others.collect::<Vec<_>>().concat();
    let text = format!(
        r#"(component
        (import "wasi:io/poll@0.2.0" (instance $poll (export "pollable" (type (sub resource)))))
        (alias export $poll "pollable" (type $pollable))
        (import "{redis}" (instance
            (export "connection" (type $connection (sub resource)))
            (export "[static]connection.open" (func (result (own $connection))))))
        (import "{mysql}" (instance
            (export "query" (func async (param "rows" (stream u8)) (result (future u32))))))
        (import "{tls}" (instance
            (alias outer 1 $pollable (type $outer))
            (export "pollable" (type $used (eq $outer)))
            (export "subscribe" (func (result (own $used))))))
        {others}
        (import "wasi:random/random@0.3.0-rc-2026-03-15" (instance $candidate {random}))
        (import "shop:cart/cart@1.0.0" (instance (export "count" (func (result u32)))))
        (core func $random (canon lower (func $candidate "get-random-u64")))
        (core func $future (canon lower (func $other1 "get-random-u64")))
        (core module $m
            (import "" "random" (func $random (result i64)))
            (import "" "future" (func $future (result i64)))
            (func (export "random") (result i32) (i64.ne (call $random) (call $random)))
            (func (export "future") (drop (call $future))))
        (core instance $c (instantiate $m (with "" (instance
            (export "random" (func $random)) (export "future" (func $future))))))
        (func $is-random (result bool) (canon lift (core func $c "random")))
        (func $future-random (canon lift (core func $c "future")))
        (instance $i (export "random" (func $is-random)) (export "future-random" (func $future-random)))
        (export "test:spin/importer@0.1.0" (instance $i)))"#
    );
    wat::parse_str(&text).unwrap_or_else(|error| panic!("{error}\n{text}"))
}

/// Builds a component whose `count` returns one more than that of its import, or 1.
pub(super) fn relay(import: Option<&str>, export: &str) -> Vec<u8> {
    let next = match import {
        Some(import) => format!(
            r#"(import "{import}" (instance $next (export "count" (func (result u32)))))
            (core func $count (canon lower (func $next "count")))
            (core instance $next (export "count" (func $count)))"#
        ),
        None => r#"(core module $none (func (export "count") (result i32) (i32.const 0)))
            (core instance $next (instantiate $none))"#
            .to_owned(),
    };
    let text = format!(
        r#"(component {next}
        (core module $m (import "next" "count" (func $count (result i32)))
            (func (export "count") (result i32) (i32.add (call $count) (i32.const 1))))
        (core instance $c (instantiate $m (with "next" (instance $next))))
        (func $count (result u32) (canon lift (core func $c "count")))
        (instance $i (export "count" (func $count)))
        (export "{export}" (instance $i)))"#
    );
    wat::parse_str(&text).unwrap_or_else(|error| panic!("{error}\n{text}"))
}
