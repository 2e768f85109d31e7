//! Adding, changing and deleting handler files, valid and invalid ones.

#[cfg(target_os = "linux")]
mod costly_files;
mod file_names;
mod given_files;
mod grants;
mod interrupted;
mod last_good;
mod next_steps;
pub(crate) mod together;

use cleave_protocol::api::handlers::{Handler, HandlerState};
use http::Method;
use serde_json::{Value, json};

use crate::support::{Home, Req, cleave, component, large_component, read_component, wait_for};

const HELLO: &str = "example:hello/greeter";

/// Returns the error of a handler that is not served.
fn rejection(handler: &Handler) -> String {
    match &handler.state {
        HandlerState::Rejected { reason, remedy } => {
            assert!(!reason.is_empty() && !remedy.is_empty(), "{handler:?}");
            format!("{reason}; {remedy}")
        }
        other => panic!("`{}` is {other:?}", handler.name),
    }
}

fn wait_rejected(home: &Home, name: &str) -> String {
    let is_rejected = |handler: &Handler| matches!(handler.state, HandlerState::Rejected { .. });
    rejection(&home.wait_handler(name, "rejected", is_rejected))
}

fn greeting(home: &Home) -> Value {
    home.call(HELLO, "greet", &json!(["Ada"])).expect::<Value>()["result"].clone()
}

#[test]
fn page_of_a_node_without_handlers_says_how_to_deploy() {
    let home = Home::with(&[]).start();
    let page = home.ingress.send(Req::get("/"));
    assert_eq!(page.status.as_u16(), 404);
    let text = page.text();
    assert!(
        text.contains("cleave deploy") && !text.contains("frontend"),
        "{text}"
    );
}

#[test]
fn page_of_a_node_without_a_root_handler_says_where_handlers_are() {
    let home = Home::with(&["currency"]).start();
    let text_at = |path: &str| {
        let page = home.ingress.send(Req::get(path));
        assert_eq!(page.status.as_u16(), 404);
        page.text()
    };

    let root = text_at("/");
    assert!(root.contains("~NAME") && !root.contains("frontend"), "{root}");
    // Anybody can read this page.
    assert!(!root.contains("currency"), "{root}");

    let named = text_at("/~frontend/");
    assert!(named.contains("is not running"), "{named}");
}

#[test]
fn neither_start_nor_deployment_is_logged_as_a_new_placement() {
    let mut home = Home::with(&["currency"]).start();
    let placed = home.place(&json!({"mode": "together", "transport": "codec"}));
    home.install_component("ad", "ad");
    home.wait_serving("ad");

    let (_, log) = home.interrupt();
    let lines: Vec<_> = log.iter().filter(|line| line.contains(" is active")).collect();
    let change = format!("placement {} is active", placed.generation);
    assert!(lines.len() == 1 && lines[0].contains(&change), "{log:#?}");
}

#[test]
#[ignore = "needs components"]
fn serves_added_files_and_stops_removed_ones() {
    let home = Home::with(&[]).start();
    assert_eq!(home.handlers(), []);
    assert_eq!(
        home.call(HELLO, "greet", &json!(["Ada"])).problem(404).code,
        "not-found"
    );
    home.install_component("hello", "examples/hello");
    let handler = home.wait_serving("hello");
    assert_eq!(greeting(&home), json!("Hello, Ada!"));
    assert_eq!(handler.exports[0].interface.unversioned(), HELLO);
    assert!(
        handler.version.len() == 12 && handler.size_bytes > 0,
        "{handler:?}"
    );

    // A file with the same name is a new version.
    std::fs::copy(component("currency"), home.folder().join("hello.wasm")).expect("the folder takes a file");
    let newer = home.wait_handler("hello", "another version", |newer| {
        newer.version != handler.version && newer.state == HandlerState::Serving
    });
    assert_eq!(newer.exports[0].interface.unversioned(), "shop:currency/currency");

    std::fs::remove_file(home.folder().join("hello.wasm")).expect("the file goes");
    wait_for("`hello` to be gone", || {
        let handlers = home.handlers();
        if handlers.is_empty() { Ok(()) } else { Err(format!("{handlers:?}")) }
    });
}

