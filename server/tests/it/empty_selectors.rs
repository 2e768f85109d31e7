//! No route or command deletes anything because a selector is empty, null or misspelled.
//!
//! The routes come from the table of endpoints, and the commands from the reference that is generated from theirs.

use cleave_protocol::api::endpoint::Route;
use cleave_protocol::api::endpoints::{self, ROUTES};
use serde_json::{Value, json};

use crate::support::{CommandOutput, Home, Req, cleave};

const COMMAND_REFERENCE: &str = include_str!("../../../docs/reference/cli.md");
/// Last words of the paths and commands that delete, skip or repeat something.
const VERBS: [&str; 6] = ["rm", "delete", "purge", "retry", "replay", "accept-loss"];
/// Options that select nothing.
const SETTINGS: [&str; 4] = ["--server", "--timeout", "--runs-dir", "--data"];
/// What a script sends instead of a value.
const MISTAKES: [&str; 3] = ["", "null", "mistyped"];
const RULES: &str = r#"
[ui]
proxy_listen = "127.0.0.1:0"
url = "https://cleave.example"
"#;

/// A node with things that can be deleted.
struct Node {
    home: Home,
}

impl Node {
    fn start() -> Self {
        let node = Self {
            home: Home::with(&["currency", "catalog", "recommendation"])
                .rules(RULES)
                .start(),
        };
        node.send_messages();
        for command in [
            "fault set currency --delay 1ms --for 1h",
            "token create ada --role view",
            "policy set recommendation->catalog --timeout 9s",
        ] {
            node.run(&Vec::from_iter(command.split(' '))).ok();
        }
        std::fs::create_dir_all(node.home.load_runs()).expect("the folder is writable");
        std::fs::write(node.home.load_runs().join("1.json"), "{}").expect("the folder is writable");
        node
    }

    fn send_messages(&self) {
        let messages = json!([{"text": "a"}, {"text": "b", "order_key": "ann"}]);
        let request = Req::to(&endpoints::SEND_MESSAGE.at("jobs")).json(&messages);
        self.home.api.send(request).expect::<Value>();
    }

    fn run(&self, arguments: &[&str]) -> CommandOutput {
        let place = match arguments[0] {
            "load" => format!("--runs-dir={}", self.home.load_runs().display()),
            _ => format!("--server={}", self.home.url()),
        };
        cleave(&[arguments, &[place.as_str()]].concat())
    }

    fn contents(&self) -> Value {
        let api = &self.home.api;
        json!({
            "messages": api.fetch(&endpoints::MESSAGES.at("jobs")).items.len(),
            "handlers": self.home.handlers().len(),
            "faults": api.fetch(&endpoints::FAULTS).items.len(),
            "tokens": api.fetch(&endpoints::TOKENS).items.len(),
            "policies": api.fetch(&endpoints::POLICIES),
            "run": self.home.load_runs().join("1.json").exists(),
        })
    }

    /// Sends a request that must be refused, and returns the reason.
    fn refused(&self, route: &Route, url: &str, body: &str) -> String {
        let request = Req::new(route.method.parse().expect("a method"), url);
        let response = self
            .home
            .api
            .send(request.body("application/json", body.to_owned()));
        let text = response.text();
        assert!(
            response.status.is_client_error(),
            "{} {url} {body}: {text}",
            route.method
        );
        text
    }

    fn check_path(&self, route: &Route) {
        let parameters = route.path.split('/').filter(|segment| segment.starts_with('{'));
        for parameter in parameters {
            for mistake in MISTAKES {
                self.refused(route, &existing(&route.path.replace(parameter, mistake)), "");
            }
        }
    }

    fn check_query(&self, route: &Route, url: &str) {
        for name in expected_names(&self.refused(route, &format!("{url}?mistyped=1"), "")) {
            for mistake in MISTAKES {
                self.refused(route, &format!("{url}?{name}={mistake}"), "");
            }
            self.refused(route, &format!("{url}?{name}x=true"), "");
        }
    }

