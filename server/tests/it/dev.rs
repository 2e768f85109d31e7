//! `cleave new` and `cleave dev` as a user runs them: a project is built, served, broken and repaired.
//!
//! The builds only copy prebuilt components, so these tests need no tools of other languages.

mod databases;
mod exceptions;
mod ignored_files;
mod install;
mod queues;

use std::path::Path;
use std::process::{Command, Stdio};

use wit_parser::abi::{AbiVariant, WasmType};
use wit_parser::{Resolve, WorldItem};

use crate::demo::DemoProcess;
use crate::support::{
    Client, ClosedPort, Home, Req, Slot, cleave_in, is_alive, read_component, send_signal, wait_for,
};

const PROJECT: &str = r#"
[dev]
handler = "stock"
build = ["cp", "src/stock.wasm", "build/stock.wasm"]
component = "build/stock.wasm"
watch = ["src"]
tools = ["cp"]
"#;

/// Returns a component with a note, so that it has another version.
fn with_note(mut component: Vec<u8>) -> Vec<u8> {
    component.extend(b"\0\x05\x04note");
    component
}

fn version(component: &[u8]) -> String {
    blake3::hash(component).to_hex()[..12].to_owned()
}

fn project() -> tempfile::TempDir {
    let directory = tempfile::tempdir().expect("a directory");
    std::fs::create_dir(directory.path().join("src")).expect("a directory");
    std::fs::write(directory.path().join("cleave.toml"), PROJECT).expect("a file");
    std::fs::write(source(directory.path()), read_component("catalog")).expect("a file");
    directory
}

fn source(project: &Path) -> std::path::PathBuf {
    project.join("src/stock.wasm")
}

#[test]
fn new_creates_a_project_once() {
    let directory = tempfile::tempdir().unwrap();
    let arguments = [
        "new",
        "store",
        "--lang",
        "python",
        "--import",
        "shop:catalog/catalog",
    ];
    let ran = cleave_in(directory.path(), &arguments).ok();
    assert!(
        ran.stdout.contains("cd store") && ran.stdout.contains("cleave dev"),
        "{}",
        ran.stdout
    );
    assert!(directory.path().join("store/wit/world.wit").is_file());
    let ran = cleave_in(directory.path(), &arguments).failed(1);
    assert!(ran.stderr.contains("already exists"), "{}", ran.stderr);
    let closed = ClosedPort::reserve();
    let arguments = [
        "new",
        "other",
        "--lang",
        "go",
        "--import",
        "shop:catalogue/catalog",
        "--server",
        &closed.url,
    ];
    let ran = cleave_in(directory.path(), &arguments).failed(1);
    assert!(
        ran.stderr.contains("did you mean `shop:catalog/catalog`?"),
        "{}",
        ran.stderr
    );
}

#[test]
fn dev_once_writes_the_component_and_starts_no_node() {
    let project = project();
    let ran = cleave_in(project.path(), &["dev", "--once"]).ok();
    assert!(ran.stdout.ends_with("stock.wasm\n"), "{}", ran.stdout);
    let written = std::fs::read(project.path().join("stock.wasm")).unwrap();
    assert!(written == read_component("catalog"));
    assert!(!project.path().join(".cleave/node").exists());
    assert!(project.path().join(".cleave/cleave.schema.json").is_file());
}

#[test]
fn dev_does_not_repeat_the_build_of_once() {
    let _slot = Slot::take();
    let project = tempfile::tempdir().unwrap();
    let root = project.path();
    // As in JavaScript, the component of `money` replaces the output of its build, and differs from it.
    let money = counted_build(root, "money", "currency").replace("out.wasm", "money.wasm");
    let config = counted_build(root, "stock", "catalog") + &money + "files = { \"/app\" = \"pages\" }\n";
    write(&root.join("cleave.toml"), config);
    write(&root.join("money/pages/index.html"), "");
    cleave_in(root, &["dev", "--once"]).ok();

    let mut dev = start_dev(root, &FREE_PORTS);
    dev.wait_for_output("stock serves version");
    dev.wait_for_output("money serves version");
    assert_eq!(read(root.join("builds")), "stock\nmoney\n");
}

