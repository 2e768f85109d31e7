//! The sizes of services. Only what no speed can change is checked: the services, their sums and their obstacles.

use cleave_protocol::api::endpoints;
use serde_json::{Value, json};

use super::figures::SCENARIO;
use super::{read_report, start_load};
use crate::support::{Home, Req};

/// One handler for each obstacle. The shop calls none of them.
const RULES: &str = r#"
[database.notes]

[handler.notes]
databases = ["notes"]

[handler.archive]
data_folder = "1MiB"

[handler.counter]
instances = 1

[handler.relay]
topics = ["news"]

[queue.jobs]
handler = "relay"

[queue.readers]
topic = "news"
"#;

/// Returns one field of each object in a list.
fn column(list: &Value, field: &str) -> Vec<Value> {
    let rows = list.as_array().expect("a list");
    rows.iter().map(|row| row[field].clone()).collect()
}

#[test]
#[ignore = "needs components"]
fn comparison_sizes_its_split_side_and_names_what_cannot_be_replicated() {
    let home = Home::shop()
        .copies("guests/sql-client", &["notes", "archive", "counter"])
        .copies("guests/message-relay", &["relay"])
        .more_rules(RULES)
        .start();
    let message = json!({"text": "later", "order_key": "anna", "delay_ms": 3_600_000});
    let sent = home
        .api
        .send(Req::to(&endpoints::SEND_MESSAGE.at("jobs")).json(&message));
    assert!(sent.status.is_success(), "{}", sent.text());

    std::fs::write(home.folder().join("requests.toml"), SCENARIO).unwrap();
    let arguments = "--scenario requests.toml --split cart --rate 20 --duration 1s --size-for 20";
    let (_, screen) = start_load(&home, arguments).wait_exit();
    let report = read_report(&home, &screen);

    let split = &report["placements"]["cart-apart"];
    assert_eq!(column(&split["services"], "name"), ["rest", "cart"], "{screen}");
    let parts = column(&split["services"], "cpu_seconds_per_request");
    let sum: f64 = parts.iter().filter_map(Value::as_f64).sum();
    assert!((sum / split["cpu_seconds_per_request"].as_f64().unwrap() - 1.0).abs() < 1e-6);

    let services = &report["sizes"]["services"];
    assert!(screen.contains("Size for 20 requests/s"), "{screen}");
    assert_eq!(column(services, "name"), ["home", "rest", "cart"]);
    for field in ["idle_cores", "resident_bytes", "cores", "replicas"] {
        let is_positive = |value: &Value| value.as_f64() > Some(0.0);
        assert!(column(services, field).iter().all(is_positive), "{services:#}");
    }

    for service in services.as_array().unwrap() {
        let (low, high): (f64, f64) =
            serde_json::from_value(service["cpu_seconds_interval"].clone()).unwrap();
        assert!(
            (low..=high).contains(&service["cpu_seconds_per_request"].as_f64().unwrap()),
            "{service:#}"
        );
        assert_eq!(service["cores"], service["cores_interval"][1]);
    }

    let of_rest = json!([
        {"kind": "data-folder", "handler": "archive"},
        {"kind": "single-instance", "handler": "counter"},
        {"kind": "sqlite", "handler": "notes"},
        {"kind": "order-keys", "handler": "relay", "queue": "jobs"},
    ]);
    assert_eq!(
        column(services, "obstacles"),
        [json!([{"kind": "home"}]), of_rest, json!([])]
    );
}
