//! A service changes its `.proto` file, and Cleave restarts. Each value keeps its field number.

#[path = "../../../crates/grpc/src/wit/tests/random_file.rs"]
mod random_file;

use cleave_common::test_seed;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use wit_parser::Resolve;
use wit_parser::abi::{AbiVariant, WasmType};

use super::*;
use crate::support::componentize;
use random_file::RandomFile;

const KIT: &str = "test:kit/kit";

/// A service that knows no schema. `Put` stores its request, and `Get` returns that.
struct Store {
    server: Server,
    message: Arc<Mutex<Bytes>>,
}

impl Store {
    fn start() -> Self {
        let mut server = Server::new();
        let message = Arc::<Mutex<Bytes>>::default();
        let stored = Arc::clone(&message);
        let service = hyper::service::service_fn(move |request: http::Request<Incoming>| {
            let stored = Arc::clone(&stored);
            async move {
                let mut response = stored.lock().clone();
                let is_put = request.uri().path().ends_with("Put");
                let body = request.into_body().collect().await?.to_bytes();
                if is_put {
                    *stored.lock() = frame::decode(body, None).expect("a frame");
                    response.clear();
                }
                let framed = [&[0][..], &(response.len() as u32).to_be_bytes(), &response].concat();
                let mut trailers = HeaderMap::new();
                trailers.insert("grpc-status", HeaderValue::from_static("0"));
                let body =
                    Full::new(Bytes::from(framed)).with_trailers(std::future::ready(Some(Ok(trailers))));
                Ok::<_, hyper::Error>(http::Response::new(body))
            }
        });

        let runtime = server.runtime.handle().clone();
        let _entered = runtime.enter();
        let socket = server.socket.take().expect("the server is new");
        let listener = socket.listen(128).expect("the socket is bound");
        let tasks = server.connections.clone();
        server.connections.spawn("accept", async move {
            while let Ok((stream, _)) = listener.accept().await {
                let builder = http2::Builder::new(TokioExecutor::new());
                tasks.spawn(
                    "connection",
                    builder.serve_connection(TokioIo::new(stream), service.clone()),
                );
            }
        });
        Self { server, message }
    }

    fn set_file(&self, text: &str) {
        std::fs::write(self.server.proto(), text).expect("the folder is writable");
    }

    fn set_fields(&self, fields: &str) {
        self.set_file(&format!(
            "syntax = 'proto3'; package test.kit; message Nothing {{}} message Item {{ {fields} }}
            service Kit {{ rpc Put(Item) returns (Nothing); rpc Get(Nothing) returns (Nothing); }}"
        ));
    }

    fn rules(&self) -> String {
        self.server.section("kit", KIT, "")
    }

    /// Builds a handler for the present file. Its function `NAME.run` calls `put` with 8 for every core parameter.
    fn build(&self, name: &str, has_comments: bool) -> PathBuf {
        let wit = cleave(&["wit", &self.server.proto().to_string_lossy()])
            .ok()
            .stdout;
        let wit =
            format!("{wit} interface {name} {{ run: func(); }} world shop {{ import kit; export {name}; }}");
        let mut resolve = Resolve::default();
        let package = resolve.push_str("kit.wit", &wit).expect("the WIT is valid");
        let put = &resolve.interfaces[resolve.packages[package].interfaces["kit"]].functions["put"];
        let world = resolve.packages[package].worlds["shop"];
        let params = resolve.wasm_signature(world, AbiVariant::GuestImport, put).params;
        let core_type = |ty| if matches!(ty, WasmType::I64 | WasmType::PointerOrI64) { "i64" } else { "i32" };
        let types = Vec::from_iter(params.into_iter().map(core_type));
        let args: String = types.iter().map(|ty| format!("({ty}.const 8)")).collect();
        let module = format!(
            r#"(module (import "{KIT}" "put" (func $put (param {}))) (import "{KIT}" "get" (func (param i32)))
            (memory (export "memory") 1)
            (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32) (i32.const 1024))
            (func (export "test:kit/{name}#run") (call $put {args})))"#,
            types.join(" ")
        );

        let mut component = componentize(&module, Resolve::default(), &wit);
        let folder = self.server.folder.path();
        if has_comments {
            std::fs::write(folder.join("kit.wit"), wit).expect("the folder is writable");
            cleave_inspect::comments::add_comments(&mut component, folder).expect("the WIT is valid");
        }
        let file = folder.join(format!("{name}.wasm"));
        std::fs::write(&file, component).expect("the folder is writable");
        file
    }

    fn take(&self) -> Vec<u8> {
        std::mem::take(&mut *self.message.lock()).into()
    }
}

/// Returns the warnings.
fn deploy(home: &Home, file: &std::path::Path) -> String {
    cleave(&["deploy", &file.to_string_lossy(), "--server", &home.url()])
        .ok()
        .stderr
}