#[test]
fn signal_ends_the_tools_of_a_build() {
    let home = Home::with(&["currency"]).start();
    let project = tempfile::tempdir().unwrap();
    let root = project.path();
    // The compiler is a grandchild of the build, and ends by itself only with the project.
    let compiler = "echo compiler $$; while [ -e cleave.toml ]; do sleep 1; done";
    write(&root.join("compiler.sh"), compiler);
    let config = "[dev]\nhandler = \"stock\"\ncomponent = \"out.wasm\"\n\
                  build = [\"sh\", \"-c\", \"(sh compiler.sh; true); true\"]\n";
    write(&root.join("cleave.toml"), config);

    for arguments in [&FREE_PORTS[..], &["--once"], &["--server", &home.url()]] {
        let mut dev = start_dev(root, arguments);
        let compiler: u32 = dev.wait_for_output("compiler ").parse().unwrap();
        send_signal(dev.id(), libc::SIGTERM);
        wait_for(&format!("the end of the compiler with {arguments:?}"), || {
            (!is_alive(compiler)).then_some(()).ok_or_else(|| dev.output())
        });
    }
}

#[test]
fn dev_serves_each_version_and_survives_broken_ones() {
    let _slot = Slot::take();
    let project = project();
    let mut dev = start_dev(project.path(), &FREE_PORTS);
    let catalog = read_component("catalog");
    dev.wait_for_output(&format!("stock serves version {}", version(&catalog)));
    let address = dev.wait_for_output("  handler  http://");
    let address = address.trim_end_matches("/handlers/stock");

    let server = format!("http://{address}");
    let option = dev.wait_for_output("  shell    export CLEAVE_SERVER=");
    assert!(option.starts_with(&server), "{option}");
    let call = [
        "call",
        "shop:catalog/catalog",
        "list-products",
        "--server",
        &server,
    ];
    cleave_in(project.path(), &call).ok();
    dev.wait_for_output(&format!("{server}/traces/"));

    std::fs::write(source(project.path()), "a letter").unwrap();
    dev.wait_for_output("waiting for a change");
    cleave_in(project.path(), &call).ok();

    let changed = with_note(catalog);
    std::fs::write(source(project.path()), &changed).unwrap();
    dev.wait_for_output(&format!("stock serves version {}", version(&changed)));
    let handlers: serde_json::Value = Client::new(address).get("/api/v1/handlers");
    assert_eq!(handlers["items"][0]["version"], version(&changed));
    let (status, output) = dev.stop_with_signal(libc::SIGINT);
    assert!(status.success(), "{output}");
}

/// Returns a build that copies a component, and counts its runs in the file `builds`.
fn counted_build(project: &Path, name: &str, component: &str) -> String {
    write(
        &project.join(name).join("src/handler.wasm"),
        read_component(component),
    );
    format!(
        "[dev.{name}]\nbuild = [\"sh\", \"-c\", \"echo {name} >> ../builds && cp src/handler.wasm out.wasm\"]\n\
         component = \"out.wasm\"\nwatch = [\"src\"]\n"
    )
}

fn write(file: &Path, content: impl AsRef<[u8]>) {
    std::fs::create_dir_all(file.parent().expect("a folder")).expect("a directory");
    std::fs::write(file, content).expect("a file");
}

fn read(file: impl AsRef<Path>) -> String {
    std::fs::read_to_string(file).expect("a file")
}

fn start_dev(project: &Path, arguments: &[&str]) -> DemoProcess {
    let mut command = Command::new(env!("CARGO_BIN_EXE_cleave"));
    command.arg("dev").args(arguments).current_dir(project);
    command.env_remove("RUST_LOG").stdin(Stdio::null());
    DemoProcess::start(command)
}

