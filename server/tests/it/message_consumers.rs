//! Handlers that receive the messages of queues and topics, in one process and in several.

use cleave_protocol::api::logs::LogLine;
use cleave_protocol::api::queues::{Body, Message, MessageDetail};
use http::Method;
use serde_json::{Value, json};

use crate::support::{Home, Req, message_forwarder, wait_for};

const RULES: &str = r#"
[traces]
sampling = "all"

[handler.message-relay]
topics = ["news"]

[queue.requests]
handler = "message-relay"
backoff = "10ms"

[queue.letters]
topic = "news"
handler = "message-relay"

[queue.archive]
topic = "news"
"#;

#[test]
#[ignore = "needs components"]
fn handler_receives_and_publishes_messages() {
    for placement in ["together", "apart"] {
        let home = Home::with(&["guests/message-relay"])
            .rules(RULES)
            .placement(placement)
            .start();
        for text in ["hello", "again"] {
            let request = Req::new(Method::POST, "/api/v1/queues/requests/messages");
            home.api
                .send(request.json(&json!({"text": text})))
                .expect::<Value>();
        }
        let requests = home.wait_queue("requests", |queue| queue.done == 2);
        assert_eq!((requests.failed_attempts, requests.dead), (1, 0), "{placement}");
        home.wait_queue("letters", |queue| queue.done == 2);
        for text in ["hello", "again"] {
            let expected = format!("{text} from message-relay through news");
            wait_for(&expected, || {
                let lines: Vec<LogLine> = home.api.list("/api/v1/logs?handler=message-relay");
                // The message begins with the name of the package.
                let is_logged = lines.iter().any(|line| line.record.message.ends_with(&expected));
                is_logged.then_some(()).ok_or_else(|| format!("{lines:?}"))
            });
        }
        let archive = home.wait_queue("archive", |queue| queue.ready == 2);
        let problem = archive.consumer_problem.unwrap_or_default();
        assert!(
            archive.without_consumer && problem.contains("[queue.archive]"),
            "{problem}"
        );
    }
}

const FORWARDER_RULES: &str = r#"
[handler.forwarder]
topics = ["news"]

[queue.requests]
handler = "forwarder"
backoff = "10ms"

[queue.archive]
topic = "news"
"#;

#[test]
fn component_with_wasi_messaging_receives_and_publishes_messages() {
    for placement in ["together", "apart"] {
        let home = Home::with(&["currency"])
            .rules(FORWARDER_RULES)
            .placement(placement)
            .start();
        let request = Req::new(Method::PUT, "/api/v1/handlers/forwarder");
        let response = home
            .api
            .send(request.body("application/wasm", message_forwarder()));
        assert_eq!(response.status.as_u16(), 200, "{}", response.text());
        home.wait_serving("forwarder");
        let content_type = ("content-type".to_owned(), "text/plain".to_owned());
        for text in ["hello", "!coffee"] {
            let request = Req::new(Method::POST, "/api/v1/queues/requests/messages");
            let message = json!({"text": text, "headers": [content_type]});
            home.api.send(request.json(&message)).expect::<Value>();
        }
        home.wait_queue("requests", |queue| queue.done == 1 && queue.dead == 1);
        let dead: Vec<Message> = home.api.list("/api/v1/queues/requests/messages?state=dead");
        let error = dead[0].last_error.as_ref().unwrap();
        assert_eq!((error.code.as_str(), error.message.as_str()), ("err", "no price"));

        home.wait_queue("archive", |queue| queue.ready == 1);
        let published: Vec<Message> = home.api.list("/api/v1/queues/archive/messages");
        let path = format!("/api/v1/queues/archive/messages/{}", published[0].id);
        let published: MessageDetail = home.api.get(&path);
        assert_eq!(published.caller.as_str(), "forwarder", "{placement}");
        assert_eq!(published.body, Some(Body::Text("hello".to_owned())));
        assert!(published.headers.contains(&content_type), "{published:?}");
    }
}