#[test]
fn random_compatible_changes_and_restarts_keep_the_value_of_each_number() {
    for seed in test_seed::seeds(2) {
        let random = &mut StdRng::seed_from_u64(seed);
        let mut file = RandomFile::new(random);
        let store = Store::start();
        store.set_file(&file.text());
        let pool = proto_file::read(&store.server.proto()).unwrap();
        let ty = pool.services().next().unwrap().methods().next().unwrap().input();
        let read = |message: &[u8]| DynamicMessage::decode(ty.clone(), message).unwrap();
        let mut home = Home::with(&[]).more_rules(&store.rules()).start();
        deploy(&home, &store.build("first", false));

        let get = |home: &Home, message: &[u8]| {
            *store.message.lock() = Bytes::copy_from_slice(message);
            let mut reply: Value = home.call(KIT, "get", &json!([])).expect();
            store.take();
            reply["result"]["ok"].take()
        };
        let messages = [(); 4].map(|()| file.sample(random));
        let values = messages.each_ref().map(|message| get(&home, message));

        for _ in 0..3 {
            (0..10).for_each(|_| file.change(random));
            store.set_file(&file.text());
            home.kill();
            home.restart();
            home.wait_serving("first");
            for (message, value) in messages.iter().zip(&values) {
                assert_eq!(get(&home, message), *value, "seed {seed}\n{}", file.text());
                home.call(KIT, "put", value).expect::<Value>();
                assert_eq!(read(&store.take()), read(message), "seed {seed}\n{}", file.text());
            }
        }
    }
}

#[test]
fn deleted_bindings_need_attention() {
    let store = Store::start();
    store.set_fields("uint32 price = 1;");
    let mut home = Home::with(&[]).more_rules(&store.rules()).start();
    deploy(&home, &store.build("first", false));
    crate::lost_stores::check_deleted_document(&mut home, "service-bindings.json");
}

#[test]
fn each_generation_keeps_its_numbers_on_children_and_after_a_restore() {
    let store = Store::start();
    store.set_fields("uint32 price = 1;");
    let original = Home::with(&[]).more_rules(&store.rules()).start();
    assert_eq!(deploy(&original, &store.build("first", false)), "");
    let backup = store.server.folder.path().join("backup.tar.gz");
    cleave(&["backup", backup.to_str().unwrap(), "--server", &original.url()]).ok();

    // No node sees this version.
    store.set_fields("uint32 price = 2;");
    let second = store.build("second", true);
    store.set_fields("uint32 marks = 1; uint32 euros = 2; uint32 price = 3;");
    let home = Home::with(&[])
        .more_rules(&store.rules())
        .restored(&backup, &[])
        .beside(&original)
        .start();
    home.wait_serving("first");
    assert!(deploy(&home, &second).contains("`Item.price` stays field 2"));
    assert_eq!(deploy(&home, &store.build("third", false)), "");

    for mode in ["together", "apart"] {
        home.place(&json!({ "mode": mode }));
        for (name, request) in [
            ("first", &[8, 8][..]),
            ("second", &[16, 8]),
            ("third", &[8, 8, 16, 8, 24, 8]),
        ] {
            home.call(&format!("test:kit/{name}"), "run", &json!([]))
                .expect::<Value>();
            assert_eq!(store.take(), request, "{name}, {mode}");
        }
    }
}

/// The functions of the two handlers have the same type hash.
#[test]
fn queued_call_has_the_numbers_of_its_sender() {
    let store = Store::start();
    let senders = [("first", 1), ("second", 2)];
    let mut rules = store.rules();
    for (name, number) in senders {
        store.set_fields(&format!("uint32 {name} = {number};"));
        store.build(name, true);
        rules += &format!("[edge.'{name} -> {KIT}']\nvia = 'queue'\n");
    }
    let home = Home::with(&[]).components_in(store.server.folder.path());
    let home = home.more_rules(&rules).start();
    home.place_apart();

    for (calls, (name, number)) in (1..).zip(senders) {
        home.call(&format!("test:kit/{name}"), "run", &json!([]))
            .expect::<Value>();
        wait_edge(&home, "queue", "grpc:kit", calls);
        assert_eq!(store.take(), [number << 3, 8], "{name}");
    }
}

/// The versions have the same type hash: one has another number for the name, and one another name too.
#[test]
fn versions_with_other_numbers_never_run_together_and_queued_calls_keep_theirs() {
    let store = Store::start();
    let version = |fields: &str| {
        store.set_fields(fields);
        std::fs::read(store.build("till", true)).unwrap()
    };
    let first = version("uint32 price = 1;");
    let renamed = version("uint32 cents = 1;");
    let renumbered = [version("uint32 price = 2;"), version("uint32 euros = 3;")];
    store.set_fields("uint32 marks = 1; uint32 price = 2; uint32 euros = 3;");

    let file = store.server.folder.path().join("till.wasm");
    let path = file.to_str().unwrap();
    let rules = format!("{}[edge.'till -> {KIT}']\nvia = 'queue'\n", store.rules());
    let home = Home::with(&[]).more_rules(&rules).start();
    let server = home.url();
    let run = |args: &[&str]| cleave(&[args, &["--server", &server]].concat());
    let send = || home.call("test:kit/till", "run", &json!([])).expect::<Value>();

    for same_numbers in [renamed, first] {
        std::fs::write(&file, same_numbers).unwrap();
        deploy(&home, &file);
    }
    send();
    wait_edge(&home, "queue", "grpc:kit", 1);

    for (number, newer) in (1_u8..).zip(renumbered) {
        std::fs::write(&file, newer).unwrap();
        for command in [&["canary", "start", "till", path][..], &["deploy", path]] {
            let refusal = run(command).failed(1).stderr;
            assert!(refusal.contains("cleave handler stop till"), "{refusal}");
        }

        run(&["queue", "pause", "till.grpc-kit"]).ok();
        send();
        run(&["handler", "stop", "till"]).ok();
        deploy(&home, &file);
        run(&["handler", "start", "till"]).ok();
        run(&["queue", "resume", "till.grpc-kit"]).ok();
        wait_edge(&home, "queue", "grpc:kit", usize::from(number) + 1);
        assert_eq!(store.take(), [number << 3, 8]);
    }
}