const FREE_PORTS: [&str; 4] = ["--ui", "127.0.0.1:0", "--ingress", "127.0.0.1:0"];

/// Returns the address of the node's API from the link to a handler.
fn api_address(dev: &mut DemoProcess, handler: &str) -> String {
    dev.wait_for_output(&format!("/handlers/{handler}"));
    let output = dev.output();
    let link = output
        .lines()
        .rfind(|line| line.ends_with(&format!("/handlers/{handler}")));
    let address = link.and_then(|link| link.split('/').nth(2));
    address.expect("a link has an address").to_owned()
}

#[test]
fn dev_builds_only_what_changed_and_applies_settings() {
    let _slot = Slot::take();
    let project = tempfile::tempdir().unwrap();
    let root = project.path();
    let builds = [
        counted_build(root, "advice", "recommendation"),
        counted_build(root, "stock", "catalog"),
    ];
    let config = format!("{}[handler.stock]\ninstances = 3\n", builds.concat());
    write(&root.join("cleave.toml"), &config);
    let mut dev = start_dev(root, &FREE_PORTS);
    let api = Client::new(&api_address(&mut dev, "stock"));
    let stock: serde_json::Value = api.get("/api/v1/handlers/stock");
    assert_eq!(stock["limits"]["instances_max"], 3, "{stock}");
    assert_eq!(stock["callers"][0]["handler"], "advice", "{stock}");
    // The provider came second, so this was true only for a moment.
    assert!(!dev.output().contains("no handler provides"), "{}", dev.output());

    let changed = with_note(read_component("catalog"));
    write(
        &root.join("advice/src/handler.wasm"),
        read_component("recommendation"),
    );
    write(&root.join("stock/src/handler.wasm"), &changed);
    dev.wait_for_output(&format!("stock serves version {}", version(&changed)));
    assert_eq!(read(root.join("builds")), "advice\nstock\nstock\n");

    write(&root.join("cleave.toml"), format!("{config}instanses = 4\n"));
    dev.wait_for_output("the former settings stay");
    let added = counted_build(root, "money", "currency");
    write(&root.join("cleave.toml"), config.replace("= 3", "= 4") + &added);
    let api = Client::new(&api_address(&mut dev, "money"));
    let stock: serde_json::Value = api.get("/api/v1/handlers/stock");
    assert_eq!(stock["limits"]["instances_max"], 4, "{stock}");
    assert_eq!(read(root.join("builds")), "advice\nstock\nstock\nmoney\n");
    let (status, output) = dev.stop_with_signal(libc::SIGINT);
    assert!(status.success(), "{output}");

    std::fs::remove_file(root.join("builds")).unwrap();
    std::fs::remove_file(root.join("money/out.wasm")).unwrap();
    write(&root.join("advice/src/new.txt"), "");
    let mut dev = start_dev(root, &FREE_PORTS);
    let server = format!("http://{}", api_address(&mut dev, "money"));
    assert_eq!(read(root.join("builds")), "advice\nmoney\n");

    let mut second = start_dev(root, &["stock", "--rebuild", "--server", &server]);
    assert!(
        second
            .wait_for_output("not in effect:")
            .starts_with("[handler.stock] of")
    );
    second.wait_for_output("stock serves version");
    assert_eq!(read(root.join("builds")), "advice\nmoney\nstock\n");

    cleave_in(root, &["dev", "--once", "-o", "all"]).ok();
    assert_eq!(std::fs::read(root.join("all/stock.wasm")).unwrap(), changed);
    assert_eq!(std::fs::read_dir(root.join("all")).unwrap().count(), 3);
    let ran = cleave_in(root, &["dev", "--once", "stok"]).failed(2);
    assert!(
        ran.stderr.contains("it has advice, stock, money"),
        "{}",
        ran.stderr
    );
}