    fn check_body(&self, route: &Route, url: &str) {
        let mut bodies = Vec::from(["", "{}", "[]", "[true]", "null", r#""""#].map(str::to_owned));
        for name in expected_names(&self.refused(route, url, r#"{"mistyped": 1}"#)) {
            for value in [r#""""#, "[]", "[null]", "{}", "null", "false"] {
                bodies.push(format!(r#"{{"{name}":{value}}}"#));
            }
            bodies.push(format!(r#"{{"{name}x":true}}"#));
            for other in [r#""all":true"#, r#""state":"ready""#] {
                bodies.push(format!(r#"{{{other},"{name}":null}}"#));
                bodies.push(format!(r#"{{{other},"{name}":""}}"#));
            }
        }

        for body in bodies {
            self.refused(route, url, &body);
        }
    }

    fn check_route(&self, route: &Route) {
        let url = existing(route.path);
        for name in ["dry_run", "state"] {
            let reason = self.refused(route, &format!("{url}?{name}=dead"), "");
            assert!(reason.contains(&format!("`{name}`")), "{route:?}: {reason}");
        }

        if route.method == "DELETE" {
            let reason = self.refused(route, &url, r#"{"handler": "mistyped"}"#);
            assert!(reason.contains("has no body"), "{route:?}: {reason}");
        } else if has_verb(route.path) {
            self.check_body(route, &url);
        } else {
            return;
        }
        self.check_path(route);
        if route.has_query {
            self.check_query(route, &url);
        }
    }

    /// Gives each argument in the reference of a command a wrong value. The positional ones before it are right.
    fn check_command(&self, command: &str, reference: &str) {
        let mut words = Vec::from_iter(command.split(' '));
        words.extend(reference.contains("`--yes`").then_some("--yes"));

        let rows = reference.lines().filter_map(|line| line.strip_prefix("| `"));
        for argument in rows.filter_map(|row| row.split("` |").next()?.rsplit('`').next()) {
            let option = argument.split_once(' ').map(|(option, _)| option);
            let is_flag = option.is_none() && argument.starts_with('-');
            if is_flag || option.is_some_and(|option| SETTINGS.contains(&option)) {
                continue;
            }

            for mistake in MISTAKES {
                let arguments = [words.as_slice(), option.as_slice(), &[mistake]].concat();
                let ran = self.run(&arguments);
                let matches_nothing = !mistake.is_empty() && ran.stdout.contains("; nothing was ");
                assert!(
                    matches!(ran.code, Some(1 | 2)) || matches_nothing,
                    "{arguments:?}: {ran:?}"
                );
            }
            if let Some(option) = option {
                let misspelled = format!("{option}x=dead");
                self.run(&[words.as_slice(), &[misspelled.as_str()]].concat())
                    .failed(2);
            }
            match argument {
                "<QUEUE>" => words.push("jobs"),
                "<HANDLER>" | "[HANDLER]" => words.push("currency"),
                "<TARGET>" => words.push("recommendation -> catalog"),
                _ => {}
            }
        }
    }
}

fn has_verb(text: &str) -> bool {
    text.rsplit([' ', '/'])
        .next()
        .is_some_and(|word| VERBS.contains(&word))
}

/// Fills the parameters of a path with things that the node has.
fn existing(path: &str) -> String {
    let name = if path.contains("/queues/") { "jobs" } else { "currency" };
    path.replace("{name}", name)
        .replace("{id}", "1")
        .replace(['{', '}'], "")
}

/// Returns the names that the refusal of an unknown one offers.
fn expected_names(reason: &str) -> Vec<&str> {
    let list = reason.split_once("expected").map_or("", |(_, list)| list);
    let names = Vec::from_iter(list.split('`').skip(1).step_by(2));
    assert!(!names.is_empty(), "{reason}");
    names
}

#[test]
fn wrong_selectors_delete_nothing() {
    let node = Node::start();
    let before = node.contents();

    for route in ROUTES.iter().filter(|route| route.method != "GET") {
        node.check_route(route);
        assert_eq!(node.contents(), before, "{route:?}");
    }

    let sections = COMMAND_REFERENCE
        .split("\n## cleave ")
        .filter_map(|section| section.split_once('\n'));
    let commands = Vec::from_iter(sections.filter(|(command, _)| has_verb(command)));
    assert!(commands.len() > 10, "{commands:?}");
    for (command, reference) in commands {
        node.check_command(command, reference);
        assert_eq!(node.contents(), before, "{command}");
    }
}

#[test]
fn all_selects_all_messages() {
    let node = Node::start();
    for (verb, expected) in [
        ("count", json!({"messages": 2})),
        ("retry", json!({"retried": 0})),
        ("delete", json!({"messages": 2})),
    ] {
        let url = format!("/api/v1/queues/jobs/messages/{verb}");
        let request = Req::new(http::Method::POST, &url).json(&json!({"all": true}));
        assert_eq!(node.home.api.send(request).expect::<Value>(), expected, "{url}");
    }
}
