//! `cleave mcp` as a coding agent uses it: JSON-RPC messages on standard input and output.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use serde_json::{Value, json};

use crate::support::Home;

/// A connected agent.
pub(crate) struct Agent {
    child: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
    requests: u32,
}

impl Agent {
    pub(crate) fn connect(home: &Home, arguments: &[&str]) -> Self {
        let mut child = Command::new(env!("CARGO_BIN_EXE_cleave"))
            .args(["mcp", "--server", &home.url()])
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("the binary under test starts");
        let input = child.stdin.take().expect("it is piped");
        let output = BufReader::new(child.stdout.take().expect("it is piped"));
        let mut agent = Self {
            child,
            input,
            output,
            requests: 0,
        };
        let client = json!({ "name": "test", "version": "1" });
        let hello = json!({ "protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": client });
        let greeting = agent.request("initialize", &hello);
        assert_eq!(greeting["result"]["serverInfo"]["name"], "cleave", "{greeting}");
        agent.send(&json!({ "jsonrpc": "2.0", "method": "notifications/initialized" }));
        agent
    }

    fn send(&mut self, message: &Value) {
        writeln!(self.input, "{message}").expect("the server reads");
    }

    fn request(&mut self, method: &str, params: &Value) -> Value {
        self.requests += 1;
        let id = self.requests;
        self.send(&json!({ "jsonrpc": "2.0", "id": id, "method": method, "params": params }));
        loop {
            let mut line = String::new();
            let read = self.output.read_line(&mut line).expect("the server writes text");
            assert!(read > 0, "the server ended before it answered `{method}`");
            let message: Value = serde_json::from_str(&line).expect("each line is a message");
            if message["id"] == id {
                return message;
            }
        }
    }

    /// Calls a tool and returns its text, and true if it failed.
    pub(crate) fn call(&mut self, tool: &str, arguments: &Value) -> (String, bool) {
        let answer = self.request("tools/call", &json!({ "name": tool, "arguments": arguments }));
        let result = &answer["result"];
        let text = result["content"][0]["text"].as_str();
        let text = text.unwrap_or_else(|| panic!("no text: {answer}"));
        (text.to_owned(), result["isError"] == true)
    }

    fn tools(&mut self) -> Vec<String> {
        let listed = self.request("tools/list", &json!({}));
        let tools = listed["result"]["tools"].as_array().expect("a list").iter();
        tools
            .filter_map(|tool| tool["name"].as_str().map(str::to_owned))
            .collect()
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn agents_read_and_write_only_with_permission() {
    let home = Home::shop().start();
    let mut reader = Agent::connect(&home, &[]);
    let tools = reader.tools();
    assert!(tools.iter().any(|tool| tool == "search_traces"), "{tools:?}");
    assert!(!tools.iter().any(|tool| tool == "place"), "{tools:?}");
    let (text, failed) = reader.call("show_handler", &json!({ "handler": "catalog" }));
    assert!(!failed && text.contains("list-products: func()"), "{text}");
    let (text, failed) = reader.call("show_handler", &json!({ "handler": "catalogue" }));
    assert!(failed && text.contains("cleave handler ls"), "{text}");
    let call = json!({ "interface": "shop:catalog/catalog", "function": "list-products" });
    let refused = reader.request(
        "tools/call",
        &json!({ "name": "call_function", "arguments": call }),
    );
    assert!(
        refused["error"]["message"].to_string().contains("--allow-writes"),
        "{refused}"
    );

    let mut writer = Agent::connect(&home, &["--allow-writes"]);
    let (text, failed) = writer.call("call_function", &call);
    assert!(!failed && text.contains("storm-kettle"), "{text}");
    let called: Value = serde_json::from_str(&text).unwrap();
    let trace = called["trace_id"].as_str().unwrap();
    crate::traces::wait_trace(&home, trace);
    let (text, failed) = reader.call("show_trace", &json!({ "trace": trace }));
    assert!(!failed && text.contains("list-products"), "{text}");
    // Everything that satisfies the schema is accepted.
    for (tool, arguments) in [
        (
            "search_traces",
            json!({ "limit": 1.0, "min_ms": 0.001, "since_minutes": 30.5 }),
        ),
        ("search_traces", json!({ "limit": 500, "min_ms": 1e30 })),
        ("search_logs", json!({ "limit": 500.0, "since_minutes": 1e30 })),
    ] {
        let (text, failed) = reader.call(tool, &arguments);
        assert!(!failed, "{arguments}: {text}");
    }
    let (text, failed) = writer.call("place", &json!({ "placement": "apart" }));
    assert!(!failed && text.contains("apart"), "{text}");
    assert_eq!(home.nodes().len(), 11);
}