#[test]
fn added_handlers_share_interfaces_without_a_node() {
    let directory = tempfile::tempdir().unwrap();
    let closed = ClosedPort::reserve();
    let new = |directory: &Path, arguments: &str| {
        let arguments = format!("new {arguments} --server {}", closed.url);
        cleave_in(directory, &arguments.split(' ').collect::<Vec<_>>())
    };
    new(directory.path(), "first --lang python").ok();
    let root = directory.path().join("first");
    let config =
        format!("\u{feff}# mine\n{}", read(root.join("cleave.toml")).trim_end()).replace('\n', "\r\n");
    write(&root.join("cleave.toml"), &config);
    new(&root, "--add web --lang js --http --import local:first/greeter").ok();
    new(&root, "--add admin --lang python --http").ok();
    let extended = read(root.join("cleave.toml"));
    let appended = extended.strip_prefix(&config).expect("the former text stays");
    assert!(appended.contains("\r\n[dev.web]\r\n") && appended.contains("\r\n[dev.admin]\r\n"));
    assert_eq!(appended.matches("[ingress]").count(), 1, "{appended}");
    assert!(!root.join("web/cleave.toml").exists());

    for (arguments, code, message) in [
        ("--add web --lang go", 1, "already has a handler `web`"),
        ("--add src --lang go", 1, "`src` already exists"),
        ("--add tools --lang go", 2, "is a key of `[dev]`"),
        (
            "--add x --lang go --import local:frist/greeter",
            1,
            "did you mean `local:first/greeter`?",
        ),
    ] {
        let ran = new(&root, arguments).failed(code);
        assert!(ran.stderr.contains(message), "{}", ran.stderr);
    }
    let ran = new(&root.join("web"), "--add x --lang go").failed(1);
    assert!(
        ran.stderr.contains("the directory above has one"),
        "{}",
        ran.stderr
    );
    assert_eq!(read(root.join("cleave.toml")), extended);

    // The build checks the WIT before it runs its command.
    let build = |name: &str| format!("[dev.{name}]\nbuild = [\"touch\", \"out\"]\ncomponent = \"out\"\n");
    let builds = [
        build("admin"),
        build("web"),
        build("first"),
        "directory = \".\"\n".to_owned(),
    ];
    write(&root.join("cleave.toml"), builds.concat());
    let edit =
        |file: &str, from: &str, to: &str| write(&root.join(file), read(root.join(file)).replace(from, to));
    edit("wit/world.wit", "greet:", "welcome:");
    let imports = "import local:first/greeter@0.1.0; import wasi:random/random@0.2.12;\n\
                   import cleave:state/store@0.1.0; export";
    edit("admin/wit/world.wit", "export", imports);
    cleave_in(&root, &["dev", "--once"]).ok();
    for handler in ["web", "admin"] {
        let copy = read(root.join(handler).join("wit/deps/local-first-0.1.0/package.wit"));
        assert!(copy.contains("welcome:") && !copy.contains("greet:"), "{copy}");
    }
    let ran = cleave_in(&root, &["dev", "--once"]).ok();
    assert!(!ran.stderr.contains("wrote"), "{}", ran.stderr);
}

/// Returns a module that imports every function of a world's interfaces, and exports `greet` of the template.
fn module_with_all_imports(wit: &Path, package: &str) -> Vec<u8> {
    let mut resolve = Resolve::new();
    let (main, _) = resolve.push_dir(wit).expect("valid WIT");
    let world = resolve.select_world(&[main], Some("handler")).expect("a world");
    let mut text = "(module\n".to_owned();
    for item in resolve.worlds[world].imports.values() {
        let WorldItem::Interface { id, .. } = item else {
            continue;
        };
        for (name, function) in &resolve.interfaces[*id].functions {
            let signature = resolve.wasm_signature(world, AbiVariant::GuestImport, function);
            let [parameters, results] = [signature.params, signature.results].map(|types| {
                let names = types.iter().map(|ty| match ty {
                    WasmType::I64 | WasmType::PointerOrI64 => " i64",
                    WasmType::F32 => " f32",
                    WasmType::F64 => " f64",
                    _ => " i32",
                });
                names.collect::<String>()
            });
            let interface = resolve.id_of(*id).expect("a name");
            text +=
                &format!("(import {interface:?} {name:?} (func (param{parameters}) (result{results})))\n");
        }
    }
    text += &format!(
        r#"(memory (export "memory") 1)
           (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32) unreachable)
           (func (export "local:{package}/greeter@0.1.0#greet") (param i32 i32) (result i32) unreachable))"#
    );
    wat::parse_str(text).expect("a valid module")
}

