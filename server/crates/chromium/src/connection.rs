//! DevTools protocol over one WebSocket, with one command at a time.
//!
//! If a command gets no response within the watchdog, this panics with the name of the command. Problems that the page
//! reports in the meantime are collected: console errors, exceptions, violations of the content security policy and
//! failed resources. A dialog of the browser counts as one. It is declined, because it would block the page.
//! Not here: the commands themselves (`page.rs`).

use futures_util::{SinkExt, StreamExt};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::{MaybeTlsStream, WebSocketStream, connect_async};

use crate::WATCHDOG;

pub(crate) struct Connection {
    socket: WebSocketStream<MaybeTlsStream<TcpStream>>,
    last_id: u64,
    console_errors: Vec<String>,
}

impl Connection {
    pub(crate) async fn open(url: &str) -> Self {
        let (socket, _) = connect_async(url)
            .await
            .unwrap_or_else(|error| panic!("cannot reach the browser at {url}: {error}"));
        Self {
            socket,
            last_id: 0,
            console_errors: Vec::new(),
        }
    }

    /// Returns the result of a command, or the browser's error message.
    pub(crate) async fn command(&mut self, method: &str, params: Value) -> Result<Value, String> {
        self.last_id += 1;
        let id = self.last_id;
        let command = json!({ "id": id, "method": method, "params": params }).to_string();
        let sent = self.socket.send(Message::text(command)).await;
        sent.unwrap_or_else(|error| {
            panic!("the connection to the browser was lost before {method}: {error}")
        });
        let response = async {
            loop {
                let message = self.read(method).await;
                if message["id"] == id {
                    return message;
                }
                self.console_errors.extend(console_error(&message));
            }
        };
        let mut response = match tokio::time::timeout(WATCHDOG, response).await {
            Ok(response) => response,
            Err(_) => panic!("the browser did not respond to {method} within {WATCHDOG:?}"),
        };
        match response["error"]["message"].as_str() {
            Some(reason) => Err(reason.to_owned()),
            None => Ok(response["result"].take()),
        }
    }

    /// Waits for an event and returns its parameters.
    pub(crate) async fn event(&mut self, name: &str) -> Value {
        let event = async {
            loop {
                let mut message = self.read(name).await;
                if message["method"] == name {
                    return message["params"].take();
                }
                self.console_errors.extend(console_error(&message));
            }
        };
        match tokio::time::timeout(WATCHDOG, event).await {
            Ok(params) => params,
            Err(_) => panic!("the browser did not send {name} within {WATCHDOG:?}"),
        }
    }

    /// Adds a problem of the page.
    pub(crate) fn add_console_error(&mut self, what: String) {
        self.console_errors.push(what);
    }

    /// Returns the problems of the page since the last call.
    pub(crate) fn take_console_errors(&mut self) -> Vec<String> {
        std::mem::take(&mut self.console_errors)
    }

    async fn read(&mut self, method: &str) -> Value {
        let message = self.receive(method).await;
        if message["method"] == "Page.javascriptDialogOpening" {
            // No command waits for the id 0. A lost connection shows in the next read.
            let decline =
                json!({ "id": 0, "method": "Page.handleJavaScriptDialog", "params": { "accept": false } });
            let _ = self.socket.send(Message::text(decline.to_string())).await;
        }
        message
    }

    async fn receive(&mut self, method: &str) -> Value {
        match self.socket.next().await {
            Some(Ok(Message::Text(text))) => serde_json::from_str(&text).expect("the browser speaks JSON"),
            Some(Ok(_)) => Value::Null,
            Some(Err(error)) => panic!("the connection to the browser was lost during {method}: {error}"),
            None => panic!("the browser ended during {method}"),
        }
    }
}

/// Returns the text of an event that reports a problem.
fn console_error(event: &Value) -> Option<String> {
    let params = &event["params"];
    match event["method"].as_str()? {
        "Runtime.exceptionThrown" => Some(format!("exception: {}", exception(&params["exceptionDetails"]))),
        "Runtime.consoleAPICalled" => {
            let kind = params["type"].as_str()?;
            let bad = matches!(kind, "error" | "assert");
            bad.then(|| format!("console.{kind}: {}", params["args"]))
        }
        "Page.javascriptDialogOpening" => Some(format!("dialog: {}", params["type"].as_str()?)),
        "Log.entryAdded" => {
            let entry = &params["entry"];
            let bad = entry["level"] == "error" || entry["source"] == "security";
            bad.then(|| {
                format!(
                    "{} {}: {} ({})",
                    entry["source"], entry["level"], entry["text"], entry["url"]
                )
            })
        }
        "Audits.issueAdded" => {
            let issue = &params["issue"];
            let bad = issue["code"] == "ContentSecurityPolicyIssue";
            bad.then(|| {
                format!(
                    "content security policy: {}",
                    issue["details"]["contentSecurityPolicyIssueDetails"]
                )
            })
        }
        _ => None,
    }
}

/// Returns the stack of an exception, or its message if there is none.
pub(crate) fn exception(details: &Value) -> String {
    let description = details["exception"]["description"].as_str();
    description.map_or_else(|| details.to_string(), str::to_owned)
}
