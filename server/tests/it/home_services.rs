//! Services of home that handlers use through interfaces of WASI, on home and on other nodes: settings and objects.

use cleave_protocol::api::logs::LogLine;
use http::Method;
use serde_json::{Value, json};

use crate::support::{Home, Req, blob_user, settings_reader, wait_for};

/// The secret is a variable that every process has.
const RULES: &str = r#"
[handler.reader]
secrets = { key = "env:PATH" }
"#;

fn start(handler: &str, component: Vec<u8>) -> Home {
    let home = Home::with(&["currency"]).rules(RULES).start();
    let request = Req::new(Method::PUT, &format!("/api/v1/handlers/{handler}"));
    let response = home.api.send(request.body("application/wasm", component));
    assert_eq!(response.status.as_u16(), 200, "{}", response.text());
    home.wait_serving(handler);
    home
}

#[test]
fn secret_reaches_its_handler_and_no_log() {
    let secret = std::env::var("PATH").unwrap();
    let home = start("reader", settings_reader());
    let tell = |x: u32| home.call("test:reader/reader", "tell", &json!([x]));
    for is_apart in [false, true] {
        if is_apart {
            home.place_apart();
        }
        let reply: Value = tell(0).expect();
        assert_eq!(reply["result"], json!(secret.len()));
        let problem = format!("{:?}", tell(1).problem(502));
        assert!(
            problem.contains("[secret]") && !problem.contains(&secret),
            "{problem}"
        );
    }
    // Each call logs the secret, and two of them fail with it.
    let lines = wait_for("the log lines", || {
        let lines: Vec<LogLine> = home.api.list("/api/v1/logs?handler=reader");
        match lines.len() {
            6 => Ok(lines),
            _ => Err(format!("{lines:?}")),
        }
    });
    assert!(
        lines.iter().all(|line| line.record.message.contains("[secret]")),
        "{lines:?}"
    );
}

#[test]
fn large_object_is_written_and_read_on_another_node() {
    let home = start("gallery", blob_user());
    home.place_apart();
    let call = |function: &str, x: u32| {
        let response = home.call_within("test:blob-user/blobs", function, &json!([x]), Some(30_000));
        response.expect::<Value>()["result"].clone()
    };
    assert_eq!(call("store", 5_120), json!(0));
    let sum: u64 = (0..5_120).map(|number| 4_096 * (number % 256)).sum();
    assert_eq!(call("sum", 0), json!(sum));
    let file = home.data().join("blobs/gallery/b/a");
    assert_eq!(file.metadata().unwrap().len(), 20 << 20);
}