#[test]
#[ignore = "needs components"]
fn version_that_cannot_start_leaves_the_one_before() {
    let home = Home::with(&["examples/hello"]).start();
    let text = r#"(component
        (core module $m (memory (export "m") 1) (func $start unreachable) (start $start)
            (func (export "r") (param i32 i32 i32 i32) (result i32) i32.const 0)
            (func (export "greet") (param i32 i32) (result i32) i32.const 0))
        (core instance $c (instantiate $m))
        (func $greet (param "name" string) (result string) (canon lift (core func $c "greet")
            (memory (core memory $c "m")) (realloc (core func $c "r"))))
        (instance $i (export "greet" (func $greet)))
        (export "example:hello/greeter@0.1.0" (instance $i)))"#;
    let broken = wat::parse_str(text).expect("the component is well formed");
    let put = Req::new(Method::PUT, "/api/v1/handlers/hello").body("application/wasm", broken.clone());
    let problem = home.api.send(put).problem(422);
    assert!(problem.detail.contains("could not start"), "{problem:?}");

    std::fs::write(home.folder().join("hello.wasm"), broken).expect("the folder takes a file");
    let handler = home.wait_handler("hello", "refused", |handler| handler.refused.is_some());
    assert_eq!(handler.state, HandlerState::Serving);
    assert_eq!(greeting(&home), json!("Hello, Ada!"));
}

#[test]
#[ignore = "needs components"]
fn handlers_serve_while_a_large_one_compiles() {
    let mut home = Home::with(&["examples/hello"]).start();
    home.interrupt();
    let file = home.folder().join("large.wasm");
    std::fs::write(file, large_component()).expect("the folder takes a file");
    home.restart();
    let large = home.wait_handler("large", "listed", |_| true);
    assert!(
        large.state == HandlerState::Loading && large.compiling.is_some(),
        "{large:?}"
    );
    assert_eq!(home.api.send(Req::get("/readyz")).status.as_u16(), 503);
    assert_eq!(greeting(&home), json!("Hello, Ada!"));
    home.wait_serving("large");
    home.wait_logged("large serves version");
    let seven: Value = home.call("large", "seven", &json!([])).expect();
    assert_eq!(seven["result"], json!(7));
    wait_for("the node to be ready", || {
        let response = home.api.send(Req::get("/readyz"));
        match response.status.as_u16() {
            200 => Ok(()),
            other => Err(format!("{other}")),
        }
    });
}

#[test]
#[ignore = "needs components"]
fn first_call_after_an_upload_reaches_the_new_version() {
    let hello = read_component("examples/hello");
    let greetings = regex::bytes::Regex::new("Hello, ").expect("a pattern");
    for placement in ["together", "apart"] {
        let home = Home::with(&[]).placement(placement).start();
        for word in ["Hello", "Howdy", "Salut", "Aloha"].repeat(3) {
            let changed = greetings.replace_all(&hello, format!("{word}, ").as_bytes());
            let upload = Req::new(Method::PUT, "/api/v1/handlers/hello");
            let upload = upload.body("application/wasm", changed.into_owned());
            home.api.send(upload).expect::<Handler>();
            assert_eq!(greeting(&home), json!(format!("{word}, Ada!")), "{placement}");
        }
    }
}

#[test]
fn upload_reports_its_compile_time_unless_the_code_was_cached() {
    let home = Home::with(&[]).start();
    // With a section of its own, so that no other test has compiled it.
    let mut wasm = read_component("currency");
    wasm.extend(b"\0\x06\x05timed");
    let put = |name: &str| -> Handler {
        let request = Req::new(Method::PUT, &format!("/api/v1/handlers/{name}"));
        home.api
            .send(request.body("application/wasm", wasm.clone()))
            .expect()
    };
    assert_ne!(put("first").compile_ms, 0);
    assert_eq!(put("second").compile_ms, 0);
}

