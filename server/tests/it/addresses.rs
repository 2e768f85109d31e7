//! No password in an address is shown. The keys come from `examples/cleave.toml` and the options from the reference of
//! the command line, so a new one is tested without a change here.

use std::collections::BTreeSet;

use cleave_protocol::api::endpoints;
use serde_json::json;

use crate::support::{ClosedPort, Home, Req, cleave, cleave_in};

const MARK: &str = "pelican";
const SCHEMES: [&str; 6] = ["http", "https", "redis", "postgres", "nats", "zookeeper"];

/// Returns addresses of a closed port with a password, in all forms that some driver accepts.
fn addresses(port: &ClosedPort) -> Vec<String> {
    let host = port.url.trim_start_matches("http://");
    let forms = SCHEMES.into_iter().flat_map(|scheme| {
        [
            format!("{scheme}://ada:{MARK}@{host}"),
            format!("{scheme}://ada:7@{MARK}/{MARK}?@{host}"),
            format!("{scheme}://ada:{MARK}@{host},{scheme}://ada:{MARK}@{host}"),
            format!("{scheme}://{host}?password={MARK}"),
        ]
    });
    forms
        .chain([format!("redis://{MARK}@{host}"), format!("nats://{MARK}@{host}")])
        .collect()
}

#[track_caller]
fn assert_hidden(text: &str, about: &str) {
    assert!(!text.contains(MARK), "{about}: {text}");
}

/// Returns section and line of each key whose example or description has a URL. `{}` stands for the address.
fn keys() -> BTreeSet<(String, String)> {
    let mut keys = BTreeSet::new();
    let mut section = "";
    let mut has_url = false;
    for line in include_str!("../../../examples/cleave.toml").lines() {
        has_url |= line.contains("://");
        let setting = line.strip_prefix('#').unwrap_or(line);
        if setting.starts_with('[') {
            (section, has_url) = (setting, false);
        } else if let Some((key, value)) = setting.split_once(" = ").filter(|(key, _)| !key.contains(' ')) {
            let value = if value.starts_with('[') { "['{}']" } else { "'{}'" };
            keys.extend(
                std::mem::take(&mut has_url).then(|| (section.to_owned(), format!("{key} = {value}"))),
            );
        }
    }
    keys
}

#[test]
fn keys_refuse_an_address_or_hide_its_password() {
    let port = ClosedPort::reserve();
    let keys = keys();
    assert!(keys.len() >= 7, "{keys:?}");
    let folder = tempfile::tempdir().unwrap();
    let mut accepted = Vec::new();
    for (section, line) in &keys {
        for address in addresses(&port) {
            let rules = format!("{section}\n{}\n", line.replace("{}", &address));
            std::fs::write(folder.path().join("cleave.toml"), &rules).unwrap();
            let output = cleave_in(folder.path(), &["check", "missing.wasm"]);
            assert_hidden(&(output.stdout + &output.stderr), &rules);
            if !output.stderr.contains("cleave.toml") {
                accepted.push(rules);
            }
        }
    }
    assert!(accepted.len() >= 8, "{accepted:?}");
    let check = |rules: String| {
        let all = format!(
            "{rules}{}",
            if rules.contains("[database.orders]") {
                "[handler.ad]\ndatabases = ['orders']"
            } else {
                ""
            }
        );
        let mut home = Home::with(&["ad"])
            .rules(&all)
            .with_short_engine_timeout()
            .stand_by();
        if !home.becomes_home() {
            assert_hidden(&home.wait_end().1.join("\n"), &rules);
            return;
        }
        let sent = home
            .api
            .send(Req::to(&endpoints::SEND_MESSAGE.at("notes")).json(&json!({"text": "a"})));
        assert_hidden(&sent.text(), &rules);
        assert_nothing_shows_it(&mut home, &["notes".to_owned()], &rules);
    };
    // Side by side, because engines try to connect for a while.
    std::thread::scope(|scope| {
        for rules in accepted {
            scope.spawn(move || check(rules));
        }
    });
}

/// Searches all answers without a parameter, which include spans and log lines, and the log of the node.
fn assert_nothing_shows_it(home: &mut Home, names: &[String], about: &str) {
    let routes = endpoints::ROUTES
        .iter()
        .filter(|route| **route != endpoints::EVENTS.route);
    let paths = routes
        .filter(|route| route.method == "GET")
        .flat_map(|route| names.iter().map(|name| route.path.replace("{name}", name)));
    for path in paths
        .filter(|path| !path.contains('{'))
        .chain(["/metrics".into(), "/readyz".into()])
    {
        assert_hidden(&home.api.send(Req::get(&path)).text(), &format!("{about}{path}"));
    }
    assert_hidden(&home.interrupt().1.join("\n"), about);
}

#[test]
fn options_refuse_an_address_or_hide_its_password() {
    let port = ClosedPort::reserve();
    let mut home = Home::with(&["ad"]).with_short_engine_timeout().start();
    let mut usage = Vec::new();
    let mut tried = BTreeSet::new();
    for line in include_str!("../../../docs/reference/cli.md").lines() {
        if let Some(words) = line
            .strip_prefix("cleave ")
            .filter(|_| line.contains("[OPTIONS]"))
        {
            usage = words.split(' ').filter(|word| !word.starts_with('[')).collect();
        }
        let Some((option, description)) = line
            .strip_prefix("| `")
            .and_then(|row| row.split_once(" <URL>` |"))
        else {
            continue;
        };
        // The commands share the parser of an option with the same description.
        if !tried.insert((option, description)) {
            continue;
        }
        // Side by side, because engines try to connect for a while. Each needs a queue of its own for that.
        let check = |queue: String, address: String| {
            home.api
                .send(Req::to(&endpoints::SEND_MESSAGE.at(&queue)).json(&json!({"text": "a"})));
            let given = format!("{option}={address}");
            let server = format!("--server={}", home.url());
            let words = usage
                .iter()
                .map(|word| if word.starts_with('<') { &*queue } else { word });
            let mut arguments = Vec::from_iter(words.chain([&*given]));
            arguments.extend((option != "--server").then_some(&*server));
            let output = cleave(&arguments);
            assert_ne!(output.code, Some(0), "{arguments:?}");
            assert_hidden(&(output.stdout + &output.stderr), &arguments.join(" "));
        };
        std::thread::scope(|scope| {
            for (number, address) in addresses(&port).into_iter().enumerate() {
                scope.spawn(move || check(format!("q{number}"), address));
            }
        });
    }
    assert!(tried.len() >= 6, "{tried:?}");
    let queues = home.api.fetch(&endpoints::QUEUES).items.into_iter();
    assert_nothing_shows_it(
        &mut home,
        &Vec::from_iter(queues.map(|queue| queue.name.to_string())),
        "the node",
    );
}
