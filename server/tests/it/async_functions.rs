//! Handlers with async functions, combined with others, in one process and in several.

mod guests;

use cleave_protocol::api::handlers::Engine;
use cleave_protocol::control::InstancePolicy;
use serde_json::{Value, json};

use crate::support::{Home, cleave};

const RELAY: &str = "test:shared/relay";

fn home() -> Home {
    let home = Home::with(&[]).start();
    let handlers = [
        ("last", guests::last()),
        ("back", guests::plain("back", "last")),
        ("relay", guests::relay()),
        ("front", guests::plain("front", "relay")),
    ];
    for (name, wasm) in &handlers {
        std::fs::write(home.folder().join(format!("{name}.wasm")), wasm).expect("the folder takes a file");
    }
    for (name, _) in &handlers {
        home.wait_serving(name);
    }
    home
}

fn ask(home: &Home, interface: &str, function: &str, x: u32) -> Value {
    let response: Value = home.call(interface, function, &json!([x])).expect();
    response["result"].clone()
}

#[test]
fn plain_and_async_functions_call_each_other_together_and_apart() {
    let home = home();
    let relay = home.wait_serving("relay");
    assert_eq!(relay.policy, Some(InstancePolicy::Shared));
    assert_eq!(relay.engine, Some(Engine::Concurrent));
    assert_eq!(home.wait_serving("front").engine, Some(Engine::Sync));
    for placement in ["together", "apart", "together"] {
        home.place(&json!({ "mode": placement }));
        // front (plain) → relay (async) → back (plain) → last: 2x, + 1, + 100, + 1.
        assert_eq!(
            ask(&home, "test:shared/front", "ask", 4),
            json!(110),
            "{placement}"
        );
        assert_eq!(ask(&home, RELAY, "ask", 5), json!(111), "{placement}");
        let problem = home.call("test:shared/front", "ask", &json!([13])).problem(502);
        assert_eq!(problem.code, "trapped", "{placement}: {problem:?}");
        assert!(
            problem.detail.contains("test:shared/last"),
            "{placement}: {problem:?}"
        );
        assert_eq!(
            ask(&home, "test:shared/front", "ask", 6),
            json!(114),
            "{placement}"
        );
    }
    let table = cleave(&["ls", "handlers", "--server", &home.url()]).ok().stdout;
    assert!(table.contains("REUSE") && table.contains("shared"), "{table}");
}

#[test]
fn two_calls_share_one_instance() {
    let home = home();
    for placement in ["together", "apart"] {
        home.place(&json!({ "mode": placement }));
        let waited = std::thread::scope(|scope| {
            let waiting = scope.spawn(|| ask(&home, RELAY, "wait", 1));
            // The second call waits for the first one, because an instance with an open gate responds at once.
            home.wait_handler("relay", "busy", |relay| relay.stats.instances_busy == 1);
            assert_eq!(ask(&home, RELAY, "open", 30), json!(30), "{placement}");
            waiting.join().expect("the first call ends")
        });
        assert_eq!(waited, json!(31), "{placement}");
    }
}

#[test]
fn killed_handler_fails_all_calls_of_its_instance() {
    let home = home();
    let ended = std::thread::scope(|scope| {
        let waiting = scope.spawn(|| home.call_within(RELAY, "wait", &json!([1]), Some(60_000)));
        home.wait_handler("relay", "busy", |relay| relay.stats.instances_busy == 1);
        cleave(&["fault", "kill", "relay", "--server", &home.url()]).ok();
        waiting.join().expect("the call ends")
    });
    assert_eq!(ended.problem(503).code, "unreachable");
    assert_eq!(ask(&home, RELAY, "ask", 5), json!(111), "it starts again");
}