#[test]
#[ignore = "needs components"]
fn handlers_are_put_and_deleted() {
    let home = Home::with(&[]).start();
    let put = |name: &str, body: Vec<u8>| {
        let path = format!("/api/v1/handlers/{name}");
        home.api
            .send(Req::new(Method::PUT, &path).body("application/wasm", body))
    };
    let handler: Handler = put("hello", read_component("examples/hello")).expect();
    assert_eq!(handler.state, HandlerState::Serving);
    // The response arrives when the handler already serves.
    assert_eq!(greeting(&home), json!("Hello, Ada!"));
    assert!(
        home.folder().join("hello.wasm").exists(),
        "the folder is the truth"
    );
    let detail: Value = home.api.get("/api/v1/handlers/hello");
    assert!(
        detail["wit"].as_str().is_some_and(|wit| wit.contains("greet")),
        "{detail}"
    );

    let problem = put("hello", b"no component".to_vec()).problem(422);
    assert_eq!(problem.code, "handler-rejected");
    assert!(problem.detail.contains("text"), "{problem:?}");
    assert_eq!(
        greeting(&home),
        json!("Hello, Ada!"),
        "the version before it serves on"
    );
    // An invalid file is reported only as long as it exists.
    std::fs::write(home.folder().join("letter.wasm"), "a letter").expect("a file is written");
    wait_rejected(&home, "letter");
    let mended: Handler = put("letter", read_component("currency")).expect();
    assert_eq!(mended.state, HandlerState::Serving);
    assert_eq!(
        put("queue", read_component("examples/hello")).problem(422).code,
        "handler-rejected"
    );
    assert_eq!(
        put("Hello", read_component("examples/hello")).problem(400).code,
        "invalid"
    );

    let delete = |name: &str| {
        home.api
            .send(Req::new(Method::DELETE, &format!("/api/v1/handlers/{name}")))
    };
    assert_eq!(delete("hello").status.as_u16(), 204);
    assert!(!home.folder().join("hello.wasm").exists());
    assert_eq!(
        home.call(HELLO, "greet", &json!(["Ada"])).problem(404).code,
        "not-found"
    );
    assert_eq!(delete("hello").problem(404).code, "not-found");
    // Unlike missing permissions, this also stops root.
    std::fs::create_dir(home.folder().join("stuck.wasm")).expect("a folder is created");
    let stuck = delete("stuck").problem(422);
    assert!(stuck.detail.contains("cannot be deleted"), "{stuck:?}");
}

#[test]
#[ignore = "needs components"]
fn rejects_invalid_files_and_serves_the_rest() {
    let home = Home::with(&["examples/hello"]).start();
    let drop = |name: &str, bytes: &[u8]| {
        std::fs::write(home.folder().join(name), bytes).expect("a file is written")
    };
    let component_bytes = read_component("currency");
    drop("text.wasm", b"This is a letter, not a component.\n");
    drop("cut.wasm", &component_bytes[..component_bytes.len() / 2]);
    drop("empty.wasm", b"");
    drop("compiled.wasm", b"\x7fELF\x02\x01\x01\0 and so on");
    drop("module.wasm", b"\0asm\x01\0\0\0");
    for (name, expected) in [
        ("text", "text, not a WebAssembly component"),
        ("cut", "cut short"),
        ("empty", "empty"),
        ("compiled", "compiled code"),
        ("module", "core module without component metadata"),
    ] {
        let reason = wait_rejected(&home, name);
        assert!(
            reason.contains(expected),
            "`{name}`: `{reason}` does not contain `{expected}`"
        );
    }
    assert_eq!(greeting(&home), json!("Hello, Ada!"));

    // Files that are rejected for their names are listed too, under their file names.
    drop("Text.wasm", &component_bytes);
    drop("hello.cwasm", b"\x7fELF\x02\x01\x01\0 and so on");
    for (name, file, expected) in [
        ("text-2", "Text.wasm", "belongs to `text.wasm`"),
        ("hello-2", "hello.cwasm", "never loaded from a folder"),
    ] {
        let reason = wait_rejected(&home, name);
        assert!(reason.contains(expected), "`{file}`: `{reason}`");
        let handlers = home.handlers();
        let listed = handlers.iter().find(|handler| handler.name.as_str() == name);
        assert_eq!(listed.and_then(|listed| listed.file.as_deref()), Some(file));
        let ls = cleave(&["ls", "--server", &home.url()]).ok();
        assert!(ls.stdout.contains(file), "{}", ls.stdout);
        std::fs::remove_file(home.folder().join(file)).expect("the file goes");
        wait_for(&format!("`{file}` to be gone"), || {
            let handlers = home.handlers();
            match handlers
                .iter()
                .find(|handler| handler.file.as_deref() == Some(file))
            {
                None => Ok(()),
                Some(listed) => Err(format!("{listed:?}")),
            }
        });
        assert_eq!(greeting(&home), json!("Hello, Ada!"), "its neighbour serves on");
    }

    // If a newer file is rejected, the previous version keeps serving, with a warning.
    drop("hello.wasm", b"oops");
    let handler = home.wait_handler("hello", "warned of", |handler| !handler.warnings.is_empty());
    assert_eq!(handler.state, HandlerState::Serving);
    assert!(handler.warnings[0].contains("text"), "{:?}", handler.warnings);
    assert_eq!(greeting(&home), json!("Hello, Ada!"));
    home.install_component("text", "currency");
    home.wait_serving("text");
}

