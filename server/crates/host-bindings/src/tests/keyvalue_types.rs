//! Tests that both engines define both versions of `wasi:keyvalue`, with their exact types.

use super::assert_both_engines_define;

/// The types that differ between the versions.
struct Types {
    version: &'static str,
    cursor: &'static str,
    number: &'static str,
    /// An element of the result of `get-many`.
    entry: &'static str,
    /// Further functions of `atomics`.
    compare_and_swap: &'static str,
}

/// As in `handlers/wit/deps/wasi-keyvalue`.
const DRAFT_2: Types = Types {
    version: "0.2.0-draft2",
    cursor: "string",
    number: "s64",
    entry: "(tuple string (option (list u8)))",
    compare_and_swap: r#"
        (export "cas" (type $cas (sub resource)))
        (type $errors (variant (case "store-error" $error) (case "cas-failed" (own $cas))))
        (export "cas-error" (type $cas-error (eq $errors)))
        (export "[static]cas.new" (func (param "bucket" (borrow $bucket)) (param "key" string)
            (result (result (own $cas) (error $error)))))
        (export "[method]cas.current" (func (param "self" (borrow $cas))
            (result (result (option (list u8)) (error $error)))))
        (export "swap" (func (param "cas" (own $cas)) (param "value" (list u8))
            (result (result (error $cas-error)))))"#,
};

const DRAFT: Types = Types {
    version: "0.2.0-draft",
    cursor: "u64",
    number: "u64",
    entry: "(option (tuple string (list u8)))",
    compare_and_swap: "",
};

/// Returns a component that imports every function.
fn imports(types: &Types) -> String {
    let Types {
        version,
        cursor,
        number,
        entry,
        compare_and_swap,
    } = types;
    let used_types = r#"
        (alias outer 1 $bucket (type $outer-bucket))
        (export "bucket" (type $bucket (eq $outer-bucket)))
        (alias outer 1 $error (type $outer-error))
        (export "error" (type $error (eq $outer-error)))"#;
    format!(
        r#"(component
        (import "wasi:keyvalue/store@{version}" (instance $store
            (export "bucket" (type $bucket (sub resource)))
            (type $errors (variant (case "no-such-store") (case "access-denied") (case "other" string)))
            (export "error" (type $error (eq $errors)))
            (type $page (record (field "keys" (list string)) (field "cursor" (option {cursor}))))
            (export "key-response" (type $keys (eq $page)))
            (export "open" (func (param "identifier" string) (result (result (own $bucket) (error $error)))))
            (export "[method]bucket.get" (func (param "self" (borrow $bucket)) (param "key" string)
                (result (result (option (list u8)) (error $error)))))
            (export "[method]bucket.set" (func (param "self" (borrow $bucket)) (param "key" string)
                (param "value" (list u8)) (result (result (error $error)))))
            (export "[method]bucket.delete" (func (param "self" (borrow $bucket)) (param "key" string)
                (result (result (error $error)))))
            (export "[method]bucket.exists" (func (param "self" (borrow $bucket)) (param "key" string)
                (result (result bool (error $error)))))
            (export "[method]bucket.list-keys" (func (param "self" (borrow $bucket))
                (param "cursor" (option {cursor})) (result (result $keys (error $error)))))))
        (alias export $store "bucket" (type $bucket))
        (alias export $store "error" (type $error))
        (import "wasi:keyvalue/atomics@{version}" (instance {used_types} {compare_and_swap}
            (export "increment" (func (param "bucket" (borrow $bucket)) (param "key" string)
                (param "delta" {number}) (result (result {number} (error $error)))))))
        (import "wasi:keyvalue/batch@{version}" (instance {used_types}
            (export "get-many" (func (param "bucket" (borrow $bucket)) (param "keys" (list string))
                (result (result (list {entry}) (error $error)))))
            (export "set-many" (func (param "bucket" (borrow $bucket))
                (param "key-values" (list (tuple string (list u8)))) (result (result (error $error)))))
            (export "delete-many" (func (param "bucket" (borrow $bucket)) (param "keys" (list string))
                (result (result (error $error))))))))"#
    )
}

#[tokio::test]
async fn both_engines_define_every_function() {
    let early = Types {
        entry: DRAFT.entry,
        ..DRAFT_2
    };
    for types in [DRAFT, early, DRAFT_2] {
        assert_both_engines_define(&imports(&types));
    }
}
