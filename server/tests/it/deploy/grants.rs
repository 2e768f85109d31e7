//! A deployment reads the section of its handler from `cleave.toml`, without a restart.

use std::fs;

use http::Method;
use serde_json::{Value, json};

use super::next_steps::upload;
use crate::support::{Home, Req, read_component, settings_reader};

fn configure(home: &Home, text: &str) {
    fs::write(home.rules_file(), text).expect("the file can be written");
}

/// Returns the length of the setting `key`, as the handler sees it.
fn key_length(home: &Home) -> Value {
    let reply: Value = home.call("test:reader/reader", "tell", &json!([0])).expect();
    reply["result"].clone()
}

#[test]
fn only_an_accepted_deployment_changes_the_settings() {
    let home = Home::with(&[]).start();
    let steps = upload(&home, "reader", settings_reader());
    let file = home.rules_file().canonicalize().unwrap().display().to_string();
    assert!(steps.iter().any(|step| step.text.contains(&file)), "{steps:?}");

    let section = |value: &str| format!("[handler.reader]\nsettings = {{ key = '{value}' }}\n");
    for (value, is_apart) in [("a", false), ("ab", false), ("abc", true), ("abcd", true)] {
        if is_apart {
            home.place_apart();
        }
        configure(&home, &section(value));
        upload(&home, "reader", settings_reader());
        assert_eq!(key_length(&home), json!(value.len()));
    }

    let grants = home.wait_serving("reader").grants;
    for (text, component, reason) in [
        (section("x") + "hots = []", settings_reader(), "line 3"),
        (section("x"), b"damaged".to_vec(), "text"),
    ] {
        configure(&home, &text);
        let request = Req::new(Method::PUT, "/api/v1/handlers/reader");
        let response = home.api.send(request.body("application/wasm", component));
        assert!(response.status.is_client_error());
        assert!(response.text().contains(reason), "{}", response.text());
        assert_eq!(home.wait_serving("reader").grants, grants);
        assert_eq!(key_length(&home), json!(4));
    }

    configure(&home, &(section("abcd") + "keep_prefix = true"));
    upload(&home, "reader", settings_reader());
    let warnings = home.wait_serving("reader").warnings.concat();
    assert!(warnings.contains("`keep_prefix`"), "{warnings}");

    fs::remove_file(home.rules_file()).unwrap();
    upload(&home, "reader", settings_reader());
    assert_eq!(home.wait_serving("reader").grants, grants);
}

#[test]
#[ignore = "needs components"]
fn running_node_gets_its_first_database() {
    let home = Home::with(&[]).copies("guests/sql-client", &["notes"]).start();
    let migrations = home.rules_file().with_file_name("sql");
    fs::create_dir(&migrations).unwrap();
    fs::write(migrations.join("1.sql"), "CREATE TABLE notes (body TEXT);").unwrap();

    configure(
        &home,
        "[handler.notes]\ndatabases = ['app']\n[database.app]\nmigrations = 'sql'\n",
    );
    upload(&home, "notes", read_component("guests/sql-client"));

    let lines = "sqlite app\nSELECT 'has ' || count(*) FROM notes";
    let request = Req::new(Method::POST, "/~notes/").body("text/plain", lines);
    let text = home.ingress.send(request).text();
    assert!(text.contains("has 0"), "{text}");
}