#[test]
fn serves_handlers_with_missing_imports() {
    let home = Home::with(&["recommendation"]).start();
    let alone = home.wait_serving("recommendation");
    let missing = |handler: &Handler| {
        let missing = handler.missing.iter();
        let missing = missing.map(|missing| missing.interface.unversioned().to_owned());
        missing.collect::<Vec<_>>()
    };
    assert_eq!(missing(&alone), ["shop:catalog/catalog"]);
    let recommend = || {
        home.call(
            "shop:recommendation/recommendation",
            "list-recommendations",
            &json!([["storm-kettle"]]),
        )
    };
    let response: Value = recommend().expect();
    let failed = &response["result"]["err"]["call-failed"];
    assert_eq!(failed["code"], json!(1), "not-found: {response}");
    let ls = cleave(&["ls", "--server", &home.url()]).ok();
    assert!(
        ls.stdout.contains("serving without shop:catalog/catalog"),
        "{}",
        ls.stdout
    );

    home.install_component("catalog", "catalog");
    let served = home.wait_handler("recommendation", "served", |handler| handler.missing.is_empty());
    let import = served
        .imports
        .iter()
        .find(|import| import.interface.unversioned() == "shop:catalog/catalog");
    assert_eq!(
        import
            .and_then(|import| import.served_by.as_ref())
            .map(|name| name.as_str()),
        Some("catalog")
    );
    wait_for("a recommendation", || {
        let response: Value = recommend().expect();
        let ids = response["result"]["ok"].as_array();
        ids.is_some_and(|ids| !ids.is_empty())
            .then_some(())
            .ok_or_else(|| response.to_string())
    });

    let callers = home.wait_serving("catalog").callers;
    let callers: Vec<_> = callers.iter().map(|caller| caller.handler.as_str()).collect();
    assert_eq!(callers, ["recommendation"], "who misses it once it is gone");

    std::fs::remove_file(home.folder().join("catalog.wasm")).expect("the file goes");
    home.wait_handler("recommendation", "alone again", |handler| {
        !handler.missing.is_empty()
    });
    home.wait_serving("recommendation");
}

