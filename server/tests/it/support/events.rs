//! Reads the event stream.

use cleave_protocol::api::endpoints;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;

use super::client::{Client, Req, block_on};

/// An open event stream.
#[derive(Debug)]
pub(crate) struct Events {
    body: Incoming,
    text: String,
}

impl Events {
    /// Opens the stream `events`.
    pub(crate) fn open(client: &Client) -> Self {
        let response = block_on(client.open(Req::to(&endpoints::EVENTS))).and_then(|response| response);
        let response = response.expect("the event stream opens");
        assert_eq!(response.status().as_u16(), 200);
        let content_type = response.headers()["content-type"].to_str().unwrap_or_default();
        assert!(content_type.starts_with("text/event-stream"), "{content_type}");
        Self {
            body: response.into_body(),
            text: String::new(),
        }
    }

    /// Returns the name and data of the next event, or `None` at the end of the stream.
    pub(crate) fn next(&mut self) -> Option<(String, serde_json::Value)> {
        loop {
            if let Some((block, rest)) = self.text.split_once("\n\n") {
                let event = parse(block);
                self.text = rest.to_owned();
                match event {
                    Some(event) => return Some(event),
                    None => continue,
                }
            }
            let frame = block_on(self.body.frame()).expect("an event comes, or a comment")?;
            let data = frame.ok()?.into_data().ok()?;
            self.text.push_str(&String::from_utf8_lossy(&data));
        }
    }
}

/// Parses the block of an event. Returns `None` for a comment, which only keeps the connection alive.
fn parse(block: &str) -> Option<(String, serde_json::Value)> {
    let field = |name: &str| {
        let lines = block
            .lines()
            .filter_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        lines.map(str::trim_start).collect::<Vec<_>>().join("\n")
    };
    let name = field("event");
    let data = field("data");
    if name.is_empty() && data.is_empty() {
        return None;
    }
    let data = match data.as_str() {
        "" => serde_json::Value::Null,
        data => serde_json::from_str(data).unwrap_or_else(|error| panic!("{error} in {data}")),
    };
    Some((name, data))
}
