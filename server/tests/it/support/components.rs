//! Components for tests: the embedded ones, those of `cargo xtask build --guests`, and small ones that are made here.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use wasm_encoder::{
    CodeSection, ExportKind, ExportSection, Function, FunctionSection, Module, TypeSection, ValType,
};

/// Handlers of the shop.
pub(crate) const SHOP: [&str; 10] = [
    "ad",
    "cart",
    "catalog",
    "checkout",
    "currency",
    "email",
    "frontend",
    "payment",
    "recommendation",
    "shipping",
];

/// A folder with the components of the shop and of the labs, which need no compiler for WebAssembly.
static EMBEDDED: LazyLock<PathBuf> = LazyLock::new(|| {
    let root = Path::new(env!("CARGO_TARGET_TMPDIR")).join("embedded");
    for (folder, files) in [
        (root.clone(), cleave_embedded::components()),
        (root.join("labs"), cleave_embedded::labs()),
    ] {
        std::fs::create_dir_all(&folder).expect("a folder for components");
        for file in files {
            cleave_common::atomic_file::write(&folder.join(file.path), &file.bytes())
                .expect("the folder takes a file");
        }
    }
    root
});

/// Fails in a test that plain `cargo test` runs. Otherwise a missing need would show only in a fresh clone.
fn assert_test_declares_a_need(component: &str) {
    static IGNORED: LazyLock<String> = LazyLock::new(|| {
        let mut tests = Command::new(std::env::current_exe().expect("this program"));
        super::finish(tests.args(["--list", "--ignored"])).ok().stdout
    });

    // The thread of a test has its path as name.
    if let Some(test) = std::thread::current().name().filter(|name| name.contains("::")) {
        assert!(
            IGNORED
                .lines()
                .any(|line| line.strip_suffix(": test") == Some(test)),
            "`{test}` uses `{component}`: declare `#[ignore = \"needs components\"]`"
        );
    }
}

/// Returns the path of a component: `catalog`, `examples/hello`, `guests/hostile-trap`.
pub(crate) fn component(name: &str) -> PathBuf {
    if SHOP.contains(&name) || name.starts_with("labs/") {
        return EMBEDDED.join(format!("{name}.wasm"));
    }

    assert_test_declares_a_need(name);
    let directory = match std::env::var_os("CLEAVE_COMPONENTS") {
        Some(directory) => PathBuf::from(directory),
        None => Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/components"),
    };
    let path = directory.join(format!("{name}.wasm"));
    assert!(
        path.is_file(),
        "`{}` is missing: run `cargo xtask build --guests`, or set CLEAVE_COMPONENTS to the folder that it filled",
        path.display()
    );
    path
}

/// Returns the bytes of a component.
pub(crate) fn read_component(name: &str) -> Vec<u8> {
    std::fs::read(component(name)).expect("the component was there a moment ago")
}

/// Memory and allocator of a core module. Static data must be below 1024.
const ALLOCATOR: &str = r#"
    (memory (export "memory") 16)
    (global $free (mut i32) (i32.const 1024))
    (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32)
        (global.set $free (i32.and (i32.add (global.get $free) (i32.const 15)) (i32.const -16)))
        (global.get $free)
        (global.set $free (i32.add (global.get $free) (local.get 3))))"#;

/// Builds a component that exports `shop:email/email` and traps in each call. The shop's own e-mail handler never
/// traps.
pub(crate) fn trapping_email() -> Vec<u8> {
    let function =
        r#"(func (export "shop:email/email@0.1.0#send-confirmation") (param i32) (result i32) unreachable)"#;
    encode(function, "export shop:email/email@0.1.0;")
}

/// Builds a component that receives messages, and rejects those that begin with `!` with the error `no price`.
pub(crate) fn rejecting_consumer() -> Vec<u8> {
    // The parameter points to the message, whose body is a pointer at offset 36. The result is at address 16: whether it
    // is an error, and its text.
    let function = r#"
        (data (i32.const 64) "no price")
        (func (export "cleave:queue/consumer@0.1.0#on-message") (param i32) (result i32)
            (i32.store (i32.const 16)
                (i32.eq (i32.load8_u (i32.load offset=36 (local.get 0))) (i32.const 33)))
            (i32.store (i32.const 20) (i32.const 64))
            (i32.store (i32.const 24) (i32.const 8))
            (i32.const 16))"#;
    encode(function, "export cleave:queue/consumer@0.1.0;")
}