#[test]
fn shop_works_without_optional_handlers() {
    let home = Home::shop().start();
    for placement in ["together", "apart"] {
        home.place(&json!({ "mode": placement }));
        for name in ["ad", "email", "recommendation"] {
            std::fs::remove_file(home.folder().join(format!("{name}.wasm"))).expect("the file goes");
        }
        home.wait_handler("frontend", "without ads", |handler| handler.missing.len() == 2);
        home.wait_handler("checkout", "without e-mail", |handler| handler.missing.len() == 1);
        let thanks = home.visitor().buy_something();
        assert!(thanks.contains("id=\"order-id\""), "{placement}: {thanks}");
        let waiting = || {
            let queues: Vec<Value> = home.api.list("/api/v1/queues");
            queues
                .iter()
                .find(|queue| queue["name"] == "checkout.email")
                .cloned()
        };
        let queue = waiting().expect("the e-mail is in its queue");
        assert_eq!(queue["failed_attempts"], json!(0), "{placement}: {queue}");

        for name in ["ad", "email", "recommendation"] {
            home.install_component(name, name);
        }
        wait_for("the e-mail to be delivered", || match waiting() {
            Some(queue) if queue["ready"] == json!(0) && queue["leased"] == json!(0) => Ok(()),
            other => Err(format!("{other:?}")),
        });
        home.wait_handler("frontend", "whole", |handler| handler.missing.is_empty());
    }
}

#[test]
#[ignore = "needs components"]
fn ignores_non_files_in_the_folder() {
    let home = Home::with(&["examples/hello"]).start();
    std::fs::create_dir(home.folder().join("nest.wasm")).expect("the folder takes a folder");
    let pipe = std::process::Command::new("mkfifo")
        .arg(home.folder().join("pipe.wasm"))
        .status();
    assert!(pipe.is_ok_and(|status| status.success()));
    assert!(wait_rejected(&home, "nest").contains("a folder, not a file"));
    assert!(wait_rejected(&home, "pipe").contains("a named pipe, not a file"));
    home.install_component("currency", "currency");
    home.wait_serving("currency");

    // A link to a build output, which disappears for a moment during a build.
    let built = home.data().join("built.wasm");
    std::fs::write(&built, read_component("examples/hello")).expect("a file is written");
    std::os::unix::fs::symlink(&built, home.folder().join("linked.wasm")).expect("the folder takes a link");
    let before = home.wait_serving("linked").version;
    std::fs::remove_file(&built).expect("the file goes");
    let alone = home.wait_handler("linked", "without its file", |handler| handler.refused.is_some());
    assert_eq!((alone.state, &alone.version), (HandlerState::Serving, &before));
    std::fs::write(&built, read_component("currency")).expect("a file is written");
    home.wait_handler("linked", "another version", |handler| handler.version != before);
}

#[test]
#[ignore = "needs components"]
fn a_home_starts_without_a_handler_that_its_rules_name() {
    let rules = "[handler.email]\nmemory = \"32MiB\"\n\n[ingress]\nroot = \"hello\"\n";
    let home = Home::with(&["examples/hello"]).rules(rules).start();
    assert_eq!(greeting(&home), json!("Hello, Ada!"));
}

#[test]
fn rejects_incompatible_versions_and_keeps_the_old_one() {
    let home = Home::with(&["catalog", "recommendation"]).start();
    let before = home.wait_serving("catalog");
    for placement in ["together", "apart"] {
        home.place(&json!({ "mode": placement }));
        home.install_component("catalog", "currency");
        let refused = home
            .wait_handler("catalog", "refused", |handler| handler.refused.is_some())
            .refused
            .expect("it was asked for");
        for expected in ["shop:catalog/catalog.list-products", "gone", "`recommendation`"] {
            assert!(
                refused.reason.contains(expected),
                "`{}` does not contain `{expected}`",
                refused.reason
            );
        }
        assert!(refused.remedy.contains("`recommendation`"), "{refused:?}");
        assert!(refused.version.is_some_and(|version| version != before.version));
        let serving = home.wait_serving("catalog");
        assert_eq!(serving.version, before.version);
        assert!(
            serving.warnings[0].contains("a newer file was rejected"),
            "{serving:?}"
        );
        let response: Value = home
            .call("shop:catalog/catalog", "list-products", &json!([]))
            .expect();
        assert!(response["result"]["ok"].is_array(), "{response}");
        let ls = cleave(&["ls", "--server", &home.url()]).ok();
        assert!(ls.stdout.contains("newer file rejected"), "{}", ls.stdout);
        assert!(ls.stdout.contains("catalog.list-products"), "{}", ls.stdout);

        // The original file is restored.
        home.install_component("catalog", "catalog");
        home.wait_handler("catalog", "at peace", |handler| handler.refused.is_none());
    }
    let upload = Req::new(Method::PUT, "/api/v1/handlers/catalog");
    let response = home
        .api
        .send(upload.body("application/wasm", read_component("currency")));
    let problem = response.problem(422);
    assert!(problem.detail.contains("catalog.list-products"), "{problem:?}");
    let installed = std::fs::read(home.folder().join("catalog.wasm")).expect("the file is there");
    assert_eq!(
        installed,
        read_component("catalog"),
        "a refused upload leaves the folder as it is"
    );
}

