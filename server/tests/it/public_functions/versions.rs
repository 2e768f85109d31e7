//! A client with the `.proto` file of an earlier version, while the record of its function changes.

use cleave_grpc::proto_file;
use serde_json::json;

use super::grpc::Client;
use crate::support::{Home, cleave_in, componentize, wait_for};

const MEASURE: &str = "test.kit.v1.Ruler/Measure";

/// Builds a component whose function returns a record with these fields of 32 bits. They have the values 10, 20 and 30.
fn ruler(fields: &str) -> Vec<u8> {
    let module = r#"(module (memory (export "memory") 1) (data (i32.const 8) "\0a\00\00\00\14\00\00\00\1e\00\00\00")
        (func (export "test:kit/ruler@1.0.0#measure") (result i32) (i32.const 8)))"#;
    let wit = format!(
        "package test:kit@1.0.0; interface ruler {{ record size {{ {fields} }} measure: func() -> size; }}
         world kit {{ export ruler; }}"
    );
    componentize(module, wit_parser::Resolve::default(), &wit)
}

fn deploy(home: &Home, fields: &str) {
    let component = ruler(fields);
    std::fs::write(home.folder().join("ruler.wasm"), &component).expect("the folder takes a file");
    let hash = blake3::hash(&component).to_hex();
    home.wait_handler("ruler", "the new version", |handler| {
        handler.version == hash[..12]
    });
    wait_for("the new version to answer", || {
        let response = super::post(home, "test:kit/ruler/measure", &json!({}));
        if response.status == 200 { Ok(()) } else { Err(response.text()) }
    });
}

#[test]
fn old_client_gets_the_fields_that_still_exist() {
    let mut home = Home::with(&[]).more_rules("[public.\"test:kit/ruler\"]").start();
    deploy(&home, "width: u32, height: u32");
    let folder = tempfile::tempdir().unwrap();
    let written = cleave_in(folder.path(), &["proto", "--server", &home.url()]).ok();
    assert_eq!(written.stdout, "created ./test_kit_v1.proto\n");
    let old = proto_file::read(&folder.path().join("test_kit_v1.proto")).unwrap();
    let measure = |home: &Home| Client::new(home).call(&old, MEASURE, &json!({}));
    assert_eq!(
        measure(&home).unwrap(),
        json!({"value": {"width": 10, "height": 20}})
    );

    deploy(&home, "depth: u32, height: u32, width: u32");
    home.interrupt();
    home.restart();
    assert_eq!(
        measure(&home).unwrap(),
        json!({"value": {"width": 30, "height": 20}})
    );

    deploy(&home, "depth: u32, height: u32");
    assert_eq!(measure(&home).unwrap(), json!({"value": {"height": 20}}));
    let warnings = home.wait_serving("ruler").warnings.concat();
    assert!(warnings.contains("`Size.width` has no partner"), "{warnings}");
}

#[test]
fn own_file_may_rename_its_fields() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("ruler.proto");
    let write = |fields: &str| {
        let service = "service Ruler { rpc Measure(Nothing) returns (Size); } message Nothing {}";
        let text = format!("syntax = 'proto3'; package test.kit.v1; {service} message Size {{ {fields} }}");
        std::fs::write(&file, text).unwrap();
    };
    write("uint32 width = 1; uint32 height = 2;");
    let old = proto_file::read(&file).unwrap();
    let mut home = Home::with(&[])
        .more_rules(&format!("[public.'test:kit/ruler']\nproto = {file:?}"))
        .start();
    deploy(&home, "width: u32, height: u32");

    write("uint32 inches = 1; uint32 height = 2; uint32 width = 3;");
    home.interrupt();
    home.restart();
    home.wait_serving("ruler");
    let size = Client::new(&home).call(&old, MEASURE, &json!({}));
    assert_eq!(size.unwrap(), json!({"width": 10, "height": 20}));

    crate::lost_stores::check_deleted_document(&mut home, "public-bindings.json");
}

#[test]
fn command_updates_the_file_from_components() {
    let folder = tempfile::tempdir().unwrap();
    let component = folder.path().join("ruler.wasm");
    let file = folder.path().join("test_kit_v1.proto");
    let run = |fields: &str| {
        std::fs::write(&component, ruler(fields)).unwrap();
        cleave_in(folder.path(), &["proto", "ruler.wasm"])
    };
    assert!(
        run("width: u32, height: u32")
            .ok()
            .stderr
            .contains("set `proto = ")
    );
    assert!(run("depth: u32, height: u32").ok().stdout.starts_with("updated "));
    let text = std::fs::read_to_string(&file).unwrap();
    assert!(
        text.contains("  reserved 1;\n  uint32 height = 2;\n  uint32 depth = 3;\n"),
        "{text}"
    );
    assert!(
        run("depth: f32, height: u32")
            .failed(1)
            .stderr
            .contains("`Size.depth` was `uint32` and is now `float`")
    );
    assert_eq!(std::fs::read_to_string(&file).unwrap(), text);
    run("depth: s32, height: u32").ok();
    assert!(
        std::fs::read_to_string(&file)
            .unwrap()
            .contains("  int32 depth = 3;")
    );
    std::fs::write(&file, "syntax = 'proto3';").unwrap();
    assert!(
        run("depth: u32, height: u32")
            .failed(1)
            .stderr
            .contains("was not written by `cleave proto`")
    );
}