/// Returns a build of a handler from `cleave new` that needs no tools, and has the types of the current WIT.
fn module_build(project: &Path, name: &str) -> String {
    let module = module_with_all_imports(&project.join(name).join("wit"), name);
    write(&project.join(name).join("module.wasm"), module);
    format!("[dev.{name}]\nbuild = [\"true\"]\ncomponent = \"module.wasm\"\nworld = \"handler\"\n")
}

#[test]
fn comments_of_the_wit_come_from_the_build_or_from_the_configuration() {
    let project = tempfile::tempdir().unwrap();
    let root = project.path();
    let wit = |comment: &str| {
        format!(
            "package local:desk@0.1.0;
             interface greeter {{ /** {comment} */ greet: func(name: string) -> u32; }}
             world handler {{ export greeter; }}"
        )
    };
    write(&root.join("desk/wit/world.wit"), wit("From the build."));
    write(&root.join("other/world.wit"), wit("From the key."));
    write(&root.join("cleave.toml"), module_build(root, "desk"));
    cleave_in(root, &["dev", "--once"]).ok();
    let check = || {
        cleave_in(root, &["check", "desk/desk.wasm", "--json"])
            .ok()
            .stdout
    };
    assert!(check().contains("From the build."), "{}", check());
    write(&root.join("cleave.toml"), "[handler.desk]\nwit = \"other\"\n");
    assert!(check().contains("From the key."), "{}", check());
}

#[test]
fn changed_interface_reaches_its_provider_and_its_callers() {
    let _slot = Slot::take();
    let project = tempfile::tempdir().unwrap();
    let root = project.path();
    let closed = ClosedPort::reserve();
    let mut config = String::new();
    for (name, import) in [
        ("provider", "wasi:random/random"),
        ("caller", "local:provider/greeter"),
    ] {
        cleave_in(
            root,
            &[
                "new",
                "--add",
                name,
                "--lang",
                "c",
                "--import",
                import,
                "--server",
                &closed.url,
            ],
        )
        .ok();
        config += &module_build(root, name);
    }
    write(&root.join("cleave.toml"), config);
    let mut dev = start_dev(root, &FREE_PORTS);
    let api = Client::new(&api_address(&mut dev, "provider"));
    let world = root.join("provider/wit/world.wit");
    write(
        &world,
        read(&world).replace("variant fault {", "variant fault { unknown-name,"),
    );
    wait_for("the second version of the provider", || {
        let output = dev.output();
        assert!(!output.contains("waiting for a change"), "{output}");
        (output.matches("provider serves version").count() == 2)
            .then_some(())
            .ok_or(output)
    });
    let caller: serde_json::Value = api.get("/api/v1/handlers/caller");
    assert!(caller["wit"].to_string().contains("unknown-name"), "{caller}");
    assert!(caller["missing"].is_null(), "{caller}");
}