#[test]
#[ignore = "needs components"]
fn first_exporter_keeps_an_interface_until_it_is_removed() {
    let home = Home::with(&["examples/hello"]).start();
    home.install_component("another", "examples/hello");
    let second = home.wait_serving("another");
    let shadowed_by = |handler: &Handler| {
        handler.exports[0]
            .shadowed_by
            .as_ref()
            .map(|name| name.to_string())
    };
    assert_eq!(shadowed_by(&second).as_deref(), Some("hello"));
    assert_eq!(second.warnings, [""; 0]);
    assert_eq!(shadowed_by(&home.wait_serving("hello")), None);
    let by_name: Value = home
        .call(&format!("another@{HELLO}"), "greet", &json!(["Ada"]))
        .expect();
    assert_eq!(by_name["result"], json!("Hello, Ada!"));
    let calls = |name: &str| home.wait_serving(name).stats.calls;
    let before = (calls("hello"), calls("another"));
    greeting(&home);
    assert_eq!((calls("hello"), calls("another")), (before.0 + 1, before.1));

    std::fs::remove_file(home.folder().join("hello.wasm")).expect("the file goes");
    home.wait_handler("another", "out of the shadow", |handler| {
        shadowed_by(handler).is_none()
    });
    assert_eq!(greeting(&home), json!("Hello, Ada!"));
}

#[test]
#[ignore = "needs components"]
fn a_hostile_handler_fails_its_own_call_and_no_other() {
    let guests = [
        "guests/hostile-trap",
        "guests/hostile-spin",
        "guests/hostile-memory",
        "examples/hello",
    ];
    let home = Home::with(&guests).start();
    for placement in ["together", "apart"] {
        home.place(&json!({ "mode": placement }));
        std::thread::scope(|scope| {
            let spinning = scope.spawn(|| {
                home.call_within("hostile:guests/spin", "forever", &json!([]), Some(500))
                    .problem(504)
            });
            let check = |interface: &str, function: &str, args: Value, expected: &str| {
                let problem = home.call(interface, function, &args).problem(502);
                assert_eq!(problem.code, "trapped", "{placement}: {problem:?}");
                assert!(problem.detail.contains(expected), "{placement}: {problem:?}");
                assert_eq!(
                    greeting(&home),
                    json!("Hello, Ada!"),
                    "{placement}: after {function}"
                );
            };
            check(
                "hostile:guests/trap",
                "panic",
                json!(["the cat sat on it"]),
                "the cat sat on it",
            );
            check("hostile:guests/trap", "read-nowhere", json!([]), "out of bounds");
            check("hostile:guests/trap", "exhaust-stack", json!([]), "stack");
            check(
                "hostile:guests/memory",
                "take",
                json!([1_u64 << 30]),
                "hostile-memory",
            );
            let taken: Value = home
                .call("hostile:guests/memory", "take-all", &json!([]))
                .expect();
            let bytes = taken["result"].as_u64().expect("a number of bytes");
            assert!(
                bytes < 64 << 20,
                "{placement}: {bytes} bytes are beyond its limit"
            );
            let problem = spinning.join().expect("the call ends");
            assert_eq!(problem.code, "deadline", "{placement}: {problem:?}");
            assert!(
                problem.detail.contains("hostile:guests/spin"),
                "{placement}: {problem:?}"
            );
        });
        // An instance that trapped is not reused: the next one starts from zero.
        let count: Value = home.call("hostile:guests/trap", "count", &json!([])).expect();
        assert_eq!(count["result"], json!(1), "{placement}");
    }
}
