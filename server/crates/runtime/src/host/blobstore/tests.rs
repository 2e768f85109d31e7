//! Test that both engines define every function of the interfaces, with their exact types, and a decoder of
//! replies for the tests of the store.

use cleave_protocol::value::{Value as _, ValueError};

use super::messages::{Function, Response};
use crate::host::interface::tests::assert_both_engines_define;

const COMPONENT: &str = r#"(component
    (import "wasi:io/streams@0.2.2" (instance $streams
        (export "input-stream" (type (sub resource)))
        (export "output-stream" (type (sub resource)))))
    (alias export $streams "input-stream" (type $input))
    (alias export $streams "output-stream" (type $output))
    (import "wasi:blobstore/types@0.2.0-draft" (instance $types
        (alias outer 1 $input (type $outer-input))
        (export "input-stream" (type $input (eq $outer-input)))
        (alias outer 1 $output (type $outer-output))
        (export "output-stream" (type $output (eq $outer-output)))
        (export "outgoing-value" (type $outgoing (sub resource)))
        (export "incoming-value" (type $incoming (sub resource)))
        (export "[static]outgoing-value.new-outgoing-value" (func (result (own $outgoing))))
        (export "[method]outgoing-value.outgoing-value-write-body" (func (param "self" (borrow $outgoing))
            (result (result (own $output)))))
        (export "[static]outgoing-value.finish" (func (param "this" (own $outgoing))
            (result (result (error string)))))
        (export "[static]incoming-value.incoming-value-consume-sync" (func (param "this" (own $incoming))
            (result (result (list u8) (error string)))))
        (export "[static]incoming-value.incoming-value-consume-async" (func (param "this" (own $incoming))
            (result (result (own $input) (error string)))))
        (export "[method]incoming-value.size" (func (param "self" (borrow $incoming)) (result u64)))))
    (alias export $types "outgoing-value" (type $outgoing))
    (alias export $types "incoming-value" (type $incoming))
    (import "wasi:blobstore/container@0.2.0-draft" (instance $containers
        (alias outer 1 $outgoing (type $outer-outgoing))
        (export "outgoing-value" (type $outgoing (eq $outer-outgoing)))
        (alias outer 1 $incoming (type $outer-incoming))
        (export "incoming-value" (type $incoming (eq $outer-incoming)))
        (type $container-record (record (field "name" string) (field "created-at" u64)))
        (export "container-metadata" (type $container-metadata (eq $container-record)))
        (type $object-record (record (field "name" string) (field "container" string) (field "created-at" u64)
            (field "size" u64)))
        (export "object-metadata" (type $object-metadata (eq $object-record)))
        (export "container" (type $container (sub resource)))
        (export "stream-object-names" (type $names (sub resource)))
        (export "[method]container.name" (func (param "self" (borrow $container))
            (result (result string (error string)))))
        (export "[method]container.info" (func (param "self" (borrow $container))
            (result (result $container-metadata (error string)))))
        (export "[method]container.get-data" (func (param "self" (borrow $container)) (param "name" string)
            (param "start" u64) (param "end" u64) (result (result (own $incoming) (error string)))))
        (export "[method]container.write-data" (func (param "self" (borrow $container)) (param "name" string)
            (param "data" (borrow $outgoing)) (result (result (error string)))))
        (export "[method]container.list-objects" (func (param "self" (borrow $container))
            (result (result (own $names) (error string)))))
        (export "[method]container.delete-object" (func (param "self" (borrow $container)) (param "name" string)
            (result (result (error string)))))
        (export "[method]container.delete-objects" (func (param "self" (borrow $container))
            (param "names" (list string)) (result (result (error string)))))
        (export "[method]container.has-object" (func (param "self" (borrow $container)) (param "name" string)
            (result (result bool (error string)))))
        (export "[method]container.object-info" (func (param "self" (borrow $container)) (param "name" string)
            (result (result $object-metadata (error string)))))
        (export "[method]container.clear" (func (param "self" (borrow $container))
            (result (result (error string)))))
        (export "[method]stream-object-names.read-stream-object-names" (func (param "self" (borrow $names))
            (param "len" u64) (result (result (tuple (list string) bool) (error string)))))
        (export "[method]stream-object-names.skip-stream-object-names" (func (param "self" (borrow $names))
            (param "num" u64) (result (result (tuple u64 bool) (error string)))))))
    (alias export $containers "container" (type $container))
    (import "wasi:blobstore/blobstore@0.2.0-draft" (instance
        (alias outer 1 $container (type $outer-container))
        (export "container" (type $container (eq $outer-container)))
        (type $id-record (record (field "container" string) (field "object" string)))
        (export "object-id" (type $object-id (eq $id-record)))
        (export "create-container" (func (param "name" string) (result (result (own $container) (error string)))))
        (export "get-container" (func (param "name" string) (result (result (own $container) (error string)))))
        (export "delete-container" (func (param "name" string) (result (result (error string)))))
        (export "container-exists" (func (param "name" string) (result (result bool (error string)))))
        (export "copy-object" (func (param "src" $object-id) (param "dest" $object-id)
            (result (result (error string)))))
        (export "move-object" (func (param "src" $object-id) (param "dest" $object-id)
            (result (result (error string))))))))"#;

#[test]
fn both_engines_define_every_function() {
    assert_both_engines_define(COMPONENT);
}

/// Decodes a reply by the result type of its function.
pub(super) fn decode_reply(function: Function, value: &[u8]) -> Result<Result<Response, String>, ValueError> {
    Ok(match function {
        Function::GetContainer => Result::from_bytes(value)?.map(Response::Container),
        Function::GetObject => Result::from_bytes(value)?.map(Response::Object),
        Function::ListObjects => Result::from_bytes(value)?.map(Response::Names),
        Function::Read => Result::from_bytes(value)?.map(Response::Content),
        _ => Result::from_bytes(value)?.map(|()| Response::Nothing),
    })
}