#[test]
fn every_provided_interface_can_be_imported_and_links() {
    let _slot = Slot::take();
    let project = tempfile::tempdir().unwrap();
    let root = project.path();
    let closed = ClosedPort::reserve();
    let stable = "cleave:handler/names cleave:queue/queue cleave:state/store wasi:blobstore/blobstore \
                  wasi:messaging/producer wasi:messaging/request-reply wasi:keyvalue/store wasi:keyvalue/atomics \
                  wasi:keyvalue/batch wasi:config/store wasi:logging/logging wasi:http/outgoing-handler \
                  wasi:cli/environment wasi:clocks/wall-clock wasi:random/random";
    let newer = "wasi:http/client wasi:clocks/system-clock wasi:clocks/monotonic-clock@0.3.0 \
                 wasi:random/random@0.3.0 wasi:cli/environment@0.3.0 wasi:cli/stdout@0.3.0";
    let mut config = String::new();
    for (name, interfaces) in [("stable", stable), ("newer", newer)] {
        let mut arguments = vec!["new", "--add", name, "--lang", "rust", "--server", &closed.url];
        arguments.extend(
            interfaces
                .split(' ')
                .flat_map(|interface| ["--import", interface]),
        );
        cleave_in(root, &arguments).ok();
        config += &module_build(root, name);
    }
    let grants = "queues = [\"jobs\"]\nhosts = [\"example.org\"]\n";
    config += &format!("[handler.stable]\n{grants}[handler.newer]\n{grants}");
    write(&root.join("cleave.toml"), config);
    let mut dev = start_dev(root, &FREE_PORTS);
    let api = Client::new(&api_address(&mut dev, "stable"));
    for (name, interfaces) in [("stable", stable), ("newer", newer)] {
        let handler: serde_json::Value = api.get(&format!("/api/v1/handlers/{name}"));
        assert_eq!(handler["state"], "serving", "{handler}");
        assert_eq!(
            handler["exports"][0]["functions"][0]["reports_failed_calls"],
            true
        );
        let imports = handler["imports"].to_string();
        assert!(
            interfaces.split(' ').all(|interface| imports.contains(interface)),
            "{imports}"
        );
    }
}

/// Returns a web handler that crashes at each request. Its memory has this text.
pub(crate) fn crashing_site(text: &str) -> Vec<u8> {
    let component = format!(
        r#"(component
        (import "wasi:http/types@0.2.0" (instance $types
            (export "incoming-request" (type (sub resource)))
            (export "response-outparam" (type (sub resource)))))
        (alias export $types "incoming-request" (type $request))
        (alias export $types "response-outparam" (type $out))
        (core module $m (memory 1) (data (i32.const 0) "{text}")
            (func (export "handle") (param i32 i32) unreachable))
        (core instance $c (instantiate $m))
        (func $handle (param "request" (own $request)) (param "response-out" (own $out))
            (canon lift (core func $c "handle")))
        (instance $i (export "handle" (func $handle)))
        (export "wasi:http/incoming-handler@0.2.0" (instance $i)))"#
    );
    wat::parse_str(component).expect("a valid component")
}

#[test]
#[ignore = "needs components"]
fn dev_starts_only_applications_that_expect_it() {
    let _slot = Slot::take();
    let project = project();
    write(&source(project.path()), crashing_site("no mark"));
    let mut dev = start_dev(project.path(), &FREE_PORTS);
    // The links follow the start.
    api_address(&mut dev, "stock");
    assert!(!dev.output().contains("cleave-start"), "{}", dev.output());

    write(&source(project.path()), crashing_site("/.cleave-start"));
    let reason = dev.wait_for_output("stock failed at its start: ");
    assert!(reason.contains("unreachable"), "{reason}");
    dev.wait_for_output("waiting for a change");
    let page = dev.wait_for_output("  page     http://");
    let page = Client::new(page.trim_end_matches('/')).send(Req::get("/").header("accept", "text/html"));
    assert!(page.text().contains("<pre>"), "{}", page.text());

    let mut correct = read_component("guests/http-echo");
    correct.extend(b"\0\x0f\x0e/.cleave-start");
    write(&source(project.path()), correct);
    dev.wait_for_output("/.cleave-start 200");
    let (_, output) = dev.stop_with_signal(libc::SIGINT);
    assert_eq!(output.matches("failed at its start").count(), 1, "{output}");
}