/// Builds a component that receives messages. It traps for those that begin with `!`, and never answers those that
/// begin with `?`.
pub(crate) fn faulty_consumer() -> Vec<u8> {
    // The body is where `rejecting_consumer` finds it. The result at address 16 stays 0, which means success.
    let function = r#"
        (func (export "cleave:queue/consumer@0.1.0#on-message") (param i32) (result i32)
            (local $first i32)
            (local.set $first (i32.load8_u (i32.load offset=36 (local.get 0))))
            (if (i32.eq (local.get $first) (i32.const 33)) (then (unreachable)))
            (loop $forever (br_if $forever (i32.eq (local.get $first) (i32.const 63))))
            (i32.const 16))"#;
    encode(function, "export cleave:queue/consumer@0.1.0;")
}

/// Builds a component that forwards the messages of `wasi:messaging` to `news`. It rejects those that begin with `!`
/// with the error `no price`.
pub(crate) fn message_forwarder() -> Vec<u8> {
    let module = include_str!("../../../crates/runtime/src/tests/message_forwarder.wat");
    let world = include_str!("../../../crates/runtime/src/tests/message_forwarder.wit");
    componentize(module, wit_parser::Resolve::default(), world)
}

/// Builds a component that logs its secret `key`.
pub(crate) fn settings_reader() -> Vec<u8> {
    let module = include_str!("../../../crates/runtime/src/tests/settings_reader.wat");
    let world = include_str!("../../../crates/runtime/src/tests/settings_reader.wit");
    componentize(module, wit_parser::Resolve::default(), world)
}

/// Builds a component that writes and reads the object `a` in the container `b`.
pub(crate) fn blob_user() -> Vec<u8> {
    let module = include_str!("../../../crates/host-bindings/src/tests/blob_user.wat");
    let world = include_str!("../../../crates/host-bindings/src/tests/blob_user.wit");
    componentize(module, contracts(), world)
}

/// Builds a component from the functions of a core module, and the exports of its world.
fn encode(functions: &str, exports: &str) -> Vec<u8> {
    let module = format!("(module {ALLOCATOR} {functions})");
    let world = format!("package test:components; world component {{ {exports} }}");
    componentize(&module, contracts(), &world)
}

/// Returns the packages that handlers use.
pub(crate) fn contracts() -> wit_parser::Resolve {
    let mut resolve = wit_parser::Resolve::default();
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../handlers/wit");
    resolve.push_dir(&directory).expect("the contracts can be read");
    resolve
}

/// Builds a component with 4 MB of code, whose compilation takes longer than the start of a home node.
pub(crate) fn large_component() -> Vec<u8> {
    let mut types = TypeSection::new();
    types.ty().function([], [ValType::I32]);
    types.ty().function([ValType::I32], [ValType::I32]);
    let mut functions = FunctionSection::new();
    let mut code = CodeSection::new();
    functions.function(0);
    let mut seven = Function::new([]);
    seven.instructions().i32_const(7).end();
    code.function(&seven);
    for number in 0..4_000 {
        functions.function(1);
        let mut function = Function::new([]);
        let mut body = function.instructions();
        body.local_get(0);
        for step in 0..110 {
            body.i32_const((number << 10) | step)
                .i32_add()
                .i32_const(5)
                .i32_rotl();
        }
        body.end();
        code.function(&function);
    }
    let mut exports = ExportSection::new();
    exports.export("test:large/work#seven", ExportKind::Func, 0);
    let mut module = Module::new();
    module
        .section(&types)
        .section(&functions)
        .section(&exports)
        .section(&code);
    let world = "package test:large; interface work { seven: func() -> u32; } world large { export work; }";
    add_world(module.finish(), wit_parser::Resolve::default(), world)
}

/// Builds a component from a core module and a package with its world. `resolve` has the packages that it uses.
pub(crate) fn componentize(module: &str, resolve: wit_parser::Resolve, world: &str) -> Vec<u8> {
    let module = wat::parse_str(module).expect("the module is well formed");
    add_world(module, resolve, world)
}

fn add_world(mut module: Vec<u8>, mut resolve: wit_parser::Resolve, world: &str) -> Vec<u8> {
    let package = resolve
        .push_str("component.wit", world)
        .expect("the contracts have the exports");
    let world = resolve
        .select_world(&[package], None)
        .expect("the package has a world");
    let utf8 = wit_component::StringEncoding::UTF8;
    wit_component::embed_component_metadata(&mut module, &resolve, world, utf8, false)
        .expect("the metadata fits");
    wit_component::ComponentEncoder::default()
        .module(&module)
        .and_then(|encoder| encoder.encode())
        .expect("the module serves its world")
}
